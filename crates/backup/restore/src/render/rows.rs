//! The words for warnings about the message queue and the replayed writes.

use eyrie_archive::findings::{QueueWarning, RowWarning};
use eyrie_archive::wording::{duration, plural};
use eyrie_milvus_queues::{Preparation, QueueConfig};
use eyrie_text::command;

use super::warnings::list_names;
use super::{Finding, Renderer};

impl Finding for QueueWarning {
    fn describe(&self, _: &Renderer) -> String {
        match self {
            Self::Unreadable { queue, is_absent: true, .. } => describe_absent(queue),
            Self::Unreadable { queue, error, .. } => format!(
                "the old message queue {queue} cannot be read, so writes that are only in that queue are not \
                 restored: {}. This does not affect writes that are in the archive, flushed or not",
                error.what()
            ),
            Self::PartlyRead { queue, collections, until_ms, error } => format!(
                "the old message queue {queue} can be read only in part. What was read is restored, but writes to {} \
                 after {until_ms} may be missing: {}",
                list_names(collections),
                error.what()
            ),
            Self::LaterCollectionsUnchecked { queue, error } => format!(
                "the old message queue {queue} may have rows of collections that were created after the last backup. \
                 Such rows are not restored, and cannot be counted: {}",
                error.what()
            ),
            Self::HasLaterWrites { queue, until_ms } => format!(
                "the message queue {queue} has writes up to {until_ms} that are NOT RESTORED, because the queue's \
                 messages do not follow on from the archive's. If a Milvus has used this queue since an earlier \
                 restore, start that Milvus's etcd and the backup instead"
            ),
            Self::HasLaterCollections { rows, since_ms } => format!(
                "the old message queue has {} of collections that were created after {since_ms}. These rows are NOT \
                 RESTORED, because the archive does not have their schemas. Later deletes in the other collections \
                 are applied, even for rows that were moved to the new collections. To restore the state before \
                 these changes, pass --at {since_ms}",
                plural(*rows, "row")
            ),
            Self::RebuiltBefore => {
                "an earlier restore has rebuilt the message queue, and no backup has run since. If a Milvus has used \
                 this queue, its writes are NOT RESTORED: start that Milvus's etcd and the backup instead"
                    .into()
            }
            Self::KeptButNewer => {
                "--keep-queue is set, but the metadata changed after this point in time. Unless the queue is a copy \
                 from that time, Milvus replays later rows and loses them again at its next restart"
                    .into()
            }
            Self::KeptWithResends { collections } => format!(
                "the kept message queue contains some inserts into {} twice, because Milvus sent them again. Milvus \
                 will store these rows twice, as it would after a crash. To avoid duplicates, rebuild the queue: \
                 pass another broker to --to-queue, or pass --to-queue woodpecker",
                list_names(collections)
            ),
            Self::KeptUnchecked { cause } => {
                format!("it is not known whether the kept message queue is intact: {cause}")
            }
            Self::KeptWithoutFiles => {
                "Woodpecker's keys are kept, but its files are neither in this bucket nor in the archive. Unless the \
                 files are on Milvus's volume, copy the prefix wp/ from the old root path to this bucket before you \
                 start Milvus"
                    .into()
            }
            Self::KeptWithShortRetention { command } => format!(
                "the kept message queue has a short retention or none, and may delete unflushed writes before Milvus has read \
                 them. First run `{command}`"
            ),
            Self::NamespaceMayBeIgnored { default } => format!(
                "early releases of Milvus 2.6 ignore Pulsar's namespace. If the backup has never read this Milvus's \
                 topics in the configured namespace, restore with --to-queue {default}"
            ),
            Self::Prepared(preparation) => describe_preparation(preparation),
        }
    }
}

fn describe_absent(queue: &QueueConfig) -> String {
    format!(
        "there is no old message queue at {queue}, so writes that were only in that queue are not restored. On a new \
         machine, this is normal. If the queue's disk has survived, mount it, and restore with it before you start Milvus"
    )
}

fn describe_preparation(preparation: &Preparation) -> String {
    match preparation {
        Preparation::CreatesTopics(topics) => format!(
            "the broker may not create topics automatically, so the restore also creates {} that Milvus needs. If \
             `rootCoord.dmlChannelNum` is above 16, check that each channel has a topic",
            plural(topics.len() as u64, "empty topic")
        ),
        Preparation::RaisesMessageLimit(bytes) => {
            format!("a message is large, so the new topics get `max.message.bytes={bytes}`")
        }
        Preparation::SetsRetention { command } => format!(
            "the broker has a short retention or none, and may delete the restored writes before Milvus has flushed \
             them. The restored topics get a retention of one week. To set that for all topics of Milvus, run \
             `{command}`"
        ),
        Preparation::RetentionUnknown { cause, command } => format!(
            "the broker's retention cannot be checked: {cause}. Without a retention, the broker deletes the restored \
             writes within minutes. Unless you know that a retention is set, first run `{command}`"
        ),
    }
}

impl Finding for RowWarning {
    fn describe(&self, renderer: &Renderer) -> String {
        // Long because it is a table.
        match self {
            Self::GivenUp => {
                "the writes that Milvus had not flushed are not restored, although the archive has them".into()
            }
            Self::LogDamaged => {
                "the row log is damaged, so only the writes that Milvus had flushed are restored".into()
            }
            Self::NoLog(gap) => {
                format!("the row log has a gap, so only the writes that Milvus had flushed are restored: {gap}")
            }
            Self::Gap { from_ms, to_ms } => format!(
                "the row log has a gap from {from_ms} to {to_ms}. Writes in that period are restored only if Milvus \
                 had flushed them, so rows that were deleted in that period may reappear"
            ),
            Self::EndsEarly { until_ms, gap } => format!(
                "the row log ends at {until_ms}{}. Later writes are restored only if Milvus had flushed them, so an \
                 upsert may be missing its delete or its insert",
                gap.as_ref().map(|gap| format!(" ({gap})")).unwrap_or_default()
            ),
            Self::RescuedWithoutKeys(until_ms) => format!(
                "the backup ended at {until_ms}. Later inserts and deletes come from the old message queue, but later \
                 collections, partitions, imports and drops are not restored"
            ),
            Self::EndsWithKeys => {
                "the row log ends when Milvus's keys were deleted from etcd. Writes that Milvus acknowledged \
                 afterwards were only in its message queue, and are NOT RESTORED"
                    .into()
            }
            Self::Unread(names) => format!(
                "the row log has no messages of {}, so only their writes that Milvus had flushed are restored",
                list_names(names)
            ),
            Self::FewerThanBefore(count) => format!(
                "NOT RESTORED: at least {} that an earlier restore of this point in time had. These writes may have \
                 come from the old message queue, which that restore moved aside. If you have moved the old queue \
                 since then, put it back and run this command again",
                plural(*count, "write")
            ),
            Self::FlushMayBeSkipped => {
                format!(
                    "early releases of Milvus 2.6 can lose the replayed rows of a shard if etcd is slow while Milvus \
                     starts. Milvus then serves these rows only until its next restart. The backup detects this if \
                     you start it before Milvus. Two minutes after Milvus is ready, run `{check}`. If the check \
                     passes, let clients write. Otherwise, follow its advice",
                    check = command!("check").on(&renderer.flags)
                )
            }
            Self::HiddenDeletes(names) => format!(
                "Milvus may at first serve deleted rows of {}: Milvus loads the deletes out of order, and can then \
                 ignore the older deletes. No delete is lost. After Milvus has started, flush each of these \
                 collections. Send no deletes or upserts to the collection for two minutes, then release it and load \
                 it again",
                list_names(names)
            ),
            Self::ClockAhead(skew_ms) => format!(
                "Milvus's clock was up to {} ahead of the backup's clock. Writes are selected by Milvus's clock, so \
                 writes within that period before the point in time may be missing",
                duration(*skew_ms)
            ),
            Self::FlushedLater(until_ms) => format!(
                "Milvus had flushed writes up to {until_ms} by its own clock, which is later than the requested \
                 time. These writes are restored too"
            ),
            Self::LaterSchema { rows, revision, at_ms } => format!(
                "the restore leaves out {} whose collections, partitions or fields do not exist yet at revision \
                 {revision}. Later deletes are applied, even for rows that were moved there. To restore the state \
                 before these changes, pass --at {at_ms}",
                plural(*rows, "row")
            ),
            Self::Undecodable(count) => {
                format!("the restore leaves out {} of the queue that cannot be read", plural(*count, "message"))
            }
            Self::BrokenRequests(count) => {
                format!(
                    "the restore leaves out {} whose first messages are not in the row log",
                    plural(*count, "request")
                )
            }
            Self::DeletesNearDrop(count) => format!(
                "the time of the drop is known only to within four seconds, so {} may have happened after the drop. \
                 To restore the deleted rows, pass an earlier time to --at",
                plural(*count, "delete")
            ),
        }
    }
}
