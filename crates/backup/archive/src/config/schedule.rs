//! Computes when a job is due. Pure: the time is a parameter.
//!
//! A job that missed several scheduled times runs only once to catch up.

use std::str::FromStr;

use chrono::{DateTime, Local, Utc};
use croner::Cron;
use serde::{Deserialize, Serialize};

use super::invalid;
use crate::Result;

/// Disables a job.
const NEVER: &str = "never";

/// Schedule in cron syntax (minute, hour, day, month, weekday), or `never`.
#[derive(Debug, Clone, Serialize)]
#[serde(into = "String")]
pub struct When {
    text: String,
    cron: Option<Cron>,
}

/// Time zone of the schedules.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Zone {
    /// UTC: no hour is skipped or repeated.
    #[default]
    Utc,
    /// The machine's time zone.
    Local,
}

impl When {
    /// The schedule of a job that is off.
    pub fn never() -> Self {
        Self { text: NEVER.into(), cron: None }
    }

    /// Parses a schedule.
    ///
    /// # Errors
    /// Describes the syntax error.
    pub fn parse(text: &str) -> Result<Self> {
        let text = text.trim();
        if text == NEVER {
            return Ok(Self::never());
        }
        match Cron::from_str(text) {
            Ok(cron) => Ok(Self { text: text.into(), cron: Some(cron) }),
            Err(error) => {
                let cause = format!(
                    "{text:?} is not a schedule: {error}. Use cron syntax, such as \"0 */6 * * *\", or `never`"
                );
                Err(invalid(cause).caused_by(error))
            }
        }
    }

    /// The first scheduled time after `after_ms`; `None` for `never`.
    pub fn next(&self, after_ms: i64, zone: Zone) -> Option<i64> {
        let after: DateTime<Utc> = DateTime::from_timestamp_millis(after_ms)?;
        let cron = self.cron.as_ref()?;
        match zone {
            Zone::Utc => Some(cron.find_next_occurrence(&after, false).ok()?.timestamp_millis()),
            Zone::Local => {
                Some(cron.find_next_occurrence(&after.with_timezone(&Local), false).ok()?.timestamp_millis())
            }
        }
    }

    /// When a job is due that last ran at `last_ms`. A time in the future (the clock was set back) counts as now;
    /// the caller must store that correction, or the job is never due.
    pub fn due(&self, last_ms: i64, now_ms: i64, zone: Zone) -> Option<i64> {
        self.next(last_ms.min(now_ms), zone)
    }

    /// The interval between the next two scheduled times.
    pub fn period_ms(&self, now_ms: i64, zone: Zone) -> Option<u64> {
        let next = self.next(now_ms, zone)?;
        Some(self.next(next, zone)?.abs_diff(next))
    }

    /// Whether the job is disabled.
    pub fn is_never(&self) -> bool {
        self.cron.is_none()
    }
}

impl PartialEq for When {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
    }
}

impl Eq for When {}

impl From<When> for String {
    fn from(when: When) -> Self {
        when.text
    }
}

#[cfg(test)]
mod tests {
    use eyrie_test_support::assert_says;

    use super::*;

    const HOUR: i64 = 3_600_000;
    /// Sunday, 22 November 2026, midnight.
    const SUNDAY: i64 = 1_795_305_600_000;

    #[test]
    fn what_was_missed_is_due_once() {
        let when = When::parse("0 */6 * * *").unwrap();
        let due = |last: i64, now: i64| when.due(last, now, Zone::Utc).is_some_and(|due| due <= now);
        assert!(!due(SUNDAY, SUNDAY + 6 * HOUR - 1));
        assert!(due(SUNDAY, SUNDAY + 6 * HOUR));
        // three days down: due once, and after the run not before the next scheduled time
        let back = SUNDAY + 72 * HOUR + 1;
        assert!(due(SUNDAY, back));
        assert!(!due(back, back) && !due(back, back + 5 * HOUR));
        assert!(due(back, back + 6 * HOUR));
    }

    #[test]
    fn a_clock_that_jumps_neither_repeats_nor_stops_a_job() {
        let when = When::parse("30 2 * * 0").unwrap();
        let ran = SUNDAY + 3 * HOUR;
        // the clock was set back ten years: the next run is a week after the new time
        let then = ran - 10 * 365 * 24 * HOUR;
        assert!(when.due(ran, then, Zone::Utc) > Some(then));
        let next = when.next(then, Zone::Utc).unwrap();
        assert!(next - then <= 7 * 24 * HOUR);
        assert!(When::parse("never").unwrap().next(0, Zone::Utc).is_none());
    }

    #[test]
    fn a_schedule_that_is_none_is_refused_with_a_message() {
        for bad in ["", "61 * * * *", "hourly please", "* * *"] {
            assert_eq!(When::parse(bad).unwrap_err().kind, crate::ErrorKind::Config);
            assert_says!(When::parse(bad).unwrap_err(), "no_schedule");
        }
    }
}
