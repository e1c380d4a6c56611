//! Connections that a run needs.

use async_recursion::async_recursion as boxed;
use eyrie_milvus_client::Milvus;
use eyrie_object_storage::bucket::{Bucket, RateLimiter};

use super::config::Settings;
use crate::Result;
use crate::repository::store::Store;

/// Connections to Milvus, its object storage and the backup storage.
#[derive(Debug, Clone)]
pub struct Clients {
    /// The Milvus API.
    pub milvus: Milvus,
    /// Milvus's object storage, relative to its root path.
    pub storage: Bucket,
    /// The backup storage.
    pub store: Store,
}

impl Clients {
    /// Connects to Milvus and opens both storages.
    ///
    /// # Errors
    /// Milvus is unreachable or a setting is invalid.
    #[boxed]
    pub async fn open(settings: &Settings) -> Result<Clients> {
        let mut store = Store::open(settings)?;
        let storage = settings.storage.open()?;
        // One shared request limit: both buckets are usually in the same object store.
        let requests = settings.requests_per_sec.map(RateLimiter::new);
        let storage = storage.with_requests(requests.clone());
        store.bucket = store.bucket.with_requests(requests);
        if let Some(bytes_per_sec) = settings.bytes_per_sec {
            store.bucket = store.bucket.with_pace(Some(RateLimiter::new(bytes_per_sec)));
        }
        Ok(Clients { milvus: Milvus::connect(&settings.milvus).await?, storage, store })
    }
}
