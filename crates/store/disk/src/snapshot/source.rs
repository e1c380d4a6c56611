//! The input of an export.

use eyrie_state::{Bucket, LogIndex, Position, TableFault, Term};

use crate::bbolt::Extent;

/// A consistent snapshot of all buckets. Later writes aren't visible.
pub trait Source {
    /// Number and total size of the records of bucket `key`, as etcd stores them (position key and record). May be too
    /// large, but never too small. Must be cheap compared to reading the records.
    ///
    /// # Errors
    /// [`TableFault`] if the tables are corrupt.
    fn history_extent(&self) -> Result<Extent, TableFault>;

    /// Visits all records in order, until `visit` returns `false`.
    ///
    /// # Errors
    /// [`TableFault`] if the tables are corrupt.
    fn history(&self, visit: &mut dyn FnMut(Position, bool, &[u8]) -> bool) -> Result<(), TableFault>;

    /// Visits the pairs of a small bucket in key order.
    ///
    /// # Errors
    /// [`TableFault`] if the tables are corrupt.
    fn small(&self, bucket: Bucket, visit: &mut dyn FnMut(&[u8], &[u8])) -> Result<(), TableFault>;

    /// Position of the last log entry that the snapshot contains.
    fn applied(&self) -> (LogIndex, Term);
}
