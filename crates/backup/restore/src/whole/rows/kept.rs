//! Checks a queue that Milvus keeps, and repairs the keys for it.

use eyrie_archive::findings::{ChangeOutcome, ChangeWarning, QueueWarning, Remedy, Warning};
use eyrie_archive::rows::millis_of;
use eyrie_archive::wording::plural;
use eyrie_archive::{Error, ErrorKind, Result, WritesEnd};
use eyrie_milvus_formats::QueueKind;
use eyrie_milvus_formats::broadcast::{Broadcast, BroadcastKind};
use eyrie_milvus_formats::wal::LogPositions;
use eyrie_milvus_queues::{Queue, QueueConfig};
use eyrie_source::queue::list_used_channels;

use super::choice::QueueContent;
use super::old_queue::{OldQueue, examine};
use super::plan::RowPlanner;
use super::{ArchivedRows, QueueTarget, ReplayKeys};
use crate::whole::live_keys::LiveKeys;

impl RowPlanner<'_> {
    /// The keys of segments that the kept queue fills, and that Milvus began after the revision. Without them, Milvus
    /// stores the deletes of upserts, but not their rows.
    ///
    /// # Errors
    /// The queue is not the one of these keys, such as one that a restore has rebuilt, or it has a truncate that they lack.
    pub(in crate::whole) async fn plan_kept(
        &self,
        keys: &LiveKeys,
        (warnings, notes): (&mut Vec<Warning>, &mut Vec<String>),
    ) -> Result<Option<ReplayKeys>> {
        if let Some(truncate) = keys.find_open_tasks().find_truncate(self.roots) {
            return Err(self.refuse_truncate(truncate));
        }
        let positions = LogPositions::read(self.roots, keys.pairs());
        if !self.check_kept(&positions, warnings).await? {
            return Ok(None);
        }
        let Some(rescued) = self.surveyor(keys).rescue(positions.clone(), None, warnings).await else {
            return Ok(None);
        };

        let mut rows = ArchivedRows::of_old_queue(&self.source, self.roots, keys.pairs(), rescued);
        // Milvus reads its queue to the end, whatever the point in time is.
        let mut whole = self.source;
        whole.point.writes = WritesEnd::Newest;
        if let Some((_, error)) = whole.count(&mut rows).await? {
            return Err(error);
        }
        // the streaming service registers such segments itself
        if positions.is_streaming() {
            let mut changes = rows.later_changes.iter().map(|(change, _)| change.broadcast);
            if let Some(truncate) = changes.find(|change| change.kind == BroadcastKind::Truncate) {
                return Err(self.refuse_truncate(truncate));
            }
            if !rows.left_out.resent.is_empty() {
                let collections = rows.left_out.resent.iter().map(|id| self.milvus.name_of(*id)).collect();
                warnings.push(Warning::Queue(QueueWarning::KeptWithResends { collections }));
            }
            return Ok(self.complete_later_changes(rows, warnings));
        }

        let segments = self.list_new_segments(&rows)?;
        if !segments.is_empty() {
            let count = plural(segments.len() as u64, "segment");
            notes.push(format!(
                "the kept queue has rows of {count} that the metadata does not list; the restore adds the missing \
                 metadata"
            ));
        }
        Ok(Some(ReplayKeys::new(self.roots, None, &segments)))
    }

    /// Without its task, Milvus leaves the old rows. With it, Milvus finishes the truncate after it has read the later writes,
    /// and also drops their segments, which have no position yet.
    fn refuse_truncate(&self, truncate: Broadcast) -> Error {
        let name = truncate.collection.map(|id| eyrie_text::printable(self.milvus.name_of(id))).unwrap_or_default();
        let cause = format!(
            "the message queue cannot be kept: it contains a truncate of {name} that is not finished at this point \
             in time, and Milvus would lose the rows that were written after the truncate"
        );
        let is_broker = self.milvus.queue().is_some_and(QueueKind::is_broker);
        Error::new(ErrorKind::Request, cause).advise(Remedy::ReplaceQueue { is_broker })
    }

    /// Milvus completes a change in its queue only if it has the key of its task, and passes the commit of an import
    /// only if it has that of its job. Returns those that the archive lacks.
    fn complete_later_changes(&self, mut rows: ArchivedRows, warnings: &mut Vec<Warning>) -> Option<ReplayKeys> {
        let mut tasks = Vec::new();
        for (change, outcome) in rows.later_changes {
            tasks.extend(change.to_failed_import(&rows.replay));
            if self.milvus.broadcasts.contains(&change.broadcast.id.to_string()) {
                continue;
            }
            let outcome = match change.to_task(&rows.replay, rows.kind) {
                Some(task) => {
                    tasks.push(task);
                    rows.replay.apply(&change);
                    ChangeOutcome::Applied(millis_of(change.time()))
                }

                None if change.ends_shards() => ChangeOutcome::InKeptQueue(millis_of(change.time())),
                None => outcome,
            };
            ChangeWarning::new(change.broadcast, self.milvus, outcome).add_to(warnings);
        }

        let mut keys = ReplayKeys::new(self.roots, None, &tasks);
        keys.removed.clone_from(rows.replay.removed_segments());
        keys.committed = rows.replay.commits().to_vec();
        (!tasks.is_empty() || !keys.committed.is_empty()).then_some(keys)
    }

    /// Returns whether the queue is known to be intact.
    async fn check_kept(&self, positions: &LogPositions, warnings: &mut Vec<Warning>) -> Result<bool> {
        let is_woodpecker = self.milvus.queue() == Some(QueueKind::Woodpecker);
        let (config, is_guessed) = match &self.changes.queue {
            _ if positions.shards.is_empty() => return Ok(false),
            QueueTarget::Configured(config) => (config.clone(), false),
            _ if is_woodpecker && self.objects.is_some() => (QueueConfig::Woodpecker, true),
            _ => return Ok(false),
        };

        let kept = OldQueue { config, bucket: self.bucket() };
        match examine(&kept, positions).await {
            Ok(QueueContent::Intact) => {
                warnings.extend(warn_of_short_retention(kept, positions).await);
                return Ok(true);
            }
            Ok(QueueContent::Nothing | QueueContent::Other) if is_guessed => {
                warnings.push(Warning::Queue(QueueWarning::KeptWithoutFiles));
            }
            Ok(QueueContent::Nothing | QueueContent::Other) => return Err(refuse_to_keep(&kept.config)),
            Err(error) => {
                warnings.push(Warning::Queue(QueueWarning::KeptUnchecked { cause: error.cause }));
            }
        }
        Ok(false)
    }
}

async fn warn_of_short_retention(kept: OldQueue, positions: &LogPositions) -> Option<Warning> {
    let channels = list_used_channels(positions, kept.config.kind());
    let retention = Queue::new(&kept.config, kept.bucket).ok()?.read_retention(&channels).await.ok()??;
    if !retention.is_short() {
        return None;
    }
    let command = kept.config.describe_longer_retention()?;
    Some(Warning::Queue(QueueWarning::KeptWithShortRetention { command }))
}

fn refuse_to_keep(config: &QueueConfig) -> Error {
    let cause = format!(
        "the message queue {config} cannot be kept: it lacks the messages at Milvus's checkpoints. The queue was \
         emptied, or a restore has replaced it"
    );
    Error::new(ErrorKind::Request, cause).advise(Remedy::RebuildQueue)
}
