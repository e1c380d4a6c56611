//! Ends the summaries of Milvus's log at the restored point: see [`eyrie_milvus_formats::wal::summary`].

use std::collections::BTreeSet;

use eyrie_archive::{Error, ErrorKind, Result};
use eyrie_milvus_formats::ids::HybridTs;
use eyrie_milvus_formats::wal::summary::{Chunk, Summary, folder_of};
use eyrie_object_storage::bucket::Bucket;
use futures::{StreamExt, TryStreamExt};

use crate::whole::plan::{ObjectTarget, RestorePlan};

/// Works on what the bucket has, since a bucket that Milvus has used has later files than the restored ones.
pub(super) async fn end_summaries(plan: &RestorePlan, target: &ObjectTarget) -> Result<()> {
    let cut = plan.rows.as_ref().map_or(HybridTs(0), |rows| rows.cut);
    for (physical, checkpoint) in plan.changes.iter().flat_map(|changes| &changes.node_checkpoints) {
        let folder = format!("{}{}", target.at.prefix(), folder_of(physical));
        end_summary(&target.bucket, &folder, *checkpoint, cut).await?;
    }
    Ok(())
}

async fn end_summary(bucket: &Bucket, folder: &str, checkpoint: HybridTs, cut: HybridTs) -> Result<()> {
    let list = |kind| bucket.list_if_any(&format!("{folder}{kind}/")).map_ok(|entry| entry.key);
    let chunk_names: Vec<String> = list("chunks").try_collect().await?;
    let manifest_names: Vec<String> = list("manifest").try_collect().await?;

    let reads = futures::stream::iter(&chunk_names).map(|name| async move {
        Chunk::read(&bucket.read(name).await?)
            .map_err(|error| Error::new(ErrorKind::Damaged, format!("cannot read Milvus's file {name}: {error}")))
    });
    let summary = Summary::end_at(reads.buffered(bucket.parallel()).try_collect().await?, checkpoint, cut);

    let present = match manifest_names.last() {
        Some(name) => Some(bucket.read(name).await?),
        None => None,
    };
    let mut kept: BTreeSet<String> = summary.list_chunks().map(|name| format!("{folder}{name}")).collect();
    if let Some((name, content)) = summary.to_manifest(present.as_deref()) {
        let name = format!("{folder}{name}");
        bucket.put(&name, content).await?;
        kept.insert(name);
    }
    for name in manifest_names.iter().chain(&chunk_names).filter(|name| !kept.contains(*name)) {
        bucket.delete(name).await?;
    }
    Ok(())
}
