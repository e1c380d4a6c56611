//! Times as users type them or copy them from logs. Every command parses its times here.

use chrono::{DateTime, Days, FixedOffset, Local, NaiveDate, NaiveDateTime, NaiveTime, TimeZone};
use eyrie_catalog::{Period, UnixMillis};

const SECOND_MS: i64 = 1000;
const MINUTE_MS: i64 = 60 * SECOND_MS;
const DATE_LEN: usize = "2026-11-22".len();
/// The forms, for messages.
pub(crate) const EXAMPLES: &str = "a local time such as 10:42:06 or '2026-11-22 10:42', '15m ago', `now`, or a time with \
                                   its UTC offset such as 2026-11-22T12:04:05Z or '2026/11/22 13:04:05.250 +01:00'";

/// The milliseconds that a text names: `10:42` is a whole minute.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct TypedTime {
    /// The first of them.
    pub first: UnixMillis,
    /// The last of them. A minute or a day that has begun ends with the present second.
    pub last: UnixMillis,
    /// Whether the times depend on the clock or the time zone of this process.
    pub is_relative: bool,
}

/// Why a text names no time.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Unclear {
    UnknownForm,
    ClocksChanged(NaiveDateTime),
}

/// A text that is no point in time.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TimeError {
    #[error("`{text}` is not a point in time: use {forms}")]
    UnknownForm { text: String, forms: String },
    #[error(
        "`{text}` is unclear, because the clocks were changed at that time: add the date and the UTC offset, as in \
         {}T{}+01:00",
        .at.date(),
        .at.time()
    )]
    ClocksChanged { text: String, at: NaiveDateTime },
    #[error("`{0}` is larger than any revision")]
    RevisionTooLarge(String),
}

/// Parses the beginning of a period.
///
/// # Errors
/// Describes the expected forms.
pub fn parse_start(text: &str) -> Result<UnixMillis, TimeError> {
    TypedTime::parse(text).map(|time| time.first).map_err(|unclear| unclear.explain(text, EXAMPLES))
}

/// Parses the end of a period, which includes its whole last unit.
///
/// # Errors
/// As [`parse_start`].
pub fn parse_end(text: &str) -> Result<UnixMillis, TimeError> {
    TypedTime::parse(text).map(|time| time.last).map_err(|unclear| unclear.explain(text, EXAMPLES))
}

/// Formats a time in the local zone: `2026-11-22 13:04:05 +01:00`.
pub fn local_time(at: UnixMillis) -> String {
    Local.timestamp_millis_opt(at.0).single().map_or_else(|| at.to_string(), |at| at.format("%F %T %:z").to_string())
}

impl TypedTime {
    pub(crate) fn parse(text: &str) -> Result<Self, Unclear> {
        Self::parse_at(text, &Local::now())
    }

    fn parse_at(text: &str, now: &DateTime<impl TimeZone>) -> Result<Self, Unclear> {
        let text = text.trim().trim_matches(['[', ']', '"']);
        let now_ms = now.timestamp_millis();
        let exact = |at_ms, is_relative| Self { first: UnixMillis(at_ms), last: UnixMillis(at_ms), is_relative };
        if text.eq_ignore_ascii_case("now") {
            return Ok(exact(now_ms, true));
        }
        if let Some(period) = parse_period(text) {
            return Ok(exact(now_ms.saturating_sub_unsigned(period.millis()), true));
        }
        if let Some((first, unit_ms)) = parse_number(text) {
            return Ok(Self { last: UnixMillis(first.0 + unit_ms - 1), ..exact(first.0, false) });
        }

        let mut time = parse_calendar_time(text, now)?;
        if time.first.0 <= now_ms {
            time.last = time.last.min(UnixMillis(now_ms / SECOND_MS * SECOND_MS + SECOND_MS - 1));
        }
        Ok(time)
    }
}

impl Unclear {
    pub(crate) fn explain(self, text: &str, forms: &str) -> TimeError {
        match self {
            Self::UnknownForm => TimeError::UnknownForm { text: text.to_owned(), forms: forms.to_owned() },
            Self::ClocksChanged(at) => TimeError::ClocksChanged { text: text.to_owned(), at },
        }
    }
}

/// `15m ago`, `15 minutes ago`, or `15m`.
fn parse_period(text: &str) -> Option<Period> {
    let period = text.strip_suffix("ago").map_or(text, str::trim);
    let (count, unit) = period.split_at(period.find(|letter: char| !letter.is_ascii_digit())?);
    let unit = unit.trim();
    let is_word = ["sec", "second", "min", "minute", "hour", "day"].contains(&unit.trim_end_matches('s'));
    format!("{count}{}", if is_word { &unit[..1] } else { unit }).parse().ok()
}

/// A Unix time or a timestamp of Milvus, with its unit in milliseconds.
fn parse_number(text: &str) -> Option<(UnixMillis, i64)> {
    let text = text.strip_prefix('@').unwrap_or(text);
    let Some((whole, fraction)) = text.split_once('.') else { return UnixMillis::of_number(text.parse().ok()?) };
    let (second, _) = UnixMillis::of_number(whole.parse().ok()?).filter(|(_, unit_ms)| *unit_ms == SECOND_MS)?;
    let is_number = fraction.bytes().all(|byte| byte.is_ascii_digit());
    let millis: i64 = format!("{fraction:0<3}").get(..3).filter(|_| is_number)?.parse().ok()?;
    Some((UnixMillis(second.0 + millis), 1))
}

/// A date, a time of day, or both; with or without an offset.
fn parse_calendar_time(text: &str, now: &DateTime<impl TimeZone>) -> Result<TypedTime, Unclear> {
    let text = text.to_ascii_uppercase().replace('/', "-").replace(',', ".");
    let date = text.get(..DATE_LEN).and_then(|date| NaiveDate::parse_from_str(date, "%Y-%m-%d").ok());
    let rest = if date.is_some() { text[DATE_LEN..].trim_start_matches(['T', ' ']) } else { &text };
    let clock_len = rest.find(|letter| !matches!(letter, '0'..='9' | ':' | '.')).unwrap_or(rest.len());
    let (clock, zone) = rest.split_at(clock_len);

    let (first, last) = match zone.trim() {
        "" => locate(date, clock, now)?,
        zone => locate(date, clock, &now.with_timezone(&parse_offset(zone).ok_or(Unclear::UnknownForm)?))?,
    };
    Ok(TypedTime { first: UnixMillis(first), last: UnixMillis(last), is_relative: date.is_none() || zone.is_empty() })
}

/// The first and last millisecond in the zone of `now`. Without a date, it is the last such time.
fn locate(date: Option<NaiveDate>, clock: &str, now: &DateTime<impl TimeZone>) -> Result<(i64, i64), Unclear> {
    let to_millis = |at: NaiveDateTime| {
        now.timezone()
            .from_local_datetime(&at)
            .single()
            .map(|at| at.timestamp_millis())
            .ok_or(Unclear::ClocksChanged(at))
    };
    if let (Some(date), "") = (date, clock) {
        return Ok((to_millis(date.into())?, to_millis((date + Days::new(1)).into())? - 1));
    }

    let time: NaiveTime = clock.parse().map_err(|_| Unclear::UnknownForm)?;
    let unit_ms = match clock.split_once('.') {
        Some((_, fraction)) => SECOND_MS / 10_i64.pow(fraction.len().min(3) as u32),
        None if clock.matches(':').count() == 1 => MINUTE_MS,
        None => SECOND_MS,
    };
    let date = date.unwrap_or_else(|| now.date_naive() - Days::new(u64::from(time > now.time())));
    let first = to_millis(date.and_time(time))?;
    Ok((first, first + unit_ms - 1))
}

/// `Z`, `UTC`, `+08`, `+0800` or `+08:00`. Go prints the name of the zone after its offset.
fn parse_offset(zone: &str) -> Option<FixedOffset> {
    let (offset, name) = zone.split_once(' ').unwrap_or((zone, ""));
    match offset {
        _ if !name.bytes().all(|byte| byte.is_ascii_alphabetic()) => None,
        "Z" | "UTC" | "GMT" if name.is_empty() => FixedOffset::east_opt(0),
        _ if offset.len() == "+08".len() => format!("{offset}:00").parse().ok(),
        _ => offset.parse().ok().filter(|_| offset.replace(':', "").len() == "+0800".len()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn now() -> DateTime<FixedOffset> {
        DateTime::parse_from_rfc3339("2026-11-22T00:30:10+08:00").unwrap()
    }

    /// How many seconds ago it begins, and how many milliseconds it has.
    fn measure(text: &str) -> (i64, i64) {
        let time = TypedTime::parse_at(text, &now()).unwrap_or_else(|_| panic!("{text} is refused"));
        ((now().timestamp_millis() - time.first.0) / 1000, time.last.0 - time.first.0 + 1)
    }

    #[test]
    fn times_from_logs_name_the_same_moment() {
        let millis = now().timestamp_millis() - 60_000;
        let numbers =
            [millis / 1000, millis, millis * 1000, millis * 1_000_000, millis << 18].map(|number| number.to_string());
        let texts = [
            "0:29:10",
            "16:29:10Z",
            "2026-11-22 00:29:10",
            "2026-11-22T00:29:10+0800",
            "2026-11-22 00:29:10+08",
            "[2026/11/22 00:29:10.000 +08:00]",
            "2026-11-22 00:29:10,000",
            "2026-11-22 00:29:10 +0800 CST",
            "2026-11-21 11:29:10 -05:00",
            "2026-11-21 16:29:10 UTC",
            "1m ago",
            "60 seconds ago",
        ];
        for text in texts.into_iter().chain(numbers.iter().map(String::as_str)) {
            assert_eq!(measure(text).0, 60, "{text}");
        }
    }

    #[test]
    fn an_end_includes_its_whole_last_unit_up_to_the_present_second() {
        let lengths = ["2026-11-21", "23:30", "00:29:10", "00:29:10.5", "00:29:10.250", "00:30", "now"]
            .map(|text| measure(text).1);
        assert_eq!(lengths, [86_400_000, 60_000, 1000, 100, 1, 11_000, 1]);
    }

    #[test]
    fn a_text_with_several_meanings_is_refused() {
        for text in
            ["", "10:42 PM", "2026-11-22 10:42 CST", "11/12/2026 10:42", "4711", "10:42 UTC +08", "2 months ago", "é"]
        {
            assert_eq!(TypedTime::parse_at(text, &now()), Err(Unclear::UnknownForm), "{text}");
        }
    }
}
