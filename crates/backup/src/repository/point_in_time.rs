//! Points in time as users write and read them, and their revisions.

use chrono::{DateTime, Days, Local, LocalResult, NaiveTime, TimeZone};
use eyrie_archive::resolve::EndBound;
use eyrie_archive::{Catalog, Period, PointInTime, RecoveryPoint, RestoreRequest, Revision, UnixMillis};
use eyrie_object_storage::bucket::Bucket;
use eyrie_object_storage::crypto::Identities;

use crate::Result;
use crate::repository::archive_reader;
use crate::repository::segment::Segment;

/// Parses `latest`, a revision, or a time: `2026-11-22T12:04:05Z`, with another offset, or as printed by `backup list`
/// and `history`; `10:42:06`, the last such local time; or `15m ago`.
///
/// # Errors
/// Describes the expected format.
pub fn parse_at(text: &str) -> Result<PointInTime, String> {
    let text = text.trim();
    if text.eq_ignore_ascii_case("latest") {
        return Ok(PointInTime::Latest);
    }
    let number = text.strip_prefix("revision").map_or(text, str::trim);
    if !number.is_empty() && number.bytes().all(|byte| byte.is_ascii_digit()) {
        let revision = number.parse().map_err(|_| format!("`{text}` is larger than any revision"))?;
        return Ok(PointInTime::Revision(Revision(revision)));
    }
    parse_time(text, &Local::now()).map(|unix_ms| PointInTime::Time(UnixMillis(unix_ms)))
}

/// Like [`parse_at`], and takes any other word for the label of a hold.
///
/// # Errors
/// Describes the expected format.
pub fn parse_at_or_label(text: &str) -> Result<PointInTime, String> {
    parse_at(text).or_else(|why| text.trim().parse().map(PointInTime::Held).map_err(|_| why))
}

/// Whether a time depends on the clock or the time zone of the process that reads it.
pub fn is_relative(text: &str) -> bool {
    let text = text.trim();
    parse_period(text).is_some() || text.parse::<NaiveTime>().is_ok()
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

/// Formats a time in the local zone, in a form that [`parse_at`] accepts: `2026-11-22 13:04:05 +01:00`.
pub fn local_time(at: UnixMillis) -> String {
    Local.timestamp_millis_opt(at.0).single().map_or_else(|| at.to_string(), |at| at.format("%F %T %:z").to_string())
}

fn parse_period(text: &str) -> Option<Period> {
    text.strip_suffix("ago").map_or(text, str::trim).parse().ok()
}

fn parse_time(text: &str, now: &DateTime<impl TimeZone>) -> Result<i64, String> {
    if let Some(period) = parse_period(text) {
        return Ok(now.timestamp_millis().saturating_sub_unsigned(period.millis()));
    }
    if let Ok(time) = text.parse::<NaiveTime>() {
        let day = now.date_naive() - Days::new(u64::from(time > now.time()));
        return match now.timezone().from_local_datetime(&day.and_time(time)) {
            LocalResult::Single(at) => Ok(at.timestamp_millis()),
            _ => Err(format!("clocks were changed at `{text}`: add date and UTC offset, as in {day}T{time}+01:00")),
        };
    }
    let at = DateTime::parse_from_rfc3339(&text.replace(" UTC", "Z").replace(" +", "+").replace(" -", "-"));
    at.map(|at| at.timestamp_millis()).map_err(|_| {
        format!(
            "`{text}` is not a point in time: use `latest`, a revision such as 4711, a local time such as 10:42:06, \
             `15m ago`, or a time with its UTC offset such as 2026-11-22T12:04:05Z or 2026-11-22T13:04:05+01:00"
        )
    })
}

/// The recovery point of a request. It ends at a revision, even if a time was requested.
pub(crate) async fn resolve(
    bucket: &Bucket,
    catalog: &Catalog,
    identities: &Identities,
    request: RestoreRequest,
) -> Result<RecoveryPoint> {
    let point = catalog.resolve(request)?;
    let EndBound::Time { at_ms, first, .. } = point.stop else { return Ok(point) };
    let Some(last) = point.tail.last() else { return Ok(point) };
    let (segment, _) = archive_reader::change_log_segment(bucket, last, identities).await?;
    let at = PointInTime::Revision(newest_at(&segment, at_ms, first));
    let exact = catalog.resolve(RestoreRequest { at, timeline: Some(point.timeline), ..request })?;
    Ok(RecoveryPoint { outage: point.outage, notes: point.notes, ..exact })
}

/// The highest revision that was received by `at_ms`; at least `first`, which was.
fn newest_at(segment: &Segment, at_ms: UnixMillis, first: Revision) -> Revision {
    let existed = |received_at: u64| i64::try_from(received_at).is_ok_and(|received_at| received_at <= at_ms.0);
    let newest = segment.revisions.iter().rev().find(|revised| existed(revised.received_at.unsigned()));
    newest.map_or(first, |revised| revised.revision.max(first))
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::change::{Event, RevisionChanges};

    #[test]
    fn common_spellings_are_accepted() {
        let time = PointInTime::Time(UnixMillis(1_795_349_045_000));
        for text in ["2026-11-22T12:04:05Z", "2026-11-22T13:04:05+01:00", "2026-11-22 12:04:05 UTC"] {
            assert_eq!(parse_at(text), Ok(time), "{text}");
        }
        assert_eq!(parse_at("2026-11-22T12:04:05.250Z"), Ok(PointInTime::Time(UnixMillis(1_795_349_045_250))));
        assert_eq!(parse_at("latest"), Ok(PointInTime::Latest));
        assert_eq!(parse_at("revision 4711"), Ok(PointInTime::Revision(Revision(4711))));
        assert_eq!(parse_at(" 4711 "), Ok(PointInTime::Revision(Revision(4711))));
        for text in ["", "yesterday", "2026-11-22", "2026-11-22T12:04:05", "-5", "99999999999999999999"] {
            assert!(parse_at(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_time_of_day_is_the_last_one_in_the_local_zone() {
        let now = DateTime::parse_from_rfc3339("2026-11-22T00:30:00+01:00").unwrap();
        let secs_ago = |text| (now.timestamp_millis() - parse_time(text, &now).unwrap()) / 1000;
        assert_eq!(["00:29", "0:29:58", "23:30", "15m ago", "2h"].map(secs_ago), [60, 2, 3600, 900, 7200]);
        let at = UnixMillis(now.timestamp_millis());
        assert_eq!(parse_at(&local_time(at)), Ok(PointInTime::Time(at)));
    }

    #[test]
    fn the_newest_revision_counts_also_where_the_clock_went_back() {
        let revised = |(revision, received_at)| RevisionChanges {
            revision: eyrie_state::Revision(revision),
            received_at: UnixMillis::from_unsigned(received_at),
            events: vec![Event::Delete { key: "a".into() }],
        };
        let times = [(10, 100), (11, 200), (12, 150), (13, 300)];
        let segment = Segment { previous: [0; 32], revisions: times.map(revised).into() };
        let at = |ms| newest_at(&segment, UnixMillis(ms), Revision(9)).0;
        assert_eq!([at(50), at(100), at(160), at(299), at(300)], [9, 10, 12, 12, 13]);
    }
}
