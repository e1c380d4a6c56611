//! Rebuilds the object index after damage, from the readable index files and a listing of the bucket.
//!
//! ```text
//! readable index files ────────────────────────────────────────▶ entries ─┐
//! list objects/ ─▶ files in no readable index file ─▶ read ─▶ entries ────┴─▶ one merged index file ─▶ IndexMerged
//! ```
//! A lost index file also had the objects' hashes and the revisions that need them. The hashes are computed again from
//! the stored files, and all retained revisions count as needing an object without other information, so that retention
//! deletes none too early. A restore is not affected: it takes the required objects from the metadata.
//!
//! Objects that were only in the lost index file and are no longer stored are known by number only, since the catalog
//! counts objects. If any are missing, no revision up to now counts as recoverable.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, PoisonError};

use async_recursion::async_recursion as boxed;
use eyrie_archive::index::decode_piece;
use eyrie_archive::limits::NAMED_MAX;
use eyrie_archive::names::{self, Encoding, Version};
use eyrie_archive::record::{DeletionDone, HoleFound, IndexMerged, Stored};
use eyrie_archive::{Catalog, Entry, Index, Line, RecordBody, ReferencedRange, Seq, Sha256, SourcePath, StoredPath};
use eyrie_object_storage as storage;
use eyrie_object_storage::bucket::{Bucket, ByteRange};
use eyrie_object_storage::crypto::{Identities, Recipients, open};
use eyrie_object_storage::ids;
use futures::{StreamExt, TryStreamExt};
use sha2::Digest;

use super::unusable_index;
use crate::limits::{INDEX_READS, OBJECT_LEN_MAX};
use crate::progress::{Event, Reporter};
use crate::repository::catalog::{Writer, now};
use crate::repository::{download, upload};
use crate::{Error, ErrorKind, Result};

/// An object index, and what had to be reconstructed.
#[derive(Debug)]
pub struct Reading {
    /// The index.
    pub index: Index,
    /// Missing or damaged index files, with the reason.
    pub damaged: Vec<(StoredPath, String)>,
    /// Objects in no readable index file that were found in the bucket.
    pub found: u64,
    /// Objects left out because a list of removals is lost and their files do not exist.
    pub gone: u64,
    /// Expiries whose list of removals is lost. Their files that are not deleted yet are in the index again.
    lost_lists: Vec<Seq>,
}

/// A merged index file that replaces a complete index; stored, not recorded yet.
#[derive(Debug)]
pub struct Rebuilt {
    merged: IndexMerged,
    lost_lists: Vec<Seq>,
    description: Option<String>,
    hole: Option<HoleFound>,
}

/// The index of an archive that is being written to; rebuilt and recorded if an index file is damaged. `from` is the
/// source bucket, to compare lengths. Encrypted objects that are in no readable index file require a matching key.
///
/// # Errors
/// The index can't be read or rebuilt; nothing was changed.
#[boxed]
pub async fn read_or_rebuild(
    writer: &mut Writer,
    from: Option<&Bucket>,
    keys: &Identities,
    reporter: &Reporter,
) -> Result<Index> {
    let bucket = writer.bucket().clone();
    let reading = read(&bucket, writer.catalog(), from, keys).await?;
    if reading.damaged.is_empty() {
        return Ok(reading.index);
    }
    let index = reading.index.clone();
    reading.merged(&bucket, writer.catalog()).await?.record(writer, reporter).await?;
    Ok(index)
}

/// Reads an index, even if some of its files are damaged. Writes nothing.
///
/// # Errors
/// The bucket failed, or [`ErrorKind::IndexDamaged`] if the index can't be rebuilt with these private keys.
#[boxed]
pub async fn read(bucket: &Bucket, catalog: &Catalog, from: Option<&Bucket>, keys: &Identities) -> Result<Reading> {
    let mut pieces = Pieces::read(bucket, catalog).await?;
    let mut reading = Reading {
        index: std::mem::take(&mut pieces.index),
        damaged: std::mem::take(&mut pieces.damaged),
        found: 0,
        gone: 0,
        lost_lists: Vec::new(),
    };
    if reading.damaged.is_empty() {
        return Ok(reading);
    }
    let listed = listed(bucket).await?;
    if pieces.removals_lost {
        reading.leave_out(&listed);
    }
    let lost = |path: &StoredPath| reading.damaged.iter().any(|(damaged, _)| damaged == path);
    let of_lost =
        |rest: &eyrie_archive::catalog::PendingDeletion| rest.objects.as_ref().is_some_and(|list| lost(&list.path));
    reading.lost_lists = catalog.unswept().filter(|(_, rest)| of_lost(rest)).map(|(seq, _)| seq).collect();
    let known = |path: &StoredPath, source: &SourcePath| {
        let version = names::object_version(path);
        let mut versions = reading.index.versions(source).map(Entry::version);
        versions.any(|one| one == version) || pieces.removed.contains(&(source.clone(), version))
    };
    let mut unnamed = listed;
    unnamed.retain(|(path, source)| !known(path, source));
    if keys.is_empty() && unnamed.iter().any(|(path, _)| Encoding::of(path).age) {
        return Err(needs_a_key(&reading.damaged));
    }
    let (uses, lived_ms) = (catalog.every_use(), catalog.lived_at(now()));
    let measures = unnamed.into_iter().map(|(path, source)| measured(bucket, from, keys, path, source));
    let mut measures = futures::stream::iter(measures).buffer_unordered(bucket.parallel());
    while let Some(measured) = measures.try_next().await? {
        let Some(Measured { source, len, sha256, stored }) = measured else { continue };
        let uses = match names::object_version(&stored.path) {
            Some(version) => vec![ReferencedRange { timeline: version.timeline, from: version.revision, to: None }],
            None => uses.clone(),
        };
        let entry = Entry { source, len, sha256, crc32c: None, stored, lived_ms, uses };
        reading.index.apply(&[Line::Mirrored(entry)]);
        reading.found += 1;
    }
    Ok(reading)
}

impl Reading {
    /// Stores the index as one file.
    ///
    /// # Errors
    /// The archive's bucket failed.
    #[boxed]
    pub async fn merged(self, bucket: &Bucket, catalog: &Catalog) -> Result<Rebuilt> {
        let description = self.description();
        let hole = self.hole(catalog);
        let Self { index, lost_lists, .. } = self;
        let (up_to, nonce) = (catalog.head().seq, ids::random_hex(4));
        let name = |wrap| names::index(up_to, &nonce, wrap);
        let objects = index.len() as u64;
        let (bytes, stored_bytes) =
            index.entries().fold((0, 0), |(bytes, stored), entry| (bytes + entry.len, stored + entry.stored.len));
        let lines = index.merged();
        drop(index);
        let piece = upload::bytes(bucket, &Recipients::none(), name, lines.into()).await?.stored;
        let merged = IndexMerged { piece, up_to, objects, bytes, stored_bytes };
        Ok(Rebuilt { merged, lost_lists, description, hole })
    }

    /// A record of missing objects for all revisions so far, since any of them may need an object that is counted but
    /// not stored.
    fn hole(&self, catalog: &Catalog) -> Option<HoleFound> {
        let count = catalog.totals().objects.saturating_sub(self.index.len() as u64);
        let timeline = catalog.current();
        let from = timeline.fulls.values().map(|full| full.taken.revision).min()?;
        let to = timeline.newest_revision()?;
        if self.damaged.is_empty() || count == 0 || !timeline.source.objects {
            return None;
        }
        let known = catalog.damaged().filter_map(|(path, _)| names::object_source(path));
        let missing = known.filter(|source| self.index.get(source.as_str()).is_none());
        let cause = "a piece of the index of objects was lost, and so many of the objects that it named are not in the \
                     archive any more: which revisions need them is not known";
        let objects: Vec<SourcePath> =
            missing.take(NAMED_MAX.min(usize::try_from(count).unwrap_or(NAMED_MAX))).collect();
        Some(HoleFound { from, to: Some(to), cause: cause.into(), objects, count, details: Vec::new() })
    }

    /// Describes what was reconstructed; `None` if nothing was damaged.
    pub fn description(&self) -> Option<String> {
        let (path, what) = self.damaged.first()?;
        let more = match self.damaged.len() {
            1 => String::new(),
            many => format!(" (and {} more)", many - 1),
        };
        let gone = match self.gone {
            0 => String::new(),
            gone => format!("; {gone} objects without files were treated as deleted by retention"),
        };
        Some(format!(
            "the object index was rebuilt, because its file {path} is damaged: {what}{more}. {} objects that no other \
             index file lists were added from the files in the archive{gone}. Next: eyrie backup verify --read-data; \
             to see what cannot be restored, if anything: eyrie backup list",
            self.found
        ))
    }

    /// Removes all entries without a file: after the loss of a list of removals, removed objects can't be distinguished
    /// from missing ones.
    fn leave_out(&mut self, listed: &[(StoredPath, SourcePath)]) {
        let there: BTreeSet<Content> =
            listed.iter().map(|(path, source)| (source.clone(), names::object_version(path))).collect();
        let missing = |entry: &&Entry| !there.contains(&(entry.source.clone(), entry.version()));
        let gone: Vec<Line> = self
            .index
            .entries()
            .filter(missing)
            .map(|entry| Line::Removed { source: entry.source.clone(), stored: Some(entry.stored.clone()) })
            .collect();
        self.gone = gone.len() as u64;
        self.index.apply(&gone);
    }
}

impl Rebuilt {
    /// Objects that are counted but not stored. If there are any, the mirror must check all references of the metadata
    /// again.
    pub fn missing(&self) -> u64 {
        self.hole.as_ref().map_or(0, |hole| hole.count)
    }

    /// Whether an expiry may have removed the missing objects meanwhile, so that the result is inconclusive.
    pub fn is_outdated(&self, catalog: &Catalog) -> bool {
        self.hole.is_some() && catalog.pieces().any(|(seq, piece)| piece.removes && seq > self.merged.up_to)
    }

    /// Records that the merged file replaces all earlier index files.
    ///
    /// # Errors
    /// The archive can't be written.
    #[boxed]
    pub async fn record(self, writer: &mut Writer, reporter: &Reporter) -> Result<()> {
        writer.append(RecordBody::IndexMerged(self.merged)).await?;
        if let Some(hole) = self.hole {
            writer.append(RecordBody::HoleFound(hole)).await?;
        }
        for expired in self.lost_lists {
            if writer.catalog().unswept().any(|(seq, _)| seq == expired) {
                writer.append(RecordBody::Swept(DeletionDone { expired, left: Vec::new() })).await?;
            }
        }
        if let Some(description) = self.description {
            reporter.report(Event::failed("index", description));
        }
        Ok(())
    }
}

/// The readable index files.
#[derive(Default)]
struct Pieces {
    index: Index,
    damaged: Vec<(StoredPath, String)>,
    /// Whether an unreadable file is a list of removals.
    removals_lost: bool,
    /// Expired objects that were not copied again; their files may still exist.
    removed: BTreeSet<Content>,
}

/// A path and its version.
type Content = (SourcePath, Option<Version>);

impl Pieces {
    async fn read(bucket: &Bucket, catalog: &Catalog) -> Result<Self> {
        let mut pieces = Self::default();
        for (_, piece) in catalog.pieces() {
            let lines = match lines(bucket, &piece.stored).await? {
                Ok(lines) => lines,
                Err(what) => {
                    pieces.damaged.push((piece.stored.path.clone(), what));
                    pieces.removals_lost |= piece.removes;
                    continue;
                }
            };
            for line in &lines {
                match line {
                    Line::Removed { source, stored } => {
                        let version = stored.as_ref().and_then(|stored| names::object_version(&stored.path));
                        pieces.removed.insert((source.clone(), version));
                    }
                    Line::Mirrored(entry) if !pieces.removed.is_empty() => {
                        pieces.removed.remove(&(entry.source.clone(), entry.version()));
                    }
                    _ => {}
                }
            }
            pieces.index.take(lines);
        }
        Ok(pieces)
    }
}

/// The lines of an index file, or what is wrong with it. Damage counts only if it is seen twice.
async fn lines(bucket: &Bucket, stored: &Stored) -> Result<Result<Vec<Line>, String>> {
    let mut wrong = String::new();
    for _ in 0..INDEX_READS {
        wrong = match download::bytes(bucket, stored).await {
            // the hash matches the record, but the content is invalid: a bug of the writer, not damage to repair
            Ok(bytes) => return decode_piece(&bytes).map(Ok).map_err(|error| unusable_index(error.to_string())),
            Err(error) => match error.kind {
                ErrorKind::Storage(storage::ErrorKind::NotFound) => "it is missing".into(),
                ErrorKind::Damaged | ErrorKind::Storage(storage::ErrorKind::Damaged) => error.cause,
                ErrorKind::Storage(kind) if kind.is_encryption() => return Err(unusable_index(error.what())),
                _ => return Err(error),
            },
        };
    }
    Ok(Err(wrong))
}

/// All copied files, with their names at the source.
async fn listed(bucket: &Bucket) -> Result<Vec<(StoredPath, SourcePath)>> {
    let mut entries = bucket.list(names::OBJECTS);
    let mut all = Vec::new();
    loop {
        match entries.try_next().await {
            Ok(Some(entry)) => {
                let path = StoredPath::new(entry.key).ok();
                all.extend(path.and_then(|path| names::object_source(&path).map(|source| (path, source))));
            }
            Ok(None) => return Ok(all),
            // a directory that does not exist is empty
            Err(error) if error.is_not_found() => return Ok(all),
            Err(error) => return Err(error.into()),
        }
    }
}

/// Length and hash of a file in the archive.
struct Measured {
    source: SourcePath,
    len: u64,
    sha256: Sha256,
    stored: Stored,
}

/// Reads one object. Returns `None` if its length differs from the source's: it is another content, and is copied again
/// if needed.
async fn measured(
    bucket: &Bucket,
    from: Option<&Bucket>,
    keys: &Identities,
    path: StoredPath,
    source: SourcePath,
) -> Result<Option<Measured>> {
    let reading = match bucket.read_stream(path.as_str(), ByteRange::ALL).await {
        Ok(reading) => reading,
        // deleted meanwhile by retention or replaced by a repair
        Err(error) if error.is_not_found() => return Ok(None),
        Err(error) => return Err(error.into()),
    };
    let stored_len = reading.len;
    let hash = Arc::new(Mutex::new(sha2::Sha256::new()));
    let outer = hash.clone();
    let stored = reading.bytes.map_err(Error::from).inspect_ok(move |piece| {
        outer.lock().unwrap_or_else(PoisonError::into_inner).update(piece);
    });
    let bad = |error: Error| match error.kind {
        ErrorKind::Storage(kind) if !kind.is_encryption() => error,
        _ => unusable_index(format!("{path}, which no readable index file lists, cannot be opened: {}", error.what())),
    };
    let plain = open(stored, Encoding::of(&path), keys, OBJECT_LEN_MAX).await.map_err(bad)?;
    let plain = plain.try_fold((0, sha2::Sha256::new()), |(len, mut hash), piece| async move {
        hash.update(&piece);
        Ok((len + piece.len() as u64, hash))
    });
    let (len, sha256) = plain.await.map_err(bad)?;
    if let Some(from) = from
        && from.stat(source.as_str()).await?.is_some_and(|stat| stat.len != len)
    {
        return Ok(None);
    }
    let stored_hash = hash.lock().unwrap_or_else(PoisonError::into_inner).clone().finalize();
    let (sha256, stored_hash) = (Sha256(sha256.finalize().into()), Sha256(stored_hash.into()));
    let stored = Stored { path, len: stored_len, sha256: stored_hash, locked_until_ms: None };
    Ok(Some(Measured { source, len, sha256, stored }))
}

fn needs_a_key(damaged: &[(StoredPath, String)]) -> Error {
    let (path, what) = &damaged[0];
    unusable_index(format!(
        "index file {path} is damaged: {what}; the objects that it listed are encrypted and can only be checked with a \
         private key"
    ))
    .advise("run `eyrie backup verify --repair --identity FILE` with the private key")
}
