//! Tells which objects Milvus only keeps until its garbage collection: those of replaced segments and deleted indexes.
//!
//! Milvus still uses a dropped segment
//! - in place of the result of its compaction, until that is visible and has its indexes;
//! - in place of a result whose older sources are loaded for another result, so that no row is served twice;
//! - to skip the segment's rows in the queue, until the channel's checkpoint has passed them;
//! - for a compaction or an import that has not ended;
//! - for a snapshot. Its objects are then [required](LossImpact::Required).

use std::collections::{BTreeMap, BTreeSet};

use eyrie_paged::{PagedMap, PagedSet};
use prost::Message;
use serde::{Deserialize, Serialize};

use super::{LossImpact, ObjectRef, References};
use crate::ids::{BuildId, CollectionId, IndexId, PartitionId, SegmentId, SegmentPath, TaskId};
use crate::limits::SEGMENTS_PER_PAGE;
use crate::metadata::key::Key;
use crate::metadata::segment::is_unpublished;
use crate::metadata::value::SegmentState;
use crate::proto;

/// Protobuf numbers of the states "completed" and "cleaned" of a compaction.
const ENDED_COMPACTION_STATES: [i32; 2] = [3, 8];
/// Protobuf number of the state "finished" of an index build.
const BUILD_FINISHED: i32 = 3;

/// What the keys say about the use of dropped segments.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Lineage {
    segments: PagedMap<SegmentPath, Origin>,
    unfinished_builds: PagedSet<(SegmentPath, BuildId)>,
    /// The time up to which each channel is flushed.
    checkpoints: BTreeMap<String, u64>,
    /// The inputs and results of each compaction that has not ended.
    compactions: BTreeMap<TaskId, Vec<SegmentPath>>,
}

/// Where the rows of a segment come from.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Origin {
    source: RowSource,
    /// Milvus never loads it in place of a result, because it is not sorted, or not published.
    is_invisible: bool,
    is_unpublished: bool,
    is_importing: bool,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
enum RowSource {
    Queue { channel: String, newest_ts: u64 },
    Compaction(Vec<SegmentId>),
}

struct CompactionResult {
    path: SegmentPath,
    inputs: Vec<SegmentPath>,
    is_unpublished: bool,
}

/// The dropped segments that Milvus still uses at one revision.
#[derive(Clone, Debug, Default)]
pub struct DroppedInUse(BTreeSet<SegmentPath>);

impl Default for Lineage {
    fn default() -> Self {
        Self {
            segments: PagedMap::with_page_len(SEGMENTS_PER_PAGE),
            unfinished_builds: PagedSet::new(),
            checkpoints: BTreeMap::new(),
            compactions: BTreeMap::new(),
        }
    }
}

impl Lineage {
    pub(super) fn put_segment(&mut self, path: SegmentPath, info: &proto::SegmentInfo) {
        let source = if info.compaction_from.is_empty() {
            let newest_ts = info.dml_position.as_ref().map_or(0, |position| position.timestamp);
            RowSource::Queue { channel: info.insert_channel.clone(), newest_ts }
        } else {
            RowSource::Compaction(info.compaction_from.iter().copied().map(SegmentId).collect())
        };
        let origin = Origin {
            source,
            is_invisible: info.is_invisible,
            is_unpublished: is_unpublished(info),
            is_importing: info.is_importing,
        };
        self.segments.insert(path, origin);
    }

    pub(super) fn put_build(&mut self, segment: SegmentPath, build: BuildId, index: &proto::SegmentIndex) {
        if index.state == BUILD_FINISHED {
            self.unfinished_builds.remove(&(segment, build));
        } else {
            self.unfinished_builds.insert((segment, build));
        }
    }

    /// Takes a key that references no object.
    pub(super) fn put_other(&mut self, key: &Key, value: &[u8]) {
        self.forget(key);
        match key {
            Key::ChannelCheckpoint(channel) => {
                // a checkpoint that cannot be read has passed nothing
                let time = proto::MsgPosition::decode(value).map_or(0, |position| position.timestamp);
                self.checkpoints.insert(channel.clone(), time);
            }
            Key::CompactionTask(_, _, plan) => {
                let Ok(task) = proto::CompactionTask::decode(value) else { return };
                if !ENDED_COMPACTION_STATES.contains(&task.state) {
                    let collection = CollectionId(task.collection_id);
                    let partition = PartitionId(task.partition_id);
                    let segments = task.input_segments.iter().chain(&task.result_segments);
                    let paths = segments.map(|id| SegmentPath { collection, partition, segment: SegmentId(*id) });
                    self.compactions.insert(*plan, paths.collect());
                }
            }
            _ => {}
        }
    }

    pub(super) fn forget(&mut self, key: &Key) {
        match key {
            Key::Segment(path) => drop(self.segments.remove(path)),
            Key::SegmentIndex(path, build) => drop(self.unfinished_builds.remove(&(*path, *build))),
            Key::ChannelCheckpoint(channel) => drop(self.checkpoints.remove(channel)),
            Key::CompactionTask(_, _, plan) => drop(self.compactions.remove(plan)),
            _ => {}
        }
    }

    fn has_rows_in_queue(&self, origin: &Origin) -> bool {
        let RowSource::Queue { channel, newest_ts } = &origin.source else { return false };
        self.checkpoints.get(channel).is_some_and(|checkpoint| checkpoint <= newest_ts)
    }
}

impl References {
    /// Visits all segments.
    pub fn find_dropped_in_use(&self) -> DroppedInUse {
        let mut in_use: BTreeSet<SegmentPath> = self.lineage.compactions.values().flatten().copied().collect();
        let mut segments = self.lineage.segments.iter().peekable();
        while let Some(&(first, _)) = segments.peek() {
            let mut results = Vec::new();
            while let Some((path, origin)) =
                segments.next_if(|(path, _)| *path == SegmentPath { segment: path.segment, ..first })
            {
                if !self.is_live(&path) && (origin.is_importing || self.lineage.has_rows_in_queue(&origin)) {
                    in_use.insert(path);
                }
                if let RowSource::Compaction(ids) = origin.source {
                    let inputs = ids.into_iter().map(|segment| SegmentPath { segment, ..path }).collect();
                    results.push(CompactionResult { path, inputs, is_unpublished: origin.is_unpublished });
                }
            }
            in_use.extend(self.find_stand_ins(&results));
        }
        DroppedInUse(in_use)
    }

    /// Whether Milvus will only delete the object. Metadata that is not understood may still need any object.
    pub fn is_replaced(&self, object: &ObjectRef, in_use: &DroppedInUse) -> bool {
        let is_unused = match object.need {
            LossImpact::DeletedIndex => true,
            // segments share files of long texts
            LossImpact::DroppedSegment => {
                let namings = self.objects.get(&object.name).into_iter().flatten();
                namings.filter_map(|naming| naming.segment).all(|owner| !in_use.0.contains(&owner))
            }
            LossImpact::Required | LossImpact::NoSegment | LossImpact::Rebuilt => false,
        };
        is_unused && self.doubt().is_none()
    }

    /// The segments that Milvus loads in place of the results of one partition, or looks at on its way to those.
    fn find_stand_ins(&self, results: &[CompactionResult]) -> BTreeSet<SegmentPath> {
        let mut stand_ins = BTreeSet::new();
        // the results that have rows of a loaded segment
        let mut overlapping = BTreeSet::new();
        loop {
            let found_before = stand_ins.len() + overlapping.len();
            for result in results {
                let is_loaded = |path: &SegmentPath| stand_ins.contains(path) || self.is_live(path);
                if result.inputs.iter().any(|input| overlapping.contains(input) || is_loaded(input)) {
                    overlapping.insert(result.path);
                }
                if is_loaded(&result.path) && (overlapping.contains(&result.path) || self.needs_inputs(result)) {
                    stand_ins.extend(&result.inputs);
                }
            }
            if stand_ins.len() + overlapping.len() == found_before {
                return stand_ins;
            }
        }
    }

    fn needs_inputs(&self, result: &CompactionResult) -> bool {
        let can_stand_in = |input| self.lineage.segments.read(input, |origin| origin.is_invisible) == Some(false);
        result.is_unpublished || !self.has_all_indexes(result.path) && result.inputs.iter().all(can_stand_in)
    }

    fn is_live(&self, segment: &SegmentPath) -> bool {
        self.segments.get(segment).is_some_and(|state| state != SegmentState::Dropped)
    }

    fn has_all_indexes(&self, segment: SegmentPath) -> bool {
        let builds = self.builds.iter_from(&(segment, BuildId(i64::MIN))).take_while(|((path, _), _)| *path == segment);
        let finished =
            builds.filter(|(build, (_, is_live))| *is_live && !self.lineage.unfinished_builds.contains(build));
        let built: BTreeSet<IndexId> = finished.map(|(_, (index, _))| index).collect();

        let all = (segment.collection, IndexId(i64::MIN))..=(segment.collection, IndexId(i64::MAX));
        self.indexes.range(all).all(|((_, index), is_live)| !is_live || built.contains(index))
    }
}

#[cfg(test)]
mod tests;
