//! Selects the entries for the next history file.

use super::{ENDING, is_history_file};
use crate::{
    Error,
    catalog::{Catalog, TailPiece, Timeline, describe_file},
    codec,
    ids::{LivedMillis, Revision, Seq, Sha256, StoredPath, TimelineId},
    limits::{HISTORY_AGE_MS, HISTORY_ENTRIES_MAX, HISTORY_ENTRIES_MIN, HISTORY_OPEN_MAX},
    names,
    record::{HistoryClosed, HistorySummary, Plain, RecordBody, RowFile, Segment, Stored},
    rows::{RowLog, RowLogFile},
};

/// A history file to write, and then its record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Closing {
    /// The name of the file.
    pub path: StoredPath,
    /// The history file's content.
    pub bytes: Vec<u8>,
    pub record: RecordBody,
}

impl Catalog {
    /// The history file that is due, if any. `nonce` has letters and digits.
    ///
    /// # Errors
    /// The nonce is not valid in a name.
    pub fn next_closing(&self, nonce: &str) -> Result<Option<Closing>, Error> {
        // the records of a replica replace entries without regard to history files
        if self.replica().is_some() {
            return Ok(None);
        }
        let path = StoredPath::new(format!("{}{:012}-{nonce}{ENDING}", names::CHECKPOINT, self.head.seq.0))?;
        let runs_of_segments = self.timelines().flat_map(|line| self.runs_of_segments(line));
        if let Some((timeline, pieces)) = choose_run(runs_of_segments) {
            let bytes = codec::encode_state(self.format, &pieces);
            let summary = summarize_segments(&pieces, describe_file(path.clone(), &bytes));
            let sizes = pieces.iter().map(|piece| piece.segment.stored.len);
            return Ok(Some(Closing { path, bytes, record: record(timeline, sizes, HistorySummary::Tail(summary)) }));
        }

        let logs = self.timelines().flat_map(|line| line.rows.logs.iter().map(move |log| (line, log)));
        let runs_of_rows = logs.flat_map(|(line, log)| {
            let place = (line.id, log.start.began_ms);
            self.runs_of_rows(line, log).into_iter().map(move |run| (place, run))
        });
        Ok(choose_run(runs_of_rows).map(|((timeline, log), files)| {
            let bytes = codec::encode_state(self.format, &files);
            let summary =
                HistorySummary::Rows { log, file: summarize_rows(&files, describe_file(path.clone(), &bytes)) };
            Closing { path, bytes, record: record(timeline, files.iter().map(|one| one.file.stored.len), summary) }
        }))
    }

    fn runs_of_segments<'a>(&'a self, line: &'a Timeline) -> Vec<(TimelineId, Vec<&'a TailPiece>)> {
        let closed = self.closed_in(line.id);
        let is_closed = |first: Revision| {
            closed.iter().any(|one| match one {
                HistorySummary::Tail(all) => (all.segment.first..=all.segment.last).contains(&first),
                HistorySummary::Rows { .. } => false,
            })
        };
        let end = self.end_of_history(line);
        let is_due = |piece: &&TailPiece| {
            let Segment { first, last, inline, stored, .. } = &piece.segment;
            *last < end && inline.is_none() && self.is_old_and_intact(piece.lived, stored) && !is_closed(*first)
        };

        let due: Vec<&TailPiece> = line.tail.values().filter(is_due).collect();
        let runs = due.chunk_by(|one, next| one.segment.last.next() == next.segment.first);
        runs.map(|run| (line.id, run.to_vec())).collect()
    }

    fn runs_of_rows<'a>(&'a self, line: &Timeline, log: &'a RowLog) -> Vec<Vec<&'a RowLogFile>> {
        let closed = self.closed_in(line.id);
        let is_closed = |first: u64| {
            closed.iter().any(|one| match one {
                HistorySummary::Rows { log: of, file } => {
                    *of == log.start.began_ms && (file.file.first..=file.file.last).contains(&first)
                }
                HistorySummary::Tail(_) => false,
            })
        };
        let end = self.end_of_history(line);
        let is_due = |one: &&RowLogFile| {
            one.revision < end && self.is_old_and_intact(one.lived, &one.file.stored) && !is_closed(one.file.first)
        };
        let keys = |one: &RowLogFile| (one.file.is_encrypted, self.key_period_of(one.seq));

        // the last file follows the mark
        let due: Vec<&RowLogFile> = log.files.iter().take(log.files.len().saturating_sub(1)).filter(is_due).collect();
        let runs =
            due.chunk_by(|one, next| one.file.last.saturating_add(1) == next.file.first && keys(one) == keys(next));
        runs.map(<[_]>::to_vec).collect()
    }

    fn closed_in(&self, timeline: TimelineId) -> Vec<&HistorySummary> {
        self.history.closed.iter().filter(|closed| closed.timeline == timeline).map(|closed| &closed.summary).collect()
    }

    /// The two newest snapshot chains stay in the checkpoints.
    fn end_of_history(&self, line: &Timeline) -> Revision {
        if line.id != self.current {
            return Revision(i64::MAX);
        }
        line.fulls.values().nth_back(1).map_or(Revision(0), |full| full.taken.revision)
    }

    fn is_old_and_intact(&self, lived: LivedMillis, stored: &Stored) -> bool {
        lived.age(self.lived) >= HISTORY_AGE_MS && !self.is_damaged(&stored.path) && !is_history_file(&stored.path)
    }

    /// The position of the recipients of a record among those of all periods.
    pub(crate) fn key_period_of(&self, seq: Seq) -> usize {
        self.earlier_keys.partition_point(|period| period.until <= seq)
    }
}

/// The beginning of the longest run, if there are too many entries in all.
fn choose_run<P, T>(runs: impl Iterator<Item = (P, Vec<T>)>) -> Option<(P, Vec<T>)> {
    let mut open = 0;
    let (place, mut run) = runs.inspect(|(_, run)| open += run.len()).max_by_key(|(_, run)| run.len())?;
    run.truncate(HISTORY_ENTRIES_MAX);
    (open > HISTORY_OPEN_MAX && run.len() >= HISTORY_ENTRIES_MIN).then_some((place, run))
}

fn record(timeline: TimelineId, sizes: impl ExactSizeIterator<Item = u64>, summary: HistorySummary) -> RecordBody {
    let entries = sizes.len();
    let stored_bytes = sizes.fold(0, u64::saturating_add);
    RecordBody::HistoryClosed(Box::new(HistoryClosed { timeline, entries, stored_bytes, summary }))
}

fn summarize_segments(pieces: &[&TailPiece], stored: Stored) -> TailPiece {
    let first = pieces[0];
    let last = pieces[pieces.len() - 1];
    let segment = Segment {
        first: first.segment.first,
        first_at_ms: first.segment.first_at_ms,
        events: pieces.iter().map(|piece| piece.segment.events).fold(0, u64::saturating_add),
        followed_as: Some(last.segment.followed_as.unwrap_or(last.segment.plain.sha256)),
        plain: Plain { len: stored.len, sha256: Sha256(stored.hash.bytes()) },
        stored,
        ..last.segment.clone()
    };
    TailPiece { seq: last.seq, segment, lived: last.lived }
}

fn summarize_rows(files: &[&RowLogFile], stored: Stored) -> RowLogFile {
    let first = files[0];
    let last = files[files.len() - 1];
    let oldest_ms = files.iter().map(|one| one.file.oldest_ms).min().unwrap_or(first.file.oldest_ms);
    let file =
        RowFile { last: last.file.last, oldest_ms, newest_ms: last.file.newest_ms, stored, ..first.file.clone() };
    RowLogFile { file, lived: last.lived, complete_ms: last.complete_ms, ..*first }
}
