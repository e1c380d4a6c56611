//! Keeps the content of objects that a recovery replaces, in a folder below Milvus's root path.

use eyrie_archive::{Error, Result};
use eyrie_object_storage::bucket::CopyCheck;
use eyrie_source::milvus_bucket::MilvusBucket;
use eyrie_source::milvus_bucket::own_names::REPLACED;
use futures::{StreamExt, TryStreamExt};

/// Copies objects to the folder of this label. An earlier copy stays: a later content is one that the recovery wrote.
pub(super) async fn keep(milvus: &MilvusBucket, label: &str, names: impl Iterator<Item = String>) -> Result<()> {
    let bucket = &milvus.bucket;
    let folder = &folder_of(milvus, label);
    let root = &milvus.objects_at.prefix();
    let copies = names.map(|name| async move {
        let kept = format!("{folder}{}", name.strip_prefix(root.as_str()).unwrap_or(&name));
        if bucket.stat(&kept).await?.is_some() {
            return Ok(());
        }
        match bucket.copy_from(bucket, &name, &kept, CopyCheck::Length).await {
            Err(error) if !error.is_not_found() => Err(Error::from(error)
                .context(format!("cannot keep a copy of {name}, which differs from the archived object"))
                .advise("run the same command again. If that object is unreadable, delete it first")),
            _ => Ok(()),
        }
    });
    futures::stream::iter(copies).buffer_unordered(milvus.parallel).try_collect().await
}

/// The address of that folder, if this attempt or an earlier one has kept anything.
pub(super) async fn find(milvus: &MilvusBucket, label: &str) -> Result<Option<String>> {
    let folder = folder_of(milvus, label);
    let has_copies = super::live::has_any(milvus, &folder).await?;
    Ok(has_copies.then(|| format!("{}/{folder}", milvus.bucket)))
}

fn folder_of(milvus: &MilvusBucket, label: &str) -> String {
    format!("{}{REPLACED}/{label}/", milvus.objects_at.prefix())
}

#[cfg(test)]
mod tests {
    use eyrie_milvus_formats::ObjectRoot;
    use eyrie_object_storage::bucket::Bucket;

    use super::*;

    #[tokio::test]
    async fn a_repeated_attempt_keeps_the_first_content() {
        let bucket = Bucket::memory();
        let milvus = MilvusBucket {
            bucket: bucket.clone(),
            objects_at: ObjectRoot::bucket("files"),
            root: None,
            parallel: 2,
            subfolder: None,
        };
        assert_eq!(find(&milvus, "l").await.unwrap(), None);

        for content in ["first", "second"] {
            bucket.put("files/insert_log/1", content).await.unwrap();
            keep(&milvus, "l", ["files/insert_log/1", "files/deleted"].map(String::from).into_iter()).await.unwrap();
        }
        assert_eq!(bucket.read("files/eyrie-replaced/l/insert_log/1").await.unwrap(), "first");
        assert!(find(&milvus, "l").await.unwrap().unwrap().ends_with("/files/eyrie-replaced/l/"));
    }
}
