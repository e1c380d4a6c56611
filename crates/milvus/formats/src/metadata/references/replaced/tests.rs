use super::*;
use crate::metadata::key::LogKind;
use crate::{ObjectRoot, Roots};

const CHANNEL: &str = "by-dev-rootcoord-dml_0_1v0";
const FLUSHED: i32 = 3;
const DROPPED: i32 = 6;
const INDEX: i64 = 40;

/// One collection with an index. Segments 1 and 2 were flushed at time 100, sorted into 11 and 12, and merged into 20.
struct Scene(References);

impl Scene {
    fn new() -> Self {
        let mut scene = Self(References::new(Roots::new("by-dev"), ObjectRoot::bucket("files")));
        scene.index(false);
        scene.checkpoint(200);
        for id in [1, 2] {
            scene.segment(proto::SegmentInfo { is_invisible: true, ..describe(id, DROPPED, &[]) });
            scene.segment(describe(10 + id, DROPPED, &[id]));
            scene.build(10 + id, BUILD_FINISHED);
        }
        scene.segment(describe(20, FLUSHED, &[11, 12]));
        scene.build(20, BUILD_FINISHED);
        scene
    }

    fn put(&mut self, key: &Key, value: &impl Message) {
        self.0.put(key.print(&Roots::new("by-dev")).as_bytes(), &value.encode_to_vec());
    }

    fn segment(&mut self, info: proto::SegmentInfo) {
        let binlogs = vec![proto::Binlog { log_id: 1000 + info.id, ..Default::default() }];
        let logs = proto::FieldBinlog { field_id: 100, binlogs, ..Default::default() };
        self.put(&Key::Logs(LogKind::Insert, path(info.id), crate::ids::FieldId(100)), &logs);
        self.put(&Key::Segment(path(info.id)), &info);
    }

    fn index(&mut self, deleted: bool) {
        self.put(
            &Key::FieldIndex(CollectionId(1), IndexId(INDEX)),
            &proto::FieldIndex { deleted, ..Default::default() },
        );
    }

    fn build(&mut self, segment: i64, state: i32) {
        let index_file_keys = if state == BUILD_FINISHED { vec!["HNSW".into()] } else { Vec::new() };
        let build =
            proto::SegmentIndex { index_id: INDEX, index_version: 1, state, index_file_keys, ..Default::default() };
        self.put(&Key::SegmentIndex(path(segment), BuildId(500 + segment)), &build);
    }

    fn checkpoint(&mut self, timestamp: u64) {
        self.put(&Key::ChannelCheckpoint(CHANNEL.into()), &proto::MsgPosition { timestamp, ..Default::default() });
    }

    /// The segment of each object that is not replaced.
    fn kept(&self) -> Vec<i64> {
        let in_use = self.0.find_dropped_in_use();
        let kept = self.0.iter().filter(|object| !self.0.is_replaced(object, &in_use));
        let mut segments: Vec<i64> = kept.map(|object| object.segment.unwrap().segment.0).collect();
        segments.sort_unstable();
        segments
    }
}

fn path(segment: i64) -> SegmentPath {
    SegmentPath { collection: CollectionId(1), partition: PartitionId(2), segment: SegmentId(segment) }
}

fn describe(id: i64, state: i32, inputs: &[i64]) -> proto::SegmentInfo {
    proto::SegmentInfo {
        id,
        collection_id: 1,
        partition_id: 2,
        insert_channel: CHANNEL.into(),
        state,
        compaction_from: inputs.to_vec(),
        dml_position: Some(proto::MsgPosition { timestamp: 100, ..Default::default() }),
        ..Default::default()
    }
}

#[test]
fn a_merged_segment_with_its_index_replaces_all_its_sources() {
    assert_eq!(Scene::new().kept(), [20, 20]);
}

#[test]
fn the_files_of_a_deleted_index_are_replaced() {
    let mut scene = Scene::new();
    scene.index(true);
    assert_eq!(scene.kept(), [20]);
}

#[test]
fn sorted_sources_stay_until_the_merged_segment_has_its_index() {
    let mut scene = Scene::new();
    scene.build(20, 2);
    assert_eq!(scene.kept(), [11, 11, 12, 12, 20]);

    scene.build(11, 2);
    assert_eq!(scene.kept(), [11, 12, 12, 20], "Milvus never loads an unsorted segment in place of its result");

    scene.segment(describe(1, DROPPED, &[]));
    assert_eq!(scene.kept(), [1, 11, 12, 12, 20]);
}

/// Without the key of 21, Milvus would serve 11 and 12 for 20, and their rows again in 30.
#[test]
fn the_way_from_an_indexed_result_to_a_loaded_source_stays() {
    let mut scene = Scene::new();
    scene.segment(describe(21, DROPPED, &[11, 12]));
    scene.segment(describe(22, DROPPED, &[]));
    scene.segment(describe(30, FLUSHED, &[21, 22]));
    scene.build(30, BUILD_FINISHED);
    assert_eq!(scene.kept(), [20, 20, 30, 30]);

    scene.build(20, 2);
    assert_eq!(scene.kept(), [11, 11, 12, 12, 20, 21, 22, 30, 30]);

    scene.build(20, BUILD_FINISHED);
    scene.segment(describe(11, FLUSHED, &[1]));
    assert_eq!(scene.kept(), [11, 11, 12, 12, 20, 20, 21, 22, 30, 30]);
}

#[test]
fn sources_stay_until_their_result_is_published() {
    let mut scene = Scene::new();
    let result = describe(20, FLUSHED, &[11, 12, 13]);
    scene.segment(proto::SegmentInfo { is_invisible: true, created_by_compaction: true, ..result });
    assert_eq!(scene.kept(), [11, 11, 12, 12, 20, 20]);
}

#[test]
fn a_segment_stays_until_the_checkpoint_has_passed_its_rows() {
    let mut scene = Scene::new();
    scene.checkpoint(100);
    assert_eq!(scene.kept(), [1, 2, 20, 20]);
}

#[test]
fn segments_stay_until_their_compaction_or_import_has_ended() {
    let mut scene = Scene::new();
    let key =
        Key::parse(&Roots::new("by-dev"), b"by-dev/meta/datacoord-meta/compaction-task/MixCompaction/7/8").unwrap();
    let task = |state| proto::CompactionTask {
        collection_id: 1,
        partition_id: 2,
        state,
        input_segments: vec![11],
        ..Default::default()
    };

    scene.put(&key, &task(9));
    assert_eq!(scene.kept(), [11, 11, 20, 20]);

    scene.put(&key, &task(8));
    scene.segment(proto::SegmentInfo { is_importing: true, ..describe(2, DROPPED, &[]) });
    assert_eq!(scene.kept(), [2, 20, 20]);
}

#[test]
fn nothing_is_replaced_beside_a_key_that_is_not_understood() {
    let mut scene = Scene::new();
    scene.0.put(b"by-dev/meta/datacoord-meta/new-kind/1", b"");
    assert_eq!(scene.kept().len(), 8);
}
