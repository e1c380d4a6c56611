//! The file deletions of an expiry.

use std::collections::BTreeSet;

use async_recursion::async_recursion as boxed;
use eyrie_archive::names::{self, Encoding};
use eyrie_archive::record::{Stored, UndeletedFile};
use eyrie_archive::{Catalog, Index, Line, Seq, Sha256, StoredPath, limits::NAMED_MAX};
use eyrie_object_storage as storage;
use eyrie_object_storage::bucket::Bucket;
use futures::StreamExt;

use crate::repository::download;
use crate::{Error, ErrorKind, Result};

/// Files to delete for an expiry.
#[derive(Debug, Clone)]
pub struct Sweep {
    /// The record of the expiry.
    pub expired: Seq,
    /// The files, in order of deletion.
    pub files: Vec<Stored>,
    /// Why objects are not included.
    pub objects_unknown: Option<String>,
    /// Names of the included objects at the source.
    pub(crate) sources: Vec<String>,
}

/// Result of deletions.
#[derive(Debug, Clone, Default)]
pub struct Deleted {
    /// Deleted files.
    pub files: u64,
    /// Files that the store refused to delete.
    pub left: Vec<UndeletedFile>,
    /// Why the deletion stopped early.
    pub unfinished: Option<String>,
}

impl Sweep {
    /// The files to delete for an expiry; `None` if all are deleted. Excludes objects that were copied again since, as
    /// they have the same name.
    ///
    /// # Errors
    /// The list of objects can't be read.
    #[boxed]
    pub async fn of(bucket: &Bucket, catalog: &Catalog, index: Option<&Index>, seq: Seq) -> Result<Option<Self>> {
        let Some((_, rest)) = catalog.unswept().find(|(found, _)| *found == seq) else { return Ok(None) };
        let mut sweep = Self { expired: seq, files: rest.files.clone(), objects_unknown: None, sources: Vec::new() };
        if let Some(list) = &rest.objects {
            match removals(bucket, index, list).await {
                Ok((sources, files)) => {
                    sweep.files.extend(files);
                    sweep.sources = sources;
                }
                Err(RemovalsError::Transient(error)) => return Err(error),
                Err(RemovalsError::Permanent(why)) => sweep.objects_unknown = Some(why),
            }
        }
        // The catalog's own files go last, after everything else is deleted.
        let named: BTreeSet<StoredPath> = rest.files.iter().map(|file| file.path.clone()).collect();
        sweep.files.extend(rest.names().filter(|name| !named.contains(name)).map(unknown));
        Ok(Some(sweep))
    }

    /// Whether all files of the expiry are included.
    pub fn is_complete(&self) -> bool {
        self.objects_unknown.is_none()
    }
}

/// Why the list of objects to delete can't be used.
enum RemovalsError {
    /// The bucket failed; a retry may succeed.
    Transient(Error),
    /// The list or the object index is damaged.
    Permanent(String),
}

/// The objects in a list of removals that were not copied again since: the names of those without another version, and
/// the files to delete.
async fn removals(
    bucket: &Bucket,
    index: Option<&Index>,
    list: &Stored,
) -> Result<(Vec<String>, Vec<Stored>), RemovalsError> {
    let permanent = |error: &dyn std::fmt::Display| RemovalsError::Permanent(error.to_string());
    let bytes = match download::bytes(bucket, list).await {
        Ok(bytes) => bytes,
        Err(error) => {
            return Err(match error.kind {
                ErrorKind::Storage(kind) if kind != storage::ErrorKind::NotFound && !kind.is_encryption() => {
                    RemovalsError::Transient(error)
                }
                _ => permanent(&error),
            });
        }
    };
    let lines = eyrie_archive::index::decode_piece(&bytes).map_err(|error| permanent(&error))?;
    let index = index.ok_or_else(|| {
        permanent(&"cannot read the object index, so it is unknown which of these objects were copied again")
    })?;
    let (mut sources, mut files) = (Vec::new(), Vec::new());
    for line in lines {
        let Line::Removed { source, stored } = line else { continue };
        let version = stored.as_ref().and_then(|stored| names::object_version(&stored.path));
        let is_there_again = match &stored {
            Some(_) => index.versions(&source).any(|entry| entry.version() == version),
            None => index.get(source.as_str()).is_some(),
        };
        if is_there_again {
            continue;
        }
        match stored {
            Some(stored) => files.push(stored),
            None => files.extend(every_encoding().filter_map(|wrap| names::object(&source, wrap).ok()).map(unknown)),
        }
        if index.get(source.as_str()).is_none() {
            sources.push(source.into());
        }
    }
    Ok((sources, files))
}

fn every_encoding() -> impl Iterator<Item = Encoding> {
    [(false, false), (true, false), (false, true), (true, true)].into_iter().map(|(zstd, age)| Encoding { zstd, age })
}

/// A file of which only the name is known.
pub(super) fn unknown(path: StoredPath) -> Stored {
    Stored { path, len: 0, sha256: Sha256([0; 32]), locked_until_ms: None }
}

/// Deletes files in parallel. A locked file is not an error; a store that denies everything or does not respond ends
/// the run.
#[boxed]
pub async fn delete(bucket: &Bucket, files: &[Stored]) -> Deleted {
    let mut done = Deleted::default();
    let deletions = files.iter().cloned().map(|file| delete_one(bucket.clone(), file));
    let mut deletions = futures::stream::iter(deletions).buffer_unordered(bucket.parallel());
    while let Some((file, outcome)) = deletions.next().await {
        match outcome {
            Ok(()) => done.files += 1,
            Err(error) if error.kind == storage::ErrorKind::Locked => {
                done.left.push(UndeletedFile { stored: file, why: error.cause });
            }
            Err(error) => {
                done.unfinished = Some(error.to_string());
                break;
            }
        }
    }
    done
}

async fn delete_one(bucket: Bucket, file: Stored) -> (Stored, storage::Result<()>) {
    let outcome = bucket.delete(file.path.as_str()).await;
    (file, outcome)
}

impl Deleted {
    pub(crate) fn add(&mut self, other: Deleted) {
        self.files += other.files;
        self.left.extend(other.left);
        self.unfinished = self.unfinished.take().or(other.unfinished);
    }

    /// Whether the deletion ended, and one record can list all files that are left.
    pub(crate) fn can_be_recorded(&self) -> bool {
        self.unfinished.is_none() && self.left.len() <= NAMED_MAX
    }
}
