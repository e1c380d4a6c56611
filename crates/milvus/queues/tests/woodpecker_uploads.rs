//! The blocks of a rebuilt Woodpecker are uploaded side by side.

use std::time::Duration;

use eyrie_milvus_formats::QueueKind;
use eyrie_milvus_queues::{Channel, ErrorKind, Message, Rebuilt, Result};
use eyrie_object_storage::bucket::{Action, Bucket};
use eyrie_object_storage::testing::faults::FaultInjector;
use tokio::time::Instant;

use crate::common::woodpecker as queue;
use crate::common::{channel, expect, woodpecker_id};

/// Two messages of this size do not fit into one block.
const MESSAGE_LEN: usize = 460_000;

#[tokio::test(start_paused = true)]
async fn the_blocks_of_all_channels_take_two_round_trips() {
    for (channel_count, block_count) in [(1, 2), (1, 17), (10, 2)] {
        let (bucket, faults) = FaultInjector::over(&Bucket::memory());
        let channels: Vec<Channel> = (1..=channel_count).map(channel).collect();
        let mut writer = queue(&bucket).writer(&channels).await.unwrap();
        faults.delay_transfers(Duration::from_secs(1));

        let began = Instant::now();
        writer.append_all(channels.iter().map(|one| (one.clone(), blocks(1, block_count))).collect()).await.unwrap();
        assert_eq!(began.elapsed().as_secs(), 2, "{channel_count} channels with {block_count} blocks");
        writer.finish().await.unwrap();
    }
}

#[tokio::test]
async fn an_interrupted_upload_is_completed_whichever_blocks_it_has_left() {
    let all = blocks(1, 4);
    for missing in [&[1][..], &[2], &[1, 2], &[1, 3]] {
        let (bucket, faults) = FaultInjector::over(&Bucket::memory());
        let complete = write(&bucket, &all).await.unwrap();
        for number in missing {
            bucket.delete(&format!("files/wp/1/1/{number}.blk")).await.unwrap();
        }

        faults.restart_count();
        assert_eq!(write(&bucket, &all).await.unwrap(), complete, "{missing:?}");
        assert_eq!(count_writes(&faults), missing.len());
        expect(QueueKind::Woodpecker, &queue(&bucket), &channel(1), &all).await;
    }
}

#[tokio::test]
async fn a_gap_before_foreign_blocks_is_not_filled() {
    let all = blocks(1, 4);
    let changed = [&all[..3], &blocks(2, 4)[3..]].concat();
    for other in [&changed[..], &all[..3]] {
        let (bucket, faults) = FaultInjector::over(&Bucket::memory());
        write(&bucket, &all).await.unwrap();
        bucket.delete("files/wp/1/1/1.blk").await.unwrap();

        faults.restart_count();
        assert_eq!(write(&bucket, other).await.unwrap_err().kind, ErrorKind::NotEmpty);
        assert_eq!(count_writes(&faults), 0);
    }
}

#[tokio::test]
async fn redirected_logs_have_the_same_names_and_leave_the_first_bucket_empty() {
    let first = Bucket::memory();
    let other = Bucket::memory();
    let all = blocks(1, 2);
    let mut writer = queue(&first).with_logs_in(&other).unwrap().writer(&[channel(1)]).await.unwrap();
    writer.append(&channel(1), all.clone()).await.unwrap();
    writer.finish().await.unwrap();

    assert!(!first.has_any("").await.unwrap());
    expect(QueueKind::Woodpecker, &queue(&other), &channel(1), &all).await;
}

/// Messages of segment 1 that get a block each.
fn blocks(seed: u8, count: u64) -> Vec<Message> {
    let message = |entry| Message {
        id: woodpecker_id(1, entry),
        properties: Default::default(),
        payload: vec![seed; MESSAGE_LEN].into(),
    };
    (0..count).map(message).collect()
}

async fn write(bucket: &Bucket, messages: &[Message]) -> Result<Rebuilt> {
    let mut writer = queue(bucket).writer(&[channel(1)]).await?;
    writer.append(&channel(1), messages.to_vec()).await?;
    writer.finish().await
}

fn count_writes(faults: &FaultInjector) -> usize {
    faults.log().iter().filter(|call| call.action == Action::Write).count()
}
