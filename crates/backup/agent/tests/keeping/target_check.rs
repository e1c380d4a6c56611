//! The check for a running Milvus needs the archive.

use eyrie_agent::recovery::check_target;
use eyrie_archive::config::Config;
use eyrie_archive::{Archive, ErrorKind};
use eyrie_object_storage as storage;
use eyrie_object_storage::bucket::Bucket;
use eyrie_object_storage::crypto::Identities;
use eyrie_object_storage::progress::Reporter;
use eyrie_restore::whole::{ObjectMode, ObjectsTarget, Request};
use eyrie_test_support::ports;

use crate::common::verbatim;

#[tokio::test]
async fn restore_into_a_used_bucket_is_not_cleared_while_the_archive_does_not_respond() {
    let dir = tempfile::tempdir().unwrap();
    let key = dir.path().join("key");
    std::fs::write(&key, "some-key").unwrap();
    let key = key.display();
    let port = ports::free().unwrap();
    let server = format!(
        "endpoint: 'http://127.0.0.1:{port}', access-key: !file '{key}', secret-key: !file '{key}', retry: {{attempts: 1}}"
    );
    let text = format!(
        "source: {{endpoints: ['127.0.0.1:{port}']}}\n\
         milvus: {{root: by-dev, bucket: {{url: 's3://milvus', {server}}}}}\n\
         archive: {{url: 's3://backups', {server}}}\n"
    );
    let with_milvus = Config::parse(&text).unwrap();
    let without_milvus = Config { milvus: None, ..with_milvus.clone() };

    let bucket = Bucket::open(&with_milvus.milvus.as_ref().unwrap().bucket).unwrap();
    let objects = ObjectMode::Restore(ObjectsTarget { bucket, at: None, from: None, into_existing: true });
    let request = Request { objects, ..verbatim(dir.path()) };

    for config in [with_milvus, without_milvus] {
        let archive = Archive::open(&config, &Identities::default()).unwrap();
        let error = check_target(&config, &archive, &request, false, &Reporter::none()).await.unwrap_err();
        assert_eq!(error.kind, ErrorKind::Storage(storage::ErrorKind::Unavailable), "{error}");
    }
}
