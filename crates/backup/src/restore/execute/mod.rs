//! Executes the plan of a restore.
//!
//! ```text
//! objects (each atomically) ─▶ snapshot_file or data_dirs, read back ─▶ RestoreReport
//! ```

mod data_dirs;
mod objects;
mod snapshot_file;

use async_recursion::async_recursion as boxed;
use eyrie_object_storage::progress::Reporter;
use futures::{StreamExt, TryStreamExt};

pub(crate) use self::objects::copy as copy_object;
use super::live_keys::LiveKeys;
use super::plan::PreparedRestore;
use super::report::{RestoreReport, next_steps};
use super::request::ObjectMode;
use super::system_buckets::SystemBuckets;
use super::targets::MetadataTarget;
use crate::{Error, Result};

impl PreparedRestore {
    /// Executes the plan and verifies the result. After an interruption, the same request completes the rest.
    ///
    /// # Errors
    /// A bucket or a local file failed, or written data is wrong. Incomplete data is marked, and a server refuses to
    /// start on it.
    #[boxed(?Send)]
    pub async fn run(self, reporter: &Reporter) -> Result<RestoreReport> {
        let (objects_copied, bytes_copied) = self.copy_objects(reporter).await?;
        let next = next_steps(&self.request, &self.queue_steps, !self.plan.milvus.is_empty());
        let Self { request, plan, keys, buckets, wanted, began, .. } = self;
        let mut marker = None;
        if let Some(to) = request.metadata {
            reporter.step("writing the metadata");
            let guard = to.write_marker(&plan)?;
            tokio::task::spawn_blocking(move || write_metadata(&to, &Restored { keys, buckets })).await??;
            marker = Some(guard);
        }
        Ok(RestoreReport {
            revision: plan.revision,
            at_ms: plan.at_ms,
            timeline: plan.timeline,
            source_digest: plan.source_digest,
            restored_digest: plan.restored_digest,
            final_revision: plan.final_revision,
            metadata: plan.metadata,
            objects_copied,
            bytes_copied,
            objects_verified: wanted.len() as u64,
            not_restored: plan.not_restored,
            notes: plan.notes,
            next,
            took_ms: u64::try_from(began.elapsed().as_millis()).unwrap_or(u64::MAX),
            marker,
        })
    }

    /// Copies the missing objects; returns their number and bytes.
    async fn copy_objects(&self, reporter: &Reporter) -> Result<(u64, u64)> {
        let ObjectMode::Restore(to) = &self.request.objects else { return Ok((0, 0)) };
        if self.copies.is_empty() {
            return Ok((0, 0));
        }
        let bytes = self.copies.iter().map(|(entry, _)| entry.len).sum();
        reporter.step("copying objects");
        reporter.found(self.copies.len() as u64, bytes);
        futures::stream::iter(&self.copies)
            .map(|(entry, name)| async move {
                let copied = match self.moved.get(&entry.source) {
                    Some(file) => objects::write_moved(&self.archive, &self.identities, file, &to.bucket, name).await,
                    None => objects::copy(&self.archive, &self.identities, entry, &to.bucket, name).await,
                };
                copied?;
                reporter.done(1, entry.len);
                Ok::<_, Error>(())
            })
            .buffer_unordered(to.bucket.parallel())
            .try_collect::<()>()
            .await?;
        Ok((self.copies.len() as u64, bytes))
    }
}

/// The metadata to write.
struct Restored {
    keys: LiveKeys,
    buckets: SystemBuckets,
}

fn write_metadata(to: &MetadataTarget, restored: &Restored) -> Result<()> {
    match to {
        MetadataTarget::Snapshot(file) => snapshot_file::write(restored, file),
        MetadataTarget::Members(cluster) => data_dirs::write(cluster, restored),
    }
}
