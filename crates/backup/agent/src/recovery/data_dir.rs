//! Replaces the content of a data directory, which may be a mount point.
//!
//! ```text
//! restore into DIR/.eyrie-recover ─▶ old entries to DIR/before-recover.partial ─▶ rename that ─▶ new entries to DIR
//! ```
//! After an interruption, all steps are repeated. Only the staging folder is ever deleted.

use std::ffi::OsString;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use eyrie_archive::{Error, Result};
use eyrie_disk::atomic;
use eyrie_disk::bbolt::Database;
use eyrie_disk::datadir::{DataDir, Kind};
use eyrie_object_storage::owner::Owner;

const STAGING: &str = ".eyrie-recover";
/// The beginning of the names of folders with earlier content.
const KEPT_PREFIX: &str = "before-recover";

/// Whether a directory has a store, also a damaged one. One that cannot be read counts as a store.
pub(super) fn has_store(data_dir: &Path) -> bool {
    match DataDir::inspect(data_dir) {
        Ok(Kind::Absent | Kind::Empty | Kind::Unfinished | Kind::UnfinishedRestore | Kind::Foreign { .. }) => false,
        // etcd creates its database before it knows whether it may start, and its log may be in a --wal-dir
        Ok(Kind::Etcd) => match names_in(&data_dir.join("member/wal")) {
            Ok(names) if !names.is_empty() => true,
            Err(error) if error.kind() != io::ErrorKind::NotFound => true,
            _ => may_have_keys(&data_dir.join("member/snap/db")),
        },
        _ => true,
    }
}

/// Whether a database of etcd has keys, or cannot be read.
fn may_have_keys(database: &Path) -> bool {
    let has_keys = |file: File| -> Result<bool, eyrie_disk::Error> {
        let database = Database::open(file, None)?;
        let Some(mut keys) = database.bucket(b"key")? else { return Ok(false) };
        Ok(keys.next_pair()?.is_some())
    };
    match File::open(database) {
        Ok(file) => has_keys(file).unwrap_or(true),
        Err(error) => error.kind() != io::ErrorKind::NotFound,
    }
}

/// A data directory whose new content is being written.
pub(super) struct Staging {
    data_dir: PathBuf,
}

impl Staging {
    /// Creates the directory if it is missing, and an empty staging folder in it.
    pub(super) fn begin(data_dir: &Path) -> Result<Self> {
        let staging = data_dir.join(STAGING);
        let begin = || {
            match Owner::nearest(data_dir).filter(Owner::needs_handover) {
                Some(owner) => owner.create_folder(data_dir)?,
                None => atomic::create_dir(data_dir)?,
            }
            if staging.exists() {
                std::fs::remove_dir_all(&staging)?;
            }
            atomic::create_dir(&staging)
        };
        begin().map_err(|cause| Error::local("create", &staging, cause))?;
        Ok(Self { data_dir: data_dir.to_owned() })
    }

    /// Where the new store must be written.
    pub(super) fn path(&self) -> PathBuf {
        self.data_dir.join(STAGING).join("store")
    }

    /// Puts the new store in place. Returns the folders with earlier content whose names have this label.
    pub(super) fn install(self, label: &str) -> Result<Vec<PathBuf>> {
        let install = || {
            if let Some(owner) = Owner::of(&self.data_dir).filter(Owner::needs_handover) {
                owner.give_tree(&self.path())?;
            }
            self.move_old_aside(label)?;
            for name in names_in(&self.path())? {
                std::fs::rename(self.path().join(&name), self.data_dir.join(&name))?;
            }
            atomic::sync_dir(&self.data_dir)?;
            std::fs::remove_dir_all(self.data_dir.join(STAGING))?;
            labelled_in(&self.data_dir, label)
        };
        install().map_err(|cause| Error::local("replace the content of", &self.data_dir, cause))
    }

    fn move_old_aside(&self, label: &str) -> io::Result<()> {
        let partial = self.data_dir.join(format!("{KEPT_PREFIX}.partial"));
        let stays = |name: &OsString| {
            name == STAGING || name == "lost+found" || name.as_encoded_bytes().starts_with(KEPT_PREFIX.as_bytes())
        };
        let mut old = names_in(&self.data_dir)?;
        old.retain(|name| !stays(name));

        // A server that was started after an interruption has written these names again.
        if old.iter().any(|name| partial.join(name).exists()) {
            atomic::rename(&partial, &self.data_dir.join(unused_label(&[&self.data_dir], label)))?;
        }
        for name in &old {
            atomic::create_dir(&partial)?;
            std::fs::rename(self.data_dir.join(name), partial.join(name))?;
        }
        if partial.exists() {
            atomic::sync_dir(&partial)?;
            atomic::rename(&partial, &self.data_dir.join(unused_label(&[&self.data_dir], label)))?;
        }
        Ok(())
    }
}

/// `label`, or with a number if a name in one of these folders ends with it.
pub(super) fn unused_label(folders: &[&Path], label: &str) -> String {
    let names: Vec<OsString> = folders.iter().flat_map(|folder| names_in(folder).unwrap_or_default()).collect();
    let mut candidate = label.to_owned();
    for number in 2.. {
        if !names.iter().any(|name| name.as_encoded_bytes().ends_with(candidate.as_bytes())) {
            break;
        }
        candidate = format!("{label}-{number}");
    }
    candidate
}

/// The entries of a folder whose names have this label, sorted.
pub(super) fn labelled_in(folder: &Path, label: &str) -> io::Result<Vec<PathBuf>> {
    let names = names_in(folder)?.into_iter().filter(|name| name.to_string_lossy().contains(label));
    Ok(names.map(|name| folder.join(name)).collect())
}

fn names_in(folder: &Path) -> io::Result<Vec<OsString>> {
    let mut names: Vec<OsString> =
        std::fs::read_dir(folder)?.map(|entry| Ok(entry?.file_name())).collect::<io::Result<_>>()?;
    names.sort();
    Ok(names)
}

#[cfg(test)]
mod tests {
    use eyrie_disk::bbolt::{BucketPlan, Image};

    use super::*;

    fn replace(data_dir: &Path, content: &str) -> Vec<PathBuf> {
        let staging = Staging::begin(data_dir).unwrap();
        std::fs::create_dir(staging.path()).unwrap();
        std::fs::write(staging.path().join("a"), content).unwrap();
        staging.install("before-recover-7").unwrap()
    }

    #[test]
    fn an_etcd_without_a_log_in_its_directory_is_a_store_unless_its_database_is_empty() {
        let dir = tempfile::tempdir().unwrap();
        let database = dir.path().join("member/snap/db");
        std::fs::create_dir_all(dir.path().join("member/snap")).unwrap();

        for (pairs, is_store) in [(vec![], false), (vec![("revision".into(), "record".into())], true)] {
            let image = Image::plan(vec![("key".to_owned(), BucketPlan::Small(pairs))]);
            image.write(File::create(&database).unwrap(), |_, _| Ok(())).unwrap();
            assert_eq!(has_store(dir.path()), is_store);
        }

        std::fs::write(&database, "damaged").unwrap();
        assert!(has_store(dir.path()));
    }

    #[test]
    fn a_repeated_replacement_keeps_every_earlier_content() {
        let dir = tempfile::tempdir().unwrap();
        let data_dir = dir.path().join("volume/data");
        assert!(replace(&data_dir, "first").is_empty());
        replace(&data_dir, "second");

        // interrupted while moving, and then a server was started
        std::fs::create_dir(data_dir.join("before-recover.partial")).unwrap();
        std::fs::rename(data_dir.join("a"), data_dir.join("before-recover.partial/a")).unwrap();
        std::fs::write(data_dir.join("a"), "third").unwrap();
        let kept = replace(&data_dir, "fourth");

        let read = |folder: &PathBuf| std::fs::read_to_string(folder.join("a")).unwrap();
        assert_eq!(kept.iter().map(read).collect::<Vec<_>>(), ["first", "second", "third"]);
        assert_eq!(read(&data_dir), "fourth");
        assert_eq!(names_in(&data_dir).unwrap().len(), 4);
    }
}
