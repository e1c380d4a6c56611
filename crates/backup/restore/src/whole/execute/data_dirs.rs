//! Writes the data directories of a new cluster's members.

use bytes::Bytes;
use eyrie_archive::{Error, ErrorKind, Result};
use eyrie_disk::datadir::{DataDirFormat, Identity};
use eyrie_disk::etcd;
use eyrie_disk::snapshot::{Content, RestoreTarget, Visitor, restore_content};
use eyrie_state::Bucket;

use super::Restored;
use crate::whole::targets::ClusterTarget;

/// Writes every directory that does not exist yet, reads it back, and compares it with what was written.
pub(super) fn write(to: &ClusterTarget, restored: &Restored) -> Result<()> {
    for one in &to.write {
        if to.has_written(one) {
            continue;
        }

        let identity = Identity { cluster: to.cluster, member: one.member, name: one.name.clone() };
        let data_dir = one.data_dir.as_path();
        let wal_dir = one.wal_dir.as_deref();
        let members = to.initial_members.clone();
        let target = RestoreTarget { data_dir, wal_dir, identity, members, bump_revision: 0 };
        let written = match to.format {
            DataDirFormat::Eyrie => restore_content(restored, target)?.records,
            DataDirFormat::Etcd => etcd::restore(restored, target)?.records,
        };

        let expected = restored.keys.digest().keys;
        if written != expected {
            let cause = format!("{} has {written} keys instead of {expected}", data_dir.display());
            return Err(Error::new(ErrorKind::Unverified, cause));
        }
    }
    Ok(())
}

impl Content for Restored {
    fn visit_history(&self, visit: &mut Visitor<'_>) -> Result<(), eyrie_disk::Error> {
        for live in self.keys.in_history() {
            let live = live.map_err(eyrie_disk::Error::io("read", self.keys.scratch()))?;
            visit(live.at, false, &live.bytes)?;
        }
        Ok(())
    }

    fn rows(&self, bucket: Bucket) -> Result<Vec<(Bytes, Bytes)>, eyrie_disk::Error> {
        Ok(self.buckets.get(bucket).to_vec())
    }
}
