//! A backup that begins beside replaced segments copies them last, and no point in time waits for them.

use eyrie_archive::change::{Event, RevisionChanges};
use eyrie_archive::unguarded::catalog::{OpenOptions, Writer};
use eyrie_capture::objects::Mirror;
use eyrie_capture::objects::tracker::{History, Known, ObjectTracker};
use eyrie_catalog::{Index, Revision, UnixMillis};
use eyrie_milvus_formats::proto::SegmentInfo;
use eyrie_object_storage::crypto::Recipients;
use prost::Message;

use super::packs::{logs_of, references_to};
use crate::common::sample::{Sample, hasty};

const REVISION: Revision = Revision(10);
const SEGMENT_KEY: &str = "by-dev/meta/datacoord-meta/s/1/2/1";
/// The replaced object precedes the live one by name.
const REPLACED: &str = "files/insert_log/1/2/1/100/7";
const LIVE: &str = "files/insert_log/1/2/3/100/1";
const FLUSHED: i32 = 4;
const DROPPED: i32 = 6;

/// A first backup that copies one object at a time.
struct Scene {
    writer: Writer,
    mirror: Mirror,
}

impl Scene {
    async fn new() -> Self {
        let milvus = hasty();
        for name in [REPLACED, LIVE] {
            milvus.put(name, "rows").await.unwrap();
        }

        let mut sample = Sample::open(1).await;
        sample.full(REVISION.0).await;
        let writer = Writer::join(&sample.bucket, &OpenOptions::default()).await.unwrap();
        let tracker = begin_tracker(&writer, REVISION, DROPPED);
        Self { writer, mirror: Mirror::new(tracker, milvus, sample.bucket.clone(), Recipients::none(), 1) }
    }

    /// Copies and records the next object, and returns the revision that is complete then.
    async fn copy(&mut self, expected: &str) -> Revision {
        assert!(!self.mirror.is_settled() && !self.mirror.tracker().holds(expected));
        self.mirror.pump();
        self.mirror.next().await.unwrap();
        self.mirror.settle(&mut self.writer).await.unwrap();
        assert!(self.mirror.tracker().holds(expected));
        self.mirror.tracker().mirrored_to()
    }
}

fn begin_tracker(writer: &Writer, at: Revision, state: i32) -> ObjectTracker {
    let mut references = references_to(1..=1);
    references.put(b"by-dev/meta/datacoord-meta/binlog/1/2/1/100", &logs_of(100, 7..=7));
    references.put(SEGMENT_KEY.as_bytes(), &describe_segment(state));
    let mut tracker = ObjectTracker::new(vec![references], Known::of(&Index::new(), writer.catalog()));
    tracker.begin(at, History::AfterGap);
    tracker
}

fn describe_segment(state: i32) -> Vec<u8> {
    SegmentInfo { id: 1, collection_id: 1, partition_id: 2, state, ..SegmentInfo::default() }.encode_to_vec()
}

#[tokio::test]
async fn the_first_point_in_time_is_complete_before_replaced_objects_are_copied() {
    let mut scene = Scene::new().await;
    assert_eq!(scene.copy(LIVE).await, REVISION);

    scene.copy(REPLACED).await;
    assert!(scene.mirror.is_settled());
}

#[tokio::test]
async fn a_revision_that_needs_a_replaced_object_again_waits_for_it() {
    let mut scene = Scene::new().await;
    let revived = Event::Put {
        key: SEGMENT_KEY.into(),
        value: describe_segment(FLUSHED).into(),
        create_revision: Revision(2),
        version: 3,
        lease: Default::default(),
    };
    let revision = REVISION.next();
    scene.mirror.follow(&[RevisionChanges { revision, received_at: UnixMillis(0), events: vec![revived] }]);

    assert_eq!(scene.copy(LIVE).await, REVISION);
    assert_eq!(scene.copy(REPLACED).await, revision);
}

#[tokio::test]
async fn revisions_before_a_gap_wait_for_an_object_that_was_replaced_during_the_gap() {
    let mut scene = Scene::new().await;
    let before_gap = Revision(5);
    let earlier = begin_tracker(&scene.writer, before_gap, FLUSHED);
    scene.mirror.tracker().adopt(earlier);

    assert_eq!(scene.copy(REPLACED).await, before_gap.before());
    assert_eq!(scene.copy(LIVE).await, REVISION);
}
