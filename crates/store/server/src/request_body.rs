//! Limits the memory of the requests that a connection has begun to send.
//!
//! Whoever reads a body limits the size of each message. Without a limit on their sum, a client could still begin the largest
//! message on each of its streams.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use eyrie_api::draining_body::DrainingBody;
use http::{HeaderMap, Request, header};
use http_body::{Body, Frame, SizeHint};
use tonic::Status;
use tonic::codegen::StdError;

/// The header of a gRPC message: compression flag and length.
pub(crate) const HEAD_LEN: usize = 5;

/// The bytes of unfinished messages that one connection may have.
#[derive(Debug)]
pub(crate) struct ConnectionBudget {
    used_bytes: AtomicUsize,
    bytes_max: usize,
    /// The most that one message counts.
    message_bytes_max: usize,
}

/// The body of a request. It fails with a [`Status`] instead of exceeding a limit.
#[derive(Debug)]
pub(crate) struct RequestBody<B = DrainingBody> {
    inner: B,
    budget: Arc<ConnectionBudget>,
    /// This body's part of the budget.
    counted_bytes: usize,
    /// `None` if it is not gRPC: the body counts as one message then.
    framing: Option<Framing>,
}

/// Follows the boundaries of gRPC messages.
#[derive(Debug, Default)]
struct Framing {
    head: [u8; HEAD_LEN],
    head_len: usize,
    /// Bytes of the current message that are still to come.
    missing: usize,
    first_message_max: Option<usize>,
}

impl ConnectionBudget {
    /// A budget for this many messages of this size.
    pub(crate) fn new(messages_max: usize, message_bytes_max: usize) -> Arc<Self> {
        let bytes_max = messages_max.saturating_mul(message_bytes_max);
        Arc::new(Self { used_bytes: AtomicUsize::new(0), bytes_max, message_bytes_max })
    }

    /// Makes the body of a request count towards the budget.
    pub(crate) fn admit<B>(self: &Arc<Self>, request: Request<B>) -> Request<RequestBody<B>> {
        let framing = is_grpc(request.headers()).then(Framing::default);
        request.map(|inner| RequestBody { inner, budget: self.clone(), counted_bytes: 0, framing })
    }
}

impl<B> RequestBody<B> {
    /// Reads the body as gRPC, and limits its first message.
    pub(crate) fn with_first_message_max(mut self, bytes: usize) -> Self {
        self.framing = Some(Framing { first_message_max: Some(bytes), ..Framing::default() });
        self
    }

    fn count(&mut self, data: &[u8]) -> Result<(), Status> {
        let unfinished = match &mut self.framing {
            Some(framing) => framing.follow(data)?,
            None => self.counted_bytes + data.len(),
        };
        let unfinished = unfinished.min(self.budget.message_bytes_max);
        if unfinished == self.counted_bytes {
            return Ok(());
        }

        self.release();
        self.counted_bytes = unfinished;
        let used = self.budget.used_bytes.fetch_add(unfinished, Ordering::Relaxed) + unfinished;
        if used > self.budget.bytes_max {
            self.release();
            return Err(Status::resource_exhausted("etcdserver: too many requests"));
        }
        Ok(())
    }

    fn release(&mut self) {
        if self.counted_bytes > 0 {
            self.budget.used_bytes.fetch_sub(std::mem::take(&mut self.counted_bytes), Ordering::Relaxed);
        }
    }
}

impl<B> Body for RequestBody<B>
where
    B: Body<Data = Bytes, Error: Into<StdError>> + Unpin,
{
    type Data = Bytes;
    type Error = StdError;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, StdError>>> {
        let Some(frame) = ready!(Pin::new(&mut self.inner).poll_frame(cx)) else {
            self.release();
            return Poll::Ready(None);
        };
        let frame = frame.map_err(Into::<StdError>::into)?;
        if let Some(data) = frame.data_ref() {
            self.count(data)?;
        }
        Poll::Ready(Some(Ok(frame)))
    }

    fn is_end_stream(&self) -> bool {
        self.inner.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.inner.size_hint()
    }
}

impl<B> Drop for RequestBody<B> {
    fn drop(&mut self) {
        self.release();
    }
}

impl Framing {
    /// Returns the length of the message that is unfinished after this data, or 0.
    fn follow(&mut self, mut data: &[u8]) -> Result<usize, Status> {
        loop {
            let skipped = self.missing.min(data.len());
            self.missing -= skipped;
            data = &data[skipped..];
            if data.is_empty() {
                return Ok(if self.missing > 0 { message_len(&self.head) } else { 0 });
            }

            let (head, rest) = data.split_at(data.len().min(HEAD_LEN - self.head_len));
            self.head[self.head_len..][..head.len()].copy_from_slice(head);
            self.head_len += head.len();
            data = rest;
            if self.head_len < HEAD_LEN {
                return Ok(0);
            }

            self.head_len = 0;
            self.missing = message_len(&self.head);
            if let Some(bytes_max) = self.first_message_max.take()
                && self.missing > bytes_max
            {
                return Err(too_large(self.missing, bytes_max));
            }
        }
    }
}

/// Whether a request is a gRPC call.
pub(crate) fn is_grpc(headers: &HeaderMap) -> bool {
    headers.get(header::CONTENT_TYPE).is_some_and(|value| value.as_bytes().starts_with(b"application/grpc"))
}

/// The length in the header of a gRPC message.
pub(crate) fn message_len(head: &[u8]) -> usize {
    u32::from_be_bytes([head[1], head[2], head[3], head[4]]) as usize
}

/// The error of Go's gRPC library for a message above the limit.
pub(crate) fn too_large(len: usize, bytes_max: usize) -> Status {
    Status::resource_exhausted(format!("grpc: received message larger than max ({len} vs. {bytes_max})"))
}

/// The limit that a [`RequestBody`] has reported, if that is the cause of this error.
pub(crate) fn exceeded_limit(error: impl Into<StdError>) -> Option<Status> {
    Some(Status::from_error(error.into())).filter(|status| status.code() == tonic::Code::ResourceExhausted)
}

#[cfg(test)]
mod tests {
    use http_body_util::{BodyExt, Full};

    use super::*;

    fn body(budget: &Arc<ConnectionBudget>, data: &'static [u8]) -> RequestBody<Full<Bytes>> {
        let request = Request::builder().header(header::CONTENT_TYPE, "application/grpc");
        budget.admit(request.body(Full::from(data)).unwrap()).into_body()
    }

    #[tokio::test]
    async fn only_unfinished_messages_use_the_budget() {
        let budget = ConnectionBudget::new(2, 100);
        let mut begun = vec![body(&budget, &[0, 0, 0, 0, 100, 7]), body(&budget, &[0, 0, 0, 0, 100])];
        for body in &mut begun {
            body.frame().await.unwrap().unwrap();
        }

        body(&budget, &[0, 0, 0, 0, 1, 7]).frame().await.unwrap().unwrap();
        let rejected = body(&budget, &[0, 0, 0, 0, 2, 7]).frame().await.unwrap().unwrap_err();
        assert_eq!(exceeded_limit(rejected).unwrap().message(), "etcdserver: too many requests");

        begun.pop();
        body(&budget, &[0, 0, 0, 0, 100, 7]).frame().await.unwrap().unwrap();
    }

    #[test]
    fn lengths_are_found_wherever_the_data_is_split() {
        let data = [0, 0, 0, 0, 2, 7, 7, 0, 0, 0, 0, 0, 0, 0, 0, 1, 0, 7];
        for size in 1..=data.len() {
            let follow = |first_message_max| {
                let mut framing = Framing { first_message_max: Some(first_message_max), ..Framing::default() };
                data.chunks(size).try_fold(0, |_, chunk| framing.follow(chunk)).ok()
            };
            assert_eq!((follow(2), follow(1)), (Some(256), None), "chunks of {size}");
        }
    }
}
