//! Keeps checkpoints small: old segments and row files are listed in history files, which are written once.
//!
//! ```text
//! loaded:     s1 s2 … s1000  s1001 … s2000  s2001 s2002 s2003
//! unloaded:   [ summary 1 ]  [ summary 2 ]  s2001 s2002 s2003        as in a checkpoint
//! ```
//! Both forms give the same ranges and verdicts, since a summary has neither a gap nor a damaged file. A record that
//! changes an entry retires its history file, and the other entries return to the checkpoints.
//!
//! No repair writes a history file again. Until a copy is put in its place, its part of the change log or the row log
//! is lost, which is up to a week. The full snapshots of that period stay usable.

mod closing;

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};

pub use self::closing::Closing;
use super::{Catalog, Fault, TailPiece, parse_segment_name};
use crate::{
    codec,
    ids::{Revision, Seq, StoredPath, TimelineId, UnixMillis},
    names,
    record::{HistoryClosed, HistorySummary, RecordBody, Stored},
    resolve::{PointInTime, RestoreRequest, Scope},
    rows::RowLogFile,
};

const ENDING: &str = ".history";

/// The contents of history files; `None` for a missing one.
pub type HistoryFiles = BTreeMap<StoredPath, Option<Vec<u8>>>;

/// The history files of a catalog.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct History {
    closed: Vec<HistoryClosed>,
    /// Files that only the checkpoints before a record need.
    retired: Vec<(Seq, Stored)>,
}

/// Whether this is the name of a history file.
pub fn is_history_file(path: &StoredPath) -> bool {
    path.as_str().starts_with(names::CHECKPOINT) && path.as_str().ends_with(ENDING)
}

impl History {
    pub(crate) fn is_empty(&self) -> bool {
        self.closed.is_empty() && self.retired.is_empty()
    }

    /// The files that the next checkpoint needs.
    pub(super) fn closed_files(&self) -> impl Iterator<Item = &Stored> {
        self.closed.iter().map(HistoryClosed::file)
    }

    /// Removes and returns the retired files that no checkpoint from `before` on needs.
    pub(super) fn expire(&mut self, before: Seq) -> Vec<Stored> {
        self.retired.extract_if(.., |(seq, _)| *seq < before).map(|(_, file)| file).collect()
    }
}

impl Catalog {
    /// The history files that any kept checkpoint needs.
    pub fn history_files(&self) -> impl Iterator<Item = &Stored> {
        self.history.closed_files().chain(self.history.retired.iter().map(|(_, file)| file))
    }

    /// The history files whose entries are not in memory.
    pub fn unloaded_history(&self) -> impl Iterator<Item = &Stored> {
        self.unloaded().map(HistoryClosed::file)
    }

    /// Whether the history must be loaded before this record is drafted or applied.
    pub fn needs_history_for(&self, what: &RecordBody) -> bool {
        self.unloaded().any(|closed| self.is_changed_by(closed, what) && !self.is_damaged(&closed.file().path))
    }

    /// Whether the history must be loaded to restore this point in time, or to say why it can't be.
    pub fn needs_history_at(&self, at: PointInTime, timeline: Option<TimelineId>) -> bool {
        if self.unloaded().next().is_none() {
            return false;
        }
        let resolve = |scope| self.resolve(RestoreRequest { at, timeline, scope });
        let Ok(point) = resolve(Scope::Everything).or_else(|_| resolve(Scope::MetadataOnly)) else { return true };
        let Some(line) = self.timeline(point.timeline) else { return true };

        // a restore may step back a few seconds, into the chain before
        let earlier = line.fulls.range(..point.full.seq).next_back().map_or(&point.full, |(_, full)| full);
        let from = earlier.taken.revision;
        let mut segments = line.overlapping(from, Revision(i64::MAX)).map(|piece| &piece.segment.stored);
        let mut rows = line.rows.needed(from, Revision(i64::MAX)).map(|one| &one.file.stored);
        segments.any(|stored| is_history_file(&stored.path)) || rows.any(|stored| is_history_file(&stored.path))
    }

    /// Replaces summaries by the entries in these files. Returns what is wrong with the unusable ones; their summaries
    /// stay, and count as damaged.
    pub fn load_history(&mut self, files: &HistoryFiles) -> Vec<String> {
        let mut problems = Vec::new();
        for closed in self.unloaded().cloned().collect::<Vec<_>>() {
            let path = &closed.file().path;
            let Some(content) = files.get(path) else { continue };
            match self.load_entries(&closed, content.as_deref()) {
                Ok(()) => _ = self.damaged.remove(path),
                Err(what) => {
                    problems.push(format!("its history file {path} is damaged: {what}"));
                    self.damaged.insert(path.clone(), what);
                }
            }
        }
        problems
    }

    /// Replaces the entries of all history files by their summaries.
    pub fn unload_history(&mut self) {
        for closed in &self.history.closed {
            let Some(line) = self.timelines.get_mut(&closed.timeline) else { continue };
            let removed: Vec<Stored> = match &closed.summary {
                HistorySummary::Tail(summary) => {
                    let range = summary.segment.first..=summary.segment.last;
                    let removed = line.tail.extract_if(range, |_, _| true).map(|(_, one)| one.segment.stored).collect();
                    line.tail.insert(summary.segment.first, summary.clone());
                    removed
                }
                HistorySummary::Rows { log, file } => {
                    let Some(log) = line.rows.logs.iter_mut().find(|one| one.start.began_ms == *log) else { continue };
                    let range = log.overlapping(&file.file);
                    log.files.splice(range, [file.clone()]).map(|one| one.file.stored).collect()
                }
            };
            for stored in removed.iter().filter(|stored| !is_history_file(&stored.path)) {
                self.names.remove(&stored.path);
            }
        }
    }

    /// Whether a file may be one of those that an unloaded history file lists.
    pub(super) fn may_be_in_history(&self, path: &StoredPath) -> bool {
        [names::TAIL, names::ROWS].iter().any(|folder| path.as_str().starts_with(folder))
            && self.unloaded().next().is_some()
    }

    pub(super) fn check_closed(&self, closed: &HistoryClosed) -> Result<(), Fault> {
        let line = self.timeline(closed.timeline);
        let files: Vec<&Stored> = match &closed.summary {
            HistorySummary::Tail(TailPiece { segment, .. }) => {
                let covered = line.map(|line| line.covered(segment.first, segment.last)).transpose()?;
                covered.into_iter().flatten().map(|piece| &piece.segment.stored).collect()
            }
            HistorySummary::Rows { log, file } => {
                self.row_files(closed.timeline, *log, file).iter().map(|one| &one.file.stored).collect()
            }
        };
        let is_open = files.iter().all(|stored| !is_history_file(&stored.path) && !self.is_damaged(&stored.path));
        if is_open && files.len() == closed.entries && is_history_file(&closed.file().path) {
            Ok(())
        } else {
            Err(Fault::InvalidValues("a history file does not exactly cover existing entries"))
        }
    }

    pub(super) fn close_history(&mut self, closed: &HistoryClosed) {
        self.names.insert(closed.file().path.clone());
        self.history.closed.push(closed.clone());
    }

    /// Retires the history files whose entries a record changes.
    pub(super) fn retire_history(&mut self, seq: Seq, what: &RecordBody) {
        while let Some(at) = self.history.closed.iter().position(|closed| self.is_changed_by(closed, what)) {
            let file = self.history.closed.remove(at).file().clone();
            self.history.retired.push((seq, file));
        }
    }

    /// The history files that begin in a range of revisions. A verification of that range has read them.
    pub(super) fn history_files_in(&self, timeline: TimelineId, range: &RangeInclusive<Revision>) -> Vec<StoredPath> {
        let is_inside = |closed: &&HistoryClosed| match &closed.summary {
            HistorySummary::Tail(piece) => closed.timeline == timeline && range.contains(&piece.segment.last),
            HistorySummary::Rows { file, .. } => closed.timeline == timeline && range.contains(&file.revision),
        };
        self.history.closed.iter().filter(is_inside).map(|closed| closed.file().path.clone()).collect()
    }

    fn unloaded(&self) -> impl Iterator<Item = &HistoryClosed> {
        self.history.closed.iter().filter(|closed| match &closed.summary {
            HistorySummary::Tail(summary) => {
                self.timeline(closed.timeline).and_then(|line| line.tail.get(&summary.segment.first)) == Some(summary)
            }
            HistorySummary::Rows { log, file } => self.row_files(closed.timeline, *log, file).first() == Some(file),
        })
    }

    /// The entries of a row log that have the parts of a summary.
    fn row_files(&self, timeline: TimelineId, log: UnixMillis, summary: &RowLogFile) -> &[RowLogFile] {
        let log = self.timeline(timeline).and_then(|line| line.rows.logs.iter().find(|one| one.start.began_ms == log));
        log.map_or(&[], |log| &log.files[log.overlapping(&summary.file)])
    }

    fn load_entries(&mut self, closed: &HistoryClosed, content: Option<&[u8]>) -> Result<(), String> {
        let content = content.ok_or("it is missing")?;
        if !closed.file().hash.matches(content) {
            return Err("checksum mismatch".into());
        }
        let line = self.timelines.get_mut(&closed.timeline).ok_or("its timeline does not exist")?;
        match &closed.summary {
            HistorySummary::Tail(_) => {
                let pieces: Vec<TailPiece> = codec::decode_state(content).map_err(|error| error.what())?;
                self.names.extend(pieces.iter().map(|piece| piece.segment.stored.path.clone()));
                // the first one replaces the summary
                line.tail.extend(pieces.into_iter().map(|piece| (piece.segment.first, piece)));
            }
            HistorySummary::Rows { log, file } => {
                let files: Vec<RowLogFile> = codec::decode_state(content).map_err(|error| error.what())?;
                let log = line.rows.logs.iter_mut().find(|one| one.start.began_ms == *log);
                let log = log.ok_or("its row log does not exist")?;
                self.names.extend(files.iter().map(|one| one.file.stored.path.clone()));
                let range = log.overlapping(&file.file);
                drop(log.files.splice(range, files));
            }
        }
        Ok(())
    }

    fn is_changed_by(&self, closed: &HistoryClosed, what: &RecordBody) -> bool {
        match &closed.summary {
            HistorySummary::Tail(TailPiece { segment, .. }) => {
                let meets = |(timeline, first, last): (TimelineId, Revision, Revision)| {
                    timeline == closed.timeline && first <= segment.last && last >= segment.first
                };
                match what {
                    RecordBody::Expired(expired) => {
                        expired.tails.iter().any(|one| meets((one.timeline, one.first, one.last)))
                    }
                    RecordBody::TailMerged(merged) => meets((self.current, merged.segment.first, merged.segment.last)),
                    RecordBody::Verified(found) => {
                        found.damaged.iter().filter_map(|one| parse_segment_name(&one.path)).any(meets)
                    }
                    _ => false,
                }
            }
            HistorySummary::Rows { log, file } => {
                let meets = |(timeline, first, last): (TimelineId, u64, u64)| {
                    timeline == closed.timeline && first <= file.file.last && last >= file.file.first
                };
                match what {
                    RecordBody::Expired(expired) => {
                        expired.rows.iter().any(|one| one.log == *log && meets((one.timeline, one.first, one.last)))
                    }
                    RecordBody::RowsMerged(one) => {
                        one.log == *log && meets((self.current, one.file.first, one.file.last))
                    }
                    RecordBody::Verified(found) => {
                        found.damaged.iter().filter_map(|one| super::file_names::parse_rows_name(&one.path)).any(meets)
                    }
                    _ => false,
                }
            }
        }
    }
}
