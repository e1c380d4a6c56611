//! Reads the messages in an HTTP body, with limits that follow from `--max-request-bytes`.

use axum::body::Body as HttpBody;
use bytes::{Buf, Bytes, BytesMut};
use http_body_util::BodyExt as _;
use prost::Message as _;
use prost_reflect::MessageDescriptor;
use tonic::Status;

use crate::http::gateway::json::{self, Fault};
use crate::http::gateway::{request, run_conversion};
use crate::limits::GRPC_OVERHEAD_BYTES;
use crate::request_body::exceeded_limit;

/// Bytes of JSON for each byte of the largest gRPC message: base64 needs a third more, and fields have names.
const TEXT_BYTES_PER_MESSAGE_BYTE: usize = 2;
/// A text may have one value for this many bytes of its limit, since a parsed value takes about a hundred.
const TEXT_BYTES_PER_VALUE: usize = 16;
/// Up to this size an incomplete message is parsed after every chunk, so that a mistake is reported at once.
const PARSED_EARLY_BYTES_MAX: usize = 1024;
/// Bytes of a body above the limit that are read and dropped: many clients see no response until they have sent everything.
const DISCARDED_BYTES_MAX: usize = 64 << 20;

/// The messages in an HTTP body: JSON values one after the other.
pub(super) struct Messages {
    body: HttpBody,
    descriptor: MessageDescriptor,
    text_bytes_max: usize,
    buffer: BytesMut,
    nesting: Nesting,
    ended: bool,
}

/// Why there is no next message.
pub(super) enum Unreadable {
    /// etcd's error text for an invalid message.
    Invalid(String),
    /// A limit is exceeded, or the member stops.
    Rejected(Status),
}

/// Finds the end of an object without parsing it, so that each byte is visited once however the text is split.
#[derive(Default)]
struct Nesting {
    scanned: usize,
    depth: usize,
    is_in_string: bool,
    is_escaped: bool,
}

/// The greatest length of one message in JSON.
pub(super) fn limit_text(request_bytes_max: usize) -> usize {
    (request_bytes_max + GRPC_OVERHEAD_BYTES) * TEXT_BYTES_PER_MESSAGE_BYTE
}

impl Messages {
    /// Reads messages of type `descriptor`.
    pub(super) fn new(body: HttpBody, descriptor: MessageDescriptor, request_bytes_max: usize) -> Self {
        let text_bytes_max = limit_text(request_bytes_max);
        Self { body, descriptor, text_bytes_max, buffer: BytesMut::new(), nesting: Nesting::default(), ended: false }
    }

    /// Reads the body to its end, and returns its first message, encoded.
    pub(super) async fn only(mut self) -> Result<Option<Bytes>, Unreadable> {
        while !self.ended {
            if let Err(why) = self.read_chunk().await {
                self.discard().await;
                return Err(why);
            }
        }
        self.next().await
    }

    /// Returns the next message, encoded; `None` at the end of the body. After an error, later calls are meaningless.
    pub(super) async fn next(&mut self) -> Result<Option<Bytes>, Unreadable> {
        loop {
            if self.nesting.scanned == 0 {
                self.buffer.advance(self.buffer.iter().take_while(|byte| json::SPACE.contains(byte)).count());
            }

            let end = if self.ended { None } else { self.nesting.find_end(&self.buffer) };
            if (self.ended || end.is_some() || self.buffer.len() <= PARSED_EARLY_BYTES_MAX)
                && let Some(message) = self.parse(end.unwrap_or(self.buffer.len())).await?
            {
                return Ok(Some(message));
            }

            match (self.ended, self.buffer.is_empty()) {
                (true, true) => return Ok(None),
                (true, false) => return Err(Unreadable::Invalid("unexpected EOF".into())),
                (false, _) => self.read_chunk().await?,
            }
        }
    }

    /// Takes the first message, of at most `len` bytes, out of the buffer; `None` if it is incomplete.
    async fn parse(&mut self, len: usize) -> Result<Option<Bytes>, Unreadable> {
        let text = std::mem::take(&mut self.buffer);
        let descriptor = self.descriptor.clone();
        let values_max = self.text_bytes_max / TEXT_BYTES_PER_VALUE;
        let conversion = run_conversion(len, move || (encode_first(&text, &descriptor, values_max), text));
        let (encoded, text) = conversion.await.map_err(Unreadable::Rejected)?;
        self.buffer = text;

        let Some((message, used)) = encoded? else { return Ok(None) };
        self.buffer.advance(used);
        self.nesting = Nesting::default();
        Ok(Some(message))
    }

    async fn read_chunk(&mut self) -> Result<(), Unreadable> {
        match self.body.frame().await {
            Some(Ok(frame)) => self.buffer.extend_from_slice(frame.data_ref().map_or(&[], |data| data)),
            Some(Err(error)) => {
                self.ended = true;
                if let Some(status) = exceeded_limit(error) {
                    return Err(Unreadable::Rejected(status));
                }
            }
            None => self.ended = true,
        }

        if self.buffer.len() > self.text_bytes_max {
            return Err(too_large(self.text_bytes_max, "bytes"));
        }
        Ok(())
    }

    async fn discard(&mut self) {
        self.buffer = BytesMut::new();
        let mut discarded = 0;
        while !self.ended
            && discarded < DISCARDED_BYTES_MAX
            && let Some(Ok(frame)) = self.body.frame().await
        {
            discarded += frame.data_ref().map_or(0, Bytes::len);
        }
    }
}

impl Nesting {
    /// The length of the first value of a growing text, once it is complete. May be too short for other values than objects
    /// and arrays.
    fn find_end(&mut self, text: &[u8]) -> Option<usize> {
        for byte in &text[self.scanned..] {
            self.scanned += 1;
            match byte {
                _ if self.is_escaped => self.is_escaped = false,
                b'"' => self.is_in_string = !self.is_in_string,
                _ if self.is_in_string => self.is_escaped = *byte == b'\\',
                b'{' | b'[' => self.depth += 1,
                b'}' | b']' => self.depth = self.depth.saturating_sub(1),
                _ => {}
            }
            if self.depth == 0 && !self.is_in_string {
                return Some(self.scanned);
            }
        }
        None
    }
}

/// The first message of a text, encoded, and its length in the text; `None` if it is incomplete.
fn encode_first(
    text: &[u8],
    descriptor: &MessageDescriptor,
    values_max: usize,
) -> Result<Option<(Bytes, usize)>, Unreadable> {
    let encode =
        |(value, used)| request::message(descriptor, &value).map(|message| (message.encode_to_vec().into(), used));
    match json::first(text, values_max).and_then(|first| first.map(encode).transpose()) {
        Ok(message) => Ok(message),
        Err(Fault::Truncated) => Ok(None),
        Err(Fault::Wrong(text)) => Err(Unreadable::Invalid(text)),
        Err(Fault::TooManyValues) => Err(too_large(values_max, "values")),
    }
}

fn too_large(limit: usize, unit: &str) -> Unreadable {
    let text = format!("grpc: received message larger than max (the JSON exceeds {limit} {unit})");
    Unreadable::Rejected(Status::resource_exhausted(text))
}

#[cfg(test)]
mod tests {
    use eyrie_api::pb;

    use super::super::routes;
    use super::*;

    #[tokio::test]
    async fn messages_of_an_open_stream_are_found_wherever_it_is_split() {
        let long = format!(r#"{{"note":"}}\"{}\\","ID":2}}"#, "x".repeat(3000));
        let text = format!(r#" {{"ID":1}}{long} null {long}"#);
        for size in [1, 7, 2000, text.len()] {
            let chunks: Vec<_> = text.as_bytes().chunks(size).map(|chunk| Ok::<_, Status>(chunk.to_vec())).collect();
            let open = futures::StreamExt::chain(futures::stream::iter(chunks), futures::stream::pending());
            let (_, method) = routes::find("/v3/lease/keepalive").unwrap();
            let mut messages = Messages::new(HttpBody::from_stream(open), method.input(), 0);

            for id in [1, 2, 0, 2] {
                let message = tokio::time::timeout(std::time::Duration::from_secs(30), messages.next()).await.unwrap();
                assert_eq!(pb::LeaseKeepAliveRequest::decode(message.ok().flatten().unwrap()).unwrap().id, id);
            }
        }
    }
}
