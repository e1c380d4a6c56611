//! Handles a source that does not respond: reports it periodically, and ends a run that must not wait indefinitely.

use std::time::{Duration, Instant};

use eyrie_archive::Error;

use crate::limits::{SILENCE_AT_FIRST_MAX, SILENCE_LATER_MAX, SILENCE_LOG_INTERVAL};

/// How long the source has not responded, and what was reported.
#[derive(Debug, Default)]
pub(super) struct UnresponsiveSource {
    /// Whether the source has responded in this run.
    has_responded: bool,
    since: Option<Instant>,
    failure: Option<Error>,
    reported_at: Option<Instant>,
}

impl UnresponsiveSource {
    /// Records a failure. Returns whether to report it: the first one, a new reason, and once a minute.
    pub(super) fn failed(&mut self, failure: Error, now: Instant) -> bool {
        self.since.get_or_insert(now);
        let known = self.failure.as_ref().is_some_and(|last| last.cause == failure.cause)
            && self.reported_at.is_some_and(|reported_at| now < reported_at + SILENCE_LOG_INTERVAL);
        self.failure = Some(failure);
        if !known {
            self.reported_at = Some(now);
        }
        !known
    }

    /// Records a response. Returns whether an outage had been reported.
    pub(super) fn ended(&mut self) -> bool {
        self.has_responded = true;
        self.since = None;
        self.reported_at.take().is_some()
    }

    /// Whether the last attempt has failed.
    pub(super) fn is_failing(&self) -> bool {
        self.since.is_some()
    }

    /// The last error, if a run that must end has waited long enough.
    pub(super) fn too_long(&self, now: Instant) -> Option<&Error> {
        let most: Duration = if self.has_responded { SILENCE_LATER_MAX } else { SILENCE_AT_FIRST_MAX };
        self.since.filter(|since| now >= *since + most).and(self.failure.as_ref())
    }
}

#[cfg(test)]
mod tests {
    use eyrie_archive::ErrorKind;

    use super::*;

    #[test]
    fn a_silent_source_is_logged_periodically_and_then_times_out() {
        let mut source = UnresponsiveSource::default();
        let begin = Instant::now();
        let at = |seconds| begin + Duration::from_secs(seconds);
        assert!(!source.ended() && source.too_long(at(1_000_000)).is_none());

        let mut reported = Vec::new();
        for second in 0..200 {
            let cause = if second < 90 { "refused" } else { "no route" };
            if source.failed(Error::new(ErrorKind::SourceUnavailable, cause), at(second)) {
                reported.push(second);
            }
        }
        assert_eq!(reported, [0, 60, 90, 150]);
        assert_eq!(source.too_long(begin + SILENCE_LATER_MAX - Duration::from_secs(1)), None);
        assert_eq!(source.too_long(begin + SILENCE_LATER_MAX).unwrap().cause, "no route");

        assert!(source.ended() && !source.ended());
        assert!(source.too_long(at(1_000_000)).is_none());
    }

    #[test]
    fn a_source_that_never_responded_times_out_sooner() {
        let mut source = UnresponsiveSource::default();
        let begin = Instant::now();
        assert!(source.failed(Error::new(ErrorKind::SourceUnavailable, "refused"), begin));
        assert_eq!(source.too_long(begin + SILENCE_AT_FIRST_MAX).unwrap().cause, "refused");
    }
}
