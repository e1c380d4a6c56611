//! Compares the objects of a recovery point with the target bucket, and determines their names there.

use std::collections::{BTreeMap, BTreeSet};

use eyrie_archive::{Entry, Sha256, SourcePath};
use eyrie_milvus::ObjectRoot;
use eyrie_object_storage::bucket::{Bucket, Stat};
use eyrie_object_storage::progress::Reporter;
use futures::{StreamExt, TryStreamExt};

use crate::restore::request::ObjectsTarget;
use crate::{Error, Result};

/// [`ObjectsTarget`] with all defaults resolved.
#[derive(Debug)]
pub(super) struct ObjectTarget<'a> {
    pub(super) bucket: &'a Bucket,
    /// The root path in the bucket.
    pub(super) at: ObjectRoot,
    /// The object root at the source.
    pub(super) from: ObjectRoot,
    pub(super) into_existing: bool,
    /// Whether no target root was given, so that the source's is used.
    keeps_root: bool,
}

impl<'a> ObjectTarget<'a> {
    /// `guessed` returns the likely object root of the source.
    pub(super) fn new(to: &'a ObjectsTarget, guessed: impl FnOnce() -> ObjectRoot) -> Self {
        let from = to.from.clone().unwrap_or_else(guessed);
        let was_folder = from.is_folder() || from.prefix().is_empty();
        let at = match &to.at {
            Some(at) => at.clone(),
            None if was_folder => ObjectRoot::bucket(ROOT_DEFAULT),
            None => from.clone(),
        };
        // from a local directory with an unknown path to another one: names stay the same
        let from = if to.from.is_none() && was_folder && at.is_folder() { at.clone() } else { from };
        let keeps_root = to.at.is_none() && !was_folder;
        Self { bucket: &to.bucket, at, from, into_existing: to.into_existing, keeps_root }
    }

    /// Sets the actual object root of the source.
    pub(super) fn set_source_root(&mut self, root: ObjectRoot) {
        if self.keeps_root {
            self.at = root.clone();
        }
        self.from = root;
    }

    /// The same target, with both roots given.
    pub(super) fn resolved(&self) -> ObjectsTarget {
        let at = Some(self.at.clone());
        let from = Some(self.from.clone());
        ObjectsTarget { bucket: self.bucket.clone(), at, from, into_existing: self.into_existing }
    }

    /// Whether an object below this root belongs to another Milvus instance with its own root there.
    fn is_of_another(&self, key: &str) -> bool {
        ObjectRoot::of_object(key).is_some_and(|root| root.prefix() != self.at.prefix())
    }

    /// The name of an object at the target.
    pub(super) fn name(&self, source: &SourcePath) -> String {
        let source = source.as_str();
        let below = source.strip_prefix(&*self.from.prefix()).unwrap_or(source);
        format!("{}{below}", self.at.prefix())
    }

    /// The name in the archive for a name at the target.
    fn source(&self, name: &str) -> Option<SourcePath> {
        let below = name.strip_prefix(&*self.at.prefix())?;
        SourcePath::new(format!("{}{below}", self.from.prefix())).ok()
    }
}

/// Default of Milvus's `minio.rootPath`.
const ROOT_DEFAULT: &str = "files";

/// The objects of the bucket below its root.
#[derive(Debug, Default)]
pub(super) struct Listing {
    /// By their names in the archive.
    pub(super) objects: BTreeMap<SourcePath, Stat>,
    pub(super) is_bucket_missing: bool,
}

/// The content of the bucket before the restore.
#[derive(Debug, Default)]
pub(super) struct Present {
    /// Wanted objects that have their archived content.
    pub(super) equal: BTreeSet<SourcePath>,
    /// Wanted objects that have another content, or of which the archive has none, with their lengths.
    pub(super) different: BTreeMap<SourcePath, u64>,
    /// Number of other objects below the root.
    pub(super) others: u64,
    /// The name of one of them.
    pub(super) example: Option<String>,
    pub(super) is_bucket_missing: bool,
}

/// Lists the bucket below its root.
pub(super) async fn list_existing(to: &ObjectTarget<'_>) -> Result<Listing> {
    let mut listing = Listing::default();
    let prefix = to.at.prefix();
    let mut listed = to.bucket.list(&prefix);
    loop {
        match listed.try_next().await {
            Ok(Some(entry)) => listing.objects.extend(to.source(&entry.key).map(|source| (source, entry.stat))),
            Ok(None) => return Ok(listing),
            // a directory that does not exist yet is empty
            Err(error) if error.is_not_found() => return Ok(listing),
            Err(error) if error.is_missing_bucket() => return Ok(Listing { is_bucket_missing: true, ..listing }),
            Err(error) => return Err(error.into()),
        }
    }
}

/// Compares the bucket with the wanted objects, each given with its archived content if there is one.
pub(super) async fn compare(
    to: &ObjectTarget<'_>,
    wanted: &BTreeMap<SourcePath, Option<Entry>>,
    reporter: &Reporter,
) -> Result<Present> {
    let listing = list_existing(to).await?;
    let mut present = Present { is_bucket_missing: listing.is_bucket_missing, ..Present::default() };
    let mut same_length = Vec::new();
    for (source, stat) in listing.objects {
        match wanted.get(&source) {
            Some(entry) => {
                same_length.extend(entry.as_ref().filter(|entry| entry.len == stat.len));
                present.different.insert(source, stat.len);
            }
            None if to.is_of_another(&to.name(&source)) => {}
            None => {
                present.others += 1;
                present.example.get_or_insert_with(|| to.name(&source));
            }
        }
    }

    if !same_length.is_empty() {
        reporter.step(format!("comparing {} existing objects", same_length.len()));
    }
    present.equal = find_equal(to, &same_length).await?;
    present.different.retain(|source, _| !present.equal.contains(source));
    Ok(present)
}

/// Reads objects of the bucket, and returns those that have their archived content.
pub(super) async fn find_equal(to: &ObjectTarget<'_>, entries: &[&Entry]) -> Result<BTreeSet<SourcePath>> {
    let comparisons = entries.iter().map(|entry| async move {
        match to.bucket.sha256(&to.name(&entry.source)).await {
            Ok((_, hash)) => Ok((Sha256(hash) == entry.sha256).then(|| entry.source.clone())),
            // deleted since the listing
            Err(error) if error.is_not_found() => Ok(None),
            Err(error) => Err(Error::from(error)),
        }
    });
    let compared = futures::stream::iter(comparisons).buffer_unordered(to.bucket.parallel());
    compared.try_filter_map(async |equal| Ok(equal)).try_collect().await
}

#[cfg(test)]
mod tests {
    use super::*;

    fn target(to: &ObjectsTarget) -> ObjectTarget<'_> {
        ObjectTarget::new(to, || ObjectRoot::bucket(""))
    }

    #[test]
    fn names_move_with_their_root_and_back() {
        let (files, folder) = (ObjectRoot::bucket("files"), ObjectRoot::folder("/data"));
        let other = ObjectRoot::bucket("x/y");
        let cases = [
            (&files, None, "files/insert_log/1", "files/insert_log/1"),
            (&files, Some(&other), "files/insert_log/1", "x/y/insert_log/1"),
            (&files, Some(&folder), "files/insert_log/1", "insert_log/1"),
            (&folder, None, "insert_log/1", "files/insert_log/1"),
            (&folder, Some(&other), "insert_log/1", "x/y/insert_log/1"),
        ];
        for (from, at, source, name) in cases {
            let (from, at) = (Some(from.clone()), at.cloned());
            let to = ObjectsTarget { bucket: Bucket::memory(), at, from, into_existing: false };
            let target = target(&to);
            assert_eq!(target.name(&SourcePath::new(source).unwrap()), name);
            assert_eq!(target.source(name).unwrap().as_str(), source);
            assert!(target.source("insert_log/../../etc/passwd").is_none());
        }
    }

    #[test]
    fn from_folder_to_folder_nothing_moves() {
        let at = Some(ObjectRoot::folder("/new"));
        let to = ObjectsTarget { bucket: Bucket::memory(), at, from: None, into_existing: false };
        let target = target(&to);
        assert_eq!(target.from, target.at);
        assert_eq!(target.name(&SourcePath::new("insert_log/1").unwrap()), "insert_log/1");
    }
}
