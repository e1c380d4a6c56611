//! Reads a large range in parts, at one revision.

use eyrie_api::{mvccpb, pb};
use eyrie_state::{AuthRevision, KeyRange, Range, RequestError, Revision};

use crate::convert;
use crate::errors::ServeError;
use crate::limits::{RANGE_PART_BYTES, RANGE_PART_KEYS};
use crate::node::RevisionPin;
use crate::store::Store;
use crate::types::DurableState;

/// A range that is read in parts. Memory and the time under the state's lock do not depend on its size.
///
/// Compaction keeps the revision for a limited time; after that, reading can fail with [`RequestError::Compacted`].
pub(crate) struct RangeParts {
    store: Store,
    revision: Revision,
    pin: RevisionPin,
    keys_only: bool,
    count_only: bool,
    /// The keys that are not visited yet.
    rest: Option<KeyRange>,
    /// Pairs that may still be returned; further ones are only counted.
    pairs_left: usize,
    /// Pairs that are read but not returned yet, because they may belong to the last part.
    kvs: Vec<mvccpb::KeyValue>,
    count: i64,
    more: bool,
    /// The store's revision at the beginning, for the header.
    store_revision: Revision,
    /// The revision of users and roles for which the caller's permission was checked.
    auth_revision: Option<AuthRevision>,
    ended: bool,
}

/// The result of a [`RangeParts::step`].
pub(crate) enum RangeStep {
    /// There is no part yet: call it again.
    Pending,
    /// The next part. Only the last one has a header, the count, and whether there are more pairs than the limit.
    Part(pb::RangeResponse),
    /// There are no more parts.
    End,
}

impl Store {
    /// Begins to read a range in parts. Ignores order and filters.
    ///
    /// # Errors
    /// The caller has no permission, or the revision cannot be read.
    pub(crate) fn range_parts(&self, range: Range) -> Result<RangeParts, ServeError> {
        self.shared.metrics.mvcc.ranges.inc();
        let (revision, pin, store_revision, auth_revision) = self.read(|state| {
            self.permit_read(state, &range.keys)?;
            let revision = state.readable(range.revision)?;
            let auth_revision = state.auth().enabled().then(|| state.auth().revision());
            let pin = self.shared.pinned_revisions.pin(revision);
            Ok::<_, ServeError>((revision, pin, state.revision(), auth_revision))
        })?;
        let pairs_left = match range.limit {
            _ if range.count_only => 0,
            0 => usize::MAX,
            limit => limit,
        };
        Ok(RangeParts {
            store: self.clone(),
            revision,
            pin,
            keys_only: range.keys_only,
            count_only: range.count_only,
            rest: Some(range.keys),
            pairs_left,
            kvs: Vec::new(),
            count: 0,
            more: false,
            store_revision,
            auth_revision,
            ended: false,
        })
    }
}

impl RangeParts {
    /// Reads or counts some keys.
    ///
    /// # Errors
    /// The revision was compacted, the tables are corrupt, or users or roles have changed; the latter is returned only
    /// after the last part, as in etcd.
    pub(crate) fn step(&mut self) -> Result<RangeStep, ServeError> {
        let Some(keys) = self.rest.take() else { return self.end() };
        if self.pairs_left == 0 {
            let (count, rest) =
                self.at_revision(|state, revision| state.count_part(&keys, revision, RANGE_PART_KEYS))?;
            self.count += count;
            self.more |= count > 0 && !self.count_only;
            self.rest = rest;
            return Ok(RangeStep::Pending);
        }
        let plan = self.at_revision(|state, revision| state.plan_part(keys, revision, RANGE_PART_KEYS))?;
        let part = plan.run(self.pairs_left, RANGE_PART_BYTES, self.keys_only);
        let part = part.inspect_err(|fault| self.store.report_corruption(fault))?;
        self.count += i64::try_from(part.kvs.len()).unwrap_or(i64::MAX);
        self.pairs_left -= part.kvs.len();
        self.kvs = part.kvs.into_iter().map(convert::key_value).collect();
        self.rest = part.rest;
        if self.kvs.is_empty() || self.rest.is_none() || self.pairs_left == 0 {
            return Ok(RangeStep::Pending);
        }
        Ok(RangeStep::Part(pb::RangeResponse { kvs: std::mem::take(&mut self.kvs), ..Default::default() }))
    }

    /// Runs `read` on the state, if it still has the revision.
    fn at_revision<R>(&self, read: impl FnOnce(&DurableState, Revision) -> R) -> Result<R, ServeError> {
        self.store.read(|state| {
            if self.pin.is_released() {
                state.readable(Some(self.revision))?;
            }
            Ok(read(state, self.revision))
        })
    }

    fn end(&mut self) -> Result<RangeStep, ServeError> {
        if std::mem::replace(&mut self.ended, true) {
            let now = self.store.read(|state| state.auth().revision());
            return match self.auth_revision {
                Some(before) if before != now => Err(RequestError::AuthOldRevision.into()),
                _ => Ok(RangeStep::End),
            };
        }
        Ok(RangeStep::Part(pb::RangeResponse {
            header: Some(self.store.header(self.store_revision)),
            kvs: std::mem::take(&mut self.kvs),
            more: self.more,
            count: self.count,
        }))
    }
}
