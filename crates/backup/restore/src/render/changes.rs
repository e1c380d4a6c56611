//! The words for changes of Milvus that a revision has in part, or not at all.

use eyrie_archive::findings::{ChangeOutcome, ChangeWarning};
use eyrie_milvus_formats::broadcast::BroadcastKind;
use eyrie_text::printable;

use super::{Finding, Renderer};

impl Finding for ChangeWarning {
    fn describe(&self, _: &Renderer) -> String {
        let change = name_change(self);
        let is_commit = matches!(self.change.kind, BroadcastKind::CommitImport(_));
        match self.outcome {
            ChangeOutcome::TakenBack(revision) => format!(
                "{change} was in progress, and is not restored. What it changes is restored as it was before, at \
                 revision {revision}. Repeat the change if you intended it"
            ),
            ChangeOutcome::HalfDone => format!(
                "{change} was in progress, and the archive does not have the state before it. The change may be HALF \
                 DONE: repeat it before clients write, or choose a later point in time"
            ),
            ChangeOutcome::Overtaken(revision) => format!(
                "{change} was still in progress while Milvus flushed more rows. These rows are restored, so the \
                 change may be HALF DONE. The state before the change is revision {revision}"
            ),
            ChangeOutcome::Unconfirmed => format!("{change} was in progress: check whether you must repeat it"),
            ChangeOutcome::Applied(at_ms) if is_commit => {
                format!(
                    "{change} at {at_ms} is later than the restored revision, but is replayed: the imported rows are \
                     restored"
                )
            }
            ChangeOutcome::LeftOut(at_ms, _) if is_commit => format!(
                "{change} at {at_ms} is later than the restored revision, so the imported rows are NOT RESTORED. If \
                 Milvus lists that import as Uncommitted, commit it. Otherwise, import its files again"
            ),
            ChangeOutcome::Applied(at_ms) => {
                let is_partition = matches!(self.change.kind, BroadcastKind::DropPartition(_));
                let rest = if is_partition { ". Drop the partition again if it still exists" } else { "" };
                format!(
                    "{change} at {at_ms} is replayed, with the writes after it. The rows that it removed are not \
                     restored. To restore them, pass an earlier time to --at{rest}"
                )
            }
            ChangeOutcome::LeftOut(at_ms, 0) => {
                format!(
                    "{change} at {at_ms} is not restored, because it is later than the restored revision. Repeat the \
                     change if you intended it"
                )
            }
            ChangeOutcome::LeftOut(at_ms, _) => format!(
                "{change} at {at_ms} cannot be replayed, so that collection is restored as it was just before, \
                 without its later writes"
            ),
            ChangeOutcome::InKeptQueue(at_ms) => format!(
                "the kept message queue contains {change} at {at_ms}, which is not in the archive. Milvus will leave \
                 the change HALF DONE. Repeat it before clients write, or restore to a new queue with --to-queue"
            ),
        }
    }
}

/// The name of a change, such as "the truncate of default.birds".
pub(super) fn name_change(warning: &ChangeWarning) -> String {
    let collection = warning.collection.as_ref().map_or_else(|| "a collection".to_owned(), printable);
    match warning.change.kind {
        BroadcastKind::CreateCollection => format!("the creation of {collection}"),
        BroadcastKind::DropCollection => format!("the drop of {collection}"),
        BroadcastKind::CreatePartition => format!("the creation of a partition of {collection}"),
        BroadcastKind::DropPartition(id) => {
            let partition = warning.partition.as_ref().map_or_else(|| id.to_string(), printable);
            format!("the drop of partition {partition} of {collection}")
        }
        BroadcastKind::Truncate => format!("the truncate of {collection}"),
        BroadcastKind::AlterCollection => format!("a change of the name, fields or properties of {collection}"),
        BroadcastKind::Load | BroadcastKind::Release => format!("a load or release of {collection}"),
        BroadcastKind::Index => format!("a change of an index of {collection}"),
        BroadcastKind::Access => "a change of users, roles or grants".into(),
        BroadcastKind::Naming => "a change of a database, an alias, a resource group or a file resource".into(),
        BroadcastKind::Job => format!("an import, a snapshot or a refresh of {collection}"),
        BroadcastKind::CommitImport(job) => format!("the commit of import {job} into {collection}"),
        BroadcastKind::RollbackImport(job) => format!("the abort of import {job} into {collection}"),
        BroadcastKind::Backfill => format!("a backfill of values in {collection}"),
        BroadcastKind::Upkeep => "a flush or a change of the message queue".into(),
        BroadcastKind::Unknown(number) if warning.change.collection.is_some() => {
            format!("a change of {collection} of an unknown type ({number})")
        }
        BroadcastKind::Unknown(number) => format!("a change of an unknown type ({number})"),
    }
}
