//! Messages, and queues to write and read them.

#![allow(dead_code, reason = "each program of tests uses a part of it")]

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::io::Read;
use std::path::Path;

use bytes::Bytes;
use eyrie_milvus_formats::QueueKind;
use eyrie_milvus_queues::{Channel, Message, Queue, QueueConfig, QueueReader, Rebuilt, Result, compare_ids};
use eyrie_object_storage::bucket::Bucket;

/// An ID that rocksmq has given out.
pub(crate) const ROCKSMQ_ID: u64 = 471_413_771_599_347_713;

pub(crate) fn channel(number: u64) -> Channel {
    Channel::new(format!("dml_{number}"), Some(number))
}

pub(crate) fn number_id(number: u64) -> Bytes {
    Bytes::copy_from_slice(&number.to_le_bytes())
}

pub(crate) fn woodpecker_id(segment: u64, entry: u64) -> Bytes {
    let mut id = Vec::new();
    for (tag, number) in [(1, segment), (2, entry)] {
        if number > 0 {
            prost::encoding::uint64::encode(tag, &number, &mut id);
        }
    }
    id.into()
}

/// Messages as this queue has them. Their content depends on `seed`; some have properties, and one has no payload.
pub(crate) fn messages(kind: QueueKind, seed: u8, count: u64) -> Vec<Message> {
    let message = |number: u64| Message {
        id: match kind {
            QueueKind::RocksMq => number_id(ROCKSMQ_ID + 3 * number),
            QueueKind::Woodpecker => woodpecker_id(number / 7, number % 7),
            QueueKind::Kafka => number_id(number),
            // in a ledger that no topic reaches
            QueueKind::Pulsar => {
                vec![0x08, 0xff, 0xff, 0x7f, 0x10, (number % 128).try_into().unwrap(), 0x18, 0, 0x20, 0].into()
            }
        },
        properties: match number % 3 {
            0 => BTreeMap::from([("_t".to_owned(), number.to_string()), ("_lcs".to_owned(), String::new())]),
            _ => BTreeMap::new(),
        },
        payload: vec![seed; usize::try_from((number + 37) % 40 * 1013).unwrap()].into(),
    };
    (0..count).map(message).collect()
}

pub(crate) async fn write(queue: &Queue, channel: &Channel, messages: &[Message]) -> Result<Rebuilt> {
    let mut writer = queue.writer(std::slice::from_ref(channel)).await?;
    for part in messages.chunks(5) {
        writer.append(channel, part.to_vec()).await?;
    }
    writer.finish().await
}

/// Checks that a channel has exactly these messages, and returns them with the IDs that they have there.
pub(crate) async fn expect(kind: QueueKind, queue: &Queue, channel: &Channel, messages: &[Message]) -> Vec<Message> {
    let stored = read_all(&mut *queue.reader(), channel, kind.start(), 1 << 20).await.unwrap();
    assert_eq!(stored.len(), messages.len());
    assert!(stored.is_sorted_by(|one, next| compare_ids(kind, &one.id, &next.id) == Some(Ordering::Less)));

    let mut expected = messages.to_vec();
    if kind.chooses_ids() {
        expected.iter_mut().zip(&stored).for_each(|(message, stored)| message.id = stored.id.clone());
    }
    assert_same(&stored, &expected);
    stored
}

/// Messages of this size that no compression shrinks.
pub(crate) fn random_messages(kind: QueueKind, count: u64, bytes: usize) -> Vec<Message> {
    let mut random = std::fs::File::open("/dev/urandom").unwrap();
    let mut fill = |message: Message| {
        let mut payload = vec![0; bytes];
        random.read_exact(&mut payload).unwrap();
        Message { payload: payload.into(), ..message }
    };
    messages(kind, 1, count).into_iter().map(&mut fill).collect()
}

/// Reads to the end as the agent does, and checks that each batch begins with the last message of the one before.
pub(crate) async fn read_all(
    reader: &mut dyn QueueReader,
    channel: &Channel,
    from: &[u8],
    max_bytes: usize,
) -> Result<Vec<Message>> {
    let mut batch = reader.read(channel, from, max_bytes).await?;
    let mut all = batch.messages;
    while !batch.is_at_end {
        let last = all.pop().expect("a batch without messages is not at the end");
        batch = reader.read(channel, &last.id, max_bytes).await?;
        assert_eq!(batch.messages.first().map(|first| &first.id), Some(&last.id), "a gap");
        assert!(batch.is_at_end || batch.messages.len() >= 2, "no progress");
        all.append(&mut batch.messages);
    }
    Ok(all)
}

/// Compares without printing payloads.
#[track_caller]
pub(crate) fn assert_same(actual: &[Message], expected: &[Message]) {
    let ids = |messages: &[Message]| messages.iter().map(|message| message.id.clone()).collect::<Vec<_>>();
    assert_eq!(ids(actual), ids(expected));
    assert!(actual == expected, "the messages have the same IDs, but other content");
}

pub(crate) fn rocksmq(path: &Path) -> Queue {
    Queue::new(&QueueConfig::RocksMq { path: path.to_owned() }, None).unwrap()
}

pub(crate) fn woodpecker(bucket: &Bucket) -> Queue {
    Queue::new(&QueueConfig::Woodpecker, Some((bucket.clone(), "files".into()))).unwrap()
}
