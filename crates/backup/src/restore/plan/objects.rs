//! Compares the objects of a recovery point with the target bucket, and determines their names there.

use std::collections::BTreeMap;

use eyrie_archive::names::Encoding;
use eyrie_archive::{Entry, Sha256, SourcePath};
use eyrie_milvus::ObjectRoot;
use eyrie_object_storage::bucket::Bucket;
use eyrie_object_storage::crypto::{Identities, open};
use eyrie_object_storage::limits::SEAL_HEADER_BYTES_MAX;
use eyrie_object_storage::progress::Reporter;
use futures::{StreamExt, TryStreamExt};

use crate::limits::ENCRYPTED_SAMPLE;
use crate::restore::request::ObjectsTarget;
use crate::{Error, ErrorKind, Result};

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

/// The content of the bucket before the restore.
#[derive(Debug, Default)]
pub(super) struct Present {
    /// Archived objects that exist already, with their lengths.
    pub(super) known: BTreeMap<SourcePath, u64>,
    /// Number of other objects below the root.
    pub(super) others: u64,
    /// The name of one of them.
    pub(super) example: Option<String>,
}

/// Lists the bucket below its root.
pub(super) async fn list_existing(to: &ObjectTarget<'_>) -> Result<BTreeMap<String, (SourcePath, u64)>> {
    let mut all = BTreeMap::new();
    let prefix = to.at.prefix();
    let mut listed = to.bucket.list(&prefix);
    loop {
        match listed.try_next().await {
            Ok(Some(entry)) => {
                if let Some(source) = to.source(&entry.key) {
                    all.insert(entry.key, (source, entry.stat.len));
                }
            }
            Ok(None) => return Ok(all),
            // a directory that does not exist yet is empty
            Err(error) if error.is_not_found() => return Ok(all),
            Err(error) => return Err(error.into()),
        }
    }
}

/// Determines which of the objects to restore exist already with the same content. One with the same name and another
/// content does not count.
pub(super) async fn compare(
    to: &ObjectTarget<'_>,
    wanted: &BTreeMap<SourcePath, &Entry>,
    reporter: &Reporter,
) -> Result<Present> {
    let mut present = Present::default();
    let mut same_length = Vec::new();
    for (key, (source, len)) in list_existing(to).await? {
        match wanted.get(&source) {
            Some(entry) if entry.len == len => same_length.push((key, *entry)),
            // another length: replaced if the bucket is in use, otherwise reported as a conflict by the plan
            Some(_) if to.into_existing => {}
            Some(_) => drop(present.known.insert(source, len)),
            None if to.is_of_another(&key) => {}
            None => {
                present.others += 1;
                present.example.get_or_insert(key);
            }
        }
    }
    if !same_length.is_empty() {
        reporter.step(format!("comparing {} existing objects", same_length.len()));
    }
    let compared = futures::stream::iter(same_length)
        .map(|(key, entry)| async move {
            match to.bucket.sha256(&key).await {
                Ok((_, hash)) => Ok(Some((hash, key, entry))),
                // deleted since the listing
                Err(error) if error.is_not_found() => Ok(None),
                Err(error) => Err(Error::from(error)),
            }
        })
        .buffer_unordered(to.bucket.parallel());
    let mut compared = std::pin::pin!(compared);
    while let Some(one) = compared.try_next().await? {
        let Some((hash, key, entry)) = one else { continue };
        if Sha256(hash) == entry.sha256 {
            present.known.insert(entry.source.clone(), entry.len);
        } else if !to.into_existing {
            let cause = format!("{}/{key} has the same size as in the archive, but different content", to.bucket);
            return Err(Error::new(ErrorKind::Request, cause)
                .advise("restore into an empty bucket; or, to replace damaged objects: --into-existing"));
        }
    }
    Ok(present)
}

/// Verifies on a sample of the encrypted objects that the private keys can decrypt them, before anything is written.
pub(super) async fn check_identities(archive: &Bucket, identities: &Identities, entries: &[&Entry]) -> Result<()> {
    let encrypted: Vec<&&Entry> = entries.iter().filter(|entry| Encoding::of(&entry.stored.path).age).collect();
    let step = encrypted.len().div_ceil(ENCRYPTED_SAMPLE).max(1);
    for entry in encrypted.into_iter().step_by(step) {
        let head = archive.read_stream(entry.stored.path.as_str(), 0..SEAL_HEADER_BYTES_MAX).await?;
        let encoding = Encoding::of(&entry.stored.path);
        drop(open(head.bytes.map_err(Error::from), encoding, identities, entry.len).await?);
    }
    Ok(())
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
