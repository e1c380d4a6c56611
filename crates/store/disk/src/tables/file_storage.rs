//! The file below redb: waits for free space and joins small writes.

use std::{
    collections::BTreeMap,
    fs::File,
    io,
    ops::Bound,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use parking_lot::Mutex;
use redb::{BackendError, StorageBackend, backends::FileBackend};

use super::{early_syncs::EarlySyncs, space::DiskSpaceMonitor};

/// redb's file backend with two changes: writes wait for free space, and files being built are written in long runs.
#[derive(Debug)]
pub(super) struct FileStorage {
    file: FileBackend,
    disk_space: Option<Arc<DiskSpaceMonitor>>,
    waits_for_space: Arc<AtomicBool>,
    /// Writes collected for a file that is written once, in order.
    pending: Option<Mutex<PendingWrites>>,
}

/// Collected writes that don't overlap.
#[derive(Debug)]
struct PendingWrites {
    syncs: EarlySyncs,
    /// Offset in the file to offset in `bytes` and length.
    ranges: BTreeMap<u64, (usize, usize)>,
    bytes: Vec<u8>,
    /// Adjacent writes joined for a single system call.
    run: Vec<u8>,
}

impl PendingWrites {
    fn overlaps(&self, offset: u64, len: usize) -> bool {
        let end = offset + len as u64;
        self.ranges.range(..end).next_back().is_some_and(|(begin, (_, len))| begin + *len as u64 > offset)
    }
}

/// Bytes collected before they are written. redb writes page by page and not quite in order, and one system call per
/// page would double the duration of a restore.
const PENDING_BYTES_MAX: usize = 2 << 20;

impl FileStorage {
    /// Writes wait for free space, monitored by `disk_space`, while `waits_for_space` is set. `joins_writes` is for a
    /// file that is written once, in order.
    pub(super) fn new(
        file: File,
        disk_space: Option<Arc<DiskSpaceMonitor>>,
        waits_for_space: Arc<AtomicBool>,
        joins_writes: bool,
    ) -> Result<Self, redb::DatabaseError> {
        let collect = |syncs| PendingWrites { syncs, ranges: BTreeMap::new(), bytes: Vec::new(), run: Vec::new() };
        let pending = joins_writes.then(|| EarlySyncs::new(&file)).transpose()?.map(collect).map(Mutex::new);
        Ok(Self { file: FileBackend::new(file)?, disk_space, waits_for_space, pending })
    }

    fn retry_when_full(&self, mut work: impl FnMut() -> io::Result<()>) -> io::Result<()> {
        loop {
            match work() {
                Err(e) if matches!(e.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded) => {
                    match &self.disk_space {
                        Some(disk_space)
                            if self.waits_for_space.load(Ordering::Relaxed) && disk_space.wait_after_full_disk() => {}
                        _ => return Err(e),
                    }
                }
                other => return other,
            }
        }
    }

    fn write_now(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        self.retry_when_full(|| self.file.write(offset, data))
    }

    /// Writes the collected data. After an error, it is kept.
    fn write_pending(&self) -> io::Result<()> {
        match &self.pending {
            Some(pending) => self.write_out(&mut pending.lock()),
            None => Ok(()),
        }
    }

    fn write_out(&self, pending: &mut PendingWrites) -> io::Result<()> {
        let PendingWrites { syncs, ranges, bytes, run } = pending;
        let mut begin = 0;
        run.clear();
        for (offset, (at, len)) in &*ranges {
            if begin + run.len() as u64 != *offset {
                self.write_run(begin, run)?;
                begin = *offset;
            }
            run.extend_from_slice(&bytes[*at..at + len]);
        }
        self.write_run(begin, run)?;
        syncs.written(bytes.len())?;
        ranges.clear();
        bytes.clear();
        Ok(())
    }

    fn write_run(&self, offset: u64, run: &mut Vec<u8>) -> io::Result<()> {
        if !run.is_empty() {
            self.write_now(offset, run)?;
            run.clear();
        }
        Ok(())
    }
}

impl StorageBackend for FileStorage {
    fn len(&self) -> io::Result<u64> {
        self.write_pending()?;
        self.file.len()
    }
    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        self.write_pending()?;
        self.file.read(offset, out)
    }
    fn set_len(&self, len: u64) -> io::Result<()> {
        self.write_pending()?;
        self.retry_when_full(|| self.file.set_len(len))
    }
    fn sync_data(&self) -> io::Result<()> {
        self.write_pending()?;
        self.pending.iter().try_for_each(|pending| pending.lock().syncs.wait())?;
        self.file.sync_data().map_err(crate::atomic::sync_failed)
    }
    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        let Some(pending) = &self.pending else { return self.write_now(offset, data) };
        let mut pending = pending.lock();
        if pending.bytes.len() + data.len() > PENDING_BYTES_MAX || pending.overlaps(offset, data.len()) {
            self.write_out(&mut pending)?;
        }
        if data.len() > PENDING_BYTES_MAX {
            return self.write_now(offset, data);
        }
        let range = (pending.bytes.len(), data.len());
        pending.ranges.insert(offset, range);
        pending.bytes.extend_from_slice(data);
        Ok(())
    }
    fn close(&self) -> io::Result<()> {
        self.write_pending()?;
        self.file.close()
    }
    fn try_lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<bool, BackendError> {
        self.file.try_lock_range(start, end)
    }
    fn try_lock_shared_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<bool, BackendError> {
        self.file.try_lock_shared_range(start, end)
    }
    fn lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError> {
        self.file.lock_range(start, end)
    }
    fn lock_shared_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError> {
        self.file.lock_shared_range(start, end)
    }
    fn unlock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError> {
        self.file.unlock_range(start, end)
    }
    fn query_lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<bool, BackendError> {
        self.file.query_lock_range(start, end)
    }
}
