//! Finds out whether a file of Milvus lacks its end, in Milvus's bucket or in the archive.
//!
//! The backup archives a file that is cut off, since it may be all that is left, and records it as missing. So an archived
//! file that no such record names is intact, whatever size Milvus's keys state.

use std::collections::BTreeSet;

use bytes::Bytes;
use eyrie_catalog::record::{HoleCause, HoleFound};
use eyrie_catalog::{Catalog, Entry};
use eyrie_milvus_formats::file_ends::{END_LEN, FileEnd, head_len};
use eyrie_milvus_formats::object::is_written_again;
use eyrie_object_storage as storage;
use eyrie_object_storage::bucket::Bucket;
use futures::TryStreamExt;

use super::zeroed_logs::is_zeroed_log;
use crate::{HeldFiles, Result, damage};

/// The archived files whose size or end is in doubt.
#[derive(Debug, Clone, Default)]
pub struct SuspectFiles {
    /// The files may be cut off. Earlier releases have also recorded intact files in this way.
    cut: BTreeSet<String>,
    /// Whether more files are in doubt than the records name.
    has_unnamed: bool,
    /// Names that Milvus writes again, and of which the archive lacks a content.
    outdated: BTreeSet<String>,
}

impl SuspectFiles {
    /// Reads the records of missing objects, of all timelines.
    pub fn of(catalog: &Catalog) -> Self {
        let mut suspects = Self::default();
        for hole in catalog.timelines().flat_map(|line| line.holes.values()).map(|hole| &hole.found) {
            let paths = hole.objects.iter().map(|path| path.as_str().to_owned());
            suspects.outdated.extend(paths.clone().filter(|path| is_written_again(path)));
            if names_existing_files(hole) {
                suspects.cut.extend(paths);
                suspects.has_unnamed |= hole.count > hole.objects.len() as u64;
            }
        }
        suspects
    }

    /// Whether an archived content of this name may be cut off.
    pub fn may_be_cut(&self, path: &str) -> bool {
        self.has_unnamed || self.cut.contains(path)
    }

    /// Whether an archived content is not the one that keys with this size mean.
    pub fn is_outdated(&self, entry: &Entry, stated_len: Option<u64>) -> bool {
        stated_len.is_some_and(|len| len != entry.len) && self.outdated.contains(entry.source.as_str())
    }

    /// Whether an archived content can be used without a look at it.
    pub fn is_trusted(&self, entry: &Entry, stated_len: Option<u64>) -> bool {
        if is_zeroed_log(entry) {
            return false;
        }
        stated_len == Some(entry.len) || !self.is_outdated(entry, stated_len) && !self.may_be_cut(entry.source.as_str())
    }

    /// Whether an archived content can be used. Reads it only if it is suspect.
    ///
    /// # Errors
    /// The content can't be read.
    pub async fn is_usable(&self, files: &HeldFiles, entry: &Entry, stated_len: Option<u64>) -> Result<bool> {
        if self.is_trusted(entry, stated_len) {
            return Ok(true);
        }
        Ok(!self.is_outdated(entry, stated_len) && !is_cut_in_archive(files, entry).await?)
    }
}

/// Whether the objects of a record were in Milvus's bucket, but were not accepted.
pub fn names_existing_files(hole: &HoleFound) -> bool {
    hole.kind() == HoleCause::NotAccepted
}

/// Reads both ends of a file of `len` bytes in Milvus's bucket.
///
/// # Errors
/// The bucket failed.
pub async fn examine_in_bucket(bucket: &Bucket, path: &str, len: u64) -> storage::Result<FileEnd> {
    let head_len = head_len(path, len);
    let head = if len == 0 { Bytes::new() } else { bucket.read_part(path, 0..head_len).await? };
    let tail = if len == head_len { head.clone() } else { bucket.read_part(path, len - END_LEN as u64..len).await? };
    Ok(FileEnd::examine(path, len, &head, &tail))
}

/// Reads an archived content. One that is damaged in the archive counts as cut off.
///
/// # Errors
/// The bucket failed, or no private key matches.
pub async fn is_cut_in_archive(files: &HeldFiles, entry: &Entry) -> Result<bool> {
    match examine_in_archive(files, entry).await {
        Err(error) if damage::is_damage(&error) => Ok(true),
        end => Ok(end? == FileEnd::Cut),
    }
}

async fn examine_in_archive(files: &HeldFiles, entry: &Entry) -> Result<FileEnd> {
    let mut content = files.stream_object(entry).await?;

    let mut head = Vec::new();
    let mut tail = Vec::new();
    while let Some(part) = content.try_next().await? {
        if (head.len() as u64) < head_len(entry.source.as_str(), entry.len) {
            head.extend_from_slice(&part);
        }
        tail.extend_from_slice(&part);
        tail.drain(..tail.len().saturating_sub(END_LEN));
    }
    Ok(FileEnd::examine(entry.source.as_str(), entry.len, &head, &tail))
}
