//! Fits a history on a screen: what is unusual comes first, and everyday writes are summed up.

use std::collections::{BTreeMap, VecDeque};
use std::fmt::Write;

use eyrie_archive::typed_time::local_time;
use eyrie_archive::wording::plural;
use eyrie_catalog::UnixMillis;
use eyrie_milvus_formats::history::{Action, MilvusEvent, Subject, grouped};
use eyrie_restore::history::{HistoryEntry, WriteRun};
use eyrie_text::printable;

/// A history of so many lines is printed as it is. The rest of a screen is for the next step.
const LINES_MAX: usize = 15;
/// The newest unusual events that a summary shows.
const UNUSUAL_MAX: usize = 4;
/// The collections whose writes a summary shows.
const COLLECTIONS_MAX: usize = 3;

/// What is kept of a history until its end. Only the number of collections makes it grow.
#[derive(Default)]
pub(super) struct Summary {
    /// All lines, as long as they fit.
    lines: Newest,
    /// The times of the first and the last event.
    period: Option<(UnixMillis, UnixMillis)>,
    /// Drops, truncates, gaps and restores.
    unusual: Newest,
    /// The rows of each collection, by what was done to them.
    writes: BTreeMap<String, BTreeMap<&'static str, u64>>,
    /// Changes of schemas, indexes and users.
    changes: Newest,
}

/// The last lines of a series.
#[derive(Default)]
struct Newest {
    lines: VecDeque<String>,
    count: usize,
}

impl Summary {
    /// `line` describes the entry, and ends with a line break.
    pub(super) fn add(&mut self, entry: &HistoryEntry, line: &str) {
        self.lines.add(line);
        self.period.get_or_insert((entry.at.at_ms, entry.at.at_ms)).1 = entry.at.at_ms;

        match entry.what.in_milvus() {
            None => self.unusual.add(line),
            Some(event) if is_unusual(event) => self.unusual.add(line),
            Some(event) if event.kind == Subject::Rows => self.add_rows(event, entry.before_ms.is_some()),
            Some(_) => self.changes.add(line),
        }
    }

    /// The text for the screen. `deletes` is the largest series of deletes.
    pub(super) fn write(&self, deletes: Option<&WriteRun>) -> String {
        let Some((first_ms, last_ms)) = self.period.filter(|_| self.lines.count > LINES_MAX) else {
            return self.lines.lines.iter().map(String::as_str).collect();
        };
        let events = plural(self.lines.count as u64, "event");
        let mut text =
            format!("{events} from {} to {}; -v lists them all.\n", local_time(first_ms), local_time(last_ms));

        let has_only_unusual = self.unusual.count == self.lines.count;
        text += &self.unusual.write("Unusual", if has_only_unusual { LINES_MAX - 2 } else { UNUSUAL_MAX });
        if let Some(run) = deletes {
            let rows = plural(run.rows, "row");
            let collection = printable(&run.collection);
            let start = local_time(UnixMillis(run.before_ms.0 + 1));
            let _ = writeln!(text, "The largest series of deletes: {rows} in `{collection}`, from {start}.");
        }
        text += &self.write_rows();

        let room = LINES_MAX.saturating_sub(text.lines().count() + 1);
        text + &self.changes.write("Changes", room.max(1))
    }

    /// A flushed delete is also a delete of the row log, so the two are counted apart.
    fn add_rows(&mut self, event: &MilvusEvent, is_of_row_log: bool) {
        let effect = match (event.action, is_of_row_log) {
            (Action::Inserted, _) => "inserted",
            (Action::Upserted, _) => "upserted",
            (Action::Deleted, true) => "deleted",
            (Action::Deleted, false) => "flushed as deleted",
            (Action::Flushed, _) => "flushed",
            _ => return,
        };
        let name = super::qualify_name(event.database.as_deref(), event.collection.as_deref().unwrap_or_default());
        *self.writes.entry(name).or_default().entry(effect).or_default() += event.rows.unwrap_or(0).unsigned_abs();
    }

    /// The busiest collections. Flushes count only where they show more than the row log. An upsert is flushed as a delete too.
    fn write_rows(&self) -> String {
        let mut all: Vec<_> = self.writes.iter().collect();
        all.sort_by_key(|(_, rows)| std::cmp::Reverse(rows.values().sum::<u64>()));

        let mut text = match all.len() {
            0 => String::new(),
            1..=COLLECTIONS_MAX => "Rows:\n".to_owned(),
            count => format!("Rows, in the busiest {COLLECTIONS_MAX} of {count} collections:\n"),
        };
        for (name, rows) in all.into_iter().take(COLLECTIONS_MAX) {
            let describe = |effects: &[&str]| -> Vec<String> {
                effects.iter().filter_map(|effect| Some(format!("{} {effect}", grouped(*rows.get(effect)?)))).collect()
            };
            let mut parts = describe(&["inserted", "upserted", "deleted"]);
            if parts.is_empty() {
                parts = describe(&["flushed"]);
            }
            if rows.get("flushed as deleted") > rows.get("deleted") && !rows.contains_key("upserted") {
                parts.extend(describe(&["flushed as deleted"]));
            }
            let _ = writeln!(text, "  `{}`: {}", printable(name), parts.join(", "));
        }
        text
    }
}

impl Newest {
    fn add(&mut self, line: &str) {
        self.count += 1;
        if self.lines.len() == LINES_MAX {
            self.lines.pop_front();
        }
        self.lines.push_back(line.to_owned());
    }

    fn write(&self, title: &str, limit: usize) -> String {
        let heading = match self.count {
            0 => return String::new(),
            count if count <= limit => format!("{title}:\n"),
            count => format!("{title}, the newest {limit} of {count}:\n"),
        };
        let shown = self.lines.iter().skip(self.lines.len().saturating_sub(limit));
        shown.fold(heading, |text, line| text + "  " + line)
    }
}

fn is_unusual(event: &MilvusEvent) -> bool {
    let is_database_drop = event.kind == Subject::Database && event.action == Action::Dropped;
    let is_odd_change =
        event.kind == Subject::Rows && matches!(event.action, Action::Dropped | Action::Changed | Action::Restored);
    (event.is_removal() || is_database_drop || is_odd_change) && !event.is_of_leftover()
}

#[cfg(test)]
mod tests {
    use eyrie_catalog::{Revision, TimelineId};
    use eyrie_restore::history::{EntryContent, Position};

    use super::*;

    fn add(summary: &mut Summary, kind: Subject, action: Action, collection: &str) {
        let event = MilvusEvent {
            root: "by-dev".into(),
            kind,
            action,
            name: collection.into(),
            database: None,
            collection: Some(collection.into()),
            collection_id: None,
            rows: Some(10),
            detail: String::new(),
            first_revision: None,
            is_task: false,
            has_earlier_removals: false,
            renamed_from: None,
            granted_on: None,
            is_uncounted: false,
        };
        let line = format!("{event}\n");
        let entry = HistoryEntry {
            at: Position { timeline: TimelineId(1), revision: Revision(1), at_ms: UnixMillis(1000) },
            before_revision: None,
            before_ms: (action != Action::Flushed).then_some(UnixMillis(999)),
            exact: true,
            text: String::new(),
            what: EntryContent::Milvus(event),
        };
        summary.add(&entry, &line);
    }

    #[test]
    fn an_old_drop_stays_visible_among_everyday_writes_which_are_summed_up() {
        let mut summary = Summary::default();
        add(&mut summary, Subject::Collection, Action::Dropped, "nests");
        add(&mut summary, Subject::Rows, Action::Dropped, "eggs");
        let drops = summary.write(None);
        for _ in 0..200 {
            add(&mut summary, Subject::Rows, Action::Inserted, "birds");
            add(&mut summary, Subject::Rows, Action::Flushed, "birds");
        }

        let text = summary.write(None);
        assert!(text.starts_with("402 events") && drops.lines().all(|line| text.contains(line)), "{text}");
        assert!(text.ends_with("`birds`: 2,000 inserted\n"), "{text}");
    }

    #[test]
    fn every_history_fits_on_a_screen() {
        let mut summary = Summary::default();
        for number in 0..40 {
            let name = format!("birds_{number}");
            add(&mut summary, Subject::Index, Action::Created, &name);
            add(&mut summary, Subject::Rows, Action::Deleted, &name);
            add(&mut summary, Subject::Collection, Action::Dropped, &name);

            let text = summary.write(None);
            assert!(text.lines().count() <= LINES_MAX && text.contains(&name), "{text}");
        }
    }
}
