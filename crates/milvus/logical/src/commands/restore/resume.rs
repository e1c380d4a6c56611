//! Resumes a restore by its ID, as milvus-backup's `restore resume` does.
//!
//! The journals have the progress, so only the request is saved. It may be resumed long after it was made. So it never
//! repeats a finished collection, and never changes a collection that has got its name since.

use std::collections::BTreeMap;

use async_recursion::async_recursion as boxed;
use eyrie_milvus_client::Milvus;
use eyrie_milvus_formats::logical::{BackupName, CollectionName};
use eyrie_object_storage::bucket::Bucket;

use super::{Action, Begun, Item, Options, find_progress};
use crate::clients::Clients;
use crate::repository::journal::Journal;
use crate::repository::list_folders;
use crate::repository::saved_restore::{SavedRestore, TaskId};
use crate::{Error, ErrorKind, Result};

/// Whether a restore has an ID by which it can be resumed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Resumption {
    /// Only the same command resumes it.
    #[default]
    WithoutId,
    /// It is new, and saves its request under this ID.
    Saved(TaskId),
    /// It continues the restore with this ID.
    Resumed(TaskId),
}

/// The backup and the options that resume an unfinished restore.
///
/// # Errors
/// No unfinished restore has this ID, or it was a restore into another Milvus.
#[boxed]
pub async fn find_unfinished(clients: &Clients, id: &TaskId) -> Result<(BackupName, Options)> {
    let store = &clients.store;
    let mut found = Vec::new();
    for name in list_folders(store.bucket()).await?.iter().filter_map(|name| BackupName::parse(name).ok()) {
        found.extend(SavedRestore::read(&store.folder(&name)?, id).await?.map(|saved| (name, saved)));
    }

    let (name, saved) = found.pop().ok_or_else(|| not_found(id))?;
    if let Some((other, _)) = found.first() {
        let what = format!("restores of the backups {other} and {name} both have the ID {id}; nothing was changed");
        return Err(Error::new(ErrorKind::Exists, what).advise("send the original request again, which resumes it"));
    }
    if saved.milvus != clients.milvus.place() {
        let what = format!(
            "the restore {id} was into Milvus at {}, but the configuration names {}; nothing was changed",
            saved.milvus,
            clients.milvus.place()
        );
        return Err(Error::new(ErrorKind::Request, what).advise("use the configuration with which the restore began"));
    }
    Ok((name, saved.to_options()?))
}

/// Lets a resumed restore keep what it has done. Changes nothing.
///
/// # Errors
/// Another collection has got the name of a target.
pub(super) async fn keep_progress(
    milvus: &Milvus,
    folder: &Bucket,
    items: &mut [Item],
    journals: &BTreeMap<CollectionName, Journal>,
    options: &Options,
) -> Result<()> {
    let Resumption::Resumed(id) = &options.resumption else { return Ok(()) };
    let saved = SavedRestore::read(folder, id).await?.ok_or_else(|| not_found(id))?;

    for item in items.iter_mut().filter(|item| matches!(item.action, Action::DropAndCreate | Action::Fill)) {
        let Some((present, journal)) = milvus.find_id(&item.target).await?.zip(journals.get(&item.target)) else {
            continue;
        };
        let is_replacing = item.action == Action::DropAndCreate;
        let is_original = saved.targets.get(&item.target.to_string()) == Some(&Some(present));
        let is_own = journal.head().is_some_and(|head| head.collection_id == present);
        match find_progress(milvus, item, journal, options).await? {
            // the journal of an earlier restore says nothing about this one
            _ if is_original => {}
            Begun::Whole => item.action = Action::Keep,
            Begun::Part if is_replacing && journal.are_imports_known() => item.action = Action::GoOn,
            Begun::Part => {}
            Begun::Nothing if is_own => {}
            Begun::Nothing => {
                let what = format!(
                    "{} is another collection than when the restore {id} began; nothing was changed",
                    item.target
                );
                return Err(
                    Error::new(ErrorKind::Exists, what).advise("check that collection, and start a new restore")
                );
            }
        }
    }
    Ok(())
}

/// Saves the request before the first change, and deletes those whose journals this run takes over.
pub(super) async fn begin(milvus: &Milvus, folder: &Bucket, items: &[Item], options: &Options) -> Result<()> {
    for other in SavedRestore::list(folder).await? {
        let has_same_target = items.iter().any(|item| other.targets.contains_key(&item.target.to_string()));
        if other.milvus == milvus.place() && has_same_target && Some(&other.id) != options.resumption.id() {
            SavedRestore::delete(folder, &other.id).await?;
        }
    }

    let Resumption::Saved(id) = &options.resumption else { return Ok(()) };
    let mut targets = BTreeMap::new();
    for item in items {
        targets.insert(item.target.to_string(), milvus.find_id(&item.target).await?);
    }
    let saved = SavedRestore::new(id.clone(), milvus.place(), targets, options);
    saved.write(folder).await.map_err(|failure| failure.context("the restore cannot be saved for `restore resume`"))
}

/// Deletes the request. That must precede the deletion of the journals, without which it would be executed again.
pub(super) async fn end(folder: &Bucket, options: &Options) -> Result<()> {
    let Some(id) = options.resumption.id() else { return Ok(()) };
    SavedRestore::delete(folder, id).await
}

impl Resumption {
    /// The ID of the restore, if it has one.
    pub fn id(&self) -> Option<&TaskId> {
        match self {
            Self::WithoutId => None,
            Self::Saved(id) | Self::Resumed(id) => Some(id),
        }
    }
}

fn not_found(id: &TaskId) -> Error {
    let what = format!(
        "no unfinished restore has the ID {id}. Such a restore has ended, was abandoned or repeated, or did not begin \
         with --enable_resume; nothing was changed"
    );
    Error::new(ErrorKind::NotFound, what)
        .advise("`list` shows the unfinished restores. To resume one of them, run its command again")
}
