//! The JSON gateway over a WebSocket, with the same messages as etcd's.

use std::net::TcpStream;
use std::time::Duration;

use anyhow::{Result, ensure};
use eyrie_tests::binaries::Program;
use eyrie_tests::store::{Setup, Store};
use serde_json::{Value, json};
use tokio_tungstenite::tungstenite::{ClientRequestBuilder, Message, WebSocket, client};

#[test]
fn watches_and_renewals_work_over_a_websocket() -> Result<()> {
    let dir = tempfile::tempdir()?;
    for program in [Program::upstream()?, Program::under_test()?] {
        let home = dir.path().join(program.name);
        std::fs::create_dir(&home)?;
        let mut store = Setup::new(&program, &home)?.start()?;

        let mut watch = open(&store, "watch")?;
        for (key, encoded) in [("a", "YQ=="), ("b", "Yg==")] {
            ensure!(exchange(&mut watch, &json!({"create_request": {"key": encoded}}))?["result"]["created"] == true);
            store.caller()?.put(key, b"1")?;
            let event = receive(&mut watch)?;
            ensure!(event["result"]["events"][0]["kv"]["key"] == encoded, "{event}");
        }

        let lease: Value = serde_json::from_str(&store.etcdctl_ok(&["lease", "grant", "600", "-w", "json"])?)?;
        let mut renewals = open(&store, "lease/keepalive")?;
        for _ in 0..2 {
            ensure!(exchange(&mut renewals, &json!({"ID": lease["ID"].to_string()}))?["result"]["TTL"] == "600");
        }
        if !program.is_upstream() {
            ensure!(exchange(&mut open(&store, "kv/range")?, &json!({"key": "YQ=="}))?["count"] == "1");
            // open WebSockets do not delay the shutdown
            store.stop()?;
        }
    }
    Ok(())
}

#[test]
fn a_page_that_cors_does_not_list_gets_no_websocket() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let store = Setup::new(&Program::under_test()?, dir.path())?.flags(&["--cors=http://listed.example"]).start()?;
    for (origin, is_allowed) in [("http://listed.example", true), ("http://other.example", false)] {
        let request = ClientRequestBuilder::new(format!("ws://{}/v3/watch", store.endpoint()).parse()?);
        let opened = client(request.with_header("Origin", origin), TcpStream::connect(store.endpoint())?);
        ensure!(opened.is_ok() == is_allowed, "{origin}");
    }
    Ok(())
}

fn open(store: &Store, path: &str) -> Result<WebSocket<TcpStream>> {
    let stream = TcpStream::connect(store.endpoint())?;
    stream.set_read_timeout(Some(Duration::from_secs(30)))?;
    Ok(client(format!("ws://{}/v3/{path}", store.endpoint()), stream)?.0)
}

fn exchange(socket: &mut WebSocket<TcpStream>, request: &Value) -> Result<Value> {
    socket.send(Message::text(request.to_string()))?;
    receive(socket)
}

fn receive(socket: &mut WebSocket<TcpStream>) -> Result<Value> {
    Ok(serde_json::from_str(socket.read()?.to_text()?)?)
}
