//! The banner: the worst alarm, or what is protected if there is none. No I/O.

use eyrie_agent::alarms::{Health, unflushed_collections};
use eyrie_agent::assessment::ShownFinding;
use eyrie_archive::wording::{duration, duration_at_least, plural};
use eyrie_catalog::Catalog;
use eyrie_catalog::assessment::Question;
use eyrie_catalog::limits::ROWS_CURRENT_MS;
use eyrie_catalog::rows::RowVerdict;
use serde::Serialize;

use crate::ranges::{Range, RangeState};

/// The state of the backup in a few sentences.
#[derive(Debug, Serialize)]
pub(crate) struct Banner {
    level: &'static str,
    state: String,
    sentence: String,
    advice: Option<String>,
    /// The words of the command of this program that helps.
    #[serde(skip)]
    pub(crate) command: Option<&'static str>,
}

impl Banner {
    pub(crate) fn of_alarm(alarm: &ShownFinding) -> Self {
        Self {
            level: alarm.level.name(),
            state: alarm.kind.name().into(),
            sentence: alarm.to_sentence(),
            advice: Some(format!("Next: {}.", alarm.next)),
            command: None,
        }
    }

    /// An untested restore or a standing risk does not hide what can be restored.
    pub(crate) fn of_health(
        health: &Health,
        ranges: &[Range],
        now_ms: i64,
        has_drill: bool,
        catalog: Option<&Catalog>,
    ) -> Self {
        let mut banner = match health.alarms.first() {
            None => Self::without_alarm(health, has_drill),
            Some(first) => Self { sentence: health.explain(first), ..Self::of_alarm(first) },
        };
        if health.alarms.iter().any(|alarm| alarm.question != Question::Risks) {
            return banner;
        }
        banner.sentence += &format!(" {}", reach(ranges, now_ms, health.metadata_rpo_ms.unwrap_or_default()));
        catalog.into_iter().fold(banner, |banner, catalog| banner.with_row_log(catalog, now_ms))
    }

    fn without_alarm(health: &Health, has_drill: bool) -> Self {
        let unflushed = health.protection.as_ref().map(|known| &known.unflushed[..]).unwrap_or_default();
        let queue = health.protection.as_ref().and_then(|known| known.describe_queue());
        let (state, summary) = if !unflushed.is_empty() {
            let summary = format!(
                "Flushed rows and metadata are protected. A restore would lose the last inserts and deletes of {}, \
                 which are only in Milvus's message queue.{}",
                unflushed_collections(unflushed),
                queue.map(|queue| format!(" In any collection, {queue}.")).unwrap_or_default()
            );
            ("unflushed", summary)
        } else if health.has_rows && health.rows_rpo_ms.is_none() {
            let summary = "Flushed rows and metadata are protected. It is not known how many newer rows are only in \
                           Milvus's message queue.";
            ("unflushed", summary.into())
        } else if let Some(queue) = queue {
            ("protected", format!("Flushed rows and metadata are protected; {queue}."))
        } else if !health.has_rows {
            ("protected", "The store's keys are protected. No Milvus is protected: the backup has no rows.".into())
        } else {
            ("protected", "Everything is protected.".into())
        };

        let advice =
            (!has_drill).then(|| "No drill (test restore) is recorded yet. Run a drill in the console, or:".into());
        Self {
            level: "ok",
            state: state.into(),
            sentence: summary,
            advice,
            command: (!has_drill).then_some("backup drill"),
        }
    }

    /// Adds for how long the row log has had no gap, unless it covers the whole archive.
    fn with_row_log(mut self, catalog: &Catalog, now_ms: i64) -> Self {
        let spans = catalog.row_spans(catalog.current());
        let recent = spans.rsplit(|span| span.verdict != RowVerdict::Archived).next().unwrap_or_default();
        if let Some(first) =
            recent.first().filter(|first| first.from_ms.since(catalog.opened_at_ms()) > ROWS_CURRENT_MS)
        {
            let period = duration_at_least(now_ms.abs_diff(first.from_ms.0));
            self.sentence +=
                &format!(" Points in time before the last {period} may be missing rows that were not flushed.");
        }
        self
    }
}

/// A sentence on the period that can be restored.
fn reach(ranges: &[Range], now_ms: i64, rpo_ms: u64) -> String {
    let recent = ranges.rsplit(|range| range.state == RangeState::Expired).next().unwrap_or_default();
    let since = recent.first().map_or(now_ms, |range| range.from_ms);

    // objects of the last seconds are still being copied
    let settled = &recent[..recent.iter().rposition(|range| range.state == RangeState::Recoverable).unwrap_or(0)];
    let gaps: Vec<_> = settled.iter().filter(|range| range.state != RangeState::Recoverable).collect();
    let lost = duration(gaps.iter().map(|gap| gap.to_ms.abs_diff(gap.from_ms)).sum());
    let except = if gaps.is_empty() {
        String::new()
    } else {
        format!(", except {lost} in {}", plural(gaps.len() as u64, "gap"))
    };

    let period = duration_at_least(now_ms.abs_diff(since));
    format!("You can restore any point in time of the last {period}, up to {} ago{except}.", duration(rpo_ms))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ranges::tests::range;

    const DAY: i64 = 86_400_000;

    #[test]
    fn the_sentence_counts_gaps_but_neither_expired_times_nor_running_copies() {
        use RangeState::*;
        let ends = [
            (2 * DAY, Expired),
            (3 * DAY, Recoverable),
            (3 * DAY + 840_000, Gap),
            (9 * DAY - 2000, Recoverable),
            (9 * DAY, MetadataOnly),
        ];
        let mut from = 0;
        let ranges = ends.map(|(to, state)| range(std::mem::replace(&mut from, to), to, state));
        assert_eq!(
            reach(&ranges, 9 * DAY, 2000),
            "You can restore any point in time of the last 7 days, up to 2 seconds ago, except 14 minutes in 1 gap."
        );
    }
}
