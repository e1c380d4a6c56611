//! Writes live keys as a snapshot file in etcd's format, compacted at its revision.

use std::fs::File;
use std::io;
use std::path::Path;

use eyrie_archive::scratch::nameless;
use eyrie_archive::{Error, ErrorKind, Result};
use eyrie_disk::atomic;
use eyrie_disk::bbolt::Extent;
use eyrie_disk::snapshot::{Export, SnapshotFile, Source};
use eyrie_state::record::POSITION_KEY_LEN;
use eyrie_state::{Bucket, LogIndex, Position, TableFault, Term};

use super::Restored;
use crate::whole::live_keys::{History, Record};
use crate::whole::system_buckets::SystemBuckets;
use crate::whole::targets::beside;

/// Writes the file, reads it back, and verifies its structure, keys and buckets. Only then it gets its durable name.
pub(super) fn write(restored: &Restored, target: &Path) -> Result<()> {
    // a fixed name, so that files of interrupted runs are overwritten
    let part = beside(target, "part");
    let file = atomic::create(&part).map_err(|cause| Error::local("create", &part, cause))?;
    let written = export(restored, &file, &part).and_then(|()| verify(restored, &part));
    let named =
        written.and_then(|()| atomic::rename(&part, target).map_err(|cause| Error::local("rename", &part, cause)));
    if named.is_err() {
        let _ = std::fs::remove_file(&part);
    }
    named
}

/// Writes and verifies a temporary file that has no name.
pub(super) fn write_unnamed(restored: &Restored, file: &File) -> Result<()> {
    export(restored, file, restored.keys.scratch())?;
    verify(restored, &nameless(file))
}

fn export(restored: &Restored, file: &File, path: &Path) -> Result<()> {
    let export = Export::plan(restored).map_err(|fault| Error::local("write", path, fault))?;
    export.write_to(file).map_err(|fault| Error::local("write", path, fault))?;
    file.sync_all().map_err(|cause| Error::local("write", path, cause))
}

/// Compares the written file with what it must contain.
fn verify(Restored { keys, buckets }: &Restored, path: &Path) -> Result<()> {
    let file = SnapshotFile::open_for_restore(path, false).map_err(unreadable)?;
    let mut wanted = keys.in_history();
    let mut equal = true;
    let visited = file.history::<eyrie_disk::Error>(|at, tombstone, record| {
        let is_wanted = |live: io::Result<Record>| live.is_ok_and(|live| live.at == at && live.bytes == record);
        equal &= !tombstone && wanted.next().is_some_and(is_wanted);
        Ok(())
    });
    visited.map_err(unreadable)?;
    if !equal || wanted.next().is_some() {
        let found = History::of(&file, keys.scratch()).map_err(unreadable)?.live_keys()?;
        let expected = keys.digest();
        let found = found.digest();
        let cause = format!("the written snapshot file has the wrong content: expected {expected}, found {found}");
        return Err(Error::new(ErrorKind::Unverified, cause));
    }
    let written = SystemBuckets::of(&file).map_err(unreadable)?;
    if written.without_position() != buckets.clone().without_position() {
        let cause = "the written snapshot file has wrong users, roles, leases or store metadata";
        return Err(Error::new(ErrorKind::Unverified, cause));
    }
    Ok(())
}

fn unreadable(fault: impl std::error::Error + Send + Sync + 'static) -> Error {
    let error = Error::new(ErrorKind::Unverified, fault.to_string()).caused_by(fault);
    error.context("cannot read back the written snapshot file")
}

impl Source for &Restored {
    fn history_extent(&self) -> Result<Extent, TableFault> {
        let records = self.keys.digest().keys;
        let bytes = self.keys.records_len() + records * POSITION_KEY_LEN as u64;
        Ok(Extent { records, bytes, key_len_max: POSITION_KEY_LEN })
    }

    fn history(&self, visit: &mut dyn FnMut(Position, bool, &[u8]) -> bool) -> Result<(), TableFault> {
        for live in self.keys.in_history() {
            let live =
                live.map_err(|cause| TableFault::Io { place: "a temporary file".into(), what: cause.to_string() })?;
            if !visit(live.at, false, &live.bytes) {
                break;
            }
        }
        Ok(())
    }

    fn small(&self, bucket: Bucket, visit: &mut dyn FnMut(&[u8], &[u8])) -> Result<(), TableFault> {
        for (key, value) in self.buckets.get(bucket) {
            visit(key, value);
        }
        Ok(())
    }

    fn applied(&self) -> (LogIndex, Term) {
        self.buckets.applied()
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use eyrie_archive::change::{Event, RevisionChanges};
    use eyrie_basics::UnixMillis;
    use eyrie_state::{LeaseId, Revision};
    use eyrie_test_support::assert_says;

    use super::*;
    use crate::whole::live_keys::LiveKeys;

    fn keys(values: &[&'static str]) -> LiveKeys {
        let mut keys = History::new(std::env::temp_dir());
        for (value, revision) in values.iter().zip(2..) {
            let key = Bytes::from(format!("key-{revision}"));
            let value = Bytes::from(*value);
            let event = Event::Put { key, value, create_revision: Revision(revision), version: 1, lease: LeaseId(0) };
            keys.apply(&RevisionChanges {
                revision: Revision(revision),
                received_at: UnixMillis(0),
                events: vec![event],
            })
            .unwrap();
        }
        keys.live_keys().unwrap()
    }

    #[test]
    fn a_file_with_other_content_is_detected() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        let restored =
            |values, compacted| Restored { keys: keys(values), buckets: SystemBuckets::compacted(compacted) };
        let written = restored(&["one", "two"], 3);
        export(&written, &File::create_new(&path).unwrap(), &path).unwrap();
        verify(&written, &path).unwrap();
        for other in [&["one"][..], &["one", "twO"], &["one", "two", "three"]] {
            let error = verify(&restored(other, 3), &path).unwrap_err();
            assert_eq!(error.kind, ErrorKind::Unverified, "{other:?}: {error}");
            assert_says!(error.cause, "keys_are_counted", 2);
        }
        let error = verify(&restored(&["one", "two"], 2), &path).unwrap_err();
        assert_says!(error.cause, "small_buckets_differ");
    }
}
