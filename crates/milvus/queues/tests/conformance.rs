//! What every queue must do.

use eyrie_milvus_formats::QueueKind;
use eyrie_milvus_queues::{ErrorKind, Message, Queue, QueueWriter};

use crate::common::{assert_same, channel, expect, messages, read_all, write};

/// Runs all checks, each on a new queue, or on other channels of a broker. `large_bytes` is the size of the largest message.
pub(crate) async fn run(kind: QueueKind, large_bytes: usize, mut new_queue: impl FnMut() -> Queue) {
    channels_are_read_back_from_any_message(kind, &new_queue()).await;
    follower_gets_each_message_once(kind, &new_queue()).await;
    interrupted_restore_is_continued(kind, &new_queue()).await;
    other_messages_are_refused_and_kept(kind, &new_queue()).await;
    dry_run_predicts_the_result_and_writes_nothing(kind, &new_queue()).await;
    large_message_is_kept(kind, &new_queue(), large_bytes).await;
    only_the_named_topics_of_a_broker_are_deleted(kind, &new_queue()).await;
}

async fn channels_are_read_back_from_any_message(kind: QueueKind, queue: &Queue) {
    // One name is a prefix of another, and one channel stays empty.
    let channels = [channel(1), channel(10), channel(2)];
    let written = [messages(kind, 1, 45), messages(kind, 2, 45)];
    assert!(queue.is_empty(&channels).await.unwrap());

    let mut writer = queue.writer(&channels).await.unwrap();
    for (first, second) in written[0].chunks(4).zip(written[1].chunks(4)) {
        writer.append(&channels[0], first.to_vec()).await.unwrap();
        writer.append(&channels[1], second.to_vec()).await.unwrap();
    }
    writer.finish().await.unwrap();
    assert!(!queue.is_empty(&channels).await.unwrap());

    let written =
        [expect(kind, queue, &channels[0], &written[0]).await, expect(kind, queue, &channels[1], &written[1]).await];
    let mut reader = queue.reader();
    for max_bytes in [0, 50_000, usize::MAX] {
        for (channel, written) in channels.iter().zip(&written) {
            assert_same(&read_all(&mut *reader, channel, kind.start(), max_bytes).await.unwrap(), written);
        }
    }
    for (position, message) in written[0].iter().enumerate().rev() {
        let batch = reader.read(&channels[0], &message.id, 0).await.unwrap();
        assert_same(&batch.messages, &written[0][position..45.min(position + 2)]);
        assert!(!batch.is_at_end || position >= 43);
    }

    let later = messages(kind, 1, 60);
    for (channel, from) in [(1, &later[45].id[..]), (1, &later[59].id), (2, kind.start()), (3, kind.start())] {
        let batch = reader.read(&self::channel(channel), from, 1000).await.unwrap();
        assert!(batch.messages.is_empty() && batch.is_at_end, "channel {channel}");
    }
    assert_eq!(reader.read(&channels[0], b"\xff", 0).await.unwrap_err().kind, ErrorKind::Config);
}

async fn follower_gets_each_message_once(kind: QueueKind, queue: &Queue) {
    // They are as small as time ticks, which readers remember.
    let shrink = |message: Message| Message { payload: message.id.clone(), ..message };
    let all: Vec<_> = messages(kind, 1, 16).into_iter().map(shrink).collect();
    let mut reader = queue.reader();

    for count in 2..=all.len() {
        write(queue, &channel(4), &all[..count]).await.unwrap();
        let all = expect(kind, queue, &channel(4), &all[..count]).await;
        let new = read_all(&mut *reader, &channel(4), &all[count - 2].id, 1 << 20).await.unwrap();
        assert_same(&new, &all[count - 2..count]);
        let idle = read_all(&mut *reader, &channel(4), &all[count - 1].id, 1 << 20).await.unwrap();
        assert_same(&idle, &all[count - 1..count]);
    }
}

async fn interrupted_restore_is_continued(kind: QueueKind, queue: &Queue) {
    let all = messages(kind, 1, 30);
    for count in [0, 3, 7, 8, 22] {
        let mut writer = queue.writer(&[channel(5)]).await.unwrap();
        writer.append(&channel(5), all[..count].to_vec()).await.unwrap();
    }

    let key_names = |keys: Vec<(String, _)>| keys.into_iter().map(|(name, _)| name).collect::<Vec<_>>();
    let first = write(queue, &channel(5), &all).await.unwrap();
    let second = write(queue, &channel(5), &all).await.unwrap();
    assert_eq!(key_names(first.keys), key_names(second.keys));
    expect(kind, queue, &channel(5), &all).await;
}

async fn other_messages_are_refused_and_kept(kind: QueueKind, queue: &Queue) {
    let existing = messages(kind, 1, 12);
    write(queue, &channel(6), &existing).await.unwrap();

    let mut changed = messages(kind, 1, 20);
    changed[11].properties.insert("a".into(), "b".into());
    for other in [&messages(kind, 2, 20)[..], &changed, &existing[..11], &existing[1..], &[]] {
        assert_eq!(write(queue, &channel(6), other).await.unwrap_err().kind, ErrorKind::NotEmpty);
    }

    let mut writer = queue.writer(&[channel(6)]).await.unwrap();
    writer.append(&channel(6), existing.clone()).await.unwrap();
    writer.append(&channel(7), existing.clone()).await.unwrap_err();
    writer.finish().await.unwrap_err();
    expect(kind, queue, &channel(6), &existing).await;
}

async fn dry_run_predicts_the_result_and_writes_nothing(kind: QueueKind, queue: &Queue) {
    let channels = [channel(77)];
    let all = messages(kind, 1, 30);
    let feed = async |mut writer: QueueWriter, messages: &[Message]| {
        for part in messages.chunks(5) {
            writer.append(&channels[0], part.to_vec()).await?;
        }
        writer.finish().await
    };

    let predicted = feed(queue.dry_writer(&channels), &all[..20]).await.unwrap();
    assert!(queue.is_empty(&channels).await.unwrap());
    assert_eq!(write(queue, &channels[0], &all[..20]).await.unwrap(), predicted);

    feed(queue.comparing_writer(&channels).await.unwrap(), &all[..]).await.unwrap();
    for other in [&messages(kind, 2, 30)[..], &all[..19]] {
        let refused = feed(queue.comparing_writer(&channels).await.unwrap(), other).await;
        assert_eq!(refused.unwrap_err().kind, ErrorKind::NotEmpty);
    }
    expect(kind, queue, &channels[0], &all[..20]).await;
}

async fn large_message_is_kept(kind: QueueKind, queue: &Queue, large_bytes: usize) {
    let mut all = messages(kind, 1, 4);
    all[1].payload = vec![7; large_bytes].into();
    write(queue, &channel(8), &all).await.unwrap();
    expect(kind, queue, &channel(8), &all).await;
}

async fn only_the_named_topics_of_a_broker_are_deleted(kind: QueueKind, queue: &Queue) {
    let deleted = channel(9);
    let kept = channel(90);
    let old = messages(kind, 1, 5);
    write(queue, &deleted, &old).await.unwrap();
    let names = [deleted.name.clone(), channel(99).name];
    if !matches!(kind, QueueKind::Kafka | QueueKind::Pulsar) {
        queue.delete_topics(&names).await.unwrap_err();
        expect(kind, queue, &deleted, &old).await;
        return;
    }

    write(queue, &kept, &old).await.unwrap();
    assert!(queue.list_topics().await.unwrap().contains(&deleted.name));
    queue.delete_topics(&names).await.unwrap();
    expect(kind, queue, &kept, &old).await;

    let new = messages(kind, 2, 3);
    write(queue, &deleted, &new).await.unwrap();
    expect(kind, queue, &deleted, &new).await;
}
