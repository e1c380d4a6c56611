//! Lets a client finish sending a request that the server has already rejected.
//!
//! The HTTP/1 library closes a connection if the body of a request is dropped before its end. A client that is still
//! sending then reports a broken pipe instead of the server's response, and one that has finished may send its next
//! request into the closed connection. So the rest of the body is read and discarded, while the response is sent.

use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use http_body_util::BodyExt;
use hyper::body::{Body, Bytes, Frame, Incoming, SizeHint};
use hyper::{Request, Version, header};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::time::timeout;

/// Time for the rest of a body. After it, the connection is closed.
const DRAIN_LIMIT: Duration = Duration::from_secs(30);
/// The longest pause within that time.
const PAUSE_LIMIT: Duration = Duration::from_secs(5);

/// The body of a request. If it is dropped before its end, a task discards the rest.
#[derive(Debug)]
pub struct DrainingBody {
    /// `None` after the end.
    rest: Option<Incoming>,
    /// HTTP/2 can end one request without closing the connection.
    is_http1: bool,
    /// The client has asked for `100 Continue`, which the first read causes. Without it, the body may never come, and
    /// the next request would be taken for it.
    awaits_continue: bool,
    is_stopping: Option<watch::Receiver<bool>>,
}

/// Gives a request a [`DrainingBody`]. Every server calls this before it can reject the request.
pub fn drain_when_dropped(request: Request<Incoming>) -> Request<DrainingBody> {
    let is_http1 = request.version() <= Version::HTTP_11;
    let awaits_continue = request.version() == Version::HTTP_11
        && request
            .headers()
            .get(header::EXPECT)
            .is_some_and(|value| value.as_bytes().eq_ignore_ascii_case(b"100-continue"));
    request.map(|body| DrainingBody { rest: Some(body), is_http1, awaits_continue, is_stopping: None })
}

/// Like `drain_when_dropped`, for a server that waits for its connections when it stops: from then on, nothing is discarded.
pub fn drain_until_stopping(request: Request<Incoming>, is_stopping: &watch::Receiver<bool>) -> Request<DrainingBody> {
    let mut request = drain_when_dropped(request);
    let body = request.body_mut();
    body.is_stopping = body.is_http1.then(|| is_stopping.clone());
    request
}

impl Body for DrainingBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<hyper::Result<Frame<Bytes>>>> {
        self.awaits_continue = false;
        let Some(rest) = &mut self.rest else { return Poll::Ready(None) };

        let frame = ready!(Pin::new(rest).poll_frame(cx));
        if frame.is_none() {
            self.rest = None;
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.rest.as_ref().is_none_or(Body::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        self.rest.as_ref().map_or(SizeHint::with_exact(0), Body::size_hint)
    }
}

impl Drop for DrainingBody {
    fn drop(&mut self) {
        if !self.is_http1 || self.awaits_continue || self.is_end_stream() {
            return;
        }
        if let (Some(rest), Ok(runtime)) = (self.rest.take(), Handle::try_current()) {
            runtime.spawn(discard(rest, self.is_stopping.take()));
        }
    }
}

async fn discard(mut rest: Incoming, is_stopping: Option<watch::Receiver<bool>>) {
    let read_to_end = async { while let Ok(Some(Ok(_))) = timeout(PAUSE_LIMIT, rest.frame()).await {} };
    let stop = async {
        match is_stopping {
            Some(mut is_stopping) => drop(is_stopping.wait_for(|is| *is).await),
            None => std::future::pending().await,
        }
    };

    tokio::select! {
        _ = timeout(DRAIN_LIMIT, read_to_end) => {}
        () = stop => {}
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use hyper::Response;
    use hyper::server::conn::http1;
    use hyper::service::service_fn;
    use hyper_util::rt::TokioIo;
    use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
    use tokio::time::{Instant, sleep};

    use super::*;

    const BODY: &[u8] = &[b'x'; 1 << 20];
    const LAST_REQUEST: &[u8] = b"GET / HTTP/1.1\r\nConnection: close\r\n\r\n";

    /// Sends the head of a request to a server that rejects it: after the first piece of the body if the path is
    /// `/begin`, and otherwise at once.
    async fn begin_request(path: &str, headers: &str) -> DuplexStream {
        let reject = service_fn(|request| async {
            let mut request = drain_when_dropped(request);
            if request.uri() == "/begin" {
                request.body_mut().frame().await;
            }
            Ok::<_, Infallible>(Response::builder().status(403).body(String::new()).unwrap())
        });
        let (mut client, server) = tokio::io::duplex(4096);
        tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(server), reject));

        client.write_all(format!("PUT {path} HTTP/1.1\r\n{headers}\r\n\r\n").as_bytes()).await.unwrap();
        client
    }

    /// The status codes of all responses until the server closes the connection.
    async fn read_statuses(mut client: DuplexStream) -> Vec<String> {
        let mut responses = String::new();
        client.read_to_string(&mut responses).await.unwrap();
        responses.split("HTTP/1.1 ").skip(1).map(|response| response[..3].to_owned()).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn a_rejected_request_is_sent_whole_and_the_connection_is_used_again() {
        let chunked = [b"100000\r\n", BODY, b"\r\n0\r\n\r\n"].concat();
        for path in ["/", "/begin"] {
            for (headers, body) in [("Content-Length: 1048576", BODY), ("Transfer-Encoding: chunked", &chunked)] {
                let mut client = begin_request(path, headers).await;
                client.write_all(body).await.unwrap();
                client.write_all(LAST_REQUEST).await.unwrap();
                assert_eq!(read_statuses(client).await, ["403", "403"], "{path} {headers}");
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_last_request_of_a_connection_is_sent_whole() {
        let mut client = begin_request("/", "Content-Length: 1048576\r\nConnection: close").await;
        client.write_all(BODY).await.unwrap();
        assert_eq!(read_statuses(client).await, ["403"]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_that_asks_first_is_not_told_to_send() {
        let start = Instant::now();
        let client = begin_request("/", "Content-Length: 1048576\r\nExpect: 100-Continue").await;
        assert_eq!(read_statuses(client).await, ["403"]);
        assert_eq!(start.elapsed(), Duration::ZERO);
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_that_was_told_to_send_may_finish() {
        let mut client = begin_request("/begin", "Content-Length: 1048576\r\nExpect: 100-continue").await;
        client.write_all(BODY).await.unwrap();
        client.write_all(LAST_REQUEST).await.unwrap();
        assert_eq!(read_statuses(client).await, ["100", "403", "403"]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_silent_client_gets_the_response_at_once_and_is_disconnected() {
        let start = Instant::now();
        let mut client = begin_request("/", "Content-Length: 1048576").await;
        let mut status = [0; 12];
        client.read_exact(&mut status).await.unwrap();
        assert_eq!((&status, start.elapsed()), (b"HTTP/1.1 403", Duration::ZERO));

        read_statuses(client).await;
        assert_eq!(start.elapsed(), PAUSE_LIMIT);
    }

    #[tokio::test(start_paused = true)]
    async fn a_server_that_stops_does_not_wait_for_the_rest() {
        let (stop, is_stopping) = watch::channel(false);
        let respond = service_fn(move |request| {
            drop(drain_until_stopping(request, &is_stopping));
            std::future::ready(Ok::<_, Infallible>(Response::new(String::new())))
        });
        let (mut client, server) = tokio::io::duplex(4096);
        let connection = tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(server), respond));
        client.write_all(b"PUT / HTTP/1.1\r\nContent-Length: 2000000\r\n\r\n").await.unwrap();
        client.write_all(BODY).await.unwrap();

        let start = Instant::now();
        stop.send_replace(true);
        let _ = connection.await.unwrap();
        assert_eq!(start.elapsed(), Duration::ZERO);
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_client_is_disconnected() {
        let start = Instant::now();
        let mut client = begin_request("/", "Content-Length: 1048576").await;
        while client.write_all(b"x").await.is_ok() && start.elapsed() < 2 * DRAIN_LIMIT {
            sleep(Duration::from_secs(1)).await;
        }
        assert!((DRAIN_LIMIT..DRAIN_LIMIT + PAUSE_LIMIT).contains(&start.elapsed()), "{:?}", start.elapsed());
    }
}
