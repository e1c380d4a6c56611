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
