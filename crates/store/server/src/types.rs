//! Types that all folders use.

pub(crate) mod batch_queue;

use eyrie_disk::tables::RedbTables;
use eyrie_state::{ClusterId, MemberId, State};

/// The state machine over its durable tables.
pub(crate) type DurableState = State<RedbTables>;

/// Who this member is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Identity {
    pub cluster: ClusterId,
    pub member: MemberId,
}
