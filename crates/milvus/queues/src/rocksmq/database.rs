//! Follows the files of a RocksDB that another process writes, flushes and compacts.

use std::cmp::Reverse;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap, HashMap};
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};

use bytes::Bytes;

use super::folder::{self, FileKind};
use super::log_index::IndexedLog;
use super::rocksdb::manifest::Manifest;
use super::rocksdb::table::Table;
use super::scan::Scan;
use crate::{Batch, Error, Result, limits};

#[derive(Default)]
pub(super) struct Database {
    path: PathBuf,
    manifest: Option<Manifest>,
    /// The logs that are not in tables yet, by number.
    logs: BTreeMap<u64, IndexedLog>,
    /// The live tables that were needed so far, by number.
    tables: BTreeMap<u64, Table>,
    /// Spares idle topics a search of the tables, until those change.
    table_ends: HashMap<String, TableEnd>,
}

/// All that the tables have of a topic from an ID on.
struct TableEnd {
    from: i64,
    entry: Option<(Vec<u8>, Bytes)>,
}

/// Why the scan of one table stopped.
enum Stop {
    BatchEnded,
    TopicEnded,
    /// Another table may have keys before this one.
    Paused(Vec<u8>),
}

impl Database {
    pub(super) fn new(path: &Path) -> Self {
        Self { path: path.to_owned(), ..Self::default() }
    }

    pub(super) fn read(&mut self, topic: &str, from: i64, max_bytes: usize) -> Result<Batch> {
        self.with_current_files(|database| database.read_files(Scan::new(topic, from, max_bytes)))
    }

    /// The topics that have messages. Returns `None` if there are tables, which are not searched for that.
    pub(super) fn topics_in_logs(&mut self) -> Result<Option<BTreeSet<String>>> {
        self.with_current_files(|database| {
            let has_tables = database.manifest.as_ref().is_some_and(|manifest| !manifest.tables.is_empty());
            Ok((!has_tables).then(|| database.logs.values().flat_map(|log| log.topics.keys().cloned()).collect()))
        })
    }

    /// Runs `read` on tables and logs that belong together.
    ///
    /// RocksDB deletes a file only after the manifest has replaced it. So the logs are complete if the manifest is the
    /// same before and after they were opened, and a missing table is damage only if the manifest still names it.
    fn with_current_files<T>(&mut self, read: impl Fn(&mut Self) -> Result<T>) -> Result<T> {
        self.follow_manifest()?;
        for _ in 0..limits::ROCKSDB_ATTEMPTS {
            let followed = self.follow_logs();
            if self.follow_manifest()? {
                continue;
            }
            followed?;

            let result = read(self);
            if result.is_ok() || !self.follow_manifest()? {
                return result;
            }
        }
        Err(Error::unavailable(format!("the files in {} change faster than they can be read", self.path.display())))
    }

    /// Returns whether the live files have changed.
    fn follow_manifest(&mut self) -> Result<bool> {
        let current = Manifest::current(&self.path)?;
        if !self.manifest.as_mut().is_some_and(|manifest| manifest.try_refresh(&current)) {
            // Milvus has restarted, or this is another database.
            *self = Self::new(&self.path);
        }
        let manifest = match &mut self.manifest {
            Some(manifest) => manifest,
            empty => {
                empty.insert(Manifest::open(&current).or_else(|_| Manifest::open(&Manifest::current(&self.path)?))?)
            }
        };

        let has_changed = manifest.follow();
        if has_changed != Ok(false) {
            self.tables.retain(|number, _| manifest.tables.contains_key(number));
            self.table_ends.clear();
        }
        has_changed
    }

    fn follow_logs(&mut self) -> Result<()> {
        let Some(manifest) = &self.manifest else { return Ok(()) };
        let files = folder::numbered_files(&self.path)?;

        // Lengths are taken after the listing: a log is complete once a later one exists.
        self.logs.retain(|number, log| *number >= manifest.log_number && log.log.try_refresh());
        for file in files.iter().filter(|file| file.kind == FileKind::Log && file.number >= manifest.log_number) {
            if let Entry::Vacant(entry) = self.logs.entry(file.number) {
                entry.insert(IndexedLog::open(&file.path)?);
            }
        }

        // The last change before a log may be a message's properties, which are in another column family's memory.
        let mut next_sequence = manifest.last_sequence.unwrap_or_default().saturating_add(2);
        for log in self.logs.values_mut() {
            log.follow()?;
            if let Some(sequences) = &log.sequences {
                if sequences.start > next_sequence {
                    return Err(log.missing_changes());
                }
                next_sequence = next_sequence.max(sequences.end);
            }
        }
        Ok(())
    }

    fn read_files(&mut self, mut scan: Scan) -> Result<Batch> {
        for log in self.logs.values() {
            scan.add_deletions(&log.deletions);
        }

        let mut indexes = self.logs.values().filter_map(|log| log.topics.get(&scan.topic));
        let begins_in_logs = indexes.any(|index| index.first_id <= scan.next_id);
        if !begins_in_logs && self.scan_tables(&mut scan)?.is_break() {
            return Ok(scan.batch.finish_early());
        }

        for log in self.logs.values_mut() {
            if log.scan(&mut scan)?.is_break() {
                return Ok(scan.batch.finish_early());
            }
        }
        Ok(scan.batch.finish_at_end())
    }

    fn scan_tables(&mut self, scan: &mut Scan) -> Result<ControlFlow<()>> {
        let candidates = self.open_tables(scan)?;
        let from = scan.next_id;
        if let Some(end) = self.table_ends.get(&scan.topic)
            && end.from == from
        {
            let entry = end.entry.as_ref();
            return Ok(entry.map_or(ControlFlow::Continue(()), |(key, value)| scan.offer(key, value.clone())));
        }

        let mut end = Some(TableEnd { from, entry: None });
        let keys = scan.keys.clone();
        let flow = self.merge_tables(candidates, &keys.end, |key, value| {
            let is_small = value.len() <= limits::CACHED_MESSAGE_BYTES_MAX;
            match &mut end {
                Some(end) if is_small && end.entry.is_none() => {
                    end.entry = Some((key.to_vec(), Bytes::copy_from_slice(&value)));
                }
                _ => end = None,
            }
            scan.offer(key, value)
        })?;

        if flow.is_continue()
            && let Some(end) = end
        {
            self.table_ends.insert(scan.topic.clone(), end);
        }
        Ok(flow)
    }

    /// Gives `scan` the deletions of the tables that may have its keys. Returns their first keys and numbers.
    fn open_tables(&mut self, scan: &mut Scan) -> Result<Vec<(Vec<u8>, u64)>> {
        let mut candidates = Vec::new();
        for (number, bounds) in self.manifest.iter().flat_map(|manifest| &manifest.tables) {
            if bounds.largest < scan.keys.start || bounds.smallest >= scan.keys.end {
                continue;
            }
            let table = match self.tables.entry(*number) {
                Entry::Occupied(entry) => entry.into_mut(),
                Entry::Vacant(entry) => entry.insert(Table::open(self.path.join(format!("{number:06}.sst")))?),
            };
            scan.add_deletions(&table.deletions);
            candidates.push((&bounds.smallest, *number));
        }

        let start = &scan.keys.start;
        Ok(candidates.into_iter().map(|(smallest, number)| (smallest.max(start).clone(), number)).collect())
    }

    /// Visits the keys of the tables before `end` in order. Reads one table at a time, since blocks can be very large.
    fn merge_tables(
        &self,
        candidates: Vec<(Vec<u8>, u64)>,
        end: &[u8],
        mut visit: impl FnMut(&[u8], Bytes) -> ControlFlow<()>,
    ) -> Result<ControlFlow<()>> {
        let mut candidates: BinaryHeap<_> = candidates.into_iter().map(Reverse).collect();
        while let Some(Reverse((start, number))) = candidates.pop() {
            let next_start = candidates.peek().map(|Reverse((start, _))| &start[..]);
            let stop = self.tables[&number].scan(&start, |key, value| {
                Ok(if key >= end {
                    ControlFlow::Break(Stop::TopicEnded)
                } else if next_start.is_some_and(|next_start| key > next_start) {
                    ControlFlow::Break(Stop::Paused(key.to_vec()))
                } else {
                    visit(key, value).map_break(|()| Stop::BatchEnded)
                })
            })?;

            match stop {
                Some(Stop::BatchEnded) => return Ok(ControlFlow::Break(())),
                Some(Stop::Paused(key)) => candidates.push(Reverse((key, number))),
                Some(Stop::TopicEnded) | None => {}
            }
        }
        Ok(ControlFlow::Continue(()))
    }
}
