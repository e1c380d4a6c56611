//! Counts the requests and bytes of a reader beside a mock of Woodpecker's writer.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use eyrie_milvus_formats::wal::WoodpeckerFormat;
use eyrie_object_storage::bucket::Action;
use eyrie_object_storage::testing::faults::FaultInjector;
use prost::Message as _;

use super::super::format::{BlockIndex, Footer, Placement, encode_block};
use super::*;

const FORMAT: WoodpeckerFormat = WoodpeckerFormat::V6;
/// The shortest time between two rounds of the backup.
const ROUND: Duration = Duration::from_millis(1250);
/// The time between rounds of an idle Milvus. Every third round confirms the channels.
const IDLE_ROUND: Duration = Duration::from_millis(1500);
const BATCH_BYTES: usize = 64 << 10;

/// The log 1, with one message in each block.
struct Milvus {
    bucket: Bucket,
    segment: i64,
    blocks: Vec<BlockIndex>,
    messages: Vec<Message>,
    written_bytes: u64,
}

/// Reads as the backup does.
struct Follower {
    reader: Reader,
    requests: FaultInjector,
    bytes: Arc<AtomicU64>,
    messages: Vec<Message>,
}

#[tokio::test(start_paused = true)]
async fn an_idle_log_costs_less_than_one_read_a_second_and_shows_its_next_block() {
    for blocks in [20, 200] {
        let mut milvus = Milvus::new();
        milvus.append(blocks, 100).await;
        milvus.append(1, 100_000).await;
        let mut follower = Follower::new(&milvus, Vec::new());
        follower.poll(&milvus).await;

        follower.requests.restart_count();
        let began = Instant::now();
        while began.elapsed() < Duration::from_secs(3600) {
            for _ in 0..3 {
                tokio::time::sleep(IDLE_ROUND).await;
                follower.poll(&milvus).await;
            }
            assert!(follower.reader.confirm_idle(&channel()).await.unwrap());
        }
        let listings = follower.requests.log().iter().filter(|call| call.action == Action::List).count();
        let cost = follower.requests.calls() + listings * 23 / 2;
        assert!(cost <= 3600, "{cost} reads in an hour");

        milvus.append(1, 100).await;
        follower.poll(&milvus).await;
        assert!(follower.messages == milvus.messages);
    }
}

#[tokio::test(start_paused = true)]
async fn each_byte_is_read_once_across_rolls_merges_and_restarts() {
    for rounds in [12, 120] {
        let mut milvus = Milvus::new();
        let mut follower = Follower::new(&milvus, Vec::new());
        for round in 0..rounds {
            milvus.append(3, 10_000).await;
            match round % 12 {
                3 => milvus.complete().await,
                7 => milvus.restart().await,
                _ => {}
            }
            tokio::time::sleep(ROUND).await;
            follower.poll(&milvus).await;
            if round % 12 == 5 {
                milvus.merge(milvus.segment - 1).await;
            }
        }
        assert!(follower.messages == milvus.messages);
        assert!(follower.bytes() * 10 <= milvus.written_bytes * 12, "{} bytes", follower.bytes());
    }
}

#[tokio::test(start_paused = true)]
async fn each_byte_is_read_once_after_a_pause_and_several_blocks_at_a_time() {
    for segments in [1, 10] {
        let mut milvus = Milvus::new();
        milvus.append(5, 2_000).await;
        let mut running = Follower::new(&milvus, Vec::new());
        running.poll(&milvus).await;
        let restarted = Follower::new(&milvus, milvus.messages.clone());

        for _ in 0..segments {
            milvus.append(100, 2_000).await;
            milvus.complete().await;
            milvus.merge(milvus.segment - 1).await;
        }
        milvus.append(200, 2_000).await;

        for mut follower in [running, restarted] {
            follower.requests.delay_transfers(Duration::from_millis(1));
            let began = Instant::now();
            follower.poll(&milvus).await;

            assert!(follower.messages == milvus.messages);
            assert!(follower.bytes() * 10 <= milvus.written_bytes * 12, "{} bytes", follower.bytes());
            assert!(began.elapsed() <= Duration::from_millis(50 + 15 * segments), "{:?}", began.elapsed());
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_idle_log_that_is_lost_or_replaced_is_not_confirmed() {
    for replacement in [0, 4, 5] {
        let mut milvus = Milvus::new();
        milvus.append(5, 100).await;
        let mut follower = Follower::new(&milvus, Vec::new());
        follower.poll(&milvus).await;

        assert!(follower.reader.confirm_idle(&channel()).await.unwrap());

        // its blocks have the same IDs and lengths, but other content
        milvus.delete(0, 0..5).await;
        let mut other = Milvus { bucket: milvus.bucket.clone(), written_bytes: 1, ..Milvus::new() };
        other.append(replacement, 100).await;

        let last = &milvus.messages[4];
        assert!(!follower.reader.confirm_idle(&channel()).await.unwrap());
        assert_ne!(follower.reader.read(&channel(), &last.id, 1).await.unwrap().messages.first(), Some(last));
    }
}

#[tokio::test]
async fn a_log_that_was_emptied_and_continued_does_not_return_the_remembered_message() {
    let mut milvus = Milvus::new();
    milvus.append(5, 100).await;
    let mut follower = Follower::new(&milvus, Vec::new());
    follower.poll(&milvus).await;

    milvus.delete(0, 0..5).await;
    milvus.append(1, 100).await;
    let batch = follower.reader.read(&channel(), &milvus.messages[4].id, BATCH_BYTES).await.unwrap();
    assert!(batch.messages[..] == milvus.messages[5..]);
}

#[tokio::test(start_paused = true)]
async fn a_log_that_is_deleted_during_the_first_read_does_not_seem_to_end_early() {
    for deleted_ms in (1..40).step_by(2) {
        let mut milvus = Milvus::new();
        milvus.append(100, 100).await;
        let mut follower = Follower::new(&milvus, Vec::new());
        follower.requests.delay_transfers(Duration::from_millis(2));

        let delete = async {
            tokio::time::sleep(Duration::from_millis(deleted_ms)).await;
            milvus.delete(0, 0..100).await;
        };
        let channel = channel();
        let (batch, ()) = tokio::join!(follower.reader.read(&channel, &[], BATCH_BYTES), delete);
        let Batch { messages, is_at_end, .. } = batch.unwrap();
        assert!(!is_at_end || [0, 100].contains(&messages.len()), "{} messages after {deleted_ms} ms", messages.len());
    }
}

#[tokio::test(start_paused = true)]
async fn lost_segments_are_a_gap_and_not_the_end_of_the_log() {
    for (lost_count, is_next_merged) in [(2, false), (1, true)] {
        let mut milvus = Milvus::new();
        milvus.append(3, 100).await;
        milvus.complete().await;
        milvus.segment += lost_count;
        milvus.append(1, 100).await;
        if is_next_merged {
            milvus.complete().await;
            milvus.merge(milvus.segment - 1).await;
        }

        let mut reader = Reader::new(&milvus.bucket);
        let before = reader.read(&channel(), &[], BATCH_BYTES).await.unwrap();
        assert!(before.messages[..] == milvus.messages[..3] && !before.is_at_end);
        let after = reader.read(&channel(), &milvus.messages[2].id, BATCH_BYTES).await.unwrap();
        assert!(after.messages[..] == milvus.messages[3..], "{lost_count} lost");
    }
}

#[tokio::test]
async fn a_lookup_downloads_one_block_and_keeps_the_cursor() {
    let mut milvus = Milvus::new();
    milvus.append(130, 5_000).await;
    let mut follower = Follower::new(&milvus, Vec::new());
    follower.poll(&milvus).await;

    for message in &milvus.messages {
        let before = follower.bytes();
        let found = follower.reader.read_first(&channel(), &message.id).await.unwrap();
        assert!(found.as_ref() == Some(message) && follower.bytes() - before < 7_000);
    }
    assert!(follower.reader.read_idle(&channel(), &milvus.messages[129].id).await.unwrap().is_some());
}

#[tokio::test]
async fn what_is_read_ahead_is_bounded_when_small_blocks_are_followed_by_large_ones() {
    let mut milvus = Milvus::new();
    milvus.append(40, 10).await;
    milvus.append(40, 50_000).await;

    let mut follower = Follower::new(&milvus, Vec::new());
    follower.reader.read(&channel(), &[], BATCH_BYTES).await.unwrap();
    assert!(follower.bytes() < 5 * BATCH_BYTES as u64, "{} bytes", follower.bytes());
}

impl Milvus {
    fn new() -> Self {
        Self { bucket: Bucket::memory(), segment: 0, blocks: Vec::new(), messages: Vec::new(), written_bytes: 0 }
    }

    async fn append(&mut self, count: usize, bytes: usize) {
        for _ in 0..count {
            let number = u32::try_from(self.blocks.len()).unwrap();
            let id = Position { segment: self.segment, entry: number.into() }.id();
            let payload = vec![self.written_bytes.to_le_bytes()[0]; bytes].into();
            let message = Message { id, properties: BTreeMap::new(), payload };

            let entries = [message.envelope().encode_to_vec()];
            let (index, object) = encode_block(FORMAT, number, number.into(), &entries).unwrap();
            self.put(self.segment, &block_name(number), object).await;
            self.written_bytes += u64::from(index.size);
            self.blocks.push(index);
            self.messages.push(message);
        }
    }

    async fn complete(&mut self) {
        let footer = Footer { is_compacted: false, blocks: std::mem::take(&mut self.blocks) };
        self.put(self.segment, "footer.blk", footer.encode(FORMAT, Placement::Objects).unwrap()).await;
        self.segment += 1;
    }

    async fn restart(&mut self) {
        self.put(self.segment, &format!("{}.blk", self.blocks.len()), b"F".to_vec()).await;
        self.complete().await;
    }

    /// Compacts a completed segment into blocks of ten messages.
    async fn merge(&self, segment: i64) {
        let is_inside = |message: &&Message| Position::from_id(&message.id).unwrap().segment == segment;
        let entries: Vec<_> =
            self.messages.iter().filter(is_inside).map(|message| message.envelope().encode_to_vec()).collect();

        let mut footer = Footer { is_compacted: true, blocks: Vec::new() };
        for (number, entries) in (0u32..).zip(entries.chunks(10)) {
            let (index, object) = encode_block(FORMAT, number, i64::from(number) * 10, entries).unwrap();
            self.put(segment, &format!("m_{number}.blk"), object).await;
            footer.blocks.push(index);
        }
        self.put(segment, "footer.blk", footer.encode(FORMAT, Placement::Objects).unwrap()).await;
        self.delete(segment, 0..entries.len()).await;
    }

    async fn delete(&self, segment: i64, numbers: std::ops::Range<usize>) {
        for number in numbers {
            self.bucket.delete(&format!("1/{segment}/{number}.blk")).await.unwrap();
        }
    }

    async fn put(&self, segment: i64, name: &str, object: Vec<u8>) {
        self.bucket.put(&format!("1/{segment}/{name}"), object).await.unwrap();
    }
}

impl Follower {
    /// The follower continues after these messages.
    fn new(milvus: &Milvus, messages: Vec<Message>) -> Self {
        let (bucket, requests) = FaultInjector::over(&milvus.bucket);
        let bytes = Arc::new(AtomicU64::new(0));
        Self { reader: Reader::new(&bucket.with_meter(bytes.clone())), requests, bytes, messages }
    }

    /// Reads to the end. An idle read counts only while its segment is the active one, as the keys would tell.
    async fn poll(&mut self, milvus: &Milvus) {
        loop {
            let last = self.messages.pop();
            let from = last.as_ref().map(|last| last.id.clone()).unwrap_or_default();
            let batch = match self.reader.read_idle(&channel(), &from).await.unwrap() {
                Some(idle) if idle.segment == milvus.segment => idle.batch,
                _ => self.reader.read(&channel(), &from, BATCH_BYTES).await.unwrap(),
            };
            assert!(last.is_none() || batch.messages.first() == last.as_ref(), "a gap");

            self.messages.extend(batch.messages);
            if batch.is_at_end {
                return;
            }
        }
    }

    fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }
}

fn channel() -> Channel {
    Channel::new("dml_1".to_owned(), Some(1))
}
