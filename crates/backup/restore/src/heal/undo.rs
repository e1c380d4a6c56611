//! Saves keys before a repair changes them, and puts them back.

use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use async_recursion::async_recursion as boxed;
use eyrie_archive::config::Config;
use eyrie_archive::pin::state_folder;
use eyrie_archive::wording::plural;
use eyrie_archive::{Error, ErrorKind, Result};
use eyrie_basics::UnixMillis;
use eyrie_catalog::{Revision, Sha256};
use eyrie_disk::atomic;
use eyrie_milvus_formats::Key;
use eyrie_source::etcd::Source;
use eyrie_text::{advice, command};
use serde::{Deserialize, Serialize};

use super::keys::{self, KeyChange};
use crate::live::layouts_of;

/// The version of the file's format.
const UNDO_FORMAT: u32 = 1;

/// The content of an undo file.
#[derive(Serialize, Deserialize)]
struct UndoFile {
    eyrie_heal: u32,
    /// Of `keys` as JSON.
    sha256: Sha256,
    keys: Vec<KeyChange>,
}

/// What can be undone.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct UndoPlan {
    /// The keys that get their saved values.
    pub keys: Vec<String>,
    /// The keys that have them already.
    pub unchanged: Vec<String>,
    /// The keys that Milvus has changed or deleted since the repair. They stay as they are.
    pub superseded: Vec<String>,
    /// Whether a process of Milvus has a session, so that no key may change.
    pub milvus_running: bool,
}

/// A planned undo. Nothing is written yet.
#[derive(Debug)]
pub struct PreparedUndo {
    config: Config,
    revision: Revision,
    changes: Vec<KeyChange>,
    plan: UndoPlan,
}

/// Compares an undo file with the store. Changes nothing.
///
/// # Errors
/// The file is invalid, or the store can't be read.
#[boxed]
pub async fn prepare_undo(config: &Config, file: &Path) -> Result<PreparedUndo> {
    let saved = read(file)?;
    let keys = Source::connect(&config.source()?).await?.read_key_space().await?;

    let mut plan = UndoPlan::default();
    for layout in layouts_of(&keys, None) {
        let session = Key::Session(String::new());
        let is_concerned = saved.iter().any(|change| change.sessions == session.print(&layout.roots));
        plan.milvus_running |= is_concerned && layout.classes.contains_key(session.class());
    }

    let mut changes = Vec::new();
    for KeyChange { key, sessions, before, after } in saved {
        match keys.pairs.get(key.as_bytes()) {
            Some(value) if *value == before => plan.unchanged.push(key),
            Some(value) if *value == after => {
                plan.keys.push(key.clone());
                changes.push(KeyChange { key, sessions, before: after, after: before });
            }
            _ => plan.superseded.push(key),
        }
    }
    Ok(PreparedUndo { config: config.clone(), revision: keys.revision, changes, plan })
}

impl PreparedUndo {
    pub fn plan(&self) -> &UndoPlan {
        &self.plan
    }

    /// Writes the saved values.
    ///
    /// # Errors
    /// Milvus is running, or the store failed.
    #[boxed]
    pub async fn run(&self) -> Result<()> {
        if self.plan.milvus_running && !self.changes.is_empty() {
            return Err(keys::milvus_runs());
        }
        keys::apply(&self.config, self.revision, &self.changes).await
    }
}

impl UndoPlan {
    /// The plan in sentences.
    pub fn lines(&self) -> Vec<String> {
        let mut lines = vec![format!("Restore the saved values of {}.", plural(self.keys.len() as u64, "key"))];
        lines.extend(self.unchanged.iter().map(|key| format!("{key} has its saved value already.")));
        lines.extend(self.superseded.iter().map(|key| {
            format!(
                "{key} cannot be restored: Milvus has since changed or deleted the key, or this is a different \
                 metadata store."
            )
        }));
        if self.milvus_running && !self.keys.is_empty() {
            lines.push("Milvus is running, and must be stopped first.".into());
        }
        lines
    }
}

/// Writes a new undo file durably, and returns its path.
pub(super) fn save(config: &Config, path: Option<&Path>, changes: &[KeyChange]) -> Result<PathBuf> {
    let default =
        || state_folder(config.state.as_deref()).join(format!("heal/undo-{}.json", UnixMillis::now().unsigned()));
    let path = path.map_or_else(default, Path::to_owned);
    let content = UndoFile { eyrie_heal: UNDO_FORMAT, sha256: hash(changes), keys: changes.to_vec() };

    let write = || -> std::io::Result<()> {
        atomic::create_dir(atomic::parent_of(&path))?;
        let mut file = std::fs::File::options().write(true).create_new(true).mode(0o600).open(&path)?;
        file.write_all(&serde_json::to_vec(&content)?)?;
        file.sync_all()?;
        atomic::sync_dir(atomic::parent_of(&path))
    };
    write().map_err(|cause| {
        Error::local("save the keys in", &path, format!("{cause}; no key was changed"))
            .advise("pass a new file to --undo-file")
    })?;
    Ok(path)
}

fn read(path: &Path) -> Result<Vec<KeyChange>> {
    let invalid = |why: String| {
        Error::new(ErrorKind::Request, why)
            .context(format!("cannot use {}", path.display()))
            .advise(advice!("pass the undo file whose path `{}` printed", command!("heal")))
    };
    let bytes = std::fs::read(path).map_err(|cause| invalid(cause.to_string()).caused_by(cause))?;
    let file: UndoFile =
        serde_json::from_slice(&bytes).map_err(|cause| invalid("it is not an undo file".into()).caused_by(cause))?;
    if file.eyrie_heal != UNDO_FORMAT {
        return Err(invalid("it was written by a newer version of eyrie".into()));
    }
    if file.sha256 != hash(&file.keys) {
        return Err(invalid("it is damaged".into()));
    }
    Ok(file.keys)
}

fn hash(changes: &[KeyChange]) -> Sha256 {
    Sha256::of(&serde_json::to_vec(changes).expect("texts and bytes always serialize to JSON"))
}
