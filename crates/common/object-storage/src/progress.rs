//! Progress of long operations.

use std::fmt;
use std::sync::Arc;

use eyrie_text::ArchiveFlags;

/// Passes events to a callback. Clones share it.
///
/// The callback is called from several tasks, possibly concurrently, and must not block.
pub struct Reporter<E = Event> {
    callback: Arc<dyn Fn(E) + Send + Sync>,
    flags: Arc<ArchiveFlags>,
}

impl<E: 'static> Reporter<E> {
    /// Creates a reporter that calls `callback` for each event.
    pub fn new(callback: impl Fn(E) + Send + Sync + 'static) -> Self {
        Self { callback: Arc::new(callback), flags: Arc::default() }
    }

    /// For a user who has named an archive with these flags.
    #[must_use]
    pub fn with_flags(self, flags: &ArchiveFlags) -> Self {
        Self { flags: Arc::new(flags.clone()), ..self }
    }

    /// The flags for the commands that its messages propose.
    pub fn flags(&self) -> &ArchiveFlags {
        &self.flags
    }

    /// Creates a reporter that discards all events.
    pub fn none() -> Self {
        Self::new(drop)
    }

    /// Reports an event.
    pub fn report(&self, event: impl Into<E>) {
        (self.callback)(event.into());
    }
}

impl<E> Clone for Reporter<E> {
    fn clone(&self) -> Self {
        Self { callback: self.callback.clone(), flags: self.flags.clone() }
    }
}

impl<E> fmt::Debug for Reporter<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Reporter")
    }
}

/// An event of an operation that has no further event types.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// A step has begun.
    Step(String),
    /// A message that requires no action.
    Info(String),
    /// A warning that the user must read.
    Warning(String),
    /// More work was found.
    Found {
        /// Number of objects.
        objects: u64,
        /// The size of the found objects in bytes.
        bytes: u64,
    },
    /// Work was completed.
    Done {
        /// Number of objects.
        objects: u64,
        /// Number of bytes.
        bytes: u64,
    },
}

/// Shorthands for each event.
impl<E: From<Event> + 'static> Reporter<E> {
    /// Reports [`Event::Step`].
    pub fn step(&self, message: impl Into<String>) {
        self.report(Event::Step(message.into()));
    }

    /// Reports [`Event::Info`].
    pub fn info(&self, message: impl Into<String>) {
        self.report(Event::Info(message.into()));
    }

    /// Reports [`Event::Warning`].
    pub fn warn(&self, message: impl Into<String>) {
        self.report(Event::Warning(message.into()));
    }

    /// Reports [`Event::Found`].
    pub fn found(&self, objects: u64, bytes: u64) {
        self.report(Event::Found { objects, bytes });
    }

    /// Reports [`Event::Done`].
    pub fn done(&self, objects: u64, bytes: u64) {
        self.report(Event::Done { objects, bytes });
    }
}
