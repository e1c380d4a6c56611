//! `take --shard`: copies a share of the objects for the first backup. `objects/shards/` describes the steps.

use async_recursion::async_recursion as boxed;
use eyrie_archive::config::invalid;
use eyrie_archive::unguarded::catalog::OpenOptions;
use eyrie_archive::unguarded::index::read_index;
use eyrie_archive::{Result, unguarded};
use eyrie_catalog::{Index, Shard};
use eyrie_milvus_formats::References;
use futures::future::BoxFuture;

use crate::limits::PACK_FROM_DEFAULT;
use crate::maintenance::keys;
use crate::objects::shards::{self, ShardJob, ShardSummary};
use crate::snapshot::BackupJob;
use crate::tail::begin::{check_encryption, check_encryption_of_new, check_encryption_of_shards, first_full};

impl BackupJob {
    /// Copies the objects of one shard, until `stop` completes. Writes no record: they belong to the archive only after
    /// the next [`BackupJob::run`].
    ///
    /// # Errors
    /// The archive has a backup, or one is running; the source or a bucket failed. The next run continues.
    #[boxed(?Send)]
    pub async fn run_shard(
        &self,
        shard: Shard,
        options: &OpenOptions,
        mut stop: BoxFuture<'static, ()>,
    ) -> Result<ShardSummary> {
        let Some(milvus) = &self.milvus else {
            return Err(invalid("--shard copies a share of Milvus's objects, but Milvus's bucket is not set")
                .advise("set `milvus.bucket`, or pass --bucket ADDRESS"));
        };
        let (references, index) = tokio::select! {
            begun = self.begin_shard(options) => begun?,
            () = &mut stop => return Ok(ShardSummary::default()),
        };

        let job = ShardJob {
            shard,
            milvus,
            archive: &unguarded::open_for_writer(self.bucket(), options),
            seal_to: &self.seal_to,
            pack_from: self.config.milvus.as_ref().and_then(|section| section.pack_from).unwrap_or(PACK_FROM_DEFAULT),
            reporter: &self.reporter,
        };
        job.run(references, index, &mut stop).await
    }

    /// Checks the settings as a backup does. Returns what Milvus references, and what an interrupted backup has
    /// recorded.
    async fn begin_shard(&self, options: &OpenOptions) -> Result<(Vec<References>, Index)> {
        let index =
            if let Some(catalog) = shards::check_archive(&unguarded::open_for_writer(self.bucket(), options)).await? {
                check_encryption(self, &catalog)?;
                check_encryption_of_shards(self).await?;
                keys::check_recipients(self.bucket(), &catalog, &self.seal_to, &self.reporter).await?;
                read_index(self.bucket(), &catalog).await?
            } else {
                check_encryption_of_new(self).await?;
                Index::new()
            };
        Ok((first_full(self).await?.milvus.kept, index))
    }
}
