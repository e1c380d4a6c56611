//! The folder `keys/`: a second copy of the catalog's key rings and removed keys, for `age` and for a lost catalog.

use bytes::Bytes;
use eyrie_catalog::keys::{KeyRing, KeyState};
use eyrie_catalog::{Catalog, StoredPath};
use eyrie_object_storage as storage;
use eyrie_object_storage::bucket::Bucket;
use eyrie_object_storage::crypto::{Identities, Recipient, ring_file};
use futures::{FutureExt, StreamExt, TryStreamExt};

use super::catalog;
use crate::limits::KEY_FILE_LEN_MAX;
use crate::opened::SharedReading;
use crate::{Error, ErrorKind, Result};

const FOLDER: &str = "keys/";
const RING: &str = ".age";
const DESCRIPTION: &str = ".json";
const REMOVED: &str = ".removed";

/// The keys with which to read this archive: these, and those that its rings give them. Makes no request until no key
/// matches a file.
pub fn attach(identities: &Identities, bucket: &Bucket) -> Identities {
    attach_shared(identities, bucket, SharedReading::default())
}

/// Like `attach`, but with the rings of a catalog that was read already.
pub(crate) fn attach_shared(identities: &Identities, bucket: &Bucket, shared: SharedReading) -> Identities {
    let bucket = bucket.clone();
    identities.with_rings(move || {
        let bucket = bucket.clone();
        let known = shared.lock().ok().and_then(|last| Some(last.as_ref()?.1.catalog.key_state().rings.clone()));
        async move { read_rings(&bucket, known).await.map_err(|error| storage_error(&error)) }.boxed()
    })
}

/// The rings and the removed keys of the catalog and of the folder.
///
/// # Errors
/// The bucket failed.
pub async fn read_state(bucket: &Bucket, catalog: &Catalog) -> Result<KeyState> {
    let known: Vec<String> = catalog.key_state().rings.iter().map(description_name).collect();
    let mut found = KeyState::default();
    for name in list(bucket).await? {
        let removed = name.strip_prefix(FOLDER).and_then(|name| name.strip_suffix(REMOVED));
        found.removed.extend(removed.and_then(|key| Recipient::parse(key).ok()).map(|key| key.to_string()));

        if name.ends_with(DESCRIPTION) && !known.contains(&name) {
            let ring = read(bucket, &name).await?.and_then(|file| serde_json::from_slice::<KeyRing>(&file).ok());
            found.rings.extend(ring.filter(|ring| description_name(ring) == name));
        }
    }
    Ok(catalog.key_state().with(&found))
}

/// Writes the files that are missing or damaged.
///
/// # Errors
/// The bucket failed.
pub async fn store(bucket: &Bucket, keys: &KeyState) -> Result<()> {
    let markers = keys.removed.iter().map(|key| (format!("{FOLDER}{key}{REMOVED}"), Bytes::from(format!("{key}\n"))));
    let files: Vec<(String, Bytes)> = keys.rings.iter().flat_map(files_of).chain(markers).collect();
    for (name, content) in files {
        if read(bucket, &name).await?.as_deref() != Some(&content[..]) {
            bucket.put(&name, content).await?;
        }
    }
    Ok(())
}

/// The files of the catalog's rings that are not intact, each with its damage or with the error of its check.
pub async fn find_damage(bucket: &Bucket, catalog: &Catalog) -> Vec<(String, Result<&'static str>)> {
    let files: Vec<(String, Bytes)> = catalog.key_state().rings.iter().flat_map(files_of).collect();
    let mut damaged = Vec::new();
    for (name, content) in files {
        match read(bucket, &name).await {
            Ok(Some(found)) if found == content => {}
            Ok(Some(_)) => damaged.push((name, Ok("checksum mismatch"))),
            Ok(None) => damaged.push((name, Ok("the file is missing"))),
            Err(error) => damaged.push((name, Err(error))),
        }
    }
    damaged
}

/// The age file of a ring.
pub fn ring_name(ring: &KeyRing) -> String {
    format!("{FOLDER}{}{RING}", ring.id())
}

fn description_name(ring: &KeyRing) -> String {
    format!("{FOLDER}{}{DESCRIPTION}", ring.id())
}

/// The description is first, so that no ring exists without one.
fn files_of(ring: &KeyRing) -> [(String, Bytes); 2] {
    let description = serde_json::to_vec(ring).expect("texts always serialize to JSON");
    [(description_name(ring), description.into()), (ring_name(ring), ring_file(&ring.content).unwrap_or_default())]
}

/// Every copy of every ring, so that one intact copy is enough.
async fn read_rings(bucket: &Bucket, of_catalog: Option<Vec<KeyRing>>) -> Result<Vec<Bytes>> {
    let mut described = match of_catalog {
        Some(rings) => rings,
        None => match catalog::read_recent(bucket, None).await {
            Ok(reading) => reading.catalog.key_state().rings.clone(),
            Err(error) if matches!(error.kind, ErrorKind::Storage(_)) => return Err(error),
            Err(_) => Vec::new(),
        },
    };

    let names = list(bucket).await?.into_iter().filter(|name| name.ends_with(RING) || name.ends_with(DESCRIPTION));
    let reads = names.map(|name| async move { read(bucket, &name).await.map(|file| (name, file)) });
    let mut files = futures::stream::iter(reads.collect::<Vec<_>>()).buffer_unordered(bucket.parallel());
    let mut rings: Vec<Bytes> = Vec::new();
    while let Some((name, file)) = files.try_next().await? {
        if name.ends_with(RING) {
            rings.extend(file.map(Bytes::from));
        } else {
            described.extend(file.and_then(|file| serde_json::from_slice::<KeyRing>(&file).ok()));
        }
    }

    rings.extend(described.iter().filter_map(|ring| ring_file(&ring.content)));
    rings.sort();
    rings.dedup();
    Ok(rings)
}

async fn list(bucket: &Bucket) -> Result<Vec<String>> {
    Ok(catalog::list(bucket, FOLDER).await?.into_iter().map(|entry| entry.key).collect())
}

async fn read(bucket: &Bucket, name: &str) -> Result<Option<Vec<u8>>> {
    let Ok(path) = StoredPath::new(name) else { return Ok(None) };
    catalog::read_file(bucket, &path, KEY_FILE_LEN_MAX).await
}

fn storage_error(error: &Error) -> storage::Error {
    let kind = match error.kind {
        ErrorKind::Storage(kind) => kind,
        _ => storage::ErrorKind::Unavailable,
    };
    storage::Error::new(kind, format!("cannot read the archive's key rings: {}", error.what()))
}
