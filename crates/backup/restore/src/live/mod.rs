//! Checks Milvus's bucket against its metadata, and reports what fills it. Only reads.
//!
//! ```text
//! keys ─▶ listing ─▶ suspects ─▶ pause ─▶ their sizes again ─▶ keys again ─▶ those still needed are damaged
//! ```
//! Milvus writes a file before the key that names it, and marks a segment as dropped before it deletes its files. So
//! a file that is absent between two readings of the keys that both need it is lost.

mod api;
mod archived;
mod check;
mod local_view;
mod metadata;
pub mod names;
mod report;
mod source_keys;
mod suspects;
mod usage;

use std::path::Path;

use async_recursion::async_recursion as boxed;
use eyrie_archive::config::Config;
use eyrie_archive::{Error, ErrorKind, Result};
pub use eyrie_milvus_formats::damage::DamagedCollection;
pub(crate) use eyrie_milvus_formats::damage::{DamagedFile, DamagedSegment, Fault};
use eyrie_object_storage::crypto::Identities;
use eyrie_source::etcd::Source;
use eyrie_source::milvus_bucket::MilvusBucket;

pub use self::api::{ApiState, RunningMilvus, SettingsReport};
pub(crate) use self::archived::ArchivedFiles;
pub use self::check::check_keys;
pub(crate) use self::check::{Checked, examine};
pub use self::local_view::MisplacedFile;
pub(crate) use self::metadata::layouts_of;
pub use self::report::{BucketReport, BucketVerdict};
pub use self::usage::{UsageReport, usage};

/// Checks the bucket against the keys that a running store has now.
///
/// # Errors
/// The store or the bucket can't be read.
#[boxed]
pub async fn check_running(source: &Source, milvus: &MilvusBucket) -> Result<BucketReport> {
    Ok(check::examine_source(source, milvus, None).await?.report)
}

/// Like `check_running`, for the source and the bucket of a configuration. Its archive tells the sizes that the metadata does
/// not state, and which damaged files have a copy; if it can't be read, the check is incomplete.
///
/// # Errors
/// There is no section `milvus`, or the store or the bucket can't be read.
#[boxed]
pub async fn check_configured(config: &Config) -> Result<BucketReport> {
    let (source, milvus) = connect(config).await?;
    match ArchivedFiles::read(config, &Identities::default()).await {
        Ok(archived) => Ok(check::examine_source(&source, &milvus, archived.as_ref()).await?.report),
        Err(error) => {
            let mut report = check_running(&source, &milvus).await?;
            report.add_unchecked(format!("sizes were not compared with the archive: {}", error.what()));
            Ok(report)
        }
    }
}

/// Checks the bucket against a snapshot file of etcd, or the `member/snap/db` of a stopped etcd.
///
/// # Errors
/// The file is invalid, or the bucket can't be read.
#[boxed]
pub async fn check_snapshot(file: &Path, milvus: &MilvusBucket) -> Result<BucketReport> {
    let file = file.to_owned();
    let keys = tokio::task::spawn_blocking(move || metadata::read_snapshot(&file)).await??;
    check_keys(&keys, milvus).await
}

/// Opens the source and Milvus's bucket.
pub(crate) async fn connect(config: &Config) -> Result<(Source, MilvusBucket)> {
    let Some(section) = &config.milvus else {
        return Err(Error::new(ErrorKind::Config, "Milvus's bucket is not configured")
            .advise("add the section `milvus` to the configuration, or pass --bucket ADDRESS"));
    };
    let milvus = MilvusBucket::open(section)?;
    Ok((Source::connect(&config.source()?).await?, milvus))
}
