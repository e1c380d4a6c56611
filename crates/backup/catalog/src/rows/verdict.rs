//! The verdict on the rows that Milvus had not flushed.

use serde::Serialize;

use super::{RowLog, RowLogs};
use crate::catalog::{Catalog, Timeline};
use crate::ids::{Revision, StoredPath, UnixMillis};
use crate::record::RowStop;
use crate::spans::point;

/// The end of all time.
const END: UnixMillis = UnixMillis(i64::MAX);

/// What the archive has of the writes that a revision had only in the message queue.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case", tag = "state")]
pub enum RowVerdict {
    /// All of them, and a restore replays them.
    Archived,
    /// Not all of them.
    Gap {
        /// Why not.
        cause: RowGap,
    },
}

/// Why messages are not in the archive.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, thiserror::Error)]
#[serde(rename_all = "snake_case", tag = "kind")]
pub enum RowGap {
    /// The messages were not read from the queue.
    #[error("{cause}")]
    Unread {
        /// The cause, as text.
        cause: String,
    },
    /// A file is damaged.
    #[error("{path} is damaged: {what}")]
    Damaged {
        /// The file.
        path: StoredPath,
        /// The damage, as text.
        what: String,
    },
    /// Files have expired, or their records are lost.
    #[error("files of the row log have expired, or their records are lost")]
    Missing,
}

/// The state of the row log of the current timeline.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct RowProtection {
    /// A restore of the newest point in time replays every write that was acknowledged before this time.
    pub until_ms: Option<UnixMillis>,
    /// Why newer writes are not protected.
    pub gap: Option<RowGap>,
}

/// A period of a timeline, as `list` shows it. Times are by the writer's clock.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct RowSpan {
    /// The span's beginning.
    pub from_ms: UnixMillis,
    /// The span's end; absent if it is not over.
    pub to_ms: Option<UnixMillis>,
    /// What a restore to a time in it gives.
    #[serde(flatten)]
    pub verdict: RowVerdict,
}

impl Catalog {
    /// The verdict on the unflushed rows of a revision; `None` if no queue was configured then.
    pub(crate) fn row_verdict(&self, line: &Timeline, revision: Revision) -> Option<RowVerdict> {
        let rows = &line.rows;
        let serves = |log: &&RowLog| log.start.from <= revision && (log.mark.until_ms.0 > 0 || log.lost.is_some());
        let mut verdicts = rows.logs.iter().rev().filter(serves).map(|log| {
            let gap = log.reach(self, log.checkpoint_at(revision), log.end_of(revision)).gap;
            let gap = gap.or_else(|| log.describe_gap_after(log.checkpoint_at(revision)));
            match gap.or_else(|| rows.why_ended(log).filter(|_| revision > log.mark.revision)) {
                Some(cause) => RowVerdict::Gap { cause },
                None => RowVerdict::Archived,
            }
        });

        let is_disabled = !rows.is_enabled() && rows.logs.last().is_none_or(|log| revision > log.mark.revision);
        match verdicts.next() {
            _ if is_disabled => None,
            Some(gap @ RowVerdict::Gap { .. }) => {
                verdicts.find(|one| !matches!(one, RowVerdict::Gap { .. })).or(Some(gap))
            }
            None if rows.logs.iter().all(|log| log.mark.until_ms.0 == 0) => {
                rows.unread().map(|cause| RowVerdict::Gap { cause })
            }
            newest => newest,
        }
    }

    /// The state of the row log, for a restore of `revision`, which has all changes of the metadata up to `metadata_ms`.
    pub(crate) fn row_protection(&self, restorable: Option<(Revision, UnixMillis)>) -> Option<RowProtection> {
        let line = self.current();
        let mut protection = RowProtection { until_ms: None, gap: line.rows.unread() };

        if let Some((revision, metadata_ms)) = restorable
            && let Some(reach) = self.row_reach(line, revision, None, END)
        {
            let until_ms = reach.until_ms(revision, metadata_ms);
            let earlier_gap = reach.log.describe_gap_after(reach.log.checkpoint_at(revision));
            protection.until_ms = (until_ms.0 > 0 && earlier_gap.is_none()).then_some(until_ms);
            protection.gap = protection.gap.or(reach.gap).or(earlier_gap);
        }
        (line.rows.is_enabled() || protection.until_ms.is_some()).then_some(protection)
    }

    /// Whether damage cuts the newest revision off from the end of the log that grows, so that a new one must begin.
    pub fn is_row_log_broken(&self) -> bool {
        self.current().rows.open_log().is_some_and(|log| log.reach(self, log.mark.checkpoint_ms, END).gap.is_some())
    }

    /// The periods of a timeline with and without all rows, as far as its metadata can be restored.
    pub fn row_spans(&self, line: &Timeline) -> Vec<RowSpan> {
        let mut spans = Vec::new();
        for run in self.runs(line) {
            let (Some(from_ms), Some(to_ms)) = (point(line, run.from).at_ms, line.current_until(run.to)) else {
                continue;
            };
            let is_newest = Some(run.to) == line.newest_revision();
            for span in self.spans_of_logs(line) {
                let end_ms = if is_newest { span.to_ms } else { Some(span.to_ms.map_or(to_ms, |end| end.min(to_ms))) };
                let from_ms = from_ms.max(span.from_ms);
                if end_ms.is_none_or(|end_ms| from_ms <= end_ms) {
                    spans.push(RowSpan { from_ms, to_ms: end_ms, verdict: span.verdict });
                }
            }
        }
        spans
    }

    fn spans_of_logs(&self, line: &Timeline) -> Vec<RowSpan> {
        let mut spans = Vec::new();
        for (at, log) in line.rows.logs.iter().enumerate() {
            let next_ms = line.rows.logs.get(at + 1).map(|next| next.start.began_ms);
            let end_ms = log.mark.until_ms.max(log.start.began_ms).min(next_ms.unwrap_or(END));

            let mut from_ms = log.start.began_ms;
            if let Some(cause) = log.describe_gap_after(UnixMillis(0)) {
                let flushed = log.files.iter().find(|one| log.gap_after(one.checkpoint_ms).is_none());
                let to_ms = flushed.map_or(end_ms, |one| one.complete_ms.min(end_ms)).max(from_ms);
                spans.push(RowSpan { from_ms, to_ms: Some(to_ms), verdict: RowVerdict::Gap { cause } });
                from_ms = to_ms;
            }
            for one in &log.files {
                let Some(what) = self.damaged.get(&one.file.stored.path) else { continue };
                // until Milvus had flushed all rows of this file
                let flushed = log.files.iter().find(|later| later.checkpoint_ms > one.file.newest_ms);
                let to_ms = flushed.map_or(end_ms, |later| later.complete_ms.min(end_ms));
                let damaged_ms = one.file.oldest_ms.max(from_ms);

                let cause = RowGap::Damaged { path: one.file.stored.path.clone(), what: what.clone() };
                spans.push(RowSpan { from_ms, to_ms: Some(damaged_ms), verdict: RowVerdict::Archived });
                spans.push(RowSpan { from_ms: damaged_ms, to_ms: Some(to_ms), verdict: RowVerdict::Gap { cause } });
                from_ms = from_ms.max(to_ms);
            }
            spans.push(RowSpan { from_ms, to_ms: Some(end_ms), verdict: RowVerdict::Archived });

            let gap = line.rows.why_ended(log).map(|cause| RowVerdict::Gap { cause });
            spans.extend(gap.map(|verdict| RowSpan { from_ms: end_ms, to_ms: next_ms, verdict }));
        }
        spans.retain(|span| span.to_ms.is_none_or(|to_ms| span.from_ms < to_ms));
        spans
    }
}

impl RowLog {
    fn describe_gap_after(&self, checkpoint_ms: UnixMillis) -> Option<RowGap> {
        let until_ms = self.gap_after(checkpoint_ms)?;
        let cause = format!(
            "the queue lost messages before {until_ms} that Milvus has not flushed yet; later messages are archived"
        );
        Some(RowGap::Unread { cause })
    }
}

impl RowLogs {
    /// Why the queue can't be read now.
    fn unread(&self) -> Option<RowGap> {
        let stopped = self.stopped.as_ref().filter(|stopped| stopped.kind != RowStop::Disabled)?;
        Some(RowGap::Unread { cause: stopped.cause.clone() })
    }

    /// Why a log has nothing after its mark; `None` if it is growing, or was switched off.
    fn why_ended(&self, log: &RowLog) -> Option<RowGap> {
        match &log.lost {
            Some(cause) => Some(RowGap::Unread { cause: cause.clone() }),
            None if self.logs.last().is_some_and(|last| last.start == log.start) => self.unread(),
            None => Some(RowGap::Unread { cause: "the row log had to begin again".into() }),
        }
    }
}
