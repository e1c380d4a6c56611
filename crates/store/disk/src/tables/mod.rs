//! The tables: durable storage of the key history and of the small buckets (all of etcd's buckets except `key`).
//!
//! ```text
//! stage -> buffer in memory (readable at once) -> commit within a second: data and log position together -> redb file
//! ```
//! Changes that are staged but not committed are recovered from the WAL. redb is used only in this module.

mod buffer;
mod build;
mod commit;
mod defrag;
mod early_syncs;
mod file_storage;
pub(crate) mod format;
mod panic_guard;
mod record_cache;
mod source;
mod space;
mod store;
mod view;
mod writer;

use std::{
    fmt, fs,
    ops::Deref,
    path::{Path, PathBuf},
    sync::Arc,
    thread::{self, JoinHandle},
    time::Duration,
};

use eyrie_state::{Bucket, Change, LogIndex, TableFault, Tables, Term};
use parking_lot::Mutex;

pub use self::{
    build::{Batch, ContentChecksum, TablesBuilder, TemporaryTables},
    panic_guard::EXIT_DAMAGED,
    space::Space,
    view::Snapshot,
};
use self::{
    panic_guard::io as io_fault,
    space::DiskSpaceMonitor,
    store::{ReadTransaction, Store},
    writer::{Shared, Writer},
};
use crate::atomic;

/// Size of redb's metadata in the smallest file, in bytes.
const FILE_BYTES_MIN: u64 = 64 * 1024;
/// Overhead of redb per record, in bytes.
const RECORD_EXTRA_BYTES: u64 = 5;

/// Options of the tables.
#[derive(Debug, Clone)]
pub struct Options {
    /// Maximum time between staging and committing a change. `None`: a second while little is staged, so that commits rarely
    /// delay the syncs of the log on the same disk; else 100 ms, so that they stay small.
    pub flush_interval: Option<Duration>,
    /// If more bytes than this are staged, they are committed immediately.
    pub flush_bytes: usize,
    /// Size of redb's page cache, in bytes.
    pub cache_bytes: usize,
    /// Bytes that must stay free on the disk. With less, nothing is committed and [`TablesHandle::space`] reports it.
    pub reserve_bytes: u64,
    /// Files up to this size in bytes are verified completely at every start, which takes about 1.5 ms per MiB. Larger
    /// ones rely on the checksum of every record, and on the total count and checksum when all are read.
    pub check_bytes_max: u64,
    /// Called after every commit.
    pub on_commit: OnCommit,
}

/// A callback that receives the duration of every commit, including the sync. It runs on the writer thread and must not
/// block.
#[derive(Clone, Default)]
pub struct OnCommit(Option<Arc<dyn Fn(Duration) + Send + Sync>>);

impl OnCommit {
    /// Wraps a callback.
    pub fn new(callback: impl Fn(Duration) + Send + Sync + 'static) -> Self {
        Self(Some(Arc::new(callback)))
    }

    fn report(&self, took: Duration) {
        if let Some(callback) = &self.0 {
            callback(took);
        }
    }
}

impl fmt::Debug for OnCommit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.0.is_some() { "OnCommit" } else { "None" })
    }
}

impl Default for Options {
    fn default() -> Self {
        Self {
            flush_interval: None,
            flush_bytes: 8 << 20,
            cache_bytes: 32 << 20,
            reserve_bytes: 32 << 20,
            check_bytes_max: 32 << 20,
            on_commit: OnCommit::default(),
        }
    }
}

/// Sizes of the tables, in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Sizes {
    /// Size of the file on disk.
    pub file_bytes: u64,
    /// The part of it that holds live data, as counted by the tables.
    pub in_use_bytes: u64,
}

/// The durable tables of one member, with the exclusive right to stage changes.
///
/// Dropping it stops the writer thread. Changes that were staged but not flushed are then only in the WAL.
pub struct RedbTables {
    handle: TablesHandle,
    thread: Option<JoinHandle<()>>,
}

/// Access to everything except staging. Cheap to clone; can be used from any thread while changes are staged.
#[derive(Clone)]
pub struct TablesHandle {
    shared: Arc<Shared>,
    /// Allows only one defragmentation at a time.
    defragmenting: Arc<Mutex<()>>,
}

impl RedbTables {
    /// Creates an empty, durable tables file, replacing an existing one. Use [`RedbTables::open`] to access it.
    ///
    /// # Errors
    /// [`TableFault::Io`].
    pub fn create(path: &Path) -> Result<(), TableFault> {
        TablesBuilder::create(path)?.finish((LogIndex(0), Term(0)))
    }

    /// Opens a tables file. Deletes an unfinished copy left by an interrupted defragmentation.
    ///
    /// # Errors
    /// [`TableFault::Damaged`] if the file is missing, foreign or corrupt.
    pub fn open(path: &Path, options: Options) -> Result<Self, TableFault> {
        match fs::remove_file(temporary_of(path)) {
            Err(e) if e.kind() != std::io::ErrorKind::NotFound => return Err(io_fault(&temporary_of(path), e)),
            _ => {}
        }
        let disk_space = Arc::new(DiskSpaceMonitor::new(atomic::parent_of(path), options.reserve_bytes));
        let store = Arc::new(Store::open(path, &options, disk_space.clone())?);
        let base = ReadTransaction::new(&store)?;
        base.check_small()?;
        let shared = Arc::new(Shared::new(base, options, disk_space)?);
        let writer = Writer::new(shared.clone());
        let thread = thread::Builder::new()
            .name("tables-write".into())
            .spawn(move || writer.run())
            .map_err(|e| io_fault(path, e))?;
        Ok(Self { handle: TablesHandle { shared, defragmenting: Arc::default() }, thread: Some(thread) })
    }

    /// Permanently stops writing to the file, because other tables are about to replace it. Snapshots stay readable.
    /// Changes that weren't durable yet remain only in memory, and staging or defragmenting fails from now on.
    pub fn retire(&mut self) {
        self.handle.shared.stop();
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }

    /// A handle for other threads.
    pub fn handle(&self) -> TablesHandle {
        self.handle.clone()
    }
}

impl TablesHandle {
    /// A snapshot of all tables that includes everything staged so far.
    pub fn view(&self) -> Snapshot {
        self.shared.view()
    }

    /// Blocks until everything staged so far is durable.
    ///
    /// # Errors
    /// [`TableFault`] if that fails; on a full disk it may succeed later.
    pub fn flush(&self) -> Result<(), TableFault> {
        self.shared.flush()
    }

    /// Position of the last applied entry that is durable in the tables. The log isn't needed up to there.
    pub fn durable_applied(&self) -> (LogIndex, Term) {
        self.shared.base().header().applied
    }

    /// Checks that the tables can still be written.
    ///
    /// # Errors
    /// The fault that stopped the writer.
    pub fn check(&self) -> Result<(), TableFault> {
        self.shared.check()
    }

    /// The sizes of the tables. Costs one system call.
    ///
    /// # Errors
    /// [`TableFault::Io`].
    pub fn sizes(&self) -> Result<Sizes, TableFault> {
        let base = self.shared.base();
        let file_bytes = store::disk_bytes(&self.shared.path)?;
        let in_use = base.header().bytes + base.header().records * RECORD_EXTRA_BYTES + FILE_BYTES_MIN;
        Ok(Sizes { file_bytes, in_use_bytes: in_use.min(file_bytes) })
    }

    /// Whether staging may have to wait for the disk soon.
    pub fn is_behind(&self) -> bool {
        self.shared.staged_bytes() > self.shared.options.flush_bytes
    }

    /// The free space on the tables' disk. If it is short, the server rejects writes. Costs one system call.
    pub fn space(&self) -> Space {
        self.shared.disk_space.status(self.shared.staged_bytes() as u64)
    }

    /// Rewrites the file without unused space. Blocks the caller, but neither reads nor writes. Crash-safe.
    ///
    /// # Errors
    /// [`TableFault`]; the tables in use are then unchanged.
    pub fn defragment(&self) -> Result<(), TableFault> {
        let _one = self.defragmenting.lock();
        defrag::defragment(&self.shared)
    }
}

impl Deref for RedbTables {
    type Target = TablesHandle;

    fn deref(&self) -> &TablesHandle {
        &self.handle
    }
}

impl Tables for RedbTables {
    type Records = Snapshot;

    fn records(&self) -> Snapshot {
        self.view()
    }

    fn stage(&mut self, change: Change) -> Result<(), TableFault> {
        self.handle.shared.stage(change)
    }

    fn load(&self, bucket: Bucket, visit: &mut dyn FnMut(&[u8], &[u8])) -> Result<(), TableFault> {
        self.view().bucket(bucket, visit)
    }

    fn applied(&self) -> (LogIndex, Term) {
        self.handle.shared.applied()
    }
}

impl Drop for RedbTables {
    fn drop(&mut self) {
        self.retire();
    }
}

impl fmt::Debug for RedbTables {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RedbTables").field("path", &self.handle.shared.path).finish_non_exhaustive()
    }
}

/// Path of the copy that a defragmentation writes.
fn temporary_of(path: &Path) -> PathBuf {
    let mut name = path.file_name().unwrap_or_default().to_os_string();
    name.push(".new");
    path.with_file_name(name)
}
