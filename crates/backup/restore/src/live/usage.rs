//! Finds out what fills Milvus's bucket.

use std::time::SystemTime;

use async_recursion::async_recursion as boxed;
use eyrie_archive::config::Config;
use eyrie_archive::{Error, ErrorKind, Result};
use eyrie_catalog::Revision;
use eyrie_milvus_formats::consistency::Sum;
use eyrie_milvus_formats::instance::Instance;
use eyrie_milvus_formats::usage::{Usage, UsageCounter};
use eyrie_object_storage::progress::Reporter;
use eyrie_source::milvus_bucket::MilvusBucket;
use futures::TryStreamExt;
use serde::Serialize;

use super::metadata::MetadataReader;
use super::report::no_milvus;
use super::source_keys::SourceKeys;
use crate::limits::UNREFERENCED_AFTER;

/// What fills a bucket.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct UsageReport {
    pub bucket: String,
    /// The revision of the metadata.
    pub revision: Revision,
    /// The objects.
    #[serde(flatten)]
    pub usage: Usage,
    /// Multipart uploads that were neither completed nor aborted; `None` if they were not listed.
    pub unfinished_uploads: Option<Sum>,
    /// Why the numbers may be wrong or incomplete.
    pub warnings: Vec<String>,
}

/// Lists the complete bucket, also outside of Milvus's root path. Earlier versions of objects are not counted.
///
/// # Errors
/// The store has no Milvus, or it or the bucket can't be read.
#[boxed]
pub async fn usage(config: &Config, reporter: &Reporter) -> Result<UsageReport> {
    let (source, milvus) = super::connect(config).await?;
    reporter.step("reading the metadata");
    let recent_since = SystemTime::now() - UNREFERENCED_AFTER;
    let keys = SourceKeys::read(&source).await?;
    let instances = MetadataReader::new(&milvus).read(keys.iter()).await?;
    if instances.is_empty() {
        return Err(
            Error::new(ErrorKind::Request, no_milvus(&milvus)).advise("check the etcd endpoints and --milvus-root")
        );
    }

    reporter.step("listing the bucket");
    let mut counter = UsageCounter::new(&instances, &milvus.objects_at);
    let mut listed = milvus.bucket.list_with_desktop_files("");
    while let Some(entry) = listed.try_next().await? {
        counter.add(&entry.key, entry.stat.len, entry.stat.modified > Some(recent_since));
    }
    let usage = counter.finish();

    let mut warnings = find_doubts(&instances, &usage, &milvus);
    let unfinished_uploads = match milvus.bucket.unfinished_uploads().await {
        Ok(uploads) => uploads.map(|all| Sum { objects: all.len() as u64, bytes: all.iter().map(|one| one.len).sum() }),
        Err(error) => {
            warnings.push(format!("unfinished uploads are not counted: {}", Error::from(error).what()));
            None
        }
    };
    Ok(UsageReport { bucket: milvus.bucket.to_string(), revision: keys.revision, usage, unfinished_uploads, warnings })
}

/// The reasons why objects that count as unreferenced may be in use.
fn find_doubts(instances: &[Instance], usage: &Usage, milvus: &MilvusBucket) -> Vec<String> {
    let mut doubts: Vec<String> = instances.iter().filter_map(Instance::why_incomplete).collect();
    let needed: u64 = instances.iter().map(|instance| instance.needed().count() as u64).sum();
    if usage.in_use.objects == 0 && needed > 0 {
        let prefix = milvus.objects_at.prefix();
        doubts.push(format!(
            "none of Milvus's files is in {}/{prefix}: check the address and the root path",
            milvus.bucket
        ));
    }
    if instances.iter().any(|instance| instance.references.unread().any(|document| instance.needs(&document))) {
        doubts.push("manifests are missing, so the files that they list count as unreferenced".into());
    }
    doubts
}
