//! Finds out whether an object in the target has its archived content: by the listing if a proof allows that, and
//! otherwise by reading it.

use std::fs::File;
use std::path::Path;

use eyrie_archive::Result;
use eyrie_catalog::Entry;
use eyrie_catalog::index::Proof;
use eyrie_catalog::receipts::ListedFile;
use eyrie_source::milvus_bucket::proofs::{RestoredProofs, prove_current};
use eyrie_text::{ArchiveFlags, command};
use rustix::fs::{SeekFrom, seek};

use super::objects::{self, Listing, ObjectTarget};
use crate::limits::{PROVEN_BY_REQUEST_LEN_MIN, ZEROED_END_LEN};

/// How an object in the target relates to its archived content.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Sameness {
    /// The object has another content, or is missing.
    Different,
    /// The object was not written since it had the archived content.
    Unchanged,
    /// The object was read, and has the archived content. With a proof, nothing needs to read it again.
    Equal(Option<Proof>),
}

/// Compares the objects of a target with the archive.
pub(super) struct ContentCheck<'a> {
    target: &'a ObjectTarget,
    restored: RestoredProofs,
    /// Otherwise every object is read that no restore has written or read. Damage inside a store changes no entity tag.
    trusts_index: bool,
}

impl<'a> ContentCheck<'a> {
    /// Reads the records that restores have left in the target.
    pub(super) async fn begin(target: &'a ObjectTarget, listing: &Listing, trusts_index: bool) -> Self {
        let restored = RestoredProofs::read(&target.bucket, listing.records.clone()).await;
        Self { target, restored, trusts_index }
    }

    /// Whether the listing shows a write that is known to have had the archived content.
    pub(super) fn is_proven(&self, entry: &Entry, existing: &ListedFile) -> bool {
        let is_known = |proof| {
            self.archived_proof(entry) == Some(proof) || self.restored.has(&self.target.name(&entry.source), proof)
        };
        self.target.prove(existing, entry).is_some_and(is_known)
    }

    /// Reads the object unless a proof makes that needless.
    pub(super) async fn compare(&self, entry: &Entry, existing: &ListedFile) -> Result<Sameness> {
        let bucket = &self.target.bucket;
        let name = self.target.name(&entry.source);
        let is_large = entry.len >= PROVEN_BY_REQUEST_LEN_MIN;
        let current = || prove_current(bucket, &name, entry.len, entry.hash);

        // the proof in the index is from headers, which some stores round or spell unlike their listings
        let archived = self.archived_proof(entry);
        let is_proven =
            self.is_proven(entry, existing) || is_large && archived.is_some() && current().await == archived;
        if is_proven && !self.may_be_zeroed(&name, entry.len).await {
            return Ok(Sameness::Unchanged);
        }
        if !objects::has_content(self.target, entry).await? {
            return Ok(Sameness::Different);
        }

        let listed = self.target.prove(existing, entry);
        let is_new_proof = !is_proven && is_large && listed.is_some() && current().await == listed;
        Ok(Sameness::Equal(if is_new_proof { listed } else { None }))
    }

    fn archived_proof(&self, entry: &Entry) -> Option<Proof> {
        if self.trusts_index { entry.proof } else { None }
    }

    /// A power failure can leave a local file with its size and time, and zeros in place of what was not synced.
    async fn may_be_zeroed(&self, name: &str, len: u64) -> bool {
        let bucket = &self.target.bucket;
        let Some(folder) = bucket.local_folder() else { return false };
        let mut subfolders = bucket.subfolders().iter().map(String::as_str).chain([""]);
        if subfolders.any(|subfolder| has_hole(&folder.join(subfolder).join(name), len)) {
            return true;
        }

        let end = bucket.read_part(name, len.saturating_sub(ZEROED_END_LEN)..len).await;
        !end.is_ok_and(|bytes| bytes.iter().any(|byte| *byte != 0))
    }
}

/// Whether the file system has no data for a part of the first `len` bytes of a file.
fn has_hole(path: &Path, len: u64) -> bool {
    File::open(path).is_ok_and(|file| seek(&file, SeekFrom::Hole(0)).is_ok_and(|offset| offset < len))
}

/// What a plan and its report say if the listing has decided.
pub(super) fn describe_unread(flags: &ArchiveFlags) -> String {
    format!(
        "objects that the bucket lists as unchanged are not read. To check their content too, run `{heal}` once etcd \
         is running",
        heal = command!("heal --read-data").on(flags)
    )
}
