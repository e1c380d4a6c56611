//! Tests of GCS and Azure behavior that the emulators don't reproduce, with mock servers.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use axum::extract::Request;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use futures::TryStreamExt;

use crate::ErrorKind;
use crate::bucket::{Bucket, BucketConfig, BucketUrl, CopyCheck, Secret, SecretSource};

/// Starts a server that passes every request to `respond`.
async fn start(respond: impl Fn(&Request) -> Response + Clone + Send + Sync + 'static) -> String {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = format!("http://{}", listener.local_addr().unwrap());
    let app = axum::Router::new().fallback(move |request: Request| {
        let response = respond(&request);
        async move { response }
    });
    tokio::spawn(async move { axum::serve(listener, app).await });
    endpoint
}

fn azure(endpoint: &str) -> Bucket {
    let secret = |text: &str| Some(SecretSource::Given(Secret::new(text)));
    let config = BucketConfig {
        endpoint: Some(format!("{endpoint}/birds")),
        access_key: secret("birds"),
        secret_key: secret("ZXlyaWUtdGVzdA=="),
        ..BucketConfig::new(BucketUrl::parse("az://nests").unwrap())
    };
    Bucket::open(&config).unwrap()
}

#[tokio::test]
async fn directories_of_azure_are_no_objects() {
    let blob = |name: &str, len: u8, kind: &str| {
        format!(
            "<Blob><Name>{name}</Name><Properties><Last-Modified>Sat, 19 Dec 2026 10:00:00 GMT</Last-Modified><Etag>0x1</Etag>\
             <ResourceType>{kind}</ResourceType><Content-Length>{len}</Content-Length></Properties></Blob>"
        )
    };
    let blobs = [blob("a", 0, "directory"), blob("a/b", 3, "file"), blob("c", 0, "file")].concat();
    let page =
        format!("<?xml version=\"1.0\"?><EnumerationResults><Blobs>{blobs}</Blobs><NextMarker /></EnumerationResults>");
    let bucket = azure(&start(move |_| page.clone().into_response()).await);
    let names: Vec<String> = bucket.list("").map_ok(|entry| entry.key).try_collect().await.unwrap();
    assert_eq!(names, ["a/b", "c"]);
}

/// Azure completes some copies after its response. Until then the copy is empty.
#[tokio::test]
async fn a_copy_that_azure_makes_later_is_waited_for() {
    let asked = Arc::<AtomicUsize>::default();
    let counted = asked.clone();
    let endpoint = start(move |request| {
        let is_copy = request.uri().path().ends_with("/to");
        let status = match (request.method().as_str(), is_copy) {
            ("PUT", _) => return (StatusCode::ACCEPTED, [("x-ms-copy-status", "pending")]).into_response(),
            (_, true) if counted.fetch_add(1, Ordering::Relaxed) == 0 => "pending",
            _ => "success",
        };
        let len = if status == "pending" { "0" } else { "7" };
        let headers = [("x-ms-copy-status", status), ("content-length", len), ("etag", "0x1")];
        (headers, [("last-modified", "Sat, 19 Dec 2026 10:00:00 GMT")]).into_response()
    });
    let bucket = azure(&endpoint.await);
    let copied = bucket.copy_from(&bucket, "from", "to", CopyCheck::Length).await.unwrap();
    assert_eq!((copied.server_side, copied.len), (true, 7));
    assert!(asked.load(Ordering::Relaxed) >= 2);
}

/// GCS includes the names of bucket and object in its error messages.
#[tokio::test]
async fn a_missing_object_in_a_bucket_with_a_telling_name_is_only_missing() {
    let endpoint = start(|request| {
        let text = format!("No such object: worm-retention/{}", request.uri().path());
        (StatusCode::NOT_FOUND, text).into_response()
    });
    let url = BucketUrl::parse("gs://worm-retention").unwrap();
    let config = BucketConfig { endpoint: Some(endpoint.await), ..BucketConfig::new(url) };
    let bucket = Bucket::open(&config).unwrap();
    assert_eq!(bucket.read("legal hold/ExpiredToken").await.unwrap_err().kind, ErrorKind::NotFound);
    assert!(bucket.stat("ObjectLock").await.unwrap().is_none());
}
