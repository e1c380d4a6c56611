//! Tries the right to write to a bucket, which only a write can show.

use eyrie_archive::{Error, Result};
use eyrie_object_storage::bucket::Bucket;
use eyrie_source::milvus_bucket::own_names::RECEIPT;

/// Writes and deletes an object below `prefix`. Creates the bucket if it is missing.
///
/// # Errors
/// The bucket can't be written.
pub async fn probe_bucket(bucket: &Bucket, prefix: &str) -> Result<()> {
    // If this object stays, it counts as an invalid receipt: no backup copies it, and the next restore deletes it.
    let name = format!("{prefix}{RECEIPT}1-of-1.json");
    let written = match bucket.put(&name, "null").await {
        Err(error) if error.is_missing_bucket() => {
            bucket.create_bucket().await?;
            bucket.put(&name, "null").await
        }
        written => written,
    };
    written.map_err(|error| Error::from(error).context("the restore must write to Milvus's bucket"))?;

    // a restore needs no right to delete
    let _ = bucket.delete(&name).await;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_probe_leaves_no_object() {
        let bucket = Bucket::memory();
        probe_bucket(&bucket, "files/").await.unwrap();
        assert!(!bucket.has_any("files/").await.unwrap());
    }
}
