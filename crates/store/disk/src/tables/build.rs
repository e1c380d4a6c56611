//! Builds a new tables file from ordered records: for a new store, a restore, a migration or a defragmentation.

use std::{
    fs::File,
    ops::Bound,
    path::{Path, PathBuf},
    sync::Arc,
};

use eyrie_state::{Bucket, LogIndex, Position, TableFault, Term};
use redb::Durability;

use super::{
    format::{self, ABOUT, HEADER_KEY, HISTORY, KEY_LEN, SMALL, TableHeader},
    panic_guard::{catch_storage_panic, damaged, io as io_fault},
    space::DiskSpaceMonitor,
    store::Store,
};
use crate::atomic;

/// Bytes collected per redb transaction: few enough to stay in the processor's cache while they are copied and hashed.
const CHUNK_BYTES: usize = 256 << 10;
/// Every so many transactions one is durable, because redb keeps a list of all pages since the last such one in memory.
const CHUNKS_PER_SYNC: u64 = 1024;
/// Bytes per transaction for a copy made while the tables are in use. A sync of the log can wait for as many.
const THROTTLED_CHUNK_BYTES: usize = 1 << 20;
/// Records dropped before other threads get the core: a request would otherwise wait for a whole time slice.
const DROPS_PER_YIELD: usize = 512;
/// redb writes the pages in its cache in any order. Those of a small one can be joined again.
const BUILD_CACHE_BYTES: usize = 1 << 20;

/// Encoded records of history, in order, for a [`TablesBuilder`]. Can be filled on another thread than the one that
/// writes.
#[derive(Default)]
pub struct Batch {
    keys: Vec<[u8; KEY_LEN]>,
    ends: Vec<usize>,
    values: Vec<u8>,
    checksum: ContentChecksum,
}

/// The number of records and the sum of their checksums modulo 2^64. A checksum covers a record's position, kind and
/// bytes, so equal values mean equal history.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ContentChecksum {
    /// Number of records.
    pub records: u64,
    pub sum: u64,
}

impl Batch {
    /// Adds a record. Positions must be strictly increasing.
    pub fn push(&mut self, at: Position, tombstone: bool, record: &[u8]) {
        let key = format::key(at);
        let crc = format::encode_record_append(&key, tombstone, record, &mut self.values);
        self.keys.push(key);
        self.ends.push(self.values.len());
        self.checksum.records += 1;
        self.checksum.sum = self.checksum.sum.wrapping_add(u64::from(crc));
    }

    /// Whether the batch has reached the size of a redb transaction.
    pub fn is_full(&self) -> bool {
        self.values.len() >= CHUNK_BYTES
    }

    /// Count and checksum of the added records.
    pub fn checksum(&self) -> ContentChecksum {
        self.checksum
    }

    fn clear(&mut self) {
        self.keys.clear();
        self.ends.clear();
        self.values.clear();
        self.checksum = ContentChecksum::default();
    }
}

impl std::ops::AddAssign for ContentChecksum {
    fn add_assign(&mut self, other: Self) {
        self.records += other.records;
        self.sum = self.sum.wrapping_add(other.sum);
    }
}

/// Builds a tables file. The file is unusable until [`TablesBuilder::finish`] returns.
pub struct TablesBuilder {
    store: Store,
    path: PathBuf,
    header: TableHeader,
    last: Option<Position>,
    batch: Batch,
    small: Vec<(Vec<u8>, Vec<u8>)>,
    small_bytes: usize,
    chunk_bytes: usize,
    chunks: u64,
    /// Whether every chunk is synced, which avoids a large backlog at the end.
    sync_chunks: bool,
    /// A second handle of the file, if it is unnamed.
    unnamed: Option<File>,
}

/// A complete and durable, but unnamed tables file. Dropping it deletes the file.
pub struct TemporaryTables(File);

impl TemporaryTables {
    /// Links the file at `path`; durable when it returns. `path` must be unused and on the same file system.
    ///
    /// # Errors
    /// [`TableFault::Io`].
    pub fn name(&self, path: &Path) -> Result<(), TableFault> {
        atomic::name(&self.0, path).map_err(|e| io_fault(path, e))
    }
}

impl TablesBuilder {
    /// Creates a file at `path`, replacing an existing one.
    ///
    /// # Errors
    /// [`TableFault::Io`].
    pub fn create(path: &Path) -> Result<Self, TableFault> {
        Ok(Self::over(Store::create(path, BUILD_CACHE_BYTES, None)?, CHUNK_BYTES, false))
    }

    /// Creates an unnamed file in `dir`, or returns `None` if the file system doesn't support that. It is deleted with
    /// the builder, unless [`TablesBuilder::finish_unnamed`] and [`TemporaryTables::name`] are called.
    ///
    /// # Errors
    /// [`TableFault::Io`].
    pub fn create_unnamed(dir: &Path) -> Result<Option<Self>, TableFault> {
        let Some(file) = atomic::create_unnamed(dir) else { return Ok(None) };
        let own = file.try_clone().map_err(|e| io_fault(dir, e))?;
        let mut builder = Self::over(Store::create_in(own, dir, BUILD_CACHE_BYTES)?, CHUNK_BYTES, false);
        builder.unnamed = Some(file);
        Ok(Some(builder))
    }

    /// Creates a file beside tables in use. Each chunk is synced.
    pub(super) fn create_throttled(
        path: &Path,
        cache_bytes: usize,
        disk_space: Arc<DiskSpaceMonitor>,
    ) -> Result<Self, TableFault> {
        Ok(Self::over(Store::create(path, cache_bytes, Some(disk_space))?, THROTTLED_CHUNK_BYTES, true))
    }

    fn over(store: Store, chunk_bytes: usize, sync_chunks: bool) -> Self {
        Self {
            path: store.path().to_path_buf(),
            store,
            header: TableHeader::default(),
            last: None,
            batch: Batch::default(),
            small: Vec::new(),
            small_bytes: 0,
            chunk_bytes,
            chunks: 0,
            sync_chunks,
            unnamed: None,
        }
    }

    /// Adds a record of history. Positions must be strictly increasing.
    ///
    /// # Errors
    /// [`TableFault::Damaged`] if the position isn't greater than the previous one; [`TableFault::Io`].
    pub fn push_record(&mut self, at: Position, tombstone: bool, record: &[u8]) -> Result<(), TableFault> {
        if at.main < 0 || self.last.is_some_and(|last| at <= last) {
            let what = format!("record at revision {}.{} is out of order", at.main, at.sub);
            return Err(TableFault::Damaged { place: self.path.display().to_string(), what });
        }
        self.last = Some(at);
        self.batch.push(at, tombstone, record);
        self.write_if_full()
    }

    /// Adds a batch whose positions are greater than all previous ones, and returns it empty for reuse.
    ///
    /// # Errors
    /// [`TableFault::Damaged`] if a position isn't greater than the previous one; [`TableFault::Io`].
    pub fn push_batch(&mut self, batch: Batch) -> Result<Batch, TableFault> {
        self.write(self.durability())?;
        self.last = batch.keys.last().map(format::position).or(self.last);
        self.batch = batch;
        self.write(self.durability())?;
        Ok(std::mem::take(&mut self.batch))
    }

    /// Inserts or replaces a pair of a small bucket.
    ///
    /// # Errors
    /// [`TableFault::Io`].
    pub fn put(&mut self, bucket: Bucket, key: &[u8], value: &[u8]) -> Result<(), TableFault> {
        let key = format::small_key(bucket, key);
        let mut encoded = Vec::new();
        format::encode_small(&key, value, &mut encoded);
        self.small_bytes += key.len() + encoded.len();
        self.small.push((key, encoded));
        self.write_if_full()
    }

    /// Completes the file and records the applied log position; durable when it returns.
    ///
    /// # Errors
    /// [`TableFault::Io`].
    pub fn finish(mut self, applied: (LogIndex, Term)) -> Result<(), TableFault> {
        self.finish_tables(applied)?;
        let path = self.path;
        self.store.close()?;
        atomic::sync_dir(atomic::parent_of(&path)).map_err(|e| io_fault(&path, e))
    }

    /// Completes an unnamed file; its content is durable when it returns.
    ///
    /// # Errors
    /// [`TableFault::Io`].
    pub fn finish_unnamed(mut self, applied: (LogIndex, Term)) -> Result<TemporaryTables, TableFault> {
        self.finish_tables(applied)?;
        self.store.close()?;
        let Some(file) = self.unnamed else { return Err(io_fault(&self.path, "this file has a name")) };
        file.sync_all().map_err(atomic::sync_failed).map_err(|e| io_fault(&self.path, e))?;
        Ok(TemporaryTables(file))
    }

    /// Position of the last added record.
    pub(super) fn last(&self) -> Option<Position> {
        self.last
    }

    /// Number of chunks written so far.
    pub(super) fn chunks(&self) -> u64 {
        self.chunks
    }

    pub(super) fn header(&self) -> &TableHeader {
        &self.header
    }

    /// Writes the header and syncs everything.
    pub(super) fn finish_tables(&mut self, applied: (LogIndex, Term)) -> Result<(), TableFault> {
        self.write(Durability::None)?;
        self.header.applied = applied;
        let store = &self.store;
        let header = &self.header;
        catch_storage_panic(&self.path, || {
            let mut w = store.db()?.begin_write()?;
            w.set_quick_repair(true);
            // Create all three tables, even if they are empty.
            w.open_table(HISTORY)?;
            w.open_table(SMALL)?;
            w.open_table(ABOUT)?.insert(HEADER_KEY, &header.encode()[..])?;
            Ok(w.commit()?)
        })
    }

    /// The completed file, still open.
    pub(super) fn into_store(self) -> Store {
        self.store
    }

    /// Removes records that were dropped from the source after they were copied.
    pub(super) fn drop_records(&mut self, positions: &[Position]) -> Result<(), TableFault> {
        self.write(self.durability())?;
        let store = &self.store;
        let durability = self.durability();
        let mut header = self.header;
        catch_storage_panic(&self.path, || {
            let mut w = store.db()?.begin_write()?;
            w.set_durability(durability)?;
            {
                let mut history = w.open_table(HISTORY)?;
                for at in positions {
                    if let Some(old) = history.remove(&format::key(*at))? {
                        header.record_dropped(old.value());
                    }
                }
            }
            Ok(w.commit()?)
        })?;
        self.header = header;
        Ok(())
    }

    fn write_if_full(&mut self) -> Result<(), TableFault> {
        if self.batch.values.len() + self.small_bytes < self.chunk_bytes {
            Ok(())
        } else {
            self.write(self.durability())
        }
    }

    fn durability(&self) -> Durability {
        let is_due = (self.chunks + 1).is_multiple_of(CHUNKS_PER_SYNC);
        if self.sync_chunks || is_due { Durability::Immediate } else { Durability::None }
    }

    fn write(&mut self, durability: Durability) -> Result<(), TableFault> {
        if self.batch.keys.is_empty() && self.small.is_empty() {
            return Ok(());
        }
        let Self { store, batch: Batch { keys, ends, values, .. }, small, path, .. } = self;
        let mut header = self.header;
        let in_order = catch_storage_panic(path, || {
            let mut w = store.db()?.begin_write()?;
            w.set_durability(durability)?;
            {
                let mut history = w.open_table(HISTORY)?;
                let mut cursor = history.upper_bound_mut(Bound::<&[u8; KEY_LEN]>::Unbounded)?;
                let mut begin = 0;
                for (key, end) in keys.iter().zip(ends.iter()) {
                    match cursor.insert_before(key, &values[begin..*end]) {
                        Ok(()) => {}
                        Err(redb::CursorError::Storage(e)) => return Err(e.into()),
                        Err(_) => return Ok(false),
                    }
                    header.record_added(&values[begin..*end]);
                    begin = *end;
                }
                cursor.close()?;
                let mut table = w.open_table(SMALL)?;
                for (key, value) in small.iter() {
                    if let Some(old) = table.insert(&key[..], &value[..])? {
                        header.small_dropped(key, old.value());
                    }
                    header.small_added(key, value);
                }
            }
            w.commit()?;
            Ok(true)
        })?;
        if !in_order {
            return Err(damaged(path, "a record is out of order"));
        }
        self.header = header;
        self.chunks += 1;
        self.batch.clear();
        self.small.clear();
        self.small_bytes = 0;
        Ok(())
    }
}

/// Removes dropped records from a table and updates the header. Dense drops are removed in a single range scan.
pub(super) fn drop_from(
    history: &mut redb::Table<'_, &'static [u8; KEY_LEN], &'static [u8]>,
    drops: &[Position],
    header: &mut TableHeader,
) -> Result<(), redb::Error> {
    let (Some(first), Some(last)) = (drops.first(), drops.last()) else { return Ok(()) };
    let span = last.main.saturating_sub(first.main).saturating_add(1);
    if drops.len() < SWEEP_MIN || span as u64 > drops.len() as u64 * SWEEP_SPARSE {
        for at in drops {
            if let Some(old) = history.remove(&format::key(*at))? {
                header.record_dropped(old.value());
            }
        }
        return Ok(());
    }
    let low = format::key(*first);
    let high = format::key(*last);
    let mut left = drops.iter().peekable();
    let swept = history.extract_from_if::<&[u8; KEY_LEN], _>(&low..=&high, move |key, _| {
        let at = format::position(key);
        while left.next_if(|d| **d < at).is_some() {}
        left.next_if(|d| **d == at).is_some()
    })?;
    for (count, dropped) in (1usize..).zip(swept) {
        if count.is_multiple_of(DROPS_PER_YIELD) {
            std::thread::yield_now();
        }
        header.record_dropped(dropped?.1.value());
    }
    Ok(())
}

/// Fewer drops than this are removed one by one.
const SWEEP_MIN: usize = 64;
/// Drops are also removed one by one if they are fewer than one per this many revisions.
const SWEEP_SPARSE: u64 = 4;

/// Copies all small buckets to another file.
pub(super) fn copy_small(from: &super::store::ReadTransaction, to: &mut TablesBuilder) -> Result<(), TableFault> {
    for bucket in Bucket::ALL {
        let mut result = Ok(());
        from.bucket(bucket, &mut |key, value| {
            if result.is_ok() {
                result = to.put(bucket, key, value);
            }
        })?;
        result?;
    }
    Ok(())
}
