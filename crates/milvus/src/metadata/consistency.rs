//! Checks metadata against the objects in the bucket: missing objects, wrong sizes, unreferenced objects, and
//! contradictions within the metadata.
//!
//! The result never permits a deletion: an unreferenced object may be an upload in progress, or needed by another
//! revision.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::Serialize;

use crate::data::object::{FOLDERS, ObjectClass, ObjectName, ObjectRoot};
use crate::ids::{BuildId, CollectionId, SegmentPath};
use crate::limits::FINDINGS_NAMED_MAX;
use crate::metadata::catalog::{Catalog, CollectionState};
use crate::metadata::key::LogKind;
use crate::metadata::rebuild::Rebuild;
use crate::metadata::references::{LossImpact, ObjectRef, References};
use crate::metadata::segment::Segment;
use crate::metadata::value::{SegmentLevel, SegmentState};

/// Result of the consistency check.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct ConsistencyCheck {
    /// Referenced objects that exist with the right size.
    pub whole: Sum,
    /// Referenced objects that do not exist.
    pub missing: Findings<Missing>,
    /// Objects whose size differs from the metadata.
    pub short: Findings<WrongLength>,
    /// Unreferenced objects in Milvus's folders: uploads in progress or leftovers. Not safe to delete.
    pub orphans: Findings<Orphan>,
    /// Contradictions within the metadata.
    pub doubts: Findings<Inconsistency>,
    /// Totals per collection.
    pub collections: BTreeMap<CollectionId, CollectionSum>,
    /// Keys to remove so that the metadata matches the objects; see [`Verdict::WholeIfStripped`].
    #[serde(skip)]
    pub strip: KeysToRemove,
}

/// Consequences for a restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    /// All referenced objects exist.
    Whole,
    /// All required objects exist. The missing ones belong to dropped segments or deleted indexes, whose keys must be
    /// removed from the metadata.
    WholeIfStripped,
    /// Required objects are missing; the affected collections cannot be loaded.
    Broken,
}

/// Keys to remove because their objects are missing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeysToRemove {
    /// Dropped segments, with their logs and indexes.
    pub segments: BTreeSet<SegmentPath>,
    /// Builds of deleted indexes.
    pub builds: BTreeSet<(SegmentPath, BuildId)>,
    /// Indexes and statistics in use, which Milvus must compute again.
    pub rebuilds: BTreeSet<Rebuild>,
}

/// Number and total size of objects.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Sum {
    /// Number of objects.
    pub objects: u64,
    /// Total size in bytes.
    pub bytes: u64,
}

/// Findings of one kind, with a limited list of examples.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Findings<T> {
    /// Total number.
    pub count: u64,
    /// The first findings.
    pub named: Vec<T>,
}

/// A referenced object that does not exist.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Missing {
    /// The object.
    #[serde(flatten)]
    pub object: ObjectRef,
    /// The name of its collection.
    pub collection_name: String,
}

/// An object whose size differs from the metadata.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct WrongLength {
    /// The object.
    #[serde(flatten)]
    pub object: ObjectRef,
    /// The actual size in bytes.
    pub found: u64,
}

/// An unreferenced object.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Orphan {
    /// The path in the bucket.
    pub path: String,
    /// The size in bytes.
    pub bytes: u64,
}

/// A contradiction within the metadata.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub enum Inconsistency {
    /// A collection is being created or dropped.
    Unfinished(String, CollectionState),
    /// A flushed segment has rows but no insert logs, so only half of a change was captured.
    RowsWithoutLogs(SegmentPath, i64),
    /// The logs of a segment's fields have different numbers of rows.
    FieldsDisagree(SegmentPath),
    /// The row count of a segment differs from its logs: rows of the segment, rows of the logs.
    RowsDisagree(SegmentPath, i64, i64),
}

/// Totals of one collection.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct CollectionSum {
    /// The name with the database.
    pub name: String,
    /// Number of segments in use.
    pub segments: u64,
    /// Number of rows, including deleted ones.
    pub rows: i64,
    /// Objects that exist with the right size.
    pub whole: Sum,
    /// Number of required objects that are missing or have the wrong size.
    pub broken: u64,
}

impl ConsistencyCheck {
    /// Checks the references against `present`, which maps the paths of existing objects to their sizes in bytes.
    pub fn check(references: &References, catalog: &Catalog, present: &BTreeMap<String, u64>) -> ConsistencyCheck {
        let mut found = ConsistencyCheck::default();
        for (path, segment) in catalog.segments.iter() {
            let sum = found.collection(catalog, path.collection);
            sum.rows += segment.visible_rows();
            sum.segments += u64::from(segment.is_live());
        }
        let mut named = Named::default();
        for object in references.iter() {
            found.look_up(object, catalog, present, &mut named);
        }
        found.look_for_orphans(references.objects_at(), present, &named);
        found.find_inconsistencies(catalog);
        found
    }

    /// The consequences for a restore.
    pub fn verdict(&self) -> Verdict {
        let broken = self.collections.values().any(|collection| collection.broken > 0);
        match (broken, self.missing.count + self.short.count) {
            (true, _) => Verdict::Broken,
            (false, 0) => Verdict::Whole,
            (false, _) => Verdict::WholeIfStripped,
        }
    }

    fn look_up(&mut self, object: ObjectRef, catalog: &Catalog, present: &BTreeMap<String, u64>, named: &mut Named) {
        let collection = object.collection.unwrap_or(CollectionId(0));
        let found = if object.name.is_folder() {
            let below = present.range(object.path.clone()..).take_while(|(path, _)| path.starts_with(&object.path));
            let sum = below.fold(Sum::default(), |sum, (_, bytes)| sum.and(1, *bytes));
            named.folders.push(object.path.clone());
            (sum.objects > 0).then_some(sum)
        } else {
            named.paths.insert(object.path.clone());
            present.get(&object.path).map(|bytes| Sum { objects: 1, bytes: *bytes })
        };
        let Some(sum) = found else { return self.note_missing(object, collection, catalog) };
        let wrong = object.size.is_some_and(|size| !object.name.is_folder() && size != sum.bytes);
        if wrong {
            self.note_unusable(&object, collection, catalog);
            self.short.push(WrongLength { object, found: sum.bytes });
        } else {
            let of_collection = self.collection(catalog, collection);
            of_collection.whole = of_collection.whole.and(sum.objects, sum.bytes);
            self.whole = self.whole.and(sum.objects, sum.bytes);
        }
    }

    fn note_missing(&mut self, object: ObjectRef, collection: CollectionId, catalog: &Catalog) {
        // Objects that Milvus rebuilds may be missing: the folder of an analysis is often empty.
        if object.need != LossImpact::Rebuilt {
            self.note_unusable(&object, collection, catalog);
            let collection_name = object.collection.map(|id| catalog.name_of(id)).unwrap_or_default();
            self.missing.push(Missing { object, collection_name });
        }
    }

    /// Records the consequences of an object that is missing or has the wrong size.
    fn note_unusable(&mut self, object: &ObjectRef, collection: CollectionId, catalog: &Catalog) {
        if !self.strip.add(object) {
            self.collection(catalog, collection).broken += 1;
        }
    }

    fn look_for_orphans(&mut self, root: &ObjectRoot, present: &BTreeMap<String, u64>, named: &Named) {
        for (path, bytes) in present {
            let folder = path.strip_prefix(&*root.prefix()).and_then(|below| below.split('/').next());
            let of_milvus = folder.is_some_and(|folder| FOLDERS.contains(&folder));
            if of_milvus && !named.paths.contains(path) && !named.folders.iter().any(|f| path.starts_with(f)) {
                self.orphans.push(Orphan { path: path.clone(), bytes: *bytes });
            }
        }
    }

    fn find_inconsistencies(&mut self, catalog: &Catalog) {
        for (id, collection) in &catalog.collections {
            if collection.state != CollectionState::Created {
                self.doubts.push(Inconsistency::Unfinished(catalog.name_of(*id), collection.state));
            }
        }
        for (path, segment) in catalog.segments.iter() {
            if let Some(doubt) = inconsistency_of(path, &segment) {
                self.doubts.push(doubt);
            }
        }
    }

    fn collection(&mut self, catalog: &Catalog, id: CollectionId) -> &mut CollectionSum {
        let named = || CollectionSum { name: catalog.name_of(id), ..CollectionSum::default() };
        self.collections.entry(id).or_insert_with(named)
    }
}

impl KeysToRemove {
    /// The keys whose objects do not exist. `exists` is not asked about objects without which rows are lost.
    #[must_use]
    pub fn of(references: &References, mut exists: impl FnMut(&ObjectRef) -> bool) -> KeysToRemove {
        let mut keys = KeysToRemove::default();
        for object in references.iter() {
            match object.need {
                LossImpact::Required => keys.rebuilds.extend(Rebuild::of(&object).filter(|_| !exists(&object))),
                LossImpact::Rebuilt => {}
                _ if exists(&object) => {}
                _ => drop(keys.add(&object)),
            }
        }
        keys
    }

    /// Adds the keys that reference an unusable object. Returns whether Milvus can do without them.
    fn add(&mut self, object: &ObjectRef) -> bool {
        match (object.need, object.segment, &object.name) {
            (LossImpact::DroppedSegment | LossImpact::NoSegment, Some(segment), _) => {
                self.segments.insert(segment);
            }
            (LossImpact::DeletedIndex, _, ObjectName::IndexFile(build, _)) => {
                self.builds.insert((build.segment, build.build));
            }
            _ => return false,
        }
        true
    }
}

#[derive(Default)]
struct Named {
    paths: BTreeSet<String>,
    folders: Vec<String>,
}

fn inconsistency_of(path: SegmentPath, segment: &Segment) -> Option<Inconsistency> {
    let has_files = segment.storage_version < 3 && segment.level != SegmentLevel::L0;
    if segment.state != SegmentState::Flushed || !has_files || segment.rows == 0 {
        return None;
    }
    let logs = segment.logs.get(&LogKind::Insert).filter(|fields| fields.values().any(|sum| sum.files > 0));
    let Some(logs) = logs else { return Some(Inconsistency::RowsWithoutLogs(path, segment.rows)) };
    let logged = segment.logged_rows();
    if logs.values().any(|sum| sum.entries != logged) {
        return Some(Inconsistency::FieldsDisagree(path));
    }
    (logged != segment.rows).then_some(Inconsistency::RowsDisagree(path, segment.rows, logged))
}

impl Sum {
    fn and(self, objects: u64, bytes: u64) -> Sum {
        Sum { objects: self.objects + objects, bytes: self.bytes.saturating_add(bytes) }
    }
}

impl<T> Findings<T> {
    pub(crate) fn push(&mut self, finding: T) {
        self.count += 1;
        if self.named.len() < FINDINGS_NAMED_MAX {
            self.named.push(finding);
        }
    }
}

impl<T> Default for Findings<T> {
    fn default() -> Findings<T> {
        Findings { count: 0, named: Vec::new() }
    }
}

impl fmt::Display for Inconsistency {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Inconsistency::Unfinished(name, CollectionState::Creating) => write!(f, "{name} was being created"),
            Inconsistency::Unfinished(name, _) => write!(f, "{name} was being dropped"),
            Inconsistency::RowsWithoutLogs(segment, rows) => {
                write!(f, "segment {segment} has {rows} rows, but no insert logs")
            }
            Inconsistency::FieldsDisagree(segment) => {
                write!(f, "segment {segment}: the binlogs of its fields have different row counts")
            }
            Inconsistency::RowsDisagree(segment, rows, logged) => {
                write!(f, "segment {segment} has {rows} rows, but its binlogs have {logged}")
            }
        }
    }
}

impl fmt::Display for Missing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ObjectRef { path, class, need, .. } = &self.object;
        let what = match class {
            ObjectClass::InsertLog => "rows",
            ObjectClass::DeltaLog => "deletes",
            ObjectClass::IndexFile => "an index file",
            _ => "statistics",
        };
        write!(f, "{path}: {what} of {}", self.collection_name)?;
        match need {
            LossImpact::Required => f.write_str(", required: the collection cannot be loaded without this object"),
            LossImpact::DroppedSegment => f.write_str(", of a dropped segment: the segment's keys are omitted"),
            LossImpact::DeletedIndex => f.write_str(", of a deleted index: the index's keys are omitted"),
            LossImpact::NoSegment => f.write_str(", of a segment that no longer exists"),
            LossImpact::Rebuilt => f.write_str(", rebuilt by Milvus"),
        }
    }
}
