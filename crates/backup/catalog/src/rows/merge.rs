//! Selects the short files of a row log to join into longer ones.

use super::RowLogFile;
use crate::catalog::Catalog;
use crate::ids::UnixMillis;
use crate::limits::{MERGE_SPAN_MS, ROWS_MERGE_BYTES_MAX};
use crate::record::RowFile;

/// Consecutive files to store as one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RowMerge {
    /// The files' log, by [`RowLogStart::began_ms`](crate::record::RowLogStart::began_ms).
    pub log: UnixMillis,
    /// The files, in order; at least two, each with one part.
    pub files: Vec<RowFile>,
}

impl Catalog {
    /// The oldest merge that is due in the current timeline. Files that may still get successors are left alone.
    pub fn next_row_merge(&self) -> Option<RowMerge> {
        let rows = &self.current().rows;
        rows.logs.iter().find_map(|log| {
            let is_growing = rows.open_log().is_some_and(|open| open.start == log.start);
            let mut rest = &log.files[..];
            while !rest.is_empty() {
                let (group, later) = rest.split_at(self.group_len(rest));
                let is_over = !later.is_empty() || !is_growing || window(&group[0]) < self.lived.0 / MERGE_SPAN;
                if is_over && group.len() > 1 {
                    let files = group.iter().map(|one| one.file.clone()).collect();
                    return Some(RowMerge { log: log.start.began_ms, files });
                }
                rest = later;
            }
            None
        })
    }

    /// The number of files at the start that fit into one; at least 1.
    fn group_len(&self, files: &[RowLogFile]) -> usize {
        let is_short = |one: &RowLogFile| one.file.first == one.file.last && !self.is_damaged(&one.file.stored.path);
        let recipients = |one: &RowLogFile| self.key_period_of(one.seq);

        let mut bytes = files.first().map_or(0, |first| first.file.stored.len);
        let fitting = files.windows(2).take_while(|two| {
            bytes = bytes.saturating_add(two[1].file.stored.len);
            two.iter().all(is_short)
                && two[0].file.last.saturating_add(1) == two[1].file.first
                && (window(&two[0]), recipients(&two[0])) == (window(&two[1]), recipients(&two[1]))
                && bytes <= ROWS_MERGE_BYTES_MAX
        });
        1 + fitting.count()
    }
}

const MERGE_SPAN: u64 = MERGE_SPAN_MS.unsigned_abs();

fn window(one: &RowLogFile) -> u64 {
    one.lived.0 / MERGE_SPAN
}
