//! Decides which rows a delete removes: the older rows with its primary key, in the partitions that it reaches.
//!
//! Restores, row counts, salvage, undo and the comparison with a running Milvus keep their rows in different structures, and
//! all ask these functions. The time of an imported row is that of its commit, where that is known: see
//! [`SegmentBackup::apply_commit_time`](crate::logical::meta::SegmentBackup::apply_commit_time).

use super::logical::meta::ALL_PARTITIONS;
use crate::ids::{HybridTs, PartitionId};

/// Whether a delete removes a row with the same primary key, in a partition that the delete reaches.
///
/// A row with the timestamp of the delete stays live, because an upsert writes a delete and a row at the same time.
pub fn removes_row(deleted_at: HybridTs, written_at: HybridTs) -> bool {
    deleted_at > written_at
}

/// Whether the deletes that are stored in a segment of `of_deletes` reach the rows of the partition `of_rows`.
pub fn segment_reaches(of_deletes: PartitionId, of_rows: PartitionId) -> bool {
    of_deletes.0 == ALL_PARTITIONS || of_deletes == of_rows
}

/// Whether a delete message that names the partition `of_delete` reaches the rows of the partition `of_rows`. A message
/// without a positive ID names no partition, and reaches all.
pub fn message_reaches(of_delete: PartitionId, of_rows: PartitionId) -> bool {
    of_delete.0 <= 0 || of_delete == of_rows
}
