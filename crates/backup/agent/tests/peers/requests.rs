//! The requests that a running backup makes: one PUT a second while changes arrive, and few beside an idle Milvus.

use std::time::{Duration, Instant};

use eyrie_archive::change::{Event, RevisionChanges};
use eyrie_archive::config::TailSection;
use eyrie_archive::limits::IDLE_AGE_MS;
use eyrie_archive::unguarded;
use eyrie_archive::unguarded::catalog::OpenOptions;
use eyrie_basics::UnixMillis;
use eyrie_capture::limits::FILES_AFTER_PAUSE;
use eyrie_capture::maintenance::replica::Copier;
use eyrie_capture::tail::batcher::SegmentBatcher;
use eyrie_capture::tail::run::{RunSummary, Until};
use eyrie_catalog::{Catalog, PointInTime, RestoreRequest, Scope};
use eyrie_object_storage::bucket::{Action, Bucket};
use eyrie_object_storage::progress::Reporter;
use eyrie_object_storage::testing::faults::FaultInjector;
use eyrie_state::{LeaseId, Revision};
use tokio::task::JoinHandle;

use crate::common::{Etcd, backup, must_be_whole, wait_for};

const CLOCK: &str = "by-dev/kv/gid/timestamp";

#[tokio::test]
async fn a_segment_costs_one_put_while_changes_arrive() {
    let mut etcd = Etcd::start().await;
    let archive = Bucket::memory();
    let (tail, calls) = start_tail(&etcd, &archive).await;
    let segments = change_ten_times(&mut etcd, &archive, &calls).await;
    let files = puts(&calls, "tail/");
    assert!(files < segments && files >= FILES_AFTER_PAUSE as usize, "{files} files for {segments} segments");
    assert_eq!(value_of_counter(&archive).await, "9");

    // a replica has files; so has the archive after the next start
    let replica = Bucket::memory();
    let mut copier = Copier::new(unguarded::open(&archive), replica.clone(), OpenOptions::default());
    copier.copy(&Reporter::none()).await.unwrap();
    assert_eq!((count_inline(&must_be_whole(&replica).await), value_of_counter(&replica).await), (0, "9".into()));

    tail.abort();
    let _ = tail.await;
    let _tail = start_tail(&etcd, &archive).await;
    let began = Instant::now();
    while count_inline(&must_be_whole(&archive).await) > 0 {
        assert!(began.elapsed() < Duration::from_secs(60), "inline segments have no files");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    assert_eq!(value_of_counter(&archive).await, "9");
    assert!(copier.copy(&Reporter::none()).await.unwrap().unusable.is_empty());
}

/// Ten times as fast as a real Milvus and the default settings.
#[tokio::test]
async fn an_idle_milvus_costs_few_puts_and_loses_no_revision() {
    let mut etcd = Etcd::start().await;
    let archive = Bucket::memory();
    let (_tail, calls) = start_tail(&etcd, &archive).await;
    let mut run_clock = async |ticks: u32| {
        for tick in 0..ticks {
            etcd.put(CLOCK, tick.to_string()).await;
            tokio::time::sleep(Duration::from_millis(300)).await;
        }
    };
    run_clock(12).await;
    calls.restart_count();
    let began = Instant::now();
    run_clock(20).await;

    // a merge at the end of an interval is not faster here
    let merges =
        calls.log().iter().filter(|call| call.action == Action::Write && call.key.starts_with("tail/")).count();
    let allowed = (began.elapsed().as_secs_f64() / 2.0).ceil() as usize;
    assert!(merges <= 1 && puts(&calls, "") - 2 * merges <= allowed, "{:#?}", calls.log());

    wait_for(&archive, etcd.put("counter", "real").await).await;
    assert_eq!(value_of_counter(&archive).await, "real");
    let catalog = must_be_whole(&archive).await;
    assert_eq!((catalog.runs(catalog.current()).len(), &catalog.current().outages[..]), (1, &[][..]));
}

#[test]
fn an_idle_milvus_gets_two_segments_a_minute_and_a_real_change_does_not_wait() {
    assert_eq!(cuts((0..200).step_by(3), 130)[8..15], [25, 54, 84, 114, 130, 133, 136]);
}

#[test]
fn waiting_ends_when_the_clock_stops() {
    assert_eq!(cuts((0..=39).step_by(3), u64::MAX).last(), Some(&44));
}

#[test]
fn a_pause_of_the_backup_is_not_hidden_in_an_idle_segment() {
    let start = Instant::now();
    let mut batcher = SegmentBatcher::new(1 << 20, Duration::from_secs(1)).idle_for(Duration::from_secs(5));
    for secs in [0, 3, 6, 20] {
        batcher.push(change(CLOCK, secs), start + Duration::from_secs(secs));
    }
    assert!(batcher.is_due(start + Duration::from_secs(20)));
    assert_eq!([batcher.next_segment().len(), batcher.next_segment().len()], [3, 1]);
}

/// The seconds at which segments are cut, if Milvus saves its clock at the seconds `ticks`.
fn cuts(ticks: impl Iterator<Item = u64>, real_change_at: u64) -> Vec<u64> {
    let start = Instant::now();
    let ticks: Vec<u64> = ticks.collect();
    let mut batcher = SegmentBatcher::new(1 << 20, Duration::from_secs(1)).idle_for(Duration::from_millis(IDLE_AGE_MS));
    let is_cut = |secs: &u64| {
        let now = start + Duration::from_secs(*secs);
        if *secs == real_change_at {
            batcher.push(change("by-dev/meta/datacoord-meta/s/1/2/3", *secs), now);
        } else if ticks.contains(secs) {
            batcher.push(change(CLOCK, *secs), now);
        }
        batcher.is_due(now) && !batcher.next_segment().is_empty()
    };
    (0..200).filter(is_cut).collect()
}

fn change(key: &'static str, secs: u64) -> RevisionChanges {
    let put =
        Event::Put { key: key.into(), value: "1".into(), create_revision: Revision(1), version: 2, lease: LeaseId(0) };
    RevisionChanges {
        revision: Revision(secs.cast_signed()),
        received_at: UnixMillis::from_unsigned(secs * 1000),
        events: vec![put],
    }
}

type Tail = JoinHandle<eyrie_archive::Result<RunSummary>>;

async fn start_tail(etcd: &Etcd, archive: &Bucket) -> (Tail, FaultInjector) {
    let (counted, calls) = FaultInjector::over(archive);
    let mut job = backup(etcd, None, &counted).await;
    job.config.tail = TailSection { segment_age_ms: 100, idle_age_ms: IDLE_AGE_MS / 10, ..TailSection::default() };
    let tail =
        tokio::spawn(async move { job.run(Until::Stopped, &OpenOptions::default(), std::future::pending()).await });
    wait_for(archive, 1).await;
    (tail, calls)
}

/// Returns the number of segments; each change has its own.
async fn change_ten_times(etcd: &mut Etcd, archive: &Bucket, calls: &FaultInjector) -> usize {
    calls.restart_count();
    for count in 0..10 {
        wait_for(archive, etcd.put("counter", count.to_string()).await).await;
    }
    10
}

fn puts(calls: &FaultInjector, folder: &str) -> usize {
    let log = calls.log();
    log.iter()
        .filter(|call| matches!(call.action, Action::Write | Action::Create) && call.key.starts_with(folder))
        .count()
}

fn count_inline(catalog: &Catalog) -> usize {
    catalog.current().tail.values().filter(|piece| piece.segment.inline.is_some()).count()
}

async fn value_of_counter(archive: &Bucket) -> String {
    let catalog = unguarded::open(archive).read_catalog().await.unwrap().whole().unwrap();
    let latest = RestoreRequest { at: PointInTime::Latest, timeline: None, scope: Scope::MetadataOnly };
    let keys = crate::common::read_keys(archive, &catalog, latest).await;
    String::from_utf8_lossy(&keys.pairs[b"counter".as_slice()]).into_owned()
}
