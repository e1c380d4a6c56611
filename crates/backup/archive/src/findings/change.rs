//! What a restore does with a change of Milvus that its revision has in part, or not at all.

use eyrie_catalog::{Revision, UnixMillis};
use eyrie_milvus_formats::Catalog;
use eyrie_milvus_formats::broadcast::{Broadcast, BroadcastKind};

use super::Warning;

/// A drop, a truncate or another change, and its fate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChangeWarning {
    pub change: Broadcast,
    /// The name of its collection with the database, if the revision has that collection.
    pub collection: Option<String>,
    /// The name of the partition that it drops.
    pub partition: Option<String>,
    /// What the restore does with it.
    pub outcome: ChangeOutcome,
}

/// What a restore does with a change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ChangeOutcome {
    /// The change was unfinished, and its keys are those of this revision.
    TakenBack(Revision),
    /// The change was unfinished, and the archive lacks the revision before it.
    HalfDone,
    /// The change has been unfinished since after this revision, and stays so for the sake of the rows that were flushed
    /// since.
    Overtaken(Revision),
    /// The change was unfinished, and has no steps to take back.
    Unconfirmed,
    /// The change followed the revision at this time, and the replay removes its rows.
    Applied(UnixMillis),
    /// The change followed the revision at this time, and is left out, with so many later inserts and deletes.
    LeftOut(UnixMillis, u64),
    /// The change followed the revision at this time, in a queue that Milvus keeps.
    InKeptQueue(UnixMillis),
}

impl ChangeWarning {
    /// Names the subject of a change.
    pub fn new(change: Broadcast, milvus: &Catalog, outcome: ChangeOutcome) -> Self {
        let known = change.collection.and_then(|id| milvus.collections.get_key_value(&id));
        let known = known.filter(|(_, collection)| !collection.name.is_empty());
        let partition = match (change.kind, known) {
            (BroadcastKind::DropPartition(id), Some((_, collection))) => collection.partitions.get(&id).cloned(),
            _ => None,
        };
        Self { change, collection: known.map(|(id, _)| milvus.name_of(*id)), partition, outcome }
    }

    /// Adds this warning, so that one is left of a change that was taken back, and that the replay has met again.
    pub fn add_to(self, warnings: &mut Vec<Warning>) {
        let known = warnings.iter_mut().find_map(|warning| match warning {
            Warning::Change(known) if known.change == self.change => Some(known),
            _ => None,
        });
        match known {
            Some(_) if matches!(self.outcome, ChangeOutcome::LeftOut(_, 0)) => {}
            Some(known)
                if !matches!(known.outcome, ChangeOutcome::HalfDone | ChangeOutcome::Overtaken(_))
                    || *known == self =>
            {
                *known = self
            }
            _ => warnings.push(Warning::Change(self)),
        }
    }
}
