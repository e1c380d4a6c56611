//! Fetches an HTTP page of a member, such as `/metrics`, over a separate connection.

use std::time::Duration;

use async_recursion::async_recursion as boxed;
use eyrie_tls::{Tls, TlsFiles};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::connect::stream;
use super::{Address, ConnectError};

/// Maximum size of a page. Typical ones have some hundred kilobytes.
const PAGE_BYTES_MAX: u64 = 16 << 20;

/// An HTTP response.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Page {
    /// The HTTP status.
    pub status: u16,
    /// The unparsed `Date` header.
    pub date: Option<String>,
    pub body: String,
    /// The server's certificate, if the connection uses TLS.
    pub certificate: Option<Vec<u8>>,
}

/// Fetches a page from a member.
///
/// # Errors
/// The member is unreachable, is not trusted, or does not respond in time.
#[boxed]
pub async fn page(address: &Address, tls: &Tls, path: &str, limit: Duration) -> Result<Page, ConnectError> {
    let secure = address.is_secure() || (tls.wanted && !address.is_plain());
    let getting = async {
        let (mut stream, certificate) = stream(address, secure.then(|| tls.for_pages())).await?;
        // With HTTP/1.0 the server sends one response without chunks and closes the connection.
        let request = format!("GET {path} HTTP/1.0\r\nHost: {}\r\nAccept: text/plain\r\n\r\n", address.dialled());
        stream.write_all(request.as_bytes()).await.map_err(ConnectError::Broken)?;
        let mut answer = Vec::new();
        match stream.take(PAGE_BYTES_MAX).read_to_end(&mut answer).await {
            // Some servers close a TLS connection without `close_notify`.
            Err(error) if error.kind() != std::io::ErrorKind::UnexpectedEof => return Err(ConnectError::Broken(error)),
            _ => {}
        }
        let page = read(&answer).ok_or(ConnectError::NotHttp)?;
        Ok(Page { certificate, ..page })
    };
    tokio::time::timeout(limit, getting).await.map_err(|_| ConnectError::NoResponse(limit))?
}

/// The certificate that a server shows, valid or not. Nothing is sent after the handshake.
pub async fn read_certificate(address: &Address, limit: Duration) -> Option<Vec<u8>> {
    let tls = Tls::read(&TlsFiles { insecure_skip_verify: true, ..TlsFiles::default() }).ok()?;
    tokio::time::timeout(limit, stream(address, Some(tls))).await.ok()?.ok()?.1
}

fn read(answer: &[u8]) -> Option<Page> {
    let text = String::from_utf8_lossy(answer);
    let (head, body) = text.split_once("\r\n\r\n")?;
    let mut lines = head.lines();
    let status = lines.next()?.strip_prefix("HTTP/1.")?.split(' ').nth(1)?.parse().ok()?;
    let date = lines.filter_map(|line| line.split_once(':')).find(|(name, _)| name.eq_ignore_ascii_case("date"));
    let date = date.map(|(_, value)| value.trim().to_owned());
    Some(Page { status, date, body: body.to_owned(), certificate: None })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_is_taken_apart() {
        let page =
            read(b"HTTP/1.1 200 OK\r\ndate: Sun, 22 Nov 2026 12:00:00 GMT\r\nA: b\r\n\r\nbody\r\n\r\nmore").unwrap();
        assert_eq!((page.status, page.date.as_deref()), (200, Some("Sun, 22 Nov 2026 12:00:00 GMT")));
        assert_eq!(page.body, "body\r\n\r\nmore");
        assert_eq!(read(b"\x15\x03\x01\x00\x02\x02\x16"), None, "an alert of TLS");
    }
}
