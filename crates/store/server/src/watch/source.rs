//! The store's interface for watching: history and the current state.

use bytes::Bytes;
use eyrie_api::pb;
use eyrie_state::{KeyRange, KeyValue, Range, RangePlan, Records, Revision, TableFault};
use tonic::Status;

use crate::watch::limits::LOOKUPS_PER_LOCK_MAX;

/// The store at one point in time.
#[derive(Debug)]
pub struct View<R> {
    pub revision: Revision,
    /// History before this revision is compacted; 0 if there was no compaction.
    pub compacted: Revision,
    /// Reads history up to `revision`, and stays valid.
    pub records: R,
}

/// A store that can be watched.
pub trait Source: Clone + Send + Sync + Unpin + 'static {
    /// The history reader.
    type Records: Records;

    /// A view of the current state, which includes everything published.
    fn view(&self) -> View<Self::Records>;

    /// The current revision.
    fn revision(&self) -> Revision;

    /// For each key and revision, the pair just before that revision; `None` if it did not exist or is compacted.
    ///
    /// # Errors
    /// [`TableFault`] when a record is corrupt.
    fn before(&self, wanted: &[(Bytes, Revision)]) -> Result<Vec<Option<KeyValue>>, TableFault>;

    /// Checks that the stream's user may watch these keys now.
    ///
    /// # Errors
    /// The error for the client.
    fn permit(&self, keys: &KeyRange) -> Result<(), Status>;

    /// The response header for this revision.
    fn header(&self, revision: Revision) -> pb::ResponseHeader;
}

/// Looks up the pairs before these changes: finds a few at a time under the state's lock, and reads them without it.
pub(crate) fn before<R: Records>(
    wanted: &[(Bytes, Revision)],
    plan: impl Fn(&[Range]) -> Vec<Option<RangePlan<R>>>,
) -> Result<Vec<Option<KeyValue>>, TableFault> {
    let mut found = Vec::with_capacity(wanted.len());
    for some in wanted.chunks(LOOKUPS_PER_LOCK_MAX) {
        let ranges: Vec<_> = some.iter().map(|(key, revision)| one_before(key, *revision)).collect();
        for plan in plan(&ranges) {
            found.push(match plan {
                Some(plan) => plan.run()?.kvs.pop(),
                None => None,
            });
        }
    }
    Ok(found)
}

fn one_before(key: &Bytes, revision: Revision) -> Range {
    Range { revision: Some(Revision(revision.0 - 1)), ..Range::one(key.clone()) }
}
