//! For whom files are encrypted. Only a backup's configuration changes the recipients of an archive; a change of the
//! writer does not.

use eyrie_archive::limits::STILL_HERE_EVERY;
use eyrie_archive::unguarded;
use eyrie_archive::unguarded::catalog::{OpenOptions, Writer};
use eyrie_capture::maintenance::keys::{self, KeyChange};
use eyrie_catalog::record::{Opened, Source, WriterTookOver};
use eyrie_catalog::{RecordBody, WriterId};
use eyrie_object_storage::bucket::{Bucket, SecretSource};
use eyrie_object_storage::crypto::{Identities, keygen, ring_file};

use crate::common::sample::{contents, hasty, now};
use crate::common::{self, Etcd, take};

const RECIPIENTS: [&str; 2] = ["age1first", "age1second"];

#[tokio::test]
async fn a_writer_that_joins_keeps_the_recipients_of_the_last_backup() {
    let bucket = hasty();
    backup(&bucket, &[]).await;
    backup(&bucket, &RECIPIENTS).await;
    let joined = Writer::join(&bucket, &taking_over()).await.unwrap();
    assert_eq!(joined.catalog().sealed_to(), RECIPIENTS);
}

#[tokio::test]
async fn a_backup_that_continues_after_a_guest_keeps_the_recipients() {
    let bucket = hasty();
    let mut writer = backup(&bucket, &RECIPIENTS).await;
    let visit = RecordBody::WriterTookOver(WriterTookOver {
        fence: writer.catalog().fence() + 1,
        was: writer.me().clone(),
        why: "a verification".into(),
        sealed_to: RECIPIENTS.map(String::from).to_vec(),
        program: None,
        retention: None,
        accepted: Vec::new(),
    });
    let draft = writer.catalog().draft(&WriterId::new("elsewhere:1:a:guest").unwrap(), now(), visit).unwrap();
    bucket.create(draft.name().as_str(), draft.bytes().to_vec()).await.unwrap();

    writer.checkpoint().await.unwrap();
    assert!(writer.catalog().head().seq > draft.record().seq);
    assert_eq!(writer.catalog().sealed_to(), RECIPIENTS);
}

#[tokio::test]
async fn a_writer_that_renews_its_activity_keeps_the_recipients() {
    let mut writer = backup(&hasty(), &RECIPIENTS).await;
    let before = writer.catalog().head().seq;
    tokio::time::sleep(STILL_HERE_EVERY).await;
    writer.still_here().await.unwrap();
    assert!(writer.catalog().head().seq > before);
    assert_eq!(writer.catalog().sealed_to(), RECIPIENTS);
}

#[tokio::test]
async fn a_ring_opens_only_for_the_added_key_and_has_only_the_keys_that_it_names() {
    let dir = tempfile::tempdir().unwrap();
    let files = ["first", "second", "added"].map(|name| dir.path().join(name));
    let [first, second, added] = files.each_ref().map(|file| keygen(file, "today").unwrap().to_string());
    let sources = files.map(SecretSource::File);
    let bucket = Bucket::memory();
    backup(&bucket, &[first.as_str(), second.as_str()]).await;

    let archive = unguarded::open(&bucket).taking_over(true);
    let add = Identities::load(&sources[2..]).unwrap().to_recipients();
    let identities = Identities::load(&sources[..2]).unwrap();
    keys::change(&archive, &KeyChange { add, identities, ..KeyChange::default() }).await.unwrap();

    let ring = archive.read_catalog().await.unwrap().catalog.key_state().rings[0].clone();
    assert_eq!(ring.holds, [first.as_str()]);
    let rings = [ring_file(&ring.content).unwrap()];
    let known_to = |source: &SecretSource| Identities::load([source]).unwrap().with_keys_of(&rings).to_recipients();
    assert_eq!(known_to(&sources[1]).texts(), [second]);
    assert_eq!(known_to(&sources[2]).texts(), [added, first]);
}

#[tokio::test]
async fn segments_that_are_merged_during_a_backup_stay_encrypted() {
    let mut etcd = Etcd::start().await;
    let bucket = Bucket::memory();
    let mut job = common::backup(&etcd, None, &bucket).await;
    job.seal_to = Identities::generate().to_recipients();
    job.config.tail.segment_bytes = 1 << 19;
    take(&job).await.unwrap();
    // more than fits into one merged segment, so that an interval ends early
    for number in 0..21_u8 {
        etcd.put("key", vec![number; 900_000]).await;
    }
    take(&job).await.unwrap();

    let catalog = unguarded::open(&bucket).read_catalog().await.unwrap().catalog;
    assert!(catalog.current().tail.values().any(|piece| piece.segment.followed_as.is_some()), "nothing was merged");
    for (name, content) in contents(&bucket).await {
        assert!(!name.starts_with("tail/") || content.starts_with(b"age-encryption.org/"), "{name} is not encrypted");
    }
}

async fn backup(bucket: &Bucket, recipients: &[&str]) -> Writer {
    let source = Source { cluster: "00000000000000aa".into(), milvus_roots: vec!["by-dev".into()], objects: true };
    let opened = Opened { source, sealed_to: recipients.iter().copied().map(String::from).collect(), program: None };
    Writer::open(bucket, &opened, &taking_over()).await.unwrap()
}

fn taking_over() -> OpenOptions {
    OpenOptions { take_over: true, ..OpenOptions::default() }
}
