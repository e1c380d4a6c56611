//! An in-memory store, for tests and as the reference for the behavior of other stores.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::SystemTime;

use async_trait::async_trait;
use bytes::Bytes;
use futures::StreamExt;
use futures::stream::BoxStream;
use parking_lot::Mutex;

use crate::key::Key;
use crate::limits::BUFFER_BYTES;
use crate::object_store::{ByteRange, Entry, Listed, ObjectReader, ObjectStore, Parts, Stat};
use crate::store_error::StoreError;

/// All objects of a store by name. Accepts any name that an object store supports.
#[derive(Default, Clone)]
pub(crate) struct Memory {
    objects: Arc<Mutex<BTreeMap<String, (Stat, Bytes)>>>,
}

/// A content with the metadata of a new write.
fn add_stat(bytes: Bytes) -> (Stat, Bytes) {
    // no two stores have the same tag
    static WRITES: AtomicU64 = AtomicU64::new(1);
    let etag = Some(format!("\"memory-{}\"", WRITES.fetch_add(1, Ordering::Relaxed)));
    (Stat { len: bytes.len() as u64, etag, modified: Some(SystemTime::now()), ..Stat::default() }, bytes)
}

#[async_trait]
impl ObjectStore for Memory {
    async fn read(&self, key: &Key, range: ByteRange) -> Result<ObjectReader, StoreError> {
        let found = self.objects.lock().get(key.as_str()).cloned();
        let (stat, bytes) = found.ok_or_else(StoreError::missing)?;
        let span = range.within(stat.len);
        let mut rest = bytes.slice(span.start as usize..span.end as usize);
        let pieces =
            std::iter::from_fn(move || (!rest.is_empty()).then(|| Ok(rest.split_to(rest.len().min(BUFFER_BYTES)))));
        Ok(ObjectReader { stat, bytes: futures::stream::iter(pieces).boxed() })
    }

    async fn stat(&self, key: &Key) -> Result<Option<Stat>, StoreError> {
        Ok(self.objects.lock().get(key.as_str()).map(|(stat, _)| stat.clone()))
    }

    async fn put(&self, key: &Key, bytes: Bytes) -> Result<(), StoreError> {
        self.objects.lock().insert(key.to_string(), add_stat(bytes));
        Ok(())
    }

    async fn create(&self, key: &Key, bytes: Bytes) -> Result<bool, StoreError> {
        let mut objects = self.objects.lock();
        if objects.contains_key(key.as_str()) {
            return Ok(false);
        }
        objects.insert(key.to_string(), add_stat(bytes));
        Ok(true)
    }

    async fn write(&self, key: &Key) -> Result<Box<dyn Parts>, StoreError> {
        Ok(Box::new(MemoryParts { memory: self.clone(), key: key.clone(), gathered: Vec::new() }))
    }

    async fn list(&self, prefix: &str) -> Result<BoxStream<'static, Result<Listed, StoreError>>, StoreError> {
        let objects = self.objects.lock();
        let below = objects.range(prefix.to_owned()..).take_while(|(key, _)| key.starts_with(prefix));
        let listed: Vec<_> =
            below.map(|(key, (stat, _))| Ok(Listed::Object(Entry { key: key.clone(), stat: stat.clone() }))).collect();
        Ok(futures::stream::iter(listed).boxed())
    }

    async fn delete(&self, key: &Key) -> Result<(), StoreError> {
        self.objects.lock().remove(key.as_str());
        Ok(())
    }

    fn is_always_conditional(&self) -> bool {
        true
    }
}

struct MemoryParts {
    memory: Memory,
    key: Key,
    gathered: Vec<u8>,
}

#[async_trait]
impl Parts for MemoryParts {
    async fn push(&mut self, part: Bytes) -> Result<(), StoreError> {
        self.gathered.extend_from_slice(&part);
        Ok(())
    }

    async fn finish(&mut self) -> Result<(), StoreError> {
        let whole = std::mem::take(&mut self.gathered);
        self.memory.put(&self.key, whole.into()).await
    }

    async fn abort(&mut self) -> Result<(), StoreError> {
        self.gathered.clear();
        Ok(())
    }
}
