//! An HTTP server that keeps what it was sent. To a request for a listing it responds with an empty one, of S3 or of Azure.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Context, Result};
use eyrie_tests::place::Place;

/// What it was sent: head and body of each request.
pub(crate) struct HttpLog(Arc<Mutex<Vec<String>>>);

impl HttpLog {
    /// Serves in this place until the test ends.
    pub(crate) fn start(place: &Place, port: u16) -> Result<HttpLog> {
        let requests = Arc::<Mutex<Vec<String>>>::default();
        let (log, place) = (requests.clone(), place.clone());
        let (listening, result) = std::sync::mpsc::sync_channel(1);
        std::thread::spawn(move || {
            let listener = place.enter().and_then(|()| Ok(TcpListener::bind(("127.0.0.1", port))?));
            // the namespace must not live as long as this thread
            drop(place);
            let Ok(listener) = listener.map_err(|error| listening.send(Err(error))) else { return };
            let _ = listening.send(Ok(()));
            for stream in listener.incoming().flatten() {
                let _ = answer(stream, &log);
            }
        });
        result.recv().context("the server's thread ended")??;
        Ok(HttpLog(requests))
    }

    /// All requests so far.
    pub(crate) fn requests(&self) -> Vec<String> {
        self.0.lock().expect("no panic while it is held").clone()
    }

    /// Forgets them.
    pub(crate) fn clear(&self) {
        self.0.lock().expect("no panic while it is held").clear();
    }
}

/// Logs the request before the response, so that it is there when its client has ended.
fn answer(mut stream: TcpStream, log: &Mutex<Vec<String>>) -> std::io::Result<()> {
    stream.set_read_timeout(Some(Duration::from_secs(5)))?;
    let mut request = Vec::new();
    let mut bytes = [0; 4096];
    while !is_complete(&String::from_utf8_lossy(&request)) {
        match stream.read(&mut bytes)? {
            0 => break,
            read => request.extend(&bytes[..read]),
        }
    }
    let request = String::from_utf8_lossy(&request).into_owned();
    let response = match (request.contains("comp=list"), request.contains("list-type=2")) {
        (true, _) => "<EnumerationResults><Blobs/><NextMarker/></EnumerationResults>",
        (_, true) => "<ListBucketResult><IsTruncated>false</IsTruncated></ListBucketResult>",
        _ => "{}",
    };
    log.lock().expect("no panic while it is held").push(request);
    let length = response.len();
    write!(stream, "HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n{response}")
}

/// Whether the head and as many bytes as it announces are there.
fn is_complete(request: &str) -> bool {
    let Some((head, body)) = request.split_once("\r\n\r\n") else { return false };
    let head = head.to_lowercase();
    let length = head.lines().find_map(|line| line.strip_prefix("content-length:")?.trim().parse().ok());
    body.len() >= length.unwrap_or(0)
}
