//! The words for warnings about the point in time and its objects.

use eyrie_archive::RequestedPoint;
use eyrie_archive::findings::{ObjectDoubt, UnknownObjects, Warning};
use eyrie_archive::write_checks::warn_of_missing_writes;
use eyrie_catalog::catalog::Outage;
use eyrie_catalog::{Revision, SourceLoss, TimelineId, Verdict};
use eyrie_milvus_formats::local_storage;
use eyrie_text::{command, printable};

use super::{Finding, Renderer};

const COPY_UNFINISHED: &str = "the last copy to this replica is unfinished, or its last record is lost, so the \
    original archive may have newer data";

impl Finding for Warning {
    fn describe(&self, renderer: &Renderer) -> String {
        // Long because it is a table.
        match self {
            Self::WentBeforeLoss => {
                "etcd has lost its collections, so the last point in time before the loss is used".into()
            }
            Self::FollowsCleanUp(loss) => renderer.describe_clean_up(loss),
            Self::FollowsLoss { loss, is_partial } => renderer.describe_loss(loss, *is_partial),
            Self::FollowsSegmentFault(fault) => {
                let earlier = fault.before.map(|revision| format!(", unlike revision {revision}")).unwrap_or_default();
                format!("{fault}. This point in time may have the same fault{earlier}")
            }
            Self::InOutage { timeline, outage } => describe_outage(*timeline, *outage, renderer),
            Self::NotNewest { chosen, newest, verdict, partial } => {
                let why = describe_newest(*newest, verdict);
                format!("revision {chosen} is not the newest point in time; {why}{}", renderer.offer_newer(*partial))
            }
            Self::CatalogDamaged { example: None } => {
                let verify = command!("verify").on(&renderer.flags);
                format!("the archive's catalog is damaged, so newer data may be missing; `{verify}` shows the damage")
            }
            Self::CatalogDamaged { example: Some(damage) } => {
                format!("the archive's catalog is damaged, so newer data may be missing: {damage}")
            }
            Self::CopyUnfinished => COPY_UNFINISHED.into(),
            Self::DamageAvoided(findings) => {
                let more =
                    if findings.len() > 1 { format!(" (and {} more)", findings.len() - 1) } else { String::new() };
                let first = findings.first().map_or("", String::as_str);
                format!("{first}{more}. Afterwards, repair the archive: {}", renderer.verify(&[]).with(&["--repair"]))
            }
            Self::UnknownMetadata { problem, objects } => {
                describe_unknown_metadata(problem) + objects.map_or("", describe_unknown_objects)
            }
            Self::NotUnderstood { collections, doubt } => format!(
                "it is unknown whether the rows, counts and imports of {} are right: {doubt}. Check the rows before \
                 you use them, or restore with a newer release of Eyrie",
                list_names(collections)
            ),
            Self::UsersUnknown { revision, at_ms, error } => format!(
                "the restored etcd may grant more access than the original did. Its users may have changed before \
                 this point in time, and the full snapshot of revision {revision} ({at_ms}) cannot be read: {}. \
                 Check authentication and users before clients can connect",
                error.what()
            ),
            Self::Change(warning) => warning.describe(renderer),
            Self::IndexesMissing { collections, is_rebuilt } => {
                describe_missing_indexes(collections, *is_rebuilt, renderer)
            }
            Self::SnapshotIncomplete { name, example } => format!(
                "Milvus cannot restore its snapshot {name}, because files are missing, such as {}. Drop that snapshot, \
                 and create a new one",
                printable(example)
            ),
            Self::StatisticsUnloadable(collections) => describe_unloadable_statistics(collections),
            Self::SnapshotRestoreUnfinished(restore) => restore.to_string(),
            Self::Incomplete(names) => format!(
                "this restore is incomplete. These collections are missing objects and cannot be loaded: {}",
                list_names(names)
            ),
            Self::DoubtfulObjects { doubt, count, example, collections } => format!(
                "the restore uses objects that {} ({count} in all), for example {example}. Check the rows of {}",
                describe_doubt(*doubt),
                list_names(collections)
            ),
            Self::SharedServer { bucket, server } => format!(
                "{bucket} is assumed to be on {server}, the archive's server. If Milvus uses another server, Milvus \
                 will not find its objects. In that case, set the server in a file, and pass the file to \
                 --to-bucket-config (docs/buckets.md)"
            ),
            Self::SettingsUnreadable(error) => format!("the settings in the archive cannot be read: {}", error.what()),
            Self::SettingsUnwritten(error) => format!("the settings files could not be written: {}", error.what()),
            Self::OnlyMetadata => "this archive has only Milvus's metadata: no rows can be restored from it".into(),
            Self::NewestNotTested => "the newest revision cannot be restored completely, and is not tested".into(),
            Self::Queue(warning) => warning.describe(renderer),
            Self::Rows(warning) => warning.describe(renderer),
            Self::RowsOf(names, warning) => format!("{names}: {}", warning.describe(renderer)),
            Self::Collection(name, warning) => renderer.describe_collection(name, warning),
            Self::DroppedEarlier(names) => {
                format!(
                    "these collections are not restored, because they were dropped earlier than the others: {}",
                    list_names(names)
                )
            }
            Self::Existing(names) => {
                format!(
                    "these collections are not restored, because they exist in Milvus (see --replace): {}",
                    list_names(names)
                )
            }
            Self::FollowsMissingWrites(check) => warn_of_missing_writes(check),
            Self::Reported(text) => text.clone(),
        }
    }
}

impl Renderer {
    fn describe_clean_up(&self, loss: &SourceLoss) -> String {
        let one = self.typed.other("restore", &["--identity"]).with(&["--collection", "NAME"]);
        format!(
            "most collections were dropped earlier, and are not restored: {loss}. To restore one of them too, \
             afterwards run {}",
            one.with(&["--at", "before-drop"])
        )
    }

    fn describe_loss(&self, loss: &SourceLoss, is_partial: bool) -> String {
        format!(
            "this point in time is after a large loss of data: {loss}. A Milvus that runs on this point in time \
             deletes the objects of the lost collections from its bucket. To restore the point in time before the \
             loss, run {}",
            self.repeat_at(RequestedPoint::before(loss), is_partial)
        )
    }
}

/// Why the newest revision is not used.
pub(crate) fn describe_newest(newest: Revision, verdict: &Verdict) -> String {
    let time = verdict.at_ms.map_or(String::new(), |at| format!(" ({at})"));
    format!("the newest point in time, revision {newest}{time}, {verdict}")
}

/// The beginning of a warning or a refusal.
pub(crate) fn describe_unknown_metadata(problem: &str) -> String {
    format!("this version of eyrie does not understand all metadata of this point in time: {problem}")
}

pub(super) fn list_names(names: &[String]) -> String {
    printable(names.join(", "))
}

fn describe_missing_indexes(collections: &[String], is_rebuilt: bool, renderer: &Renderer) -> String {
    let next = if is_rebuilt {
        "Milvus rebuilds these files after it starts, so these collections take longer to load".to_owned()
    } else {
        format!(
            "If these collections do not load, stop Milvus and run `{heal}`",
            heal = command!("heal --rebuild-indexes").on(&renderer.flags)
        )
    };
    format!("some index or statistics files of {} are not restored. No row is lost. {next}", list_names(collections))
}

fn describe_unloadable_statistics(collections: &[String]) -> String {
    format!(
        "{}. These files of {} are therefore not restored. No row is lost. Milvus rebuilds the files, and then \
         cannot load these collections, at the latest after its next restart. {}",
        local_storage::STATISTICS_FAULT,
        list_names(collections),
        local_storage::STATISTICS_REMEDY
    )
}

fn describe_outage(
    timeline: TimelineId,
    Outage { from_ms, to_ms, after, until, .. }: Outage,
    renderer: &Renderer,
) -> String {
    format!(
        "the state at the requested time is not known: the backup had an outage from {from_ms} to {to_ms}. The state \
         was one of the revisions {after} to {until} of timeline {timeline}, and the first of them is used. \
         `{history}` shows what each revision changed. To select another revision, pass --at REVISION",
        history = command!("history").on(&renderer.flags)
    )
}

fn describe_unknown_objects(objects: UnknownObjects) -> &'static str {
    match objects {
        UnknownObjects::Restored => {
            ". Unknown keys are restored unmodified, and so are all archived objects under Milvus's root path. Paths \
             and queue positions in unknown keys are not adapted"
        }
        UnknownObjects::Unchecked => {
            ". Unknown keys are restored unmodified, and objects that only these keys reference are not checked. \
             Paths and queue positions in unknown keys are not adapted"
        }
        UnknownObjects::Missing => {
            ". Unknown keys are restored unmodified. Objects that only these keys reference are neither restored nor \
             checked"
        }
    }
}

fn describe_doubt(doubt: ObjectDoubt) -> &'static str {
    match doubt {
        ObjectDoubt::OfOtherRevision => {
            "were archived for another timeline or revision, and may have different content"
        }
        ObjectDoubt::HashLost => "cannot be verified, because their hashes were lost with an object index file",
    }
}
