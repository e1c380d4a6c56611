use eyrie_archive::rows::{self, Part};
use eyrie_archive::unguarded::catalog::{OpenOptions, Writer};
use eyrie_archive::unguarded::{self, row_files};
use eyrie_catalog::RecordBody;
use eyrie_catalog::record::{self, ChannelMark, Opened, RowLogStart, RowStop, RowsCut, RowsMerged, RowsStopped};
use eyrie_milvus_formats::wal::{LogPositions, describe_tick};
use eyrie_milvus_formats::{Roots, proto};
use eyrie_object_storage::bucket::Bucket;
use eyrie_object_storage::crypto::Recipients;
use eyrie_test_support::assert_says;

use super::*;

/// Properties of the streaming service, with protobuf messages in base 64.
const DELETE_IN_COLLECTION_10: [(&str, &str); 2] = [("_t", "3"), ("_h", "CAo=")];
const COLLECTION_11: (&str, &str) = ("_h", "CAs=");
const TRANSACTION: (&str, &str) = ("_tx", "CAE=");

/// An archive with a row log. Collection 10 has two shards, whose checkpoints are at 100 ms.
struct Scene {
    writer: Writer,
    cut: RowsCut,
}

#[tokio::test]
async fn each_committed_write_of_the_collection_is_read_once_wherever_a_merge_interrupts() {
    let messages: [(&str, &[(&str, &str)]); 7] = [
        ("dml_0", &[]),
        ("dml_0", &[COLLECTION_11]),
        ("dml_0", &[TRANSACTION, ("_t", "900")]),
        ("dml_0", &[TRANSACTION]),
        ("dml_1", &[]),
        ("dml_0", &[TRANSACTION, ("_t", "901")]),
        ("dml_0", &[TRANSACTION, ("_t", "900")]),
    ];
    for read_count in 0..messages.len() {
        let (mut scene, mut log) = Scene::open().await;
        let mut files = Vec::new();
        let mut seen = Vec::new();
        for (channel, properties) in messages {
            files.push(scene.append(channel, properties).await);
            log.refresh().await.unwrap();
            if files.len() <= read_count {
                seen.extend(follow(&mut log).await.unwrap());
            }
        }

        let file = row_files::merge(scene.writer.bucket().clone(), TimelineId(1), files.clone()).await.unwrap();
        scene.record(RecordBody::RowsMerged(RowsMerged { log: scene.cut.log.began_ms, file })).await;
        for file in files {
            scene.writer.bucket().delete(file.stored.path.as_str()).await.unwrap();
        }

        seen.extend(follow(&mut log).await.unwrap());
        assert_eq!(seen, [(0, 101), (1, 105), (0, 106)], "{read_count} were read before the merge");
    }
}

#[tokio::test]
async fn whatever_may_hide_a_later_write_is_an_error() {
    let of_messages = ["truncation", "unreadable", "unknown", "no beginning"];
    let of_logs = ["lost part", "lost file", "lost log", "disabled", "new log", "late start", "channel", "timeline"];
    for case in of_messages.into_iter().chain(of_logs) {
        let (mut scene, mut log) = Scene::open().await;
        let first = scene.append("dml_0", &[]).await;
        let stop = |kind| RecordBody::RowsStopped(RowsStopped::new(kind, "a test"));
        let source = scene.writer.catalog().current().source.clone();
        let began = record::TimelineBegan { parent: None, why: "a test".into(), source };

        match case {
            "truncation" => drop(scene.append("dml_1", &[("_t", "38"), ("_bh", "")]).await),
            "unreadable" => drop(scene.append("dml_1", &[("_tt", "?")]).await),
            "unknown" => drop(scene.append("dml_1", &[("_t", "77")]).await),
            "no beginning" => drop(scene.append("dml_1", &[TRANSACTION]).await),
            "lost part" => scene.cut.mark.parts += 1,
            "lost file" => scene.writer.bucket().delete(first.stored.path.as_str()).await.unwrap(),
            "lost log" => scene.record(stop(RowStop::Lost)).await,
            "disabled" => scene.record(stop(RowStop::Disabled)).await,
            "new log" => scene.begin_log().log.from = Revision(2),
            "late start" => scene.begin_log().log.lacks_until_ms = Some(UnixMillis(101)),
            "channel" => scene.begin_log().mark.channels.truncate(1),
            _ => {
                scene.record(RecordBody::TimelineBegan(began)).await;
                scene.begin_log();
            }
        }
        if case != "disabled" {
            scene.append("dml_0", &[]).await;
        }

        let error = log.refresh().await.and(follow(&mut log).await).expect_err(case);
        assert_eq!(error.kind, ErrorKind::NotRestorable, "{case}: {error}");
        assert_says!(error.what(), "log_lacks_writes");
    }
}

/// The shard and the millisecond of each new write.
async fn follow(log: &mut RowLogReader) -> Result<Vec<(usize, u64)>> {
    let mut seen = Vec::new();
    log.follow(&mut |shard, message| {
        seen.push((shard, message.time.unix_ms()));
        Ok(())
    })
    .await?;
    Ok(seen)
}

impl Scene {
    async fn open() -> (Self, RowLogReader) {
        let source = record::Source { cluster: "00000000000000aa".into(), milvus_roots: Vec::new(), objects: false };
        let opened = Opened { source, sealed_to: Vec::new(), program: None };
        let mut writer = Writer::open(&Bucket::memory(), &opened, &OpenOptions::default()).await.unwrap();

        let at = UnixMillis(100);
        let from = Revision(1);
        let channels = ["dml_0", "dml_1"].map(String::from).map(|name| ChannelMark {
            name,
            since_ms: at,
            id: Vec::new(),
            time: None,
            complete_ms: at,
            queue: None,
        });
        let log = RowLogStart { began_ms: at, from, queue: "kafka".into(), is_streaming: true, lacks_until_ms: None };
        let mark = RowMark { newest_ms: at, until_ms: at, channels: channels.into(), ..RowMark::default() };
        let cut = RowsCut { log, file: None, mark };
        writer.append(RecordBody::RowsCut(cut.clone())).await.unwrap();

        let virtual_channel_names = vec!["dml_0_10v0".into(), "dml_1_10v1".into()];
        let create_time = HybridTs::from_unix_ms(100).0;
        let info = proto::CollectionInfo { create_time, virtual_channel_names, ..Default::default() };
        let key = b"by-dev/meta/root-coord/database/collection-info/1/10".to_vec();
        let shards = LogPositions::read(&Roots::new("by-dev"), [(key, prost::Message::encode_to_vec(&info))]).shards;
        let archive = unguarded::open(writer.bucket());
        let reading = archive.read_catalog().await.unwrap();
        (Self { writer, cut }, RowLogReader::open(&archive, reading, (TimelineId(1), from), shards).unwrap())
    }

    /// Stores a delete with these changes to its properties, a millisecond after the last message.
    async fn append(&mut self, channel: &str, changes: &[(&str, &str)]) -> RowFile {
        let RowMark { parts: number, newest_ms: before_ms, .. } = self.cut.mark;
        let at = UnixMillis(before_ms.0 + 1);
        let time = HybridTs::from_unix_ms(at.unsigned());
        let mut properties = describe_tick(time);
        properties.extend(
            DELETE_IN_COLLECTION_10.iter().chain(changes).map(|&(name, text)| (name.to_owned(), text.to_owned())),
        );
        let message = Message { id: bytes::Bytes::new(), properties, payload: bytes::Bytes::new() };

        let mut part = Part { number, oldest_ms: at, before_ms, newest_ms: at, ..Part::default() };
        rows::encode_message(&mut part.content, channel, time, &message);
        let timeline = self.writer.catalog().current().id;
        let file = row_files::write(self.writer.bucket(), &Recipients::none(), timeline, part).await.unwrap();
        self.cut.mark =
            RowMark { parts: number + 1, newest_ms: at, complete_ms: at, until_ms: at, ..self.cut.mark.clone() };
        self.record(RecordBody::RowsCut(RowsCut { file: Some(file.clone()), ..self.cut.clone() })).await;
        file
    }

    /// Lets the next message begin another log.
    fn begin_log(&mut self) -> &mut RowsCut {
        self.cut.log.began_ms.0 += 1;
        self.cut.mark.parts = 0;
        &mut self.cut
    }

    async fn record(&mut self, what: RecordBody) {
        self.writer.append(what).await.unwrap();
    }
}
