//! Puts what is unusual before a long history.

use std::collections::VecDeque;

use eyrie_milvus::history::MilvusEvent;
use eyrie_repository::archive::typed_time::local_time;
use eyrie_repository::wording::plural;
use eyrie_restore::history::{HistoryEntry, WriteRun};
use eyrie_text::printable;

/// A history of so many lines fits on a screen.
const SCREEN_LINES: usize = 20;
/// The newest unusual entries that are shown.
const UNUSUAL_MAX: usize = 8;
/// A longer history is printed as it is read.
const HELD_LINES_MAX: usize = 200_000;

/// The lines that wait for the end of the history.
#[derive(Default)]
pub(super) struct Highlights {
    lines: Vec<String>,
    unusual: VecDeque<String>,
    unusual_count: usize,
}

impl Highlights {
    /// Holds back the line of an entry.
    pub(super) fn add(&mut self, entry: &HistoryEntry, line: String) {
        let is_unusual = matches!(
            entry.what.names(),
            ["gap" | "restore", _] | ["database" | "collection" | "partition", "dropped" | "truncated"]
        );
        if is_unusual && !entry.what.in_milvus().is_some_and(MilvusEvent::is_of_leftover) {
            self.unusual_count += 1;
            self.unusual.push_back(line.clone());
            self.unusual.drain(..self.unusual.len().saturating_sub(UNUSUAL_MAX));
        }
        self.lines.push(line);
    }

    /// Whether no more lines can wait.
    pub(super) fn is_full(&self) -> bool {
        self.lines.len() >= HELD_LINES_MAX
    }

    /// The lines alone.
    pub(super) fn into_lines(self) -> String {
        self.lines.concat()
    }

    /// The lines, after the unusual ones if they do not fit on a screen.
    pub(super) fn into_page(self, deletes: Option<WriteRun>) -> String {
        if self.lines.len() <= SCREEN_LINES || self.unusual.is_empty() && deletes.is_none() {
            return self.into_lines();
        }

        let mut page = "Unusual:\n".to_owned();
        if self.unusual_count > self.unusual.len() {
            page += &format!("  {} earlier drops, gaps or new timelines\n", self.unusual_count - self.unusual.len());
        }
        page.extend(self.unusual.iter().map(|line| format!("  {line}")));
        page.extend(deletes.map(|WriteRun { before_ms, collection, rows, .. }| {
            let (time, rows, collection) = (local_time(before_ms), plural(rows, "row"), printable(collection));
            format!("  {time}  the largest series of deletes starts after this time: {rows} in `{collection}`\n")
        }));
        page + "\nAll events:\n" + &self.into_lines()
    }
}
