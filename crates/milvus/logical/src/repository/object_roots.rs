//! Finds Milvus's root paths in a bucket.

use std::time::Duration;

use async_recursion::async_recursion as boxed;
use eyrie_milvus_formats::ObjectRoot;
use eyrie_object_storage::bucket::Bucket;
use futures::StreamExt;
use tokio::time::timeout;

use crate::limits::{FOLDERS_SEARCHED_DEPTH, FOLDERS_SEARCHED_MAX};

/// Result of a search.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ObjectRoots {
    /// Root paths that contain Milvus objects; `""` is the root of the bucket.
    pub roots: Vec<String>,
    /// Top-level folders.
    pub folders: Vec<String>,
    /// The error, if the bucket could not be listed.
    pub error: Option<String>,
}

impl ObjectRoots {
    /// Searches the upper folder levels of `bucket`, for at most `limit`.
    #[boxed]
    pub async fn find(bucket: &Bucket, limit: Duration) -> Self {
        let late = || Self { error: Some("the search timed out".into()), ..Self::default() };
        timeout(limit, Self::search(bucket)).await.unwrap_or_else(|_| late())
    }

    async fn search(bucket: &Bucket) -> Self {
        let mut found = Self::default();
        let mut level = vec![String::new()];
        let mut searched = 0;
        for depth in 0..=FOLDERS_SEARCHED_DEPTH {
            level.truncate(FOLDERS_SEARCHED_MAX - searched);
            searched += level.len();
            let listings = futures::stream::iter(level).map(|path| async move {
                let folders = match bucket.below(&path) {
                    Ok(below) => below.folders().await,
                    Err(error) => Err(error),
                };
                (path, folders)
            });
            let mut listings = listings.buffered(bucket.parallel());
            let mut next = Vec::new();
            while let Some((path, folders)) = listings.next().await {
                let folders = match folders {
                    Ok(folders) => folders,
                    Err(error) if path.is_empty() => {
                        found.error = Some(error.cause);
                        return found;
                    }
                    Err(_) => continue,
                };
                if depth == 0 {
                    found.folders.clone_from(&folders);
                }
                let (of_milvus, others): (Vec<String>, Vec<String>) =
                    folders.into_iter().partition(|folder| ObjectRoot::has_folders([folder.as_str()].into_iter()));
                let below = |folder: String| if path.is_empty() { folder } else { format!("{path}/{folder}") };
                next.extend(others.into_iter().map(below));
                // `binlogs` is a folder of logical backups.
                if !of_milvus.is_empty() && path.rsplit('/').next() != Some("binlogs") {
                    found.roots.push(path);
                }
            }
            level = next;
        }
        found
    }
}
