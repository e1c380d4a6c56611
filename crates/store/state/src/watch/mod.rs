//! Matches events to watchers and keeps recent events for them.
//!
//! ```text
//!              Registry                      EventBuffer (one per group)
//! events ──▶ single keys, ranges ──▶ groups ──▶ │ complete_from … newest │ ◀── next revision of each watcher
//! ```
//!
//! Watchers with equal [`WatchFilter`]s form a *group*: an event is matched once per group, regardless of the number of
//! watchers. The only state of a watcher is the next revision to deliver. If the group's [`EventBuffer`] contains that
//! revision, the watcher is *synced* and reads from the buffer; otherwise it is *unsynced* and must read history first.
//! No events are queued per watcher, so a slow watcher uses no memory.
//!
//! [`StreamProgress`] decides the progress notifications of a stream.
//!
//! Independent of clocks, streams and wire formats.

mod event_buffer;
mod filter;
mod interval_map;
mod progress;
mod registry;

#[cfg(test)]
mod model_tests;

pub use event_buffer::{EventBuffer, Fetch};
pub use filter::{EmptyRange, Filters, WatchFilter};
pub use progress::{Notification, StreamProgress, Unsent, WatcherPosition};
pub use registry::{GroupId, Match, Registry};
