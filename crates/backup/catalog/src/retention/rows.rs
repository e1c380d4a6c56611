//! Retention of row logs: a message is kept while a kept revision may need it.

use std::collections::BTreeSet;

use super::planner::RetentionPlanner;
use super::{Decision, DeleteReason, KeepReason, Kept, PlannedItem, RetainedItem};
use crate::catalog::Timeline;
use crate::record::RowRange;
use crate::rows::RowLogFile;

impl RetentionPlanner<'_> {
    /// Decides about the files of all row logs. Consecutive files with the same decision are one item.
    pub(super) fn rows(&self, kept: &[Kept]) -> Vec<PlannedItem> {
        self.catalog.timelines().flat_map(|line| self.rows_of(line, kept)).collect()
    }

    fn rows_of(&self, line: &Timeline, kept: &[Kept]) -> Vec<PlannedItem> {
        // `latest` replays all messages after the newest restorable revision, however old that is
        let restorable = self.catalog.newest_restorable(line);
        let ranges = kept.iter().filter(|range| range.timeline == line.id);
        let files = ranges.flat_map(|range| {
            let is_latest = restorable.is_none_or(|restorable| range.to >= restorable);
            line.rows.needed(range.from, if is_latest { crate::Revision(i64::MAX) } else { range.to })
        });
        let needed: BTreeSet<_> = files.map(|one| &one.file.stored.path).collect();
        let decide = |one: &RowLogFile| self.decide_rows(one, needed.contains(&one.file.stored.path));

        let mut items = Vec::new();
        for log in &line.rows.logs {
            for group in log.files.chunk_by(|one, next| decide(one) == decide(next)) {
                let (Some(first), Some(last)) = (group.first(), group.last()) else { continue };
                let range = RowRange {
                    timeline: line.id,
                    log: log.start.began_ms,
                    first: first.file.first,
                    last: last.file.last,
                };
                items.push(PlannedItem {
                    subject: RetainedItem::Rows { range, from_ms: first.file.oldest_ms, to_ms: last.file.newest_ms },
                    bytes: group.iter().map(|one| one.file.stored.len).fold(0, u64::saturating_add),
                    age_ms: last.lived.age(self.ages.lived),
                    decision: decide(first),
                });
            }
        }
        items
    }

    fn decide_rows(&self, one: &RowLogFile, is_needed: bool) -> Decision {
        if is_needed {
            return Decision::Kept(KeepReason::RowsOfKeptPoint);
        }
        match self.find_young_or_locked(one.lived.age(self.ages.lived), &one.file.stored) {
            Some(why) => Decision::Kept(why),
            None => Decision::Removed(DeleteReason::RowsFlushed),
        }
    }
}
