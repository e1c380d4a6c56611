//! Quarantines a member's corrupt data, so that the directory can be reused by a replacement member.
//!
//! ```text
//! replacing ─▶ the leader replaces the member ─▶ rejoin ─▶ identity of the replacement, unfinished
//!           ─▶ old data moved to damaged-TIME/ ─▶ new store ─▶ member votes
//! ```
//! The marker files `replacing` and `rejoin` let an interrupted process resume where it stopped.

use std::{
    fs,
    path::{Path, PathBuf},
};

use eyrie_state::MemberId;

use super::{DataDir, IDENTITY, Identity, PEERS, PeersFile, TABLES, WAL, at, read_identity};
use crate::{Error, ErrorKind, atomic};

pub(super) const REPLACING: &str = "replacing";
pub(super) const REJOIN: &str = "rejoin";
/// Name prefix of a quarantine directory; the time follows.
pub(crate) const QUARANTINE_PREFIX: &str = "damaged-";

impl DataDir {
    /// Records that this member asks to be replaced. If it then learns that it was removed, it was its own request.
    ///
    /// # Errors
    /// [`crate::ErrorKind::Io`].
    pub fn begin_replacing(&self) -> Result<(), Error> {
        let marker = self.path.join(REPLACING);
        atomic::write(&marker, replacing_text(self.identity.member).as_bytes()).map_err(at("write", &marker))
    }

    /// Whether this member has asked to be replaced, and has not been quarantined or found healthy since.
    pub fn is_replacing(path: &Path, member: MemberId) -> bool {
        fs::read_to_string(path.join(REPLACING)).is_ok_and(|text| text == replacing_text(member))
    }

    /// Forgets the request to be replaced.
    ///
    /// # Errors
    /// [`crate::ErrorKind::Io`].
    pub fn end_replacing(path: &Path) -> Result<(), Error> {
        let marker = path.join(REPLACING);
        atomic::remove(&marker).map_err(at("remove", &marker))
    }

    /// Whether the member in this directory is being rebuilt from its cluster and doesn't vote yet.
    pub fn is_rejoining(path: &Path) -> bool {
        path.join(REJOIN).is_file()
    }

    /// The identity of an unfinished store, if there is one.
    ///
    /// # Errors
    /// Same as [`DataDir::inspect`].
    pub fn begun_for(path: &Path) -> Result<Option<Identity>, Error> {
        Ok(read_identity(path)?.filter(|page| !page.created).map(|page| page.identity))
    }

    /// The most recent quarantine directory, if there is one.
    pub fn latest_quarantine(path: &Path) -> Option<PathBuf> {
        let entries = fs::read_dir(path).ok()?;
        let names = entries.filter_map(Result::ok).map(|entry| entry.path());
        names.filter(|path| path.is_dir() && is_quarantined(path)).max()
    }

    /// Moves tables and log into a directory `damaged-TIME` beside each, and turns this directory into the unfinished
    /// store of `successor`. Deletes nothing.
    ///
    /// # Errors
    /// [`crate::ErrorKind::Io`].
    pub fn quarantine(mut self, successor: Identity, unix_seconds: u64) -> Result<PathBuf, Error> {
        // An interrupted attempt has left a directory without tables.
        let begun = Self::latest_quarantine(&self.path).filter(|begun| !begun.join(TABLES).exists());
        let quarantined = begun.unwrap_or_else(|| self.path.join(format!("{QUARANTINE_PREFIX}{unix_seconds}")));
        let marker = self.path.join(REJOIN);
        atomic::write(&marker, b"this member is being rebuilt from the others of its cluster\n")
            .map_err(at("write", &marker))?;

        atomic::create_dir(&quarantined).map_err(at("create", &quarantined))?;
        for name in [IDENTITY, PEERS] {
            let from = self.path.join(name);
            let to = quarantined.join(name);
            if from.exists() {
                atomic::write(&to, &fs::read(&from).map_err(at("read", &from))?).map_err(at("write", &to))?;
            }
        }

        self.identity = successor;
        self.write_identity(false)?;
        finish_quarantine(&self.path)?;
        Ok(quarantined)
    }

    /// Removes the `rejoin` marker once the rebuilt member votes.
    ///
    /// # Errors
    /// [`crate::ErrorKind::Io`].
    pub fn rejoined(path: &Path) -> Result<(), Error> {
        let marker = path.join(REJOIN);
        atomic::remove(&marker).map_err(at("remove", &marker))
    }
}

/// Moves what is left of the old data out of an unfinished store, if it is being rebuilt. The tables go last, so that a
/// quarantine directory with tables is complete.
pub(super) fn finish_quarantine(path: &Path) -> Result<(), Error> {
    let Some(quarantined) = DataDir::latest_quarantine(path).filter(|_| DataDir::is_rejoining(path)) else {
        return Ok(());
    };
    if !quarantined.join(TABLES).exists() {
        // An external log stays on its own disk.
        let wal_path = read_identity(path)?.and_then(|page| page.wal_dir).unwrap_or_else(|| path.join(WAL));
        let logs = wal_path.join(quarantined.file_name().unwrap_or_default());
        atomic::create_dir(&logs).map_err(at("create", &logs))?;
        for entry in fs::read_dir(&wal_path).map_err(at("read", &wal_path))? {
            let file = entry.map_err(at("read", &wal_path))?.path();
            if file.extension().is_some_and(|x| x == "wal") {
                move_into(&file, &logs)?;
            }
        }
        move_into(&path.join(TABLES), &quarantined)?;
    }

    // A readable one stays, with the addresses of the others. The quarantine has a copy.
    if PeersFile::read(path).is_err_and(|error| error.kind == ErrorKind::PeersDamaged) {
        atomic::remove(&path.join(PEERS)).map_err(at("remove", &path.join(PEERS)))?;
    }
    DataDir::end_replacing(path)
}

fn replacing_text(member: MemberId) -> String {
    format!("member {:x} has asked the others of its cluster to replace it\n", member.0)
}

/// Whether `path` has the name of a quarantine directory.
pub(super) fn is_quarantined(path: &Path) -> bool {
    let time = path.file_name().and_then(|name| name.to_str()).and_then(|name| name.strip_prefix(QUARANTINE_PREFIX));
    time.is_some_and(|time| !time.is_empty() && time.bytes().all(|byte| byte.is_ascii_digit()))
}

fn move_into(file: &Path, folder: &Path) -> Result<(), Error> {
    let to = folder.join(file.file_name().unwrap_or_default());
    match atomic::rename(file, &to) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
        other => other.map_err(at("move", file)),
    }
}

#[cfg(test)]
mod tests {
    use eyrie_state::{ClusterId, MemberId};

    use super::super::Kind;
    use super::*;

    fn identity(member: u64) -> Identity {
        Identity { cluster: ClusterId(1), member: MemberId(member), name: "m".into() }
    }

    #[test]
    fn an_interrupted_quarantine_is_completed_and_deletes_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("data");
        let old = DataDir::create(&path, None, identity(7)).unwrap();
        fs::write(old.tables_path(), "tables").unwrap();
        fs::write(old.wal_path().join("0-1.wal"), "log").unwrap();
        old.finish().unwrap();
        fs::write(path.join(PEERS), "damaged").unwrap();
        old.begin_replacing().unwrap();
        assert!(DataDir::is_replacing(&path, MemberId(7)) && !DataDir::is_replacing(&path, MemberId(8)));
        let quarantined = old.quarantine(identity(8), 123).unwrap();

        // As after a crash before the last move.
        fs::rename(quarantined.join(TABLES), path.join(TABLES)).unwrap();
        DataDir::create(&path, None, identity(8)).unwrap();
        assert_eq!(fs::read(quarantined.join(TABLES)).unwrap(), b"tables");
        assert_eq!(fs::read(path.join("wal/damaged-123/0-1.wal")).unwrap(), b"log");
        assert!(!DataDir::is_replacing(&path, MemberId(7)));
        assert_eq!(
            (PeersFile::read(&path), fs::read(quarantined.join(PEERS)).unwrap()),
            (Ok(None), b"damaged".to_vec())
        );
    }

    #[test]
    fn quarantined_data_is_kept_and_the_directory_can_be_reused() {
        for external in [false, true] {
            let dir = tempfile::tempdir().unwrap();
            let path = dir.path().join("data");
            let wal = dir.path().join("log");
            let wal_dir = external.then_some(wal.as_path());
            let old = DataDir::create(&path, wal_dir, identity(7)).unwrap();
            fs::write(old.tables_path(), "tables").unwrap();
            fs::write(old.wal_path().join("0-1.wal"), "log").unwrap();
            old.finish().unwrap();
            let quarantined = old.quarantine(identity(8), 123).unwrap();
            assert_eq!(fs::read(quarantined.join(TABLES)).unwrap(), b"tables");
            assert!(fs::read_to_string(quarantined.join(IDENTITY)).unwrap().contains("0000000000000007"));
            assert_eq!(DataDir::inspect(&path).unwrap(), Kind::Unfinished);
            assert_eq!(DataDir::begun_for(&path).unwrap(), Some(identity(8)));
            assert_eq!(DataDir::latest_quarantine(&path), Some(quarantined));
            let new = DataDir::create(&path, wal_dir, identity(8)).unwrap();
            assert!(!new.tables_path().exists());
            let logs = new.wal_path().join("damaged-123/0-1.wal");
            assert_eq!(fs::read(logs).unwrap(), b"log");
            fs::write(new.tables_path(), "new").unwrap();
            fs::write(new.wal_path().join("0-1.wal"), "new").unwrap();
            new.finish().unwrap();
            drop(new);
            assert!(DataDir::is_rejoining(&path) && matches!(DataDir::inspect(&path).unwrap(), Kind::Eyrie { .. }));
            DataDir::rejoined(&path).unwrap();
            assert!(!DataDir::is_rejoining(&path));
        }
    }
}
