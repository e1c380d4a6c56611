//! The phases of a member, and how calls end at shutdown: with `Unavailable`, after which clients retry, here or
//! elsewhere.
//!
//! ```text
//! Starting ─▶ Serving ─▶ Draining: streams end, other calls are completed ─▶ Stopped: all remaining calls end
//! ```
//! No other code is possible: Go's client gives up a watch after `Canceled` or `Unknown`.

use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use http::Response;
use http_body::{Frame, SizeHint};
use tokio::sync::watch;
use tonic::Status;
use tonic::body::Body;

use crate::errors::ServeError;

/// The phases of a member, in order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Phase {
    /// No quorum is known yet: only requests that need none are served.
    Starting,
    /// All requests are served.
    Serving,
    /// New connections are rejected; streams end, and running calls are completed.
    Draining,
    /// All calls fail with the error that the member has stopped.
    Stopped,
}

/// The current phase, shared by all threads. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct Lifecycle(watch::Sender<Phase>);

impl Default for Lifecycle {
    fn default() -> Self {
        Self(watch::Sender::new(Phase::Starting))
    }
}

impl Lifecycle {
    /// Enters this phase; an earlier one is ignored.
    pub(crate) fn enter(&self, phase: Phase) {
        self.0.send_if_modified(|now| {
            let later = phase > *now;
            *now = phase.max(*now);
            later
        });
    }

    /// The current phase.
    pub(crate) fn phase(&self) -> Phase {
        *self.0.borrow()
    }

    /// Returns when this phase or a later one has begun.
    pub(crate) fn reached(&self, phase: Phase) -> impl Future<Output = ()> + Send + use<> {
        let mut phases = self.0.subscribe();
        async move {
            // An error means that the member has ended.
            let _ = phases.wait_for(|now| *now >= phase).await;
        }
    }
}

/// Wraps a response so that it ends with `server stopped` once `end` has returned.
pub(crate) fn end_at(end: impl Future<Output = ()> + Send + 'static, response: Response<Body>) -> Response<Body> {
    let stopped = Box::pin(end);
    response.map(|inner| Body::new(EndsAtPhase { inner, stopped, ended: false }))
}

struct EndsAtPhase {
    inner: Body,
    stopped: Pin<Box<dyn Future<Output = ()> + Send>>,
    ended: bool,
}

impl http_body::Body for EndsAtPhase {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if self.ended {
            return Poll::Ready(None);
        }
        if self.stopped.as_mut().poll(cx).is_pending() {
            return Pin::new(&mut self.inner).poll_frame(cx);
        }
        self.ended = true;
        let mut trailers = http::HeaderMap::new();
        Status::from(ServeError::Stopped).add_header(&mut trailers)?;
        Poll::Ready(Some(Ok(Frame::trailers(trailers))))
    }

    fn is_end_stream(&self) -> bool {
        self.ended || self.inner.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::default()
    }
}

#[cfg(test)]
mod tests {
    use http_body_util::BodyExt;
    use tokio::sync::mpsc;
    use tokio_stream::wrappers::ReceiverStream;
    use tonic::Code;

    use super::*;

    #[tokio::test]
    async fn an_idle_stream_ends_with_unavailable() {
        let lifecycle = Lifecycle::default();
        let (sender, receiver) = mpsc::channel::<Result<Frame<Bytes>, Status>>(1);
        let body = Body::new(http_body_util::StreamBody::new(ReceiverStream::new(receiver)));
        let mut response = end_at(lifecycle.reached(Phase::Draining), Response::new(body)).into_body();
        sender.send(Ok(Frame::data(Bytes::from_static(b"one")))).await.expect("the stream is open");
        let first = response.frame().await.expect("a frame").expect("no error");
        assert_eq!(first.into_data().expect("data"), "one");
        lifecycle.enter(Phase::Draining);
        let last = response.frame().await.expect("a frame").expect("no error");
        let status = Status::from_header_map(&last.into_trailers().expect("trailers")).expect("a status");
        assert_eq!((status.code(), status.message()), (Code::Unavailable, "etcdserver: server stopped"));
        assert!(response.frame().await.is_none());
    }

    #[tokio::test]
    async fn a_phase_never_goes_back() {
        let lifecycle = Lifecycle::default();
        lifecycle.enter(Phase::Stopped);
        lifecycle.enter(Phase::Draining);
        assert_eq!(lifecycle.phase(), Phase::Stopped);
        lifecycle.reached(Phase::Draining).await;
    }
}
