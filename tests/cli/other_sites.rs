//! Servers that only the loopback interface protects reject what a browser sends for other web sites.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use eyrie_tests::backup::Backup;
use eyrie_tests::binaries::Program;
use eyrie_tests::certificates::{Authority, Says};
use eyrie_tests::client::Client;
use eyrie_tests::place::{Place, wait_until};
use eyrie_tests::ports;
use eyrie_tests::store::Setup;

const TIMEOUT: Duration = Duration::from_secs(120);
const FLAG: &str = "--allow-other-sites";

/// The response with its headers; empty if there is none.
fn curl(url: &str, flags: &[&str]) -> String {
    let mut command = Place::Host.command("curl");
    command.args(["--silent", "--include", "--noproxy", "*", "--max-time", "20", url]).args(flags);
    command.output().map(|output| String::from_utf8_lossy(&output.stdout).into_owned()).unwrap_or_default()
}

fn start(dir: &Path, line: &str) -> Result<Client> {
    let words: Vec<_> = line.split_whitespace().collect();
    let mut command = Backup::new(dir, &Place::Host).program(words[0], &words[1..])?;
    command.current_dir(dir);
    Client::start(command)
}

fn rest_server(dir: &Path, port: u16, flags: &str) -> Result<Client> {
    let storage = format!("--set milvus.storage.provider=local --set backup.storage.rootPath={}", dir.display());
    start(dir, &format!("milvus-backup server -p {port} {storage} {flags}"))
}

/// Checks that a server answers its own site, and other ones exactly if it has the flag.
fn check(url: &str, flag: &str) -> Result<()> {
    ensure!(wait_until(TIMEOUT, || !curl(url, &[]).is_empty()), "{url} does not answer");
    let is_rejected = |response: &str| response.starts_with("HTTP/1.1 403") && response.contains(FLAG);
    ensure!(!is_rejected(&curl(url, &["-HHost: localhost:1", "-HOrigin: http://localhost:1"])), "{url}");

    let rebound = ["-HHost: other.example", "-HOrigin: http://other.example", "-HContent-Type: application/grpc"];
    for headers in [&["-HOrigin: https://other.example"][..], &["-HSec-Fetch-Site: cross-site"], &rebound] {
        let response = curl(url, headers);
        ensure!(is_rejected(&response) == flag.is_empty(), "{url} {flag} {headers:?}: {response}");
    }
    if flag.is_empty() {
        check_rejected_upload(url)?;
    }
    Ok(())
}

/// Checks that a client may finish an upload that is already rejected, and then use the connection again.
fn check_rejected_upload(url: &str) -> Result<()> {
    let (address, path) = url.trim_start_matches("http://").split_once('/').context("a path")?;
    let head = format!("POST /{path} HTTP/1.1\r\nHost: {address}\r\nOrigin: https://other.example\r\n");
    let body = vec![b'x'; 16 << 20];
    let mut connection = TcpStream::connect(address)?;
    connection.set_read_timeout(Some(TIMEOUT))?;
    connection.set_write_timeout(Some(TIMEOUT))?;

    write!(connection, "{head}Content-Length: {}\r\n\r\n", body.len())?;
    connection.peek(&mut [0]).context("wait for the rejection")?;
    connection.write_all(&body).with_context(|| format!("send the body to {url}"))?;
    write!(connection, "{head}Connection: close\r\n\r\n")?;

    let mut responses = String::new();
    connection.read_to_string(&mut responses)?;
    ensure!(responses.matches("HTTP/1.1 403").count() == 2, "{url}: {responses}");
    Ok(())
}

#[test]
fn up_rejects_other_sites() -> Result<()> {
    for flag in ["", FLAG] {
        let dir = tempfile::tempdir()?;
        let port = ports::free()?;
        let _up = start(dir.path(), &format!("up --no-backup --port {port} {flag}"))?;

        check(&format!("http://127.0.0.1:{port}/v3/kv/range"), flag)?;
        check(&format!("http://127.0.0.1:{port}/etcdserverpb.KV/Range"), flag)?;
        let version = curl(&format!("http://127.0.0.1:{port}/version"), &[]);
        assert_eq!(version.contains("allow-origin: *"), flag == FLAG, "{version}");
    }
    Ok(())
}

/// Writes `eyrie.yaml` and an archive of one key.
fn take_backup(dir: &Path) -> Result<()> {
    let store = Setup::new(&Program::under_test()?, dir)?.start()?;
    store.etcdctl_ok(&["put", "key", "value"])?;
    let config = format!("source: {{endpoints: ['{}']}}\narchive: {}/archive", store.endpoint(), dir.display());
    std::fs::write(dir.join("eyrie.yaml"), config)?;
    start(dir, "backup take --config eyrie.yaml")?.end(TIMEOUT)?;
    Ok(())
}

#[test]
fn the_console_rejects_an_upload_of_another_site() -> Result<()> {
    let dir = tempfile::tempdir()?;
    take_backup(dir.path())?;
    let address = format!("127.0.0.1:{}", ports::free()?);
    let _console = start(dir.path(), &format!("console --config eyrie.yaml --listen {address}"))?;
    assert!(wait_until(TIMEOUT, || !curl(&format!("http://{address}/"), &[]).is_empty()));

    check_rejected_upload(&format!("http://{address}/api/v1/jobs/full"))
}

#[test]
fn open_rejects_other_sites() -> Result<()> {
    let dir = tempfile::tempdir()?;
    take_backup(dir.path())?;

    for (flag, kept) in [("", "first"), (FLAG, "second")] {
        let etcd = format!("127.0.0.1:{}", ports::free()?);
        let s3 = format!("127.0.0.1:{}", ports::free()?);
        let line =
            format!("backup open --config eyrie.yaml --keep {kept} --listen-etcd {etcd} --listen-s3 {s3} {flag}");
        let _open = start(dir.path(), &line)?;

        check(&format!("http://{s3}/a-bucket"), flag)?;
        check(&format!("http://{etcd}/v3/kv/range"), flag)?;
    }
    Ok(())
}

#[test]
fn the_rest_server_rejects_other_sites() -> Result<()> {
    for flag in ["", FLAG] {
        let dir = tempfile::tempdir()?;
        let port = ports::free()?;
        let _server = rest_server(dir.path(), port, flag)?;
        check(&format!("http://127.0.0.1:{port}/api/v1/list"), flag)?;
    }
    Ok(())
}

#[test]
fn the_rest_server_negotiates_http2() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let authority = Authority::new(&dir.path().join("authority"))?;
    let pair = authority.issue("rest", Says::named("rest"))?;
    let port = ports::free()?;
    let _server = rest_server(dir.path(), port, &format!("--tls-cert {} --tls-key {}", pair.cert(), pair.key()))?;

    let ca = authority.certificate().display().to_string();
    let hello = |flag| curl(&format!("https://127.0.0.1:{port}/api/v1/hello"), &["--cacert", &ca, flag]);
    assert!(wait_until(TIMEOUT, || hello("--http1.1").starts_with("HTTP/1.1 200")));
    assert!(hello("--http2").starts_with("HTTP/2 200"));
    assert!(hello("-HHost: other.example").starts_with("HTTP/2 403"));
    Ok(())
}
