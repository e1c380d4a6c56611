//! How far back an archive goes, in times.

use serde::Serialize;

use crate::{
    catalog::{Catalog, Timeline},
    ids::UnixMillis,
    rows::RowVerdict,
    spans::{MissingData, RevisionPoint, RevisionRange, Span},
};

/// The times that can be restored completely.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct Reach {
    /// Every time from this one to the newest complete point can be restored. `None` if the current timeline has no
    /// complete point.
    pub continuous_since_ms: Option<UnixMillis>,
    /// The oldest complete point in time of any timeline.
    pub oldest_ms: UnixMillis,
}

impl Catalog {
    /// `None` if no point in time is complete.
    pub fn reach_in_time(&self) -> Option<Reach> {
        let starts = self.timelines().filter_map(|line| Some(line.time_of(self.complete_spans(line).next()?.from)));
        let oldest_ms = starts.min()?;

        let line = self.current();
        let continuous_since_ms = self.complete_spans(line).last().map(|span| {
            // the changes of an outage are archived, but their times are not known
            let outages = line.outages.iter().filter(|outage| outage.after < span.to.revision);
            let row_spans = self.row_spans(line);
            let row_gaps = row_spans.iter().filter(|rows| rows.verdict != RowVerdict::Archived);
            let interruptions = outages.map(|outage| outage.to_ms).chain(row_gaps.filter_map(|gap| gap.to_ms));
            interruptions.fold(line.time_of(span.from), UnixMillis::max)
        });
        Some(Reach { continuous_since_ms, oldest_ms })
    }

    fn complete_spans(&self, line: &Timeline) -> impl Iterator<Item = Span> + use<> {
        self.stretches(line).into_iter().filter_map(|stretch| match stretch {
            RevisionRange::Span(span) if matches!(span.lacks, None | Some(MissingData::NotKept)) => Some(span),
            _ => None,
        })
    }
}

impl Timeline {
    /// The time of a revision; within a segment of the change log, that of the segment's first.
    pub fn time_of(&self, point: RevisionPoint) -> UnixMillis {
        let segment = self.tail.range(..=point.revision).next_back().map(|(_, piece)| piece.segment.first_at_ms);
        point.at_ms.or(segment).unwrap_or(self.began_at_ms)
    }
}
