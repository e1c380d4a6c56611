//! Durations as Go formats (`2.344209ms`) and parses (`1h2m3.5s`) them.

use std::time::Duration;

use super::ParseError;

/// Formats a duration: largest unit first, no trailing zeros, `0s` for zero.
pub(crate) fn text(duration: Duration) -> String {
    let nanos = duration.as_nanos();
    match nanos {
        0 => "0s".into(),
        1..1_000 => format!("{nanos}ns"),
        1_000..1_000_000 => format!("{}µs", decimal(nanos, 1_000)),
        1_000_000..1_000_000_000 => format!("{}ms", decimal(nanos, 1_000_000)),
        _ => {
            let seconds = decimal(nanos % 60_000_000_000, 1_000_000_000);
            let minutes = nanos / 60_000_000_000;
            match (minutes / 60, minutes % 60) {
                (0, 0) => format!("{seconds}s"),
                (0, minutes) => format!("{minutes}m{seconds}s"),
                (hours, minutes) => format!("{hours}h{minutes}m{seconds}s"),
            }
        }
    }
}

/// Parses a duration; negative ones result in zero. Fractions of a nanosecond are dropped.
///
/// # Errors
/// The text of Go's `time.ParseDuration` error.
pub fn parse(text: &str) -> Result<Duration, ParseError> {
    let invalid = || ParseError::InvalidDuration { text: text.into() };
    let (negative, mut rest) = match text.as_bytes().first() {
        Some(b'-') => (true, &text[1..]),
        Some(b'+') => (false, &text[1..]),
        _ => (false, text),
    };
    if rest == "0" {
        return Ok(Duration::ZERO);
    }
    if rest.is_empty() {
        return Err(invalid());
    }
    let mut nanos = 0u128;
    while !rest.is_empty() {
        let number_len = rest.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(rest.len());
        let number = &rest[..number_len];
        if number.is_empty() || number == "." || number.matches('.').count() > 1 {
            return Err(invalid());
        }
        rest = &rest[number_len..];
        let unit_len = rest.find(|c: char| c.is_ascii_digit() || c == '.').unwrap_or(rest.len());
        let unit = &rest[..unit_len];
        rest = &rest[unit_len..];
        let scale: u64 = match unit {
            "" => return Err(ParseError::MissingUnit { text: text.into() }),
            "ns" => 1,
            "us" | "µs" | "μs" => 1_000,
            "ms" => 1_000_000,
            "s" => 1_000_000_000,
            "m" => 60_000_000_000,
            "h" => 3_600_000_000_000,
            _ => return Err(ParseError::UnknownUnit { unit: unit.into(), text: text.into() }),
        };

        let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
        let whole: u64 = if whole.is_empty() { 0 } else { whole.parse().map_err(|_| invalid())? };
        nanos += u128::from(whole) * u128::from(scale) + fraction_nanos(fraction, scale);
        if nanos > i64::MAX as u128 {
            return Err(invalid());
        }
    }
    Ok(if negative { Duration::ZERO } else { Duration::from_nanos(nanos as u64) })
}

/// The nanoseconds in the digits after a decimal point, with Go's arithmetic: digits beyond 63 bits are ignored.
fn fraction_nanos(digits: &str, unit_nanos: u64) -> u128 {
    let mut value = 0i64;
    let mut divisor = 1f64;
    for digit in digits.bytes().map(|digit| i64::from(digit - b'0')) {
        let Some(longer) = value.checked_mul(10).and_then(|value| value.checked_add(digit)) else { break };
        value = longer;
        divisor *= 10.0;
    }
    (value as f64 * (unit_nanos as f64 / divisor)) as u128
}

/// Formats `value / unit` as a decimal number without trailing zeros.
fn decimal(value: u128, unit: u128) -> String {
    let fraction = value % unit;
    if fraction == 0 {
        return (value / unit).to_string();
    }
    let width = unit.to_string().len() - 1;
    let digits = format!("{fraction:0width$}");
    format!("{}.{}", value / unit, digits.trim_end_matches('0'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_written_as_go_does() {
        let printed: Vec<String> = [
            0,
            7,
            1_500,
            872_324,
            2_344_209,
            5_000_577_420,
            1_000_000_000,
            61_500_000_000,
            3_600_000_000_000,
            3_723_000_000_000,
        ]
        .map(|nanos| text(Duration::from_nanos(nanos)))
        .to_vec();
        assert_eq!(
            printed,
            ["0s", "7ns", "1.5µs", "872.324µs", "2.344209ms", "5.00057742s", "1s", "1m1.5s", "1h0m0s", "1h2m3s"]
        );
    }

    #[test]
    fn fractions_of_a_nanosecond_are_dropped() {
        for (text, nanos) in [
            ("1.9ns", 1),
            ("0.6ns0.6ns", 0),
            ("1.001s", 1_001_000_000),
            (".5s", 500_000_000),
            ("5.s", 5_000_000_000),
            ("0.3333333333333333333h", 1_200_000_000_000),
            ("9223372036854775807ns", i64::MAX as u64),
        ] {
            assert_eq!(parse(text), Ok(Duration::from_nanos(nanos)), "{text}");
        }
        assert!(parse("9223372036854775808ns").is_err());
    }

    #[test]
    fn durations_are_read_as_go_does() {
        assert_eq!(parse("1h2m3.5s"), Ok(Duration::from_millis(3_723_500)));
        assert_eq!(parse("500ms"), Ok(Duration::from_millis(500)));
        assert_eq!(parse("0"), Ok(Duration::ZERO));
        assert_eq!(parse("-1s"), Ok(Duration::ZERO));
        assert_eq!(parse("1").unwrap_err().to_string(), "time: missing unit in duration \"1\"");
        assert_eq!(parse("xx").unwrap_err().to_string(), "time: invalid duration \"xx\"");
        assert_eq!(parse("1q").unwrap_err().to_string(), "time: unknown unit \"q\" in duration \"1q\"");
        assert_eq!(parse("").unwrap_err().to_string(), "time: invalid duration \"\"");
    }
}
