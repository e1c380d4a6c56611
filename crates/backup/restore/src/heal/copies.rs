//! Finds the archived content that the live metadata means by a name.
//!
//! Most names are written once. Merged statistics, manifests and, after a restore, index files can be written again.
//! For those, a content counts only if the archive has a revision that references it, and at which the keys that
//! identify the file had the values that they have now.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use eyrie_archive::cut_files::is_cut_in_archive;
use eyrie_archive::damage::is_damage;
use eyrie_archive::key_space::KeySpace;
use eyrie_archive::{ErrorKind, Result};
use eyrie_catalog::{Entry, PointInTime, Revision, TimelineId};
use eyrie_milvus_formats::ids::SegmentPath;
use eyrie_milvus_formats::object::{is_written_again, may_change};
use eyrie_milvus_formats::rebuild::is_derived;
use eyrie_milvus_formats::{Key, ObjectClass, Roots, remedy};
use eyrie_source::etcd::Source;

use super::HealRequest;
use crate::limits::PROOF_POINTS_MAX;
use crate::live::{ArchivedFiles, Checked, DamagedCollection, DamagedFile, Fault};

/// For the path of each damaged file, its copy.
pub(super) type FoundCopies = BTreeMap<String, Result<Entry, NoCopy>>;

/// Why a file has no copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(super) enum NoCopy {
    #[error("no archive is configured, or no archive exists at the configured address")]
    NoArchive,
    #[error("it was never archived")]
    NotArchived,
    #[error("the archive's copy is incomplete, or has the wrong size")]
    OtherSize,
    #[error("the archive's copy is damaged")]
    Damaged,
    #[error("the archive has a file with this name, but no revision confirms that the content is the same")]
    Unproven,
}

/// What a search for copies reads.
pub(super) struct CopyFinder<'a> {
    pub(super) source: &'a Source,
    pub(super) archived: Option<&'a ArchivedFiles>,
    pub(super) checked: &'a Checked,
}

/// A file whose name may have had several contents.
struct Ambiguous<'a> {
    file: &'a DamagedFile,
    candidates: Vec<Entry>,
    /// The live keys that identify it.
    keys: Vec<&'a Bytes>,
    /// The last revision that changed one of them.
    since: Revision,
}

impl<'a> CopyFinder<'a> {
    /// Decides for every file. A copy is read completely only if the request would otherwise lose its segment or index.
    pub(super) async fn find(&self, damaged: &'a [DamagedCollection], request: &HealRequest) -> Result<FoundCopies> {
        let files = || damaged.iter().flat_map(DamagedCollection::files);
        let Some(archived) = self.archived else {
            return Ok(files().map(|file| (file.path.clone(), Err(NoCopy::NoArchive))).collect());
        };

        let (mut found, ambiguous) = self.sort(archived, damaged);
        found.extend(self.prove(archived, ambiguous).await?);

        let mut has_tried_key = false;
        for file in files() {
            let Some(Ok(entry)) = found.get(&file.path) else { continue };
            if archived.catalog.is_damaged(&entry.stored.path) {
                found.insert(file.path.clone(), Err(NoCopy::Damaged));
            } else if may_be_cut(archived, file, entry) && is_cut_in_archive(&archived.hold().await, entry).await? {
                found.insert(file.path.clone(), Err(NoCopy::OtherSize));
            } else if !has_tried_key || request.may_change_key_of(file) {
                // the first one shows before any change whether the private key fits
                match archived.hold().await.check_object(entry, true).await {
                    Ok(()) => has_tried_key = true,
                    Err(error) if is_damage(&error) => drop(found.insert(file.path.clone(), Err(NoCopy::Damaged))),
                    Err(error) => return Err(error),
                }
            }
        }
        Ok(found)
    }

    /// Separates the files that need a proof from those that the index alone decides.
    fn sort(&self, archived: &'a ArchivedFiles, damaged: &'a [DamagedCollection]) -> (FoundCopies, Vec<Ambiguous<'a>>) {
        let mut found = FoundCopies::new();
        let mut ambiguous = Vec::new();
        for instance in &self.checked.instances {
            let roots = &instance.layout.roots;
            let of_instance = damaged.iter().filter(|collection| collection.root == roots.root);
            let mut keys = None;
            for file in of_instance.flat_map(DamagedCollection::files) {
                let versions = archived.versions(&file.path);
                let candidates = archived.candidates(file);
                let is_unique = !is_written_again(&file.path) && file.class != ObjectClass::IndexFile;
                let copy = match (&versions[..], &candidates[..]) {
                    ([], _) => Err(NoCopy::NotArchived),
                    (_, []) => Err(NoCopy::OtherSize),
                    ([_], [only]) if is_unique && only.version().is_none() => Ok(only.clone()),
                    _ => {
                        let keys = keys.get_or_insert_with(|| keys_by_segment(&self.checked.keys, roots));
                        let own = keys.get(&file.object.segment).into_iter().flatten();
                        let keys = own.filter(|(key, _)| remedy::identifies(key, file)).map(|(_, raw)| *raw).collect();
                        ambiguous.push(Ambiguous { file, candidates, keys, since: Revision(0) });
                        Err(NoCopy::Unproven)
                    }
                };
                found.insert(file.path.clone(), copy);
            }
        }
        (found, ambiguous)
    }

    /// The files whose content some archived revision proves.
    async fn prove(&self, archived: &ArchivedFiles, mut open: Vec<Ambiguous<'a>>) -> Result<FoundCopies> {
        let mut proven = FoundCopies::new();
        if open.is_empty() {
            return Ok(proven);
        }
        self.set_last_changes(&mut open).await?;

        let mut points_read = 0;
        for (timeline, revision) in points_to_try(archived, &open) {
            if points_read == PROOF_POINTS_MAX || open.iter().all(|one| one.used_at(timeline, revision).is_none()) {
                continue;
            }
            let Some(then) = keys_at(archived, timeline, revision).await? else { continue };
            points_read += 1;

            open.retain(|one| {
                let is_same = |key: &&Bytes| then.pairs.get(*key) == self.checked.keys.pairs.get(*key);
                let entry = if one.keys.iter().all(is_same) { one.used_at(timeline, revision) } else { None };
                entry.map(|entry| proven.insert(one.file.path.clone(), Ok(entry.clone()))).is_none()
            });
        }
        Ok(proven)
    }

    async fn set_last_changes(&self, open: &mut [Ambiguous<'a>]) -> Result<()> {
        let mut changed: BTreeMap<Bytes, i64> =
            open.iter().flat_map(|one| &one.keys).map(|key| ((*key).clone(), 0)).collect();
        let visit = |kv: eyrie_api::mvccpb::KeyValue| {
            changed.entry(kv.key).and_modify(|revision| *revision = kv.mod_revision);
        };
        self.source.pairs_now(b"", visit).await?;
        for one in open {
            one.since = Revision(one.keys.iter().map(|key| changed[*key]).max().unwrap_or_default());
        }
        Ok(())
    }
}

impl Ambiguous<'_> {
    /// The content that an archived revision references, if that revision can prove anything.
    fn used_at(&self, timeline: TimelineId, revision: Revision) -> Option<&Entry> {
        // such a file can be replaced together with a key that gets the same value again
        if self.keys.is_empty() || may_change(&self.file.path) && revision < self.since {
            return None;
        }
        let is_used = |entry: &&Entry| entry.is_used_at(timeline, revision);
        self.candidates.iter().rfind(is_used)
    }
}

impl HealRequest {
    /// Whether the request changes the metadata if this file has no copy.
    fn may_change_key_of(&self, file: &DamagedFile) -> bool {
        file.object.segment.is_some_and(|path| self.give_up_segments.contains(&path.segment.0))
            || self.rebuild_indexes && is_derived(&file.path)
            || self.forget_statistics && file.class == ObjectClass::StatsLog
    }
}

/// Whether the backup may have copied a file when that was short or zeroed already.
fn may_be_cut(archived: &ArchivedFiles, file: &DamagedFile, entry: &Entry) -> bool {
    file.fault == Fault::OtherContent
        || Some(entry.len) < file.expected_bytes
        || !archived.suspects.is_trusted(entry, file.object.size)
}

/// The newest revision with objects of each timeline, then those at which the keys were written; later timelines first.
fn points_to_try(archived: &ArchivedFiles, open: &[Ambiguous<'_>]) -> Vec<(TimelineId, Revision)> {
    let written: BTreeSet<Revision> = open.iter().map(|one| one.since).collect();
    let mut points = Vec::new();
    for line in archived.catalog.timelines().rev() {
        let Some(newest) = line.mirrored_to.min(line.newest_revision()) else { continue };
        let earlier = written.range(..newest).rev().copied();
        points.extend(std::iter::once(newest).chain(earlier).map(|revision| (line.id, revision)));
    }
    points
}

/// `None` if the revision has expired, or its files are damaged.
async fn keys_at(archived: &ArchivedFiles, timeline: TimelineId, revision: Revision) -> Result<Option<KeySpace>> {
    let point = match archived
        .archive
        .choose_metadata(&archived.catalog, PointInTime::Revision(revision), Some(timeline))
        .await
    {
        Err(error) if error.kind == ErrorKind::NotRestorable => return Ok(None),
        point => point?,
    };
    match point.hold().await.keys().await {
        Err(error) if is_damage(&error) => Ok(None),
        keys => keys.map(Some),
    }
}

/// The keys that may identify a file, by their segment.
fn keys_by_segment<'k>(keys: &'k KeySpace, roots: &Roots) -> BTreeMap<Option<SegmentPath>, Vec<(Key, &'k Bytes)>> {
    let mut grouped: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for raw in keys.pairs.keys() {
        let Ok(key) = Key::parse(roots, raw) else { continue };
        let segment = match key {
            Key::Segment(path) | Key::Logs(_, path, _) | Key::SegmentIndex(path, _) => Some(path),
            _ => None,
        };
        grouped.entry(segment).or_default().push((key, raw));
    }
    grouped
}
