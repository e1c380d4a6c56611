//! What a staged restore has reached, and what follows from that for the target name.

use std::collections::BTreeSet;

use eyrie_milvus_formats::grants::Grant;
use eyrie_object_storage::bucket::Bucket;
use serde::{Deserialize, Serialize};

use super::StagedCollection;
use crate::Result;
use crate::repository::read_record;

pub(super) const PROGRESS: &str = "progress.json";

/// What the target name stands for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TargetState {
    /// Nothing.
    Free,
    /// The collection that an interrupted run of this restore has verified and renamed.
    Renamed,
    /// Another collection.
    Taken,
    /// A collection without the partition.
    LacksPartition,
    /// A collection in which an interrupted run of this restore has created the partition.
    PartitionBegun,
    /// A collection that has such a partition.
    PartitionTaken,
}

/// The IDs that the names of a restore have in Milvus.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Found {
    pub(super) target_id: Option<i64>,
    pub(super) temporary_id: Option<i64>,
    pub(super) partition_id: Option<i64>,
}

/// The steps beyond the journal of the imports. Each is recorded before the change that depends on it.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Progress {
    /// The hash of what is imported.
    pub(super) content: String,
    /// The partition that was added to an existing collection.
    pub(super) partition_id: Option<i64>,
    pub(super) verified: Option<Verified>,
    pub(super) replaced: Option<Replaced>,
    /// What Milvus has rejected of the verified collection.
    pub(super) left_to_do: Vec<String>,
    /// The grants that it gets with its name. After the renaming, Milvus no longer shows which they are.
    pub(super) grants: BTreeSet<Grant>,
}

/// A complete collection.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) struct Verified {
    pub(super) collection_id: i64,
    pub(super) rows: u64,
    pub(super) is_loaded: bool,
    pub(super) search_results: Option<usize>,
}

/// The collection that had the target name.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Replaced {
    pub(super) collection_id: i64,
    /// The collection's new name.
    pub(super) name: String,
}

impl Progress {
    /// An unreadable file counts as absent: the restore then begins again, or reports the existing collection.
    pub(super) async fn read(folder: &Bucket) -> Result<Self> {
        Ok(read_record::<Self>(folder, PROGRESS).await?.unwrap_or_default())
    }

    pub(super) async fn write(&self, folder: &Bucket) -> Result<()> {
        Ok(folder.put(PROGRESS, serde_json::to_vec(self).unwrap_or_default()).await?)
    }

    pub(super) fn state(&self, job: &StagedCollection, found: &Found) -> TargetState {
        let is_same = self.content == job.content_hash();
        let Some(target_id) = found.target_id else { return TargetState::Free };
        match found.partition_id {
            _ if is_same && self.verified.is_some_and(|one| one.collection_id == target_id) => TargetState::Renamed,
            _ if job.partition.is_none() => TargetState::Taken,
            None => TargetState::LacksPartition,
            Some(id) if is_same && self.partition_id == Some(id) => TargetState::PartitionBegun,
            Some(_) => TargetState::PartitionTaken,
        }
    }
}

#[cfg(test)]
mod tests {
    use eyrie_milvus_formats::logical::CollectionName;

    use super::*;
    use crate::commands::archived::ArchivedCollection;

    fn job(partition: Option<&str>) -> StagedCollection {
        let target = CollectionName::new("", "birds");
        let partition = partition.map(str::to_owned);
        StagedCollection { partition, ..StagedCollection::new(ArchivedCollection::default(), target) }
    }

    #[test]
    fn only_the_verified_collection_of_the_same_content_counts_as_restored() {
        let mut job = job(None);
        let verified = Some(Verified { collection_id: 7, rows: 1, is_loaded: false, search_results: None });
        let progress = Progress { content: job.content_hash(), verified, ..Progress::default() };
        let state = |job: &_, target_id| progress.state(job, &Found { target_id, ..Found::default() });
        assert_eq!(
            [None, Some(7), Some(8)].map(|id| state(&job, id)),
            [TargetState::Free, TargetState::Renamed, TargetState::Taken]
        );

        job.source.backup.collection_id = 1;
        assert_eq!(state(&job, Some(7)), TargetState::Taken);
    }

    #[test]
    fn a_partition_that_was_created_again_is_not_resumed() {
        let job = job(Some("winter"));
        let progress = Progress { content: job.content_hash(), partition_id: Some(3), ..Progress::default() };
        let state =
            |partition_id| progress.state(&job, &Found { target_id: Some(1), temporary_id: None, partition_id });
        assert_eq!(
            [None, Some(3), Some(4)].map(state),
            [TargetState::LacksPartition, TargetState::PartitionBegun, TargetState::PartitionTaken]
        );
    }
}
