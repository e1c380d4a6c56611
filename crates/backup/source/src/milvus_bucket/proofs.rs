//! Proofs that an object in Milvus's bucket has an archived content, and the records in which a restore leaves them.
//!
//! The index has the proof from the read that was archived. A restore gives the object a new entity tag and time, and
//! may have no right to write to the archive. So its proofs go to Milvus's bucket, for the next backup.

use std::time::{Duration, UNIX_EPOCH};

use eyrie_archive::{Error, ErrorKind, Result};
use eyrie_catalog::FileHash;
use eyrie_catalog::index::Proof;
use eyrie_catalog::receipts::ListedFile;
use eyrie_object_storage::bucket::{Bucket, Stat};
use eyrie_object_storage::ids;
use eyrie_paged::PagedSet;
use futures::{StreamExt, TryStreamExt};
use serde::{Deserialize, Serialize};

use super::own_names::RESTORED;
use crate::limits::RESTORE_RECORD_LEN_MAX;

const SUFFIX: &str = ".json.zst";

/// What restores have written to a bucket, or have read there and found intact.
#[derive(Debug, Default)]
pub struct RestoredProofs(PagedSet<(String, Proof)>);

/// One file of a restore.
#[derive(Serialize, Deserialize)]
struct Record {
    /// By their names in the bucket.
    objects: Vec<(String, Proof)>,
}

/// The proof that the object which `stat` describes has this content. `None` if its bucket allows none.
pub fn prove(bucket: &Bucket, stat: &Stat, content: FileHash) -> Option<Proof> {
    Some(Proof::of(content, &bucket.write_id(stat)?))
}

/// Like `prove`, for an object in a listing.
pub fn prove_listed(bucket: &Bucket, listed: ListedFile, content: FileHash) -> Option<Proof> {
    let ListedFile { len, etag, modified_ns } = listed;
    let modified = modified_ns.map(|ns| UNIX_EPOCH + Duration::from_nanos(ns));
    prove(bucket, &Stat { len, etag, modified, ..Stat::default() }, content)
}

/// Like `prove_listed`, for what the bucket has under a name now. `None` also if that has another length, or the request
/// fails.
pub async fn prove_current(bucket: &Bucket, name: &str, len: u64, content: FileHash) -> Option<Proof> {
    let stat = bucket.stat(name).await.ok()??;
    if stat.len == len { prove(bucket, &stat, content) } else { None }
}

/// Whether a name in Milvus's bucket is that of a restore's record.
pub fn is_record(name: &str) -> bool {
    name.ends_with(SUFFIX) && name.rsplit('/').nth(1) == Some(RESTORED)
}

/// Stores a record below the root path `prefix`.
///
/// # Errors
/// The bucket failed.
pub async fn write_record(bucket: &Bucket, prefix: &str, objects: Vec<(String, Proof)>) -> Result<()> {
    let text = serde_json::to_vec(&Record { objects }).expect("a record can always be serialized");
    let bytes = zstd::bulk::compress(&text, 1)
        .map_err(|cause| Error::new(ErrorKind::Internal, format!("cannot compress a record: {cause}")))?;
    let name = format!("{prefix}{RESTORED}/{}{SUFFIX}", ids::random_hex(8));
    Ok(bucket.with_any_name().put(&name, bytes).await?)
}

impl RestoredProofs {
    /// Reads the records below the root path `prefix`; none if they can't be listed.
    pub async fn find(bucket: &Bucket, prefix: &str) -> Self {
        let listed = bucket.list(&format!("{prefix}{RESTORED}/")).map_ok(|entry| entry.key);
        let names: Vec<String> = listed.try_collect().await.unwrap_or_default();
        Self::read(bucket, names).await
    }

    /// Reads these records. One that can't be read is left out, so that its objects are read.
    pub async fn read(bucket: &Bucket, names: Vec<String>) -> Self {
        let reads: Vec<_> = names.into_iter().map(|name| read_record(bucket.clone(), name)).collect();
        let mut reads = futures::stream::iter(reads).buffer_unordered(bucket.parallel());

        let mut proofs = PagedSet::new();
        while let Some(record) = reads.next().await {
            proofs.extend(record.into_iter().flat_map(|record| record.objects));
        }
        Self(proofs)
    }

    /// Whether a restore has left this proof for a name in the bucket.
    pub fn has(&self, name: &str, proof: Proof) -> bool {
        self.0.contains(&(name.to_owned(), proof))
    }
}

async fn read_record(bucket: Bucket, name: String) -> Option<Record> {
    let bytes = bucket.read_max(&name, RESTORE_RECORD_LEN_MAX as u64).await.ok()?;
    serde_json::from_slice(&zstd::bulk::decompress(&bytes, RESTORE_RECORD_LEN_MAX).ok()?).ok()
}
