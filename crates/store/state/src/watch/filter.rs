//! The range and options of a watcher.

use bytes::Bytes;

use crate::command::KeyRange;

/// The event types that a watcher excludes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Filters {
    /// Exclude puts.
    pub no_put: bool,
    /// Exclude deletes.
    pub no_delete: bool,
}

impl Filters {
    /// Whether an event of this type is delivered.
    pub const fn pass(self, delete: bool) -> bool {
        if delete { !self.no_delete } else { !self.no_put }
    }
}

/// The range cannot contain a key, so no event could ever match.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("watcher range is empty")]
pub struct EmptyRange;

/// The keys and event types of a watcher, and whether it needs the previous pairs.
///
/// Invariant: the range can contain a key; [`WatchFilter::new`] ensures it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct WatchFilter {
    pub(super) keys: Keys,
    filters: Filters,
    prev_kv: bool,
}

/// A [`KeyRange`] in the form by which the registry sorts.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Keys {
    One(Bytes),
    Span(Span),
}

/// The keys from `start` (inclusive) to `end` (exclusive; `None` for unbounded).
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Span {
    pub(super) start: Bytes,
    pub(super) end: Option<Bytes>,
}

impl Span {
    pub(super) fn contains(&self, key: &[u8]) -> bool {
        &self.start[..] <= key && self.ends_after(key)
    }

    pub(super) fn ends_after(&self, key: &[u8]) -> bool {
        self.end.as_ref().is_none_or(|end| key < &end[..])
    }
}

impl WatchFilter {
    /// Creates a filter.
    ///
    /// # Errors
    /// [`EmptyRange`] if the range cannot contain a key.
    pub fn new(keys: KeyRange, filters: Filters, prev_kv: bool) -> Result<Self, EmptyRange> {
        let keys = match keys {
            KeyRange::One(key) => Keys::One(key),
            KeyRange::From(start) => Keys::Span(Span { start, end: None }),
            KeyRange::Span(start, end) if start < end => Keys::Span(Span { start, end: Some(end) }),
            KeyRange::Span(..) => return Err(EmptyRange),
        };
        Ok(Self { keys, filters, prev_kv })
    }

    /// Whether a change of this type to this key matches.
    pub fn wants(&self, key: &[u8], delete: bool) -> bool {
        self.filters.pass(delete)
            && match &self.keys {
                Keys::One(one) => one == key,
                Keys::Span(span) => span.contains(key),
            }
    }

    /// The excluded event types.
    pub const fn filters(&self) -> Filters {
        self.filters
    }

    /// Whether events include the previous pair.
    pub const fn prev_kv(&self) -> bool {
        self.prev_kv
    }
}
