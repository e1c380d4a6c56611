//! A write is reported only when it is durable.

use std::fs;
use std::path::Path;
use std::sync::Arc;

use eyrie_disk::wal::{SEGMENT_BYTES_MIN, Wal, WalMeta, WalOptions};
use eyrie_raft::driver::LogStatus;
use eyrie_raft::{Entry, EntryKind, HardState, LogStart};

use super::{Queue, WalCommand, WalWriter};
use crate::config::Config;
use crate::node::MemberState;

#[test]
fn entries_and_votes_are_synced_before_they_are_reported() {
    let data = tempfile::tempdir().unwrap();
    let shared = stopped_member(data.path());
    for has_thread in [false, true] {
        for (name, batch, last) in [
            ("an entry", vec![entry(1)], 1),
            ("a vote", vec![vote(1)], 1),
            ("an entry and a vote", vec![entry(1), vote(2)], 2),
            ("a vote and an entry", vec![vote(1), entry(2)], 2),
            ("an entry and a reservation", vec![entry(1), WalCommand::Reserve(100)], 1),
            ("an entry and a refused reservation", vec![entry(1), WalCommand::Reserve(1 << 40)], 1),
            ("an entry and a release of nothing", vec![entry(1), WalCommand::Release(LogStart::default())], 1),
            ("an entry and a marker", vec![entry(1), WalCommand::MarkSynced { commit: 0 }], 1),
        ] {
            let dir = tempfile::tempdir().unwrap();
            let meta = WalMeta { cluster: 1, member: 1 };
            let options = WalOptions { segment_bytes: SEGMENT_BYTES_MIN };
            let wal = Wal::create(dir.path(), meta, &LogStart::default(), options).unwrap();
            let mut writer = WalWriter::new(wal, shared.clone(), true);
            for command in batch {
                writer.request(command);
            }
            let status =
                if has_thread { writer.start_thread().and_then(|()| writer.stop_thread()) } else { writer.poll() };
            assert_eq!(status.unwrap().unwrap().written, Some(last), "{name}");

            // the next record says how far the log was synced before it
            writer.request(vote(last + 1));
            writer.poll().unwrap();
            assert_eq!(unsynced_bytes_before_last_record(dir.path()), 0, "{name}; on a thread: {has_thread}");
        }
    }
}

#[test]
fn reports_that_wait_keep_the_newest_write_and_a_failure() {
    let queue = Queue::default();
    let report = |written| queue.report(Ok(Some(LogStatus { written, ..LogStatus::default() })));
    for written in [Some(1), Some(2), None] {
        report(written);
    }
    assert_eq!(queue.take_status().unwrap().unwrap().written, Some(2));

    let empty = tempfile::tempdir().unwrap();
    let failure = Wal::open(empty.path(), WalMeta { cluster: 1, member: 1 }, WalOptions::default()).unwrap_err();
    report(Some(3));
    queue.report(Err(failure));
    assert!(queue.take_status().is_err());
}

#[test]
fn a_write_without_room_is_not_reported_and_holds_back_later_ones() {
    let dir = tempfile::tempdir().unwrap();
    let log = dir.path().join("log");
    let meta = WalMeta { cluster: 1, member: 1 };
    let wal = Wal::create(&log, meta, &LogStart::default(), WalOptions::default()).unwrap();
    let mut writer = WalWriter::new(wal, stopped_member(dir.path()), true);
    // more than any segment holds
    let large = Entry { index: 0, term: 1, kind: EntryKind::Normal, data: vec![7_u8; 1 << 20].into() };
    let entries = (2..3_000).map(|index| Entry { index, ..large.clone() }).collect();
    for command in [entry(1), WalCommand::Write { number: 2, entries, hard_state: None }, vote(3)] {
        writer.request(command);
    }

    let status = writer.poll().unwrap().unwrap();
    assert_eq!((status.written, status.is_blocked), (Some(1), true));
    assert!(writer.close().is_err());
    drop(writer);
    let (_, read) = Wal::open(&log, meta, WalOptions::default()).unwrap();
    assert_eq!((read.last_index(), read.hard_state.vote), (1, 0));
}

fn entry(number: u64) -> WalCommand {
    let entries = vec![Entry { index: 1, term: 1, kind: EntryKind::Normal, data: vec![7_u8; 10].into() }];
    WalCommand::Write { number, entries, hard_state: None }
}

fn vote(number: u64) -> WalCommand {
    WalCommand::Write { number, entries: Vec::new(), hard_state: Some(HardState { term: number, vote: 2, commit: 0 }) }
}

/// The state of a single member, which has opened no socket.
fn stopped_member(dir: &Path) -> Arc<MemberState> {
    let url = format!("unix://{}", dir.join("peer").display());
    let config = Config {
        name: "only".into(),
        data_dir: dir.join("data"),
        initial_advertise_peer_urls: vec![url.clone()],
        initial_cluster: vec![("only".into(), url)],
        ..Config::default()
    };
    let started = crate::node::start(&config, None, None).unwrap();
    started.threads.stop().unwrap();
    started.shared
}

/// Reads the first segment as docs/dev/format/wal.md describes it.
fn unsynced_bytes_before_last_record(dir: &Path) -> usize {
    let bytes = fs::read(dir.join("0000000000000000-0000000000000001.wal")).unwrap();
    let number_at = |at: usize| u32::from_le_bytes(bytes[at..at + 4].try_into().unwrap()) as usize;
    let mut last = 0;
    let mut next = 64;
    while number_at(next) > 0 {
        last = next;
        next += (16 + number_at(next)).next_multiple_of(8);
    }
    last - number_at(last + 4).next_multiple_of(8)
}
