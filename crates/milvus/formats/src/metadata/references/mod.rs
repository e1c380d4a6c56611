//! Tracks which objects the metadata references, at one revision or updated with each event.
//!
//! ```text
//! segment key ──────── state: growing, flushed, …, dropped ──┐
//! log keys ─────────── log IDs ─▶ insert, delta, stats, bm25 ├─▶ object, size, need
//! segment-index keys ─ files of the build                    │
//! field-index keys ─── index in use or deleted ──────────────┤
//! documents ────────── listed files ─────────────────────────┘
//! ```
//! A document is an object that lists other objects (3.0). The caller reads it and passes its contents to
//! [`References::read_document`].
//!
//! Each key references objects independently. The [`LossImpact`] of an object depends on other keys and is computed on
//! demand. Therefore the cost of an event depends only on its own value, and applying a history of events in any order
//! gives the same result as loading the final state.

mod documents;
pub(crate) mod named;
mod need;
mod referrer;
mod replaced;
mod values;

use std::collections::{BTreeMap, BTreeSet};

use eyrie_paged::PagedMap;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use self::documents::Documents;
use self::referrer::Referrer;
pub use self::replaced::DroppedInUse;
use self::replaced::Lineage;
pub(crate) use self::values::STORAGE_VERSIONS;
use crate::data::documents::Holds;
use crate::data::object::{ObjectClass, ObjectName, ObjectRoot};
use crate::ids::{BuildId, CollectionId, IndexId, SegmentPath};
use crate::known::UnknownField;
use crate::limits::KEYS_PER_PAGE;
use crate::metadata::doubt::find_unknown_field;
use crate::metadata::key::{Key, UnknownKey};
use crate::metadata::layout::{is_known, version_in};
use crate::metadata::rebuild::is_derived;
use crate::metadata::roots::Roots;
use crate::metadata::value::{BadValue, SegmentState};
use crate::release::Release;

/// The objects that the metadata of one deployment currently references.
#[derive(Clone, Debug, PartialEq)]
pub struct References {
    roots: Roots,
    objects_at: ObjectRoot,
    /// The objects referenced by each key and document.
    named: PagedMap<Referrer, Vec<(ObjectName, Option<u64>)>>,
    /// The referenced objects, with one entry per referencing key or document.
    objects: PagedMap<ObjectName, Vec<Reference>>,
    segments: PagedMap<SegmentPath, SegmentState>,
    /// Whether each index is live, and not deleted.
    indexes: BTreeMap<(CollectionId, IndexId), bool>,
    /// Like `indexes`, for each build, with its index.
    builds: PagedMap<(SegmentPath, BuildId), (IndexId, bool)>,
    lineage: Lineage,
    documents: Documents,
    /// Segments whose files are listed by a manifest, so that their log IDs do not name objects.
    manifests: BTreeMap<SegmentPath, InFolder>,
    /// The segments and builds retained by each complete snapshot; empty until the snapshot's files are read.
    snapshots: BTreeMap<(CollectionId, i64), Holds>,
    /// The segments with JSON indexes, by format. Once a newer format exists, Milvus rebuilds indexes of older ones.
    json_formats: BTreeSet<(i64, SegmentPath)>,
    /// The newest JSON index format of each segment.
    json_format_of: BTreeMap<SegmentPath, i64>,
    unparsed_keys: BTreeMap<Vec<u8>, UnparsedKey>,
    /// Unsupported releases, by the key that contains the version.
    unknown_releases: BTreeMap<Key, String>,
    last_started: Option<String>,
}

/// A referenced object.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct ObjectRef {
    #[serde(skip)]
    pub name: ObjectName,
    /// The path relative to the bucket; for a folder, with a trailing slash.
    pub path: String,
    pub class: ObjectClass,
    /// The collection, if known from the metadata.
    pub collection: Option<CollectionId>,
    /// The segment, if known from the metadata.
    pub segment: Option<SegmentPath>,
    /// The size in bytes that the metadata states. It is a hint: a file of another size may be intact.
    pub size: Option<u64>,
    /// The consequence of losing it.
    pub need: LossImpact,
}

/// The consequence of losing an object, most severe first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum LossImpact {
    /// Contains rows or data without which the collection cannot be loaded.
    Required,
    /// Belongs to a dropped segment, whose objects Milvus may have started to delete. If objects are missing, the
    /// segment's keys must be removed too, because Milvus can still load a dropped segment in place of the one it was
    /// compacted into.
    DroppedSegment,
    /// Belongs to a deleted index, whose files may already be garbage collected.
    DeletedIndex,
    /// Belongs to a segment without a key, which Milvus ignores.
    NoSegment,
    /// Milvus rebuilds it if it is missing.
    Rebuilt,
}

/// Changes to the references caused by one event.
///
/// The `need` of an added object is as of this event, since its own key may be written before or after its segment's
/// key. If the object becomes required later, a later event reports it in `needed`, and the end of that in `unneeded`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Change {
    /// Objects that were not referenced before.
    pub added: Vec<ObjectRef>,
    /// Objects that are no longer referenced.
    pub removed: Vec<ObjectName>,
    /// Objects that were referenced before and became required by this event.
    pub needed: Vec<ObjectRef>,
    /// Objects of a segment or index that this event has dropped; they may no longer be required.
    pub unneeded: Vec<ObjectName>,
    /// Objects that are still referenced by a rewritten key; their content may have changed.
    pub again: Vec<ObjectRef>,
}

/// A key, value or document that cannot be parsed. Until it is resolved, the references may be incomplete.
#[derive(Clone, Debug, Error, PartialEq, Eq, Serialize)]
pub enum UnparsedKey {
    /// A key of an unknown class.
    #[error(transparent)]
    Key(#[from] UnknownKey),
    /// A value that does not match its key's class.
    #[error(transparent)]
    Value(#[from] BadValue),
    /// A value with the path of an object that cannot be archived: it is invalid, or outside of Milvus's folder.
    #[error(transparent)]
    Path(BadValue),
    /// A value with a field that may name objects.
    #[error("the value of `{key}` has the unknown {field}")]
    Field {
        /// The key without its prefix.
        key: String,
        field: UnknownField,
    },
    /// A document that is not valid.
    #[error("{path} cannot be read: {what}. It lists the objects of a segment or snapshot")]
    Document {
        /// The path relative to the bucket.
        path: String,
        /// The reason.
        what: String,
    },
}

/// Contents of the folder of a segment with a manifest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum InFolder {
    /// Only rows; deletes and statistics are separate objects (optional in 2.6).
    Rows,
    /// All files.
    All,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Reference {
    size: Option<u64>,
    segment: Option<SegmentPath>,
}

impl ObjectRef {
    /// Whether a point in time is incomplete without the object: it is required, and Milvus cannot compute it again.
    #[must_use]
    pub fn is_irreplaceable(&self) -> bool {
        self.need == LossImpact::Required && !is_derived(&self.path)
    }
}

impl References {
    /// Creates an empty set of references.
    pub fn new(roots: Roots, objects_at: ObjectRoot) -> References {
        References {
            roots,
            objects_at,
            named: PagedMap::with_page_len(KEYS_PER_PAGE),
            objects: PagedMap::new(),
            segments: PagedMap::new(),
            indexes: BTreeMap::new(),
            builds: PagedMap::new(),
            lineage: Lineage::default(),
            documents: Documents::default(),
            manifests: BTreeMap::new(),
            snapshots: BTreeMap::new(),
            json_formats: BTreeSet::new(),
            json_format_of: BTreeMap::new(),
            unparsed_keys: BTreeMap::new(),
            unknown_releases: BTreeMap::new(),
            last_started: None,
        }
    }

    /// Collects the references of a complete key space at one revision. Keys of other programs are ignored.
    pub fn of(
        roots: Roots,
        objects_at: ObjectRoot,
        pairs: impl IntoIterator<Item = (impl AsRef<[u8]>, impl AsRef<[u8]>)>,
    ) -> References {
        let mut references = References::new(roots, objects_at);
        for (key, value) in pairs {
            references.put(key.as_ref(), value.as_ref());
        }
        references
    }

    /// Applies a new value of a key.
    ///
    /// A value that cannot be parsed references nothing and is reported by [`References::unparsed_keys`] until the key
    /// changes.
    pub fn put(&mut self, raw: &[u8], value: &[u8]) -> Change {
        let key = match Key::parse(&self.roots, raw) {
            Ok(key) => key,
            Err(unknown) => {
                if self.roots.may_own(raw) {
                    self.unparsed_keys.insert(raw.to_vec(), unknown.into());
                }
                return Change::default();
            }
        };

        match version_in(&key, value).filter(|version| !is_known(version)) {
            Some(version) => drop(self.unknown_releases.insert(key.clone(), version)),
            None => drop(self.unknown_releases.remove(&key)),
        }
        if key == Key::Release {
            self.last_started = version_in(&key, value);
        }
        let before = self.is_in_use(&key);
        let json = self.newest_json();
        let had_manifest = self.has_manifest(&key);
        let named = match self.read(&key, value) {
            Ok(named) => {
                self.note_unknown_field(raw, &key, value);
                named
            }
            Err(unparsed) => {
                self.forget(&key);
                self.unparsed_keys.insert(raw.to_vec(), unparsed);
                Vec::new()
            }
        };
        let came_to_use = had_manifest != self.has_manifest(&key) || !before && self.is_in_use(&key);
        let same = self.rewritten_by(&key, &named);
        self.pass_on_documents(&key, &named);
        let mut change = self.exchange(Referrer::of(&key), named);
        if came_to_use {
            let old = self.depend_on(&key).into_iter().filter(|name| !change.added.iter().any(|new| new.name == *name));
            let old = old.filter_map(|name| self.get(&name)).filter(|object| object.need == LossImpact::Required);
            change.needed = old.collect();
        }
        self.need_older_json(json, &mut change);
        if before && !self.is_in_use(&key) {
            change.unneeded = self.depend_on(&key);
        }
        change.again = same.iter().filter_map(|name| self.get(name)).collect();
        change
    }

    /// An unknown field beside the known files of a segment, an index or a snapshot may name further files.
    fn note_unknown_field(&mut self, raw: &[u8], key: &Key, value: &[u8]) {
        match values::names_objects(key).then(|| find_unknown_field(key, value)).flatten() {
            Some(field) => self.unparsed_keys.insert(raw.to_vec(), UnparsedKey::Field { key: key.to_string(), field }),
            None => self.unparsed_keys.remove(raw),
        };
    }

    /// Applies the deletion of a key.
    pub fn delete(&mut self, raw: &[u8]) -> Change {
        self.unparsed_keys.remove(raw);
        let Ok(key) = Key::parse(&self.roots, raw) else { return Change::default() };
        let json = self.newest_json();
        self.unknown_releases.remove(&key);
        if key == Key::Release {
            self.last_started = None;
        }
        let unneeded = if self.is_in_use(&key) { self.depend_on(&key) } else { Vec::new() };
        self.forget(&key);
        let mut change = Change { unneeded, ..self.exchange(Referrer::of(&key), Vec::new()) };
        self.need_older_json(json, &mut change);
        change
    }

    /// All referenced objects, ordered by name.
    pub fn iter(&self) -> impl Iterator<Item = ObjectRef> + '_ {
        self.objects.iter().map(|(name, namings)| self.describe(&name, &namings))
    }

    /// Like `iter`, but from this name on.
    pub fn iter_from(&self, first: &ObjectName) -> impl Iterator<Item = ObjectRef> + use<'_> {
        self.objects.iter_from(first).map(|(name, namings)| self.describe(&name, &namings))
    }

    /// The number of irreplaceable objects, and a sample of at most `max` of them, spread over the metadata. The sample
    /// prefers objects whose paths depend on the configured root.
    pub fn sample(&self, max: usize) -> (u64, Vec<ObjectRef>) {
        let required = || self.objects.iter().filter(|(name, namings)| self.describe(name, namings).is_irreplaceable());
        let count = |(all, placed), (name, _): (ObjectName, _)| (all + 1, placed + usize::from(!name.is_as_written()));
        let (all, placed): (usize, usize) = required().fold((0, 0), count);
        let (of, written) = if placed > 0 { (placed, false) } else { (all, true) };
        let sample = required().filter(|(name, _)| name.is_as_written() == written);
        let sample =
            sample.step_by(of.div_ceil(max.max(1)).max(1)).map(|(name, namings)| self.describe(&name, &namings));
        (all as u64, sample.collect())
    }

    /// A referenced object, or `None` if nothing references it.
    pub fn get(&self, name: &ObjectName) -> Option<ObjectRef> {
        self.objects.read(name, |namings| self.describe(name, namings))
    }

    /// The current consequence of losing an object, or `None` if nothing references it.
    pub fn need(&self, name: &ObjectName) -> Option<LossImpact> {
        self.objects.read(name, |namings| self.need_of(name, namings))
    }

    /// Number of referenced objects.
    pub fn len(&self) -> usize {
        self.objects.len()
    }

    /// Whether there are no references.
    pub fn is_empty(&self) -> bool {
        self.objects.is_empty()
    }

    /// Keys, values and documents that cannot be parsed. The references are complete if there are none and no document
    /// is unread.
    pub fn unparsed_keys(&self) -> impl Iterator<Item = &UnparsedKey> {
        self.unparsed_keys.values().chain(self.documents.unparsed_keys.values())
    }

    /// A value that names an object which no listing of the root path can archive.
    pub fn unreachable(&self) -> Option<&UnparsedKey> {
        self.unparsed_keys.values().find(|unparsed| matches!(unparsed, UnparsedKey::Path(_)))
    }

    /// An unsupported release whose keys can be parsed, but may have another meaning.
    pub fn unknown_release(&self) -> Option<&str> {
        self.unknown_releases.values().next().map(String::as_str)
    }

    /// The version of the release that has last started, if it is recorded.
    pub fn last_started(&self) -> Option<&str> {
        self.last_started.as_deref()
    }

    /// Whether this Milvus may read an object in another folder below its root than the name says. Releases before 3.0
    /// do not. Nor does 3.0.0 in a bucket; with local storage, it has [a subfolder](crate::local_storage).
    pub fn may_use_other_folders(&self) -> bool {
        let may_differ = |version: &str| match version {
            "3.0.0" => self.objects_at.is_folder(),
            _ => version.parse::<Release>().is_ok_and(|release| release >= Release::V3_0),
        };
        self.unknown_release().is_some() || self.last_started().is_some_and(may_differ)
    }

    /// Why Milvus may need more objects than these; `None` if everything is understood.
    pub fn doubt(&self) -> Option<String> {
        let of_release = || self.unknown_release().map(|release| format!("the release {release} of Milvus"));
        self.unparsed_keys().next().map(ToString::to_string).or_else(of_release)
    }

    /// Whether a write of this key may make Milvus need further objects, if not everything is understood.
    pub fn may_name_objects(&self, raw: &[u8]) -> bool {
        match Key::parse(&self.roots, raw) {
            Ok(Key::Clock(_) | Key::DataCoordIds | Key::ChannelCheckpoint(_) | Key::Wal(..) | Key::Woodpecker(_)) => {
                false
            }
            _ => self.roots.may_own(raw),
        }
    }

    /// The etcd prefixes.
    pub fn roots(&self) -> &Roots {
        &self.roots
    }

    /// The location of the objects.
    pub fn objects_at(&self) -> &ObjectRoot {
        &self.objects_at
    }

    /// The objects that a key references before and after it is written again, and whose content may have changed.
    fn rewritten_by(&self, key: &Key, named: &[(ObjectName, Option<u64>)]) -> Vec<ObjectName> {
        let Some(before) = self.named.get(&Referrer::of(key)) else { return Vec::new() };
        let is_rewritten = |(name, size): &&(ObjectName, Option<u64>)| {
            let old = before.binary_search_by(|(old, _)| old.cmp(name)).map(|at| before[at].1);
            old.is_ok_and(|old| name.may_be_replaced() || name.is_fixed() || old != *size)
        };
        named.iter().filter(is_rewritten).map(|(name, _)| name.clone()).collect()
    }

    fn has_manifest(&self, key: &Key) -> bool {
        matches!(key, Key::Segment(path) if self.manifests.contains_key(path))
    }

    /// Replaces the references of a key or document.
    fn exchange(&mut self, referrer: Referrer, mut now: Vec<(ObjectName, Option<u64>)>) -> Change {
        now.sort();
        now.dedup_by(|a, b| a.0 == b.0);
        let before = self.named.remove(&referrer).unwrap_or_default();
        let segment = referrer.segment();
        let mut gone = Vec::new();
        for (name, size) in &before {
            if self.take_away(name, &Reference { size: *size, segment }) {
                gone.push(name.clone());
            }
        }
        let mut new = Vec::new();
        for (name, size) in &now {
            if self.add(name, Reference { size: *size, segment }) {
                new.push(name.clone());
            }
        }
        // An object removed and added again by the same event did not change. Both lists are sorted, like the
        // references of a key.
        let mut removed: Vec<ObjectName> =
            gone.iter().filter(|name| new.binary_search(name).is_err()).cloned().collect();
        new.retain(|name| gone.binary_search(name).is_err());
        if !now.is_empty() {
            self.named.insert(referrer, now);
        }
        let mut added = Vec::with_capacity(new.len());
        added.extend(new.iter().filter_map(|name| self.get(name)));
        self.documents.came(new.iter().filter(|name| name.is_document()));
        for document in removed.iter().filter(|name| name.is_document()).cloned().collect::<Vec<_>>() {
            self.documents.went(&document);
            removed.extend(self.exchange(Referrer::Document(document), Vec::new()).removed);
        }
        Change { added, removed, ..Change::default() }
    }

    /// Adds a reference and returns whether it is the first one to this object.
    fn add(&mut self, name: &ObjectName, naming: Reference) -> bool {
        let Some(namings) = self.objects.get_mut(name) else {
            self.objects.insert(name.clone(), vec![naming]);
            return true;
        };
        let at = namings.partition_point(|other| *other < naming);
        namings.insert(at, naming);
        false
    }

    /// Removes a reference and returns whether it was the last one to this object.
    fn take_away(&mut self, name: &ObjectName, naming: &Reference) -> bool {
        let Some(namings) = self.objects.get_mut(name) else { return false };
        if let Ok(at) = namings.binary_search(naming) {
            namings.remove(at);
        }
        let last = namings.is_empty();
        if last {
            self.objects.remove(name);
        }
        last
    }
}
