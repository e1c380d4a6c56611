//! Slows down for a store that throttles, tells the user, and lets long copies wait until it is over.
//!
//! Only a response that says so counts as throttling. A store that is down ends a call within its retry budget.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::retry::{RetryConfig, within};
use crate::limits::{
    THROTTLED_DELAY_HALF_LIFE, THROTTLED_DELAY_MAX, THROTTLING_ENDS_AFTER, THROTTLING_WARNING_AFTER,
    THROTTLING_WARNING_EVERY,
};
use crate::progress::Reporter;
use crate::store_error::StoreError;

static REPORTER: Mutex<Option<Reporter>> = Mutex::new(None);

/// From now on, `reporter` gets the warnings of this process about stores that throttle.
pub fn report_throttling(reporter: Reporter) {
    *REPORTER.lock() = Some(reporter);
}

/// How one bucket is throttled.
#[derive(Debug)]
pub(crate) struct Throttling {
    address: String,
    period: Mutex<Option<Period>>,
}

/// Throttled responses that followed each other closely.
#[derive(Debug, Clone, Copy)]
struct Period {
    began: Instant,
    last: Instant,
    /// The delay of new calls at `last`.
    delay: Duration,
    warning_due: Instant,
    /// The latest end of a pause of a patient call.
    waits_until: Option<Instant>,
}

impl Period {
    fn delay_at(&self, now: Instant) -> Duration {
        let half_lives = now.duration_since(self.last).div_duration_f64(THROTTLED_DELAY_HALF_LIFE);
        self.delay.mul_f64(0.5_f64.powf(half_lives))
    }
}

impl Throttling {
    pub(super) fn new(address: String) -> Self {
        Self { address, period: Mutex::new(None) }
    }

    /// Notes a throttled response, after which its call pauses for `pause`. It doubles the delay of new calls.
    pub(crate) fn note(&self, fault: &StoreError, retry: &RetryConfig, pause: Duration) {
        let now = Instant::now();
        let (first, longest) = retry.pauses();
        let mut known = self.period.lock();
        let current = known.filter(|period| now.duration_since(period.last) < THROTTLING_ENDS_AFTER);
        let mut period = current.unwrap_or(Period {
            began: now,
            last: now,
            delay: Duration::ZERO,
            warning_due: now + THROTTLING_WARNING_AFTER,
            waits_until: None,
        });
        period.delay = (period.delay_at(now) * 2).max(first / 10).min(longest.min(THROTTLED_DELAY_MAX));
        period.last = now;
        if retry.outlasts_throttling() {
            period.waits_until = period.waits_until.max(now.checked_add(pause));
        }
        let is_warned = now >= period.warning_due;
        if is_warned {
            period.warning_due = now + THROTTLING_WARNING_EVERY;
        }
        *known = Some(period);
        drop(known);

        if is_warned {
            self.warn(fault, now.duration_since(period.began));
        }
    }

    /// Delays a new call for as long as recent responses ask for.
    pub(super) async fn slow_down(&self) {
        let delay = self.period().map_or(Duration::ZERO, |period| period.delay_at(Instant::now()));
        if delay >= Duration::from_millis(1) {
            tokio::time::sleep(delay).await;
        }
    }

    /// Like [`within`], for work that may retry by itself: the time counts from the last pause of a patient call.
    pub(super) async fn within<T>(
        &self,
        limit: Duration,
        work: impl Future<Output = Result<T, StoreError>>,
    ) -> Result<T, StoreError> {
        let mut work = std::pin::pin!(work);
        loop {
            let silence = match within(limit, async { Ok(work.as_mut().await) }).await {
                Ok(outcome) => return outcome,
                Err(silence) => silence,
            };
            if self.period().and_then(|period| period.waits_until).is_none_or(|until| until.elapsed() >= limit) {
                return Err(silence);
            }
        }
    }

    fn period(&self) -> Option<Period> {
        *self.period.lock()
    }

    fn warn(&self, fault: &StoreError, lasted: Duration) {
        let Some(reporter) = REPORTER.lock().clone() else { return };
        reporter.warn(format!(
            "{} has been throttling requests for {} s ({}). Requests are slowed down and retried; completed work is \
             kept. If this lasts, lower `parallel` or set `requests-per-sec` for this bucket",
            self.address,
            lasted.as_secs(),
            fault.cause
        ));
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::ErrorKind;
    use crate::bucket::{Action, Bucket, BucketConfig, BucketUrl};
    use crate::progress::Event;
    use crate::testing::faults::{Fault, FaultInjector};

    const HOUR: Duration = Duration::from_secs(3600);

    fn open(name: &str, is_patient: bool, retry: RetryConfig) -> (Bucket, FaultInjector) {
        let url = BucketUrl::parse(&format!("memory:{name}")).unwrap();
        let retry = RetryConfig { is_patient, ..retry };
        let bucket = Bucket::open(&BucketConfig { retry, ..BucketConfig::new(url) }).unwrap();
        FaultInjector::over(&bucket)
    }

    async fn clear_after_an_hour(faults: &FaultInjector) {
        tokio::time::sleep(HOUR).await;
        faults.clear();
    }

    #[tokio::test(start_paused = true)]
    async fn a_long_copy_outlasts_an_hour_of_throttling_slows_down_and_says_so() {
        let warnings = Arc::new(Mutex::new(Vec::new()));
        let heard = warnings.clone();
        report_throttling(Reporter::new(move |event: Event| match event {
            Event::Warning(text) if text.starts_with("memory:outlasted has been throttling") => heard.lock().push(text),
            _ => {}
        }));
        let (bucket, faults) = open("outlasted", true, RetryConfig::default());
        faults.on(Action::Write, Fault::Throttled);
        tokio::join!(bucket.put("a", "1"), clear_after_an_hour(&faults)).0.unwrap();
        assert!(faults.calls() < 800, "{}", faults.calls());
        assert!((50..=61).contains(&warnings.lock().len()), "about one a minute");

        for is_slow in [true, false] {
            let began = Instant::now();
            bucket.stat("a").await.unwrap();
            assert_eq!(began.elapsed() > Duration::ZERO, is_slow);
            tokio::time::sleep(HOUR).await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_time_limit_of_a_listing_or_an_upload_does_not_end_the_wait() {
        let (bucket, faults) = open("nested", true, RetryConfig::default());
        faults.on(Action::Write, Fault::Throttled);
        let page = async { bucket.put("a", "1").await.map_err(|error| StoreError::transient(error.cause)) };
        let throttling = &bucket.shared.link.throttling;
        tokio::join!(throttling.within(Duration::from_secs(60), page), clear_after_an_hour(&faults)).0.unwrap();

        let silence = std::future::pending::<Result<(), StoreError>>();
        assert!(throttling.within(Duration::from_secs(60), silence).await.is_err());
    }

    #[tokio::test(start_paused = true)]
    async fn a_store_that_is_down_a_short_command_and_a_chosen_limit_end_a_call_in_time() {
        let usual = RetryConfig::default();
        for (name, is_patient, retry, fault) in [
            ("down", true, usual, Fault::Busy),
            ("silent", true, usual, Fault::Silence),
            ("short", false, usual, Fault::Throttled),
            ("chosen", true, RetryConfig { total_secs: 30, ..usual }, Fault::Throttled),
        ] {
            let (bucket, faults) = open(name, is_patient, retry);
            faults.on(Action::Stat, fault);
            let began = Instant::now();
            assert_eq!(bucket.stat("a").await.unwrap_err().kind, ErrorKind::Unavailable);
            assert!(began.elapsed().as_secs() <= retry.total_secs + 1, "{name}: {:?}", began.elapsed());
        }
    }
}
