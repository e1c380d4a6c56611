//! Which point in time precedes a series of drops.

use eyrie_catalog::record::{CollectionPeak, Decrease, MilvusSummary, TailCut, TimelineBegan};
use eyrie_catalog::{EarlierDrops, RecordBody, Revision, SourceLoss, TimelineId, UnixMillis};
use eyrie_test_support::phrase;

use crate::common::{Archive, segment, source};

/// Drops all collections, one after each pause. The revisions before the drops are 15, 25, and so on.
fn drop_after(pauses_secs: &[i64]) -> SourceLoss {
    drop_leaving((0..pauses_secs.len() as u64).rev(), pauses_secs)
}

/// Like `drop_after`, but with the number of collections that each drop leaves.
fn drop_leaving(counts: impl IntoIterator<Item = u64>, pauses_secs: &[i64]) -> SourceLoss {
    let mut archive = Archive::open();
    archive.full(10);

    let mut last = 10;
    for (left, pause_secs) in counts.into_iter().zip(pauses_secs) {
        let times = (archive.now, UnixMillis(archive.now.0 + pause_secs * 1000));
        let peak = CollectionPeak {
            revision: Revision(last + 5),
            collections: left + 1,
            cause: Some(Decrease::Dropped),
            ended_at_ms: Some(times.1),
            quiet_since_ms: None,
        };

        archive.now = times.1;
        archive.write(RecordBody::TailCut(TailCut {
            segment: segment(TimelineId(1), last + 1, last + 10, times, "a"),
            mirrored_to: Some(Revision(last + 10)),
            up_to_date_ms: None,
            milvus: Some(MilvusSummary {
                collections: left,
                ids: Vec::new(),
                unflushed: Vec::new(),
                queue_window: None,
            }),
            peaks: vec![peak],
            rows: None,
        }));
        last += 10;
    }

    // a merge forgets the times of the revisions within
    archive.merge(11, last);
    archive.catalog.source_loss().unwrap()
}

#[test]
fn an_empty_store_has_lost_the_keys_that_were_written_after_an_empty_snapshot() {
    for is_written in [false, true] {
        let mut archive = Archive::open();
        archive.full_of(1, 0);
        if is_written {
            archive.cut_mirrored(2, 3, Some(3));
        }
        archive.write(RecordBody::TimelineBegan(TimelineBegan {
            parent: None,
            why: "a test".into(),
            source: source(),
        }));
        archive.full_of(1, 0);

        let before_loss = archive.catalog.source_loss().map(|loss| (loss.timeline, loss.revision));
        assert_eq!(before_loss, is_written.then_some((TimelineId(1), Revision(3))));
    }
}

#[test]
fn an_earlier_drop_does_not_cost_the_rows_that_were_written_since() {
    let loss = drop_after(&[1, 1800, 1, 1, 1]);

    assert_eq!(loss.revision, Revision(25));
    assert_eq!(loss.earlier_drops, Some(EarlierDrops { revision: Revision(15), collections: 5 }));
    assert!(loss.to_string().ends_with(&phrase!("earlier_drops", 4, 15, 5)), "{loss}");
}

#[test]
fn a_much_later_drop_does_not_move_the_point() {
    assert_eq!(drop_after(&[1, 60, 1, 1, 1, 1, 600]).revision, Revision(25));
}

#[test]
fn collections_that_are_created_between_the_drops_are_no_pause() {
    let loss = drop_leaving([4, 3, 2, 3, 2, 1, 0], &[1, 1800, 1, 1, 1, 1, 1]);
    assert_eq!(loss.revision, Revision(15));
}

#[test]
fn drops_are_one_loss_if_they_are_slow_or_pause_briefly_or_pause_near_their_end() {
    for pauses_secs in [&[300; 5][..], &[300; 3], &[300; 2], &[1, 20, 0, 0], &[1, 1, 1, 1800, 1]] {
        let loss = drop_after(pauses_secs);
        assert_eq!((loss.revision, loss.earlier_drops), (Revision(15), None), "{pauses_secs:?}");
    }
}
