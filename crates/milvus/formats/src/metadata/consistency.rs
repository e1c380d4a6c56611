//! Makes metadata consistent with a bucket: the keys to remove because their objects are missing.

use std::collections::BTreeSet;

use serde::Serialize;

use crate::data::object::ObjectName;
use crate::ids::{BuildId, SegmentPath};
use crate::metadata::rebuild::Rebuild;
use crate::metadata::references::{LossImpact, ObjectRef, References};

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
                LossImpact::DroppedSegment | LossImpact::NoSegment => keys.segments.extend(object.segment),
                LossImpact::DeletedIndex => {
                    if let ObjectName::IndexFile(build, _) = object.name {
                        keys.builds.insert((build.segment, build.build));
                    }
                }
            }
        }
        keys
    }
}
