//! The storage interface of the state machine, implemented by redb and, for tests, in memory.
//!
//! Bucket `key` holds history: one record per [`Position`], in revision order. Records are immutable and deleted only
//! by compaction. Their encoding is that of the values in etcd's `key` bucket. All other buckets are small.

use bytes::Bytes;

mod mem;
mod suite;

pub use mem::{MemRecords, MemTables};
pub use suite::suite;

use crate::ids::{LogIndex, Position, Term};

/// The small buckets. Names and contents are etcd's.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Bucket {
    Meta,
    Lease,
    Alarm,
    Auth,
    AuthUsers,
    AuthRoles,
    Cluster,
    Members,
    MembersRemoved,
}

impl Bucket {
    /// All small buckets, in the order of their names on disk.
    pub const ALL: [Bucket; 9] = [
        Bucket::Alarm,
        Bucket::Auth,
        Bucket::AuthRoles,
        Bucket::AuthUsers,
        Bucket::Cluster,
        Bucket::Lease,
        Bucket::Members,
        Bucket::MembersRemoved,
        Bucket::Meta,
    ];

    /// The bucket's name in an etcd database.
    pub const fn name(self) -> &'static str {
        match self {
            Bucket::Meta => "meta",
            Bucket::Lease => "lease",
            Bucket::Alarm => "alarm",
            Bucket::Auth => "auth",
            Bucket::AuthUsers => "authUsers",
            Bucket::AuthRoles => "authRoles",
            Bucket::Cluster => "cluster",
            Bucket::Members => "members",
            Bucket::MembersRemoved => "members_removed",
        }
    }
}

/// One operation of a [`Change`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TableOp {
    /// Adds a record to history. Positions are strictly increasing.
    PutRecord {
        at: Position,
        tombstone: bool,
        record: Bytes,
    },
    /// Deletes a record that compaction made obsolete.
    DropRecord {
        at: Position,
        tombstone: bool,
    },
    Put {
        bucket: Bucket,
        key: Bytes,
        value: Bytes,
    },
    Delete {
        bucket: Bucket,
        key: Bytes,
    },
}

/// All changes of one command. They become durable atomically, together with the log position of the command.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Change {
    /// The log entry of the command; `None` for maintenance (a compaction step), which does not advance the log
    /// position.
    pub applied: Option<(LogIndex, Term)>,
    /// The operations, in order.
    pub ops: Vec<TableOp>,
}

/// The tables are corrupt or can no longer be written. The member must stop.
#[derive(Debug, Clone, thiserror::Error)]
pub enum TableFault {
    /// Data on disk is corrupt.
    #[error("{place}: {what}")]
    Damaged {
        /// File and location in it.
        place: String,
        /// What is invalid.
        what: String,
    },
    /// An I/O error.
    #[error("{place}: {what}")]
    Io {
        /// File name.
        place: String,
        /// The message of the operating system.
        what: String,
    },
}

/// A read snapshot of history. A clone sees everything written before it was made, and stays readable during later
/// writes.
pub trait Records: Clone + Send + Sync + 'static {
    /// Returns the record at exactly this position (not a tombstone).
    ///
    /// # Errors
    /// [`TableFault`] if its checksum does not match or the disk fails.
    fn record(&self, at: Position) -> Result<Option<Bytes>, TableFault>;

    /// Visits records, including tombstones, in order from `from` (inclusive) to `to` (exclusive), until `visit`
    /// returns `false`.
    ///
    /// # Errors
    /// As for [`Records::record`].
    fn scan(
        &self,
        from: Position,
        to: Position,
        visit: &mut dyn FnMut(Position, bool, &Bytes) -> bool,
    ) -> Result<(), TableFault>;

    /// Visits all records in two parts, possibly on two threads: the older and the newer ones, each in order.
    ///
    /// # Errors
    /// As for [`Records::record`].
    fn scan_halves(&self, older: &mut VisitRecord<'_>, _newer: &mut VisitRecord<'_>) -> Result<(), TableFault> {
        self.scan_all(older)
    }

    /// Visits all records in order.
    ///
    /// # Errors
    /// As for [`Records::record`].
    fn scan_all(&self, visit: &mut VisitRecord<'_>) -> Result<(), TableFault> {
        self.scan(Position::default(), Position { main: i64::MAX, sub: u32::MAX }, &mut |at, tombstone, record| {
            visit(at, tombstone, record);
            true
        })
    }
}

/// Receives the position of a record, whether it is a tombstone, and its bytes.
pub type VisitRecord<'a> = dyn FnMut(Position, bool, &[u8]) + Send + 'a;

/// The durable tables of one member.
pub trait Tables: Send + Sync + 'static {
    /// Reads history concurrently with writes.
    type Records: Records;

    /// Returns a snapshot of history with all changes staged so far.
    fn records(&self) -> Self::Records;

    /// Stages a change atomically. It is visible in snapshots created afterwards, and becomes durable later; until then
    /// it can be recovered from the log.
    ///
    /// # Errors
    /// [`TableFault`] if the tables can no longer be written.
    fn stage(&mut self, change: Change) -> Result<(), TableFault>;

    /// Visits the rows of a small bucket in key order. Used at startup.
    ///
    /// # Errors
    /// [`TableFault`] if the bucket is corrupt.
    fn load(&self, bucket: Bucket, visit: &mut dyn FnMut(&[u8], &[u8])) -> Result<(), TableFault>;

    /// Position of the last applied entry in the tables, including staged changes. At startup, only durable changes
    /// exist.
    fn applied(&self) -> (LogIndex, Term);
}
