//! Tests with the S3 server moto, which enforces conditional writes but checks no signatures.

use eyrie_object_storage::testing::{conformance, open_s3_with_small_parts};
use eyrie_test_support::assert_says;
use sha2::Digest;

use crate::server::Server;
use eyrie_object_storage::ErrorKind;
use eyrie_object_storage::bucket::{Bucket, BucketConfig, BucketUrl, CopyCheck, RetryConfig};

/// Starts moto. Its threads check the condition of a write before they write, so without a lock two racing writes can both win.
const START_WITH_ATOMIC_WRITES: &str = "
import threading, moto.server
from moto.s3.responses import S3Response
lock, put_object = threading.Lock(), S3Response.put_object
def put_atomically(response):
    with lock:
        return put_object(response)
S3Response.put_object = put_atomically
moto.server.main()
";

/// A running server with two empty buckets, stopped on drop.
struct Moto(Server);

impl Moto {
    async fn start() -> Self {
        let server = Server::start(eyrie_test_support::peers::moto().unwrap().join("bin/python"), |port| {
            ["-c", START_WITH_ATOMIC_WRITES, "-H", "127.0.0.1", "-p", &port.to_string()].map(str::to_owned).into()
        });
        let moto = Self(server.await);
        let _ = rustls::crypto::ring::default_provider().install_default();
        for bucket in ["one", "two"] {
            let made = reqwest::Client::new().put(format!("{}/{bucket}", moto.0.endpoint)).send().await.unwrap();
            assert!(made.status().is_success());
        }
        moto
    }

    fn config(&self, url: &str) -> BucketConfig {
        BucketConfig {
            endpoint: Some(self.0.endpoint.clone()),
            access_key: Some(self.0.secret("access", "test-access")),
            secret_key: Some(self.0.secret("secret", "test-secret")),
            timeout_secs: 120,
            ..BucketConfig::new(BucketUrl::parse(url).unwrap())
        }
    }

    fn bucket(&self, url: &str) -> Bucket {
        Bucket::open(&self.config(url)).unwrap()
    }
}

/// A single test, because the server takes seconds to start.
#[tokio::test]
async fn s3_is_a_bucket() {
    let moto = Moto::start().await;
    conformance::run(&moto.bucket("s3://one/some/prefix")).await;
    conformance::names_are_kept_byte_for_byte(&moto.bucket("s3://one/names")).await;
    copies_between_buckets_are_the_stores_work(&moto).await;
    a_copy_in_parts_is_whole(&moto).await;
    a_wrong_bucket_says_so(&moto).await;
    a_batch_deletes_exactly_its_names(&moto).await;
    crate::server::a_folder_goes_there_and_back(moto.0.dir.path(), &moto.bucket("s3://two/mirror")).await;
}

async fn copies_between_buckets_are_the_stores_work(moto: &Moto) {
    let one = moto.bucket("s3://one/from");
    let two = moto.bucket("s3://two/to");
    one.put("a/ü +%.bin", "content").await.unwrap();
    let copied = two.copy_from(&one, "a/ü +%.bin", "b/ü +%.bin", CopyCheck::Hash).await.unwrap();
    assert!(copied.server_side && copied.len == 7);
    assert_eq!(copied.content.unwrap().hash[..], sha2::Sha256::digest("content")[..]);
    assert_eq!(two.read("b/ü +%.bin").await.unwrap(), "content");
    // Other credentials may not be able to read the source, so the copy is streamed.
    let config = BucketConfig { access_key: Some(moto.0.secret("other", "test-other")), ..moto.config("s3://two/to") };
    let stranger = Bucket::open(&config).unwrap();
    let copied = stranger.copy_from(&one, "a/ü +%.bin", "c", CopyCheck::Length).await.unwrap();
    assert!(!copied.server_side && copied.content.is_some());
    let gone = two.copy_from(&one, "none", "d", CopyCheck::Length).await.unwrap_err();
    assert_eq!((gone.kind, gone.operation.unwrap().bucket.as_str()), (ErrorKind::NotFound, "s3://one/from"));
}

async fn a_batch_deletes_exactly_its_names(moto: &Moto) {
    let bucket = moto.bucket("s3://one/batch");
    for name in ["a%p1+b", "b", "kept"] {
        bucket.put(name, "x").await.unwrap();
    }
    assert!(!bucket.try_delete_batch(&["kept "]).await);
    assert!(bucket.try_delete_batch(&["a%p1+b", "b", "absent"]).await);
    for (name, exists) in [("a%p1+b", false), ("b", false), ("kept", true)] {
        assert_eq!(bucket.stat(name).await.unwrap().is_some(), exists, "{name}");
    }
}

async fn a_copy_in_parts_is_whole(moto: &Moto) {
    let one = moto.bucket("s3://one");
    let two = moto.bucket("s3://two");
    let body: Vec<u8> = (0..12 << 20).map(|n: u32| (n / 3 % 251) as u8).collect();
    one.put("large", body.clone()).await.unwrap();
    let copying = open_s3_with_small_parts(&moto.config("s3://two"), "two");
    let copied = copying.copy_from(&one, "large", "large-copy", CopyCheck::Length).await.unwrap();
    assert!(copied.server_side && two.read("large-copy").await.unwrap() == body);
}

async fn a_wrong_bucket_says_so(moto: &Moto) {
    let error = moto.bucket("s3://no-such-bucket").put("x", "x").await.unwrap_err();
    assert_eq!(error.kind, ErrorKind::Config, "{error}");
    assert!(error.to_string().contains("NoSuchBucket"), "{error}");
    let retry = RetryConfig { attempts: 2, pause_first_millis: 1, ..RetryConfig::default() };
    let nobody = BucketConfig { endpoint: Some("http://127.0.0.1:1".into()), retry, ..moto.config("s3://one") };
    let error = Bucket::open(&nobody).unwrap().read("x").await.unwrap_err();
    assert_eq!(error.kind, ErrorKind::Unavailable, "{error}");
    assert_says!(error, "attempts_are_counted", 2);
    assert!(!format!("{error} {error:?}").contains("test-secret"));
}
