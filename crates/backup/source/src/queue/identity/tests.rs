use std::time::Duration;

use eyrie_milvus_formats::Roots;
use eyrie_milvus_formats::wal::describe_tick;
use eyrie_milvus_queues::QueueConfig;
use eyrie_object_storage::bucket::Bucket;
use eyrie_object_storage::testing::faults::FaultInjector;
use prost::encoding::{string, uint64};

use super::*;

const CHANNELS: u64 = 16;
/// Each log has the segments 1 to 3, with one tick in each block. The last one is active.
const TICKS_PER_SEGMENT: u64 = 45;
const TICKS: u64 = 3 * TICKS_PER_SEGMENT;

#[tokio::test(start_paused = true)]
async fn the_requests_for_checkpoints_are_the_same_for_200_and_2000_collections() {
    let (bucket, requests) = FaultInjector::over(&write_logs(CHANNELS).await);
    requests.delay_transfers(Duration::from_millis(1));

    let mut costs = Vec::new();
    for per_channel in [13, 130] {
        let ticks: Vec<u64> = (0..per_channel).map(|place| place * (TICKS - 1) / (per_channel - 1)).collect();
        let checkpoints: Vec<_> = ticks.into_iter().map(|tick| (id_of(tick), time_of(tick))).collect();

        requests.restart_count();
        let began = tokio::time::Instant::now();
        assert!(check(&bucket, CHANNELS, &checkpoints).await);
        assert!(began.elapsed() <= Duration::from_millis(10), "{:?} for reads in a row", began.elapsed());
        costs.push(requests.calls());
    }
    assert_eq!(costs[0], costs[1]);
}

#[tokio::test]
async fn a_log_that_lacks_any_checkpoint_is_not_the_queue() {
    let bucket = write_logs(1).await;
    let at = |tick: u64| (id_of(tick), time_of(tick));
    let intact = [at(3), at(50), at(100), at(130)];
    assert!(check(&bucket, 1, &intact).await);

    // beyond the end of a completed segment, beyond the end of the log, and older than the messages at either end
    let behind = |segment: u64| (encode_id(segment, TICKS_PER_SEGMENT), time_of(TICKS));
    for other in [behind(1), behind(3), (id_of(3), time_of(2)), (id_of(130), time_of(129))] {
        assert!(!check(&bucket, 1, &[&intact[..], &[other]].concat()).await);
    }

    bucket.delete("wp/1/3/20.blk").await.unwrap();
    assert!(!check(&bucket, 1, &intact).await, "a hole in the active segment");

    bucket.delete("wp/1/2/5.blk").await.unwrap();
    let positions = describe_keys(1, &[at(3), at(50), at(100)]);
    assert!(has_checkpoints(&open(&bucket), QueueKind::Woodpecker, &positions).await.is_err(), "a missing block");
}

async fn check(bucket: &Bucket, channels: u64, checkpoints: &[(Vec<u8>, HybridTs)]) -> bool {
    has_checkpoints(&open(bucket), QueueKind::Woodpecker, &describe_keys(channels, checkpoints)).await.unwrap()
}

async fn write_logs(count: u64) -> Bucket {
    let bucket = Bucket::memory();
    let channels: Vec<Channel> = (1..=count).map(|log| Channel::new(name_channel(log), Some(log))).collect();
    let mut writer = open(&bucket).writer(&channels).await.unwrap();
    for channel in &channels {
        for tick in 0..TICKS {
            let time = time_of(tick);
            let payload = LogMessage::encode_closing_tick(time).into();
            let message = Message { id: id_of(tick).into(), properties: describe_tick(time), payload };
            writer.append(channel, vec![message]).await.unwrap();
        }
    }
    writer.finish().await.unwrap();
    bucket
}

/// Each channel has one collection for each of these checkpoints.
fn describe_keys(channels: u64, checkpoints: &[(Vec<u8>, HybridTs)]) -> LogPositions {
    let mut pairs: Vec<(String, Vec<u8>)> = Vec::new();
    for log in 1..=channels {
        let mut value = Vec::new();
        uint64::encode(1, &log, &mut value);
        pairs.push((format!("woodpecker/logs/{}", name_channel(log)), value));

        for (collection, (id, time)) in (log * 1000..).zip(checkpoints) {
            let shard = format!("{}_{collection}v0", name_channel(log));
            let mut info = Vec::new();
            uint64::encode(1, &collection, &mut info);
            string::encode(7, &shard, &mut info);
            pairs.push((format!("by-dev/meta/root-coord/database/collection-info/1/{collection}"), info));

            let mut position = Vec::new();
            prost::encoding::bytes::encode(2, id, &mut position);
            uint64::encode(4, &time.0, &mut position);
            pairs.push((format!("by-dev/meta/datacoord-meta/channel-cp/{shard}"), position));
        }
    }
    LogPositions::read(&Roots::new("by-dev"), pairs.into_iter().map(|(key, value)| (key.into_bytes(), value)))
}

fn open(bucket: &Bucket) -> Queue {
    Queue::new(&QueueConfig::Woodpecker, Some((bucket.clone(), String::new()))).unwrap()
}

fn name_channel(log: u64) -> String {
    format!("by-dev-rootcoord-dml_{log}")
}

fn id_of(tick: u64) -> Vec<u8> {
    encode_id(1 + tick / TICKS_PER_SEGMENT, tick % TICKS_PER_SEGMENT)
}

fn encode_id(segment: u64, entry: u64) -> Vec<u8> {
    let mut id = Vec::new();
    uint64::encode(1, &segment, &mut id);
    uint64::encode(2, &entry, &mut id);
    id
}

fn time_of(tick: u64) -> HybridTs {
    HybridTs::from_unix_ms(1_000_000 + tick)
}
