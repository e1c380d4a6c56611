//! A consistent snapshot of all tables: the committed data, overlaid with the changes staged before it was taken.
//!
//! ```text
//! newest  active buffer, up to a mark
//!         frozen buffers, being committed
//! oldest  base: a read transaction
//! ```
//! Positions of records only grow, so the history is these three in reverse order, without the dropped records.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound,
    sync::{Arc, mpsc},
    thread,
};

use bytes::Bytes;
use eyrie_state::{Bucket, LogIndex, Position, Records, TableFault, Term, VisitRecord};

use super::{
    ContentChecksum,
    buffer::{Buffer, Lookup, Mark},
    panic_guard::io as io_fault,
    store::{HistoryReader, POSITION_MAX, ReadRecord, ReadTransaction},
};

/// Maximum number of records per batch; the first batch is small, since most scans are.
const FIRST_BATCH: usize = 32;
const BATCH: usize = 1024;
const BATCH_BYTES: usize = 256 * 1024;
/// After this many records another thread reads ahead, while the caller processes the previous ones.
const READ_AHEAD_AFTER: usize = 4096;
const BATCHES_AHEAD: usize = 4;

/// A point-in-time view of all tables. Cheap to clone; readable while writes continue.
///
/// Pages that it references are reused only after it is dropped.
#[derive(Clone)]
pub struct Snapshot {
    pub(super) base: Arc<ReadTransaction>,
    pub(super) frozen: Arc<Vec<Arc<Buffer>>>,
    pub(super) active: Arc<Buffer>,
    pub(super) mark: Mark,
    pub(super) applied: (LogIndex, Term),
}

impl Snapshot {
    /// Position of the last applied entry that the snapshot contains.
    pub fn applied(&self) -> (LogIndex, Term) {
        self.applied
    }

    /// Visits the pairs of a small bucket in key order.
    ///
    /// # Errors
    /// [`TableFault`] on a checksum mismatch or an I/O error.
    pub fn bucket(&self, bucket: Bucket, visit: &mut dyn FnMut(&[u8], &[u8])) -> Result<(), TableFault> {
        let mut over: BTreeMap<Bytes, Option<Bytes>> = BTreeMap::new();
        for (buffer, mark) in self.oldest_first() {
            buffer.collect_small(bucket, mark, &mut over);
        }
        let mut over = over.into_iter().peekable();
        self.base.bucket(bucket, &mut |key, value| {
            while let Some((k, v)) = over.next_if(|(k, _)| &k[..] < key) {
                if let Some(v) = v {
                    visit(&k, &v);
                }
            }
            match over.next_if(|(k, _)| &k[..] == key) {
                Some((k, Some(v))) => visit(&k, &v),
                Some((_, None)) => {}
                None => visit(key, value),
            }
        })?;
        for (k, v) in over {
            if let Some(v) = v {
                visit(&k, &v);
            }
        }
        Ok(())
    }

    /// Visits the complete history in order, until `visit` returns `false`. At the end, count and checksum are compared
    /// with those stored in the tables, so a missing or replaced record is an error.
    ///
    /// # Errors
    /// [`TableFault`] on any mismatch or an I/O error.
    pub fn full_scan(&self, visit: &mut dyn FnMut(Position, bool, &Bytes) -> bool) -> Result<(), TableFault> {
        self.scan(Position::default(), POSITION_MAX, visit)
    }

    /// Verifies the committed history: the checksum of every record, and the total count and checksum stored in the
    /// tables.
    ///
    /// # Errors
    /// Same as [`Snapshot::full_scan`].
    pub fn check_history(&self) -> Result<ContentChecksum, TableFault> {
        self.base.check_history(&mut |_, _, _| {}, &mut |_, _, _| {})
    }

    pub(super) fn oldest_first(&self) -> impl Iterator<Item = (&Arc<Buffer>, Mark)> {
        self.frozen.iter().map(|b| (b, b.mark())).chain([(&self.active, self.mark)])
    }

    fn scan_base(
        &self,
        from: Position,
        to: Position,
        visit: &mut dyn FnMut(&ReadRecord) -> bool,
    ) -> Result<bool, TableFault> {
        let mut reader = self.base.reader(from, to)?;
        let mut read = 0;
        let mut limit = FIRST_BATCH;
        while read < READ_AHEAD_AFTER {
            let batch = reader.batch(limit, BATCH_BYTES)?;
            if batch.is_empty() {
                return Ok(true);
            }
            read += batch.len();
            limit = BATCH;
            if !batch.iter().all(&mut *visit) {
                return Ok(false);
            }
        }
        self.read_ahead(reader, visit)
    }

    /// Continues a long scan: another thread reads and verifies, this one visits.
    fn read_ahead(
        &self,
        mut reader: HistoryReader<'_>,
        visit: &mut dyn FnMut(&ReadRecord) -> bool,
    ) -> Result<bool, TableFault> {
        thread::scope(|scope| {
            let (give, take) = mpsc::sync_channel(BATCHES_AHEAD);
            thread::Builder::new()
                .name("tables-read".into())
                .spawn_scoped(scope, move || {
                    loop {
                        let batch = reader.batch(BATCH, BATCH_BYTES);
                        let end = !matches!(&batch, Ok(records) if !records.is_empty());
                        if give.send(batch).is_err() || end {
                            return;
                        }
                    }
                })
                .map_err(|e| io_fault(self.base.store().path(), e))?;
            for batch in take {
                if !batch?.iter().all(&mut *visit) {
                    return Ok(false);
                }
            }
            Ok(true)
        })
    }
}

impl Records for Snapshot {
    fn scan_halves(&self, older: &mut VisitRecord<'_>, newer: &mut VisitRecord<'_>) -> Result<(), TableFault> {
        let is_committed = self.frozen.is_empty() && self.mark == Mark::default();
        if is_committed { self.base.check_history(older, newer).map(drop) } else { self.scan_all(older) }
    }

    fn record(&self, at: Position) -> Result<Option<Bytes>, TableFault> {
        let newest_first =
            [(&self.active, Some(self.mark))].into_iter().chain(self.frozen.iter().rev().map(|b| (b, None)));
        for (buffer, mark) in newest_first {
            match buffer.find(at, mark.unwrap_or_else(|| buffer.mark())) {
                Lookup::Record(found) => return Ok((!found.tombstone).then_some(found.record)),
                Lookup::Dropped => return Ok(None),
                Lookup::Unknown => {}
            }
        }
        Ok(self.base.record(at)?.and_then(|(tombstone, record)| (!tombstone).then_some(record)))
    }

    fn scan(
        &self,
        from: Position,
        to: Position,
        visit: &mut dyn FnMut(Position, bool, &Bytes) -> bool,
    ) -> Result<(), TableFault> {
        let mut dropped = BTreeSet::new();
        for (buffer, mark) in self.oldest_first() {
            buffer.collect_drops(from, to, mark, &mut dropped);
        }
        let more = self.scan_base(from, to, &mut |(at, tombstone, record)| {
            dropped.contains(at) || visit(*at, *tombstone, record)
        })?;
        if !more {
            return Ok(());
        }
        for (buffer, mark) in self.oldest_first() {
            let mut next = Bound::Included(from);
            loop {
                let records = buffer.records(next, to, mark, BATCH);
                let Some(last) = records.last() else { break };
                next = Bound::Excluded(last.at);
                for r in &records {
                    if !dropped.contains(&r.at) && !visit(r.at, r.tombstone, &r.record) {
                        return Ok(());
                    }
                }
            }
        }
        Ok(())
    }
}
