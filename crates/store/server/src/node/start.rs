//! Starts a member: bootstraps an empty data directory, opens an existing one, and rejects all others.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::{Duration, Instant};

use eyrie_cluster::Roster;
use eyrie_cluster::roster::Mark;
use eyrie_disk::datadir::{self, DataDir, Kind};
use eyrie_disk::tables::{OnCommit, Options, RedbTables};
use eyrie_disk::transfer;
use eyrie_disk::wal::{Recovered, Wal, WalMeta, WalOptions};
use eyrie_raft::recovery::{entries_needed, membership_at_start};
use eyrie_raft::{Driver, RaftNode, RaftTiming, RetentionLimits, Settings};
use eyrie_state::{LogIndex, Member, State};
use parking_lot::RwLock;
use tokio::sync::Notify;

use crate::auth::Authenticator;
use crate::config::Config;
use crate::errors::Fatal;
use crate::lease::Lessor;
use crate::lifecycle::Lifecycle;
use crate::limits::{
    BACKLOG_BYTES_MAX, LOG_BYTES_IN_FLIGHT_MAX, LOG_ENTRIES_KEPT_MAX, LOG_STEPS_IN_FLIGHT_MAX, PEER_BATCH_BYTES,
    PROPOSAL_BYTES_PER_BATCH_MAX, PROPOSALS_PER_BATCH_MAX, PROPOSALS_WAITING_MAX, TABLE_CACHE_BYTES,
};
use crate::node::apply::Applier;
use crate::node::apply_queue::ApplyQueue;
use crate::node::apply_thread::ApplyThread;
use crate::node::completions::CompletionQueues;
use crate::node::peer::rival::Rival;
use crate::node::peer::{Dialer, Peers, StoredRoster, membership};
use crate::node::progress::{DiskFull, Progress, ShutdownReason};
use crate::node::raft_loop::{LoopSettings, RaftLoop};
use crate::node::wal_writer::WalWriter;
use crate::node::{Clock, Inbox, MemberState, Threads, bootstrap, force_new_cluster, restored_copy, self_repair};
use crate::telemetry::metrics::Metrics;
use crate::tls::PeerTls;
use crate::types::{DurableState, Identity};
use crate::watch::WatchHub;
use crate::{log_error, log_info, log_warn};

/// A started member.
pub(crate) struct Started {
    pub(crate) shared: Arc<MemberState>,
    pub(crate) threads: Threads,
    /// Keeps the directory locked while the member runs.
    pub(crate) dir: DataDir,
}

/// Opens or creates the store that `config` names, and starts its threads. A member with corrupt data is rebuilt from
/// the others, if that is enabled and possible; `damage` is the corruption that an earlier run found.
///
/// # Errors
/// Existing data was not changed.
pub(crate) fn start(config: &Config, tls: Option<PeerTls>, damage: Option<&str>) -> Result<Started, Fatal> {
    let begun = Instant::now();
    let dialer = Dialer { tls, timeouts: config.peer_timeouts() };
    if let Some(why) = damage
        && let Err(why_not) = self_repair::rejoin(config, &dialer, why)
    {
        log_warn!(
            "automatic repair is not possible now; continuing with the existing data",
            "error" = why_not.to_string()
        );
    }
    let may_repair = || config.may_self_repair() && damage.is_none() && self_repair::has_peers(config);
    let fatal = match open_and_run(config, &dialer, begun) {
        Err(fatal) if fatal.is_damage() && may_repair() => fatal,
        started => return started,
    };

    let why = fatal.to_string();
    log_error!("data is corrupt; this member will not join the cluster with it", "error" = &why);
    match self_repair::rejoin(config, &dialer, &why) {
        Ok(()) => open_and_run(config, &dialer, begun),
        Err(why_not) => Err(Fatal::Other(format!(
            "{why}. This member was not rebuilt from the others: {why_not}. To replace it manually: etcdctl member \
             remove ID, then etcdctl member add NAME --learner --peer-urls=URL, start it with an empty --data-dir and \
             --initial-cluster-state=existing, and run etcdctl member promote with the new ID"
        ))),
    }
}

fn open_and_run(config: &Config, dialer: &Dialer, begun: Instant) -> Result<Started, Fatal> {
    let has_started_before = matches!(config.inspect_data_dir(), Ok(Kind::Eyrie { .. }));
    let mut dir = open_dir(config, dialer)?;
    restored_copy::assign_to_named_member(&mut dir, config)?;
    let identity = Identity { cluster: dir.identity().cluster, member: dir.identity().member };
    let (wal, recovered) = open_wal(&dir, identity)?;
    install_received_snapshot(&dir, LogIndex(recovered.start.index))?;
    let metrics = Arc::new(Metrics::new(config.extensive_metrics));
    let options = measured_table_options(config, &metrics);
    let tables = RedbTables::open(&dir.tables_path(), options.clone()).map_err(Fatal::tables)?;
    if config.initial_corrupt_check {
        tables.handle().view().full_scan(&mut |_, _, _| true).map_err(Fatal::tables)?;
    }
    let mut state = State::open(tables).map_err(Fatal::halt)?;

    let members: Vec<Member> = state.members().cloned().collect();
    let applied: u64 = state.applied().0.0;
    let unapplied = &recovered.entries[recovered.entries.partition_point(|entry| entry.index <= applied)..];
    let known = bootstrap::with_logged_members(members.clone(), &super::apply::read_membership_commands(unapplied)?);
    bootstrap::refuse_the_wrong_directory(&known, state.removed_members(), &dir, config)?;
    recovered.must_meet(applied)?;
    let first = Roster::first(identity.member, Mark(random_number()), &state, &recovered.entries);
    let roster = StoredRoster::open(dir.path(), first)?;
    if config.force_new_cluster {
        state = force_new_cluster::go_on_alone(&mut dir, dialer, &roster, state, &recovered)?;
    } else if has_started_before
        && roster.get().is_unused()
        && bootstrap::has_lost_its_id(config, dialer, identity, &members)
    {
        // The store was created while no peer could tell that this member was being replaced.
        log_warn!(
            "this member's ID is not in the cluster any more; its store is empty and has never voted, and is discarded"
        );
        drop((state, wal));
        dir.abandon()?;
        return open_and_run(config, dialer, begun);
    }

    bootstrap::warn_of_a_short_list(config, &members);
    let seed = random_number();
    let last_term = recovered.entries.last().map_or(recovered.start.term, |entry| entry.term);
    let node = open_node(config, identity, seed, &state, recovered)?;
    log_opened(&state, last_term, node.last_index() - state.applied().0.0, begun);
    let peers = Peers::new(identity, seed, dialer.clone(), roster, config.etcd_release);
    let shared = Arc::new(member_state(config, &dir, state, peers, metrics)?);
    shared.progress.update_votes(identity.member.0, &node.membership());
    shared.update_peers();
    let threads = spawn(config, &shared, node, wal, options)?;
    Ok(Started { shared, threads, dir })
}

fn open_node(
    config: &Config,
    identity: Identity,
    seed: u64,
    state: &DurableState,
    recovered: Recovered,
) -> Result<RaftNode, Fatal> {
    let members: Vec<Member> = state.members().cloned().collect();
    let applied: u64 = state.applied().0.0;
    let election_ticks = ticks(config.election_timeout, config.heartbeat_interval);
    let timing = RaftTiming { election_ticks, heartbeat_ticks: 1, seed };

    let Recovered { start, entries, hard_state, .. } = recovered;
    let membership = membership_at_start(&start, applied, membership(&members));
    let (start, entries) = entries_needed(start, entries, applied, LOG_ENTRIES_KEPT_MAX);
    RaftNode::open(identity.member.0, timing, &start, hard_state, &entries, applied, &membership).map_err(Fatal::raft)
}

fn member_state(
    config: &Config,
    dir: &DataDir,
    state: DurableState,
    peers: Peers,
    metrics: Arc<Metrics>,
) -> Result<MemberState, Fatal> {
    let handle = state.tables().handle();
    let (applied, term) = state.applied();
    let progress = Progress::default();
    progress.begin(applied.0, term.0, state.revision());
    let lessor = Lessor::new(config.election_timeout);
    lessor.with(|clock, now| clock.restart(term, state.leases(), now));
    let rival = Rival::new(dir.origin(), peers.roster.arrival(), &state);

    Ok(MemberState {
        clock: Clock::start(),
        identity: Identity { cluster: dir.identity().cluster, member: dir.identity().member },
        name: config.name.clone(),
        watch_hub: WatchHub::new(state.revision(), metrics.watch.clone()),
        authenticator: Authenticator::new(&config.auth, state.auth())?,
        state: RwLock::new(state),
        table_bytes: AtomicU64::new(handle.sizes().map_err(Fatal::tables)?.file_bytes),
        reclaim: Default::default(),
        tables: RwLock::new(handle),
        replacing_tables: AtomicBool::new(false),
        data_dir: dir.path().to_path_buf(),
        inbox: Inbox::new(config.client_workers() + 1),
        raft: Default::default(),
        pending: Default::default(),
        completions: Arc::new(CompletionQueues::new(config.client_workers())),
        read_completions: Arc::new(CompletionQueues::new(config.client_workers())),
        changes: Default::default(),
        peers,
        rival,
        progress,
        disk_full: DiskFull::default(),
        tables_full: DiskFull::default(),
        lessor,
        metrics,
        corruption_reported: AtomicBool::new(false),
        pending_alarms: Default::default(),
        alarm_wanted: Notify::new(),
        applied_changed: Notify::new(),
        pinned_revisions: Default::default(),
        compaction_hashes: Default::default(),
        compaction_done: Notify::new(),
        ending: ShutdownReason::default(),
        lifecycle: Lifecycle::default(),
    })
}

/// Opens the data directory, or creates it if this member has none.
fn open_dir(config: &Config, dialer: &Dialer) -> Result<DataDir, Fatal> {
    match config.inspect_data_dir()? {
        Kind::Absent | Kind::Empty | Kind::Unfinished => bootstrap::begin(config, dialer),
        Kind::Eyrie { .. } => {
            Ok(DataDir::open(&config.data_dir, config.wal_dir.as_deref()).inspect(guard_against_etcd)?)
        }
        other => Err(datadir::refusal(&config.data_dir, &other).into()),
    }
}

/// A failure is only logged: the member works without the guard.
fn guard_against_etcd(dir: &DataDir) {
    match dir.guard_against_etcd() {
        Ok(None) => {}
        Ok(Some(moved)) => log_warn!(
            "an etcd was started on this data directory and created a store of its own, which was moved aside. What \
             clients wrote to that etcd is only in the moved directory. A Milvus that used that etcd may have deleted \
             objects",
            "etcd-data" = &moved.display().to_string()
        ),
        Err(error) => log_warn!(
            "cannot keep etcd from starting on this data directory; etcd would start without Eyrie's data",
            "error" = &error.to_string()
        ),
    }
}

fn open_wal(dir: &DataDir, identity: Identity) -> Result<(Wal, Recovered), Fatal> {
    let (wal, recovered) = Wal::open(dir.wal_path(), wal_meta(identity), WalOptions::default())?;
    if let Some(torn) = &recovered.torn {
        let file = torn.file.display().to_string();
        let offset = torn.offset;
        let bytes = torn.bytes;
        let why = &torn.why;
        log_warn!(
            "removed an unreadable end of the log. After a crash this is normal, and the removed part was never \
             acknowledged. If there was no crash, the disk has damaged the log, and the last writes of this member may \
             be lost",
            "file" = &file,
            "offset" = &offset,
            "bytes" = &bytes,
            "why" = why
        );
    }
    Ok((wal, recovered))
}

/// Installs the snapshot that was received completely before the last shutdown, if there is one.
fn install_received_snapshot(dir: &DataDir, log_start: LogIndex) -> Result<(), Fatal> {
    if transfer::finish_install(dir.path(), &dir.tables_path(), log_start)
        .map_err(|fault| Fatal::Other(fault.to_string()))?
    {
        log_info!("installed the snapshot received before the last shutdown", "index" = &log_start.0);
    }
    Ok(())
}

/// Table options with which the duration of every commit is measured.
fn measured_table_options(config: &Config, metrics: &Arc<Metrics>) -> Options {
    let metrics = metrics.clone();
    let on_commit = OnCommit::new(move |took| metrics.disk.backend_commit.observe(took.as_secs_f64()));
    Options { on_commit, ..table_options(config) }
}

/// Without a majority, an operator compares the logs of members as an election would: by term, then by index.
fn log_opened(state: &DurableState, last_term: u64, to_apply: u64, begun: Instant) {
    let (applied, _) = state.applied();
    let keys = state.key_count();
    let revision = state.revision().0;
    let took = format!("{:?}", begun.elapsed());
    log_info!(
        "opened the store",
        "keys" = &keys,
        "revision" = &revision,
        "applied-index" = &applied.0,
        "log-entries-to-apply" = &to_apply,
        "log-last-term" = &last_term,
        "log-last-index" = &(applied.0 + to_apply),
        "took" = &took
    );
}

/// A number that differs for each call and each process: the standard library seeds its hashers from the system.
pub(super) fn random_number() -> u64 {
    use std::hash::{BuildHasher, Hasher};
    let mut hasher = std::hash::RandomState::new().build_hasher();
    hasher.write_u32(std::process::id());
    hasher.finish()
}

pub(super) fn wal_meta(identity: Identity) -> WalMeta {
    WalMeta { cluster: identity.cluster.0, member: identity.member.0 }
}

pub(super) fn table_options(config: &Config) -> Options {
    Options { flush_interval: config.backend_batch_interval, cache_bytes: TABLE_CACHE_BYTES, ..Options::default() }
}

fn ticks(election_timeout: Duration, heartbeat: Duration) -> usize {
    let ticks = election_timeout.as_millis() / heartbeat.as_millis().max(1);
    usize::try_from(ticks).unwrap_or(10).max(2)
}

fn spawn(
    config: &Config,
    shared: &Arc<MemberState>,
    node: RaftNode,
    wal: Wal,
    table_options: Options,
) -> Result<Threads, Fatal> {
    let applier = Applier {
        shared: shared.clone(),
        warning_apply_duration: config.warning_apply_duration,
        election_timeout: config.election_timeout,
    };
    let (to_apply, committed) = ApplyQueue::new(applier.clone());
    let loop_settings = LoopSettings {
        tick: config.heartbeat_interval,
        snapshot_count: config.snapshot_count,
        release_memory: config.release_memory,
    };
    let wal = WalWriter::new(wal, shared.clone(), !config.unsafe_no_fsync);
    let driver = Driver::new(node, settings(config));
    let raft_loop = RaftLoop::new(shared.clone(), driver, wal, to_apply, loop_settings);
    let runner = shared.clone();
    let apply = ApplyThread {
        applier,
        committed,
        table_options,
        compaction_keys_per_step: config.compaction_batch_limit,
        compaction_pause: config.compaction_sleep_interval,
        release_memory: config.release_memory,
    };
    Ok(Threads {
        raft: thread("raft", shared, move || runner.raft.run(&runner, raft_loop))?,
        apply: thread("apply", shared, move || apply.run())?,
        shared: shared.clone(),
    })
}

/// The settings of the Raft driver.
fn settings(config: &Config) -> Settings {
    Settings {
        election_timeout: config.election_timeout,
        request_timeout: config.request_timeout(),
        // The inbox enforces the limit; what it has passed on must not be rejected here.
        waiting_max: 2 * PROPOSALS_WAITING_MAX,
        batch_max: PROPOSALS_PER_BATCH_MAX,
        batch_bytes_max: PROPOSAL_BYTES_PER_BATCH_MAX,
        in_flight_bytes_max: LOG_BYTES_IN_FLIGHT_MAX,
        in_flight_steps_max: LOG_STEPS_IN_FLIGHT_MAX,
        backlog_bytes_max: BACKLOG_BYTES_MAX,
        forward_bytes_max: PEER_BATCH_BYTES,
        retention: RetentionLimits::DEFAULT,
        log_bytes: Wal::bytes_needed,
    }
}

/// Starts a thread whose failure stops the member.
fn thread(
    name: &'static str,
    shared: &Arc<MemberState>,
    body: impl FnOnce() -> Result<(), Fatal> + Send + 'static,
) -> Result<std::thread::JoinHandle<Result<(), Fatal>>, Fatal> {
    let shared = shared.clone();
    let run = move || {
        let result =
            std::panic::catch_unwind(std::panic::AssertUnwindSafe(body)).unwrap_or_else(|_| Err(Fatal::panicked(name)));
        if let Err(fatal) = &result {
            shared.inbox.close();
            shared.pending.fail_all(&crate::errors::ServeError::Stopped);
            if fatal.is_damage() {
                shared.ending.end_to_rebuild(fatal.to_string());
            } else {
                shared.ending.end(fatal.to_string());
            }
        }
        result
    };
    std::thread::Builder::new()
        .name(name.into())
        .spawn(run)
        .map_err(|error| Fatal::Other(format!("cannot start the {name} thread: {error}")))
}
