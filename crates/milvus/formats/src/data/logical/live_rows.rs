//! Determines which rows of a segment are still live after its deletes.
//!
//! [`removes_row`] decides for each row. Filtering by primary key alone would lose rows that were written again after a
//! delete.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use super::meta::{CollectionBackup, SegmentBackup};
use crate::Error;
use crate::data::binlog::{self, Descriptor, EventKind, Physical, Values};
use crate::data::delete_rule::removes_row;
use crate::data::salvage::{PrimaryKey, Rows, format_delete, read_deletes};
use crate::data::wal::columns::STRING;
use crate::ids::HybridTs;
use crate::limits::DELETES_PER_LOG;

/// The latest delete of each primary key in some delta logs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Deletes {
    newest: BTreeMap<PrimaryKey, u64>,
}

/// The live rows of one segment, by position in its logs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LiveRows {
    /// The positions of live rows.
    pub rows: Rows,
    /// Number of live rows.
    pub alive: u64,
    /// Number of live rows whose primary key was deleted before they were written.
    pub again: u64,
    /// Total number of rows in each log.
    pub logs: Vec<u64>,
    /// The deletes that have removed a row.
    pub applied: Deletes,
    /// Rows with an earlier timestamp are not live.
    pub expired_before: u64,
}

/// The least and the most rows that a collection has after its deletes, as far as its metadata tells.
pub fn bound_live_rows(collection: &CollectionBackup) -> RangeInclusive<u64> {
    let rows = collection.rows().unsigned_abs();
    let logs = collection.segments().flat_map(|segment| &segment.deltalogs).flat_map(|field| &field.binlogs);
    // Some backups do not count the entries of a log.
    let deletes = logs.map(|log| if log.entries_num > 0 { log.entries_num.unsigned_abs() } else { rows });
    deletes.fold(rows, u64::saturating_sub)..=rows
}

impl SegmentBackup {
    /// The timestamps that Milvus gives its rows, from the stored ones. Imported rows count as written at their commit,
    /// so an earlier delete does not remove them.
    #[must_use]
    pub fn apply_commit_time(&self, mut times: Values) -> Values {
        if let Values::Numbers(times) = &mut times {
            for time in times.iter_mut().filter(|time| time.cast_unsigned() < self.commit_timestamp) {
                *time = self.commit_timestamp.cast_signed();
            }
        }
        times
    }
}

impl Deletes {
    /// Adds one delete.
    pub fn add(&mut self, key: PrimaryKey, at: u64) {
        let newest = self.newest.entry(key).or_insert(at);
        *newest = at.max(*newest);
    }

    /// Adds the deletes of a delta log, without those after the timestamp `until`.
    ///
    /// # Errors
    /// The log is invalid or has an unsupported format. Some deletes may have been added.
    pub fn add_log(&mut self, bytes: &[u8], until: Option<u64>) -> Result<(), Error> {
        for entry in read_deletes(bytes)? {
            let (key, at) = entry.ok_or(Error::binlog("an entry of the delta log has an unknown format"))?;
            if until.is_none_or(|until| at <= until) {
                self.add(key, at);
            }
        }
        Ok(())
    }

    /// Number of deleted primary keys.
    pub fn count(&self) -> u64 {
        self.newest.len() as u64
    }

    /// Encodes the deletes as delta logs of a segment, one log at a time.
    pub fn encode(&self, segment: &SegmentBackup) -> impl Iterator<Item = Result<Vec<u8>, Error>> {
        let descriptor = Descriptor {
            collection: segment.collection_id,
            partition: segment.partition_id,
            segment: segment.segment_id,
            field: -1,
            from: self.newest.values().copied().min().unwrap_or_default(),
            to: self.newest.values().copied().max().unwrap_or_default(),
            data_type: STRING,
        };

        let mut entries = self.newest.iter().map(|(key, at)| format_delete(key, *at));
        std::iter::from_fn(move || {
            let lines = Values::Texts(entries.by_ref().take(DELETES_PER_LOG).collect());
            (!lines.is_empty()).then(|| binlog::log(&descriptor, EventKind::Delete, Physical::Text, &lines))
        })
    }
}

impl LiveRows {
    /// Total number of rows, including deleted ones.
    pub fn all(&self) -> u64 {
        self.logs.iter().sum()
    }

    /// Makes the rows at these positions count as not live.
    pub fn leave_out(&mut self, unwanted: &Rows) {
        let earlier = std::mem::take(&mut self.rows);
        let count = self.all();
        self.alive = 0;
        for position in (0..count).filter(|position| earlier.has(*position) && !unwanted.has(*position)) {
            self.rows.add(position);
            self.alive += 1;
        }
    }

    /// Adds the rows of the next log, given their primary keys and timestamps. Rows after `until` are not live.
    ///
    /// # Errors
    /// Keys and timestamps differ in number or have unexpected types. No rows were added.
    pub fn add_log(
        &mut self,
        deletes: &[&Deletes],
        until: Option<u64>,
        keys: Values,
        times: &Values,
    ) -> Result<(), Error> {
        self.add_log_and_visit(deletes, until, (keys, times), |_, _| {})
    }

    /// Like [`Self::add_log`], and shows the key and the timestamp of each live row.
    ///
    /// # Errors
    /// As [`Self::add_log`].
    pub fn add_log_and_visit(
        &mut self,
        deletes: &[&Deletes],
        until: Option<u64>,
        (keys, times): (Values, &Values),
        mut visit_live: impl FnMut(&PrimaryKey, u64),
    ) -> Result<(), Error> {
        let Values::Numbers(times) = times else { return Err(Error::binlog("the timestamps are not numbers")) };
        if keys.len() != times.len() {
            return Err(Error::binlog("the numbers of primary keys and timestamps differ"));
        }
        let keys =
            PrimaryKey::from_values(keys).ok_or(Error::binlog("the primary keys are neither numbers nor strings"))?;

        for (position, (key, at)) in (self.all()..).zip(keys.into_iter().zip(times)) {
            let written_at = at.cast_unsigned();
            match deletes.iter().filter_map(|deletes| deletes.newest.get(&key)).max() {
                _ if written_at < self.expired_before || until.is_some_and(|until| written_at > until) => {}
                Some(deleted_at) if removes_row(HybridTs(*deleted_at), HybridTs(written_at)) => {
                    self.applied.add(key, *deleted_at)
                }
                deleted_at => {
                    visit_live(&key, written_at);
                    self.rows.add(position);
                    self.alive += 1;
                    self.again += u64::from(deleted_at.is_some());
                }
            }
        }
        self.logs.push(times.len() as u64);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn numbers(values: &[i64]) -> Values {
        Values::Numbers(values.to_vec())
    }

    fn deletes(entries: &[(i64, u64)]) -> Deletes {
        let mut deletes = Deletes::default();
        for (key, at) in entries {
            deletes.add(PrimaryKey::Number(*key), *at);
        }
        deletes
    }

    #[test]
    fn a_row_that_was_written_again_is_alive() {
        let all = [&deletes(&[(1, 10), (2, 20), (9, 99)]), &deletes(&[(1, 20), (1, 5)])];
        let mut living = LiveRows::default();

        // Deleted; written again after its delete; upserted at the same timestamp; never deleted.
        living.add_log(&all, None, numbers(&[1, 1, 2, 3]), &numbers(&[19, 21, 20, 5])).unwrap();
        living.add_log(&all, None, numbers(&[2]), &numbers(&[1])).unwrap();

        assert_eq!((living.all(), living.alive, living.again, &living.logs[..]), (5, 3, 2, &[4, 1][..]));
        assert_eq!((0..5).map(|place| living.rows.has(place)).collect::<Vec<_>>(), [false, true, true, true, false]);
        assert_eq!(living.applied, deletes(&[(1, 20), (2, 20)]));
        let texts = Values::Texts(vec![b"a".to_vec()]);
        assert!(living.add_log(&all, None, texts, &numbers(&[1, 2])).is_err());
        assert_eq!(living.all(), 5, "what could not be added was added");
    }

    #[test]
    fn only_a_delete_after_its_commit_removes_an_imported_row() {
        let segment = SegmentBackup { commit_timestamp: 30, ..SegmentBackup::default() };
        let times = segment.apply_commit_time(numbers(&[10, 10]));

        let mut living = LiveRows::default();
        living.add_log(&[&deletes(&[(1, 20), (2, 40)])], None, numbers(&[1, 2]), &times).unwrap();

        assert_eq!([0, 1].map(|place| living.rows.has(place)), [true, false]);
        assert_eq!(SegmentBackup::default().apply_commit_time(numbers(&[10])), numbers(&[10]));
    }

    #[test]
    fn rows_and_deletes_after_the_time_limit_do_not_count() {
        let mut limited = Deletes::default();
        for log in deletes(&[(1, 20), (2, 21)]).encode(&SegmentBackup::default()) {
            limited.add_log(&log.unwrap(), Some(20)).unwrap();
        }

        let mut living = LiveRows::default();
        living.add_log(&[&limited], Some(20), numbers(&[1, 2, 3, 4]), &numbers(&[5, 5, 20, 21])).unwrap();

        assert_eq!((0..4).map(|place| living.rows.has(place)).collect::<Vec<_>>(), [false, true, true, false]);
    }

    #[test]
    fn encoded_deletes_keep_keys_with_quotes_and_the_largest_numbers() {
        let mut written = deletes(&[(i64::MAX, u64::MAX), (i64::MIN, 1)]);
        written.add(PrimaryKey::Text("a\"b\\\n,é".as_bytes().into()), 7);

        let mut read = Deletes::default();
        for log in written.encode(&SegmentBackup::default()) {
            read.add_log(&log.unwrap(), None).unwrap();
        }
        assert_eq!(read, written);
    }
}
