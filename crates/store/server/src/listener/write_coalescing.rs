//! Sends small responses in a single write.
//!
//! The HTTP/2 library copies small responses into one buffer that is written once, and writes each larger one with a
//! vectored write of its own. The threshold is set when a connection starts: 256 bytes if the socket supports vectored
//! writes, else 1,024. With 256, each response with a value of that size would cost a system call here and a wake-up of
//! the client. So this wrapper reports vectored writes as unsupported until the first write, and as supported after it:
//! responses up to 1,024 bytes are copied, which costs less than a system call, and larger ones still take a single
//! write.
//!
//! Never reporting vectored writes would split large responses into two writes. A separate buffer could not know which
//! flush matters.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll};

use hyper::rt::{Read, ReadBufCursor, Write};

/// See the module.
pub(super) struct CoalescingWriter<I> {
    io: I,
    written: bool,
}

impl<I> CoalescingWriter<I> {
    pub(super) fn new(io: I) -> Self {
        Self { io, written: false }
    }
}

impl<I: Read + Unpin> Read for CoalescingWriter<I> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: ReadBufCursor<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_read(cx, buf)
    }
}

impl<I: Write + Unpin> Write for CoalescingWriter<I> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.written = true;
        Pin::new(&mut self.io).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        pieces: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write_vectored(cx, pieces)
    }

    fn is_write_vectored(&self) -> bool {
        self.written && self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use bytes::Bytes;
    use http::{Request, Response};
    use http_body_util::Full;
    use hyper::service::service_fn;
    use hyper_util::rt::{TokioExecutor, TokioIo};
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    /// A socket that counts its writes.
    struct Counted<I>(I, Arc<AtomicUsize>);

    impl<I: Read + Unpin> Read for Counted<I> {
        fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: ReadBufCursor<'_>) -> Poll<io::Result<()>> {
            Pin::new(&mut self.0).poll_read(cx, buf)
        }
    }

    impl<I: Write + Unpin> Write for Counted<I> {
        fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
            self.1.fetch_add(1, Ordering::Relaxed);
            Pin::new(&mut self.0).poll_write(cx, bytes)
        }
        fn poll_write_vectored(
            mut self: Pin<&mut Self>,
            cx: &mut Context<'_>,
            pieces: &[IoSlice<'_>],
        ) -> Poll<io::Result<usize>> {
            self.1.fetch_add(1, Ordering::Relaxed);
            Pin::new(&mut self.0).poll_write_vectored(cx, pieces)
        }
        fn is_write_vectored(&self) -> bool {
            true
        }
        fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
            Pin::new(&mut self.0).poll_flush(cx)
        }
        fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
            Pin::new(&mut self.0).poll_shutdown(cx)
        }
    }

    /// Sends forty concurrent requests with responses of `response_bytes` bytes; returns the number of writes for the
    /// responses.
    async fn writes_for(response_bytes: usize) -> usize {
        const REQUESTS: u8 = 40;
        let (client, server) = tokio::io::duplex(1 << 20);
        let writes = Arc::new(AtomicUsize::new(0));
        let io = CoalescingWriter::new(Counted(TokioIo::new(server), writes.clone()));
        let service = service_fn(move |_: Request<hyper::body::Incoming>| async move {
            Ok::<_, Infallible>(Response::new(Full::new(Bytes::from(vec![7; response_bytes]))))
        });
        let serving = tokio::spawn(async move {
            let _ =
                hyper_util::server::conn::auto::Builder::new(TokioExecutor::new()).serve_connection(io, service).await;
        });
        let mut client = client;
        // SETTINGS and WINDOW_UPDATE with windows that are large enough for all responses.
        let mut sent = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec();
        sent.extend([0, 0, 6, 4, 0, 0, 0, 0, 0, 0, 4, 0, 16, 0, 0, 0, 0, 4, 8, 0, 0, 0, 0, 0, 0, 16, 0, 0]);
        client.write_all(&sent).await.unwrap();
        while writes.load(Ordering::Relaxed) == 0 {
            tokio::task::yield_now().await;
        }
        let before = writes.load(Ordering::Relaxed);
        let mut sent = Vec::new();
        for request in 0..REQUESTS {
            // HEADERS with END_STREAM and END_HEADERS: GET, http, path /, authority a.
            sent.extend([0, 0, 6, 1, 5, 0, 0, 0, request * 2 + 1, 0x82, 0x86, 0x84, 0x41, 1, b'a']);
        }
        client.write_all(&sent).await.unwrap();
        let mut received = 0;
        let mut buffer = vec![0; 1 << 16];
        while received < response_bytes * usize::from(REQUESTS) {
            received += client.read(&mut buffer).await.unwrap();
        }
        serving.abort();
        writes.load(Ordering::Relaxed) - before
    }

    #[tokio::test]
    async fn small_responses_share_a_write() {
        let small = writes_for(330).await;
        assert!(small <= 5, "{small} writes for 40 answers of 330 bytes");
        let large = writes_for(4_000).await;
        assert!((40..=45).contains(&large), "{large} writes for 40 answers of 4,000 bytes");
    }
}
