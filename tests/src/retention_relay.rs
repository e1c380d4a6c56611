//! Changes how an object store treats retention: gives an emulator of Google's store a retention policy, or takes Object
//! Lock from an S3 server.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex, PoisonError};

use anyhow::{Context, Result};

const REFUSAL: &str = r#"{"error": {"code": 403, "message": "The object is subject to the retention policy",
    "errors": [{"domain": "global", "reason": "retentionPolicyNotMet", "message": "retained"}]}}"#;

const NOT_IMPLEMENTED: &str = "<Error><Code>NotImplemented</Code><Message>Unimplemented action</Message></Error>";

/// The status and the body with which a request is refused.
type Refusal = (&'static str, &'static str);

/// Relays requests to `server` until the process ends, and returns its own address. An object can be neither replaced nor
/// deleted. It reports the lock of an object before a failed condition, which is the harder order for a client.
pub fn start(server: SocketAddr) -> Result<SocketAddr> {
    let names = Mutex::new(BTreeSet::new());
    start_refusing(server, move |request| {
        let mut words = request.split([' ', '?', '&']);
        let is_refused = match words.next() {
            Some("DELETE") => true,
            Some("POST") => {
                let name = words.find_map(|word| word.strip_prefix("name="));
                name.is_some_and(|name| !names.lock().unwrap_or_else(PoisonError::into_inner).insert(name.to_owned()))
            }
            _ => false,
        };
        is_refused.then_some(("403 Forbidden", REFUSAL))
    })
}

/// Like `start`, but for an S3 server that accepts the lock of a write, and has no request about locks, as Garage.
pub fn start_without_locks(server: SocketAddr) -> Result<SocketAddr> {
    start_refusing(server, |request| request.contains("?retention").then_some(("501 Not Implemented", NOT_IMPLEMENTED)))
}

/// `refuse` gets the first line of each request.
fn start_refusing(
    server: SocketAddr,
    refuse: impl Fn(&str) -> Option<Refusal> + Send + Sync + 'static,
) -> Result<SocketAddr> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let address = listener.local_addr()?;
    let refuse = Arc::new(refuse);
    std::thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let refuse = refuse.clone();
            std::thread::spawn(move || relay(&client, server, &*refuse));
        }
    });
    Ok(address)
}

/// Serves one request, and closes the connection.
fn relay(mut client: &TcpStream, server: SocketAddr, refuse: &dyn Fn(&str) -> Option<Refusal>) -> Result<()> {
    let mut reader = BufReader::new(client);
    let head: Vec<String> = reader.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
    let len = head.iter().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    let mut body = vec![0; len.unwrap_or(0)];
    reader.read_exact(&mut body)?;

    if let Some((status, text)) = refuse(head.first().context("no request")?) {
        let len = text.len();
        return Ok(write!(client, "HTTP/1.1 {status}\r\nconnection: close\r\ncontent-length: {len}\r\n\r\n{text}")?);
    }

    let mut upstream = TcpStream::connect(server)?;
    upstream.write_all(&[head.join("\r\n").as_bytes(), b"\r\nconnection: close\r\n\r\n", &body].concat())?;
    std::io::copy(&mut upstream, &mut client)?;
    Ok(())
}
