//! Progress notifications of watches never go back, and do not stop.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::time::Duration;

use anyhow::{Context, Result};
use eyrie_api::pb::kv_client::KvClient;
use eyrie_api::pb::{PutRequest, WatchCreateRequest};
use eyrie_tests::binaries::Program;
use eyrie_tests::store::Setup;
use eyrie_tests::watching::{Watching, on_prefix};
use tonic::transport::Channel;

const INTERVAL: &str = "--watch-progress-notify-interval=100ms";

async fn put(kv: &mut KvClient<Channel>, key: &'static str, len: usize) -> Result<i64> {
    let request = PutRequest { key: key.into(), value: vec![7; len].into(), ..Default::default() };
    Ok(kv.put(request).await?.into_inner().header.context("a header")?.revision)
}

#[tokio::test]
async fn periodic_notifications_go_on_after_an_event() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let store = Setup::new(&Program::under_test()?, dir.path())?.flags(&[INTERVAL]).start()?;
    let watch = WatchCreateRequest { progress_notify: true, ..on_prefix("a", 0) };
    let mut watching = Watching::begin(&store.endpoint(), vec![watch]).await?;
    assert!(watching.answer().await?.created);

    store.etcdctl_ok(&["put", "a", "1"])?;
    while watching.answer().await?.events.is_empty() {}

    for _ in 0..3 {
        assert_eq!(watching.answer().await?.header.context("a header")?.revision, 2);
    }
    Ok(())
}

#[test]
fn periodic_notifications_go_on_through_the_gateway() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let store = Setup::new(&Program::under_test()?, dir.path())?.flags(&[INTERVAL]).start()?;
    store.etcdctl_ok(&["put", "a", "1"])?;

    let mut connection = TcpStream::connect(store.endpoint())?;
    connection.set_read_timeout(Some(Duration::from_secs(20)))?;
    let body = r#"{"create_request":{"key":"YQ==","start_revision":1,"progress_notify":true}}"#;
    write!(connection, "POST /v3/watch HTTP/1.0\r\nContent-Length: {}\r\n\r\n{body}", body.len())?;

    let lines = BufReader::new(connection).lines().map_while(Result::ok);
    let after_event = lines.skip_while(|line| !line.contains("events")).skip(1);
    assert_eq!(after_event.take(3).filter(|line| line.contains(r#""revision":"2""#)).count(), 3);
    Ok(())
}

#[tokio::test]
async fn requests_are_answered_during_catch_up_and_writes() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let store = Setup::new(&Program::under_test()?, dir.path())?.flags(&[INTERVAL, "--unsafe-no-fsync"]).start()?;
    let mut kv = KvClient::new(store.channel().await?);
    for _ in 0..40 {
        put(&mut kv, "a", 500_000).await?;
    }
    for key in ["a", "b", "a", "b"] {
        let mut kv = kv.clone();
        tokio::spawn(async move { while put(&mut kv, key, 1).await.is_ok() {} });
    }
    let quiet = WatchCreateRequest { progress_notify: true, ..on_prefix("c", 0) };
    let mut watching = Watching::begin(&store.endpoint(), vec![on_prefix("a", 1), on_prefix("b", 1), quiet]).await?;

    let mut newest_seen = 0;
    let mut promised = 0;
    for _ in 0..200 {
        watching.ask_progress().await?;
        let asked = std::time::Instant::now();
        loop {
            assert!(asked.elapsed() < Duration::from_secs(30), "the request is not answered");
            let response = watching.answer().await?;
            let revision = response.header.context("a header")?.revision;
            for kv in response.events.iter().filter_map(|event| event.kv.as_ref()) {
                assert!(kv.mod_revision > promised, "event {} after progress {promised}", kv.mod_revision);
            }
            assert!(!response.events.is_empty() || revision >= newest_seen, "{revision} after {newest_seen}");
            newest_seen = newest_seen.max(revision);
            if response.watch_id == -1 {
                promised = revision;
                break;
            }
        }
    }
    Ok(())
}
