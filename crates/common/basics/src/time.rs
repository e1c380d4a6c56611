//! Wall-clock time, and its forms as text. All of them are in UTC.

use std::fmt;
use std::time::{SystemTime, UNIX_EPOCH};

use chrono::{DateTime, Local, SecondsFormat, Utc};
use serde::{Deserialize, Serialize};

/// Wall-clock time of one machine: milliseconds since the Unix epoch. Clocks differ and jump, so it orders nothing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct UnixMillis(pub i64);

impl UnixMillis {
    /// The time of this machine; the epoch if its clock is before that.
    pub fn now() -> Self {
        let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        Self(i64::try_from(since_epoch.as_millis()).unwrap_or(i64::MAX))
    }

    /// The time in a format that stores it without a sign. Larger numbers become the latest time.
    pub fn from_unsigned(millis: u64) -> Self {
        Self(i64::try_from(millis).unwrap_or(i64::MAX))
    }

    /// The time that a number may stand for, with its unit in milliseconds: a Unix time from 2017 to 2039 in seconds or
    /// a finer unit, or a timestamp of Milvus.
    pub fn of_number(number: u64) -> Option<(Self, i64)> {
        let readings = [
            (number.saturating_mul(1000), 1000),
            (number, 1),
            (number / 1000, 1),
            (number >> 18, 1),
            (number / 1_000_000, 1),
        ];
        let plausible =
            readings.into_iter().find(|(millis, _)| (1_500_000_000_000..2_200_000_000_000).contains(millis));
        plausible.map(|(millis, unit_ms)| (Self::from_unsigned(millis), unit_ms))
    }

    /// The milliseconds for a format that stores them without a sign; 0 before the epoch.
    pub fn unsigned(self) -> u64 {
        u64::try_from(self.0).unwrap_or(0)
    }

    /// The whole seconds since the epoch; 0 before it.
    pub fn seconds(self) -> u64 {
        self.unsigned() / 1000
    }

    /// Milliseconds since `earlier`; 0 if `earlier` is later.
    pub fn since(self, earlier: Self) -> u64 {
        u64::try_from(i128::from(self.0) - i128::from(earlier.0)).unwrap_or(0)
    }

    /// Parses the date of an HTTP header, like `Sun, 22 Nov 2026 12:02:33 GMT`.
    pub fn from_http_date(text: &str) -> Option<Self> {
        DateTime::parse_from_rfc2822(text.trim()).ok().map(|date| Self(date.timestamp_millis()))
    }

    /// Date and time. `None` for a number beyond the calendar, which a damaged file may contain.
    pub fn date_time(self) -> Option<DateTime<Utc>> {
        DateTime::from_timestamp_millis(self.0)
    }

    /// Formats for logs, with a fixed width: `2026-11-22T11:20:15.000Z`.
    pub fn to_rfc3339_millis(self) -> String {
        self.format(|time| time.to_rfc3339_opts(SecondsFormat::Millis, true))
    }

    /// Formats without the milliseconds: `2026-11-22T11:20:15Z`.
    pub fn to_rfc3339_secs(self) -> String {
        self.format(|time| time.to_rfc3339_opts(SecondsFormat::Secs, true))
    }

    /// Formats in the local zone, as a flag of a command: `2026-11-22T12:20:15.000+01:00`.
    pub fn to_local_millis(self) -> String {
        self.to_local(SecondsFormat::Millis)
    }

    /// Formats in the local zone, for tables and sentences: `2026-11-22 12:20:15 +01:00`, or `2026-11-22 11:20:15 UTC`.
    pub fn to_readable(self) -> String {
        self.format(|time| time.with_timezone(&Local).format("%F %T %:z").to_string().replace("+00:00", "UTC"))
    }

    fn to_local(self, precision: SecondsFormat) -> String {
        self.format(|time| time.with_timezone(&Local).to_rfc3339_opts(precision, true))
    }

    fn format(self, format: impl FnOnce(DateTime<Utc>) -> String) -> String {
        self.date_time().map_or_else(|| format!("{} ms after 1970", self.0), format)
    }
}

/// Formats as `2026-11-22T12:20:15.123+01:00`, or without the milliseconds if they are zero. The zone is the local one,
/// because a time that a user types without its zone is local too.
impl fmt::Display for UnixMillis {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.to_local(if self.0 % 1000 == 0 { SecondsFormat::Secs } else { SecondsFormat::Millis }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_form_shows_the_same_time() {
        let time = UnixMillis(951_782_399_007);
        assert_eq!(time.to_string(), "2000-02-28T23:59:59.007Z");
        assert_eq!(time.to_rfc3339_secs(), "2000-02-28T23:59:59Z");
        assert_eq!(time.to_readable(), "2000-02-28 23:59:59 UTC");

        let full_second = UnixMillis(951_782_400_000);
        assert_eq!(full_second.to_string(), "2000-02-29T00:00:00Z");
        assert_eq!(full_second.to_rfc3339_millis(), "2000-02-29T00:00:00.000Z");
    }

    #[test]
    fn times_beyond_the_calendar_are_shown_as_numbers() {
        assert_eq!(UnixMillis(-1).to_string(), "1969-12-31T23:59:59.999Z");
        assert_eq!(UnixMillis::from_unsigned(u64::MAX).to_string(), "9223372036854775807 ms after 1970");
        assert_eq!(UnixMillis(i64::MIN).unsigned(), 0);
    }

    #[test]
    fn http_dates_are_parsed() {
        let parse = UnixMillis::from_http_date;
        assert_eq!(parse("Thu, 01 Jan 1970 00:00:00 GMT"), Some(UnixMillis(0)));
        assert_eq!(parse("Thu, 29 Feb 2024 23:59:59 GMT"), Some(UnixMillis(1_709_251_199_000)));
        assert_eq!(parse("yesterday"), None);
    }
}
