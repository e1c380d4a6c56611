//! Implements [`Source`] for the tables, so that a snapshot file can be exported from them.

use std::ops::Bound;

use eyrie_state::record::POSITION_KEY_LEN;
use eyrie_state::{Bucket, LogIndex, Position, Records, TableFault, Term};

use super::store::POSITION_MAX;
use super::view::Snapshot;
use crate::bbolt::Extent;
use crate::snapshot::Source;

/// A tombstone's key is one byte longer than a record's.
const KEY_LEN_MAX: usize = POSITION_KEY_LEN + 1;

impl Source for Snapshot {
    fn history_extent(&self) -> Result<Extent, TableFault> {
        let header = self.base.header();
        let mut extent = Extent {
            records: header.records,
            // The stored size excludes tombstone marks but includes all buckets; an overestimate is allowed.
            bytes: header.bytes + header.records * KEY_LEN_MAX as u64,
            key_len_max: KEY_LEN_MAX,
        };
        for (buffer, mark) in self.oldest_first() {
            for staged in buffer.records(Bound::Unbounded, POSITION_MAX, mark, usize::MAX) {
                extent.records += 1;
                extent.bytes += (KEY_LEN_MAX + staged.record.len()) as u64;
            }
        }
        Ok(extent)
    }

    fn history(&self, visit: &mut dyn FnMut(Position, bool, &[u8]) -> bool) -> Result<(), TableFault> {
        self.scan(Position::default(), POSITION_MAX, &mut |at, tombstone, record| visit(at, tombstone, record))
    }

    fn small(&self, bucket: Bucket, visit: &mut dyn FnMut(&[u8], &[u8])) -> Result<(), TableFault> {
        self.bucket(bucket, visit)
    }

    fn applied(&self) -> (LogIndex, Term) {
        Snapshot::applied(self)
    }
}
