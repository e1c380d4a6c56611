//! The course of one staged restore: lock, resumption, import and cleanup.

use std::collections::BTreeMap;

use async_recursion::async_recursion as boxed;
use eyrie_milvus_client::{grants, request};
use eyrie_milvus_formats::logical::{BackupName, CollectionName};
use eyrie_object_storage::bucket::Bucket;
use eyrie_object_storage::progress::Reporter;
use futures::{StreamExt, TryStreamExt};

use super::progress::{Found, PROGRESS, Progress, TargetState, Verified};
use super::{RunningMilvus, StagedCollection};
use crate::commands::restore::left_to_do::LeftToDo;
use crate::commands::restore::swap::find_replaced;
use crate::commands::restore::{Action, Item, Options, Origin, Run, TEMPORARY};
use crate::repository::journal::{self, Journal};
use crate::{Error, ErrorKind, Result};
use eyrie_object_storage::lock::LockGuard;

const LOCK: &str = "working.json";

/// A restore that holds the lock of its target.
pub struct StagedRestore<'r> {
    pub(super) milvus: &'r RunningMilvus,
    pub(super) job: &'r StagedCollection,
    pub(super) reporter: &'r Reporter,
    pub(super) folder: Bucket,
    pub(super) progress: Progress,
    name: BackupName,
    options: Options,
    state: TargetState,
    /// The collection that is imported into.
    item: Item,
    lock: LockGuard,
}

/// The verified result.
#[derive(Debug, Clone, Default)]
pub struct StagedOutcome {
    /// The rows that Milvus has counted.
    pub rows: u64,
    /// Whether the rows are loaded.
    pub is_loaded: bool,
    /// The results of a search; `None` if they are not loaded, or have no dense vectors.
    pub search_results: Option<usize>,
    /// The aliases that lead to the collection.
    pub aliases: Vec<String>,
    /// The new name of the replaced collection.
    pub replaced: Option<CollectionName>,
    /// The steps that Milvus has rejected, each with its reason.
    pub left_to_do: Vec<String>,
}

impl<'r> StagedRestore<'r> {
    /// Locks the target, and removes what an earlier restore has left, unless it can be resumed.
    ///
    /// # Errors
    /// Another restore holds the lock, the name is taken by now, or Milvus or its storage failed.
    #[boxed(?Send)]
    pub async fn begin(
        milvus: &'r RunningMilvus,
        job: &'r StagedCollection,
        reporter: &'r Reporter,
    ) -> Result<StagedRestore<'r>> {
        let name = job.folder();
        let folder = milvus.clients.store.folder(&name)?;
        let busy =
            |writer: &str| Error::new(ErrorKind::Exists, format!("{} is being restored by {writer}", job.target));
        let lock = LockGuard::take(&folder, LOCK).await?.map_err(|taken| busy(&taken.0))?;

        let progress = Progress::read(&folder).await?;
        let found = milvus.find(job).await?;
        let state = progress.state(job, &found);
        if state == TargetState::PartitionTaken || state == TargetState::Taken && !job.replace {
            lock.give_back().await?;
            return Err(taken_meanwhile(&job.target));
        }

        let adds_partition = matches!(state, TargetState::LacksPartition | TargetState::PartitionBegun);
        let item = job.item(if adds_partition { job.target.clone() } else { job.temporary() })?;
        let options = Options { rebuild_index: !adds_partition, no_load: true, ..Options::default() };
        let mut restore = Self { milvus, job, reporter, folder, progress, name, options, state, item, lock };
        if state != TargetState::Renamed {
            restore.resume_or_reset(&found).await?;
        }
        Ok(restore)
    }

    /// The folder for the binlogs, which have the paths of a backup; `None` if an earlier run has imported them.
    pub fn staging_folder(&self) -> Option<&Bucket> {
        (self.state != TargetState::Renamed && self.item.action != Action::Keep).then_some(&self.folder)
    }

    /// Imports and verifies the staged binlogs, and puts the collection into service.
    ///
    /// # Errors
    /// Milvus failed, or has other rows than the binlogs. Call [`StagedRestore::abandon`] then.
    #[boxed(?Send)]
    pub async fn complete(&mut self) -> Result<StagedOutcome> {
        let (verified, mut left) = match self.progress.verified {
            Some(verified) if self.state == TargetState::Renamed => {
                (verified, LeftToDo(self.progress.left_to_do.clone()))
            }
            _ => self.import_and_verify().await?,
        };
        let Verified { rows, is_loaded, search_results, .. } = verified;
        let mut outcome = StagedOutcome { rows, is_loaded, search_results, ..StagedOutcome::default() };
        if self.adds_partition() {
            return Ok(StagedOutcome { left_to_do: left.0, ..outcome });
        }

        if self.state != TargetState::Renamed {
            self.progress.verified = Some(verified);
            self.progress.left_to_do.clone_from(&left.0);
            if self.progress.replaced.is_none() {
                self.progress.grants.clone_from(&self.job.source.grants);
            }
            self.progress.write(&self.folder).await?;
            self.take_target_name(&verified, &left).await?;
            self.state = TargetState::Renamed;
        }

        let milvus = &self.milvus.clients.milvus;
        let target = &self.job.target;
        left.0.extend(grants::give(milvus, target, &self.progress.grants).await?);
        let replaced_id = self.progress.replaced.as_ref().map(|replaced| replaced.collection_id);
        outcome.replaced = find_replaced(milvus, target, replaced_id).await?;
        outcome.aliases = self.move_aliases(outcome.replaced.as_ref()).await?;
        if let Some(replaced) = &outcome.replaced {
            let moved = grants::finish_swap(milvus, replaced, target).await;
            left.record(&format!("move the grants on {replaced} to {target}"), moved)?;
            self.release_replaced(replaced).await?;
        }
        left.record("check that the collection can be searched", self.check_target_name(&verified).await)?;
        Ok(StagedOutcome { left_to_do: left.0, ..outcome })
    }

    /// Deletes all files of this restore, and releases the lock.
    ///
    /// # Errors
    /// The storage failed.
    pub async fn clean(self) -> Result<()> {
        delete_all(&self.folder, "binlogs/").await?;
        self.delete_journals().await?;
        self.folder.delete(PROGRESS).await?;
        Ok(self.lock.give_back().await?)
    }

    /// Ends a failed restore. What the same command can use is kept; the rest is removed. Returns a sentence on what is
    /// left.
    pub async fn abandon(self, kind: ErrorKind) -> String {
        let target = &self.job.target;
        let folder = self.folder.to_string();
        let temporary = self.job.temporary();
        let is_imported = self.item.action == Action::Keep && kind != ErrorKind::Damaged;

        if let (Some(partition), Some(_)) = (&self.job.partition, self.progress.partition_id) {
            if !kind.is_passing() {
                let _ = delete_all(&self.folder, "binlogs/").await;
            }
            return format!(
                "The partition {partition} of {target} may be incomplete; to start again, release and drop this \
                 partition. The other partitions were not changed"
            );
        }
        if self.state == TargetState::Renamed {
            return format!("{target} has all its rows, but may not have its aliases and grants yet");
        }
        let existing = match &self.progress.replaced {
            Some(replaced) => format!("The existing collection is intact, and named {target} or {}", replaced.name),
            None => "No existing collection was changed".to_owned(),
        };
        if !kind.is_passing() && !is_imported && self.drop_temporary().await.is_ok() && self.clean().await.is_ok() {
            return format!("{existing}, and the temporary files were removed");
        }
        format!(
            "{existing}. Running the same command again reuses or removes the collection {temporary} and the files in \
             {folder}"
        )
    }

    /// A run of the logical restore on the staged binlogs.
    pub(super) fn run(&self) -> Run<'_> {
        let RunningMilvus { clients, settings } = self.milvus;
        Run::new(clients, settings, &self.options, Origin::Backup(&self.name, None), self.folder.clone(), self.reporter)
    }

    fn adds_partition(&self) -> bool {
        matches!(self.state, TargetState::LacksPartition | TargetState::PartitionBegun)
    }

    async fn read_journal(&self) -> Result<Journal> {
        // The folder belongs to one Milvus, whatever address it is reached at.
        Journal::read(&self.folder, &journal::known(&self.folder).await?, "", &self.item.target).await
    }

    /// Chooses the action of the import.
    async fn resume_or_reset(&mut self, found: &Found) -> Result<()> {
        let journal = self.read_journal().await?;
        let head = if self.progress.content == self.job.content_hash() { journal.head() } else { None };
        let resumed = head.filter(|head| match self.state {
            // its rows cannot be taken back, so the journal has to report what is wrong
            TargetState::PartitionBegun => true,
            TargetState::LacksPartition => false,
            _ => head.wrong.is_none() && journal.are_imports_known() && Some(head.collection_id) == found.temporary_id,
        });

        self.item.action = match &resumed {
            Some(head) if head.wrong.is_some() => {
                return Err(Error::new(ErrorKind::Damaged, head.wrong.clone().unwrap_or_default())
                    .context("an earlier run has left the partition with wrong rows; release and drop the partition"));
            }
            Some(head) if head.rows.is_some() => Action::Keep,
            _ if self.adds_partition() => Action::Fill,
            Some(_) => Action::GoOn,
            None => Action::Create,
        };
        if resumed.is_some() {
            return Ok(());
        }

        self.drop_temporary().await?;
        self.delete_journals().await?;
        self.progress = Progress {
            content: self.job.content_hash(),
            partition_id: found.partition_id,
            // an interrupted run may have moved it aside, with its aliases
            replaced: self.progress.replaced.take().filter(|_| self.state == TargetState::Free),
            ..Progress::default()
        };
        self.progress.write(&self.folder).await
    }

    async fn import_and_verify(&mut self) -> Result<(Verified, LeftToDo)> {
        if self.adds_partition() {
            self.create_partition().await?;
        }
        let item = &self.item;
        self.reporter
            .found(item.segments().count() as u64, item.segments().map(|(_, one)| one.size.unsigned_abs()).sum());
        let journals = BTreeMap::from([(item.target.clone(), self.read_journal().await?)]);
        let (_, mut left) = Run { journals, ..self.run() }.collection(item).await?;
        self.item.action = Action::Keep;

        let journal = self.read_journal().await?;
        let (deleted, verified) = futures::join!(delete_all(&self.folder, "binlogs/"), async {
            match self.job.partition.as_deref().filter(|_| self.adds_partition()) {
                Some(partition) => self.verify_partition(&self.item, &journal, partition).await,
                None => self.verify_collection(&self.item, &journal).await,
            }
        });
        deleted?;
        let verified = left.record("load the collection, and check that it can be searched", verified)?;
        Ok((verified.unwrap_or_else(|| super::verify::imported(&journal)), left))
    }

    async fn create_partition(&mut self) -> Result<()> {
        // An application may have created it while the binlogs were staged, and its rows must stay apart.
        if self.milvus.find(self.job).await?.partition_id != self.progress.partition_id {
            return Err(taken_meanwhile(&self.job.target));
        }
        self.run().partitions(&self.item).await?;
        self.progress.partition_id = self.milvus.find(self.job).await?.partition_id;
        self.progress.write(&self.folder).await
    }

    async fn drop_temporary(&self) -> Result<()> {
        let milvus = &self.milvus.clients.milvus;
        let temporary = self.job.temporary();
        if milvus.find_id(&temporary).await?.is_some() {
            self.reporter
                .info(format!("dropping {}, the temporary collection of an unfinished restore", temporary.name));
            milvus.drop_collection(request!(temporary, DropCollectionRequest {})).await?;
        }
        Ok(())
    }

    /// Deletes the journals, after the rewritten binlogs that only they name.
    async fn delete_journals(&self) -> Result<()> {
        let known = journal::known(&self.folder).await?;
        for collection in [&self.job.target, &self.job.temporary()] {
            let head = Journal::read(&self.folder, &known, "", collection).await?.head();
            if let Some(head) = head.filter(|head| head.temporary.starts_with(TEMPORARY)) {
                delete_all(&self.milvus.clients.storage, &format!("{}/", head.temporary)).await?;
            }
        }
        journal::forget_all(&self.folder).await
    }
}

pub(super) fn taken_meanwhile(target: &CollectionName) -> Error {
    Error::new(ErrorKind::Exists, format!("{target} was created or changed in Milvus since the plan was made"))
}

async fn delete_all(bucket: &Bucket, prefix: &str) -> Result<()> {
    let entries: Vec<_> = bucket.list_with_desktop_files(prefix).try_collect().await?;
    let deletions = futures::stream::iter(entries).map(|entry| async move { bucket.delete(&entry.key).await });
    Ok(deletions.buffer_unordered(bucket.parallel()).try_collect().await?)
}
