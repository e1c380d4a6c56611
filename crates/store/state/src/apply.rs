//! Applies committed commands: each returns one response and stages one [`Change`].

use bytes::Bytes;

use crate::cluster::{member_json, member_key};
use crate::command::{AlarmKind, AuthoredCommand, Command, Member};
use crate::deferred::DeferredRange;
use crate::fatal::FatalError;
use crate::ids::{LeaseId, LogIndex, MemberId, Position, Revision, Term};
use crate::record::{self, LeaseRow, alarm_key, revision_bytes};
use crate::response::{Alarm, Applied, CommandResponse, RequestError};
use crate::state::State;
use crate::tables::{Bucket, Change, TableOp, Tables};
use crate::txn;
use crate::validate;
use crate::write::{Reads, Write};

/// The result of one kind of command. The outer error stops the member; the inner one is a response to the client.
type Outcome = Result<Result<CommandResponse, RequestError>, FatalError>;

impl<T: Tables> State<T> {
    /// Applies one committed command and returns its result and events.
    ///
    /// Deterministic: the same `index` and `command` give the same [`Applied`] on every member. A rejected request is a
    /// normal result inside it. All changes of the command and `index` are staged as one [`Change`].
    ///
    /// If authentication is enabled, the author's permissions are checked here, against the current state: users and
    /// roles may have changed since the request was received.
    ///
    /// # Errors
    /// [`FatalError`] if this member can no longer be trusted (corrupt tables, missing log entry). Stop; do not retry.
    pub fn apply(
        &mut self,
        index: LogIndex,
        term: Term,
        proposal: impl Into<AuthoredCommand>,
    ) -> Result<Applied, FatalError> {
        self.apply_command(index, term, proposal.into(), Reads::Now).map(|(applied, _)| applied)
    }

    /// As [`State::apply`], on a member where no client waits for the outcome. The changes and the events are the same,
    /// but the outcome lacks the pairs that the command asks for: they may be far larger than the command.
    ///
    /// # Errors
    /// As for [`State::apply`].
    pub fn apply_unanswered(
        &mut self,
        index: LogIndex,
        term: Term,
        proposal: AuthoredCommand,
    ) -> Result<Applied, FatalError> {
        self.apply_command(index, term, proposal, Reads::Never).map(|(applied, _)| applied)
    }

    /// As [`State::apply`], but returns the ranges of a transaction unread: see [`Applied::fill_ranges`].
    ///
    /// # Errors
    /// As for [`State::apply`].
    pub fn apply_deferring(
        &mut self,
        index: LogIndex,
        term: Term,
        proposal: AuthoredCommand,
    ) -> Result<(Applied, Vec<DeferredRange>), FatalError> {
        self.apply_command(index, term, proposal, Reads::RangesLater)
    }

    fn apply_command(
        &mut self,
        index: LogIndex,
        term: Term,
        AuthoredCommand { author, command }: AuthoredCommand,
        reads: Reads,
    ) -> Result<(Applied, Vec<DeferredRange>), FatalError> {
        self.expect(index)?;
        let permitted = self.permit(&author, &command);
        let mut write = Write::begin(self, reads);
        let outcome = match permitted.and_then(|()| write.check(&command)) {
            Ok(()) => write.execute(index, command)?,
            Err(rejection) => Err(rejection),
        };
        let (ops, events, deferred) = write.end();
        assert!(outcome.is_ok() || ops.is_empty(), "a refused command has changed something");
        self.revision.0 += i64::from(!events.is_empty());
        self.stage(index, term, ops)?;
        Ok((Applied { revision: self.revision, outcome, events }, deferred))
    }

    /// Records a log entry without a command: only the applied position advances.
    ///
    /// # Errors
    /// As for [`State::apply`].
    pub fn apply_noop(&mut self, index: LogIndex, term: Term) -> Result<(), FatalError> {
        self.expect(index)?;
        self.stage(index, term, Vec::new())
    }

    fn expect(&self, index: LogIndex) -> Result<(), FatalError> {
        let applied = self.applied.0;
        if index.0 == applied.0 + 1 { Ok(()) } else { Err(FatalError::OutOfOrder { applied, got: index }) }
    }

    fn stage(&mut self, index: LogIndex, term: Term, ops: Vec<TableOp>) -> Result<(), FatalError> {
        self.applied = (index, term);
        self.tables.stage(Change { applied: Some((index, term)), ops })?;
        Ok(())
    }
}

impl Command {
    /// Whether the command's outcome may contain pairs, which [`State::apply_unanswered`] leaves out.
    pub fn asks_for_pairs(&self) -> bool {
        match self {
            Command::Put(put) => put.prev_kv,
            Command::DeleteRange(delete) => delete.prev_kv,
            Command::Txn(_) => true,
            _ => false,
        }
    }
}

impl<T: Tables> Write<'_, T> {
    /// Rejects commands that active alarms forbid. Reads do not pass through here.
    fn check(&self, command: &Command) -> Result<(), RequestError> {
        if self.state.alarms.is_empty() {
            return Ok(());
        }
        let (writes, grows) = match command {
            Command::Put(_) | Command::LeaseGrant { .. } => (true, true),
            Command::DeleteRange(_) | Command::Compact { .. } | Command::LeaseRevoke { .. } => (true, false),
            Command::Txn(txn) => (!txn.is_read_only(), txn.puts()),
            Command::LeaseCheckpoint { .. }
            | Command::AlarmActivate { .. }
            | Command::AlarmDeactivate { .. }
            | Command::MemberPublish { .. }
            | Command::MemberUpdate { .. }
            | Command::MemberAdd(_)
            | Command::MemberRemove { .. }
            | Command::MemberPromote { .. }
            | Command::ClusterVersion(_)
            | Command::Auth(_) => (false, false),
        };
        if writes && self.state.is_raised(AlarmKind::Corrupt) {
            return Err(RequestError::Corrupt);
        }
        if grows && self.state.is_raised(AlarmKind::NoSpace) {
            return Err(RequestError::NoSpace);
        }
        Ok(())
    }

    fn execute(&mut self, index: LogIndex, command: Command) -> Outcome {
        match command {
            Command::Put(put) => {
                if let Err(rejection) = txn::put_is_possible(self.state, &put) {
                    return Ok(Err(rejection));
                }
                Ok(Ok(CommandResponse::Put { prev: self.put(&put)? }))
            }
            Command::DeleteRange(delete) => {
                let (deleted, prev) = self.delete_range(&delete)?;
                Ok(Ok(CommandResponse::DeleteRange { deleted, prev }))
            }
            Command::Txn(txn) => Ok(txn::execute(self, &txn)?.map(CommandResponse::Txn)),
            Command::Compact { revision } => Ok(self.compact(revision)),
            Command::LeaseGrant { id, ttl_secs } => Ok(self.lease_grant(id, ttl_secs)),
            Command::LeaseRevoke { id } => Ok(self.lease_revoke(id)),
            Command::LeaseCheckpoint { remaining } => Ok(self.lease_checkpoint(&remaining)),
            Command::AlarmActivate { member, kind } => Ok(self.alarm_activate(Alarm { member, kind })),
            Command::AlarmDeactivate { member, kind } => Ok(self.alarm_deactivate(Alarm { member, kind })),
            Command::MemberPublish { id, name, client_urls } => Ok(self.member_publish(id, name, client_urls)),
            Command::MemberUpdate { id, peer_urls } => Ok(self.member_update(id, peer_urls)),
            Command::MemberAdd(member) => Ok(self.member_add(member)),
            Command::MemberRemove { id } => Ok(self.member_remove(id)),
            Command::MemberPromote { id } => Ok(self.member_promote(id)),
            Command::ClusterVersion(version) => Ok(Ok(self.cluster_version(version))),
            Command::Auth(change) => Ok(self.auth_change(index, change)),
        }
    }

    fn compact(&mut self, revision: Revision) -> Result<CommandResponse, RequestError> {
        // As in etcd, a store that was never compacted accepts revision 0.
        let compacted = self.state.compacted().unwrap_or(Revision(-1));
        if revision <= compacted {
            return Err(RequestError::Compacted);
        }
        if revision > self.state.revision {
            return Err(RequestError::FutureRevision);
        }
        self.state.compaction.schedule(revision);
        let value = revision_bytes(Position::start_of(revision));
        self.put_row(Bucket::Meta, record::META_COMPACT_SCHEDULED, value.to_vec());
        Ok(CommandResponse::Compact)
    }

    fn lease_grant(&mut self, id: LeaseId, ttl_secs: i64) -> Result<CommandResponse, RequestError> {
        if id == LeaseId(0) {
            return Err(RequestError::LeaseNotFound);
        }
        validate::lease_ttl(ttl_secs)?;
        if self.state.lease(id).is_some() {
            return Err(RequestError::LeaseExists);
        }
        let row = LeaseRow { id, ttl_secs, remaining_secs: 0 };
        self.state.leases.grant(row);
        self.put_row(Bucket::Lease, &LeaseRow::key(id), row.encode());
        Ok(CommandResponse::LeaseGrant { id, ttl_secs })
    }

    fn lease_revoke(&mut self, id: LeaseId) -> Result<CommandResponse, RequestError> {
        let lease = self.state.lease(id).ok_or(RequestError::LeaseNotFound)?;
        let keys: Vec<Box<[u8]>> = lease.keys().map(Box::from).collect();
        for key in &keys {
            self.delete(key);
        }
        self.state.leases.revoke(id);
        self.delete_row(Bucket::Lease, &LeaseRow::key(id));
        Ok(CommandResponse::LeaseRevoke)
    }

    /// Ignores leases that no longer exist; the other checkpoints still apply.
    fn lease_checkpoint(&mut self, remaining: &[(LeaseId, i64)]) -> Result<CommandResponse, RequestError> {
        for &(id, secs) in remaining {
            let Some(lease) = self.state.leases.get_mut(id) else { continue };
            lease.remaining_secs = secs;
            let row = lease.row().encode();
            self.put_row(Bucket::Lease, &LeaseRow::key(id), row);
        }
        Ok(CommandResponse::LeaseCheckpoint)
    }

    fn alarm_activate(&mut self, alarm: Alarm) -> Result<CommandResponse, RequestError> {
        if self.state.alarms.insert(alarm) {
            self.put_row(Bucket::Alarm, &alarm_key(alarm), Vec::new());
        }
        Ok(CommandResponse::Alarm(vec![alarm]))
    }

    fn alarm_deactivate(&mut self, alarm: Alarm) -> Result<CommandResponse, RequestError> {
        if !self.state.alarms.remove(&alarm) {
            return Ok(CommandResponse::Alarm(Vec::new()));
        }
        self.delete_row(Bucket::Alarm, &alarm_key(alarm));
        Ok(CommandResponse::Alarm(vec![alarm]))
    }

    fn member_publish(
        &mut self,
        id: MemberId,
        name: String,
        client_urls: Vec<String>,
    ) -> Result<CommandResponse, RequestError> {
        let member = self.state.cluster.member(id)?.clone();
        Ok(self.store_member(Member { name, client_urls, ..member }))
    }

    fn member_update(&mut self, id: MemberId, peer_urls: Vec<String>) -> Result<CommandResponse, RequestError> {
        self.state.cluster.may_update(id, &peer_urls)?;
        let member = self.state.cluster.member(id)?.clone();
        Ok(self.store_member(Member { peer_urls, ..member }))
    }

    fn member_add(&mut self, member: Member) -> Result<CommandResponse, RequestError> {
        self.state.cluster.may_add(&member)?;
        Ok(self.store_member(member))
    }

    fn member_promote(&mut self, id: MemberId) -> Result<CommandResponse, RequestError> {
        self.state.cluster.may_promote(id)?;
        let member = self.state.cluster.member(id)?.clone();
        Ok(self.store_member(Member { learner: false, ..member }))
    }

    fn member_remove(&mut self, id: MemberId) -> Result<CommandResponse, RequestError> {
        self.state.cluster.may_remove(id)?;
        self.state.cluster.members.remove(&id);
        self.state.cluster.removed.insert(id);
        let key = member_key(id);
        self.delete_row(Bucket::Members, key.as_bytes());
        self.put_row(Bucket::MembersRemoved, key.as_bytes(), record::MEMBER_REMOVED.to_vec());
        Ok(CommandResponse::Members(self.state.cluster.list()))
    }

    fn store_member(&mut self, member: Member) -> CommandResponse {
        self.put_row(Bucket::Members, member_key(member.id).as_bytes(), member_json(&member).into_bytes());
        self.state.cluster.members.insert(member.id, member);
        CommandResponse::Members(self.state.cluster.list())
    }

    fn cluster_version(&mut self, version: String) -> CommandResponse {
        self.put_row(Bucket::Cluster, record::CLUSTER_VERSION, version.clone().into_bytes());
        self.state.cluster.version = Some(version);
        CommandResponse::ClusterVersion
    }

    pub(crate) fn put_row(&mut self, bucket: Bucket, key: &[u8], value: Vec<u8>) {
        self.ops.push(TableOp::Put { bucket, key: Bytes::copy_from_slice(key), value: value.into() });
    }

    pub(crate) fn delete_row(&mut self, bucket: Bucket, key: &[u8]) {
        self.ops.push(TableOp::Delete { bucket, key: Bytes::copy_from_slice(key) });
    }
}
