//! Proposes commands, within the quota and the time limit.
//!
//! A command is encoded and queued before the first `await`, so that the futures do not contain it: a request's future is
//! moved several times.

use std::sync::atomic::Ordering;
use std::time::Duration;

use eyrie_raft::{Input, MembershipChange};
use eyrie_state::{AuthChange, Author, Command, CommandResponse, Op, RequestError, Revision, Term, Txn};

use tokio::sync::oneshot;

use crate::auth::Caller;
use crate::errors::ServeError;
use crate::node::completions::Waiter;
use crate::node::{Outcome, Proposal};
use crate::store::Store;
use crate::telemetry::metrics::RequestKind;

/// The result of a proposed command.
type Applied = Result<(Revision, CommandResponse), ServeError>;

/// A queued command.
struct Queued {
    outcome: oneshot::Receiver<Outcome>,
    since: Duration,
    kind: Option<RequestKind>,
}

impl Store {
    /// Proposes a command and waits until it is applied. `Ok` means that a quorum has it on disk.
    ///
    /// # Errors
    /// After [`ServeError::Timeout`], [`ServeError::TimeoutLeaderFailed`], [`ServeError::TimeoutConnectionLost`] and
    /// [`ServeError::Stopped`] the command may still be applied; after all other errors it never will.
    pub fn propose(&self, command: Command) -> impl Future<Output = Applied> + Send + use<'_> {
        let queued = self.queue_within_quota(&command);
        async move {
            if let Some(outcome) = queued? {
                return self.completion(outcome).await;
            }
            Box::pin(self.raise_no_space()).await?;
            Err(RequestError::NoSpace.into())
        }
    }

    /// As [`Store::propose`], for commands that are exempt from the quota.
    ///
    /// # Errors
    /// As for [`Store::propose`].
    pub fn propose_without_quota(&self, command: Command) -> impl Future<Output = Applied> + Send + use<'_> {
        let queued = self.queue_if_disk_has_room(&command);
        async move { self.completion(queued?).await }
    }

    /// Proposes a decision that this member has made as the leader of `term`, with all permissions and without a quota.
    /// It would be wrong in another term, so it is never forwarded. It is queued when this returns.
    ///
    /// # Errors
    /// As for [`Store::propose`].
    pub(crate) fn propose_in_term(
        &self,
        term: Term,
        command: &Command,
    ) -> impl Future<Output = Applied> + Send + use<'_> {
        let queued = self.queue_by(&Author::Store, command, None, Some(term.0));
        async move { self.completion(queued?).await }
    }

    /// As [`Store::propose_without_quota`], for a command that changes the membership, also in Raft.
    pub(crate) async fn propose_change(&self, command: Command, change: MembershipChange) -> Applied {
        self.completion(self.queue(&command, Some(change))?).await
    }

    /// Queues a command; `None` if it would exceed the quota.
    fn queue_within_quota(&self, command: &Command) -> Result<Option<Queued>, ServeError> {
        self.permit(command)?;
        if self.has_room_for(command)? { self.queue_if_disk_has_room(command).map(Some) } else { Ok(None) }
    }

    fn queue_if_disk_has_room(&self, command: &Command) -> Result<Queued, ServeError> {
        if self.shared.tables_full.is_raised() && quota_cost(command) > 0 {
            return Err(self.explain_full_disk());
        }
        self.queue(command, None)
    }

    fn queue(&self, command: &Command, change: Option<MembershipChange>) -> Result<Queued, ServeError> {
        self.queue_by(&self.author_now()?, command, change, None)
    }

    fn queue_by(
        &self,
        author: &Author,
        command: &Command,
        change: Option<MembershipChange>,
        only_in_term: Option<u64>,
    ) -> Result<Queued, ServeError> {
        let data = command.encode_by(author);
        // What the member proposes by itself is small, and must not fail because of a low limit for clients.
        let is_own = only_in_term.is_some() || matches!(self.caller, Caller::System);
        if data.len() > self.rules.request_bytes_max && !is_own {
            return Err(ServeError::TooLarge);
        }
        let (waiter, outcome) = Waiter::new();
        let since = self.shared.clock.now();
        let proposal = Proposal { data: data.into(), change, only_in_term, waiter, since };
        self.shared.inbox.put(Input::Propose(proposal))?;
        Ok(Queued { outcome, since, kind: kind_of(command) })
    }

    /// Waits until a command is applied.
    async fn completion(&self, Queued { outcome, since, kind }: Queued) -> Applied {
        let applied = outcome.await.map_err(|_| ServeError::Stopped).flatten();
        self.shared.progress.note_write(applied.is_ok());
        if let Some(kind) = kind {
            let took = self.shared.clock.now().saturating_sub(since);
            self.shared.metrics.requests.completed(kind, applied.is_ok(), took);
        }
        let explain = |error| if matches!(error, ServeError::DiskFull) { self.explain_full_disk() } else { error };
        let (revision, outcome) = applied.map_err(explain)?;
        Ok((revision, outcome?))
    }

    /// Fails requests that have waited for longer than the time limit. They may still be executed.
    pub(crate) fn fail_overdue(&self) {
        let Some(cutoff) = self.shared.clock.now().checked_sub(self.rules.request_timeout) else { return };
        for waiter in self.shared.inbox.overdue(cutoff) {
            waiter.answer(Err(ServeError::Timeout));
        }
        for (waiter, since) in self.shared.pending.overdue(cutoff) {
            waiter.answer(Err(self.shared.timed_out(since)));
        }
    }

    /// Whether the store stays below its quota with this command.
    fn has_room_for(&self, command: &Command) -> Result<bool, ServeError> {
        let Some(quota) = self.quota_bytes() else { return Ok(true) };
        let cost = quota_cost(command);
        if cost == 0 || self.shared.table_bytes.fetch_add(cost, Ordering::Relaxed) + cost < quota {
            return Ok(true);
        }
        // The estimate may be too high: rejected puts, or space that compaction has freed. Measure again.
        let will_shrink = self.shared.reclaim.is_pending();
        self.check_disk_space()?;
        Ok(will_shrink || self.shared.table_bytes.load(Ordering::Relaxed) + cost < quota)
    }

    /// Raises the alarm NOSPACE, with which all members reject commands that need space.
    async fn raise_no_space(&self) -> Result<(), ServeError> {
        let member = self.shared.identity.member;
        let kind = eyrie_state::AlarmKind::NoSpace;
        if !self.read(|state| state.is_raised(kind)) {
            self.as_system().propose_without_quota(Command::AlarmActivate { member, kind }).await?;
        }
        Ok(())
    }
}

/// The kind of a request in the metrics; `None` for those that etcd does not count.
fn kind_of(command: &Command) -> Option<RequestKind> {
    Some(match command {
        Command::Put(_) => RequestKind::Put,
        Command::DeleteRange(_) => RequestKind::DeleteRange,
        Command::Txn(_) => RequestKind::Txn,
        Command::Compact { .. } => RequestKind::Compaction,
        Command::LeaseGrant { .. } => RequestKind::LeaseGrant,
        Command::LeaseRevoke { .. } => RequestKind::LeaseRevoke,
        Command::LeaseCheckpoint { .. } => RequestKind::LeaseCheckpoint,
        Command::AlarmActivate { .. } | Command::AlarmDeactivate { .. } => RequestKind::Alarm,
        Command::MemberPublish { .. } => RequestKind::ClusterMemberAttrSet,
        Command::ClusterVersion(_) => RequestKind::ClusterVersionSet,
        Command::Auth(change) => match change {
            AuthChange::Enable => RequestKind::AuthEnable,
            AuthChange::Disable => RequestKind::AuthDisable,
            AuthChange::UserAdd { .. } => RequestKind::AuthUserAdd,
            AuthChange::UserDelete { .. } => RequestKind::AuthUserDelete,
            AuthChange::UserPassword { .. } => RequestKind::AuthUserChangePassword,
            AuthChange::UserGrant { .. } => RequestKind::AuthUserGrantRole,
            AuthChange::UserRevoke { .. } => RequestKind::AuthUserRevokeRole,
            AuthChange::RoleAdd { .. } => RequestKind::AuthRoleAdd,
            AuthChange::RoleDelete { .. } => RequestKind::AuthRoleDelete,
            AuthChange::RoleGrant { .. } => RequestKind::AuthRoleGrantPermission,
            AuthChange::RoleRevoke { .. } => RequestKind::AuthRoleRevokePermission,
            AuthChange::Token { .. } => RequestKind::Authenticate,
        },
        Command::MemberUpdate { .. }
        | Command::MemberAdd(_)
        | Command::MemberRemove { .. }
        | Command::MemberPromote { .. } => return None,
    })
}

/// The maximum size that a command can add to the tables, estimated as in etcd.
fn quota_cost(command: &Command) -> u64 {
    const PUT_OVERHEAD: u64 = 256;
    const LEASE_OVERHEAD: u64 = 64;
    fn put(put: &eyrie_state::Put) -> u64 {
        PUT_OVERHEAD + (put.key.len() + put.value.len()) as u64
    }
    fn txn(of: &Txn) -> u64 {
        let branch = |ops: &[Op]| ops.iter().map(op).sum::<u64>();
        branch(&of.success).max(branch(&of.failure))
    }
    fn op(of: &Op) -> u64 {
        match of {
            Op::Put(of) => put(of),
            Op::Txn(of) => txn(of),
            Op::Range(_) | Op::DeleteRange(_) => 0,
        }
    }
    match command {
        Command::Put(of) => put(of),
        Command::Txn(of) => txn(of),
        Command::LeaseGrant { .. } => LEASE_OVERHEAD,
        // A cost of 0 skips the checks of quota and free disk space.
        Command::DeleteRange(_)
        | Command::Compact { .. }
        | Command::LeaseRevoke { .. }
        | Command::LeaseCheckpoint { .. }
        | Command::AlarmActivate { .. }
        | Command::AlarmDeactivate { .. }
        | Command::MemberPublish { .. }
        | Command::MemberUpdate { .. }
        | Command::MemberAdd(_)
        | Command::MemberRemove { .. }
        | Command::MemberPromote { .. }
        | Command::ClusterVersion(_)
        | Command::Auth(_) => 0,
    }
}
