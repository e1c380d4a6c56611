//! Preallocation of WAL segments by a background thread.
//!
//! Segments are filled with zeros, not only reserved: a later sync then writes no metadata (0.18 instead of 0.30 ms).
//! The thread pauses often, but keeps its priority. If an append needs the segment sooner, the rest stays only reserved,
//! and reads as zeros, too. The space may be reserved long before it is filled, so that a quiet member writes no zeros.

use std::{
    fs::{self, File},
    io,
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
        mpsc,
    },
    thread::{self, JoinHandle},
    time::Duration,
};

use rustix::fs::FallocateFlags;

use super::SEGMENT_BYTES_MIN;
use crate::atomic;

/// One page. The kernel caches a larger write as one unit, and each later append would make all of that dirty.
const ZEROS: &[u8] = &[0; 4096];
/// Bytes between two syncs: a large dirty backlog would delay the WAL's own syncs.
const ZEROS_PER_SYNC: u64 = 2 << 20;
/// Pause of the background thread between two syncs.
const PAUSE: Duration = Duration::from_millis(4);

/// A segment takes at most the free space divided by this, so that the tables keep their reserve on a small disk.
const FREE_SPACE_DIVISOR: u64 = 4;

/// Name of the file being preallocated.
pub(super) const NEXT: &str = "next.tmp";

/// A synced file of zeros that isn't part of the log yet.
#[derive(Debug)]
pub(super) struct PreallocatedSegment {
    pub(super) file: File,
    pub(super) path: PathBuf,
    pub(super) len: u64,
}

/// Preallocates one segment ahead of need.
#[derive(Debug)]
pub(super) struct SegmentAllocator {
    dir: PathBuf,
    want: u64,
    pending: Option<mpsc::Receiver<io::Result<PreallocatedSegment>>>,
    /// The finished result, once received from the thread.
    ready: Option<io::Result<PreallocatedSegment>>,
    thread: Option<JoinHandle<()>>,
    command: Arc<PreallocCommand>,
}

/// Commands to the running thread.
#[derive(Debug, Default)]
pub(super) struct PreallocCommand {
    /// The log is being closed: stop.
    cancel: AtomicBool,
    /// The segment will be needed soon: write its zeros.
    is_due: AtomicBool,
    /// An append waits for the segment: finish as soon as possible.
    is_needed: AtomicBool,
}

impl PreallocCommand {
    /// Blocks until any command is given. Its sender unparks this thread.
    fn wait_for_any(&self) {
        while ![&self.cancel, &self.is_due, &self.is_needed].iter().any(|flag| flag.load(Ordering::Relaxed)) {
            thread::park();
        }
    }
}

impl SegmentAllocator {
    pub(super) fn new(dir: &Path, want: u64) -> Self {
        Self { dir: dir.to_path_buf(), want, pending: None, ready: None, thread: None, command: Arc::default() }
    }

    /// The configured segment size, in bytes.
    pub(super) fn want(&self) -> u64 {
        self.want
    }

    /// Starts reserving the space of the next segment, unless one is ready or in progress.
    pub(super) fn reserve(&mut self) {
        if self.pending.is_some() || self.ready.is_some() {
            return;
        }
        let (sender, pending) = mpsc::sync_channel(1);
        self.command = Arc::default();
        let path = self.dir.join(NEXT);
        let want = self.want;
        let command = self.command.clone();
        let spawned = thread::Builder::new().name("wal-prepare".into()).spawn(move || {
            let _ = sender.send(make(&path, want, SEGMENT_BYTES_MIN, Some(&command)));
        });
        if let Ok(handle) = spawned {
            self.thread = Some(handle);
            self.pending = Some(pending);
        }
    }

    /// Like `reserve`, and also fills it with zeros.
    pub(super) fn prepare(&mut self) {
        self.reserve();
        if !self.command.is_due.swap(true, Ordering::Relaxed)
            && let Some(thread) = &self.thread
        {
            thread.thread().unpark();
        }
    }

    /// Size of the preallocated segment in bytes, or 0 if none is ready.
    pub(super) fn ready_bytes(&mut self) -> u64 {
        if let Some(Ok(result)) = self.pending.as_ref().map(mpsc::Receiver::try_recv) {
            self.ready = Some(result);
            self.pending = None;
        }
        self.ready.as_ref().and_then(|result| result.as_ref().ok()).map_or(0, |segment| segment.len)
    }

    /// Returns the preallocated segment if it holds `need` bytes, otherwise creates one now. Waits for one in progress.
    pub(super) fn take(&mut self, need: u64) -> io::Result<PreallocatedSegment> {
        self.command.is_needed.store(true, Ordering::Relaxed);
        self.join();

        let pending = self.pending.take();
        let ready = self.ready.take().or_else(|| pending.and_then(|pending| pending.recv().ok()));
        match ready {
            Some(Ok(segment)) if segment.len >= need => Ok(segment),
            other => {
                drop(other);
                make(&self.dir.join(NEXT), self.want.max(need), need.max(SEGMENT_BYTES_MIN), None)
            }
        }
    }

    fn join(&mut self) {
        if let Some(thread) = self.thread.take() {
            thread.thread().unpark();
            let _ = thread.join();
        }
    }
}

impl Drop for SegmentAllocator {
    fn drop(&mut self) {
        self.command.cancel.store(true, Ordering::Relaxed);
        self.join();
        let _ = fs::remove_file(self.dir.join(NEXT));
    }
}

/// Creates a file of `want` zero bytes. While space is short, it is smaller, but not below `min`.
///
/// With a `command` it runs in the background: it pauses between syncs and obeys the commands.
pub(super) fn make(
    path: &Path,
    want: u64,
    min: u64,
    command: Option<&PreallocCommand>,
) -> io::Result<PreallocatedSegment> {
    let share = crate::free_bytes(atomic::parent_of(path)).map_or(want, |free| free / FREE_SPACE_DIVISOR);
    let mut len = want.min(share).max(min).next_multiple_of(4096);
    loop {
        match fill(path, len, command) {
            Ok(file) => return Ok(PreallocatedSegment { file, path: path.to_path_buf(), len }),
            Err(e) => {
                let _ = fs::remove_file(path);
                if !is_no_space(&e) || len / 2 < min {
                    return Err(e);
                }
                len = (len / 2).next_multiple_of(4096);
            }
        }
    }
}

fn fill(path: &Path, len: u64, command: Option<&PreallocCommand>) -> io::Result<File> {
    let file = atomic::create(path)?;
    let is_reserved = match rustix::fs::fallocate(&file, FallocateFlags::empty(), 0, len) {
        Ok(()) => true,
        // Writing the zeros below reserves the space as well, only gradually.
        Err(rustix::io::Errno::OPNOTSUPP | rustix::io::Errno::NOSYS) => false,
        Err(e) => return Err(e.into()),
    };
    if is_reserved && let Some(command) = command {
        command.wait_for_any();
    }

    let mut at = 0;
    while at < len {
        let n = (ZEROS.len() as u64).min(len - at);
        file.write_all_at(&ZEROS[..n as usize], at)?;
        at += n;
        let Some(command) = command else { continue };
        if command.cancel.load(Ordering::Relaxed) {
            return Err(io::ErrorKind::Interrupted.into());
        }
        let is_needed = command.is_needed.load(Ordering::Relaxed);
        if is_needed && is_reserved {
            break;
        }
        if at.is_multiple_of(ZEROS_PER_SYNC) && !is_needed {
            file.sync_data().map_err(atomic::sync_failed)?;
            thread::sleep(PAUSE);
        }
    }
    file.sync_all().map_err(atomic::sync_failed)?;
    Ok(file)
}

/// Whether the error means a full disk, an exceeded quota or a file size limit.
pub(super) fn is_no_space(e: &io::Error) -> bool {
    matches!(e.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded | io::ErrorKind::FileTooLarge)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt;

    use super::*;

    #[test]
    fn a_reserved_segment_is_filled_only_when_it_is_due() {
        let dir = tempfile::tempdir().unwrap();
        let len = SEGMENT_BYTES_MIN;
        let wait_until = |is_done: &mut dyn FnMut() -> bool, limit_ms| {
            (0..limit_ms).inspect(|_| thread::sleep(Duration::from_millis(1))).any(|_| is_done())
        };
        let mut is_reserved = || fs::metadata(dir.path().join(NEXT)).is_ok_and(|file| file.blocks() * 512 >= len);
        let mut allocator = SegmentAllocator::new(dir.path(), len);

        for _ in 0..2 {
            allocator.reserve();
            assert!(wait_until(&mut is_reserved, 30_000));
            assert!(!wait_until(&mut || allocator.ready_bytes() > 0, 300), "it was filled at once");

            allocator.prepare();
            assert!(wait_until(&mut || allocator.ready_bytes() == len, 30_000));
            fs::remove_file(allocator.take(len).unwrap().path).unwrap();
        }

        allocator.reserve();
        assert_eq!(allocator.take(len).unwrap().len, len);
    }

    #[test]
    fn a_segment_that_is_needed_at_once_has_all_its_space_and_reads_as_zeros() {
        let dir = tempfile::tempdir().unwrap();
        let len = 8 << 20;
        let path = dir.path().join(NEXT);
        fs::write(&path, vec![1; len as usize]).unwrap();
        let command = PreallocCommand { is_needed: true.into(), ..PreallocCommand::default() };
        let segment = make(&path, len, len, Some(&command)).unwrap();
        assert!(segment.len == len && segment.file.metadata().unwrap().blocks() * 512 >= len);
        assert!(fs::read(&path).unwrap() == vec![0; len as usize]);
    }
}
