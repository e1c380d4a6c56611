//! Reads a large range at one revision: as a stream, or in pages from servers that have no streams.

use async_recursion::async_recursion as boxed;
use prost::bytes::Bytes;
use tonic::Streaming;

use super::{CallError, Client, Deadline, Repeat};
use crate::etcdserverpb::kv_client::KvClient;
use crate::etcdserverpb::{RangeRequest, RangeResponse, RangeStreamResponse};
use crate::mvccpb::KeyValue;

/// Pairs in the first page: the size of the values is not known yet.
const FIRST_PAGE_PAIRS: usize = 100;
/// Maximum number of pairs in a page.
const PAGE_PAIRS_MAX: usize = 10_000;
/// The size to which the number of pairs in a page is adapted.
const PAGE_BYTES: usize = 1 << 20;

/// Reads all pairs of a range at one revision, in key order; see [`Client::read_range`].
#[derive(Debug)]
pub struct RangeReader<'a> {
    client: &'a Client,
    deadline: Deadline,
    /// The part of the range that is not read yet, at a fixed revision after the first page.
    rest: RangeRequest,
    next: Next,
    page_pairs: usize,
    has_streams: bool,
    count: i64,
}

/// Where the next pairs come from.
#[derive(Debug)]
enum Next {
    /// A page of its own.
    Page,
    /// A new stream.
    Open,
    /// This stream, and whether it has returned anything.
    Stream(Box<Streaming<RangeStreamResponse>>, bool),
    End,
}

/// The end of the range that contains all keys with the given prefix.
pub fn prefix_end(prefix: &[u8]) -> Bytes {
    match prefix.iter().rposition(|byte| *byte != 0xff) {
        Some(at) => {
            let mut end = prefix[..=at].to_vec();
            end[at] += 1;
            end.into()
        }
        None => Bytes::from_static(b"\0"),
    }
}

impl Client {
    /// Reads all pairs of the range of `request`, in key order. The first page fixes the revision, unless the request has
    /// one. Of the other fields, only `serializable` and `keys_only` are used.
    ///
    /// The rest is read as a stream, or in pages if the server has none. After a broken connection, reading continues
    /// behind the last pair.
    pub fn read_range(&self, deadline: Deadline, request: RangeRequest) -> RangeReader<'_> {
        let RangeRequest { key, range_end, revision, serializable, keys_only, .. } = request;
        RangeReader {
            client: self,
            deadline,
            rest: RangeRequest { key, range_end, revision, serializable, keys_only, ..RangeRequest::default() },
            next: Next::Page,
            page_pairs: FIRST_PAGE_PAIRS,
            has_streams: true,
            count: 0,
        }
    }
}

impl RangeReader<'_> {
    /// The next pairs, at least one; `None` at the end.
    ///
    /// # Errors
    /// The server rejected the request, for example because the revision was compacted, or the deadline passed.
    #[boxed]
    pub async fn next(&mut self) -> Result<Option<Vec<KeyValue>>, CallError> {
        loop {
            let kvs = match std::mem::replace(&mut self.next, Next::Page) {
                Next::Page => self.page().await?,
                Next::Open => self.open().await,
                Next::Stream(stream, has_begun) => self.message(stream, has_begun).await,
                Next::End => {
                    self.next = Next::End;
                    return Ok(None);
                }
            };
            if let Some(last) = kvs.last() {
                self.rest.key = [last.key.as_ref(), b"\0"].concat().into();
                return Ok(Some(kvs));
            }
        }
    }

    /// The revision at which the range is read. Valid after the first call of [`RangeReader::next`].
    pub fn revision(&self) -> i64 {
        self.rest.revision
    }

    /// The number of pairs in the range. Valid after the first call of [`RangeReader::next`].
    pub fn count(&self) -> i64 {
        self.count
    }

    async fn page(&mut self) -> Result<Vec<KeyValue>, CallError> {
        let limit = i64::try_from(self.page_pairs).unwrap_or(i64::MAX);
        let request = RangeRequest { limit, ..self.rest.clone() };
        let call = self.client.call(self.deadline, Repeat::Read, request);
        let RangeResponse { header, kvs, more, count } = call.await?;
        if self.rest.revision == 0 {
            self.rest.revision = header.map_or(0, |header| header.revision);
        }
        self.count = self.count.max(count);
        let bytes: usize = kvs.iter().map(|kv| kv.key.len() + kv.value.len()).sum();
        self.page_pairs = (kvs.len() * PAGE_BYTES / bytes.max(1)).clamp(1, PAGE_PAIRS_MAX);
        self.next = match more {
            false => Next::End,
            true if self.has_streams => Next::Open,
            true => Next::Page,
        };
        Ok(kvs)
    }

    /// Opens a stream for the rest. If that fails, the next page returns the reason, or shows that there is none.
    async fn open(&mut self) -> Vec<KeyValue> {
        let opening = async {
            let channel = self.client.channel(self.deadline).await.ok()?;
            let mut client = KvClient::new(channel).max_decoding_message_size(self.client.reply_bytes_max());
            client.range_stream(self.client.request(self.rest.clone())).await.ok()
        };
        match self.in_time(opening).await {
            Some(response) => self.next = Next::Stream(Box::new(response.into_inner()), false),
            None => self.has_streams = false,
        }
        Vec::new()
    }

    /// The pairs of the next message. If the stream fails, a page continues.
    async fn message(&mut self, mut stream: Box<Streaming<RangeStreamResponse>>, has_begun: bool) -> Vec<KeyValue> {
        let message = self.in_time(async { stream.message().await.ok().flatten() }).await;
        let Some(part) = message.and_then(|message| message.range_response) else {
            self.has_streams = has_begun;
            return Vec::new();
        };
        // Only the last message has a header.
        self.next = if part.header.is_some() { Next::End } else { Next::Stream(stream, true) };
        part.kvs
    }

    async fn in_time<T>(&self, work: impl Future<Output = Option<T>>) -> Option<T> {
        match self.deadline {
            None => work.await,
            Some(at) => tokio::time::timeout_at(at, work).await.ok().flatten(),
        }
    }
}
