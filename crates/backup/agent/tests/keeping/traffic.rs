//! Rows go before objects under a rate limit, and the cost of a month agrees with the requests that were made.

use std::time::Duration;

use eyrie_archive::config::{Config, When};
use eyrie_archive::progress::Reporter;
use eyrie_archive::unguarded;
use eyrie_capture::maintenance::cost::monthly_costs;
use eyrie_capture::maintenance::traffic::{MeasuredTraffic, TrafficMeter};
use eyrie_capture::maintenance::verify::{self, CheckDepth};
use eyrie_capture::objects::Mirror;
use eyrie_capture::objects::tracker::{History, Known, ObjectTracker};
use eyrie_catalog::{Index, Revision};
use eyrie_object_storage::bucket::{Bucket, BucketConfig, BucketUrl, RateLimiter, Traffic};
use eyrie_object_storage::crypto::Recipients;
use eyrie_object_storage::testing::faults::FaultInjector;
use tokio::time::Instant;

use super::packs::references_to;
use crate::common::sample::{Sample, contents, hasty};

fn memory(name: &str) -> BucketConfig {
    BucketConfig::new(BucketUrl::parse(&format!("memory:traffic-{name}")).unwrap())
}

fn requests(traffic: Traffic) -> u64 {
    traffic.writes + traffic.listings + traffic.reads + traffic.deletes
}

#[tokio::test(start_paused = true)]
async fn rows_do_not_wait_for_the_objects_of_the_mirror() {
    let milvus = hasty();
    for log in 1..=16 {
        milvus.put(&format!("files/insert_log/1/2/3/100/{log}"), "some rows\n".repeat(100)).await.unwrap();
    }
    let mut sample = Sample::open(1).await;
    sample.full(10).await;
    let mut tracker = ObjectTracker::new(vec![references_to(1..=16)], Known::of(&Index::new(), &sample.catalog));
    tracker.begin(Revision(10), History::AfterGap);
    let archive = sample.bucket.with_pace(Some(RateLimiter::new(1_000)));
    let mut mirror = Mirror::new(tracker, milvus, archive.clone(), Recipients::none(), 16);

    let began = Instant::now();
    let objects = async {
        while mirror.count().objects < 16 {
            assert!(began.elapsed() < Duration::from_secs(60), "the objects starve");
            mirror.pump();
            tokio::time::timeout(Duration::from_millis(100), mirror.next()).await.unwrap_or(Ok(())).unwrap();
        }
    };
    let rows = async {
        tokio::time::sleep(Duration::from_secs(2)).await;
        archive.put("rows/new", "ten rows").await.unwrap();
        began.elapsed()
    };
    let ((), rows) = tokio::join!(objects, rows);
    assert!(rows < Duration::from_millis(2_100), "{rows:?}");
    assert!(began.elapsed() >= Duration::from_secs(16), "the limit holds");
}

#[tokio::test(start_paused = true)]
async fn the_cost_of_a_month_has_the_requests_to_all_buckets_and_verification_once() {
    for segments in [3_i64, 30] {
        let mut config = Config { archive: memory(&format!("archive-{segments}")), ..Config::default() };
        let replica = format!("{{name: far, archive: 'memory:traffic-replica-{segments}'}}");
        config.replicas.push(yaml_serde::from_str(&replica).unwrap());
        (config.agent.verify, config.agent.verify_data) = (When::never(), When::parse("0 3 * * *").unwrap());
        let (archive, calls) = FaultInjector::over(&Bucket::open(&config.archive).unwrap());

        let mut sample = Sample::open(1).await;
        sample.full(10).await;
        for revision in 11..11 + segments {
            sample.cut(revision, revision).await;
        }
        for (name, bytes) in contents(&sample.bucket).await {
            archive.put(&name, bytes).await.unwrap();
        }

        let day_ends_at = Instant::now() + Duration::from_secs(24 * 3600);
        let mut meter = TrafficMeter::begin(&config, Bucket::open(&config.archive).unwrap());
        calls.restart_count();
        verify::verify(&unguarded::open(&archive), CheckDepth::Data, &Reporter::none()).await.unwrap();
        Bucket::open(&config.replicas[0].archive).unwrap().put("a", "12345").await.unwrap();
        tokio::time::advance(day_ends_at - Instant::now()).await;
        meter.store().await.unwrap();
        let made = calls.calls() as u64;

        let measured = MeasuredTraffic::read(&unguarded::open(&archive)).await.unwrap();
        let costs = monthly_costs(&config, &sample.catalog, &measured);
        assert!(costs.iter().all(|cost| cost.is_measured), "{costs:?}");
        assert_eq!(costs[0].verification.unwrap().received_bytes, 30 * sample.catalog.stored_bytes());
        assert!(requests(costs[0].total).abs_diff(30 * made) < 30, "{made} a day: {costs:?}");
        let copied = costs[1].backup.unwrap();
        assert_eq!((&*costs[1].name, copied.writes, copied.sent_bytes), ("replica far", 30, 150));
    }
}

#[tokio::test(start_paused = true)]
async fn a_measurement_continues_after_a_restart_without_the_pause() {
    let config = Config { archive: memory("restarted"), ..Config::default() };
    let archive = Bucket::open(&config.archive).unwrap();
    for _ in 0..2 {
        let mut meter = TrafficMeter::begin(&config, archive.clone());
        archive.delete("a").await.unwrap();
        tokio::time::advance(Duration::from_secs(1)).await;
        meter.store().await.unwrap();
        tokio::time::advance(Duration::from_secs(100)).await;
    }
    let measured = MeasuredTraffic::read(&unguarded::open(&archive)).await.unwrap();
    assert_eq!((measured.measured_ms(), measured.scaled_to(60_000)["archive"].deletes), (2_000, 60));
}
