//! Which files of a row log a point in time needs, and up to which time they are complete.

use super::{RowGap, RowLog, RowLogFile, RowLogs};
use crate::catalog::{Catalog, Timeline};
use crate::ids::{Revision, UnixMillis};

/// Files after the first one that was read later than a revision, which may still have writes from its time: Milvus
/// gives a write its time before it appends it.
const LATER_FILES: usize = 1;
/// How long before its commit a transaction of Milvus may have begun. Milvus gives one up after 10 s without a message.
const TRANSACTION_MAX_MS: i64 = 60_000;

/// What a row log has of a period.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RowReach<'a> {
    pub log: &'a RowLog,
    /// The files with its messages, in order.
    pub files: Vec<&'a RowLogFile>,
    /// The files have all messages up to this time, by Milvus's clock. It is not after the end of the period.
    pub complete_ms: UnixMillis,
    /// If they reach the end of the log before that of the period: its [`RowMark::complete_ts`](crate::record::RowMark).
    pub complete_ts: Option<u64>,
    /// The files that are missing or damaged after that time.
    pub gap: Option<RowGap>,
    /// The periods before that time whose files were left out; see [`Catalog::skipping_row_gaps`].
    pub skipped: Vec<(UnixMillis, UnixMillis)>,
}

impl Catalog {
    /// The state for a reader that wants the messages after a damaged or missing file too.
    #[must_use]
    pub fn skipping_row_gaps(self) -> Self {
        Self { skips_row_gaps: true, ..self }
    }

    /// The messages for a restore of a revision: those from `checkpoint_ms`, the oldest channel checkpoint in its keys, up
    /// to `to_ms`. `None` if no log serves the revision.
    pub fn row_reach<'a>(
        &self,
        line: &'a Timeline,
        revision: Revision,
        checkpoint_ms: Option<UnixMillis>,
        to_ms: UnixMillis,
    ) -> Option<RowReach<'a>> {
        let logs = line.rows.logs.iter().filter(|log| log.start.from <= revision);
        let reaches = logs.map(|log| log.reach(self, checkpoint_ms.unwrap_or(log.checkpoint_at(revision)), to_ms));
        reaches.max_by_key(|reach| (reach.complete_ms, reach.gap.is_none()))
    }

    /// What the logs before `later` have of the messages from `checkpoint_ms` on, up to the gap that ended them.
    pub fn row_reach_before<'a>(
        &self,
        line: &'a Timeline,
        later: &RowLog,
        checkpoint_ms: UnixMillis,
    ) -> Option<RowReach<'a>> {
        let earlier = line.rows.logs.iter().take_while(|log| log.start != later.start);
        let usable = earlier.filter(|log| log.start.is_streaming == later.start.is_streaming);
        let reach = usable.last()?.reach(self, checkpoint_ms, later.start.lacks_until_ms?);
        (reach.complete_ms > checkpoint_ms && reach.log.gap_after(checkpoint_ms).is_none()).then_some(reach)
    }
}

impl RowReach<'_> {
    /// A restore of `revision` that replays all these messages has every write that was acknowledged before this time, by
    /// the writer's clock. The revision has all changes of the metadata up to `metadata_ms`.
    pub fn until_ms(&self, revision: Revision, metadata_ms: UnixMillis) -> UnixMillis {
        let mark = &self.log.mark;
        let until_ms = if self.gap.is_some() { mark.until_ms.min(self.complete_ms) } else { mark.until_ms };
        // messages do not bring back a collection that was created after the revision
        if mark.needs <= revision { until_ms } else { until_ms.min(metadata_ms) }
    }
}

impl RowLogs {
    /// The files that restores of the revisions `from` to `to` may need.
    pub(crate) fn needed(&self, from: Revision, to: Revision) -> impl Iterator<Item = &RowLogFile> {
        let growing = self.open_log().filter(|_| self.is_enabled()).map(|log| log.start.began_ms);
        let serves = move |log: &&RowLog| {
            log.start.from <= to && (from <= log.mark.revision || Some(log.start.began_ms) == growing)
        };
        self.logs.iter().filter(serves).flat_map(move |log| log.needed(from, to))
    }
}

impl RowLog {
    /// A time that no channel checkpoint of a revision precedes.
    pub(super) fn checkpoint_at(&self, revision: Revision) -> UnixMillis {
        if self.mark.revision <= revision {
            return self.mark.checkpoint_ms;
        }
        self.last_file_at(revision).map_or(UnixMillis(0), |at| self.files[at].checkpoint_ms)
    }

    /// The time up to which a revision's messages may be needed, by Milvus's clock.
    pub(super) fn end_of(&self, revision: Revision) -> UnixMillis {
        self.last_file_at(revision).map_or(UnixMillis(0), |at| self.files[at].complete_ms)
    }

    /// The messages from `after_ms` to `to_ms`.
    pub(super) fn reach(&self, catalog: &Catalog, after_ms: UnixMillis, to_ms: UnixMillis) -> RowReach<'_> {
        let start = self.files.partition_point(|one| one.file.newest_ms < after_ms);
        let earlier = start.checked_sub(1).map(|at| &self.files[at]);
        let mut next = earlier.map_or(0, |one| one.file.last.saturating_add(1));
        let complete_ms = earlier.map_or(UnixMillis(0), |one| one.complete_ms);
        let mut reach =
            RowReach { log: self, files: Vec::new(), complete_ms, complete_ts: None, gap: None, skipped: Vec::new() };

        // A replay warns if it needs a transaction whose beginning is in a file that is not there.
        let lead = &self.files[self.first_needed(after_ms)..start];
        let intact = lead.iter().rev().take_while(|one| !catalog.is_damaged(&one.file.stored.path)).count();
        reach.files.extend(&lead[lead.len() - intact..]);

        let is_usable = |one: &RowLogFile| one.file.oldest_ms <= to_ms && !catalog.is_damaged(&one.file.stored.path);
        let last_usable = if catalog.skips_row_gaps { self.files.iter().rposition(is_usable) } else { None };

        for (at, one) in self.files.iter().enumerate().skip(start) {
            let file = &one.file;
            let may_skip = Some(at) <= last_usable;
            if file.first != next && file.before_ms >= after_ms && reach.complete_ms < to_ms {
                if !may_skip {
                    return RowReach { gap: Some(RowGap::Missing), ..reach };
                }
                reach.skipped.push((reach.complete_ms.max(after_ms), file.before_ms));
            }
            next = file.last.saturating_add(1);

            // a file may be older than the mark before it, if it has the first messages of a new channel
            if file.oldest_ms <= to_ms && may_skip && !is_usable(one) {
                let from_ms = reach.complete_ms.max(after_ms).min(UnixMillis(file.oldest_ms.0.saturating_sub(1)));
                reach.skipped.push((from_ms, file.newest_ms));
            } else if file.oldest_ms <= to_ms {
                if let Some(what) = catalog.damaged.get(&file.stored.path) {
                    let gap = RowGap::Damaged { path: file.stored.path.clone(), what: what.clone() };
                    let complete_ms = reach.complete_ms.min(UnixMillis(file.oldest_ms.0.saturating_sub(1)));
                    return RowReach { gap: Some(gap), complete_ms, ..reach };
                }
                reach.files.push(one);
            }
            reach.complete_ms = one.complete_ms;
        }

        if reach.complete_ms < to_ms && self.mark.parts != next && self.mark.newest_ms >= after_ms {
            return RowReach { gap: Some(RowGap::Missing), ..reach };
        }
        let complete_ts = if self.mark.complete_ms < to_ms { self.mark.complete_ts } else { None };
        RowReach { complete_ms: self.mark.complete_ms.min(to_ms), complete_ts, ..reach }
    }

    /// The files for the revisions `from` to `to`. The file that bounds the checkpoints of `from` is among them, so the
    /// result is the same after all others have expired.
    fn needed(&self, from: Revision, to: Revision) -> &[RowLogFile] {
        let start =
            self.last_file_at(from).map_or(0, |bound| self.first_needed(self.files[bound].checkpoint_ms).min(bound));
        let end = self.files.partition_point(|one| one.revision <= to) + 1 + LATER_FILES;
        self.files.get(start..end.min(self.files.len())).unwrap_or_default()
    }

    /// The first file that may have messages of the requests that take effect from this time on.
    fn first_needed(&self, checkpoint_ms: UnixMillis) -> usize {
        let lead_ms = if self.start.is_streaming { TRANSACTION_MAX_MS } else { 0 };
        self.files.partition_point(|one| one.file.newest_ms.0 < checkpoint_ms.0.saturating_sub(lead_ms))
    }

    /// The last file that began while the source had no later revision.
    fn last_file_at(&self, revision: Revision) -> Option<usize> {
        self.files.partition_point(|one| one.revision <= revision).checked_sub(1)
    }
}
