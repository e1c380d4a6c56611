//! Imports of the fake Milvus: reads the binlogs of a folder, applies deletes and stores the rows.

use std::collections::BTreeMap;

use eyrie_api::milvus as pb;
use eyrie_milvus::binlog::{self, Values};
use eyrie_milvus::salvage::PrimaryKey;
use futures::TryStreamExt;

use super::{Deleted, FakeMilvus};

impl FakeMilvus {
    /// Stores the binlogs of a folder as a new segment.
    pub(super) async fn store(&self, name: &str, partition: &str, folder: &str, rows: i64) {
        let found = self.find(name).ok().filter(|_| self.state.lock().unwrap().stores);
        let Some(collection) = found else { return };
        let partition = collection.partitions.iter().find(|(known, _)| known == partition).unwrap().1;
        let segment_id = self.id();
        let folder = folder.strip_prefix("files/").unwrap();
        let entries: Vec<_> = self.bucket.list(folder).try_collect().await.unwrap();
        for entry in entries {
            let rest = entry.key.strip_prefix(folder).unwrap();
            let key = format!("insert_log/{}/{partition}/{segment_id}/{rest}", collection.id);
            self.bucket.put(&key, self.bucket.read(&entry.key).await.unwrap()).await.unwrap();
        }
        let (collection_id, partition_id) = (collection.id, partition);
        let info = pb::PersistentSegmentInfo {
            segment_id,
            collection_id,
            partition_id,
            num_rows: rows,
            state: 4,
            ..Default::default()
        };
        self.state.lock().unwrap().collections.get_mut(name).unwrap().segments.push(info);
    }

    /// The rows that an import of these folders adds.
    pub(super) async fn import_now(
        &self,
        files: &[String],
        deleted: Deleted,
    ) -> Result<Vec<(PrimaryKey, u64)>, String> {
        if self.state.lock().unwrap().blind {
            return Ok(Vec::new());
        }
        let below = |folder: &str, rest: &str| format!("{}{rest}", folder.strip_prefix("files/").unwrap_or_default());
        let requires_vectors = self.state.lock().unwrap().requires_vector_folders;
        if requires_vectors && self.values(&below(&files[0], "101/")).await?.is_empty() {
            return Err("the vectors have no binlog".into());
        }
        let deletes = match files.get(1).filter(|folder| !folder.is_empty()) {
            Some(folder) => self.deletes(folder).await?,
            None => BTreeMap::new(),
        };
        let (keys, times) =
            (self.values(&below(&files[0], "100/")).await?, self.values(&below(&files[0], "1/")).await?);
        if keys.len() != times.len() {
            return Err("binlog file count of each field must be equal".into());
        }
        let mut rows = Vec::new();
        for (keys, times) in keys.into_iter().zip(times) {
            let Values::Numbers(times) = times else { return Err("no times".into()) };
            let keys: Vec<PrimaryKey> = match keys {
                Values::Numbers(numbers) => numbers.into_iter().map(PrimaryKey::Number).collect(),
                Values::Texts(texts) => texts.into_iter().map(|text| PrimaryKey::Text(text.into())).collect(),
                Values::Fixed(..) => return Err("no keys".into()),
            };
            rows.extend(keys.into_iter().zip(times).map(|(key, at)| (key, at as u64)));
        }
        let lives = |key: &PrimaryKey, at: u64| match deletes.get(key) {
            Some(newest) => deleted == Deleted::Before && *newest <= at,
            None => true,
        };
        rows.retain(|(key, at)| self.state.lock().unwrap().undeletes || lives(key, *at));
        Ok(rows)
    }

    /// The values of all binlogs in a folder, ordered by id.
    pub(super) async fn values(&self, folder: &str) -> Result<Vec<Values>, String> {
        let entries: Vec<_> = self.bucket.list(folder).try_collect().await.map_err(|e| e.to_string())?;
        let mut keys: Vec<String> = entries.into_iter().map(|entry| entry.key).collect();
        keys.sort_by_key(|key| key.rsplit('/').next().and_then(|id| id.parse::<i64>().ok()));
        let mut values = Vec::new();
        for key in keys {
            let bytes = self.bucket.read(&key).await.map_err(|e| e.to_string())?;
            let log = binlog::Log::read(&bytes).map_err(|e| e.to_string())?;
            values.push(log.values().map_err(|e| e.to_string())?);
        }
        Ok(values)
    }
}
