//! Rebuilds the object index after one of its files or records was lost.
//!
//! ```text
//! readable index files ─────────────────────────────────────────▶ entries ─┐
//! index files whose records are lost ───────────────────────────▶ entries ─┼─▶ one merged index file ─▶ IndexMerged
//! objects/, packs/ ─▶ in none of them ─▶ content confirmed? ────▶ entries ─┘
//! ```
//! A lost index file also had the objects' hashes and the revisions that need them. All retained revisions count as
//! needing an object without other information, so that retention deletes none too early.
//!
//! If objects are missing or their content can't be confirmed, the revisions that were not complete before the lost
//! file count as incomplete. The next run checks the newest of them again.

mod adopt;
mod packs;
mod record;
mod unrecorded;

use std::collections::BTreeSet;

use async_recursion::async_recursion as boxed;
use eyrie_catalog::names::{self, PackId, Version};
use eyrie_catalog::packs::pack_of;
use eyrie_catalog::retention::{ByUse, Kept};
use eyrie_catalog::{
    Catalog, Entry, Index, Line, ReferencedRange, References, Revision, Seq, SourcePath, StoredPath, TimelineId,
    record::Stored,
};
use eyrie_object_storage as storage;
use eyrie_object_storage::bucket::Bucket;
use eyrie_object_storage::crypto::Identities;
use eyrie_paged::{PagedList, PagedSet};
use futures::{StreamExt, TryStreamExt};

use self::adopt::{Adoption, Candidates};
pub use self::record::{Rebuilt, merge_newest};
use super::{decode_lines, dependent_revisions, files_with_lines, prefetch_index, unusable_index};
use crate::damage::is_index_damage;
use crate::limits::{INDEX_PARTS_AT_ONCE, INDEX_READS};
use crate::progress::Reporter;
use crate::unguarded::catalog::Writer;
use crate::unguarded::download;
use crate::{ErrorKind, Result};

/// An object index, and what had to be reconstructed.
#[derive(Debug, Default)]
pub struct Reading {
    pub index: Index,
    /// Index files that are missing, damaged or without their record, and lost records; each with the reason.
    pub damaged: Vec<(StoredPath, String)>,
    /// Objects in no recorded index file that were found in the bucket.
    pub found: u64,
    /// Objects left out because a list of removals is lost and their files do not exist.
    pub gone: u64,
    /// Objects of which it is not known whether their files have the content that was archived.
    pub unconfirmed: BTreeSet<SourcePath>,
    /// Objects that the catalog counts, but that are not stored.
    missing: u64,
    /// Entries whose packs do not exist.
    without_pack: u64,
    /// The packs that intact index files name.
    known_packs: BTreeSet<PackId>,
    /// Whether objects were taken from packs. If a merged file is lost, these include objects that had expired.
    has_adopted_packed: bool,
    /// Whether such objects make it impossible to tell if others are missing.
    is_count_inconclusive: bool,
    /// The revisions that may need the objects of the lost files.
    dependent: Vec<ReferencedRange>,
    /// Expiries whose list of removals is lost. Their files that are not deleted yet are in the index again.
    lost_lists: Vec<Seq>,
    /// Objects whose first readable entry is that of a repair, which has their hash but not their revisions.
    without_uses: PagedSet<Content>,
}

/// A path and its version.
type Content = (SourcePath, Option<Version>);

/// The index of an archive that is being written to; rebuilt and recorded if it is damaged. `from` is the source
/// bucket, to compare contents. Encrypted objects that are in no readable index file require a matching key.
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

/// Reads an index, even if some of its files or records are lost. Writes nothing.
///
/// # Errors
/// The bucket failed, or [`ErrorKind::IndexDamaged`] if the index can't be rebuilt with these private keys.
#[boxed]
pub async fn read(bucket: &Bucket, catalog: &Catalog, from: Option<&Bucket>, keys: &Identities) -> Result<Reading> {
    let keys = &crate::unguarded::key_rings::attach(keys, bucket);
    let mut reading = Reading::default();
    let mut removed = PagedSet::new();
    let mut lost_files = Vec::new();
    let prefetched = prefetch_index(bucket, catalog).await;
    for (seq, piece) in catalog.pieces() {
        if let Some(what) = reading.apply_file(&prefetched, &piece.stored, &mut removed).await? {
            reading.damaged.push((piece.stored.path.clone(), what));
            lost_files.push((seq, piece));
        }
    }

    let recorded = reading.index.len();
    let without_record = unrecorded::find(bucket, catalog).await?;
    for (path, lines) in unrecorded::read(bucket, &without_record, &reading.index).await? {
        reading.damaged.push((path, "its catalog record is lost".into()));
        reading.index.take(lines);
    }
    let unrecorded = (reading.index.len() - recorded) as u64;
    reading.found = unrecorded;
    reading.damaged.extend(catalog.lost_records().map(|seq| (names::record(seq), "it is lost".into())));
    if reading.damaged.is_empty() {
        return Ok(reading);
    }

    let lost_additions: Vec<Seq> = lost_files.iter().filter(|(_, piece)| !piece.removes).map(|(seq, _)| *seq).collect();
    for seq in lost_additions.iter().copied().chain(catalog.lost_records()) {
        reading.dependent.extend(dependent_revisions(bucket, catalog, seq).await?);
    }
    let candidates = adopt::list(bucket).await?;
    let is_list_lost = lost_files.iter().any(|(_, piece)| piece.removes || piece.removed().objects > 0);
    if is_list_lost {
        reading.leave_out_expired(catalog, &candidates);
    }
    if !lost_additions.is_empty() {
        reading.assume_later_uses(catalog, find_last_timeline(bucket, catalog, &lost_additions).await?);
    }
    reading.follow_moves(&candidates);
    // files that no lost record can have named are orphans
    if !reading.dependent.is_empty() {
        let unindexed = |mut candidates: Candidates, index: &Index| {
            candidates.retain(|content, _| !removed.contains(content) && entry_of(index, content).is_none());
            candidates
        };
        let adoption = Adoption { bucket, catalog, from, keys, lost_files: &lost_additions };
        let unknown = packs::leave_out_known(candidates.clone(), &reading.known_packs);
        adoption.run(unindexed(unknown, &reading.index), &mut reading).await?;
        // the index files of a replica name single objects of a pack
        if catalog.was_replica() && (reading.index.len() as u64) < catalog.totals().objects + unrecorded {
            adoption.run(unindexed(candidates, &reading.index), &mut reading).await?;
        }
        // only now can the uses in such files be added to objects that have moved to another pack
        for (_, lines) in unrecorded::read(bucket, &without_record, &reading.index).await? {
            reading.index.take(lines);
        }
    }

    if !lost_additions.is_empty() {
        reading.count_missing(catalog, unrecorded, is_list_lost);
    }
    reading.missing += reading.without_pack;
    Ok(reading)
}

/// The last timeline of which the index files of these records can have said anything; `None` if that is unknown.
async fn find_last_timeline(bucket: &Bucket, catalog: &Catalog, lost_files: &[Seq]) -> Result<Option<TimelineId>> {
    match lost_files.iter().max() {
        Some(seq) if !catalog.was_replica() && catalog.lost_records().next().is_none() => {
            Ok(crate::unguarded::catalog::read_record(bucket, *seq).await?.map(|record| record.timeline))
        }
        _ => Ok(None),
    }
}

/// Why an index that was read without errors may lack objects; `None` if it is complete.
///
/// # Errors
/// The bucket failed.
#[boxed]
pub async fn find_omission(bucket: &Bucket, catalog: &Catalog, index: &Index) -> Result<Option<String>> {
    if let Some(seq) = catalog.lost_records().next() {
        return Ok(Some(format!("catalog record {seq} is lost, so objects may be missing from the object index")));
    }
    let without_record = unrecorded::find(bucket, catalog).await?;
    let files = unrecorded::read(bucket, &without_record, index).await?;
    Ok(files.first().map(|(path, _)| {
        format!("the catalog record of {path} is lost, so its objects are missing from the object index")
    }))
}

impl Reading {
    /// Describes what was reconstructed; `None` if nothing was damaged.
    pub fn description(&self) -> Option<String> {
        let (path, what) = self.damaged.first()?;
        let mut text = format!("the object index was rebuilt, because {path} is damaged: {what}");
        if self.damaged.len() > 1 {
            text += &format!(" (and {} more)", self.damaged.len() - 1);
        }
        text += &format!(". Objects that were added from the files in the archive: {}", self.found);
        if self.gone > 0 {
            text += &format!("; without files, and treated as deleted by retention: {}", self.gone);
        }
        if self.missing > 0 {
            text += &format!("; missing: {}", self.missing);
        }
        if self.is_count_inconclusive {
            text += "; some objects had expired, so it is unknown whether other objects are missing";
        }
        if !self.unconfirmed.is_empty() {
            text += &format!("; with content that cannot be confirmed: {}", self.unconfirmed.len());
        }
        Some(text)
    }

    /// Applies an index file, or returns what is wrong with it. `removed` has the expired objects that were not copied
    /// again; their files may still exist.
    async fn apply_file(
        &mut self,
        bucket: &Bucket,
        stored: &Stored,
        removed: &mut PagedSet<Content>,
    ) -> Result<Option<String>> {
        let mut packs = BTreeSet::new();
        let mut apply = |lines: Vec<Line>| {
            for line in &lines {
                if let Line::Mirrored(entry) = line {
                    packs.extend(pack_of(&entry.stored));
                }
                match line {
                    Line::Removed { source, stored } => {
                        let version = stored.as_ref().and_then(|stored| names::object_version(&stored.path));
                        removed.insert((source.clone(), version));
                    }
                    Line::Mirrored(entry) if !removed.is_empty() || entry.uses.is_empty() => {
                        let content = (entry.source.clone(), entry.version());
                        removed.remove(&content);
                        if entry.uses.is_empty() && entry_of(&self.index, &content).is_none() {
                            self.without_uses.insert(content);
                        }
                    }
                    _ => {}
                }
            }
            self.index.take(lines);
        };

        let files = match read_or_find_damage(|| files_with_lines(bucket, stored)).await? {
            Ok(files) => files,
            Err(damage) => return Ok(Some(damage)),
        };
        let download = |file: Stored| async move {
            let content = read_or_find_damage(|| download::plain_stream(bucket, &file)).await;
            content.map(|content| (file, content))
        };
        let mut downloads = futures::stream::iter(files).map(download).buffered(INDEX_PARTS_AT_ONCE);

        // the other parts of a file with a damaged one still count
        let mut first_damage = None;
        while let Some((file, content)) = downloads.try_next().await? {
            match content {
                // an invalid file with the recorded hash is a bug of its writer, not damage to repair
                Ok(content) => {
                    let outcome = decode_lines(content, &mut apply).await;
                    outcome.map_err(|error| unusable_index(format!("{}: {}", file.path, error.what())))?;
                }
                Err(what) if file == *stored => first_damage = Some(what),
                Err(what) => _ = first_damage.get_or_insert_with(|| format!("its part {}: {what}", file.path)),
            }
        }
        if first_damage.is_none() {
            self.known_packs.append(&mut packs);
        }
        Ok(first_damage)
    }

    /// After the loss of a list of removals: removes the entries without a file that no retained revision needs.
    fn leave_out_expired(&mut self, catalog: &Catalog, stored: &Candidates) {
        let mut kept = Vec::new();
        for line in catalog.timelines() {
            kept.extend(catalog.runs(line).iter().map(|run| Kept { timeline: line.id, from: run.from, to: run.to }));
        }
        let references = ByUse { current: catalog.current().id };
        let is_expired = |entry: &Entry| {
            !stored.contains_key(&(entry.source.clone(), entry.version())) && !references.need(&kept, entry)
        };
        let removal = |entry: Entry| Line::Removed { source: entry.source, stored: Some(entry.stored) };
        let removals: PagedList<Line> = self.index.entries().filter(is_expired).map(removal).collect();
        self.gone = removals.len() as u64;
        self.index.take(removals);

        let is_lost = |list: &Stored| self.damaged.iter().any(|(path, _)| *path == list.path);
        let expiries = catalog.unswept().filter(|(_, rest)| rest.objects.as_ref().is_some_and(is_lost));
        self.lost_lists = expiries.map(|(seq, _)| seq).collect();
    }

    /// The first index files of a timeline say which earlier objects it references. If one is lost, all may be needed.
    /// Timelines after `last` still have theirs; an assumed use would certify an old content under a name that they reuse.
    fn assume_later_uses(&mut self, catalog: &Catalog, last: Option<TimelineId>) {
        let is_whole = |range: &&ReferencedRange| range.from == Revision(1) && range.to.is_none();
        for range in
            self.dependent.iter().filter(is_whole).filter(|range| last.is_none_or(|last| range.timeline <= last))
        {
            // what the timeline has not compared with the source, or did not find there, may have another content
            let Some(line) = catalog.timeline(range.timeline).filter(|line| line.mirrored_to.is_some()) else {
                continue;
            };
            let missing: BTreeSet<&SourcePath> = line.missing_objects().collect();
            let is_earlier = |entry: &Entry| entry.uses.iter().any(|one| one.timeline < range.timeline);
            let is_assumed = |entry: &Entry| {
                self.index.versions(&entry.source).rfind(is_earlier).as_ref() == Some(entry)
                    && entry.uses.iter().all(|one| one.timeline != range.timeline)
                    && !missing.contains(&entry.source)
            };
            let with_use = |entry: Entry| Line::Mirrored(Entry { uses: vec![*range], ..entry });
            let lines: PagedList<Line> = self.index.entries().filter(is_assumed).map(with_use).collect();
            self.index.take(lines);
        }
    }

    /// Compares the index with the catalog's totals, which lack `unrecorded` objects.
    fn count_missing(&mut self, catalog: &Catalog, unrecorded: u64, is_list_lost: bool) {
        let totals = catalog.totals();
        let objects = self.index.len() as u64;
        self.missing = (totals.objects + unrecorded).saturating_sub(objects);

        self.is_count_inconclusive = self.has_adopted_packed && objects > totals.objects + unrecorded;

        // an orphan may have taken the place of a missing object
        let is_comparable = objects == totals.objects && unrecorded == 0 && !is_list_lost;
        if is_comparable && self.index.entries().map(|entry| entry.len).sum::<u64>() != totals.bytes {
            self.missing = 1;
        }
    }
}

/// Reads a file of the index. The inner error is its damage, which counts only if every read sees it.
async fn read_or_find_damage<T, F: Future<Output = Result<T>>>(read: impl Fn() -> F) -> Result<Result<T, String>> {
    let mut damage = String::new();
    for _ in 0..INDEX_READS {
        damage = match read().await {
            Ok(value) => return Ok(Ok(value)),
            Err(error) if error.kind == ErrorKind::Storage(storage::ErrorKind::NotFound) => "it is missing".into(),
            Err(error) if error.kind != ErrorKind::IndexDamaged && is_index_damage(&error) => error.cause,
            Err(error) => return Err(error),
        };
    }
    Ok(Err(damage))
}

fn entry_of(index: &Index, (source, version): &Content) -> Option<Entry> {
    index.versions(source).find(|entry| entry.version() == *version)
}
