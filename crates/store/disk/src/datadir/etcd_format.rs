//! How a restore fills a directory in etcd's format, so that no server starts on a part of it.

use std::path::{Path, PathBuf};

use super::{DataDir, ETCD_STAGING, IDENTITY, LOCK, at, etcd_guard};
use crate::{Error, atomic};

/// Which server a restored data directory is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum DataDirFormat {
    #[default]
    Eyrie,
    /// etcd 3.5 or later, also the one inside Milvus.
    Etcd,
}

impl std::str::FromStr for DataDirFormat {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text {
            "eyrie" => Ok(Self::Eyrie),
            "etcd" => Ok(Self::Etcd),
            _ => Err(format!("unknown format of a data directory {text:?}: use eyrie or etcd")),
        }
    }
}

impl DataDir {
    /// Returns an empty folder for etcd's `member`. From now on, this folder marks the restore as unfinished.
    pub(crate) fn stage_for_etcd(&self) -> Result<PathBuf, Error> {
        let staging = self.path.join(ETCD_STAGING);
        atomic::create_dir(&staging).map_err(at("create", &staging))?;

        // It may have the quarantined log of an earlier member.
        match std::fs::remove_dir(&self.wal_path) {
            Err(error) if error.kind() == std::io::ErrorKind::DirectoryNotEmpty => {}
            other => other.map_err(at("remove", &self.wal_path))?,
        }

        let identity = self.path.join(IDENTITY);
        atomic::remove(&identity).map_err(at("remove", &identity))?;
        Ok(staging)
    }

    /// Puts the staged `member` in place of the guard, and removes all files of Eyrie.
    pub(crate) fn finish_for_etcd(self) -> Result<(), Error> {
        etcd_guard::swap(&self.path, &self.path.join(ETCD_STAGING))?;
        clear_staging(&self.path)?;
        let lock = self.path.join(LOCK);
        atomic::remove(&lock).map_err(at("remove", &lock))
    }
}

pub(super) fn clear_staging(path: &Path) -> Result<(), Error> {
    let staging = path.join(ETCD_STAGING);
    atomic::remove_dir(&staging).map_err(at("remove", &staging))
}

#[cfg(test)]
mod tests {
    use eyrie_state::{ClusterId, MemberId};

    use super::super::Identity;
    use super::*;

    #[test]
    fn staging_keeps_a_quarantined_log() {
        let dir = tempfile::tempdir().unwrap();
        let identity = Identity { cluster: ClusterId(1), member: MemberId(2), name: "m".into() };
        let begun = DataDir::create_for_restore(dir.path(), None, identity).unwrap();
        let quarantined = begun.wal_path().join("damaged-7");
        std::fs::create_dir(&quarantined).unwrap();

        begun.stage_for_etcd().unwrap();
        assert!(quarantined.exists());
    }
}
