//! Keeps `milvus.max-unflushed`: executes the calls that the schedule plans, and publishes its trouble.

use std::convert::Infallible;
use std::sync::Arc;

use eyrie_archive::config::Config;
use eyrie_capture::flush::{Call, FlushClient, FlushSchedule, Outcome, Trouble};
use eyrie_capture::limits::FLUSH_TICK;
use eyrie_capture::tail::commands::TailHandle;
use tokio::task::JoinSet;

use crate::clock::Now;
use crate::limits::BUSY_SOURCE_AFTER_MS;
use crate::status::Status;

/// The agent's flushes. They outlast restarts of the tail, but only the archive's writer starts any.
pub(crate) struct Flushes {
    schedule: FlushSchedule,
    client: FlushClient,
    calls: JoinSet<(Call, Outcome)>,
    status: Arc<Status>,
    is_encrypted: bool,
}

impl Flushes {
    /// `None` without `milvus.max-unflushed`.
    pub(crate) fn new(config: &Config, status: Arc<Status>) -> Option<Self> {
        let section = config.milvus.as_ref()?;
        Some(Self {
            schedule: FlushSchedule::new(section.max_unflushed?.millis()),
            client: FlushClient::new(section),
            calls: JoinSet::new(),
            status,
            is_encrypted: !config.recipients.is_empty(),
        })
    }

    /// Runs beside one tail, until it is dropped.
    pub(crate) async fn run(flushes: Option<&mut Self>, tail: &TailHandle) -> Infallible {
        let Some(flushes) = flushes else { return std::future::pending().await };
        let mut followed_since_ms = None;
        loop {
            if let Some(writes) = tail.collection_writes().await {
                let now_ms = Now::read().steady_ms;
                // revisions that are still being caught up show writes that were flushed long ago
                let followed_ms = now_ms.saturating_sub(*followed_since_ms.get_or_insert(now_ms));
                if writes.has_caught_up || followed_ms > BUSY_SOURCE_AFTER_MS {
                    flushes.collect_outcomes(now_ms);
                    let calls = flushes.schedule.plan(writes.states, now_ms);
                    flushes.start(calls);
                    flushes.publish_trouble(now_ms);
                }
            }
            tokio::time::sleep(FLUSH_TICK).await;
        }
    }

    fn collect_outcomes(&mut self, now_ms: u64) {
        while let Some(joined) = self.calls.try_join_next() {
            // a call that is lost would block its collection without an alarm
            let (call, outcome) = joined.expect("calls are not aborted, and do not panic");
            match &outcome {
                Outcome::Flush(Ok(_)) => self.status.metrics.flushes.inc(),
                Outcome::Flush(Err(_)) => self.status.metrics.failures.with_label_values(&["flush"]).inc(),
                _ => {}
            }
            self.schedule.finish(&call, outcome, now_ms);
        }
    }

    fn start(&mut self, calls: Vec<Call>) {
        for call in calls {
            let client = self.client.clone();
            self.calls.spawn(async move {
                let outcome = client.execute(&call).await;
                (call, outcome)
            });
        }
    }

    fn publish_trouble(&self, now_ms: u64) {
        let trouble = self.schedule.trouble(now_ms);
        let trouble = if self.is_encrypted { trouble.map(Trouble::without_names) } else { trouble };
        self.status.note(|facts| {
            facts.has_had_flush_trouble |= trouble.is_some();
            facts.flush_trouble = trouble;
        });
    }
}
