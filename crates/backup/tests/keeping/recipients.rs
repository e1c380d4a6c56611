//! Only a backup's configuration changes the recipients of an archive; a change of the writer does not.

use eyrie_archive::record::{Opened, Source, WriterTookOver};
use eyrie_archive::{RecordBody, WriterId};
use eyrie_backup::limits::STILL_HERE_EVERY;
use eyrie_backup::repository::catalog::{OpenOptions, Writer};
use eyrie_object_storage::bucket::Bucket;

use super::sample::{hasty, now};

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

async fn backup(bucket: &Bucket, recipients: &[&str]) -> Writer {
    let source = Source { cluster: "00000000000000aa".into(), milvus_roots: vec!["by-dev".into()], objects: true };
    let opened = Opened { source, sealed_to: recipients.iter().copied().map(String::from).collect(), program: None };
    Writer::open(bucket, &opened, &taking_over()).await.unwrap()
}

fn taking_over() -> OpenOptions {
    OpenOptions { take_over: true, ..OpenOptions::default() }
}
