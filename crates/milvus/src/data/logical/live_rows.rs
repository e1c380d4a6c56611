//! Determines which rows of a segment are still live after its deletes.
//!
//! A delete applies to rows with the same primary key and an older timestamp. A row with the same timestamp stays live,
//! because an upsert writes a delete and a row at the same time. Filtering by primary key alone would lose rows that
//! were written again after a delete.

use std::collections::BTreeMap;

use crate::Error;
use crate::data::binlog::{Log, Values};
use crate::data::salvage::{PrimaryKey, Rows, delete};

/// The latest delete of each primary key in a segment's delta logs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Deletes {
    newest: BTreeMap<PrimaryKey, u64>,
}

impl Deletes {
    /// Adds one delete.
    pub fn add(&mut self, key: PrimaryKey, at: u64) {
        let newest = self.newest.entry(key).or_insert(at);
        *newest = at.max(*newest);
    }

    /// Adds all deletes of a delta log.
    ///
    /// # Errors
    /// The log is invalid or has an unsupported format. Some deletes may have been added.
    pub fn add_log(&mut self, bytes: &[u8]) -> Result<(), Error> {
        let Values::Texts(lines) = Log::read(bytes)?.values()? else {
            return Err(Error::binlog("the file is not a delta log"));
        };
        for line in &lines {
            let (key, at) = delete(line).ok_or(Error::binlog("an entry of the delta log has an unknown format"))?;
            self.add(key, at);
        }
        Ok(())
    }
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
}

impl LiveRows {
    /// Total number of rows, including deleted ones.
    pub fn all(&self) -> u64 {
        self.logs.iter().sum()
    }

    /// Adds the rows of the next log, given their primary keys and timestamps.
    ///
    /// # Errors
    /// Keys and timestamps differ in number or have unexpected types. No rows were added.
    pub fn add_log(&mut self, deletes: &Deletes, keys: Values, times: &Values) -> Result<(), Error> {
        let Values::Numbers(times) = times else { return Err(Error::binlog("the timestamps are not numbers")) };
        if keys.len() != times.len() {
            return Err(Error::binlog("the numbers of primary keys and timestamps differ"));
        }
        let keys =
            PrimaryKey::from_values(keys).ok_or(Error::binlog("the primary keys are neither numbers nor strings"))?;
        for (place, (key, at)) in (self.all()..).zip(keys.into_iter().zip(times)) {
            let deleted = deletes.newest.get(&key);
            if deleted.is_none_or(|deleted| *deleted <= *at as u64) {
                self.rows.add(place);
                self.alive += 1;
                self.again += u64::from(deleted.is_some());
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

    #[test]
    fn a_row_that_was_written_again_is_alive() {
        let mut deletes = Deletes::default();
        for (key, at) in [(1, 20), (1, 10), (2, 20), (9, 99)] {
            deletes.add(PrimaryKey::Number(key), at);
        }
        let mut living = LiveRows::default();
        // Deleted; written again after its delete; upserted at the same timestamp; never deleted.
        living.add_log(&deletes, numbers(&[1, 1, 2, 3]), &numbers(&[19, 21, 20, 5])).unwrap();
        living.add_log(&deletes, numbers(&[2]), &numbers(&[1])).unwrap();
        assert_eq!((living.all(), living.alive, living.again, &living.logs[..]), (5, 3, 2, &[4, 1][..]));
        assert_eq!((0..5).map(|place| living.rows.has(place)).collect::<Vec<_>>(), [false, true, true, true, false]);
        let texts = Values::Texts(vec![b"a".to_vec()]);
        assert!(living.add_log(&deletes, texts, &numbers(&[1, 2])).is_err());
        assert_eq!(living.all(), 5, "what could not be added was added");
    }
}
