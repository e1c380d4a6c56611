//! The commands that undo the drops and truncates of a history.

use std::collections::{BTreeMap, VecDeque};

use eyrie_catalog::{Revision, TimelineId};
use eyrie_milvus_formats::history::{Action, MilvusEvent, Subject};
use eyrie_restore::history::HistoryEntry;
use eyrie_text::{ArchiveFlags, command, shell_word};

use crate::output::is_verbose;

/// The newest drops whose commands follow a history.
const DROPS_SHOWN_MAX: usize = 10;

/// The newest drops and truncates, and what their commands need.
pub(super) struct Drops {
    /// The user's flags for the archive and its key.
    pub(super) flags: ArchiveFlags,
    /// Revisions of other timelines are printed with theirs.
    pub(super) current: TimelineId,
    /// Whether the source has several Milvus, so that each line names its own.
    pub(super) names_roots: bool,
    pub(super) has_row_log: bool,
    /// The first revision that the archive has of each timeline.
    pub(super) oldest: BTreeMap<TimelineId, Revision>,
    pub(super) newest: VecDeque<HistoryEntry>,
    /// Whether a collection has received the name of the newest drop since.
    pub(super) is_name_reused: bool,
}

impl Drops {
    /// Keeps an entry if it is a drop or a truncate.
    pub(super) fn add(&mut self, entry: HistoryEntry) {
        let is_loss = |event: &MilvusEvent| event.is_removal() && !event.is_of_leftover();
        if entry.what.in_milvus().is_some_and(is_loss) && self.has_state_before(&entry) {
            self.newest.push_front(entry);
            self.newest.truncate(DROPS_SHOWN_MAX);
            self.is_name_reused = false;
        } else if let Some((event, dropped)) =
            entry.what.in_milvus().zip(self.newest.front().and_then(|drop| drop.what.in_milvus()))
        {
            let gets_name =
                event.kind == Subject::Collection && (event.action == Action::Created || event.renamed_from.is_some());
            let is_same_name =
                (&event.root, &event.database, &event.name) == (&dropped.root, &dropped.database, &dropped.name);
            self.is_name_reused |=
                gets_name && is_same_name && (dropped.kind, dropped.action) == (Subject::Collection, Action::Dropped);
        }
    }

    /// The command that undoes an entry, if it is a drop or a truncate whose first step Milvus has recorded.
    pub(super) fn write_exact_command(&self, entry: &HistoryEntry) -> Option<String> {
        let event = entry
            .what
            .in_milvus()
            .filter(|event| event.is_removal() && event.is_task && self.has_state_before(entry))?;
        Some(self.write_command(entry, event, &entry.before_revision?.to_string()))
    }

    /// Prints the commands. `is_last`: no filter can have hidden a later drop or truncate.
    pub(super) fn print_commands(&self, is_last: bool) {
        let Some(last) = self.newest.front() else { return };
        let (Some(before), Some(event)) = (last.before_revision, last.what.in_milvus()) else { return };
        let change = if event.action == Action::Truncated { "truncate" } else { "drop" };

        let time = last.last_time_before_drop().filter(|_| self.has_row_log);
        let before = time.map_or_else(|| before.to_string(), |time| time.to_string());
        let moment = if self.has_row_log && is_last { "before-drop" } else { &before };
        let command = self.write_command(last, event, moment);
        if self.is_name_reused {
            let name = shell_word(format!("{}_dropped", event.name));
            eprintln!(
                "\nThe last dropped collection was restored or created again. To restore it beside that one:\n  {command} --as {name}"
            );
        } else {
            eprintln!("\nTo undo the last {change} in the running Milvus:\n  {command}");
        }
        if event.action == Action::Truncated {
            eprintln!("The current collection, with the rows written since the truncate, is kept under another name.");
        }
        if !self.has_row_log {
            eprintln!("The archive has no row log, so rows that Milvus had not flushed are not restored.");
        }

        let earlier: Vec<String> =
            self.newest.iter().skip(1).filter_map(|entry| self.write_exact_command(entry)).collect();
        if !is_verbose() {
            if !earlier.is_empty() {
                eprintln!("For the commands that undo earlier drops, add -v.");
            }
            return;
        }
        if !earlier.is_empty() {
            eprintln!("\nFor earlier drops and truncates, newest first:");
            earlier.iter().for_each(|command| eprintln!("  {command}"));
        }

        eprintln!(
            "\nTo inspect the data before the last {change}, in a second Milvus:\n  {} --at {before}{}",
            command!("open").on(&self.flags),
            self.write_timeline(last)
        );
    }

    fn write_command(&self, entry: &HistoryEntry, event: &MilvusEvent, moment: &str) -> String {
        let collection = event.collection.as_deref().unwrap_or_default();
        let name = shell_word(super::qualify_name(event.database.as_deref(), collection));

        let mut command = format!("{} --collection {name}", command!("restore").on(&self.flags));
        if event.kind == Subject::Partition {
            command += &format!(" --partition {}", shell_word(&event.name));
        }
        if self.names_roots {
            command += &format!(" --milvus-root {}", shell_word(&event.root));
        }
        command += &format!(" --at {moment}{}", self.write_timeline(entry));
        if event.action == Action::Truncated {
            command += " --replace";
        }
        command
    }

    /// A change may have begun before the first snapshot.
    fn has_state_before(&self, entry: &HistoryEntry) -> bool {
        entry.before_revision >= self.oldest.get(&entry.at.timeline).copied()
    }

    fn write_timeline(&self, entry: &HistoryEntry) -> String {
        if entry.at.timeline == self.current { String::new() } else { format!(" --timeline {}", entry.at.timeline) }
    }
}
