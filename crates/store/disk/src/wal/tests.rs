//! Failed writes and syncs. `/dev/null` serves as a file that takes writes and cannot be synced.

use super::{allocator::PreallocatedSegment, *};

const META: WalMeta = WalMeta { cluster: 1, member: 1 };
const SMALL: WalOptions = WalOptions { segment_bytes: SEGMENT_BYTES_MIN };
const VOTE: HardState = HardState { term: 1, vote: 2, commit: 0 };

#[test]
fn a_failed_write_or_sync_is_final() {
    for is_writable in [false, true] {
        let dir = tempfile::tempdir().unwrap();
        let mut wal = Wal::create(dir.path(), META, &LogStart::default(), SMALL).unwrap();
        let failing = File::options().read(true).write(is_writable).open("/dev/null").unwrap();
        let segment = std::mem::replace(&mut wal.file, failing);
        assert_eq!(wal.append(&[], Some(&VOTE)).and_then(|()| wal.sync()).unwrap_err().kind, ErrorKind::Io);

        wal.file = segment;
        for result in [wal.sync(), wal.append(&[], Some(&VOTE)), wal.write_sync_marker(), wal.rotate()] {
            assert_eq!(result.unwrap_err().kind, ErrorKind::Poisoned);
        }
    }
}

#[test]
fn a_segment_is_synced_with_its_end_record_before_the_next_one_exists() {
    type Operation = fn(&mut Wal, &LogStart) -> Result<(), Error>;
    let operations: [(&str, Operation); 5] = [
        ("rotate", |wal, _| wal.rotate()),
        ("append", |wal, _| wal.append(&[], Some(&VOTE))),
        ("reserve", |wal, _| wal.reserve(1, 1)),
        ("release", |wal, start| wal.release_before(start)),
        ("restart", |wal, start| wal.restart_after(start, VOTE)),
    ];
    let start = LogStart { index: 1, term: 1, ..LogStart::default() };
    for (name, operation) in operations {
        // What needs the sync: the end record, that and an append, or an append that has left no room for it.
        for (unused, unsynced) in [(SYNC_MARKER_LEN, 0), (SYNC_MARKER_LEN, HARD_STATE_LEN), (0, HARD_STATE_LEN)] {
            let case = format!("{name} with {unused} unused and {unsynced} unsynced bytes");
            let dir = tempfile::tempdir().unwrap();
            let mut wal = Wal::create(dir.path(), META, &LogStart::default(), SMALL).unwrap();
            wal.file = File::options().write(true).open("/dev/null").unwrap();
            wal.offset = wal.current().len - unused;
            wal.synced = wal.offset - unsynced;

            assert_eq!(operation(&mut wal, &start).err().map(|error| error.kind), Some(ErrorKind::Io), "{case}");
            assert_eq!(wal.unused_bytes(), 0, "{case}: the end record is written before the sync");
            assert_eq!(recover::list(dir.path()).unwrap().len(), 1, "{case}");
            assert_eq!(wal.sync().unwrap_err().kind, ErrorKind::Poisoned, "{case}");
        }
    }
}

#[test]
fn a_segment_is_synced_before_it_is_named_and_its_directory_afterwards() {
    let dir = tempfile::tempdir().unwrap();
    let head = SegmentHead {
        meta: META,
        sequence: 0,
        next_index: 1,
        previous: 0,
        start: LogStart::default(),
        hard_state: VOTE,
    };
    // The rename takes this link away, so a directory that is reached through it cannot be synced afterwards.
    let link = dir.path().join(allocator::NEXT);
    std::os::unix::fs::symlink(".", &link).unwrap();

    let failing = File::options().write(true).open("/dev/null").unwrap();
    for (file, named) in [(failing, 0), (tempfile::tempfile().unwrap(), 1)] {
        let allocated = PreallocatedSegment { file, path: link.clone(), len: SEGMENT_BYTES_MIN };
        assert!(name_segment(&link, allocated, &head).is_err());
        assert_eq!(recover::list(dir.path()).unwrap().len(), named);
    }
}
