//! Retries with a limited budget.
//!
//! The pause doubles after each attempt. Half of it is jitter, so that concurrent callers don't retry at the same time.

use std::collections::hash_map::RandomState;
use std::future::Future;
use std::hash::BuildHasher;
use std::time::Duration;

use eyrie_basics::Backoff;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::link::Link;
use super::throttling::Throttling;
use crate::config::BucketConfig;
use crate::limits;
use crate::store_error::StoreError;

/// Retry limits of a call.
#[derive(Debug, Clone, Copy, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields, default)]
pub struct RetryConfig {
    /// Number of attempts, including the first. Throttled attempts don't count: only `total-secs` limits them.
    pub attempts: u32,
    /// Maximum total duration of all attempts in seconds. With the default, long copies
    /// wait longer for an object store that throttles.
    pub total_secs: u64,
    /// Pause before the second attempt in milliseconds.
    pub pause_first_millis: u64,
    /// Longest pause between two attempts in milliseconds.
    pub pause_max_millis: u64,
    /// Set by a command that copies much.
    #[serde(skip)]
    pub is_patient: bool,
}

/// The same settings are equal, whichever command has read them.
impl PartialEq for RetryConfig {
    fn eq(&self, other: &Self) -> bool {
        let settings = |one: &Self| (one.attempts, one.total_secs, one.pause_first_millis, one.pause_max_millis);
        settings(self) == settings(other)
    }
}

impl Default for RetryConfig {
    fn default() -> Self {
        Self {
            attempts: limits::RETRY_ATTEMPTS,
            total_secs: limits::RETRY_TOTAL.as_secs(),
            pause_first_millis: limits::RETRY_PAUSE_FIRST.as_millis() as u64,
            pause_max_millis: limits::RETRY_PAUSE_MAX.as_millis() as u64,
            is_patient: false,
        }
    }
}

impl RetryConfig {
    /// A single attempt.
    pub const NONE: Self =
        Self { attempts: 1, total_secs: 60, pause_first_millis: 1, pause_max_millis: 1, is_patient: false };

    /// Whether a call waits for a throttling store for up to [`limits::THROTTLED_MAX`]. A limit of the user comes first.
    pub(crate) fn outlasts_throttling(&self) -> bool {
        self.is_patient && self.attempts > 1 && self.total_secs == limits::RETRY_TOTAL.as_secs()
    }

    /// The first and the longest pause.
    pub(crate) fn pauses(&self) -> (Duration, Duration) {
        let millis = |millis: u64| Duration::from_millis(millis.max(1));
        (millis(self.pause_first_millis), millis(self.pause_max_millis))
    }

    /// The pauses of one call, without jitter.
    pub(crate) fn backoff(&self) -> Backoff {
        let (first, longest) = self.pauses();
        Backoff::new(first, longest)
    }
}

/// Remaining retry budget of one call.
pub(crate) struct Budget {
    config: RetryConfig,
    backoff: Backoff,
    /// Where throttled responses are noted.
    throttling: Option<&'static Throttling>,
    began: Instant,
    /// The time since `began` that does not count, because the store was throttling.
    excused: Duration,
    failed: u32,
    /// Attempts that count against the limit.
    counted: u32,
}

impl Budget {
    pub(crate) fn new(config: RetryConfig) -> Self {
        let backoff = config.backoff();
        let began = Instant::now();
        Self { config, backoff, throttling: None, began, excused: Duration::ZERO, failed: 0, counted: 0 }
    }

    /// Resets the budget after progress.
    pub(crate) fn refill(&mut self) {
        *self = Self { throttling: self.throttling, ..Self::new(self.config) };
    }

    /// Waits until the next attempt is due. Returns the error if it is permanent or, with the number of attempts, if
    /// the budget is exhausted.
    pub(crate) async fn again(&mut self, fault: StoreError) -> Result<(), StoreError> {
        if !fault.passing {
            return Err(fault);
        }
        self.failed += 1;
        self.counted += u32::from(fault.retry_after.is_none());
        let pause = self.backoff.next_with_jitter(RandomState::new().hash_one(self.failed));
        let pause = pause.max(fault.retry_after.unwrap_or_default());
        let spent = self.began.elapsed();
        let due = spent.saturating_add(pause);
        if fault.is_throttled
            && let Some(throttling) = self.throttling
        {
            throttling.note(&fault, &self.config, pause.min(limits::THROTTLED_MAX));
            if self.config.outlasts_throttling() && due <= limits::THROTTLED_MAX {
                // the store works, so earlier failures do not count either
                (self.excused, self.counted) = (due, 0);
            }
        }
        let is_once = self.config.attempts == 1;
        let is_over = due.saturating_sub(self.excused) > Duration::from_secs(self.config.total_secs);
        if is_once || self.counted >= self.config.attempts || is_over {
            let cause = match self.failed {
                1 => fault.cause,
                n => format!("{} (tried {n} times in {:.1} s)", fault.cause, spent.as_secs_f64()),
            };
            return Err(StoreError { cause, passing: false, ..fault });
        }
        tokio::time::sleep(pause).await;
        Ok(())
    }
}

/// Retry settings and time limit of the calls to one bucket.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Attempts {
    pub(crate) retry: RetryConfig,
    /// Timeout per attempt.
    pub(crate) timeout: Duration,
    pub(crate) link: &'static Link,
}

impl Attempts {
    pub(crate) fn of(config: &BucketConfig) -> Self {
        Self { retry: config.retry, timeout: Duration::from_secs(config.timeout_secs), link: Link::of(config) }
    }

    /// The budget of one call.
    pub(crate) fn budget(self) -> Budget {
        Budget { throttling: Some(&self.link.throttling), ..Budget::new(self.retry) }
    }

    /// Extends the timeout for a call that sends `bytes` bytes over a slow connection.
    pub(crate) fn sending(self, bytes: usize) -> Self {
        self.waiting(1, bytes as u64 / limits::SLOWEST_BYTES_PER_SEC)
    }

    /// Extends the timeout for a call that a store may take longer to answer.
    pub(crate) fn waiting(self, times: u32, more_secs: u64) -> Self {
        Self { timeout: self.timeout * times + Duration::from_secs(more_secs), ..self }
    }

    /// Retries until an attempt succeeds, fails permanently or exhausts the budget.
    pub(crate) async fn run<T, F>(self, attempt: impl Fn() -> F) -> Result<T, StoreError>
    where
        F: Future<Output = Result<T, StoreError>>,
    {
        self.link.throttling.slow_down().await;
        let mut budget = self.budget();
        loop {
            match self.link.throttling.within(self.timeout, attempt()).await {
                Ok(answer) => return Ok(answer),
                Err(fault) => budget.again(fault).await?,
            }
        }
    }
}

/// Runs one attempt with a timeout, which is a transient failure.
pub(crate) async fn within<T>(
    limit: Duration,
    attempt: impl Future<Output = Result<T, StoreError>>,
) -> Result<T, StoreError> {
    match tokio::time::timeout(limit, attempt).await {
        Ok(answer) => answer,
        Err(_) => Err(StoreError::transient(format!("no response within {} s", limit.as_secs_f64()))),
    }
}

#[cfg(test)]
mod tests {
    use eyrie_test_support::assert_says;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_budget_ends_by_count_and_by_time() {
        let mut by_count = Budget::new(RetryConfig { attempts: 3, ..RetryConfig::default() });
        assert!(by_count.again(StoreError::transient("503")).await.is_ok());
        assert!(by_count.again(StoreError::transient("503")).await.is_ok());
        let end = by_count.again(StoreError::transient("503")).await.unwrap_err();
        assert_says!(end.cause, "attempts_are_counted", 3);

        let mut by_time = Budget::new(RetryConfig { attempts: 1_000, total_secs: 30, ..RetryConfig::default() });
        let began = Instant::now();
        while by_time.again(StoreError::transient("503")).await.is_ok() {}
        assert!((20..=30).contains(&began.elapsed().as_secs()), "{:?}", began.elapsed());
    }

    #[tokio::test(start_paused = true)]
    async fn a_busy_store_is_waited_for_by_time_and_not_by_count() {
        let busy =
            |secs| StoreError { retry_after: Some(Duration::from_secs(secs)), ..StoreError::transient("SlowDown") };
        let mut budget = Budget::new(RetryConfig::default());
        let began = Instant::now();
        while budget.again(busy(0)).await.is_ok() {}
        assert!(began.elapsed() > Duration::from_secs(90), "a minute of throttling is outlived: {:?}", began.elapsed());
        let mut budget = Budget::new(RetryConfig::default());
        let began = Instant::now();
        budget.again(busy(30)).await.unwrap();
        assert!(began.elapsed() >= Duration::from_secs(30));
        assert!(Budget::new(RetryConfig::NONE).again(busy(0)).await.is_err());
    }

    #[tokio::test]
    async fn a_lasting_failure_is_not_tried_again() {
        let mut budget = Budget::new(RetryConfig::default());
        assert!(budget.again(StoreError::permanent(crate::ErrorKind::Denied, "no")).await.is_err());
    }
}
