//! Takes files of objects that no index file lists back into the index, and judges their content.
//!
//! | evidence | the file is |
//! |---|---|
//! | an index file from before a lost merge lists it | adopted with the recorded hashes |
//! | Milvus's bucket has the same content | adopted |
//! | Milvus's bucket has another content under a name that it may have written again | judged as below, for the revisions that were complete |
//! | Milvus's bucket has only a shorter content, or the file's own checksum was verified | adopted as unconfirmed |
//! | Milvus's bucket has another content otherwise, and the archive no later version | left out, and kept |
//! | it is compressed, encrypted or in a pack, so its own checksum was verified | adopted |
//! | none | adopted as unconfirmed |
//!
//! Retention never deletes an unconfirmed file: it may be the only copy of an object, or belong to somebody else.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, PoisonError};

use eyrie_basics::UnixMillis;
use eyrie_catalog::names::{self, Encoding};
use eyrie_catalog::record::Stored;
use eyrie_catalog::{
    Catalog, Entry, FileHash, HashKind, Index, Line, LivedMillis, ReferencedRange, Seq, Sha256, SourcePath, StoredPath,
    choose_hash_kind,
};
use eyrie_milvus_formats::object::is_written_again;
use eyrie_object_storage as storage;
use eyrie_object_storage::bucket::{Bucket, ByteRange, Hash, Hasher};
use eyrie_object_storage::crypto::{Identities, open};
use eyrie_paged::{PagedList, PagedMap, PagedSet};
use eyrie_text::{Advice, advice, command};
use futures::{StreamExt, TryStreamExt};
use serde::{Deserialize, Serialize};

use super::{Content, Reading, entry_of};
use crate::damage::is_index_damage;
use crate::limits::OBJECT_LEN_MAX;
use crate::unguarded::index::{read_lines, unusable_index};
use crate::unguarded::{download, pack};
use crate::{Error, ErrorKind, Result, content};

/// The files of each version of an object. There are several if it was written again.
pub(super) type Candidates = PagedMap<Content, Vec<Candidate>>;

/// A file, or a part of a pack.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Candidate {
    pub(super) path: StoredPath,
    /// What the pack's table of contents says of it.
    pub(super) listed: Option<Entry>,
}

/// What is needed to adopt files.
pub(super) struct Adoption<'a> {
    pub(super) bucket: &'a Bucket,
    pub(super) catalog: &'a Catalog,
    pub(super) from: Option<&'a Bucket>,
    pub(super) keys: &'a Identities,
    /// The lost index files. Without any, only records are lost, and the files may be orphans.
    pub(super) lost_files: &'a [Seq],
}

/// The result for one version of an object.
enum Judgement {
    Confirmed(Entry),
    Unconfirmed(Entry),
    /// Intact, but Milvus has written its name again since.
    Outdated(Entry),
    Unusable(SourcePath),
}

/// Lists all files of objects, and the contents of all packs.
pub(super) async fn list(bucket: &Bucket) -> Result<Candidates> {
    let mut candidates = Candidates::new();
    let mut files = bucket.list_if_any(names::OBJECTS);
    while let Some(file) = files.try_next().await? {
        if let Ok(path) = StoredPath::new(file.key)
            && let Some(source) = names::object_source(&path)
        {
            candidates.get_or_default((source, names::object_version(&path))).push(Candidate { path, listed: None });
        }
    }

    let mut packs = bucket.list_if_any(names::PACKS);
    while let Some(file) = packs.try_next().await? {
        let Some(id) = names::pack_id(&file.key) else { continue };
        let entries = match pack::read_contents(bucket, id, file.stat.len).await {
            Err(error) if is_index_damage(&error) => continue,
            entries => entries?,
        };
        for entry in entries {
            let versions = candidates.get_or_default((entry.source.clone(), entry.version()));
            versions.push(Candidate { path: entry.stored.path.clone(), listed: Some(entry) });
        }
    }
    Ok(candidates)
}

impl Adoption<'_> {
    /// Adds the candidates to the index.
    pub(super) async fn run(&self, candidates: Candidates, reading: &mut Reading) -> Result<()> {
        let earlier = self.index_before_merge().await?;
        self.complete_repaired(reading);

        let mut unknown = PagedList::new();
        let mut is_encrypted = false;
        let with_versions: PagedSet<SourcePath> = candidates
            .keys()
            .filter_map(|(source, version)| {
                (version.is_some() || reading.index.get(source.as_str()).is_some()).then_some(source)
            })
            .collect();
        let mut candidates = candidates.into_iter().peekable();
        while let Some((content, files)) = candidates.next() {
            if let Some(entry) =
                entry_of(&earlier, &content).filter(|entry| files.iter().any(|file| file.path == entry.stored.path))
            {
                self.add(entry, reading);
                continue;
            }
            let is_replaced = candidates.peek().is_some_and(|((next, _), _)| *next == content.0)
                || reading.index.get(content.0.as_str()).is_some_and(|newest| newest.version() > content.1);
            is_encrypted |= files.iter().any(|file| file.listed.is_none() && Encoding::of(&file.path).age);
            unknown.push((content.0, files, is_replaced));
        }

        if is_encrypted && self.keys.is_empty() && !self.lost_files.is_empty() {
            return Err(needs_a_key(&reading.damaged));
        }
        let judgements = unknown.into_iter().map(|(source, files, is_replaced)| self.judge(source, files, is_replaced));
        let mut judgements = futures::stream::iter(judgements).buffer_unordered(self.bucket.parallel());
        while let Some(judgement) = judgements.try_next().await? {
            match judgement {
                Judgement::Confirmed(entry) => self.add(entry, reading),
                Judgement::Unconfirmed(entry) => self.add_unconfirmed(entry, reading),
                Judgement::Outdated(entry) => {
                    let uses = self.complete_ranges(&entry);
                    self.add_with(entry, uses, reading);
                }
                Judgement::Unusable(source) => drop(reading.unconfirmed.insert(source)),
            }
        }
        with_versions.iter().for_each(|source| end_superseded_uses(&mut reading.index, &source));
        Ok(())
    }

    /// Gives repaired objects whose first entry is lost all revisions that may need them.
    fn complete_repaired(&self, reading: &mut Reading) {
        for content in std::mem::take(&mut reading.without_uses) {
            if let Some(entry) = entry_of(&reading.index, &content) {
                let entry = Entry { uses: self.possible_ranges(&entry), ..entry };
                reading.index.take(vec![Line::Mirrored(entry)]);
            }
        }
    }

    fn add(&self, entry: Entry, reading: &mut Reading) {
        let uses = self.possible_ranges(&entry);
        self.add_with(entry, uses, reading);
    }

    /// The use of such a file ends before the revision at which the backup continues, so that it is compared with the
    /// source before it serves any revision.
    fn add_unconfirmed(&self, entry: Entry, reading: &mut Reading) {
        let current = self.catalog.current();
        let mut uses = self.possible_ranges(&entry);
        uses.retain(|range| range.timeline != current.id || current.mirrored_to.is_some());
        for range in uses.iter_mut().filter(|range| range.timeline == current.id) {
            let to = current.mirrored_to.unwrap_or_default().before();
            *range = ReferencedRange { from: range.from.min(to), to: Some(to), ..*range };
        }
        reading.unconfirmed.insert(entry.source.clone());
        reading.adopt(Entry { uses, lived_ms: LivedMillis::NEVER, ..entry });
    }

    /// The revisions that may reference a file.
    fn possible_ranges(&self, entry: &Entry) -> Vec<ReferencedRange> {
        let mut uses = self.catalog.every_use();
        if let Some(version) = entry.version() {
            uses.retain(|range| range.timeline > version.timeline);
            uses.push(ReferencedRange { timeline: version.timeline, from: version.revision, to: None });
        }

        // a later timeline that lacks this name did not find this content under it
        let first = uses.iter().map(|range| range.timeline).min();
        let lacks_it = |timeline| self.catalog.timeline(timeline).is_some_and(|line| line.lacks(&entry.source));
        uses.retain(|range| Some(range.timeline) == first || !lacks_it(range.timeline));
        uses
    }

    /// The possible revisions whose objects were all copied. For later ones, the backup compares the name with the source.
    fn complete_ranges(&self, entry: &Entry) -> Vec<ReferencedRange> {
        let complete = |range: ReferencedRange| {
            let to = self.catalog.timeline(range.timeline)?.mirrored_to?;
            (range.from <= to).then_some(ReferencedRange { to: Some(to), ..range })
        };
        self.possible_ranges(entry).into_iter().filter_map(complete).collect()
    }

    fn add_with(&self, entry: Entry, uses: Vec<ReferencedRange>, reading: &mut Reading) {
        reading.adopt(Entry { uses, lived_ms: self.catalog.lived_at(UnixMillis::now()), ..entry });
    }

    /// The place of the oldest lost index file that a merge may have made. Its lines may include removals.
    fn lost_merged_file(&self) -> Option<Seq> {
        let merged = self.catalog.pieces().enumerate().filter(|(at, (_, piece))| *at == 0 || piece.merged.is_some());
        merged.map(|(_, (seq, _))| seq).find(|seq| self.lost_files.contains(seq))
    }

    /// What is left of the index files that a lost merged file has replaced.
    async fn index_before_merge(&self) -> Result<Index> {
        let mut index = Index::new();
        let Some(up_to) = self.lost_merged_file() else { return Ok(index) };

        let replaced = self.catalog.superseded().filter(|(by, _)| *by > up_to).flat_map(|(_, old)| &old.files);
        let files: Vec<&Stored> = replaced.filter(|file| file.path.as_str().starts_with(names::INDEX)).collect();
        for file in files {
            match read_lines(self.bucket, file, &mut |lines| index.take(lines)).await {
                Err(error) if is_index_damage(&error) => {}
                outcome => outcome?,
            }
        }
        Ok(index)
    }

    /// `is_replaced`: the archive has a later version, so Milvus's bucket says nothing about this one.
    async fn judge(&self, source: SourcePath, files: Vec<Candidate>, is_replaced: bool) -> Result<Judgement> {
        let mut entries = Vec::new();
        for file in files {
            entries.extend(match file.listed {
                Some(entry) => self.confirm_packed(entry).await?,
                None => self.measure(&source, file.path).await?,
            });
        }
        let Some(first) = entries.first().cloned() else { return Ok(Judgement::Unusable(source)) };

        let has_checksum = entries.iter().any(|entry| {
            Encoding::of(&entry.stored.path) != Encoding::default() || names::packed_at(&entry.stored.path).is_some()
        });
        let is_confirmed = has_checksum && entries.iter().all(|entry| entry.hash == first.hash);

        if !is_replaced && let Some((len, hashes)) = self.hash_at_source(&source, &entries).await? {
            return Ok(match entries.into_iter().find(|entry| hashes.contains(&entry.hash)) {
                Some(equal) => Judgement::Confirmed(equal),
                // the damage may be in Milvus's bucket
                None if !is_written_again(source.as_str()) && (is_confirmed || len < first.len) => {
                    Judgement::Unconfirmed(first)
                }
                None if !is_written_again(source.as_str()) => Judgement::Unusable(source),
                None if is_confirmed => Judgement::Outdated(first),
                None => Judgement::Unconfirmed(first),
            });
        }
        // A later version in a pack may have expired before its name was archived anew, under a lower version.
        let may_be_expired =
            !is_replaced && first.version().is_some() && names::packed_at(&first.stored.path).is_some();
        let is_confirmed = is_confirmed && !(may_be_expired && self.lost_merged_file().is_some());
        Ok(if is_confirmed { Judgement::Confirmed(first) } else { Judgement::Unconfirmed(first) })
    }

    /// The length of the object in Milvus's bucket, and its hash of each kind that the entries have.
    async fn hash_at_source(&self, source: &SourcePath, entries: &[Entry]) -> Result<Option<(u64, Vec<FileHash>)>> {
        let Some(from) = self.from else { return Ok(None) };
        let kinds: BTreeSet<HashKind> = entries.iter().map(|entry| entry.hash.kind()).collect();
        let mut len = 0;
        let mut hashes = Vec::new();
        for kind in kinds {
            let (found_len, hash) = match from.file_hash(source.as_str(), kind).await {
                Err(error) if error.is_not_found() => return Ok(None),
                hashed => hashed?,
            };
            len = found_len;
            hashes.push(hash);
        }
        Ok(Some((len, hashes)))
    }

    /// Compares an object in a pack with its table of contents, which needs no key. Returns `None` if they differ.
    async fn confirm_packed(&self, entry: Entry) -> Result<Option<Entry>> {
        let read = async { Ok(content::joined(download::open_stored(self.bucket, &entry.stored).await?.bytes).await?) };
        match read.await {
            Ok(bytes) => Ok(entry.stored.hash.matches(&bytes).then_some(entry)),
            Err(error) if is_index_damage(&error) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Reads a file. Returns `None` if it is gone or can't be decoded.
    async fn measure(&self, source: &SourcePath, path: StoredPath) -> Result<Option<Entry>> {
        match read_entry(self.bucket, self.keys, source, &path).await {
            Ok(entry) => Ok(Some(entry)),
            Err(error)
                if error.kind == ErrorKind::Storage(storage::ErrorKind::NoMatchingKey)
                    && !self.lost_files.is_empty() =>
            {
                let cause = format!("{path}, which no readable index file lists, cannot be opened: {}", error.what());
                Err(unusable_index(cause).advise(offer_keys()))
            }
            Err(error) if is_index_damage(&error) => Ok(None),
            Err(error) => Err(error),
        }
    }
}

impl Reading {
    fn adopt(&mut self, entry: Entry) {
        self.has_adopted_packed |= names::packed_at(&entry.stored.path).is_some();
        self.index.take(vec![Line::Mirrored(entry)]);
        self.found += 1;
    }
}

/// Removes the assumed uses of a version that begin when a later version is in use already: a restore would take the
/// version whose use began last.
fn end_superseded_uses(index: &mut Index, source: &SourcePath) {
    let mut versions: Vec<Entry> = index.versions(source).collect();
    for at in 1..versions.len() {
        let (earlier, later) = versions.split_at_mut(at);
        let is_superseded = |range: &ReferencedRange| {
            later[0].uses.iter().any(|next| next.timeline == range.timeline && next.from <= range.from)
        };
        earlier.iter_mut().for_each(|entry| entry.uses.retain(|range| !is_superseded(range)));
    }
    let removal = Line::Removed { source: source.clone(), stored: None };
    index.take(std::iter::once(removal).chain(versions.into_iter().map(Line::Mirrored)));
}

/// The entry of a file, without its age and uses. It has the hashes that a new copy gets.
async fn read_entry(bucket: &Bucket, keys: &Identities, source: &SourcePath, path: &StoredPath) -> Result<Entry> {
    let reading = bucket.read_stream(path.as_str(), ByteRange::ALL).await?;
    let stored_hash = Arc::new(Mutex::new(BothHashers::new()));
    let shared_hash = stored_hash.clone();
    let stored = reading.bytes.map_err(Error::from).inspect_ok(move |part| {
        shared_hash.lock().unwrap_or_else(PoisonError::into_inner).update(part);
    });

    let mut plain = open(stored, Encoding::of(path), keys, OBJECT_LEN_MAX).await?;
    let mut len = 0;
    let mut hash = BothHashers::new();
    while let Some(part) = plain.try_next().await? {
        len += part.len() as u64;
        hash.update(&part);
    }

    let kind = choose_hash_kind(len);
    let stored_hash = stored_hash.lock().unwrap_or_else(PoisonError::into_inner).finish(kind);
    Ok(Entry {
        source: source.clone(),
        len,
        hash: hash.finish(kind),
        content_sha256: (kind == HashKind::Blake3).then(|| Sha256(hash.finish(HashKind::Sha256).bytes())),
        blocks: None,
        stored: Stored { path: path.clone(), len: reading.len, hash: stored_hash, locked_until_ms: None },
        lived_ms: Default::default(),
        uses: Vec::new(),
        proof: None,
    })
}

/// A large content needs both hashes. The stored bytes need one, but only the end of a compressed file shows the length
/// of its content, and so which.
struct BothHashers {
    sha256: Hasher,
    blake3: Hasher,
}

impl BothHashers {
    fn new() -> Self {
        Self { sha256: Hash::Sha256.hasher(), blake3: Hash::Blake3.hasher() }
    }

    fn update(&mut self, bytes: &[u8]) {
        self.sha256.update(bytes);
        self.blake3.update(bytes);
    }

    fn finish(&self, kind: HashKind) -> FileHash {
        let hasher = match kind {
            HashKind::Sha256 => &self.sha256,
            HashKind::Blake3 => &self.blake3,
        };
        FileHash::new(kind, hasher.clone().finish().hash)
    }
}

fn needs_a_key(damaged: &[(StoredPath, String)]) -> Error {
    let (path, what) = &damaged[0];
    unusable_index(format!(
        "index file {path} is damaged: {what}; the objects that it listed are encrypted and can only be checked with a \
         private key"
    ))
    .advise(offer_keys())
}

fn offer_keys() -> Advice {
    advice!("run `{}` with each private key of the archive", command!("verify --repair --identity FILE"))
}
