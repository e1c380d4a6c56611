//! The log begins no later than the durable tables end.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use eyrie_disk::wal::{Wal, WalOptions};
use eyrie_raft::{Driver, Entry, EntryKind, HardState, LogStart, Membership, RaftNode, RaftTiming};
use eyrie_raft::{RetentionLimits, Settings};
use eyrie_state::LogIndex;

use super::{LoopSettings, RaftLoop};
use crate::config::Config;
use crate::errors::Fatal;
use crate::node::MemberState;
use crate::node::apply::Applier;
use crate::node::apply_queue::ApplyQueue;
use crate::node::start::wal_meta;
use crate::node::wal_writer::WalWriter;

const NEVER: Duration = Duration::from_secs(24 * 60 * 60);

#[test]
fn an_applied_entry_is_not_released_before_the_tables_have_committed_it() {
    let dir = tempfile::tempdir().unwrap();
    let shared = start_and_stop(dir.path()).unwrap();
    let durable = apply_one(&shared);
    shared.tables().flush().unwrap();
    let LogStart { index, term, membership } = apply_one(&shared);

    let entries = [Entry { index, term, kind: EntryKind::Normal, data: bytes::Bytes::new() }];
    let timing = RaftTiming { election_ticks: 10, heartbeat_ticks: 1, seed: 1 };
    let state = HardState { term, vote: 0, commit: index };
    let node = RaftNode::open(shared.identity.member.0, timing, &durable, state, &entries, index, &membership);
    let mut raft_loop = loop_that_keeps_no_entries(&shared, node.unwrap());
    raft_loop.release_log();
    assert_eq!(raft_loop.wal.start_index(), durable.index);
}

/// The member was killed after it had reset its log for a snapshot, and before it replaced its tables.
#[test]
fn a_start_after_a_reset_of_the_log_installs_the_received_tables_or_reports_damage() {
    let dir = tempfile::tempdir().unwrap();
    let [tables, old, received] = ["data/tables.redb", "old", "received"].map(|name| dir.path().join(name));
    drop(start_and_stop(dir.path()).unwrap());
    fs::copy(&tables, &old).unwrap();
    let shared = start_and_stop(dir.path()).unwrap();
    let start = apply_one(&shared);
    shared.tables().flush().unwrap();
    open_wal(&shared).restart_after(&start, HardState { term: start.term, vote: 0, commit: start.index }).unwrap();
    drop(shared);
    fs::rename(&tables, &received).unwrap();
    fs::rename(&old, &tables).unwrap();

    assert!(start_and_stop(dir.path()).is_err_and(|fatal| fatal.is_damage()));
    fs::rename(&received, dir.path().join(format!("data/tables.snapshot-{:016x}", start.index))).unwrap();
    assert!(start_and_stop(dir.path()).unwrap().progress.applied() >= start.index);
}

/// The state of a single member, which has opened no socket. Its tables commit only when they are flushed.
fn start_and_stop(dir: &Path) -> Result<Arc<MemberState>, Fatal> {
    let url = format!("unix://{}", dir.join("peer").display());
    let config = Config {
        data_dir: dir.join("data"),
        initial_advertise_peer_urls: vec![url.clone()],
        initial_cluster: vec![("default".into(), url)],
        backend_batch_interval: Some(NEVER),
        ..Config::default()
    };
    let started = crate::node::start(&config, None, None)?;
    started.threads.stop()?;
    Ok(started.shared)
}

/// Applies an empty entry, and returns its position.
fn apply_one(shared: &MemberState) -> LogStart {
    let (last, term) = shared.state.read().applied();
    let index = last.0 + 1;
    shared.state.write().apply_noop(LogIndex(index), term).unwrap();
    shared.progress.committed_up_to(index);
    shared.progress.applied_up_to(index, term.0);
    LogStart { index, term: term.0, membership: Membership::of([(shared.identity.member.0, false)]) }
}

fn open_wal(shared: &MemberState) -> Wal {
    Wal::open(&shared.data_dir.join("wal"), wal_meta(shared.identity), WalOptions::default()).unwrap().0
}

fn loop_that_keeps_no_entries(shared: &Arc<MemberState>, node: RaftNode) -> RaftLoop {
    let limits = Settings {
        election_timeout: NEVER,
        request_timeout: NEVER,
        waiting_max: 1,
        batch_max: 1,
        batch_bytes_max: 1,
        in_flight_bytes_max: 1,
        in_flight_steps_max: 1,
        backlog_bytes_max: 1,
        forward_bytes_max: 1,
        retention: RetentionLimits::DEFAULT,
        log_bytes: Wal::bytes_needed,
    };
    let wal = WalWriter::new(open_wal(shared), shared.clone(), true);
    let applier = Applier { shared: shared.clone(), warning_apply_duration: NEVER, election_timeout: NEVER };
    let settings = LoopSettings { tick: NEVER, snapshot_count: 0, release_memory: || {} };
    RaftLoop::new(shared.clone(), Driver::new(node, limits), wal, ApplyQueue::new(applier).0, settings)
}
