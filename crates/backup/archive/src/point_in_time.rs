//! Points in time as users write and read them.

use eyrie_catalog::{PointInTime, Revision};

use super::typed_time::{EXAMPLES, TimeError, TypedTime, parse_end};
use crate::Result;

/// A number with more digits than a Unix time in seconds can be a time. No store reaches such revisions by writing.
const REVISION_DIGITS_MAX: usize = 10;

/// Parses `latest`, a revision, or the beginning of a [typed time](super::typed_time).
///
/// # Errors
/// Describes the expected format.
pub fn parse_at(text: &str) -> Result<PointInTime, TimeError> {
    let text = text.trim();
    if text.eq_ignore_ascii_case("latest") || text.eq_ignore_ascii_case("now") {
        return Ok(PointInTime::Latest);
    }
    let number = text.strip_prefix("revision").map_or(text, str::trim);
    let time = TypedTime::parse(text);
    let is_time = time.is_ok() && text.len() > REVISION_DIGITS_MAX;
    if !is_time && !number.is_empty() && number.bytes().all(|byte| byte.is_ascii_digit()) {
        let revision = number.parse().map_err(|_| TimeError::RevisionTooLarge(text.to_owned()))?;
        return Ok(PointInTime::Revision(Revision(revision)));
    }
    let forms = format!("`latest`, a revision such as 4711, {EXAMPLES}");
    time.map(|time| PointInTime::Time(time.first)).map_err(|unclear| unclear.explain(text, &forms))
}

/// Like [`parse_at`], and takes any other word for the label of a hold.
///
/// # Errors
/// Describes the expected format.
pub fn parse_at_or_label(text: &str) -> Result<PointInTime, TimeError> {
    parse_at(text).or_else(|why| text.trim().parse().map(PointInTime::Held).map_err(|_| why))
}

/// Like [`parse_at_or_label`] for the end of a period: a time includes its whole last unit.
///
/// # Errors
/// Describes the expected format.
pub fn parse_until(text: &str) -> Result<PointInTime, TimeError> {
    match parse_at_or_label(text)? {
        PointInTime::Time(_) => parse_end(text).map(PointInTime::Time),
        other => Ok(other),
    }
}

/// Whether a time depends on the clock or the time zone of the process that reads it.
pub fn is_relative(text: &str) -> bool {
    TypedTime::parse(text).is_ok_and(|time| time.is_relative)
}

/// Formats a value of `--at`, so that [`parse_at_or_label`] gives it back.
pub fn format_at(at: PointInTime) -> String {
    match at {
        PointInTime::Latest => "latest".to_owned(),
        PointInTime::Revision(revision) => revision.to_string(),
        PointInTime::Held(label) => label.to_string(),
        PointInTime::Time(at_ms) => at_ms.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use eyrie_catalog::UnixMillis;

    use super::*;

    #[test]
    fn common_spellings_are_accepted() {
        let time = PointInTime::Time(UnixMillis(1_795_349_045_000));
        for text in [
            "2026-11-22T12:04:05Z",
            "2026-11-22T13:04:05+01:00",
            "2026-11-22 12:04:05 UTC",
            "1795349045000",
            "@1795349045",
        ] {
            assert_eq!(parse_at(text), Ok(time), "{text}");
        }
        assert_eq!(parse_at("2026-11-22T12:04:05.250Z"), Ok(PointInTime::Time(UnixMillis(1_795_349_045_250))));
        assert_eq!(parse_at("latest"), Ok(PointInTime::Latest));
        assert_eq!(parse_at("revision 4711"), Ok(PointInTime::Revision(Revision(4711))));
        assert_eq!(parse_at(" 4711 "), Ok(PointInTime::Revision(Revision(4711))));
        for text in ["", "yesterday", "-5", "99999999999999999999"] {
            assert!(parse_at(text).is_err(), "{text}");
        }
    }
}
