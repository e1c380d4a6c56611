//! An open redb file: opening, verification and consistent reads.
//!
//! ```text
//! Store (the open file)  <-  ReadTransaction (shared by all snapshots taken since the last commit)
//! ```

use std::{
    fs::{self, File, OpenOptions},
    io,
    ops::Bound,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use bytes::Bytes;
use eyrie_state::{Bucket, Position, TableFault, VisitRecord};
use redb::{Database, ReadOnlyTable, ReadableDatabase, ReadableTable, ReadableTableMetadata};

use super::{
    ContentChecksum, Options,
    file_storage::FileStorage,
    format::{self, ABOUT, HEADER_KEY, HISTORY, KEY_LEN, SMALL, TableHeader},
    panic_guard::{catch_storage_panic, damaged, ignore_panic, io as io_fault},
    record_cache::RecordCache,
    space::DiskSpaceMonitor,
};
use crate::atomic;

/// An open redb file.
pub(super) struct Store {
    /// `None` only while being dropped.
    db: Option<Database>,
    path: PathBuf,
    /// Whether writes wait for free space instead of failing.
    waits_for_space: Arc<AtomicBool>,
}

impl Store {
    /// Creates an empty file. The caller adds the content and the header. `disk_space` takes effect once the file is in
    /// use.
    pub(super) fn create(
        path: &Path,
        cache_bytes: usize,
        disk_space: Option<Arc<DiskSpaceMonitor>>,
    ) -> Result<Self, TableFault> {
        let file = atomic::create(path).map_err(|e| io_fault(path, e))?;
        let joins_writes = disk_space.is_none();
        Self::begin(path, file, cache_bytes, false, disk_space, joins_writes)
    }

    /// Same as [`Store::create`], for an open, empty file; `dir` is only used in messages.
    pub(super) fn create_in(file: File, dir: &Path, cache_bytes: usize) -> Result<Self, TableFault> {
        Self::begin(dir, file, cache_bytes, false, None, true)
    }

    /// Opens an existing file. Its writes wait for free space, monitored by `disk_space`, instead of failing.
    pub(super) fn open(path: &Path, options: &Options, disk_space: Arc<DiskSpaceMonitor>) -> Result<Self, TableFault> {
        let file = OpenOptions::new().read(true).write(true).open(path).map_err(|e| match e.kind() {
            io::ErrorKind::NotFound => damaged(path, "the file is missing"),
            _ => io_fault(path, e),
        })?;
        let len = file.metadata().map_err(|e| io_fault(path, e))?.len();
        if len == 0 {
            return Err(damaged(path, "the file is empty"));
        }
        let store =
            Self::begin(path, file, options.cache_bytes, len <= options.check_bytes_max, Some(disk_space), false)?;
        store.waits_for_space.store(true, Ordering::Relaxed);
        Ok(store)
    }

    fn begin(
        path: &Path,
        file: File,
        cache_bytes: usize,
        check: bool,
        disk_space: Option<Arc<DiskSpaceMonitor>>,
        joins_writes: bool,
    ) -> Result<Self, TableFault> {
        let waits_for_space = Arc::new(AtomicBool::new(false));
        let db = catch_storage_panic(path, || {
            let backend = FileStorage::new(file, disk_space, waits_for_space.clone(), joins_writes)?;
            let mut builder = Database::builder();
            builder.set_cache_size(cache_bytes).set_check_integrity_on_open(check);
            Ok(builder.create_with_backend(backend)?)
        })?;
        Ok(Self { db: Some(db), path: path.to_path_buf(), waits_for_space })
    }

    /// Sets the final path of the file, which is in use from now on.
    pub(super) fn renamed(mut self, path: &Path) -> Self {
        self.path = path.to_path_buf();
        self.waits_for_space.store(true, Ordering::Relaxed);
        self
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    pub(super) fn db(&self) -> Result<&Database, redb::Error> {
        self.db.as_ref().ok_or(redb::Error::DatabaseClosed)
    }

    /// Closes the file cleanly.
    pub(super) fn close(mut self) -> Result<(), TableFault> {
        match self.db.take() {
            Some(db) => catch_storage_panic(&self.path, || Ok(db.close()?)),
            None => Ok(()),
        }
    }
}

impl Drop for Store {
    fn drop(&mut self) {
        // Errors can be ignored: the file is as crash-safe as before.
        let db = self.db.take();
        ignore_panic(|| drop(db));
    }
}

/// A consistent view of the file as of a commit. Reads never block writes.
pub(super) struct ReadTransaction {
    history: ReadOnlyTable<&'static [u8; KEY_LEN], &'static [u8]>,
    small: ReadOnlyTable<&'static [u8], &'static [u8]>,
    header: TableHeader,
    cache: Arc<RecordCache>,
    // Declared after the tables, so that the transaction ends before the file is closed.
    store: Arc<Store>,
}

impl ReadTransaction {
    /// Starts a read transaction and compares the header's counts with redb's.
    pub(super) fn new(store: &Arc<Store>) -> Result<Self, TableFault> {
        let path = store.path();
        let (history, small, counts, header) = catch_storage_panic(path, || {
            let read = store.db()?.begin_read()?;
            let history = read.open_table(HISTORY)?;
            let small = read.open_table(SMALL)?;
            let header = read.open_table(ABOUT)?.get(HEADER_KEY)?.map(|v| TableHeader::decode(v.value()));
            let counts = (history.len()?, small.len()?);
            Ok((history, small, counts, header))
        })?;
        let header =
            header.ok_or_else(|| damaged(path, "the table header is missing"))?.map_err(|e| damaged(path, e))?;
        if counts != (header.records, header.small) {
            let what = format!(
                "{} + {} records were written, but {} + {} were found",
                header.records, header.small, counts.0, counts.1
            );
            return Err(damaged(path, what));
        }
        Ok(Self { history, small, header, cache: Arc::default(), store: store.clone() })
    }

    /// Keeps the cache of an earlier commit, all of whose records this one has.
    pub(super) fn share_cache_of(&mut self, earlier: &Self) {
        self.cache = earlier.cache.clone();
    }

    pub(super) fn header(&self) -> &TableHeader {
        &self.header
    }

    pub(super) fn store(&self) -> &Arc<Store> {
        &self.store
    }

    /// The record at exactly this position, and whether it is a tombstone.
    pub(super) fn record(&self, at: Position) -> Result<Option<(bool, Bytes)>, TableFault> {
        if let Some(record) = self.cache.get(at, self.header.applied.0) {
            return Ok(Some((false, record)));
        }

        let key = format::key(at);
        let found = catch_storage_panic(self.store.path(), || {
            let Some(guard) = self.history.get(&key)? else { return Ok(None) };
            let value = guard.value();
            Ok(Some(
                format::open_record(&key, value).map(|(tombstone, record)| (tombstone, Bytes::copy_from_slice(record))),
            ))
        })?;
        let found = found.transpose().map_err(|e| self.damaged_at(at, e))?;
        if let Some((false, record)) = &found {
            self.cache.insert(at, self.header.applied.0, record);
        }
        Ok(found)
    }

    /// Position of the last record of history.
    pub(super) fn last_position(&self) -> Result<Option<Position>, TableFault> {
        catch_storage_panic(self.store.path(), || Ok(self.history.last()?.map(|(k, _)| format::position(k.value()))))
    }

    /// Returns a reader of the history from `from` to before `to`.
    pub(super) fn reader(&self, from: Position, to: Position) -> Result<HistoryReader<'_>, TableFault> {
        let low = format::key(from);
        let high = format::key(to);
        let range = if low < high {
            Some(catch_storage_panic(self.store.path(), || Ok(self.history.range::<&[u8; KEY_LEN]>(&low..&high)?))?)
        } else {
            None
        };
        let totals = from == Position::default() && to == POSITION_MAX;
        Ok(HistoryReader { base: self, range, totals: totals.then(TableHeader::default), last_len: 0 })
    }

    /// Verifies all small buckets and compares count and checksum with the header.
    pub(super) fn check_small(&self) -> Result<(), TableFault> {
        let path = self.store.path();
        let found = catch_storage_panic(path, || {
            let mut found = TableHeader::default();
            for row in self.small.iter()? {
                let (key, value) = row?;
                let key = key.value();
                let value = value.value();
                if let Err(e) = format::open(key, value) {
                    return Ok(Err(e));
                }
                found.small_added(key, value);
            }
            Ok(Ok(found))
        })?
        .map_err(|e| damaged(path, format!("a small bucket: {e}")))?;
        if (found.small, found.small_sum) == (self.header.small, self.header.small_sum) {
            return Ok(());
        }
        Err(damaged(
            path,
            format!(
                "{} rows of small buckets were written, but {} different ones were found",
                self.header.small, found.small
            ),
        ))
    }

    /// Verifies and visits every record of history, and compares count and checksum with the header. Two threads read one
    /// half of the revisions each.
    pub(super) fn check_history(
        &self,
        older: &mut VisitRecord<'_>,
        newer: &mut VisitRecord<'_>,
    ) -> Result<ContentChecksum, TableFault> {
        let [low, high] = catch_storage_panic(self.store.path(), || {
            let ends = [self.history.first()?, self.history.last()?];
            Ok(ends.map(|end| end.map_or(0, |(key, _)| format::position(key.value()).main)))
        })?;
        let middle = format::key(Position { main: low.midpoint(high), sub: 0 });
        let (lower, upper) = std::thread::scope(|scope| {
            let lower = scope.spawn(|| self.checksum_of(Bound::Unbounded, Bound::Excluded(&middle), older));
            let upper = self.checksum_of(Bound::Included(&middle), Bound::Unbounded, newer);
            (lower.join().unwrap_or_else(|_| Err(damaged(self.store.path(), "the reader stopped"))), upper)
        });
        let mut found = lower?;
        found += upper?;
        self.check_total(found)
    }

    fn checksum_of(
        &self,
        low: Bound<&[u8; KEY_LEN]>,
        high: Bound<&[u8; KEY_LEN]>,
        visit: &mut VisitRecord<'_>,
    ) -> Result<ContentChecksum, TableFault> {
        let found = catch_storage_panic(self.store.path(), || {
            let mut found = ContentChecksum::default();
            for row in self.history.range::<&[u8; KEY_LEN]>((low, high))? {
                let (key, value) = row?;
                let at = format::position(key.value());
                match format::open_record(key.value(), value.value()) {
                    Ok((tombstone, record)) => visit(at, tombstone, record),
                    Err(e) => return Ok(Err((at, e))),
                }
                found += ContentChecksum { records: 1, sum: u64::from(format::crc_of(value.value())) };
            }
            Ok(Ok(found))
        })?;
        found.map_err(|(at, e)| self.damaged_at(at, e))
    }

    fn check_total(&self, found: ContentChecksum) -> Result<ContentChecksum, TableFault> {
        let records = self.header.records;
        let sum = self.header.sum;
        if found == (ContentChecksum { records, sum }) {
            return Ok(found);
        }
        let what = format!(
            "{records} records with checksum sum {sum:016x} were written, but {} with {:016x} were read",
            found.records, found.sum
        );
        Err(damaged(self.store.path(), what))
    }

    /// Visits the pairs of a small bucket in key order.
    pub(super) fn bucket(&self, bucket: Bucket, visit: &mut dyn FnMut(&[u8], &[u8])) -> Result<(), TableFault> {
        let number = format::bucket_number(bucket);
        let low = [number];
        let high = [number + 1];
        let path = self.store.path();
        let mut range = catch_storage_panic(path, || {
            Ok(self.small.range::<&[u8]>((Bound::Included(&low[..]), Bound::Excluded(&high[..])))?)
        })?;
        loop {
            // Reading a value may also panic, if the page contains an invalid length.
            let row = catch_storage_panic(path, || {
                Ok(range.next().transpose()?.map(|(key, value)| {
                    let key = key.value();
                    let value = value.value();
                    format::open(key, value).map(|value| (key.to_vec(), value.to_vec()))
                }))
            })?;
            match row {
                None => return Ok(()),
                Some(Ok((key, value))) => visit(&key[1..], &value),
                Some(Err(e)) => return Err(damaged(path, format!("bucket {}: {e}", bucket.name()))),
            }
        }
    }

    fn damaged_at(&self, at: Position, what: impl std::fmt::Display) -> TableFault {
        damaged(self.store.path(), format!("record at revision {}.{}: {what}", at.main, at.sub))
    }
}

/// Greater than every position in use.
pub(super) const POSITION_MAX: Position = Position { main: i64::MAX, sub: u32::MAX };

/// Position, whether it is a tombstone, and the record.
pub(super) type ReadRecord = (Position, bool, Bytes);

/// Reads and verifies history in order, in batches.
pub(super) struct HistoryReader<'a> {
    base: &'a ReadTransaction,
    range: Option<redb::Range<'static, &'static [u8; KEY_LEN], &'static [u8]>>,
    /// Counts of the records read, if everything is read.
    totals: Option<TableHeader>,
    /// Bytes in the last batch: the next one is likely to have as many.
    last_len: usize,
}

impl HistoryReader<'_> {
    /// Returns up to `limit` records, or none at the end. The records of a batch share one allocation.
    ///
    /// At the end of a complete scan, the counts must match the header.
    pub(super) fn batch(&mut self, limit: usize, bytes_max: usize) -> Result<Vec<ReadRecord>, TableFault> {
        let Some(range) = self.range.as_mut() else { return Ok(Vec::new()) };
        let totals = &mut self.totals;
        let mut entries: Vec<(Position, bool, usize)> = Vec::with_capacity(limit.min(1024));
        let mut data = Vec::with_capacity(self.last_len + self.last_len / 8);
        let bad = catch_storage_panic(self.base.store.path(), || {
            while entries.len() < limit && data.len() < bytes_max {
                let Some(next) = range.next() else { break };
                let (key, value) = next?;
                let key = key.value();
                let value = value.value();
                match format::open_record(key, value) {
                    Ok((tombstone, record)) => {
                        if let Some(header) = totals.as_mut() {
                            header.record_added(value);
                        }
                        data.extend_from_slice(record);
                        entries.push((format::position(key), tombstone, record.len()));
                    }
                    Err(e) => return Ok(Some((format::position(key), e))),
                }
            }
            Ok(None)
        })?;
        if let Some((at, e)) = bad {
            return Err(self.base.damaged_at(at, e));
        }
        if entries.is_empty() {
            self.range = None;
            self.compare()?;
        }
        self.last_len = data.len().min(bytes_max);
        let mut data = Bytes::from(data);
        Ok(entries.into_iter().map(|(at, tombstone, len)| (at, tombstone, data.split_to(len))).collect())
    }

    fn compare(&mut self) -> Result<(), TableFault> {
        let Some(found) = self.totals.take() else { return Ok(()) };
        self.base.check_total(ContentChecksum { records: found.records, sum: found.sum }).map(drop)
    }
}

/// Allocated size of a file in bytes. redb extends files far beyond what it writes.
pub(super) fn disk_bytes(path: &Path) -> Result<u64, TableFault> {
    use std::os::unix::fs::MetadataExt;
    let meta = fs::metadata(path).map_err(|e| io_fault(path, e))?;
    Ok(meta.len().min(meta.blocks() * 512))
}
