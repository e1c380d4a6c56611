//! The interface of the store for services: a handle that acts on behalf of a caller.
//!
//! A read first waits for a read index, unless the member is the only voter. It holds the state's lock only while it selects
//! records, and fetches them from the tables afterwards. Long reads select their records in steps, on other threads.

mod health;
mod long_reads;
mod proposals;
mod range_parts;
mod reads;
mod tables;

use std::sync::Arc;
use std::time::Duration;

use eyrie_api::pb;
use eyrie_raft::RaftStatus;
use eyrie_state::auth::LeaseAccess;
use eyrie_state::{Author, Command, KeyRange, LeaseId, Revision, Term};

pub(crate) use self::health::WriteTrouble;
pub(crate) use self::range_parts::{RangeParts, RangeStep};
use crate::auth::{Caller, Credentials};
use crate::config::{Config, EtcdRelease};
use crate::errors::ServeError;
use crate::lease::Lessor;
use crate::node::MemberState;
use crate::telemetry::metrics::Metrics;
use crate::types::{DurableState, Identity};
use crate::watch::WatchHub;

/// A handle to a running member that acts on behalf of a caller: it checks the caller's permissions for every read, and
/// adds the caller to every proposal. A new handle has no credentials. Cheap to clone.
#[derive(Clone)]
pub struct Store {
    shared: Arc<MemberState>,
    rules: Arc<Rules>,
    caller: Caller,
}

/// Settings that apply to requests.
#[derive(Debug)]
struct Rules {
    request_timeout: Duration,
    election_timeout: Duration,
    strict_reconfig_check: bool,
    learners_max: usize,
    request_bytes_max: usize,
    txn_ops_max: usize,
    lease_ttl_secs_min: i64,
    /// Negative: no quota.
    quota_bytes: i64,
    release: EtcdRelease,
}

impl std::fmt::Debug for Store {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Store").field("identity", &self.shared.identity).finish_non_exhaustive()
    }
}

impl Store {
    pub(crate) fn new(shared: Arc<MemberState>, config: &Config) -> Self {
        let election = config.election_timeout;
        let ttl_min = (election.as_millis() * 3).div_ceil(2).div_ceil(1000);
        let quota = config.quota_setting();
        let rules = Rules {
            request_timeout: config.request_timeout(),
            election_timeout: election,
            strict_reconfig_check: config.strict_reconfig_check,
            learners_max: config.max_learners,
            request_bytes_max: config.max_request_bytes,
            txn_ops_max: config.max_txn_ops,
            lease_ttl_secs_min: i64::try_from(ttl_min).unwrap_or(i64::MAX),
            quota_bytes: quota,
            release: config.etcd_release,
        };
        let caller = Caller::Client(Arc::new(Credentials::None));
        Self { shared, rules: Arc::new(rules), caller }
    }

    /// A handle that acts for the server itself, with all permissions. Must not be used for a client's request.
    pub(crate) fn as_system(&self) -> Self {
        Self { caller: Caller::System, ..self.clone() }
    }

    /// A handle that acts for the caller with these credentials.
    pub(crate) fn as_user(&self, credentials: Credentials) -> Self {
        Self { caller: Caller::Client(Arc::new(credentials)), ..self.clone() }
    }

    /// Returns this handle while the member exists. For whatever the member itself contains.
    pub(crate) fn weak(&self) -> impl Fn() -> Option<Self> + Send + use<> {
        let shared = Arc::downgrade(&self.shared);
        let rules = self.rules.clone();
        let caller = self.caller.clone();
        move || Some(Self { shared: shared.upgrade()?, rules: rules.clone(), caller: caller.clone() })
    }

    /// The user for whom this handle acts, in this state.
    ///
    /// # Errors
    /// The token is invalid or has expired.
    pub(crate) fn author(&self, state: &DurableState) -> Result<Author, ServeError> {
        match &self.caller {
            Caller::System => Ok(Author::Store),
            Caller::Client(_) if !state.auth().enabled() => Ok(Author::Anonymous),
            Caller::Client(credentials) => self.shared.authenticator.author(credentials, state.auth()),
        }
    }

    /// The author for a proposal made now. Takes no lock while authentication is disabled; if it was just enabled, the
    /// state rejects the command.
    fn author_now(&self) -> Result<Author, ServeError> {
        match &self.caller {
            Caller::System => Ok(Author::Store),
            Caller::Client(_) if !self.shared.authenticator.is_on() => Ok(Author::Anonymous),
            Caller::Client(_) => self.read(|state| self.author(state)),
        }
    }

    /// Whether these keys may be read.
    ///
    /// # Errors
    /// The caller has no permission, or its token is invalid.
    pub(crate) fn permit_read(&self, state: &DurableState, keys: &KeyRange) -> Result<(), ServeError> {
        if !state.auth().enabled() {
            return Ok(());
        }
        Ok(state.permit_read(&self.author(state)?, keys)?)
    }

    /// Whether the caller may do this with a lease.
    ///
    /// # Errors
    /// The caller has no permission, or its token is invalid.
    pub(crate) fn permit_lease(&self, state: &DurableState, id: LeaseId, what: LeaseAccess) -> Result<(), ServeError> {
        if !state.auth().enabled() {
            return Ok(());
        }
        Ok(state.permit_lease(&self.author(state)?, id, what)?)
    }

    /// Whether a command would be permitted now. Apply makes the decision; this only keeps rejected commands out of the
    /// log and quota.
    pub(crate) fn permit(&self, command: &Command) -> Result<(), ServeError> {
        if !self.shared.authenticator.is_on() {
            return Ok(());
        }
        self.read(|state| Ok(state.permit(&self.author(state)?, command)?))
    }

    /// Runs `read` under the state's read lock, which blocks writes: keep it short.
    pub fn read<R>(&self, read: impl FnOnce(&DurableState) -> R) -> R {
        read(&self.shared.state.read())
    }

    /// The response header for this revision.
    pub fn header(&self, revision: Revision) -> pb::ResponseHeader {
        pb::ResponseHeader {
            cluster_id: self.shared.identity.cluster.0,
            member_id: self.shared.identity.member.0,
            revision: revision.0,
            raft_term: self.shared.progress.raft_status().term,
        }
    }

    /// The current revision.
    pub fn revision(&self) -> Revision {
        self.read(|state| state.revision())
    }

    /// The watch hub.
    pub(crate) fn hub(&self) -> &WatchHub {
        &self.shared.watch_hub
    }

    /// The expiry times of leases.
    pub(crate) fn lessor(&self) -> &Lessor {
        &self.shared.lessor
    }

    pub(crate) fn shared_arc(&self) -> &Arc<MemberState> {
        &self.shared
    }

    pub(crate) fn shared(&self) -> &MemberState {
        &self.shared
    }

    /// Whether a slow disk blocks an I/O thread, and with it the clients of that thread.
    pub(crate) fn io_thread_is_stalled(&self) -> bool {
        self.shared.raft.stalled_io_thread(self.shared.clock.now()).is_some()
    }

    /// The metrics of this member.
    pub fn metrics(&self) -> &Arc<Metrics> {
        &self.shared.metrics
    }

    /// The ids of this member and its cluster.
    pub fn identity(&self) -> Identity {
        self.shared.identity
    }

    /// Term, leader, commit index.
    pub fn raft_status(&self) -> RaftStatus {
        self.shared.progress.raft_status()
    }

    /// The current term, if this member is its leader.
    pub(crate) fn own_term(&self) -> Option<Term> {
        self.shared.progress.own_term().map(Term)
    }

    /// The index of the last applied entry.
    pub fn applied(&self) -> u64 {
        self.shared.progress.applied()
    }

    /// Maximum number of operations in one transaction.
    pub fn txn_ops_max(&self) -> usize {
        self.rules.txn_ops_max
    }

    /// Maximum size of one request in bytes.
    pub fn request_bytes_max(&self) -> usize {
        self.rules.request_bytes_max
    }

    /// Time limit of a request.
    pub(crate) fn request_timeout(&self) -> Duration {
        self.rules.request_timeout
    }

    /// The Raft election timeout.
    pub(crate) fn election_timeout(&self) -> Duration {
        self.rules.election_timeout
    }

    /// Maximum number of learners.
    pub(crate) fn learners_max(&self) -> usize {
        self.rules.learners_max
    }

    /// Whether membership changes that would lose the quorum are rejected.
    pub(crate) fn strict_reconfig_check(&self) -> bool {
        self.rules.strict_reconfig_check
    }

    /// Whether this member is a learner.
    pub fn is_learner(&self) -> bool {
        self.shared.progress.is_learner()
    }

    /// # Errors
    /// [`ServeError::Learner`], if this member is a learner.
    pub(crate) fn refuse_if_learner(&self) -> Result<(), ServeError> {
        if self.is_learner() { Err(ServeError::Learner(self.release().precondition_code())) } else { Ok(()) }
    }

    /// Minimum TTL of a lease in seconds: one and a half election timeouts.
    pub(crate) fn lease_ttl_secs_min(&self) -> i64 {
        self.rules.lease_ttl_secs_min
    }

    /// The quota in bytes; `None` when there is none.
    pub fn quota_bytes(&self) -> Option<u64> {
        u64::try_from(self.rules.quota_bytes).ok()
    }

    /// The quota as configured, with the default for 0; negative when there is none.
    pub(crate) fn quota_setting(&self) -> i64 {
        self.rules.quota_bytes
    }

    /// The etcd release that this member reports.
    pub(crate) fn release(&self) -> EtcdRelease {
        self.rules.release
    }
}
