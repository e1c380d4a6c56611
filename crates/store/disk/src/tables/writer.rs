//! The writer thread, which commits staged changes.
//!
//! ```text
//! stage -> active buffer --freeze--> frozen --commit--> base (a new read transaction), frozen dropped
//! ```
//! A commit contains only complete changes, and the log position of the last one.

use std::{
    mem,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
        mpsc,
    },
    time::{Duration, Instant},
};

use eyrie_state::{Change, LogIndex, Position, TableFault, TableOp, Term};
use parking_lot::{Condvar, Mutex, RwLock};

use super::{
    Options,
    buffer::{Buffer, Mark},
    commit,
    panic_guard::{catch_storage_panic, damaged, io as io_fault},
    space::{DiskSpaceMonitor, RETRY},
    store::{ReadTransaction, Store},
    view::Snapshot,
};
use crate::reclaim::{self, HeldFile};

/// How long a staged change waits for its commit by default, while at most `FEW_BYTES` are staged, and with more.
const INTERVAL_WITH_FEW: Duration = Duration::from_secs(1);
const INTERVAL: Duration = Duration::from_millis(100);
const FEW_BYTES: usize = 512 << 10;
/// Staging blocks while more than this many flushes are pending.
const BACKLOG_FLUSHES: usize = 8;
/// Maximum number of staged bytes while the disk is full. Nothing can be committed then and the server rejects writes,
/// but entries that are already committed in Raft must still be staged. Beyond this, staging fails.
const FULL_DISK_BYTES_MAX: usize = 1 << 30;
/// Bytes that a commit may write beyond the staged ones: copied pages and metadata.
const COMMIT_EXTRA_BYTES: u64 = 4 << 20;

/// State shared by the handles and the writer thread.
pub(super) struct Shared {
    pub(super) path: PathBuf,
    pub(super) options: Options,
    pub(super) disk_space: Arc<DiskSpaceMonitor>,
    mem: RwLock<Mem>,
    control: Mutex<Control>,
    to_writer: Condvar,
    to_others: Condvar,
    faulty: AtomicBool,
}

/// What snapshots are made of.
struct Mem {
    base: Arc<ReadTransaction>,
    frozen: Arc<Vec<Arc<Buffer>>>,
    frozen_bytes: usize,
    active: Arc<Buffer>,
    active_bytes: usize,
    mark: Mark,
    applied: (LogIndex, Term),
    last: Option<Position>,
    /// Number of changes staged so far.
    staged: u64,
}

#[derive(Default)]
struct Control {
    /// Time at which the oldest change in the active buffer was staged.
    waiting_since: Option<Instant>,
    commit_now: bool,
    stop: bool,
    ended: bool,
    /// The disk is full: nothing is committed until space is free.
    disk_full: bool,
    /// How often a commit has found too little room.
    refusals: u64,
    /// Number of durable changes.
    durable: u64,
    fault: Option<TableFault>,
    jobs: Vec<Job>,
}

/// A job for the writer thread, run between two commits.
type Job = Box<dyn FnOnce(&mut Writer) + Send>;

impl Shared {
    pub(super) fn new(
        base: ReadTransaction,
        options: Options,
        disk_space: Arc<DiskSpaceMonitor>,
    ) -> Result<Self, TableFault> {
        let applied = base.header().applied;
        let last = base.last_position()?;
        Ok(Self {
            path: base.store().path().to_path_buf(),
            options,
            disk_space,
            mem: RwLock::new(Mem {
                base: Arc::new(base),
                frozen: Arc::default(),
                frozen_bytes: 0,
                active: Arc::default(),
                active_bytes: 0,
                mark: Mark::default(),
                applied,
                last,
                staged: 0,
            }),
            control: Mutex::default(),
            to_writer: Condvar::new(),
            to_others: Condvar::new(),
            faulty: AtomicBool::new(false),
        })
    }

    pub(super) fn view(&self) -> Snapshot {
        let mem = self.mem.read();
        Snapshot {
            base: mem.base.clone(),
            frozen: mem.frozen.clone(),
            active: mem.active.clone(),
            mark: mem.mark,
            applied: mem.applied,
        }
    }

    pub(super) fn base(&self) -> Arc<ReadTransaction> {
        self.mem.read().base.clone()
    }

    pub(super) fn applied(&self) -> (LogIndex, Term) {
        self.mem.read().applied
    }

    pub(super) fn staged_bytes(&self) -> usize {
        let mem = self.mem.read();
        mem.active_bytes + mem.frozen_bytes
    }

    /// How long a staged change may wait for its commit.
    fn interval(&self) -> Duration {
        let has_few = || self.mem.read().active_bytes <= FEW_BYTES;
        self.options.flush_interval.unwrap_or_else(|| if has_few() { INTERVAL_WITH_FEW } else { INTERVAL })
    }

    pub(super) fn check(&self) -> Result<(), TableFault> {
        if self.faulty.load(Ordering::Acquire) {
            return Err(self
                .control
                .lock()
                .fault
                .clone()
                .unwrap_or_else(|| io_fault(&self.path, "the tables are closed")));
        }
        Ok(())
    }

    /// Stages a change, which is visible immediately. Blocks while too much is staged.
    pub(super) fn stage(&self, change: Change) -> Result<(), TableFault> {
        self.check()?;
        let (bytes_before, active_bytes, staged_bytes) = {
            let mut mem = self.mem.write();
            mem.last = check_order(&self.path, &change, mem.last)?;
            let bytes_before = mem.active_bytes;
            let (mark, bytes) = mem.active.push(change.ops, change.applied);
            mem.mark = mark;
            // A change without operations still advances the log position, and must be committed.
            mem.active_bytes = bytes.max(1);
            mem.applied = change.applied.unwrap_or(mem.applied);
            mem.staged += 1;
            (bytes_before, mem.active_bytes, mem.active_bytes + mem.frozen_bytes)
        };
        // The writer thread waits for the first change, and less long from here on.
        let is_due_sooner = bytes_before == 0 || (bytes_before <= FEW_BYTES && active_bytes > FEW_BYTES);
        if is_due_sooner || active_bytes > self.options.flush_bytes {
            let mut control = self.control.lock();
            control.waiting_since.get_or_insert_with(Instant::now);
            control.commit_now |= active_bytes > self.options.flush_bytes;
            self.to_writer.notify_one();
        }
        if staged_bytes > self.options.flush_bytes * BACKLOG_FLUSHES { self.wait_for_room() } else { Ok(()) }
    }

    fn wait_for_room(&self) -> Result<(), TableFault> {
        let mut control = self.control.lock();
        loop {
            if let Some(fault) = &control.fault {
                return Err(fault.clone());
            }
            let staged = self.staged_bytes();
            if staged <= self.options.flush_bytes * BACKLOG_FLUSHES
                || (control.disk_full && staged <= FULL_DISK_BYTES_MAX)
            {
                return Ok(());
            }
            if control.disk_full {
                return Err(io_fault(
                    &self.path,
                    "no space left, and too many writes are pending: free some space, then start again",
                ));
            }
            self.to_others.wait(&mut control);
        }
    }

    /// Blocks until everything staged so far is durable.
    pub(super) fn flush(&self) -> Result<(), TableFault> {
        let target = self.mem.read().staged;
        let mut control = self.control.lock();
        // A compaction may just have made room. Only the second refusal from now has certainly looked after this call began.
        let own_refusal = control.refusals + 2;
        while control.durable < target {
            if let Some(fault) = &control.fault {
                return Err(fault.clone());
            }
            if control.ended {
                return Err(io_fault(&self.path, "the tables are closed"));
            }
            if control.disk_full && control.refusals >= own_refusal {
                return Err(io_fault(
                    &self.path,
                    "no space left to write the tables: free some space; writes then resume automatically",
                ));
            }
            control.waiting_since.get_or_insert_with(Instant::now);
            control.commit_now = true;
            self.to_writer.notify_one();
            self.to_others.wait(&mut control);
        }
        Ok(())
    }

    /// Runs `work` on the writer thread between two commits, and waits for its result.
    pub(super) fn on_writer<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Writer) -> T + Send + 'static,
    ) -> Result<T, TableFault> {
        let (give, take) = mpsc::sync_channel(1);
        {
            let mut control = self.control.lock();
            if control.ended {
                return Err(control.fault.clone().unwrap_or_else(|| io_fault(&self.path, "the tables are closed")));
            }
            control.jobs.push(Box::new(move |writer| {
                let _ = give.send(work(writer));
            }));
            self.to_writer.notify_one();
        }
        take.recv().map_err(|_| self.check().err().unwrap_or_else(|| io_fault(&self.path, "the tables are closed")))
    }

    pub(super) fn stop(&self) {
        self.disk_space.stop();
        self.control.lock().stop = true;
        self.to_writer.notify_one();
    }
}

fn check_order(
    path: &std::path::Path,
    change: &Change,
    last: Option<Position>,
) -> Result<Option<Position>, TableFault> {
    let mut last = last;
    for op in &change.ops {
        if let TableOp::PutRecord { at, .. } = op {
            if at.main < 0 || last.is_some_and(|last| *at <= last) {
                return Err(damaged(
                    path,
                    format!("a record at revision {}.{} was to be added out of order", at.main, at.sub),
                ));
            }
            last = Some(*at);
        }
    }
    Ok(last)
}

/// State of the writer thread.
pub(super) struct Writer {
    shared: Arc<Shared>,
    /// Positions dropped since this was last emptied; `Some` only during a defragmentation.
    pub(super) drop_log: Option<Vec<Position>>,
    /// Replaced files, closed once no snapshot reads them.
    retired: Vec<(Arc<Store>, Option<HeldFile>)>,
    /// Whether no record was added or dropped since the free pages of the file were counted.
    is_measured: bool,
}

enum Next {
    Stop,
    Jobs(Vec<Job>),
    Commit,
}

impl Writer {
    pub(super) fn new(shared: Arc<Shared>) -> Self {
        Self { shared, drop_log: None, retired: Vec::new(), is_measured: false }
    }

    /// Runs until stopped or until a fault.
    pub(super) fn run(mut self) {
        let shared = self.shared.clone();
        let fault = loop {
            match self.next() {
                Next::Stop => break None,
                Next::Jobs(jobs) => jobs.into_iter().for_each(|job| job(&mut self)),
                Next::Commit => {
                    if let Err(fault) = self.commit() {
                        break Some(fault);
                    }
                }
            }
            let unread = self.retired.extract_if(.., |(store, _)| Arc::strong_count(store) == 1);
            reclaim::in_background(unread.filter_map(|(_, file)| file).collect());
        };
        let mut control = shared.control.lock();
        control.fault = fault;
        control.ended = true;
        // Callers waiting for these jobs get an error.
        control.jobs.clear();
        shared.faulty.store(true, Ordering::Release);
        shared.to_others.notify_all();
    }

    fn next(&self) -> Next {
        let mut control = self.shared.control.lock();
        loop {
            if control.stop {
                return Next::Stop;
            }
            if !control.jobs.is_empty() {
                return Next::Jobs(mem::take(&mut control.jobs));
            }
            let Some(since) = control.waiting_since else {
                self.shared.to_writer.wait(&mut control);
                continue;
            };
            let due = since + self.shared.interval();
            if control.commit_now || Instant::now() >= due {
                return Next::Commit;
            }
            self.shared.to_writer.wait_until(&mut control, due);
        }
    }

    /// Whether a commit that writes this many bytes may begin. One that drops records may use a part of the reserve.
    fn has_room(&mut self, need: u64) -> Result<bool, TableFault> {
        self.measure_if_short(need)?;
        let space = &self.shared.disk_space;
        let has_drops = || !self.shared.mem.read().active.steps().drops.is_empty();
        Ok(!space.status(need).short || has_drops() && space.room_for_cure() > 0)
    }

    /// Counts the free pages inside the file, if the disk has too little room without them. That reads the whole tree.
    fn measure_if_short(&mut self, need: u64) -> Result<(), TableFault> {
        let shared = self.shared.clone();
        if !self.is_measured && shared.disk_space.status(need).short {
            let used = catch_storage_panic(&shared.path, || commit::count_used_bytes(&shared.base()))?;
            // its commits may have waited for space
            shared.disk_space.record_success();
            shared.disk_space.set_reusable(super::store::disk_bytes(&shared.path)?.saturating_sub(used));
            self.is_measured = true;
        }
        Ok(())
    }

    fn commit(&mut self) -> Result<(), TableFault> {
        let shared = self.shared.clone();
        {
            // Checked under the lock that staging takes to wake this thread, otherwise the wake-up could be lost.
            let mut control = shared.control.lock();
            if shared.staged_bytes() == 0 {
                (control.commit_now, control.waiting_since) = (false, None);
                return Ok(());
            }
        }
        let need = shared.staged_bytes() as u64 * 2 + COMMIT_EXTRA_BYTES;
        if !self.has_room(need)? {
            let mut control = shared.control.lock();
            control.disk_full = true;
            control.refusals += 1;
            shared.to_others.notify_all();
            if !control.stop {
                shared.to_writer.wait_for(&mut control, RETRY);
            }
            return Ok(());
        }
        {
            let mut control = shared.control.lock();
            (control.disk_full, control.commit_now, control.waiting_since) = (false, false, None);
        }
        let (frozen, base, staged) = self.freeze();
        let begun = Instant::now();
        let (header, drops) = catch_storage_panic(&shared.path, || commit::write(&base, &frozen))??;
        shared.options.on_commit.report(begun.elapsed());
        shared.disk_space.record_success();
        shared.disk_space.use_reusable(need - COMMIT_EXTRA_BYTES);
        self.is_measured &= drops.is_empty() && header.records == base.header().records;
        let mut fresh = ReadTransaction::new(base.store())?;
        if drops.is_empty() {
            fresh.share_cache_of(&base);
        }
        if *fresh.header() != header {
            return Err(damaged(&shared.path, "the data just committed is missing"));
        }
        if let Some(log) = &mut self.drop_log {
            log.extend(drops);
        }
        self.publish(Arc::new(fresh));
        drop(base);
        self.measure_if_short(0)?;
        let mut control = shared.control.lock();
        control.durable = staged;
        shared.to_others.notify_all();
        Ok(())
    }

    fn freeze(&mut self) -> (Arc<Vec<Arc<Buffer>>>, Arc<ReadTransaction>, u64) {
        let mut mem = self.shared.mem.write();
        let full = mem::take(&mut mem.active);
        let mut frozen = mem.frozen.to_vec();
        frozen.push(full);
        mem.frozen = Arc::new(frozen);
        mem.frozen_bytes += mem.active_bytes;
        mem.active_bytes = 0;
        mem.mark = Mark::default();
        (mem.frozen.clone(), mem.base.clone(), mem.staged)
    }

    /// Makes `base`, which contains everything frozen, the base of new snapshots.
    fn publish(&mut self, base: Arc<ReadTransaction>) {
        let old = {
            let mut mem = self.shared.mem.write();
            mem.frozen_bytes = 0;
            (mem::replace(&mut mem.base, base), mem::take(&mut mem.frozen))
        };
        // Freed outside the lock.
        drop(old);
    }

    /// Replaces the file in use with a completed copy.
    pub(super) fn replace_store(&mut self, store: Store, old_file: Option<HeldFile>) -> Result<(), TableFault> {
        self.shared.disk_space.set_reusable(0);
        let fresh = Arc::new(ReadTransaction::new(&Arc::new(store))?);
        self.retired.push((self.shared.base().store().clone(), old_file));
        let old = mem::replace(&mut self.shared.mem.write().base, fresh);
        drop(old);
        Ok(())
    }

    pub(super) fn base(&self) -> Arc<ReadTransaction> {
        self.shared.base()
    }
}
