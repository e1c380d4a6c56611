//! Requests above the limits are rejected before they cost much memory, on every way into a member.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use anyhow::{Context, Result};
use eyrie_api::pb::kv_client::KvClient;
use eyrie_api::pb::maintenance_client::MaintenanceClient;
use eyrie_api::pb::{RangeRequest, SnapshotRequest};
use eyrie_tests::binaries::Program;
use eyrie_tests::store::{Setup, Store};
use prost::Message;
use tokio::task::JoinSet;

const TIMEOUT: Duration = Duration::from_secs(30);
const MIB: usize = 1 << 20;
/// By how much rejected requests may raise the peak of a member's memory.
const GROWTH_MAX: usize = 100 * MIB;

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RESET: u8 = 3;
const SETTINGS: u8 = 4;
const WINDOW_UPDATE: u8 = 8;
const END_HEADERS: u8 = 4;
const INITIAL_WINDOW: usize = 65_535;
const FRAME_BYTES_MAX: usize = 16_384;

/// An HTTP/2 client that chooses its frames. It only observes the window of the connection, which is not larger than
/// that of a stream.
struct Http2 {
    socket: TcpStream,
    window: usize,
    is_answered: bool,
}

impl Http2 {
    fn connect(port: u16) -> Result<Self> {
        let mut socket = TcpStream::connect(("127.0.0.1", port))?;
        socket.set_read_timeout(Some(TIMEOUT))?;
        socket.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n")?;
        let mut client = Self { socket, window: INITIAL_WINDOW, is_answered: false };
        client.write(SETTINGS, 0, 0, &[])?;
        client.read()?;
        Ok(client)
    }

    fn begin(&mut self, stream: u32, path: &str, more: &[(&str, &str)]) -> Result<()> {
        let pseudo = [(":method", "POST"), (":scheme", "http"), (":path", path), (":authority", "localhost")];
        let mut block = Vec::new();
        for (name, value) in pseudo.iter().chain(&[("content-type", "application/grpc")]).chain(more) {
            block.extend([&[0, name.len() as u8], name.as_bytes(), &[value.len() as u8], value.as_bytes()].concat());
        }
        self.write(HEADERS, END_HEADERS, stream, &block)
    }

    /// Sends data, unless the server answers first.
    fn send(&mut self, stream: u32, data: &[u8]) -> Result<()> {
        for chunk in data.chunks(FRAME_BYTES_MAX) {
            while self.window < chunk.len() && !self.is_answered {
                self.read()?;
            }
            if self.is_answered {
                break;
            }
            self.window -= chunk.len();
            self.write(DATA, 0, stream, chunk)?;
        }
        Ok(())
    }

    fn wait_for_answer(&mut self) -> Result<()> {
        while !self.is_answered {
            self.read().context("no answer")?;
        }
        Ok(())
    }

    fn write(&mut self, kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Result<()> {
        let len = (payload.len() as u32).to_be_bytes();
        Ok(self.socket.write_all(&[&len[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat())?)
    }

    fn read(&mut self) -> Result<()> {
        let mut head = [0; 9];
        self.socket.read_exact(&mut head)?;
        let mut payload = vec![0; u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize];
        self.socket.read_exact(&mut payload)?;
        match head[3] {
            WINDOW_UPDATE if head[5..] == [0; 4] => self.window += u32::from_be_bytes(payload[..].try_into()?) as usize,
            SETTINGS if head[4] == 0 => self.write(SETTINGS, 1, 0, &[])?,
            HEADERS | RESET => self.is_answered = true,
            _ => {}
        }
        Ok(())
    }
}

fn message_head(len: usize) -> Vec<u8> {
    [&[0][..], &(len as u32).to_be_bytes()].concat()
}

fn peak_memory(store: &Store) -> Result<usize> {
    let status = std::fs::read_to_string(format!("/proc/{}/status", store.pid()))?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).context("VmHWM")?;
    Ok(line.trim_end_matches("kB").trim().parse::<usize>()? * 1024)
}

fn post(store: &Store, path: &str, body: &str) -> Result<String> {
    let mut connection = TcpStream::connect(store.endpoint())?;
    connection.set_read_timeout(Some(TIMEOUT))?;
    write!(connection, "POST {path} HTTP/1.0\r\nContent-Length: {}\r\n\r\n{body}", body.len())?;
    let mut response = String::new();
    connection.read_to_string(&mut response)?;
    Ok(response)
}

#[test]
fn a_member_starts_with_any_limit_that_allows_a_write() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let setup = Setup::new(&Program::under_test()?, dir.path())?;
    let (status, log) = setup.clone().flags(&["--max-request-bytes=0"]).run_to_end(TIMEOUT)?;
    assert!(!status.success() && log.contains("would refuse every write"), "{log}");

    let store = setup.flags(&["--max-request-bytes=24"]).start()?;
    store.caller()?.put("a", b"1")?;
    assert!(store.caller()?.put("a", &[0; 24]).is_err());
    Ok(())
}

#[test]
fn oversized_messages_are_not_buffered() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let store = Setup::new(&Program::under_test()?, dir.path())?.start()?;
    let Setup { client_port, peer_port, .. } = store.setup;
    let calls: [(u16, &str, &[(&str, &str)]); 9] = [
        (client_port, "/etcdserverpb.KV/Put", &[]),
        (client_port, "/etcdserverpb.KV/Put", &[("hasleader", "true")]),
        (client_port, "/etcdserverpb.KV/Put", &[("grpc-encoding", "gzip")]),
        (client_port, "/etcdserverpb.Auth/Authenticate", &[]),
        (client_port, "/etcdserverpb.Lease/LeaseGrant", &[]),
        (peer_port, "/eyrie.peer.v1.Peer/RenewLease", &[]),
        (peer_port, "/eyrie.peer.v1.Peer/Members", &[]),
        (peer_port, "/eyrie.peer.v1.Peer/Talk", &[]),
        (peer_port, "/eyrie.peer.v1.Peer/Snapshot", &[]),
    ];
    let message = vec![0; 200 * MIB];
    let before = peak_memory(&store)?;

    for (port, path, headers) in calls {
        let mut client = Http2::connect(port)?;
        client.begin(1, path, headers)?;
        for part in message_head(message.len()).chunks(2).chain([&message[..]]) {
            client.send(1, part)?;
        }
        assert!(client.is_answered && peak_memory(&store)? < before + GROWTH_MAX, "{path} {headers:?}");
    }
    Ok(())
}

#[test]
fn a_transaction_of_empty_operations_is_not_decoded() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let store = Setup::new(&Program::under_test()?, dir.path())?.start()?;
    let message = [0x12, 0].repeat(1_000_000);
    let before = peak_memory(&store)?;

    for headers in [&[][..], &[("hasleader", "true")]] {
        let mut client = Http2::connect(store.setup.client_port)?;
        client.begin(1, "/etcdserverpb.KV/Txn", headers)?;
        client.send(1, &[message_head(message.len()), message.clone()].concat())?;
        client.wait_for_answer()?;
        assert!(peak_memory(&store)? < before + GROWTH_MAX / 2, "{headers:?}");
    }
    Ok(())
}

#[test]
fn a_connection_cannot_begin_large_messages_on_all_streams() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let store = Setup::new(&Program::under_test()?, dir.path())?.start()?;

    let mut client = Http2::connect(store.setup.client_port)?;
    for stream in (1..600).step_by(2) {
        client.begin(stream, "/etcdserverpb.KV/Put", &[])?;
        client.send(stream, &message_head(2 * MIB))?;
    }
    client.wait_for_answer()?;
    store.etcdctl_ok(&["put", "other", "connections work"]).map(drop)
}

#[tokio::test]
async fn large_reads_wait_until_earlier_responses_are_read() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let store = Setup::new(&Program::under_test()?, dir.path())?.start()?;
    post(&store, "/v3/kv/put", &format!(r#"{{"key":"YQ==","value":"{}"}}"#, "AAAA".repeat(MIB / 3)))?;
    let range = RangeRequest { key: "a".into(), ..Default::default() };
    let before = peak_memory(&store)?;

    let mut deaf = Http2::connect(store.setup.client_port)?;
    for stream in (1..1000).step_by(2) {
        deaf.begin(stream, "/etcdserverpb.KV/Range", &[])?;
        deaf.send(stream, &[message_head(range.encoded_len()), range.encode_to_vec()].concat())?;
    }

    let kv = KvClient::new(store.channel().await?);
    let read = |(mut kv, range): (KvClient<_>, RangeRequest)| async move { kv.range(range).await.map(drop) };
    let reading: JoinSet<_> = vec![(kv, range); 200].into_iter().map(read).collect();
    tokio::time::timeout(4 * TIMEOUT, reading.join_all()).await?.into_iter().collect::<Result<(), _>>()?;
    assert!(peak_memory(&store)? < before + 4 * GROWTH_MAX);
    Ok(())
}

#[test]
fn json_is_limited_by_the_size_of_requests() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let store = Setup::new(&Program::under_test()?, dir.path())?.start()?;
    let before = peak_memory(&store)?;

    for (path, body) in [
        ("/v3/kv/range", format!(r#"{{"key":[{}0]}}"#, "0,".repeat(8 * MIB))),
        ("/v3/kv/txn", format!(r#"{{"success":[{}{{}}]}}"#, "{},".repeat(MIB))),
        ("/v3/watch", format!(r#"{{"other":[{}0]}}"#, "[0],".repeat(MIB - 100))),
    ] {
        let response = post(&store, path, &body)?;
        assert!(response.starts_with("HTTP/1.0 429") && response.contains("larger than max"), "{path}: {response}");
        assert!(peak_memory(&store)? < before + GROWTH_MAX, "{path}");
    }

    let largest = format!(r#"{{"key":"YQ==","value":"{}"}}"#, "AAAA".repeat(MIB / 2 - 100));
    assert!(post(&store, "/v3/kv/put", &largest)?.starts_with("HTTP/1.0 200"));
    Ok(())
}

#[tokio::test]
async fn snapshots_that_are_not_read_are_limited() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let store = Setup::new(&Program::under_test()?, dir.path())?.flags(&["--unsafe-no-fsync"]).start()?;
    for n in 0..10 {
        post(&store, "/v3/kv/put", &format!(r#"{{"key":"AAA{n}","value":"{}"}}"#, "AAAA".repeat(MIB / 3)))?;
    }

    let mut client = MaintenanceClient::new(store.channel().await?);
    let mut unread = Vec::new();
    let rejection = loop {
        assert!(unread.len() < 50, "every snapshot gets a thread");
        match client.snapshot(SnapshotRequest {}).await {
            Ok(stream) => unread.push(stream),
            Err(status) => break status,
        }
    };
    assert_eq!(rejection.message(), "etcdserver: too many requests");
    Ok(())
}
