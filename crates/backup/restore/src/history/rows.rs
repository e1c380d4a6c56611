//! The inserts and deletes of the row log, from the heads of its files.

use std::collections::BTreeMap;

use eyrie_archive::rows::RowCount;
use eyrie_archive::{Error, ErrorKind, HeldFiles, Result};
use eyrie_catalog::rows::RowLogFile;
use eyrie_catalog::{StoredPath, Timeline, TimelineId, UnixMillis};
use eyrie_milvus_formats::history::Action;
use eyrie_milvus_formats::ids::CollectionId;
use eyrie_object_storage as storage;
use futures::StreamExt;

use crate::limits::HISTORY_HEADS_LEN_MAX;

/// What happened to the rows of one collection within one second, or which of that is not known.
pub(super) enum RowChange {
    Rows { collection: CollectionId, action: Action, rows: u64 },
    Unknown { cause: String },
    NotUnderstood,
}

/// Reads on in the row logs of one timeline.
#[derive(Default)]
pub(super) struct RowHistory {
    timeline: TimelineId,
    /// Earlier writes are not reported: they precede the history, or a restore has replayed them.
    since_ms: UnixMillis,
    /// The log, and the next part to read in it.
    next: (UnixMillis, u64),
    /// The heads that were read ahead, or why they could not be.
    heads: BTreeMap<StoredPath, Result<Vec<RowCount>>>,
    /// Counts that were read and not reported yet, by second and collection.
    counts: BTreeMap<(i64, CollectionId), RowCount>,
    /// The files that could not be read, by the time of their oldest message.
    failures: BTreeMap<UnixMillis, String>,
}

impl RowHistory {
    /// Continues on another timeline, unless it is the same.
    pub(super) fn begin(&mut self, timeline: TimelineId, since_ms: UnixMillis) {
        if self.timeline != timeline {
            *self = Self { timeline, since_ms, ..Self::default() };
        }
    }

    /// Reads the files that have writes up to a time. After an error, it continues at the same place. Those up to
    /// `ahead_ms` are requested with them, for the next calls.
    pub(super) async fn read_until(
        &mut self,
        archive: &HeldFiles,
        line: &Timeline,
        until_ms: UnixMillis,
        ahead_ms: UnixMillis,
    ) -> Result<()> {
        let mut known_ms = UnixMillis(0);
        for log in &line.rows.logs {
            // a new log begins at the checkpoints, so it repeats messages of the one before
            let since_ms = self.since_ms.max(known_ms);
            known_ms = known_ms.max(UnixMillis(log.mark.newest_ms.0 + 1));

            let began_ms = log.start.began_ms;
            let start =
                log.files.partition_point(|one| (began_ms, one.file.last) < self.next || one.file.newest_ms < since_ms);
            let unread = &log.files[start..];
            let count = unread.iter().take_while(|one| one.file.oldest_ms <= until_ms).count();

            for (number, RowLogFile { file, .. }) in unread[..count].iter().enumerate() {
                if !self.heads.contains_key(&file.stored.path) {
                    self.read_heads(archive, &unread[number..], ahead_ms.max(until_ms)).await;
                }
                let head = self.heads.remove(&file.stored.path).expect("the first head is always read");
                let first = if self.next.0 == began_ms { self.next.1 } else { 0 };
                match head {
                    Ok(counts) => counts
                        .into_iter()
                        .filter(|one| one.part >= first && one.at_ms >= since_ms)
                        .for_each(|one| self.add(one)),
                    Err(error) if is_lost(&error) => {
                        let cause =
                            format!("the inserts and deletes up to {} are not known: {}", file.newest_ms, error.what());
                        self.failures.insert(file.oldest_ms.max(since_ms), cause);
                    }
                    Err(error) => return Err(error),
                }
                self.next = (began_ms, file.last + 1);
            }
            if count < unread.len() {
                break;
            }
        }
        Ok(())
    }

    /// Removes and returns what began before a time, oldest first.
    pub(super) fn take_before(&mut self, before_ms: UnixMillis) -> Vec<(UnixMillis, RowChange)> {
        let failures = self.failures.extract_if(..before_ms, |_, _| true);
        let mut changes: Vec<_> = failures.map(|(at_ms, cause)| (at_ms, RowChange::Unknown { cause })).collect();

        let seconds = ..=(before_ms.0 / 1000, CollectionId(i64::MAX));
        for (_, count) in self.counts.extract_if(seconds, |_, count| count.at_ms < before_ms) {
            let RowCount { at_ms, collection, inserted, deleted, upserted, .. } = count;
            if collection == RowCount::NOT_UNDERSTOOD {
                changes.push((at_ms, RowChange::NotUnderstood));
                continue;
            }
            let actions = [(Action::Deleted, deleted), (Action::Upserted, upserted), (Action::Inserted, inserted)];
            let actions = actions.into_iter().filter(|(_, rows)| *rows > 0);
            changes.extend(actions.map(|(action, rows)| (at_ms, RowChange::Rows { collection, action, rows })));
        }
        changes.sort_by_key(|(at_ms, _)| *at_ms);
        changes
    }

    /// Reads the head of the first file, and side by side those of the next ones up to a time, as far as there is room.
    async fn read_heads(&mut self, archive: &HeldFiles, files: &[RowLogFile], until_ms: UnixMillis) {
        self.heads.clear();
        let mut reads = Vec::new();
        let mut len = 0u64;
        for RowLogFile { file, .. } in files {
            len = len.saturating_add(file.head.len);
            if !reads.is_empty() && (file.oldest_ms > until_ms || len > HISTORY_HEADS_LEN_MAX) {
                break;
            }
            reads.push(archive.read_row_counts(file));
        }

        let mut heads = futures::stream::iter(reads).buffered(archive.parallel_small_reads());
        for RowLogFile { file, .. } in files {
            let Some(head) = heads.next().await else { break };
            let ends_history = head.as_ref().is_err_and(|error| !is_lost(error));
            self.heads.insert(file.stored.path.clone(), head);
            if ends_history {
                break;
            }
        }
    }

    fn add(&mut self, count: RowCount) {
        self.counts
            .entry((count.at_ms.0 / 1000, count.collection))
            .and_modify(|sum| sum.add_rows(count))
            .or_insert(count);
    }
}

fn is_lost(error: &Error) -> bool {
    matches!(
        error.kind,
        ErrorKind::Damaged | ErrorKind::Storage(storage::ErrorKind::NotFound | storage::ErrorKind::Damaged)
    )
}
