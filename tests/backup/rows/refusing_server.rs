//! Servers that refuse every client, each on a free port.

use std::io::{Read, Write};
use std::net::TcpListener;
use std::path::Path;

use anyhow::Result;
use eyrie_tests::binaries::Program;
use eyrie_tests::ports;
use eyrie_tests::small_milvus::Message;
use eyrie_tests::store::{Setup, Store};

/// Pulsar's codes for a rejected token, and for a missing right.
pub(super) const AUTHENTICATION_ERROR: u64 = 3;
pub(super) const AUTHORIZATION_ERROR: u64 = 4;

/// Accepts connections, and never responds. Returns the port.
pub(super) fn start_hanging() -> Result<u16> {
    start_responding(Vec::new())
}

/// Denies every request, as S3 does. Returns the port.
pub(super) fn start_denying_s3() -> Result<u16> {
    let body = "<Error><Code>AccessDenied</Code><Message>no policy allows this</Message></Error>";
    let head = format!("HTTP/1.1 403 Forbidden\r\nConnection: close\r\nContent-Length: {}\r\n\r\n", body.len());
    start_responding((head + body).into_bytes())
}

/// Rejects every client with this code, as Pulsar does. Returns the port.
pub(super) fn start_denying_pulsar(code: u64) -> Result<u16> {
    let error = Message::default().number(1, 0).number(2, code).bytes(3, "rejected");
    let command = Message::default().number(1, 14).bytes(14, error.0).0;
    let len = u32::try_from(command.len())?;
    start_responding([&(len + 4).to_be_bytes()[..], &len.to_be_bytes()[..], &command[..]].concat())
}

/// Presents a self-signed certificate on `port`. No client gets past the handshake, so a store serves for any protocol.
pub(super) fn start_untrusted(dir: &Path, port: u16) -> Result<Store> {
    let setup = Setup::new(&Program::under_test()?, dir)?;
    let urls = format!("http://{},https://127.0.0.1:{port}", setup.endpoint());
    setup.flags(&["--auto-tls", "--listen-client-urls", &urls]).start()
}

/// The server ends with the test's process.
fn start_responding(response: Vec<u8>) -> Result<u16> {
    let port = ports::free()?;
    let listener = TcpListener::bind(("127.0.0.1", port))?;

    std::thread::spawn(move || {
        for mut client in listener.incoming().map_while(Result::ok) {
            let response = response.clone();
            std::thread::spawn(move || -> std::io::Result<u64> {
                client.read_exact(&mut [0])?;
                client.write_all(&response)?;
                std::io::copy(&mut client, &mut std::io::sink())
            });
        }
    });
    Ok(port)
}
