//! The applied state of the store and its getters. The module `apply` changes it.

use std::collections::BTreeSet;

use crate::auth::Auth;
use crate::cluster::{Cluster, DOWNGRADE_MARK};
use crate::command::{AlarmKind, Member};
use crate::compaction::Compaction;
use crate::ids::{LeaseId, LogIndex, MemberId, Position, Revision, Term};
use crate::index::KeyIndex;
use crate::lease::{Lease, Leases};
use crate::response::Alarm;
use crate::response::RequestError;
use crate::tables::Tables;

/// The state that results from all applied commands, with its tables.
///
/// Readers hold a read lock only to prepare a plan, and run the plan without it. There is a single writer.
#[derive(Debug)]
pub struct State<T: Tables> {
    pub(crate) tables: T,
    pub(crate) index: KeyIndex,
    pub(crate) leases: Leases,
    pub(crate) alarms: BTreeSet<Alarm>,
    pub(crate) cluster: Cluster,
    pub(crate) revision: Revision,
    pub(crate) compaction: Compaction,
    /// Where etcd would have the record that has raised the revision.
    pub(crate) raised: Option<Position>,
    pub(crate) auth: Auth,
    /// Position of the last applied entry; equal to that of the tables.
    pub(crate) applied: (LogIndex, Term),
}

impl<T: Tables> State<T> {
    /// The store's revision; 1 if nothing was ever written.
    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// The oldest readable revision; `None` if the store was never compacted.
    pub fn compacted(&self) -> Option<Revision> {
        self.compaction.compacted()
    }

    /// Index and term of the last applied log entry.
    pub fn applied(&self) -> (LogIndex, Term) {
        self.applied
    }

    /// Number of keys at the current revision.
    pub fn key_count(&self) -> usize {
        self.index.live_count()
    }

    /// All leases, by id.
    pub fn leases(&self) -> impl ExactSizeIterator<Item = &Lease> {
        self.leases.iter()
    }

    /// The lease with this id.
    pub fn lease(&self, id: LeaseId) -> Option<&Lease> {
        self.leases.get(id)
    }

    /// The active alarms, by member, then type.
    pub fn alarms(&self) -> impl ExactSizeIterator<Item = Alarm> {
        self.alarms.iter().copied()
    }

    /// Whether an alarm of this type is active for any member.
    pub fn is_raised(&self, kind: AlarmKind) -> bool {
        self.alarms.iter().any(|alarm| alarm.kind == kind)
    }

    /// The members, by id.
    pub fn members(&self) -> impl ExactSizeIterator<Item = &Member> {
        self.cluster.members.values()
    }

    /// The member with this id.
    pub fn member(&self, id: MemberId) -> Option<&Member> {
        self.cluster.members.get(&id)
    }

    /// Ids of permanently removed members, in order.
    pub fn removed_members(&self) -> impl ExactSizeIterator<Item = MemberId> {
        self.cluster.removed.iter().copied()
    }

    /// The cluster version (such as `3.5.0`), once it is set: the highest version that all members support.
    pub fn cluster_version(&self) -> Option<&str> {
        let version = self.cluster.version.as_deref()?;
        Some(version.strip_suffix(DOWNGRADE_MARK).unwrap_or(version))
    }

    /// The version to which the cluster is being downgraded. It is already the cluster version.
    pub fn downgrade_target(&self) -> Option<&str> {
        self.cluster.version.as_deref()?.strip_suffix(DOWNGRADE_MARK)
    }

    /// Users, roles, and whether authentication is enabled.
    pub fn auth(&self) -> &Auth {
        &self.auth
    }

    /// Validates a membership change before it is proposed. Returns the error that applying it now would return.
    ///
    /// # Errors
    /// [`RequestError`] if the change is invalid.
    pub fn check_member_add(&self, new: &Member) -> Result<(), RequestError> {
        self.cluster.may_add(new)
    }

    /// As [`State::check_member_add`].
    ///
    /// # Errors
    /// [`RequestError`] if the change is invalid.
    pub fn check_member_remove(&self, id: MemberId) -> Result<(), RequestError> {
        self.cluster.may_remove(id)
    }

    /// As [`State::check_member_add`].
    ///
    /// # Errors
    /// [`RequestError`] if the change is invalid.
    pub fn check_member_promote(&self, id: MemberId) -> Result<(), RequestError> {
        self.cluster.may_promote(id)
    }

    /// A read snapshot of the current history.
    pub fn records(&self) -> T::Records {
        self.tables.records()
    }

    /// The underlying tables.
    pub fn tables(&self) -> &T {
        &self.tables
    }

    /// The underlying tables, for maintenance. Do not modify what the state has staged.
    pub fn tables_mut(&mut self) -> &mut T {
        &mut self.tables
    }

    /// Consumes the state and returns the tables.
    pub fn into_tables(self) -> T {
        self.tables
    }
}
