//! What must be installed on an empty machine before a recovery, by the archive alone.

use async_recursion::async_recursion as boxed;
use eyrie_archive::local_store::StoreKind;
use eyrie_archive::{Archive, Result};
use eyrie_catalog::{PointInTime, TimelineId};
use eyrie_milvus_formats::Layout;
use eyrie_object_storage::bucket::BucketUrl;
use eyrie_text::safe_text;

use super::live::find_last_used;
use super::read_last_setup;

/// One line for each program; none if the archive does not describe its Milvus.
///
/// # Errors
/// The archive cannot be read.
#[boxed(?Send)]
pub async fn list_needed_programs(archive: &Archive, timeline: Option<TimelineId>) -> Result<Vec<String>> {
    let Some(setup) = read_last_setup(archive, timeline).await? else { return Ok(Vec::new()) };
    let config = setup.config()?;
    let Some(section) = &config.milvus else { return Ok(Vec::new()) };

    let catalog = archive.read_recent_catalog().await?.catalog;
    let timeline = timeline.unwrap_or_else(|| find_last_used(&catalog).id);
    let keys =
        archive.choose_metadata(&catalog, PointInTime::Latest, Some(timeline)).await?.hold().await.keys().await?;
    let is_archived = |layout: &Layout| config.milvus_root().is_none_or(|root| root == layout.roots.root);
    let mut lines: Vec<String> =
        Layout::detect(keys.iter()).into_iter().filter(is_archived).map(name_release).collect();

    let endpoints = config.source.endpoints.join(", ");
    match setup.local_store().map(|store| store.kind) {
        Some(StoreKind::Embedded) => {}
        Some(StoreKind::Eyrie) => lines.push(format!("Eyrie in place of etcd, for {endpoints}; do not start it yet")),
        Some(StoreKind::Etcd) | None => lines.push(format!("etcd, for {endpoints}; do not start it yet")),
    }
    if !matches!(section.bucket.url, BucketUrl::File(_)) {
        let server = section.bucket.endpoint.as_ref().map(|endpoint| format!(" at {endpoint}")).unwrap_or_default();
        lines.push(format!("a running object store{server}, for {}", section.bucket.url));
    }
    let broker = section.queue.as_ref().filter(|queue| queue.kind().is_broker());
    lines.extend(broker.map(|queue| format!("a running message queue at {queue}")));
    Ok(lines.iter().map(|line| safe_text(line)).collect())
}

/// Only a running Milvus, or one since 2.6.8, has its exact release in its keys.
fn name_release(layout: Layout) -> String {
    if layout.versions.is_empty() {
        return format!("Milvus {} or later: the archive does not have the exact release", layout.generation);
    }
    format!("Milvus {}", Vec::from_iter(layout.versions).join(" or "))
}
