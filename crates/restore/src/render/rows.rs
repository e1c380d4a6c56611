//! The words for warnings about the message queue and the replayed writes.

use eyrie_message_queue::Preparation;
use eyrie_repository::findings::{QueueWarning, RowWarning};
use eyrie_repository::wording::{duration, plural};
use eyrie_text::command;

use super::warnings::list_names;
use super::{Finding, Renderer};

impl Finding for QueueWarning {
    fn describe(&self, _: &Renderer) -> String {
        match self {
            Self::Unreadable { queue, error } => format!(
                "the old message queue {queue} cannot be read, so writes that only it has are not restored: {}",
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
                 They are not restored, and cannot be counted: {}",
                error.what()
            ),
            Self::HasLaterWrites { queue, until_ms } => format!(
                "the message queue {queue} has writes up to {until_ms} that are NOT RESTORED, because it does not continue \
                 the archive. If a Milvus has run on it since an earlier restore, start that Milvus's store and the backup \
                 instead"
            ),
            Self::HasLaterCollections { rows, since_ms } => format!(
                "the old message queue has {} of collections that were created after {since_ms}. They are NOT RESTORED, \
                 because the archive lacks their schemas. Later deletes in the other collections are applied, also of rows \
                 that were moved there; for the state before all that, add --at {since_ms}",
                plural(*rows, "row")
            ),
            Self::RebuiltBefore => {
                "an earlier restore has rebuilt the message queue, and no backup has run since. If a Milvus has run on it, \
                 its writes are NOT RESTORED: start that Milvus's store and the backup instead"
                    .into()
            }
            Self::KeptButNewer => {
                "--keep-queue is given, but the source went on after this point in time. Unless the queue is a copy from \
                 that time, Milvus replays later rows and loses them again at its next restart"
                    .into()
            }
            Self::KeptWithResends { collections } => format!(
                "the kept message queue has inserts into {} twice, because Milvus has sent them again. Milvus will store \
                 those rows twice, as it would after a crash. A rebuilt queue has them once: name another broker with \
                 --to-queue, or use --to-queue woodpecker",
                list_names(collections)
            ),
            Self::KeptUnchecked { cause } => format!("it is not known whether the kept message queue is intact: {cause}"),
            Self::KeptWithoutFiles => {
                "the keys of Woodpecker are kept, but this bucket does not have its files, and the archive has none. Unless \
                 they are on Milvus's volume, copy the folder wp/ below the old root path here before you start Milvus"
                    .into()
            }
            Self::KeptWithShortRetention { command } => format!(
                "the kept message queue has a short retention or none, and may delete unflushed writes before Milvus has read \
                 them. First run `{command}`"
            ),
            Self::NamespaceMayBeIgnored { default } => format!(
                "early releases of Milvus 2.6 ignore Pulsar's namespace. Unless the backup has read this Milvus's topics in the \
                 configured one, restore with --to-queue {default}"
            ),
            Self::Prepared(preparation) => describe_preparation(preparation),
        }
    }
}

fn describe_preparation(preparation: &Preparation) -> String {
    match preparation {
        Preparation::CreatesTopics(topics) => format!(
            "the broker may not create topics by itself, so the restore also creates {} that Milvus needs. If \
             `rootCoord.dmlChannelNum` is above 16, check that each channel has one",
            plural(topics.len() as u64, "empty topic")
        ),
        Preparation::RaisesMessageLimit(bytes) => {
            format!("a message is large, so the new topics get `max.message.bytes={bytes}`")
        }
        Preparation::SetsRetention { command } => format!(
            "the broker has a short retention or none, and may delete the restored writes before Milvus has flushed them. Their topics \
             get one of a week; for all topics of Milvus, run `{command}`"
        ),
        Preparation::RetentionUnknown { cause, command } => format!(
            "without a retention, the broker deletes the restored writes within minutes, and it is not known whether it has \
             one: {cause}. Unless you know, first run `{command}`"
        ),
    }
}

impl Finding for RowWarning {
    fn describe(&self, _: &Renderer) -> String {
        // Long because it is a table.
        match self {
            Self::GivenUp => "the archive has the writes that Milvus had not flushed, but they are left out".into(),
            Self::LogDamaged => {
                "the row log is damaged, so only the writes that Milvus had flushed are restored".into()
            }
            Self::NoLog(gap) => {
                format!("the row log has a gap, so only the writes that Milvus had flushed are restored: {gap}")
            }
            Self::Gap { from_ms, to_ms } => format!(
                "the row log has a gap from {from_ms} to {to_ms}. The writes of that period are restored only as far as \
                 Milvus had flushed them, so rows that were deleted in it may be back"
            ),
            Self::EndsEarly { until_ms, gap } => format!(
                "the row log ends at {until_ms}{}. Later writes are restored only as far as Milvus had flushed them, so an \
                 upsert may lack its delete or its insert",
                gap.as_ref().map(|gap| format!(" ({gap})")).unwrap_or_default()
            ),
            Self::RescuedWithoutKeys(until_ms) => format!(
                "the backup ended at {until_ms}. Later inserts and deletes come from the old message queue, but later \
                 collections, partitions, imports and drops are not restored"
            ),
            Self::EndsWithKeys => {
                "the row log ends with the deletion of Milvus's keys. Writes that Milvus acknowledged afterwards were only in \
                 its message queue, and are NOT RESTORED"
                    .into()
            }
            Self::Unread(names) => format!(
                "the row log does not have the messages of {}: only writes that Milvus had flushed are restored",
                list_names(names)
            ),
            Self::FewerThanBefore(count) => format!(
                "NOT RESTORED: at least {} of the earlier restore of this point in time. These may have come from the old \
                 message queue, which that restore has moved aside: if you have moved it since, put it back, and run this again",
                plural(*count, "write")
            ),
            Self::FlushMayBeSkipped => {
                format!(
                    "early releases of Milvus 2.6 can lose the replayed rows of a shard if their store is slow at \
                     their start, and serve them until the next one. A backup that runs before Milvus starts \
                     notices that: let clients write if `{check}` passes two minutes after Milvus is ready. If not, \
                     follow the advice that `check` prints",
                    check = command!("check")
                )
            }
            Self::HiddenDeletes(names) => format!(
                "Milvus may at first serve deleted rows of {}: it loads their deletes out of order, and can then ignore the \
                 older ones. No delete is lost. When Milvus has started, flush each of these collections, leave it without \
                 deletes and upserts for two minutes, release it, and load it again",
                list_names(names)
            ),
            Self::ClockAhead(skew_ms) => format!(
                "Milvus's clock was up to {} ahead of the backup's. Writes are selected by Milvus's clock, so those of that \
                 period before the point in time may be missing",
                duration(*skew_ms)
            ),
            Self::FlushedLater(until_ms) => format!(
                "Milvus had flushed writes up to {until_ms} by its own clock, which is later than the requested time; they \
                 are included"
            ),
            Self::LaterSchema { rows, revision, at_ms } => format!(
                "{} of collections, partitions or fields that revision {revision} does not have yet are left out. \
                 Later deletes are applied, also of rows that were moved there; for the state before all that, add --at {at_ms}",
                plural(*rows, "row")
            ),
            Self::UnknownReplayed(count) => {
                format!("replayed unchanged: {} of a type that this version does not know", plural(*count, "message"))
            }
            Self::UnknownLeftOut(count) => {
                format!("left out: {} of a type that this version does not know", plural(*count, "message"))
            }
            Self::Undecodable(count) => {
                format!("left out: {} of the queue that cannot be read", plural(*count, "message"))
            }
            Self::BrokenRequests(count) => {
                format!("left out: {} whose first messages are not in the row log", plural(*count, "request"))
            }
            Self::DeletesNearDrop(count) => format!(
                "the time of the drop is known only to four seconds, so {} may have followed it. For those rows, use an \
                 earlier time with --at",
                plural(*count, "delete")
            ),
        }
    }
}
