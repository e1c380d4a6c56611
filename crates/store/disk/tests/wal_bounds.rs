//! Entries and votes at the boundaries of the WAL: its start, its end, and the ends of its segments.

use std::fs;

use eyrie_disk::ErrorKind;
use eyrie_disk::wal::{Wal, WalMeta};
use eyrie_raft::HardState;

use crate::wal::{META, SMALL, crashed, create, entries, hard, open, segments, start};

#[test]
fn a_release_at_any_index_keeps_all_later_entries() {
    let dir = tempfile::tempdir().unwrap();
    let mut wal = create(dir.path());
    for first in [1, 4, 7] {
        wal.append(&entries(first..=first + 2, 1), None).unwrap();
        wal.rotate().unwrap();
    }
    for index in 1..9 {
        wal.release_before(&start(index, 1)).unwrap();
        assert_eq!(open(crashed(&wal, dir.path()).path()).unwrap().entries, entries(index + 1..=9, 1));
    }
}

#[test]
fn a_vote_outlasts_its_segment_and_a_new_commit_index() {
    for is_reopened in [false, true] {
        let dir = tempfile::tempdir().unwrap();
        let mut wal = create(dir.path());
        let voted = HardState { term: 2, vote: 7, commit: 3 };
        wal.append(&entries(1..=3, 1), Some(&hard(1, 3))).unwrap();
        wal.append(&[], Some(&voted)).unwrap();
        if is_reopened {
            drop(wal);
            wal = Wal::open(dir.path(), META, SMALL).unwrap().0;
        }
        wal.rotate().unwrap();
        wal.release_before(&start(3, 1)).unwrap();
        assert_eq!(open(crashed(&wal, dir.path()).path()).unwrap().hard_state, voted);

        wal.append(&entries(4..=4, 2), None).unwrap();
        wal.write_commit(4).unwrap();
        assert_eq!(open(crashed(&wal, dir.path()).path()).unwrap().hard_state, HardState { commit: 4, ..voted });
    }
}

#[test]
fn a_release_is_synced_when_it_returns() {
    let dir = tempfile::tempdir().unwrap();
    let mut wal = create(dir.path());
    wal.append(&entries(1..=3, 1), None).unwrap();
    wal.rotate().unwrap();
    wal.release_before(&start(3, 1)).unwrap();
    let in_release = fs::read(&segments(dir.path())[0]).unwrap().iter().rposition(|byte| *byte != 0).unwrap();
    wal.append(&entries(4..=4, 1), None).unwrap();

    // only bytes that were not synced can pass for a torn write
    let copy = crashed(&wal, dir.path());
    let file = segments(copy.path()).remove(0);
    let mut bytes = fs::read(&file).unwrap();
    bytes[in_release] ^= 1;
    fs::write(file, bytes).unwrap();
    let error = open(copy.path()).unwrap_err();
    assert!(error.what.contains("was written to disk"), "{error}");
}

#[test]
fn one_missing_entry_at_either_end_is_damage() {
    let dir = tempfile::tempdir().unwrap();
    let mut wal = create(dir.path());
    wal.append(&entries(1..=1, 1), None).unwrap();
    wal.rotate().unwrap();
    wal.append(&entries(2..=3, 1), None).unwrap();
    let without_first = crashed(&wal, dir.path());
    fs::remove_file(segments(without_first.path()).remove(0)).unwrap();
    assert_eq!(open(without_first.path()).unwrap_err().kind, ErrorKind::LogDamaged);

    wal.append(&[], Some(&hard(1, 4))).unwrap();
    drop(wal);
    assert_eq!(open(dir.path()).unwrap_err().kind, ErrorKind::LogDamaged);
}

#[test]
fn a_log_is_foreign_if_only_its_member_or_only_its_cluster_differs() {
    let dir = tempfile::tempdir().unwrap();
    drop(create(dir.path()));
    for meta in [WalMeta { member: 1, ..META }, WalMeta { cluster: 1, ..META }] {
        assert_eq!(Wal::open(dir.path(), meta, SMALL).unwrap_err().kind, ErrorKind::ForeignLog);
    }
}

#[test]
fn a_deletion_of_segments_that_stops_at_any_of_them_leaves_a_valid_log() {
    for (is_reset, stop) in [false, true].into_iter().flat_map(|is_reset| (0..3).map(move |stop| (is_reset, stop))) {
        let dir = tempfile::tempdir().unwrap();
        let mut wal = create(dir.path());
        for first in [1, 4, 7] {
            wal.append(&entries(first..=first + 2, 1), None).unwrap();
            wal.rotate().unwrap();
        }

        // a segment that is missing for the moment cannot be deleted
        let file = segments(dir.path()).remove(stop);
        let aside = dir.path().join("aside");
        fs::rename(&file, &aside).unwrap();
        let begin = if is_reset { start(2, 4) } else { start(9, 1) };
        let result = if is_reset { wal.restart_after(&begin, hard(4, 2)) } else { wal.release_before(&begin) };
        assert_eq!(result.unwrap_err().kind, ErrorKind::Io);
        fs::rename(&aside, &file).unwrap();

        let read = open(crashed(&wal, dir.path()).path()).unwrap();
        assert_eq!((read.start, read.entries), (begin, vec![]), "segment {stop}");
    }
}
