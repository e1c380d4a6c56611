//! Watching: distributes the events of applied revisions to watch streams.
//!
//! ```text
//! apply thread ─ publish ─▶ registry ─▶ event buffer of each matching group ─▶ wake ─▶ streams pull events
//!                           (pure)      (encoded once for all watchers)        (once)   at their own pace
//!                                                     older than the buffer? ◀─ read history through `Records`
//! ```
//!
//! There are no queues per watcher: a watcher is a position. The cost of publishing does not depend on slow watchers,
//! and the total size of all buffers is limited; a watcher that is older than its buffer reads history until it has
//! caught up. Each watcher receives all events, once, and revisions are never split.

mod codec;
mod encode;
mod frame;
mod group;
mod history;
mod hub;
mod limits;
mod requests;
mod service;
mod source;
mod stats;
mod stream;
mod wake;

#[cfg(test)]
mod fake;
#[cfg(test)]
mod history_tests;
#[cfg(test)]
mod progress_tests;
#[cfg(test)]
mod stream_tests;

pub use frame::Frame;
pub use hub::WatchHub;
pub use service::WatchService;
pub(crate) use source::before;
pub use source::{Source, View};
pub use stats::WatchStats;
pub use stream::{WatchSettings, WatchStream};
