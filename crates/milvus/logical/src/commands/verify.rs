//! `verify`: checks the integrity of a backup.

use std::collections::BTreeMap;

use async_recursion::async_recursion as boxed;
use eyrie_basics::hex;
use eyrie_milvus_formats::logical::manifest::Object;
use eyrie_milvus_formats::logical::meta::BackupInfo;
use eyrie_milvus_formats::logical::{BackupName, Grouping, Manifest, incomplete_segments, layout};
use eyrie_object_storage::bucket::{Bucket, ByteRange, Stat};
use eyrie_object_storage::progress::Reporter;
use futures::{StreamExt, TryStreamExt};
use md5::{Digest, Md5};

use crate::repository::checksums::{self, HASH};
use crate::repository::exported::Exported;
use crate::repository::store::Store;
use crate::repository::{read_optional, sealing};
use crate::{Error, ErrorKind, Result};

/// Result of a verification.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Verified {
    /// Number of checked objects.
    pub objects: u64,
    /// Total size of these objects in bytes.
    pub bytes: u64,
    /// Objects whose content hash was compared.
    pub hashed: u64,
    /// Objects whose hash was added to the manifest.
    pub recorded: u64,
    /// Detected faults, one sentence each.
    pub faults: Vec<String>,
    /// Whether there are no checksums because another program wrote the backup.
    pub lengths_only: bool,
    /// Whether the backup is encrypted and no private key was given: only the encrypted files were checked, not their
    /// content.
    pub unopened: bool,
}

/// Checks the length of every object and, if `read` is set, the recorded content hashes.
///
/// # Errors
/// The backup does not exist, or the storage failed. Faults of the backup are in [`Verified::faults`].
#[boxed(?Send)]
pub async fn verify(store: &Store, name: &BackupName, read: bool, reporter: &Reporter) -> Result<Verified> {
    compare(store, name, read, false, reporter).await
}

/// Like [`verify`] with `read`, and also adds missing hashes to the manifest. Server-side copies have none, since their
/// content was never read; they are first compared with the copied object by length and ETag.
///
/// # Errors
/// As [`verify`], or the manifest can't be written.
#[boxed(?Send)]
pub async fn record(store: &Store, name: &BackupName, reporter: &Reporter) -> Result<Verified> {
    compare(store, name, true, true, reporter).await
}

/// Compares the objects of `manifest`, a part of a backup's manifest, with their checksums. Returns the faults.
pub(crate) async fn content_faults(store: &Store, name: &BackupName, manifest: &Manifest) -> Result<Vec<String>> {
    let mut found = Verified::default();
    compare_contents(&mut found, store, name, manifest, false, &Reporter::none()).await?;
    Ok(found.faults)
}

async fn compare(store: &Store, name: &BackupName, read: bool, record: bool, reporter: &Reporter) -> Result<Verified> {
    let (info, manifest) = match store.read(name).await {
        Ok(backup) => (Some(backup.info), backup.manifest),
        Err(failure) if failure.kind == ErrorKind::Damaged => {
            return Ok(Verified { faults: vec![failure.line()], ..Verified::default() });
        }
        Err(failure) if failure.kind == ErrorKind::Denied && store.keys.is_empty() => {
            (None, store.manifest(name).await?)
        }
        Err(failure) => return Err(failure),
    };
    let folder = store.folder(name)?;
    let there = store.logs(name, manifest.as_ref()).await?;
    let mut found = Verified { lengths_only: manifest.is_none(), unopened: info.is_none(), ..Verified::default() };

    // Check every binlog against the lengths in the metadata, whichever program wrote it.
    let (named, mut exported) = named_objects(&folder, info.as_ref(), manifest.as_ref()).await?;
    let sealed = manifest.as_ref().is_some_and(Manifest::is_sealed);
    compare_lengths(&mut found, &named, &there, sealed);
    // Most files missing from an export were already reported.
    exported.retain(|fault| !found.faults.contains(fault));
    found.faults.extend(exported);
    if let Some(info) = &info {
        let incomplete = info.collection_backups.iter().flat_map(|one| incomplete_segments(one, &info.milvus_version));
        found.faults.extend(incomplete.map(|segment| segment.to_string()));
    }
    let Some(manifest) = &manifest else { return Ok(found) };
    for failed in &manifest.failed {
        found.faults.push(format!("{}.{} is not in the backup: {}", failed.database, failed.name, failed.why));
    }
    compare_meta_files(&mut found, &folder, manifest).await?;
    for key in manifest.objects.keys().filter(|key| !named.contains_key(*key)) {
        found.faults.push(format!("{key} is in the manifest, but not in the metadata files"));
    }
    for key in named.keys().filter(|key| !manifest.objects.contains_key(*key)) {
        found.faults.push(format!("{key} is in the metadata files, but not in the manifest"));
    }
    if read {
        compare_contents(&mut found, store, name, manifest, record, reporter).await?;
    }
    Ok(found)
}

/// The objects that the metadata names, with their lengths, and the faults of exported snapshots.
async fn named_objects(
    folder: &Bucket,
    info: Option<&BackupInfo>,
    manifest: Option<&Manifest>,
) -> Result<(BTreeMap<String, u64>, Vec<String>)> {
    let mut named = BTreeMap::new();
    let mut exported = Vec::new();
    match (info, manifest) {
        (Some(info), _) => {
            for collection in &info.collection_backups {
                if let Some(export) = &collection.snapshot_backup {
                    let export = Exported::read(folder, export).await?;
                    let objects = manifest.map_or(&export.objects, |manifest| &manifest.objects);
                    let objects = objects.range(export.root.clone()..);
                    let own = objects.take_while(|(key, _)| key.starts_with(&export.root));
                    named.extend(own.map(|(key, object)| (key.clone(), object.len)));
                    exported.extend(export.faults.into_iter().chain(export.unread));
                }
                let grouping = Grouping::of(collection);
                named.extend(collection.segments().flat_map(|segment| layout::logs(segment, grouping)));
            }
        }
        (None, Some(manifest)) => {
            named.extend(manifest.objects.iter().map(|(key, object)| (key.clone(), object.content_len())));
        }
        (None, None) => {}
    }
    Ok((named, exported))
}

/// Compares the lengths in the metadata with those of the objects in the storage.
fn compare_lengths(found: &mut Verified, named: &BTreeMap<String, u64>, there: &BTreeMap<String, u64>, sealed: bool) {
    for (key, len) in named {
        found.objects += 1;
        match there.get(key) {
            None => found.faults.push(format!("{key} is missing")),
            Some(0) if *len != 0 && sealed => {
                found.faults.push(format!("{key} has a different length than was written"))
            }
            Some(is) if *len != 0 && is != len => found.faults.push(format!("{key} has {is} bytes instead of {len}")),
            Some(is) => found.bytes += is,
        }
    }
}

/// Compares the metadata files with their checksums.
async fn compare_meta_files(found: &mut Verified, folder: &Bucket, manifest: &Manifest) -> Result<()> {
    for (file, object) in &manifest.meta {
        let key = format!("meta/{file}");
        found.objects += 1;
        let Some(bytes) = read_optional(folder, &key).await? else {
            found.faults.push(format!("{key} is missing"));
            continue;
        };
        found.hashed += 1;
        if !checksums::matches(object, &bytes) {
            found.faults.push(format!("{key} does not match its checksum"));
        }
    }
    Ok(())
}

/// Compares the content of all objects with their checksums; if `record` is set, adds missing ones to the manifest.
async fn compare_contents(
    found: &mut Verified,
    store: &Store,
    name: &BackupName,
    manifest: &Manifest,
    record: bool,
    reporter: &Reporter,
) -> Result<()> {
    reporter.found(manifest.objects.len() as u64, manifest.objects.values().map(|object| object.len).sum());
    let sealed = manifest.is_sealed();
    let hashes = futures::stream::iter(&manifest.objects).map(|(key, object)| async move {
        let at = &store.bucket().below(object.held_by.as_deref().unwrap_or(name.as_str()))?;
        let stored = if sealed { sealing::named(key) } else { key.clone() };
        let (mut fault, seen) = content(at, &stored, object, record).await?;
        if sealed && fault.is_none() && !store.keys.is_empty() {
            fault = opened(at, &stored, object, store).await?;
        }
        reporter.done(1, object.len);
        Ok::<_, Error>((key, checksums::listed(object).is_some(), fault, seen))
    });
    let hashes: Vec<(&String, bool, Option<String>, Option<String>)> =
        hashes.buffered(store.bucket().parallel()).try_collect().await?;
    let mut with = record.then(|| manifest.clone());
    for (key, hashed, fault, seen) in hashes {
        found.hashed += u64::from(hashed || seen.is_some());
        found.faults.extend(fault.filter(|fault| !found.faults.contains(fault)));
        let object = with.as_mut().and_then(|with| with.objects.get_mut(key));
        if let (Some(object), Some(seen)) = (object, seen) {
            object.blake3 = Some(seen);
            found.recorded += 1;
        }
    }
    if let Some(with) = with
        && found.recorded > 0
    {
        store.bucket().put(&name.manifest(), with.to_bytes()).await?;
    }
    Ok(())
}

/// Checks the content of an object; returns a fault, or the hash if `record` is set and none was recorded. Missing
/// objects are ignored: they were already reported.
async fn content(
    folder: &Bucket,
    key: &str,
    object: &Object,
    record: bool,
) -> Result<(Option<String>, Option<String>)> {
    let Some(stat) = folder.stat(key).await? else { return Ok((None, None)) };
    if let Some((hash, wanted)) = checksums::listed(object) {
        let (_, is) = folder.hash(key, hash).await?;
        return Ok(((hex(&is) != wanted).then(|| format!("{key} does not match its checksum")), None));
    }
    if stat.len != object.len {
        return Ok((Some(format!("{key} has {} bytes instead of {}", stat.len, object.len)), None));
    }
    if let (Some(written), Some(is)) = (&object.etag, &stat.etag)
        && written != is
        && Some(written) != mark_of(&stat).as_ref()
    {
        // The ETag of a copy in another bucket may differ, so compare the content.
        let Some(wanted) = md5_in(written) else { return Ok((None, None)) };
        if md5_of(folder, key).await? != wanted {
            // earlier releases recorded an ETag of SSE-KMS like any other
            if stat.is_etag_opaque {
                return Ok((None, None));
            }
            return Ok((Some(format!("{key} does not match the MD5 hash (ETag) recorded when it was copied")), None));
        }
    }
    if !record {
        return Ok((None, None));
    }
    let (len, hash) = folder.hash(key, HASH).await?;
    Ok((None, (len == object.len).then(|| hex(&hash))))
}

/// The ETag for a manifest. One of SSE-KMS looks like an MD5 hash, so it gets a suffix.
pub(crate) fn mark_of(stat: &Stat) -> Option<String> {
    stat.etag.as_ref().map(|etag| if stat.is_etag_opaque { format!("{etag}-opaque") } else { etag.clone() })
}

/// The MD5 hash in an ETag. Not available for multipart uploads, whose ETag contains a dash, nor for GCS, Azure and
/// directories.
fn md5_in(etag: &str) -> Option<String> {
    let mark = etag.trim_matches('"');
    (mark.len() == 32 && mark.bytes().all(|byte| byte.is_ascii_hexdigit())).then(|| mark.to_ascii_lowercase())
}

/// Computes the MD5 hash of an object's content.
async fn md5_of(folder: &Bucket, key: &str) -> Result<String> {
    let mut bytes = folder.read_stream(key, ByteRange::ALL).await?.bytes;
    let mut md5 = Md5::new();
    while let Some(piece) = bytes.try_next().await? {
        md5.update(&piece);
    }
    Ok(hex(&md5.finalize()))
}

/// Decrypts an object completely, which verifies its integrity and content.
async fn opened(folder: &Bucket, key: &str, object: &Object, store: &Store) -> Result<Option<String>> {
    match sealing::len(folder, key, object.content_len(), &store.keys).await {
        Ok(len) if len == object.content_len() => Ok(None),
        Ok(len) => Ok(Some(format!("{key} has {len} bytes after decryption instead of {}", object.content_len()))),
        Err(failure) if matches!(failure.kind, ErrorKind::Damaged | ErrorKind::Denied) => Ok(Some(failure.line())),
        // Already reported as missing.
        Err(failure) if failure.kind == ErrorKind::NotFound => Ok(None),
        Err(failure) => Err(failure),
    }
}

#[cfg(test)]
mod tests {
    use eyrie_test_support::assert_says;

    use super::*;

    /// Checks an object with this content against a manifest entry with this length and ETag.
    async fn said(content: &'static str, len: u64, etag: &str, record: bool) -> (Option<String>, Option<String>) {
        let bucket = Bucket::memory();
        bucket.put("log", content).await.unwrap();
        let object = Object { len, etag: Some(etag.into()), ..Object::default() };
        super::content(&bucket, "log", &object, record).await.unwrap()
    }

    #[tokio::test]
    async fn the_etag_of_a_copy_elsewhere_is_compared_by_content() {
        // The MD5 hash of "rows".
        let md5 = format!("\"{}\"", hex(&Md5::digest("rows")));
        assert_eq!(said("rows", 4, &md5, false).await, (None, None));
        assert_eq!(said("rows", 4, &md5, true).await, (None, Some(hex(&HASH.of(b"rows")))));
        let changed = said("r0ws", 4, &md5, true).await;
        assert_says!(changed.0.unwrap(), "hash_differs");
        assert!(changed.1.is_none());
    }

    #[tokio::test]
    async fn marks_that_are_no_hash_say_nothing_and_the_length_always_counts() {
        for etag in ["\"9a0364b9e99bb480dd25e1f0284c8555-2\"", "\"0x8DC5A3F1\"", "CKih16GjycICEAE="] {
            assert_eq!(said("rows", 4, etag, true).await, (None, None), "{etag}");
            assert_eq!(said("rows", 5, etag, true).await.0.unwrap(), "log has 4 bytes instead of 5");
        }
    }

    #[test]
    fn an_etag_of_a_kms_key_is_not_taken_for_an_md5_hash() {
        let plain = Stat { etag: Some(format!("\"{}\"", "0a".repeat(16))), ..Stat::default() };
        let with_kms = Stat { is_etag_opaque: true, ..plain.clone() };
        let has_md5 = |stat: &Stat| md5_in(&mark_of(stat).unwrap()).is_some();
        assert_eq!([&plain, &with_kms].map(has_md5), [true, false]);
    }
}
