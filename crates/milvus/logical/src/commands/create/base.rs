//! The base of an incremental backup: the newest backup, whose binlogs are referenced instead of copied.

use std::collections::BTreeMap;

use eyrie_milvus_formats::logical::meta::{BackupInfo, Log};
use eyrie_milvus_formats::logical::{BackupName, Manifest};
use eyrie_milvus_formats::salvage::schema::TIME_FIELD;
use eyrie_object_storage::crypto::Recipients;
use eyrie_object_storage::progress::Reporter;

use crate::Result;
use crate::repository::store::Store;

/// The base of an incremental backup.
pub(super) struct Base {
    pub(super) name: BackupName,
    pub(super) manifest: Manifest,
    pub(super) there: BTreeMap<String, u64>,
}

/// The newest backup, if it has a manifest and the same recipients as the new one.
pub(super) async fn base(store: &Store, recipients: &Recipients, reporter: &Reporter) -> Result<Option<Base>> {
    let Some(name) = store.newest().await? else { return Ok(None) };
    // Read only the manifest: encrypting must not require a private key.
    let Some(manifest) = store.manifest(&name).await? else {
        reporter.warn(format!("{name} was written by another program and has no checksums; copying everything again"));
        return Ok(None);
    };
    if manifest.sealed_to != recipients.texts() {
        reporter.warn(format!("{name} is encrypted for other recipients than this backup; copying everything again"));
        return Ok(None);
    }
    let there = store.logs(&name, Some(&manifest)).await?;
    Ok(Some(Base { name, manifest, there }))
}

/// Row counts and time ranges of timestamp binlogs in the base. Only an optimization that avoids reading binlogs:
/// unavailable for encrypted backups, and errors are ignored.
pub(super) async fn counted_in(base: Option<&Base>, store: &Store) -> BTreeMap<(i64, i64), Log> {
    match base {
        Some(base) if !base.manifest.is_sealed() => {
            store.read(&base.name).await.map(|base| counted(&base.info)).unwrap_or_default()
        }
        _ => BTreeMap::new(),
    }
}

/// Row counts and time ranges of timestamp binlogs, from a backup's metadata.
fn counted(info: &BackupInfo) -> BTreeMap<(i64, i64), Log> {
    let segments = info.collection_backups.iter().flat_map(|collection| collection.segments());
    let times = segments.flat_map(|segment| {
        let fields = segment.binlogs.iter().filter(|field| field.field_id == TIME_FIELD);
        fields.flat_map(|field| &field.binlogs).map(|log| ((segment.segment_id, log.log_id), log.clone()))
    });
    times.filter(|(_, log)| log.entries_num > 0).collect()
}
