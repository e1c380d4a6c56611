//! The conformance suite on servers that others wrote.

use std::time::{Duration, SystemTime};

use eyrie_object_storage::testing::conformance;
use eyrie_test_support::object_servers::{BUCKET, ObjectServer, Product};
use futures::{StreamExt, TryStreamExt};

use crate::server::a_folder_goes_there_and_back;
use eyrie_object_storage::ErrorKind;
use eyrie_object_storage::bucket::{Bucket, BucketConfig, BucketUrl, CopyCheck, Secret, SecretSource};

/// More names than one page of a listing has.
const MANY: usize = 1100;

struct Foreign {
    server: ObjectServer,
    dir: tempfile::TempDir,
}

#[tokio::test]
async fn minio_is_a_bucket() {
    Foreign::start(Product::Minio).conform().await;
}

#[tokio::test]
async fn seaweedfs_is_a_bucket() {
    Foreign::start(Product::SeaweedFs).conform().await;
}

#[tokio::test]
async fn rclone_is_a_bucket() {
    Foreign::start(Product::Rclone).conform().await;
}

#[tokio::test]
async fn azurite_is_a_bucket() {
    let azure = Foreign::start(Product::Azurite);
    azure.conform().await;

    let other =
        Bucket::open(&BucketConfig { url: BucketUrl::parse("az://other").unwrap(), ..azure.config("") }).unwrap();
    let error = other.put("x", "x").await.unwrap_err();
    assert!(error.kind == ErrorKind::Config && error.to_string().contains("ContainerNotFound"), "{error}");
    other.create_bucket().await.unwrap();
    other.put("x", "x").await.unwrap();

    let error = Bucket::open(&azure.with_key("b3RoZXI=")).unwrap().read("x").await.unwrap_err();
    assert!(error.kind == ErrorKind::Denied && !format!("{error} {error:?}").contains("b3RoZXI="), "{error}");
}

#[tokio::test]
async fn fake_gcs_is_a_bucket() {
    let gcs = Foreign::start(Product::FakeGcs);
    gcs.conform().await;

    // an invalid account file is rejected, and no other credentials of the machine are used
    let error = Bucket::open(&gcs.with_key("canary-51")).unwrap_err();
    assert!(error.to_string().contains("service account") && !format!("{error:?}").contains("canary"), "{error}");
}

#[tokio::test]
async fn a_bucket_with_versions_is_read_as_it_was() {
    let minio = Foreign::start(Product::Minio);
    let enable = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
    minio.server.request("PUT", &format!("{BUCKET}?versioning="), &["-d", enable]).unwrap();
    let bucket = minio.bucket("some");
    for (name, content) in [("a", "first"), ("a", "kept"), ("ab", "kept"), ("gone", "x"), ("ü +%", "kept")] {
        bucket.put(name, content).await.unwrap();
    }
    bucket.delete("gone").await.unwrap();

    let pause = || tokio::time::sleep(Duration::from_millis(1100));
    pause().await;
    let earlier = BucketConfig { as_of: Some(SystemTime::now()), ..minio.config("some") };
    pause().await;
    // the right version is not on the first page
    for _ in 0..MANY {
        bucket.put("a", "ransom").await.unwrap();
    }
    bucket.delete("ü +%").await.unwrap();
    bucket.put("gone", "ransom").await.unwrap();

    let unlisted = Bucket::open(&earlier).unwrap();
    let listed = Bucket::open(&earlier).unwrap();
    let names: Vec<String> = listed.list("").map_ok(|entry| entry.key).try_collect().await.unwrap();
    assert_eq!(names, ["a", "ab", "ü +%"]);
    for bucket in [unlisted, listed] {
        for name in &names {
            assert_eq!(bucket.read(name).await.unwrap(), "kept", "{name}");
        }
        assert!(bucket.stat("gone").await.unwrap().is_none());
        assert_eq!(bucket.put("a", "x").await.unwrap_err().kind, ErrorKind::Config);
    }
}

impl Foreign {
    fn start(product: Product) -> Self {
        let dir = tempfile::tempdir().unwrap();
        Self { server: ObjectServer::start(product, &dir.path().join("server")).unwrap(), dir }
    }

    fn config(&self, folder: &str) -> BucketConfig {
        yaml_serde::from_str(&self.server.settings(folder)).unwrap()
    }

    fn with_key(&self, key: &str) -> BucketConfig {
        BucketConfig { secret_key: Some(SecretSource::Given(Secret::new(key))), ..self.config("") }
    }

    fn bucket(&self, folder: &str) -> Bucket {
        Bucket::open(&self.config(folder)).unwrap()
    }

    async fn conform(&self) {
        let one = self.bucket("some/prefix");
        let other = self.bucket("other");
        conformance::run(&one).await;
        one.put("ü +%.bin", "content").await.unwrap();
        other.copy_from(&one, "ü +%.bin", "copied/ü +%.bin", CopyCheck::Hash).await.unwrap();
        assert_eq!(other.read("copied/ü +%.bin").await.unwrap(), "content");
        a_folder_goes_there_and_back(self.dir.path(), &self.bucket("mirror")).await;

        let many = &self.bucket("many");
        let names: Vec<String> = (0..MANY).map(|number| format!("{}/{number:04}%p", number / 400)).collect();
        let writes = futures::stream::iter(&names).map(|name| many.put(name, "x")).buffer_unordered(8);
        writes.try_collect::<Vec<_>>().await.unwrap();
        let mut listed: Vec<String> = many.list("").map_ok(|entry| entry.key).try_collect().await.unwrap();
        listed.sort();
        assert_eq!(listed, names);
    }
}
