//! What can be restored at which time, and the same in a fixed number of columns.

use eyrie_catalog::{Catalog, Cause, MissingData, RevisionRange, TimelineId};
use eyrie_text::printable;
use serde::Serialize;

/// From the best to the worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum RangeState {
    Recoverable,
    /// Retention has left only the full snapshots.
    Expired,
    MetadataOnly,
    Gap,
}

/// A period with one state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct Range {
    pub(crate) from_ms: i64,
    pub(crate) to_ms: i64,
    pub(crate) state: RangeState,
    pub(crate) timeline: TimelineId,
    /// The range's first and last revision; where nothing can be restored, the nearest ones that can.
    pub(crate) revisions: [Option<i64>; 2],
    pub(crate) cause: Option<String>,
}

/// A period that is divided into columns of equal length.
#[derive(Clone, Copy)]
pub(crate) struct Bins {
    pub(crate) from_ms: i64,
    pub(crate) to_ms: i64,
    pub(crate) count: usize,
}

/// All ranges, oldest first.
pub(crate) fn of(catalog: &Catalog) -> Vec<Range> {
    let mut all: Vec<Range> = Vec::new();
    for (spans, timeline) in catalog.spans().into_iter().zip(catalog.timelines()) {
        let lost = |last: &Range, state, cause: String| Range {
            from_ms: last.to_ms,
            to_ms: catalog.head_at_ms().0.max(last.to_ms),
            state,
            timeline: last.timeline,
            revisions: [last.revisions[1], None],
            cause: Some(printable(cause)),
        };
        let why = format!("timeline {} began: {}", timeline.id, timeline.why);
        all.extend(all.last().filter(|last| last.has_metadata()).map(|last| lost(last, RangeState::Gap, why)));
        for stretch in spans.stretches {
            match stretch {
                RevisionRange::Break(gap) => {
                    let state = if gap.cause == Cause::Expired { RangeState::Expired } else { RangeState::Gap };
                    let last = all.last().filter(|last| last.has_metadata());
                    all.extend(last.map(|last| lost(last, state, gap.cause.to_string())));
                }
                RevisionRange::Span(span) => {
                    let from_ms = timeline.time_of(span.from).0;
                    if let Some(last) = all.last_mut() {
                        last.to_ms = from_ms.max(last.from_ms);
                        last.revisions[1] =
                            last.revisions[1].or((last.timeline == timeline.id).then_some(span.from.revision.0));
                    }
                    let unchanged = timeline.seen.filter(|seen| seen.revision <= span.to.revision);
                    let unchanged =
                        unchanged.filter(|seen| seen.revision >= span.from.revision).map(|seen| seen.at_ms.0);
                    let cause = span
                        .lacks
                        .filter(|lacks| *lacks != MissingData::NotKept)
                        .map(|lacks| printable(lacks.to_string()));
                    all.push(Range {
                        from_ms,
                        to_ms: timeline.time_of(span.to).0.max(unchanged.unwrap_or(from_ms)),
                        state: if cause.is_some() { RangeState::MetadataOnly } else { RangeState::Recoverable },
                        timeline: timeline.id,
                        revisions: [span.from, span.to].map(|point| Some(point.revision.0)),
                        cause,
                    });
                }
            }
        }
    }
    all
}

impl Range {
    fn has_metadata(&self) -> bool {
        matches!(self.state, RangeState::Recoverable | RangeState::MetadataOnly)
    }
}

impl Bins {
    /// The column of a time, if it is within the period.
    pub(crate) fn of(self, at_ms: i64) -> Option<usize> {
        let share = at_ms.abs_diff(self.from_ms) as f64 / self.to_ms.abs_diff(self.from_ms) as f64;
        (self.from_ms..self.to_ms).contains(&at_ms).then(|| ((share * self.count as f64) as usize).min(self.count - 1))
    }

    /// The ranges within the period. Those that begin and end in one column become one, with the worst state.
    pub(crate) fn merge(self, ranges: &[Range]) -> Vec<Range> {
        let mut merged: Vec<Range> = Vec::new();
        for range in ranges.iter().filter(|range| range.to_ms >= self.from_ms && range.from_ms < self.to_ms) {
            match merged
                .last_mut()
                .filter(|last| self.of(last.from_ms).is_some_and(|at| Some(at) == self.of(range.to_ms)))
            {
                Some(last) if range.state > last.state => *last = Range { from_ms: last.from_ms, ..range.clone() },
                Some(last) => last.to_ms = range.to_ms,
                None => merged.push(range.clone()),
            }
        }
        merged
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub(crate) fn range(from_ms: i64, to_ms: i64, state: RangeState) -> Range {
        Range { from_ms, to_ms, state, timeline: TimelineId(1), revisions: [None; 2], cause: None }
    }

    #[test]
    fn a_million_ranges_fit_the_columns_and_one_short_gap_stays() {
        let state = |at| if at == 777_777 { RangeState::Gap } else { RangeState::Recoverable };
        let all: Vec<_> = (0..1_000_000).map(|at| range(at * 30, at * 30 + 30, state(at))).collect();
        let merged = Bins { from_ms: 0, to_ms: 30_000_000, count: 600 }.merge(&all);
        let gaps: Vec<_> = merged.iter().filter(|range| range.state == RangeState::Gap).collect();
        assert!(merged.len() <= 1200, "{}", merged.len());
        assert!(matches!(gaps[..], [gap] if (gap.from_ms..gap.to_ms).contains(&(777_777 * 30))), "{gaps:?}");
    }
}
