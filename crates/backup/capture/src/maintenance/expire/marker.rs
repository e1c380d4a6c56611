//! Tells later writers that objects are being deleted.
//!
//! A deletion can't depend on the catalog, so a writer that is paused after its check for a takeover still deletes when
//! it wakes up. It stores a marker before that check, and a successor looks for markers after its takeover. So either
//! the writer sees the takeover, or the successor sees the marker and uses no name that the writer could know.

use eyrie_archive::Result;
use eyrie_archive::unguarded::catalog::{self, is_dead};
use eyrie_catalog::{Sha256, WriterId};
use eyrie_object_storage::bucket::Bucket;

use crate::maintenance::if_found;

const FOLDER: &str = "deleting/";

/// Stores the marker of a writer.
pub(super) async fn set(bucket: &Bucket, writer: &WriterId) -> Result<()> {
    Ok(bucket.put(&name(writer), writer.as_str().as_bytes().to_vec()).await?)
}

/// Removes it. One that stays affects only the names of later copies.
pub(super) async fn remove(bucket: &Bucket, writer: &WriterId) {
    let _ = bucket.delete(&name(writer)).await;
}

/// Whether an earlier writer may still delete objects. Removes the markers of writers that are known to have ended.
pub(crate) async fn may_still_delete(bucket: &Bucket) -> Result<bool> {
    for marker in catalog::list(bucket, FOLDER).await? {
        let Some(bytes) = if_found(bucket.read(&marker.key).await)? else { continue };
        match WriterId::new(String::from_utf8_lossy(&bytes).into_owned()) {
            Ok(writer) if is_dead(&writer) => remove(bucket, &writer).await,
            _ => return Ok(true),
        }
    }
    Ok(false)
}

fn name(writer: &WriterId) -> String {
    format!("{FOLDER}{}", &Sha256::of(writer.as_str().as_bytes()).to_string()[..16])
}
