//! Support for clients that require a leader: their streams end when there is none for too long, so that clients try
//! another member.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use bytes::Bytes;
use http::Response;
use http_body::{Frame, SizeHint};
use tokio::time::{Interval, MissedTickBehavior, interval};
use tonic::Status;
use tonic::body::Body;

use crate::errors::ServeError;
use crate::store::Store;

/// Election timeouts without a leader after which a stream ends (etcd's figure).
const ELECTIONS_MAX: u32 = 3;

/// Returns whether there is a leader. A new stream waits for one as long as an open stream would: the member may have
/// just started, and Go's client gives up a watch that is rejected for lack of a leader.
pub(crate) async fn wait_for_leader(store: &Store, for_stream: bool) -> bool {
    let timeout = if for_stream { store.election_timeout() * ELECTIONS_MAX } else { Duration::ZERO };
    store.raft_status().leader != 0 || store.leader_by(Instant::now() + timeout).await.is_ok()
}

/// Wraps a response so that it ends with `no leader` after three election timeouts without one.
pub(crate) fn require_leader(store: &Store, response: Response<Body>) -> Response<Body> {
    let mut checks = interval(store.election_timeout());
    checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let store = store.clone();
    response.map(|inner| Body::new(RequireLeader { inner, store, checks, checks_without_leader: 0, ended: false }))
}

struct RequireLeader {
    inner: Body,
    store: Store,
    checks: Interval,
    /// Consecutive checks without a leader.
    checks_without_leader: u32,
    ended: bool,
}

impl http_body::Body for RequireLeader {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if self.ended {
            return Poll::Ready(None);
        }
        if let Poll::Ready(frame) = Pin::new(&mut self.inner).poll_frame(cx) {
            return Poll::Ready(frame);
        }
        while self.checks.poll_tick(cx).is_ready() {
            self.checks_without_leader =
                if self.store.raft_status().leader == 0 { self.checks_without_leader + 1 } else { 0 };
            if self.checks_without_leader > ELECTIONS_MAX {
                self.ended = true;
                let mut trailers = http::HeaderMap::new();
                Status::from(ServeError::NoLeader).add_header(&mut trailers)?;
                return Poll::Ready(Some(Ok(Frame::trailers(trailers))));
            }
        }
        Poll::Pending
    }

    fn is_end_stream(&self) -> bool {
        self.ended || self.inner.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::default()
    }
}
