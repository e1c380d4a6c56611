//! The objects that the target bucket has, and the names that restored objects get there.

use std::time::SystemTime;

use eyrie_archive::Result;
use eyrie_archive::cut_files::examine_in_bucket;
use eyrie_catalog::index::Proof;
use eyrie_catalog::receipts::ListedFile;
use eyrie_catalog::{Entry, SourcePath};
use eyrie_milvus_formats::ObjectRoot;
use eyrie_milvus_formats::file_ends::FileEnd;
use eyrie_object_storage::bucket::{Bucket, ListingBounds, Stat};
use eyrie_paged::PagedMap;
use eyrie_source::milvus_bucket::proofs::{is_record, prove_listed};
use futures::TryStreamExt;

use super::ObjectsPlan;
use crate::whole::request::ObjectsTarget;
use crate::whole::shards;

/// [`ObjectsTarget`] with all defaults resolved.
#[derive(Debug, Clone)]
pub(in crate::whole) struct ObjectTarget {
    pub(in crate::whole) bucket: Bucket,
    /// The root path in the bucket.
    pub(in crate::whole) at: ObjectRoot,
    /// The object root at the source.
    pub(in crate::whole) from: ObjectRoot,
    pub(super) into_existing: bool,
    /// Whether no target root was given, so that the source's is used.
    keeps_root: bool,
    bounds: ListingBounds,
}

impl ObjectTarget {
    /// `guessed` returns the likely object root of the source.
    pub(super) fn new(to: &ObjectsTarget, guessed: impl FnOnce() -> ObjectRoot) -> Self {
        let from = to.from.clone().unwrap_or_else(guessed);
        let was_folder = from.is_folder() || from.prefix().is_empty();
        let at = match &to.at {
            Some(at) => at.clone(),
            None if was_folder => ObjectRoot::bucket(ROOT_DEFAULT),
            None => from.clone(),
        };
        let keeps_root = to.at.is_none() && !was_folder;
        let bounds = ListingBounds::default();
        Self { bucket: to.bucket.clone(), at, from, into_existing: to.into_existing, keeps_root, bounds }
    }

    /// Lets a server be listed in several ranges at once. `sources` are the objects that it may have, by name.
    pub(in crate::whole) fn expecting(mut self, sources: impl Iterator<Item = SourcePath>) -> Self {
        if !self.bucket.server().is_empty() {
            self.bounds = ListingBounds::among(sources.map(|source| self.name(&source)));
        }
        self
    }

    /// Sets the actual object root of the source.
    pub(super) fn set_source_root(&mut self, root: ObjectRoot) {
        if self.keeps_root {
            self.at = root.clone();
        }
        self.from = root;
    }

    /// The plan for this target without any object.
    pub(super) fn describe(&self) -> ObjectsPlan {
        let to = self.bucket.to_string();
        let server = self.bucket.server();
        ObjectsPlan { to, server, prefix: self.at.prefix(), ..ObjectsPlan::default() }
    }

    /// Whether an object below this root belongs to another Milvus instance with its own root there.
    pub(super) fn is_of_another(&self, key: &str) -> bool {
        ObjectRoot::of_object(key).is_some_and(|root| root.prefix() != self.at.prefix())
    }

    /// The name of an object at the target.
    pub(in crate::whole) fn name(&self, source: &SourcePath) -> String {
        let source = source.as_str();
        let below = source.strip_prefix(&*self.from.prefix()).unwrap_or(source);
        format!("{}{below}", self.at.prefix())
    }

    /// Whether an object of `len` bytes at the target lacks its end, or was deleted since the listing.
    pub(super) async fn is_cut(&self, source: &SourcePath, len: u64) -> Result<bool> {
        match examine_in_bucket(&self.bucket, &self.name(source), len).await {
            Err(error) if error.is_not_found() => Ok(true),
            end => Ok(end? == FileEnd::Cut),
        }
    }

    /// The proof that a listed write has the content of `entry`. `None` if it can't have it, or the bucket allows no proof.
    pub(in crate::whole) fn prove(&self, listed: &ListedFile, entry: &Entry) -> Option<Proof> {
        if listed.len == entry.len { prove_listed(&self.bucket, listed.clone(), entry.hash) } else { None }
    }

    /// The name in the archive for a name at the target.
    fn source(&self, name: &str) -> Option<SourcePath> {
        let below = name.strip_prefix(&*self.at.prefix())?;
        SourcePath::new(format!("{}{below}", self.from.prefix())).ok()
    }
}

/// Default of Milvus's `minio.rootPath`.
pub(super) const ROOT_DEFAULT: &str = "files";

/// The objects of the bucket below its root.
#[derive(Debug, Default)]
pub(in crate::whole) struct Listing {
    /// By their names in the archive.
    pub(in crate::whole) objects: PagedMap<SourcePath, ListedFile>,
    /// The names of the receipts that shards have left.
    pub(in crate::whole) receipts: Vec<String>,
    /// The names of the records in which restores have left proofs.
    pub(super) records: Vec<String>,
    pub(super) is_bucket_missing: bool,
}

impl Listing {
    fn add(&mut self, path: SourcePath, stat: Stat) {
        let since_epoch = stat.modified.and_then(|time| time.duration_since(SystemTime::UNIX_EPOCH).ok());
        let modified_ns = since_epoch.map(|time| u64::try_from(time.as_nanos()).unwrap_or(u64::MAX));
        // Milvus can't read an object in an archive tier. If several subfolders have the name, the listing does not say
        // which of them counts. No proof may pass either.
        let etag = if stat.is_frozen || self.objects.contains_key(&path) { None } else { stat.etag };
        self.objects.insert(path, ListedFile { len: stat.len, etag, modified_ns });
    }
}

/// Lists the bucket below its root.
pub(in crate::whole) async fn list_existing(to: &ObjectTarget) -> Result<Listing> {
    let mut listing = Listing::default();
    let prefix = to.at.prefix();
    let mut listed = to.bucket.list_ahead(&prefix, &to.bounds);
    loop {
        match listed.try_next().await {
            Ok(Some(entry)) if shards::is_receipt(&prefix, &entry.key) => listing.receipts.push(entry.key),
            Ok(Some(entry)) if is_record(&entry.key) => listing.records.push(entry.key),
            Ok(Some(entry)) => {
                if let Some(path) = to.source(&entry.key) {
                    listing.add(path, entry.stat);
                }
            }
            Ok(None) => return Ok(listing),
            // a directory that does not exist yet is empty
            Err(error) if error.is_not_found() => return Ok(listing),
            Err(error) if error.is_missing_bucket() => return Ok(Listing { is_bucket_missing: true, ..listing }),
            Err(error) => return Err(error.into()),
        }
    }
}

/// Reads an object of the bucket, and returns whether it has its archived content.
pub(super) async fn has_content(to: &ObjectTarget, entry: &Entry) -> Result<bool> {
    match to.bucket.file_hash(&to.name(&entry.source), entry.hash.kind()).await {
        Ok((_, hash)) => Ok(hash == entry.hash),
        // deleted since the listing
        Err(error) if error.is_not_found() => Ok(false),
        Err(error) => Err(error.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_move_with_their_root_and_back() {
        let files = ObjectRoot::bucket("files");
        let folder = ObjectRoot::folder("/data");
        let other = ObjectRoot::bucket("x/y");
        let cases = [
            (&files, None, "files/insert_log/1", "files/insert_log/1"),
            (&files, Some(&other), "files/insert_log/1", "x/y/insert_log/1"),
            (&files, Some(&folder), "files/insert_log/1", "insert_log/1"),
            (&folder, None, "insert_log/1", "files/insert_log/1"),
            (&folder, Some(&other), "insert_log/1", "x/y/insert_log/1"),
        ];
        for (from, at, source, name) in cases {
            let from = Some(from.clone());
            let at = at.cloned();
            let to = ObjectsTarget { bucket: Bucket::memory(), at, from, into_existing: false };
            let target = ObjectTarget::new(&to, || ObjectRoot::bucket(""));
            assert_eq!(target.name(&SourcePath::new(source).unwrap()), name);
            assert_eq!(target.source(name).unwrap().as_str(), source);
            assert!(target.source("insert_log/../../etc/passwd").is_none());
        }
    }

    #[test]
    fn from_folder_to_folder_names_stay_and_absolute_paths_move() {
        let at = Some(ObjectRoot::folder("/new"));
        let to = ObjectsTarget { bucket: Bucket::memory(), at, from: None, into_existing: false };
        let target = ObjectTarget::new(&to, || ObjectRoot::bucket(""));
        assert_ne!(target.from, target.at);
        assert_eq!(target.name(&SourcePath::new("insert_log/1").unwrap()), "insert_log/1");
    }
}
