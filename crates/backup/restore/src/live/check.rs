//! Lists the bucket, and confirms what seems to be damaged.

use std::collections::BTreeSet;

use async_recursion::async_recursion as boxed;
use eyrie_archive::Result;
use eyrie_archive::key_space::KeySpace;
use eyrie_milvus_formats::damage::Sizes;
use eyrie_milvus_formats::instance::Instance;
use eyrie_source::etcd::Source;
use eyrie_source::milvus_bucket::MilvusBucket;
use futures::{StreamExt, TryStreamExt};

use super::archived::ArchivedFiles;
use super::local_view::LocalView;
use super::metadata::MetadataReader;
use super::report::BucketReport;
use super::source_keys::SourceKeys;
use super::suspects::DamageFinder;
use crate::limits::{DAMAGE_CONFIRMATION_PAUSE, DAMAGE_CONFIRMATIONS, SUSPECTS_REQUESTED_MAX};

/// A check, with what it has read last.
#[derive(Debug)]
pub(crate) struct Checked<Keys = KeySpace> {
    pub(crate) keys: Keys,
    pub(crate) instances: Vec<Instance>,
    /// The bucket with each file only where Milvus reads it.
    pub(crate) milvus: MilvusBucket,
    pub(crate) present: Sizes,
    pub(crate) report: BucketReport,
}

/// Checks the bucket for a repair, which needs all keys in memory.
#[boxed]
pub(crate) async fn examine(
    source: &Source,
    milvus: &MilvusBucket,
    archived: Option<&ArchivedFiles>,
) -> Result<Checked> {
    let Checked { keys, instances, milvus, present, report } = examine_source(source, milvus, archived).await?;
    Ok(Checked { keys: keys.into_key_space(), instances, milvus, present, report })
}

/// Checks the bucket while Milvus may change it.
#[boxed]
pub(super) async fn examine_source(
    source: &Source,
    milvus: &MilvusBucket,
    archived: Option<&ArchivedFiles>,
) -> Result<Checked<SourceKeys>> {
    let mut reader = MetadataReader::new(milvus);
    let mut keys = SourceKeys::read(source).await?;
    let mut instances = reader.read(keys.iter()).await?;
    let view = LocalView::of(milvus, &instances);
    let milvus = &view.milvus;
    let mut present = list_if_needed(milvus, &instances).await?;
    let mut report = BucketReport::begin(milvus, keys.revision, &instances, &present, archived);

    let mut finder = DamageFinder::new(milvus, archived);
    let mut suspects = finder.list_paths(&instances, &present).await?;
    for _ in 0..DAMAGE_CONFIRMATIONS {
        if suspects.is_empty() {
            break;
        }
        tokio::time::sleep(DAMAGE_CONFIRMATION_PAUSE).await;
        look_again(milvus, &suspects, &mut present).await?;

        keys = SourceKeys::read(source).await?;
        instances.clear();
        instances = reader.read(keys.iter()).await?;
        // files that only the newer keys name were written after the listing
        suspects = &suspects & &finder.list_paths(&instances, &present).await?;
    }

    add_damage(&mut report, &instances, &present, &suspects, &mut finder).await?;
    add_placement(&mut report, &view, archived).await?;
    Ok(Checked { keys, instances, milvus: milvus.clone(), present, report })
}

/// Checks the bucket against keys that do not change.
///
/// # Errors
/// The bucket can't be read.
#[boxed]
pub async fn check_keys(keys: &KeySpace, milvus: &MilvusBucket) -> Result<BucketReport> {
    let instances = MetadataReader::new(milvus).read(keys.iter()).await?;
    let view = LocalView::of(milvus, &instances);
    let milvus = &view.milvus;
    let mut present = list_if_needed(milvus, &instances).await?;
    let mut report = BucketReport::begin(milvus, keys.revision, &instances, &present, None);

    let mut finder = DamageFinder::new(milvus, None);
    let suspects = finder.list_paths(&instances, &present).await?;
    look_again(milvus, &suspects, &mut present).await?;
    add_damage(&mut report, &instances, &present, &suspects, &mut finder).await?;
    add_placement(&mut report, &view, None).await?;
    Ok(report)
}

async fn add_damage(
    report: &mut BucketReport,
    instances: &[Instance],
    present: &Sizes,
    suspects: &BTreeSet<String>,
    finder: &mut DamageFinder<'_>,
) -> Result<()> {
    for instance in instances {
        let mut files = finder.find(instance, present).await?;
        files.retain(|file| suspects.contains(&file.path));
        report.add_damaged(instance.group_damage(files));
    }
    Ok(())
}

async fn add_placement(report: &mut BucketReport, view: &LocalView, archived: Option<&ArchivedFiles>) -> Result<()> {
    report.misplaced = view.find_misplaced(&report.damaged, archived).await?;
    report.none_found &= report.misplaced.is_empty();
    // A Milvus in doubt may be reading the copies in the subfolder.
    if let Some(doubt) = &view.doubt {
        report.add_unchecked(doubt.clone());
    } else if let Some(duplicate) = view.describe_duplicate().await? {
        report.add_unchecked(duplicate);
    }
    Ok(())
}

/// A Milvus that has not flushed yet may not even have a bucket.
async fn list_if_needed(milvus: &MilvusBucket, instances: &[Instance]) -> Result<Sizes> {
    let has_files = instances.iter().any(|instance| instance.needed().next().is_some());
    if has_files { list(milvus).await } else { Ok(Sizes::new()) }
}

async fn list(milvus: &MilvusBucket) -> Result<Sizes> {
    let mut sizes = Sizes::new();
    let mut listed = milvus.bucket.list(&milvus.objects_at.prefix());
    while let Some(entry) = listed.try_next().await? {
        sizes.insert(entry.key, entry.stat.len);
    }
    Ok(sizes)
}

/// Updates the sizes of the suspects: a listing may be stale, and has no files outside of the root.
async fn look_again(milvus: &MilvusBucket, suspects: &BTreeSet<String>, present: &mut Sizes) -> Result<()> {
    let mut requested: Vec<String> = suspects.iter().cloned().collect();
    if requested.len() > SUSPECTS_REQUESTED_MAX {
        *present = list(milvus).await?;
        let prefix = milvus.objects_at.prefix();
        requested.retain(|path| !path.starts_with(&prefix));
    }

    let requests: Vec<_> = requested.into_iter().map(|path| size_of(milvus, path)).collect();
    let mut responses = futures::stream::iter(requests).buffer_unordered(milvus.parallel);
    while let Some((path, size)) = responses.try_next().await? {
        match size {
            Some(size) => present.insert(path, size),
            None => present.remove(&path),
        };
    }
    Ok(())
}

async fn size_of(milvus: &MilvusBucket, path: String) -> Result<(String, Option<u64>)> {
    let stat = milvus.bucket.stat(&path).await?;
    Ok((path, stat.map(|stat| stat.len)))
}
