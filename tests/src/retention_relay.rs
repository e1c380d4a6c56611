//! Gives an emulator of Google's store a retention policy: an object can be neither replaced nor deleted.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex, PoisonError};

use anyhow::{Context, Result};

const REFUSAL: &str = r#"{"error": {"code": 403, "message": "The object is subject to the retention policy",
    "errors": [{"domain": "global", "reason": "retentionPolicyNotMet", "message": "retained"}]}}"#;

/// Relays requests to `server` until the process ends, and returns its own address. It reports the lock of an object
/// before a failed condition, which is the harder order for a client.
pub fn start(server: SocketAddr) -> Result<SocketAddr> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let address = listener.local_addr()?;
    let names = Arc::<Mutex<BTreeSet<String>>>::default();
    std::thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let names = names.clone();
            std::thread::spawn(move || relay(&client, server, &names));
        }
    });
    Ok(address)
}

/// Serves one request, and closes the connection.
fn relay(mut client: &TcpStream, server: SocketAddr, names: &Mutex<BTreeSet<String>>) -> Result<()> {
    let mut reader = BufReader::new(client);
    let head: Vec<String> = reader.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
    let len = head.iter().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    let mut body = vec![0; len.unwrap_or(0)];
    reader.read_exact(&mut body)?;

    let mut words = head.first().context("no request")?.split([' ', '?', '&']);
    let is_refused = match words.next() {
        Some("DELETE") => true,
        Some("POST") => {
            let name = words.find_map(|word| word.strip_prefix("name="));
            name.is_some_and(|name| !names.lock().unwrap_or_else(PoisonError::into_inner).insert(name.to_owned()))
        }
        _ => false,
    };
    if is_refused {
        let len = REFUSAL.len();
        return Ok(write!(
            client,
            "HTTP/1.1 403 Forbidden\r\nconnection: close\r\ncontent-length: {len}\r\n\r\n{REFUSAL}"
        )?);
    }

    let mut upstream = TcpStream::connect(server)?;
    upstream.write_all(&[head.join("\r\n").as_bytes(), b"\r\nconnection: close\r\n\r\n", &body].concat())?;
    std::io::copy(&mut upstream, &mut client)?;
    Ok(())
}
