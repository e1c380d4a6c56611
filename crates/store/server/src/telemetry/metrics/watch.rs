//! How long watch streams take for their responses: `etcd_debugging_server_watch_send_loop_*`.

use std::sync::Arc;
use std::time::Duration;

use prometheus::Registry;

use crate::telemetry::metrics::durations::{DurationFamily, Durations};
use crate::telemetry::metrics::register::CONSTANT;

/// The durations, without the time in which a response waits for its client. Cheap to clone.
#[derive(Debug, Clone)]
pub struct WatchTimes {
    events: Arc<Durations>,
    per_event: Arc<Durations>,
    control: Arc<Durations>,
    progress: Arc<Durations>,
}

impl Default for WatchTimes {
    fn default() -> Self {
        let new = || Arc::new(Durations::new(Duration::from_millis(1), 14));
        Self { events: new(), per_event: new(), control: new(), progress: new() }
    }
}

impl WatchTimes {
    pub(super) fn new(registry: &Registry) -> Self {
        let times = Self::default();
        for (name, help, durations) in [
            (
                "etcd_debugging_server_watch_send_loop_watch_stream_duration_seconds",
                "The total duration in seconds of running through the send loop watch stream response all events.",
                &times.events,
            ),
            (
                "etcd_debugging_server_watch_send_loop_watch_stream_duration_per_event_seconds",
                "The average duration in seconds of running through the send loop watch stream response, per event.",
                &times.per_event,
            ),
            (
                "etcd_debugging_server_watch_send_loop_control_stream_duration_seconds",
                "The total duration in seconds of running through the send loop control stream response.",
                &times.control,
            ),
            (
                "etcd_debugging_server_watch_send_loop_progress_duration_seconds",
                "The total duration in seconds of running through the progress loop control stream response.",
                &times.progress,
            ),
        ] {
            let family = DurationFamily::new(name, help, vec![(Vec::new(), durations.clone())]);
            registry.register(Box::new(family)).expect(CONSTANT);
        }
        times
    }

    /// Records a response with events.
    pub(crate) fn events_sent(&self, events: usize, took: Duration) {
        self.events.observe(took);
        self.per_event.observe(took / u32::try_from(events.max(1)).unwrap_or(u32::MAX));
    }

    /// Records the response to a request.
    pub(crate) fn request_answered(&self, took: Duration) {
        self.control.observe(took);
    }

    /// Records a round of progress notifications.
    pub(crate) fn progress_sent(&self, took: Duration) {
        self.progress.observe(took);
    }
}
