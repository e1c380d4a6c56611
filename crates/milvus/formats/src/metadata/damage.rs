//! Finds the files that a Milvus needs and its bucket lacks, and says what follows for each collection.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::Serialize;

use crate::data::object::{ObjectClass, ObjectName};
use crate::ids::{CollectionId, LogId, SegmentId, SegmentPath};
use crate::limits::SEGMENTS_NAMED_MAX;
use crate::metadata::instance::Instance;
use crate::metadata::key::LogKind;
use crate::metadata::layout::Generation;
use crate::metadata::rebuild::is_packed_index;
use crate::metadata::references::ObjectRef;
use crate::metadata::remedy::{self, Remedy};
use crate::metadata::value::{SegmentLevel, SegmentState};

/// The sizes in bytes of the objects in a bucket, by path.
pub type Sizes = eyrie_paged::PagedMap<String, u64>;

/// A collection with damaged files.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct DamagedCollection {
    /// Milvus's `etcd.rootPath`.
    pub root: String,
    /// `None` for files of no collection: Milvus's snapshots and file resources.
    pub id: Option<CollectionId>,
    /// The name with the database.
    pub name: String,
    /// Whether the collection is loaded. It then serves queries from memory until it is loaded again.
    pub loaded: bool,
    /// Whether the damage keeps Milvus from loading it.
    pub cannot_load: bool,
    /// The segments with damaged files.
    pub segments: Vec<DamagedSegment>,
}

/// A segment with damaged files.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct DamagedSegment {
    /// `None` for files of no segment.
    pub id: Option<SegmentId>,
    /// The segment with its collection and partition; `None` also if the segment is dropped, and kept for a snapshot.
    #[serde(skip)]
    pub live: Option<SegmentPath>,
    /// The segment's rows in the bucket, including deleted ones.
    pub rows: i64,
    /// The deletes that it holds for rows of other segments.
    pub deletes_of_others: i64,
    /// Whether further rows of it may be in the message queue.
    pub growing: bool,
    pub files: Vec<DamagedFile>,
}

/// A needed file that can't be used.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct DamagedFile {
    /// The path in the bucket.
    pub path: String,
    /// The file's kind.
    pub class: ObjectClass,
    /// What is wrong.
    pub fault: Fault,
    /// The right size, if it is known.
    pub expected_bytes: Option<u64>,
    /// The size in the bucket; `None` if it is missing.
    pub found_bytes: Option<u64>,
    /// Whether the archive lists a copy; `None` if no archive was read.
    pub archived: Option<bool>,
    /// The reference.
    #[serde(skip)]
    pub object: ObjectRef,
    /// The snapshots that need it, each as `NAME of COLLECTION`; empty if a live segment does, too. Set by
    /// [`Instance::group_damage`].
    #[serde(skip)]
    pub snapshots: Vec<String>,
    /// The file has the statistics of one flush, and the segment also has merged ones, which Milvus reads instead.
    #[serde(skip)]
    pub(crate) is_superseded: bool,
}

/// What is wrong with a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Fault {
    /// The file does not exist.
    Missing,
    /// The file is too short, or too long.
    WrongSize,
    /// The file's hash differs from the archived one.
    OtherContent,
}

impl Instance {
    /// The needed files that are missing or have an unexpected size. `archived_bytes` gives the size that a file once had.
    /// A size is only a reason to examine the file's format.
    pub fn find_damage(&self, present: &Sizes, archived_bytes: &dyn Fn(&str) -> Option<u64>) -> Vec<DamagedFile> {
        let damage = |object: ObjectRef| {
            let Some(found) = present.get(&object.path) else {
                return (!self.may_be_elsewhere(&object)).then(|| self.damaged_file(object, Fault::Missing, None));
            };
            // The archive's copy may be the short one, so a longer file is no damage.
            let archived = archived_bytes(&object.path);
            let least = archived.max(self.least_bytes(&object)).filter(|least| *least > 0);
            let is_wrong = match (object.size, least) {
                (Some(size), _) => found != size && Some(found) != archived,
                (None, Some(least)) => found < least,
                (None, None) => found == 0 && has_header(&object.name),
            };
            let expected_bytes = least.or(object.size);
            is_wrong.then(|| DamagedFile { expected_bytes, ..self.damaged_file(object, Fault::WrongSize, Some(found)) })
        };
        self.needed().filter_map(damage).collect()
    }

    /// Whether Milvus may keep this file below its working directory, where no check can see it.
    #[must_use]
    pub fn may_be_elsewhere(&self, object: &ObjectRef) -> bool {
        let is_local = self.references.objects_at().is_folder();
        is_local && self.layout.generation < Generation::V3_0 && is_packed_index(&object.path)
    }

    /// Whether [`Instance::find_damage`] would notice that this file is short.
    pub fn knows_size(&self, object: &ObjectRef) -> bool {
        object.size.or(self.least_bytes(object)).is_some()
    }

    /// Describes a file with this fault.
    pub fn damaged_file(&self, object: ObjectRef, fault: Fault, found_bytes: Option<u64>) -> DamagedFile {
        let is_superseded = match &object.name {
            ObjectName::Log(LogKind::Stats, segment, field, _) if !object.name.is_fixed() => {
                self.references.need(&ObjectName::Log(LogKind::Stats, *segment, *field, LogId(1))).is_some()
            }
            _ => false,
        };
        let path = object.path.clone();
        let class = object.class;
        let expected_bytes = object.size;
        DamagedFile {
            path,
            class,
            fault,
            expected_bytes,
            found_bytes,
            archived: None,
            object,
            snapshots: Vec::new(),
            is_superseded,
        }
    }

    /// Groups files by collection and segment.
    pub fn group_damage(&self, mut files: Vec<DamagedFile>) -> Vec<DamagedCollection> {
        self.name_snapshots(&mut files);
        let mut grouped: BTreeMap<Option<CollectionId>, BTreeMap<Option<SegmentPath>, Vec<_>>> = BTreeMap::new();
        for file in files {
            grouped.entry(file.object.collection).or_default().entry(file.object.segment).or_default().push(file);
        }

        let collections = grouped.into_iter().map(|(id, segments)| {
            let segments: Vec<_> =
                segments.into_iter().map(|(path, files)| self.damaged_segment(path, files)).collect();
            DamagedCollection {
                root: self.layout.roots.root.clone(),
                id,
                name: id.map_or_else(|| "Milvus".into(), |id| self.catalog.name_of(id)),
                loaded: id.and_then(|id| self.catalog.collections.get(&id)).is_some_and(|found| found.loaded),
                cannot_load: segments.iter().any(DamagedSegment::cannot_load),
                segments,
            }
        });
        collections.collect()
    }

    fn name_snapshots(&self, files: &mut [DamagedFile]) {
        let is_dropped = |path: SegmentPath| self.catalog.segments.state_of(&path) == Some(SegmentState::Dropped);
        let mut unowned: Vec<_> = files.iter_mut().filter(|file| file.object.segment.is_none_or(is_dropped)).collect();
        if unowned.is_empty() {
            return;
        }

        for (key, needs) in self.references.list_snapshot_needs() {
            let name = self.catalog.name_of_snapshot(&key);
            for file in &mut unowned {
                if needs(&file.object) && !file.snapshots.contains(&name) {
                    file.snapshots.push(name.clone());
                }
            }
        }
    }

    fn damaged_segment(&self, path: Option<SegmentPath>, files: Vec<DamagedFile>) -> DamagedSegment {
        let segment = path.and_then(|path| self.catalog.segments.get(&path));
        let segment = segment.as_ref().filter(|segment| segment.has_key && segment.state != SegmentState::Dropped);
        let only_deletes = segment.filter(|segment| segment.level == SegmentLevel::L0);
        DamagedSegment {
            id: path.map(|path| path.segment),
            live: segment.and(path),
            rows: segment.filter(|_| only_deletes.is_none()).map_or(0, |found| found.rows.max(found.logged_rows())),
            deletes_of_others: only_deletes.map_or(0, |segment| segment.deletes().max(1)),
            growing: segment.is_some_and(|found| found.state.is_open()),
            files,
        }
    }
}

impl DamagedSegment {
    fn cannot_load(&self) -> bool {
        let remedies = remedy::choose(self, &self.files.iter().collect::<Vec<_>>());
        self.live.is_some() && remedies.iter().any(|(remedy, _)| *remedy != Remedy::ForgetStatistics)
    }
}

impl DamagedCollection {
    /// The damaged files of all segments.
    pub fn files(&self) -> impl Iterator<Item = &DamagedFile> {
        self.segments.iter().flat_map(|segment| &segment.files)
    }

    fn describe_segments(&self) -> String {
        let ids: Vec<String> = self.segments.iter().filter_map(|segment| segment.id).map(|id| id.to_string()).collect();
        match ids.len() {
            0 => String::new(),
            1 => format!(" of segment {}", ids[0]),
            2..=SEGMENTS_NAMED_MAX => format!(" of the segments {}", ids.join(", ")),
            count => format!(" of {count} segments"),
        }
    }

    fn describe_copies(&self) -> String {
        let count = self.files().count();
        let archived = self.files().filter(|file| file.archived == Some(true)).count();
        let them = if count == 1 { "it" } else { "them" };
        match archived {
            _ if self.files().all(|file| file.archived.is_none()) => String::new(),
            0 => format!("; the archive does not have {them}"),
            _ if archived == count => format!("; the archive has {them}"),
            _ => format!("; the archive has {archived} of them"),
        }
    }
}

/// Formats one sentence without a full stop.
impl fmt::Display for DamagedCollection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let effect = match (self.cannot_load, self.id, describe_snapshots(self.files())) {
            (true, ..) => "cannot load".into(),
            (false, Some(_), Some(snapshots)) => format!("can load, but Milvus cannot restore {snapshots}"),
            (false, Some(_), None) => "can load, but is incomplete".into(),
            (false, None, Some(snapshots)) => format!("cannot restore {snapshots}"),
            (false, None, None) => "cannot use a snapshot or a file resource".into(),
        };
        let count = self.files().count();
        let (files, are) = if count == 1 { ("file", "is") } else { ("files", "are") };
        let fault = match self.files().filter(|file| file.fault == Fault::Missing).count() {
            0 => "damaged",
            missing if missing == count => "missing",
            _ => "missing or damaged",
        };
        let segments = self.describe_segments();
        let copies = self.describe_copies();
        write!(f, "{} {effect}: {count} {files}{segments} {are} {fault}{copies}", self.name)
    }
}

/// Formats the path, the kind and the fault.
impl fmt::Display for DamagedFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({}): ", self.path, describe_class(self.class))?;
        match (self.fault, self.found_bytes, self.expected_bytes) {
            (Fault::Missing, ..) => f.write_str("missing"),
            (Fault::WrongSize, Some(found), Some(expected)) if found != expected => {
                write!(f, "{found} bytes instead of {expected}")
            }
            (Fault::WrongSize, Some(found @ 1..), _) => write!(f, "truncated or filled with zeros ({found} bytes)"),
            (Fault::WrongSize, ..) => f.write_str("empty"),
            (Fault::OtherContent, ..) => f.write_str("differs from the archived content"),
        }
    }
}

/// The remedy for files without a copy, as a sentence without a full stop; `None` unless only snapshots need them.
pub fn advise_on_snapshots<'f>(files: impl Iterator<Item = &'f DamagedFile>) -> Option<String> {
    let snapshots = describe_snapshots(files)?;
    Some(format!("If no other copy exists, drop {snapshots} in Milvus (drop_snapshot); no collection loses a row"))
}

/// Names the snapshots that need these files; `None` if something else needs one of them.
fn describe_snapshots<'f>(files: impl Iterator<Item = &'f DamagedFile>) -> Option<String> {
    let mut names = BTreeSet::new();
    for file in files {
        if file.snapshots.is_empty() {
            return None;
        }
        names.extend(file.snapshots.iter().map(String::as_str));
    }

    let names: Vec<&str> = names.into_iter().collect();
    let noun = if names.len() == 1 { "snapshot" } else { "snapshots" };
    (!names.is_empty()).then(|| format!("the {noun} {}", names.join(", ")))
}

/// What files of a class contain.
pub fn describe_class(class: ObjectClass) -> &'static str {
    match class {
        ObjectClass::InsertLog => "rows",
        ObjectClass::DeltaLog => "deletes",
        ObjectClass::StatsLog => "statistics",
        ObjectClass::Bm25Log => "BM25 statistics",
        ObjectClass::IndexFile => "index",
        ObjectClass::TextIndex => "text index",
        ObjectClass::JsonStats => "JSON index",
        ObjectClass::Clustering => "clustering",
        ObjectClass::Document => "manifest",
        ObjectClass::Other => "other",
    }
}

/// Whether the format of such a file rules out that it is empty. Text indexes have empty lock files.
pub fn has_header(name: &ObjectName) -> bool {
    matches!(name.class(), ObjectClass::InsertLog | ObjectClass::DeltaLog | ObjectClass::Document)
        || matches!(name, ObjectName::Log(..) | ObjectName::IndexFile(..))
}
