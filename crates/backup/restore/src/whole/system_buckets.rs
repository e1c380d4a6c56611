//! All buckets of etcd's database except `key`: leases, users, roles, cluster version. They are copied from the full
//! snapshot, since a watch does not include them.

use std::collections::{BTreeMap, HashSet};

use bytes::Bytes;
use eyrie_disk::snapshot::SnapshotFile;
use eyrie_disk::storage_version;
use eyrie_state::record::{
    AUTH_ENABLED, LeaseRow, META_COMPACT_FINISHED, META_COMPACT_SCHEDULED, META_RAISED, parse_alarm_key, revision_bytes,
};
use eyrie_state::{AlarmKind, Bucket, LogIndex, Position, Term};

use super::live_keys::LiveKeys;
use super::users::Users;
use crate::limits::LEASE_TTL_UNKNOWN_SECS;

/// Rows of bucket `meta` with the applied Raft index and term.
const POSITION: [&[u8]; 2] = [b"consistent_index", b"term"];

/// The rows of each bucket, in key order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct SystemBuckets(BTreeMap<&'static str, Vec<(Bytes, Bytes)>>);

/// What [`SystemBuckets::adjust`] changed or left.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Adjustment {
    /// Leases attached to keys that are not in the full snapshot.
    pub(super) unknown_leases: u64,
    /// Keys attached to these leases.
    pub(super) on_unknown_leases: u64,
    /// Whether authentication is enabled.
    pub(super) auth: bool,
    /// Removed NOSPACE alarms: they referred to the old store.
    pub(super) alarms_dropped: u64,
    /// Whether a CORRUPT alarm was kept.
    pub(super) corrupt: bool,
}

impl SystemBuckets {
    /// Reads the buckets, without fields that only later releases support: etcd 3.5 and later must be able to read the
    /// new file.
    pub(super) fn of(file: &SnapshotFile) -> Result<Self, eyrie_disk::Error> {
        let mut all = BTreeMap::new();
        for bucket in Bucket::ALL {
            let mut rows = file.small(bucket)?;
            rows.retain(|(key, value)| storage_version::belongs(bucket, key, value));
            all.insert(bucket.name(), rows);
        }
        Ok(Self(all))
    }

    /// Adjusts them to the keys. Everything up to `final_revision` is marked as compacted. With `disable_auth`,
    /// authentication is disabled.
    pub(super) fn adjust(&mut self, keys: &LiveKeys, final_revision: i64, disable_auth: bool) -> Adjustment {
        let mut adjustment = Adjustment::default();
        let meta = self.rows(Bucket::Meta);
        meta.retain(|(key, _)| ![META_COMPACT_SCHEDULED, META_COMPACT_FINISHED, META_RAISED].contains(&&**key));
        if final_revision > 1 {
            let mark = Bytes::copy_from_slice(&revision_bytes(Position { main: final_revision, sub: 0 }));
            // The compaction is also marked as finished, which every etcd 3.5 understands.
            let marks = [META_COMPACT_FINISHED, META_COMPACT_SCHEDULED];
            meta.extend(marks.map(|name| (Bytes::from_static(name), mark.clone())));
            meta.sort();
        }
        let leases = self.rows(Bucket::Lease);
        let known: HashSet<Bytes> = leases.iter().map(|(key, _)| key.clone()).collect();
        for (&id, count) in keys.leases() {
            if known.contains(&LeaseRow::key(id)[..]) {
                continue;
            }
            let row = LeaseRow { id, ttl_secs: LEASE_TTL_UNKNOWN_SECS, remaining_secs: 0 };
            leases.push((Bytes::copy_from_slice(&LeaseRow::key(id)), row.encode().into()));
            adjustment.unknown_leases += 1;
            adjustment.on_unknown_leases += count;
        }
        leases.sort();
        self.rows(Bucket::Alarm).retain(|(key, _)| {
            let full = parse_alarm_key(key).is_ok_and(|alarm| alarm.kind == AlarmKind::NoSpace);
            adjustment.alarms_dropped += u64::from(full);
            adjustment.corrupt |= !full;
            !full
        });
        if disable_auth {
            self.rows(Bucket::Auth).retain(|(key, _)| key != AUTH_ENABLED);
        }
        adjustment.auth = self.rows(Bucket::Auth).iter().any(|(key, value)| key == AUTH_ENABLED && **value == [1]);
        adjustment
    }

    /// The users, roles and authentication setting.
    pub(super) fn users(&self) -> Users {
        let rows = |bucket| self.get(bucket).iter().cloned().collect();
        Users { settings: rows(Bucket::Auth), users: rows(Bucket::AuthUsers), roles: rows(Bucket::AuthRoles) }
    }

    /// Replaces them.
    pub(super) fn set_users(&mut self, users: Users) {
        *self.rows(Bucket::Auth) = users.settings.into_iter().collect();
        *self.rows(Bucket::AuthUsers) = users.users.into_iter().collect();
        *self.rows(Bucket::AuthRoles) = users.roles.into_iter().collect();
    }

    /// The rows of a bucket.
    pub(super) fn get(&self, bucket: Bucket) -> &[(Bytes, Bytes)] {
        self.0.get(bucket.name()).map_or(&[], Vec::as_slice)
    }

    /// The applied Raft position.
    pub(super) fn applied(&self) -> (LogIndex, Term) {
        let number = |name: &[u8]| {
            let value = &self.get(Bucket::Meta).iter().find(|(key, _)| key == name)?.1;
            Some(u64::from_be_bytes(value.as_ref().try_into().ok()?))
        };
        let [index, term] = POSITION.map(|name| number(name).unwrap_or(1).max(1));
        (LogIndex(index), Term(term))
    }

    /// Removes the applied Raft position, which every export sets.
    pub(super) fn without_position(mut self) -> Self {
        self.rows(Bucket::Meta).retain(|(key, _)| !POSITION.contains(&&**key));
        self
    }

    fn rows(&mut self, bucket: Bucket) -> &mut Vec<(Bytes, Bytes)> {
        self.0.entry(bucket.name()).or_default()
    }

    /// Buckets that are empty, except for the mark of a compaction up to `main`.
    #[cfg(test)]
    pub(super) fn compacted(main: i64) -> Self {
        let mut all = Self(Bucket::ALL.map(|bucket| (bucket.name(), Vec::new())).into());
        let mark = Bytes::copy_from_slice(&revision_bytes(Position { main, sub: 0 }));
        all.rows(Bucket::Meta).push((Bytes::from_static(META_COMPACT_FINISHED), mark));
        all
    }
}
