//! Milvus's list of segments while a flush or a compaction ends.

use crate::environment::world;
use crate::fake_milvus::SegmentList::{self, Complete, Flushing, Without};

/// Backs up a collection of two segments, with the unusual lists at each place among the complete ones.
async fn assert_no_segment_is_left_out(unusual: &[SegmentList]) {
    let world = world().await;
    world.fake_milvus.add("birds", &[(10, 0), (7, 0)]).await;

    for before in 0..4 {
        world.fake_milvus.list_segments_as(&[&vec![Complete; before], unusual].concat());
        let created = world.create(&format!("after_{before}")).await.unwrap();
        let segments = &created.info.collection_backups[0].partition_backups[0].segment_backups;
        assert_eq!(segments.len(), 2, "after {before} complete lists");
    }
}

/// Milvus reports a flush as complete a moment before its segments have that state.
#[tokio::test]
async fn a_segment_whose_flush_is_being_completed_is_not_left_out() {
    assert_no_segment_is_left_out(&[Flushing(0); 4]).await;
}

#[tokio::test]
async fn the_result_of_a_second_compaction_is_not_left_out() {
    assert_no_segment_is_left_out(&[Flushing(0), Flushing(1), Flushing(1)]).await;
}

#[tokio::test]
async fn a_compaction_that_ends_during_the_listing_loses_no_segment() {
    assert_no_segment_is_left_out(&[Without(0)]).await;
}
