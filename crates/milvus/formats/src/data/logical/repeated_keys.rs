//! Rows that share a primary key. A query returns the newest, but some imports give all rows the same time.
//!
//! A delete at the time of the newest row removes the older ones, as that of an upsert does. Each partition keeps its own
//! newest row, because a query of one partition returns that.

use std::collections::BTreeMap;

use super::meta::{FieldLogs, Log, SegmentBackup};
use super::{Deletes, Grouping, layout};
use crate::Error;
use crate::data::salvage::PrimaryKey;
use crate::ids::LogId;
use crate::limits::DELETES_PER_LOG;

/// The live rows of some keys.
#[derive(Debug, Default)]
pub struct RepeatedKeys {
    /// The time and the segment of each row, by its key and its partition.
    rows: BTreeMap<PrimaryKey, BTreeMap<i64, Vec<(u64, i64)>>>,
}

impl RepeatedKeys {
    /// Adds a live row.
    pub fn add(&mut self, segment: &SegmentBackup, key: &PrimaryKey, time: u64) {
        let partitions = self.rows.entry(key.clone()).or_default();
        partitions.entry(segment.partition_id).or_default().push((time, segment.segment_id));
    }

    /// The number of keys that several partitions have.
    pub fn count_in_several_partitions(&self) -> u64 {
        self.rows.values().filter(|partitions| partitions.len() > 1).count() as u64
    }

    /// The deletes that remove the older rows, by segment, and the number of those rows.
    pub fn delete_older(&self) -> (BTreeMap<i64, Deletes>, u64) {
        let mut deletes: BTreeMap<i64, Deletes> = BTreeMap::new();
        let mut count = 0;
        for (key, rows) in self.rows.iter().flat_map(|(key, all)| all.values().map(move |rows| (key, rows))) {
            let newest = rows.iter().map(|(time, _)| *time).max().unwrap_or_default();
            for (_, segment) in rows.iter().filter(|(time, _)| *time < newest) {
                deletes.entry(*segment).or_default().add(key.clone(), newest);
                count += 1;
            }
        }
        (deletes, count)
    }
}

impl SegmentBackup {
    /// Gives the segment further delta logs. Returns the path and the content of each.
    ///
    /// # Errors
    /// The deletes cannot be encoded.
    pub fn add_deletes(&mut self, deletes: &Deletes) -> Result<Vec<(String, Vec<u8>)>, Error> {
        let last_id = self.deltalogs.iter().flat_map(|field| &field.binlogs).map(|log| log.log_id).max();
        let counts = (0..deletes.count()).step_by(DELETES_PER_LOG).map(|done| deletes.count() - done);

        let mut files = Vec::new();
        let mut binlogs = Vec::new();
        for ((bytes, left), log_id) in deletes.encode(self).zip(counts).zip(last_id.unwrap_or(0) + 1..) {
            let (bytes, log_path) = (bytes?, layout::delta_log(self, Grouping::Groups, LogId(log_id)));
            let entries_num = left.min(DELETES_PER_LOG as u64).cast_signed();
            let log_size = bytes.len() as i64;
            binlogs.push(Log { log_id, log_path: log_path.clone(), log_size, entries_num, ..Log::default() });
            files.push((log_path, bytes));
        }
        self.deltalogs.push(FieldLogs { field_id: 0, binlogs });
        Ok(files)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::data::binlog::Values;
    use crate::data::logical::LiveRows;

    #[test]
    fn each_partition_keeps_the_newest_row_of_a_key() {
        let [mut first, second, other] = [(1, 10), (1, 11), (2, 12)].map(|(partition_id, segment_id)| SegmentBackup {
            partition_id,
            segment_id,
            ..SegmentBackup::default()
        });
        let mut repeated = RepeatedKeys::default();
        for (segment, key, time) in [(&first, 7, 1), (&first, 8, 2), (&first, 8, 3), (&second, 7, 4), (&other, 8, 9)] {
            repeated.add(segment, &PrimaryKey::Number(key), time);
        }

        let (deletes, count) = repeated.delete_older();
        assert_eq!((Vec::from_iter(deletes.keys()), count, repeated.count_in_several_partitions()), (vec![&10], 2, 1));

        let files = first.add_deletes(&deletes[&10]).unwrap();
        assert_eq!(layout::delta_logs(&first, Grouping::Groups), [files[0].0.clone()]);
        let mut read = Deletes::default();
        read.add_log(&files[0].1, None).unwrap();
        let mut live = LiveRows::default();
        live.add_log(&[&read], None, Values::Numbers(vec![7, 8, 8]), &Values::Numbers(vec![1, 2, 3])).unwrap();
        assert_eq!([0, 1, 2].map(|row| live.rows.has(row)), [false, false, true]);
    }
}
