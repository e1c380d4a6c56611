//! Shows the warnings about a store that throttles.

use std::sync::Arc;

use eyrie_object_storage::bucket::report_throttling;
use eyrie_object_storage::progress::{Event, Reporter};

use super::Progress;

/// From now on, they are shown in `progress`; after its end, on standard error.
pub(super) fn show_in(progress: &Arc<Progress>) {
    let progress = Arc::downgrade(progress);
    report_throttling(Reporter::new(move |event: Event| match (progress.upgrade(), event) {
        (Some(progress), event) => progress.show(event),
        (None, Event::Warning(message)) => eprintln!("Warning: {message}"),
        (None, _) => {}
    }));
}
