//! Follows one `.log` file, and remembers where the messages of each topic are.

use std::collections::HashMap;
use std::ops::{ControlFlow, Range};
use std::path::Path;

use super::parse_key;
use super::rocksdb::Deletion;
use super::rocksdb::log::LogReader;
use super::rocksdb::write_batch::WriteBatch;
use super::scan::Scan;
use crate::{Error, Result};

/// A log and its index. RocksDB starts a new log after 64 MB, which bounds the index to about 16 MB.
pub(super) struct IndexedLog {
    pub(super) log: LogReader,
    /// Everything before it is indexed.
    offset: u64,
    /// The sequence numbers of its changes, if it has any.
    pub(super) sequences: Option<Range<u64>>,
    pub(super) topics: HashMap<String, TopicIndex>,
    pub(super) deletions: Vec<Deletion>,
}

pub(super) struct TopicIndex {
    pub(super) first_id: i64,
    /// The topic's last ID in each record that has one, and the record's offset.
    records: Vec<(i64, u64)>,
}

impl IndexedLog {
    pub(super) fn open(path: &Path) -> Result<Self> {
        let log = LogReader::open(path)?;
        Ok(Self { log, offset: 0, sequences: None, topics: HashMap::new(), deletions: Vec::new() })
    }

    /// Indexes the records that were appended.
    pub(super) fn follow(&mut self) -> Result<()> {
        while let Some((batch, end)) = read_batch(&mut self.log, self.offset)? {
            let sequences = self.sequences.get_or_insert(batch.sequence..batch.sequence);
            if batch.sequence > sequences.end {
                return Err(self.missing_changes());
            }
            sequences.end = batch.next_sequence;

            for (topic, id) in batch.puts.iter().filter_map(|(key, _)| parse_key(key)) {
                self.index(topic, id)?;
            }
            self.deletions.extend(batch.deletions);
            self.offset = end;
        }
        Ok(())
    }

    /// Offers the topic's messages to `scan`, until it breaks.
    pub(super) fn scan(&mut self, scan: &mut Scan) -> Result<ControlFlow<()>> {
        let Some(index) = self.topics.get(&scan.topic) else { return Ok(ControlFlow::Continue(())) };
        let first = index.records.partition_point(|(last_id, _)| *last_id < scan.next_id);

        for (_, offset) in &index.records[first..] {
            let (batch, _) = read_batch(&mut self.log, *offset)?.ok_or_else(|| {
                Error::damaged(format!("{} has lost its record at byte {offset}", self.log.path().display()))
            })?;
            for (key, value) in batch.puts {
                if scan.offer(&key, value).is_break() {
                    return Ok(ControlFlow::Break(()));
                }
            }
        }
        Ok(ControlFlow::Continue(()))
    }

    pub(super) fn missing_changes(&self) -> Error {
        Error::damaged(format!("changes are missing in or before {}", self.log.path().display()))
    }

    fn index(&mut self, topic: &str, id: i64) -> Result<()> {
        let Some(index) = self.topics.get_mut(topic) else {
            self.topics.insert(topic.to_owned(), TopicIndex { first_id: id, records: vec![(id, self.offset)] });
            return Ok(());
        };

        match index.records.last_mut() {
            Some((last_id, _)) if *last_id >= id => {
                let path = self.log.path().display();
                return Err(Error::damaged(format!("the IDs of the topic {topic} do not increase in {path}")));
            }
            Some((last_id, offset)) if *offset == self.offset => *last_id = id,
            _ => index.records.push((id, self.offset)),
        }
        Ok(())
    }
}

/// Reads the batch at `offset`, and returns it with the offset of the next.
fn read_batch(log: &mut LogReader, offset: u64) -> Result<Option<(WriteBatch, u64)>> {
    let Some(record) = log.read(offset)? else { return Ok(None) };
    let batch = WriteBatch::decode(record.content).map_err(|error| error.within(log.path().display()))?;
    Ok(Some((batch, record.end)))
}
