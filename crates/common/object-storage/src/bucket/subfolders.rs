//! Finds objects that another program keeps in a subfolder, under the names that they would have without it.

use std::future::ready;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt};

use super::Bucket;
use crate::key::Key;
use crate::object_store::{ByteRange, Entry, Listed, ObjectReader, ObjectStore, Parts, Stat};
use crate::store_error::StoreError;

impl Bucket {
    /// The absolute path of the local folder that this bucket is; `None` for other stores, and below a prefix.
    pub fn local_folder(&self) -> Option<PathBuf> {
        let folder = if self.prefix.is_empty() { self.shared.body.folder() } else { None };
        std::path::absolute(folder?).ok()
    }

    /// Returns this local folder with the objects for which `applies` holds in `subfolders`, instead of earlier ones.
    ///
    /// Each subfolder ends in `/`, or is empty for the folder itself. The first that has an object counts, and the
    /// first of all gets a new one. A listing names an object once for each subfolder that has it.
    #[must_use]
    pub fn with_subfolders(
        &self,
        subfolders: Vec<String>,
        applies: impl Fn(&str) -> bool + Send + Sync + 'static,
    ) -> Self {
        let places = Arc::new(Places { subfolders, applies: Box::new(applies) });
        self.without_subfolders().changed(|shared| {
            let view = Arc::new(Subfolders { inner: shared.body.clone(), places });
            shared.subfolders = Some(view.clone());
            shared.body = view;
        })
    }

    /// What was passed to [`Bucket::with_subfolders`]; otherwise nothing.
    pub fn subfolders(&self) -> &[String] {
        self.shared.subfolders.as_ref().map(|view| view.places.subfolders.as_slice()).unwrap_or_default()
    }

    /// Returns this bucket with each object under its real name.
    #[must_use]
    pub fn without_subfolders(&self) -> Self {
        self.changed(|shared| {
            if let Some(view) = shared.subfolders.take() {
                shared.body = view.inner.clone();
            }
        })
    }
}

/// A store whose objects may be in subfolders of another.
pub(super) struct Subfolders {
    inner: Arc<dyn ObjectStore>,
    places: Arc<Places>,
}

struct Places {
    subfolders: Vec<String>,
    applies: Box<dyn Fn(&str) -> bool + Send + Sync>,
}

impl Places {
    /// The real names that an object may have.
    fn list_keys(&self, key: &Key) -> Vec<Key> {
        if !(self.applies)(key.as_str()) {
            return vec![key.clone()];
        }
        self.subfolders.iter().filter_map(|subfolder| Key::raw(format!("{subfolder}{key}")).ok()).collect()
    }

    /// The name of the object that a real name is in this subfolder.
    fn name_below<'n>(&self, subfolder: &str, real_name: &'n str) -> Option<&'n str> {
        real_name.strip_prefix(subfolder).filter(|name| (self.applies)(name))
    }

    /// Whether an item is listed under its real name, because it belongs to no subfolder.
    fn is_outside(&self, listed: &Listed) -> bool {
        let Listed::Object(entry) = listed else { return true };
        let is_inside = |subfolder: &String| self.name_below(subfolder, &entry.key).is_some();
        !(self.applies)(&entry.key) && !self.subfolders.iter().any(is_inside)
    }

    /// An item of a subfolder's listing under the name of its object; `None` if it is no such object.
    fn rename(&self, subfolder: &str, listed: Listed) -> Option<Listed> {
        let Listed::Object(Entry { key, stat }) = listed else { return None };
        let name = self.name_below(subfolder, &key)?.to_owned();
        Some(Listed::Object(Entry { key: name, stat }))
    }
}

impl Subfolders {
    /// The real name of an object, or the one that it is to get.
    async fn locate(&self, key: &Key) -> Result<Key, StoreError> {
        let keys = self.places.list_keys(key);
        if keys.len() > 1 {
            for one in &keys {
                if self.inner.stat(one).await?.is_some() {
                    return Ok(one.clone());
                }
            }
        }
        Ok(keys.into_iter().next().unwrap_or_else(|| key.clone()))
    }
}

#[async_trait]
impl ObjectStore for Subfolders {
    async fn read(&self, key: &Key, range: ByteRange) -> Result<ObjectReader, StoreError> {
        let real = self.locate(key).await?;
        self.inner.read(&real, range).await
    }

    async fn stat(&self, key: &Key) -> Result<Option<Stat>, StoreError> {
        for real in self.places.list_keys(key) {
            if let Some(stat) = self.inner.stat(&real).await? {
                return Ok(Some(stat));
            }
        }
        Ok(None)
    }

    async fn put(&self, key: &Key, bytes: Bytes) -> Result<(), StoreError> {
        let real = self.locate(key).await?;
        self.inner.put(&real, bytes).await
    }

    async fn create(&self, key: &Key, bytes: Bytes) -> Result<bool, StoreError> {
        let real = self.locate(key).await?;
        self.inner.create(&real, bytes).await
    }

    async fn write(&self, key: &Key) -> Result<Box<dyn Parts>, StoreError> {
        let real = self.locate(key).await?;
        self.inner.write(&real).await
    }

    async fn list(&self, prefix: &str) -> Result<BoxStream<'static, Result<Listed, StoreError>>, StoreError> {
        let places = self.places.clone();
        let includes_top = places.subfolders.iter().any(String::is_empty);
        let is_at_top = move |listed: &Listed| {
            let is_placed = matches!(listed, Listed::Object(entry) if (places.applies)(&entry.key));
            ready(places.is_outside(listed) || includes_top && is_placed)
        };
        let mut all = self.inner.list(prefix).await?.try_filter(is_at_top).boxed();

        for subfolder in &self.places.subfolders {
            if subfolder.is_empty() {
                continue;
            }
            let real_prefix = format!("{subfolder}{prefix}");
            let below = self.inner.list(&real_prefix).await?;
            let places = self.places.clone();
            let subfolder = subfolder.clone();
            all = all.chain(below.try_filter_map(move |listed| ready(Ok(places.rename(&subfolder, listed))))).boxed();
        }
        Ok(all)
    }

    async fn delete(&self, key: &Key) -> Result<(), StoreError> {
        for real in self.places.list_keys(key) {
            self.inner.delete(&real).await?;
        }
        Ok(())
    }

    fn cannot_hold(&self, key: &Key) -> Option<&'static str> {
        self.inner.cannot_hold(key)
    }

    fn part_len(&self) -> usize {
        self.inner.part_len()
    }

    fn is_always_conditional(&self) -> bool {
        self.inner.is_always_conditional()
    }

    fn folder(&self) -> Option<&Path> {
        self.inner.folder()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_logs_in(bucket: &Bucket, subfolders: &[&str]) -> Bucket {
        let subfolders = subfolders.iter().map(|subfolder| (*subfolder).to_owned()).collect();
        bucket.with_subfolders(subfolders, |name| name.starts_with("log/"))
    }

    async fn list(bucket: &Bucket, prefix: &str) -> Vec<String> {
        let mut names: Vec<String> = bucket.list(prefix).map_ok(|entry| entry.key).try_collect().await.unwrap();
        names.sort();
        names
    }

    #[tokio::test]
    async fn an_object_is_read_and_replaced_where_it_is() {
        let real = Bucket::memory();
        for name in ["log/1", "a/log/2", "a/other", "b/log/3"] {
            real.put(name, name).await.unwrap();
        }
        let anywhere = with_logs_in(&real, &["", "a/"]);

        assert_eq!(list(&anywhere, "").await, ["a/other", "b/log/3", "log/1", "log/2"]);
        assert_eq!(list(&anywhere, "log/").await, ["log/1", "log/2"]);
        assert_eq!(anywhere.read("log/2").await.unwrap(), "a/log/2");

        anywhere.put("log/2", "new").await.unwrap();
        assert_eq!(real.read("a/log/2").await.unwrap(), "new");
        anywhere.delete("log/2").await.unwrap();
        assert_eq!(list(&real, "").await, ["a/other", "b/log/3", "log/1"]);
    }

    #[tokio::test]
    async fn an_object_outside_of_its_only_subfolder_is_missing() {
        let real = Bucket::memory();
        real.put("log/1", "misplaced").await.unwrap();
        let below = with_logs_in(&with_logs_in(&real, &["", "b/"]), &["a/"]);

        assert_eq!(below.stat("log/1").await.unwrap(), None);
        below.put("log/2", "placed").await.unwrap();
        below.put("other", "as it is").await.unwrap();

        assert_eq!(list(&below, "").await, ["log/2", "other"]);
        assert_eq!(list(&below.without_subfolders(), "").await, ["a/log/2", "log/1", "other"]);
    }

    #[tokio::test]
    async fn a_subfolder_is_a_bucket() {
        crate::testing::conformance::run(&Bucket::memory().with_subfolders(vec!["a/".into()], |_| true)).await;
    }
}
