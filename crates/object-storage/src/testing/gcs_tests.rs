//! Tests with a GCS emulator, which supports neither conditional writes nor multipart uploads. Those are not tested
//! with GCS.

use super::server_tests::{Server, a_folder_goes_there_and_back};
use crate::bucket::{Bucket, BucketConfig, BucketUrl, CopyCheck, Created, SecretSource};

#[tokio::test]
async fn gcs_is_a_bucket() {
    let server = Server::start("gcs/run", |port| vec![port.to_string(), "birds".into()]).await;
    let open = |url: &str, key: Option<SecretSource>| {
        Bucket::open(&BucketConfig {
            endpoint: Some(server.endpoint.clone()),
            secret_key: key,
            ..BucketConfig::new(BucketUrl::parse(url).unwrap())
        })
    };
    let bucket = open("gs://birds/some/prefix", None).unwrap();
    super::conformance::objects_come_back_whole(&bucket).await;
    super::conformance::ranges_are_exact(&bucket).await;
    super::conformance::listings_have_all_below_a_prefix(&bucket).await;
    let other = open("gs://birds/other", None).unwrap();
    bucket.put("ü +%.bin", "content").await.unwrap();
    assert!(other.copy_from(&bucket, "ü +%.bin", "copy", CopyCheck::Length).await.unwrap().server_side);
    assert_eq!(other.read("copy").await.unwrap(), "content");
    a_folder_goes_there_and_back(&server, &open("gs://birds/mirror", None).unwrap()).await;

    // The emulator ignores the condition, so writers use claims.
    assert_eq!(bucket.create("once", "x").await.unwrap(), Created::New);
    assert_eq!(bucket.create("once", "y").await.unwrap(), Created::Conflict);
    // Invalid account files are rejected, and no other credentials of the machine are used.
    let error = open("gs://birds", Some(server.secret("key", "canary-51"))).unwrap_err();
    assert!(error.to_string().contains("service account") && !format!("{error:?}").contains("canary"), "{error}");
}
