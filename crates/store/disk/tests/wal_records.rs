//! The WAL after whole records were lost or replaced, and records at the very end of a segment.

use std::{fs, iter, path::PathBuf};

use eyrie_disk::{ErrorKind, wal::SEGMENT_BYTES_MIN};
use eyrie_raft::{Entry, HardState};

use crate::wal::{crashed, create, entry, hard, open, segments, start};

/// The records of [`crashed_log`]: those of the segment's head, those that were synced, and all.
const HEAD: usize = 2;
const SYNCED: usize = 7;
const ALL: usize = 12;

#[test]
fn lost_records_are_damage_if_a_later_one_proves_their_sync_and_else_end_the_log() {
    let (dir, file, entries) = crashed_log();
    let whole = fs::read(&file).unwrap();
    let offsets = record_offsets(&whole);
    assert_eq!(offsets.len(), ALL + 1);
    // What the records before each one after the head amount to. An entry of a new term ends the old vote.
    let counts = [0, 1, 2, 2, 3, 3, 4, 5, 5, 6];
    let no_vote = |term, commit| HardState { term, vote: 0, commit };
    let synced = [no_vote(0, 0), no_vote(1, 0), no_vote(1, 0), hard(1, 0), hard(1, 0)];
    let states = [synced, [hard(1, 2), no_vote(2, 2), no_vote(2, 2), hard(2, 5), hard(2, 5)]].concat();

    for (first, end) in (0..ALL).flat_map(|first| (first + 1..=ALL).map(move |end| (first, end))) {
        let mut bytes = whole.clone();
        bytes[offsets[first]..offsets[end]].fill(0);
        fs::write(&file, bytes).unwrap();
        if first < HEAD || (first < SYNCED && end < ALL) {
            assert_eq!(open(dir.path()).err().map(|error| error.kind), Some(ErrorKind::LogDamaged), "{first}..{end}");
            continue;
        }
        for is_torn in [end < ALL, false] {
            let read = open(dir.path()).unwrap_or_else(|error| panic!("{first}..{end}: {error}"));
            assert!(read.entries == entries[..counts[first - HEAD]], "{first}..{end}");
            assert_eq!((read.hard_state, read.torn.is_some()), (states[first - HEAD], is_torn), "{first}..{end}");
        }
    }
}

#[test]
fn an_earlier_vote_in_the_place_of_a_later_one_is_damage() {
    let (dir, file, _) = crashed_log();
    let whole = fs::read(&file).unwrap();
    let offsets = record_offsets(&whole);
    for later in [6, 9, 11] {
        let mut bytes = whole.clone();
        bytes.copy_within(offsets[4]..offsets[5], offsets[later]);
        fs::write(&file, bytes).unwrap();
        assert_eq!(open(dir.path()).err().map(|error| error.kind), Some(ErrorKind::LogDamaged), "{later}");
    }
}

#[test]
fn every_kind_of_record_leaves_room_for_the_end_of_its_segment() {
    let large = entry(2, 1, SEGMENT_BYTES_MIN as usize);
    for left in (0..480).step_by(8) {
        let dir = tempfile::tempdir().unwrap();
        let mut wal = create(dir.path());
        let entries = [entry(1, 1, 1), Entry { data: large.data.slice(left..), ..large.clone() }];
        wal.append(&entries, Some(&hard(1, 0))).unwrap();
        wal.sync().unwrap();
        wal.write_sync_marker().unwrap();
        wal.release_before(&start(1, 1)).unwrap();
        wal.write_commit(2).unwrap();
        wal.rotate().unwrap();
        drop(wal);

        let read = open(dir.path()).unwrap();
        assert!(read.entries == entries[1..] && read.hard_state == hard(1, 2), "{left}");
        for file in segments(dir.path()).iter().rev().skip(1) {
            let bytes = fs::read(file).unwrap();
            let last = record_offsets(&bytes).into_iter().nth_back(1).unwrap();
            assert_eq!((number_at(&bytes, last + 4) + 2) % 8, 0, "{left}: {} is not ended", file.display());
        }
    }
}

/// A log with two synced and two unsynced appends, its only segment, and its entries.
fn crashed_log() -> (tempfile::TempDir, PathBuf, Vec<Entry>) {
    let dir = tempfile::tempdir().unwrap();
    let mut wal = create(dir.path());
    let entries = [(1, 1, 9), (2, 1, 9), (3, 1, 200_000), (4, 2, 9), (5, 2, 9), (6, 2, 200_000)];
    let entries = entries.map(|(index, term, len)| entry(index, term, len));
    for (range, state) in [(0..2, hard(1, 0)), (2..3, hard(1, 2))] {
        wal.append(&entries[range], Some(&state)).unwrap();
        wal.sync().unwrap();
    }
    wal.append(&entries[3..5], Some(&hard(2, 5))).unwrap();
    wal.append(&entries[5..], Some(&hard(2, 6))).unwrap();
    let copy = crashed(&wal, dir.path());
    let file = segments(copy.path()).remove(0);
    (copy, file, entries.to_vec())
}

/// Where each record of a segment begins, and where the last one ends (docs/dev/format/wal.md).
fn record_offsets(bytes: &[u8]) -> Vec<usize> {
    let next = |&at: &usize| match number_at(bytes, at) {
        0 => None,
        len => Some(at + (16 + len).next_multiple_of(8)),
    };
    iter::successors(Some(64), next).collect()
}

fn number_at(bytes: &[u8], at: usize) -> usize {
    bytes.get(at..at + 4).map_or(0, |field| u32::from_le_bytes(field.try_into().unwrap()) as usize)
}
