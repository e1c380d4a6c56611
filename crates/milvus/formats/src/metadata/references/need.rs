//! The consequence of losing a referenced object, computed from the keys on which it depends.

use std::collections::BTreeSet;

use super::{Change, InFolder, LossImpact, ObjectRef, Reference, References, Referrer};
use crate::data::documents::Holds;
use crate::data::object::ObjectName;
use crate::ids::{BuildId, CollectionId, SegmentPath};
use crate::metadata::key::{Key, LogKind};
use crate::metadata::value::SegmentState;

impl References {
    /// The newest format among all JSON indexes.
    pub(super) fn newest_json(&self) -> Option<i64> {
        self.json_formats.last().map(|(format, _)| *format)
    }

    /// If the newest JSON indexes were removed, those of the previous format are required again.
    pub(super) fn need_older_json(&self, before: Option<i64>, change: &mut Change) {
        if self.newest_json() >= before {
            return;
        }
        let indexes = self.objects.iter().filter(|(name, _)| matches!(name, ObjectName::JsonStats(..)));
        let is_reported =
            |name: &ObjectName| change.added.iter().chain(&change.needed).any(|object| object.name == *name);
        let needed =
            indexes.filter(|(name, namings)| self.need_of(name, namings) == LossImpact::Required && !is_reported(name));
        let needed: Vec<ObjectRef> = needed.map(|(name, namings)| self.describe(&name, &namings)).collect();
        change.needed.extend(needed);
    }

    /// Whether the key is of a segment, index or build whose objects are required; false for other keys.
    pub(super) fn is_in_use(&self, key: &Key) -> bool {
        match key {
            Key::Segment(path) => {
                let state = self.segments.get(path);
                state.is_some_and(|state| state != SegmentState::Dropped || self.is_held(path))
            }
            Key::FieldIndex(collection, index) => self.indexes.get(&(*collection, *index)) == Some(&true),
            Key::SegmentIndex(path, build) => {
                let is_known = self.builds.contains_key(&(*path, *build));
                is_known && (self.is_build_held(*path, *build) || self.is_wanted(*path, *build))
            }
            _ => false,
        }
    }

    fn snapshots_of(&self, collection: CollectionId) -> impl Iterator<Item = &Holds> {
        self.snapshots.range((collection, i64::MIN)..=(collection, i64::MAX)).map(|(_, holds)| holds)
    }

    /// Whether a snapshot retains the segment, which is then required even if it was dropped.
    fn is_held(&self, segment: &SegmentPath) -> bool {
        self.snapshots_of(segment.collection).any(|holds| holds.segments.contains(&segment.segment))
    }

    fn is_build_held(&self, segment: SegmentPath, build: BuildId) -> bool {
        self.snapshots_of(segment.collection).any(|holds| holds.builds.contains(&build))
    }

    /// The objects whose need depends on the key of a segment or index.
    pub(super) fn depend_on(&self, key: &Key) -> Vec<ObjectName> {
        let keys: Vec<Key> = match key {
            Key::Segment(path) => {
                let referrers = self.named.iter_from(&Referrer::first_of(*path)).map(|(referrer, _)| referrer);
                let is_own = |referrer: &Referrer| matches!(referrer, Referrer::Segment(of, _) if of == path);
                return self.named_by(referrers.take_while(is_own));
            }
            Key::FieldIndex(collection, index) => {
                let first = SegmentPath { collection: *collection, ..SegmentPath::MIN };
                let builds = self.builds.iter_from(&(first, BuildId(i64::MIN)));
                let builds = builds.take_while(|((path, _), _)| path.collection == *collection);
                let of_index = builds.filter(|(_, (of, _))| of == index);
                of_index.map(|((path, build), _)| Key::SegmentIndex(path, build)).collect()
            }
            Key::SegmentIndex(..) => vec![key.clone()],
            _ => Vec::new(),
        };
        self.named_by(keys.iter().map(Referrer::of))
    }

    /// For each complete snapshot, its key and a test of whether it names an object, or retains the object's segment.
    pub(crate) fn list_snapshot_needs(&self) -> impl Iterator<Item = (Key, impl Fn(&ObjectRef) -> bool)> {
        self.snapshots.iter().map(move |((collection, id), holds)| {
            let key = Key::Snapshot(*collection, *id);
            let names: BTreeSet<ObjectName> = self.named_by(std::iter::once(Referrer::of(&key))).into_iter().collect();
            let needs = move |object: &ObjectRef| {
                names.contains(&object.name)
                    || object.segment.is_some_and(|path| holds.segments.contains(&path.segment))
            };
            (key, needs)
        })
    }

    /// The objects referenced by these sources, including those listed by referenced documents.
    fn named_by(&self, namers: impl Iterator<Item = Referrer>) -> Vec<ObjectName> {
        let mut names: Vec<ObjectName> =
            namers.filter_map(|referrer| self.named.get(&referrer)).flatten().map(|(name, _)| name).collect();
        let mut at = 0;
        while at < names.len() {
            if names[at].is_document() {
                let listed = self.named.get(&Referrer::Document(names[at].clone()));
                names.extend(listed.into_iter().flatten().map(|(name, _)| name));
            }
            at += 1;
        }
        names
    }

    pub(super) fn describe(&self, name: &ObjectName, namings: &[Reference]) -> ObjectRef {
        // A snapshot states no sizes, and a log that only a snapshot names is not part of its segment any more.
        let is_log = matches!(name, ObjectName::Log(..));
        let mut own = namings.iter().filter(|naming| !is_log || naming.segment.is_some());
        let first = own.next();
        // Segments share files of long texts, whose loss must count for a live one.
        let is_gone = |path: &SegmentPath| self.segments.get(path).is_none_or(|state| state == SegmentState::Dropped);
        let owner = || namings.iter().filter_map(|naming| naming.segment).min_by_key(is_gone);
        let segment = first.and(name.segment()).or_else(owner);
        let collection = match name {
            ObjectName::PartitionStats(collection, ..) => Some(*collection),
            _ => segment.map(|segment| segment.collection),
        };
        let size = first.and_then(|naming| naming.size);
        let size = if own.all(|naming| naming.size == size) { size } else { None };
        let path = name.path(&self.objects_at);
        let class = name.class();
        ObjectRef { name: name.clone(), path, class, collection, segment, size, need: self.need_of(name, namings) }
    }

    pub(super) fn need_of(&self, name: &ObjectName, namings: &[Reference]) -> LossImpact {
        if matches!(name, ObjectName::AnalyzeStats(..)) {
            return LossImpact::Rebuilt;
        }
        let owners = namings.iter().filter_map(|naming| naming.segment);
        let of_segment = owners.map(|segment| match self.segments.get(&segment) {
            None => LossImpact::NoSegment,
            Some(SegmentState::Dropped) if !self.is_held(&segment) => LossImpact::DroppedSegment,
            Some(_) => LossImpact::Required,
        });
        let of_segment = of_segment.min().unwrap_or(LossImpact::Required);
        match name {
            ObjectName::IndexFile(build, _)
                if of_segment == LossImpact::Required
                    && !self.is_wanted(build.segment, build.build)
                    && !self.is_build_held(build.segment, build.build) =>
            {
                LossImpact::DeletedIndex
            }
            ObjectName::Log(kind, segment, ..) if self.is_in_folder(*kind, segment) => {
                of_segment.max(LossImpact::Rebuilt)
            }
            ObjectName::JsonStats(format, ..)
                if self.newest_json().is_some_and(|newest| newest > format.unwrap_or(1)) =>
            {
                of_segment.max(LossImpact::Rebuilt)
            }
            _ => of_segment,
        }
    }

    /// Whether the segment's manifest lists these files, so that the log IDs do not name objects.
    fn is_in_folder(&self, kind: LogKind, segment: &SegmentPath) -> bool {
        match self.manifests.get(segment) {
            None => false,
            Some(InFolder::Rows) => kind == LogKind::Insert,
            Some(InFolder::All) => true,
        }
    }

    fn is_wanted(&self, segment: SegmentPath, build: BuildId) -> bool {
        let Some((index, true)) = self.builds.get(&(segment, build)) else { return false };
        self.indexes.get(&(segment.collection, index)) == Some(&true)
    }
}
