//! Imports of the fake Milvus: reads the binlogs of a folder, applies deletes and stores the rows.

use std::collections::BTreeMap;

use eyrie_api::milvus as pb;
use eyrie_milvus_formats::binlog::{self, Parquet, Values};
use eyrie_milvus_formats::salvage::{self, PrimaryKey};
use futures::TryStreamExt;

use super::{Collection, Deleted, FakeMilvus};

impl FakeMilvus {
    /// Changes the target of an import, unless the target was dropped. An import of a command that has failed can still
    /// run when a test drops the collection, or creates another one with the same name.
    fn change_target(&self, target: &Collection, change: impl FnOnce(&mut Collection)) {
        let mut state = self.state.lock().unwrap();
        if let Some(collection) = state.collections.values_mut().find(|collection| collection.id == target.id) {
            change(collection);
        }
    }

    /// Counts the rows of a completed import.
    pub(super) fn add_imported(&self, target: &Collection, rows: &[(PrimaryKey, u64)]) {
        self.change_target(target, |collection| {
            collection.rows += rows.len() as i64;
            collection.came.extend_from_slice(rows);
        });
    }

    /// Stores the binlogs of a folder as a new segment.
    pub(super) async fn store(&self, target: &Collection, partition: &str, folder: &str, rows: i64) {
        if !self.state.lock().unwrap().stores {
            return;
        }
        let partition = target.partitions.iter().find(|(known, _)| known == partition).unwrap().1;
        let segment_id = self.id();
        let folder = folder.strip_prefix("files/").unwrap();
        let entries: Vec<_> = self.bucket.list(folder).try_collect().await.unwrap();
        for entry in entries {
            let rest = entry.key.strip_prefix(folder).unwrap();
            let key = format!("insert_log/{}/{partition}/{segment_id}/{rest}", target.id);
            self.bucket.put(&key, self.bucket.read(&entry.key).await.unwrap()).await.unwrap();
        }
        let collection_id = target.id;
        let partition_id = partition;
        let info = pb::PersistentSegmentInfo {
            segment_id,
            collection_id,
            partition_id,
            num_rows: rows,
            state: 4,
            ..Default::default()
        };
        self.change_target(target, |collection| collection.segments.push(info));
    }

    /// The insert and delta folders of the segments that one entry of an import names, since Milvus 2.4. It takes every
    /// folder that begins with a path for a segment, and pairs folders by their names.
    pub(super) async fn list_segments(&self, paths: &[String]) -> Vec<Vec<String>> {
        let mut folders = Vec::new();
        for path in paths {
            let prefix = in_bucket(path);
            let parent = &prefix[..prefix.rfind('/').map_or(0, |slash| slash + 1)];
            let keys = self.keys(parent).await.unwrap();
            let names = keys.iter().filter(|key| key.starts_with(prefix));
            let names = names.filter_map(|key| key[parent.len()..].split('/').next());
            folders.push(names.map(|name| (name.to_owned(), format!("files/{parent}{name}/"))).collect());
        }

        let inserts: BTreeMap<String, String> = folders.remove(0);
        let with_deltas = |(name, folder): (String, String)| {
            std::iter::once(folder).chain(folders.iter().filter_map(|deltas| deltas.get(&name).cloned())).collect()
        };
        inserts.into_iter().map(with_deltas).collect()
    }

    /// The rows that an import of the folders of one segment adds.
    pub(super) async fn import_now(
        &self,
        files: &[String],
        deleted: Deleted,
    ) -> Result<Vec<(PrimaryKey, u64)>, String> {
        if self.state.lock().unwrap().blind {
            return Ok(Vec::new());
        }
        let folder = in_bucket(&files[0]);
        if self.keys(&format!("{folder}0/")).await?.is_empty() {
            return Err("no binlog for RowID field".into());
        }
        let requires_vectors = self.state.lock().unwrap().requires_vector_folders;
        if requires_vectors && self.keys(&format!("{folder}101/")).await?.is_empty() {
            return Err("no binlog for field:vector".into());
        }
        let deletes = match files.get(1).filter(|folder| !folder.is_empty()) {
            Some(folder) => self.deletes(in_bucket(folder)).await?,
            None => BTreeMap::new(),
        };

        let keys = self.values(folder, 100).await?;
        let times = self.values(folder, 1).await?;
        if keys.len() != times.len() {
            return Err("binlog file count of each field must be equal".into());
        }
        let mut rows = Vec::new();
        for (keys, times) in keys.into_iter().zip(times) {
            let Values::Numbers(times) = times else { return Err("no times".into()) };
            let keys = PrimaryKey::from_values(keys).ok_or("no keys")?;
            rows.extend(keys.into_iter().zip(times).map(|(key, at)| (key, at as u64)));
        }

        let lives = |key: &PrimaryKey, at: u64| match deletes.get(key) {
            Some(newest) => deleted == Deleted::Before && *newest <= at,
            None => true,
        };
        rows.retain(|(key, at)| self.state.lock().unwrap().undeletes || lives(key, *at));
        Ok(rows)
    }

    /// The newest delete of each key in a folder.
    async fn deletes(&self, folder: &str) -> Result<BTreeMap<PrimaryKey, u64>, String> {
        let mut newest = BTreeMap::new();
        for key in self.keys(folder).await? {
            let bytes = self.bucket.read(&key).await.map_err(|e| e.to_string())?;
            for entry in salvage::read_deletes(&bytes).map_err(|e| e.to_string())? {
                let (key, at) = entry.ok_or("a delete that can't be read")?;
                let known = newest.entry(key).or_insert(at);
                *known = at.max(*known);
            }
        }
        Ok(newest)
    }

    /// The values of a field in each of its binlogs or column groups below the folder of a segment.
    async fn values(&self, folder: &str, field: i64) -> Result<Vec<Values>, String> {
        let mut values = Vec::new();
        for key in self.keys(folder).await? {
            let bytes = self.bucket.read(&key).await.map_err(|e| e.to_string())?;
            if Parquet::is_start(&bytes) {
                let group = Parquet::read(&bytes).map_err(|e| e.to_string())?;
                values.extend(group.read_field(field, &bytes).map(|column| column.values));
            } else if key.starts_with(&format!("{folder}{field}/")) {
                values.push(binlog::Log::read(&bytes).and_then(|log| log.values()).map_err(|e| e.to_string())?);
            }
        }
        Ok(values)
    }

    /// The keys below a folder, ordered by the ID of their log.
    async fn keys(&self, folder: &str) -> Result<Vec<String>, String> {
        let listed = self.bucket.list(folder).map_ok(|entry| entry.key);
        let mut keys: Vec<String> = listed.try_collect().await.map_err(|e| e.to_string())?;
        keys.sort_by_key(|key| key.rsplit('/').next().and_then(|id| id.parse::<i64>().ok()));
        Ok(keys)
    }
}

/// The key of a path of Milvus; one that does not exist if the path is outside its root.
fn in_bucket(path: &str) -> &str {
    path.strip_prefix("files/").unwrap_or("outside/")
}
