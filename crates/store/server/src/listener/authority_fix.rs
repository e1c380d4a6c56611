//! Accepts requests whose `:authority` is not a host and port.
//!
//! etcd ignores this header, but the HTTP/2 library used here rejects such a request. gRPC clients send their target in it:
//!
//! | client | `:authority` |
//! |---|---|
//! | gRPC's C core (Python, C++, Ruby) | `10.0.0.1:2379,10.0.0.2:2379`, `tmp%2Fetcd.sock` |
//! | etcd's Go client 3.4, for maintenance calls | `http://localhost:2379` |
//! | etcd's Go client 3.5.0 | `#initially=[a:2379;b:2379]` |
//! | etcd's later Go clients, on a Unix socket | `/tmp/etcd.sock` |
//!
//! So this wrapper reads the first request of a connection. If its `:authority` is invalid, it replaces the value there
//! and in all later requests. The new value has the same length, so the HPACK tables of client and library stay equal.

mod hpack;

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf, BytesMut};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::limits::HEAD_BYTES_MAX;

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
const FRAME_HEAD_BYTES: usize = 9;
/// The frame size that every HTTP/2 server accepts.
const FRAME_BYTES_MAX: usize = 16_384;
const HEADERS: u8 = 1;
const CONTINUATION: u8 = 9;
const END_STREAM: u8 = 0x01;
const END_HEADERS: u8 = 0x04;
const PADDED: u8 = 0x08;
const PRIORITY: u8 = 0x20;
const PRIORITY_BYTES: usize = 5;

/// A socket whose client may send an invalid `:authority`.
pub(super) struct AuthorityRewriter<S> {
    socket: S,
    /// `None`: this client's data is no longer parsed.
    parser: Option<Parser>,
    /// Parsed bytes that the library has not read yet.
    output: BytesMut,
}

impl<S> AuthorityRewriter<S> {
    pub(super) fn new(socket: S) -> Self {
        Self { socket, parser: Some(Parser::default()), output: BytesMut::new() }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for AuthorityRewriter<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = &mut *self;
        while this.output.is_empty() {
            let Some(parser) = &mut this.parser else { return Pin::new(&mut this.socket).poll_read(cx, buf) };

            // The caller's buffer is scratch space here.
            let before = buf.filled().len();
            ready!(Pin::new(&mut this.socket).poll_read(cx, buf))?;
            if buf.filled().len() == before {
                return Poll::Ready(Ok(()));
            }
            if parser.push(&buf.filled()[before..], &mut this.output) == Parsing::Ended {
                this.parser = None;
            }
            buf.set_filled(before);
        }

        let count = this.output.len().min(buf.remaining());
        buf.put_slice(&this.output[..count]);
        this.output.advance(count);
        if this.output.is_empty() {
            // Frees the memory, since most connections never need it again.
            this.output = BytesMut::new();
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for AuthorityRewriter<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        pieces: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write_vectored(cx, pieces)
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(cx)
    }
}

/// Splits the client's data, which arrives in chunks of any size. Holds back only the frames of one header block, and at
/// most [`HEAD_BYTES_MAX`] of them.
#[derive(Default)]
struct Parser {
    input: BytesMut,
    /// Bytes read of the connection preface.
    preface_bytes: usize,
    /// Bytes of the current frame that are passed on unread.
    skip_bytes: usize,
    /// Bytes at the start of `input` that are complete frames of an unfinished header block.
    held_bytes: usize,
    /// The header block of those frames.
    block: Vec<u8>,
    /// The client has sent an invalid value: it sends it again when the HPACK table has evicted the first one.
    has_rewritten: bool,
}

#[derive(Debug, PartialEq, Eq)]
enum Parsing {
    Continues,
    /// There is nothing more to look for, or the data is invalid, which the library reports.
    Ended,
}

impl Parser {
    /// Appends to `output` all that can be passed on after these bytes.
    fn push(&mut self, bytes: &[u8], output: &mut BytesMut) -> Parsing {
        self.input.extend_from_slice(bytes);
        if self.parse(output).is_some() {
            return Parsing::Continues;
        }
        output.unsplit(self.input.split());
        Parsing::Ended
    }

    /// `None`: parsing has ended.
    fn parse(&mut self, output: &mut BytesMut) -> Option<()> {
        let count = self.input.len().min(PREFACE.len() - self.preface_bytes);
        if !PREFACE[self.preface_bytes..].starts_with(&self.input[..count]) {
            return None;
        }
        self.preface_bytes += count;
        self.skip_bytes += count;

        loop {
            let count = self.skip_bytes.min(self.input.len());
            output.unsplit(self.input.split_to(count));
            self.skip_bytes -= count;

            let Some(&[high, middle, low, kind, flags, ..]) =
                self.input[self.held_bytes..].first_chunk::<FRAME_HEAD_BYTES>()
            else {
                return Some(());
            };
            let end = self.held_bytes + FRAME_HEAD_BYTES + u32::from_be_bytes([0, high, middle, low]) as usize;
            match (kind, self.held_bytes) {
                (HEADERS, 0) | (CONTINUATION, 1..) if end <= HEAD_BYTES_MAX => {}
                (HEADERS | CONTINUATION, _) | (_, 1..) => return None,
                _ => {
                    self.skip_bytes = end;
                    continue;
                }
            }

            let Some(payload) = self.input.get(self.held_bytes + FRAME_HEAD_BYTES..end) else { return Some(()) };
            self.block.extend_from_slice(if kind == HEADERS { header_fields(payload, flags)? } else { payload });
            self.held_bytes = end;
            if flags & END_HEADERS != 0 {
                self.finish_block(output)?;
            }
        }
    }

    /// Passes on a complete header block. `None`: the first one is valid, so the client's later ones are too.
    fn finish_block(&mut self, output: &mut BytesMut) -> Option<()> {
        let frames = self.input.split_to(std::mem::take(&mut self.held_bytes));
        match hpack::replace_invalid_authority(&std::mem::take(&mut self.block)) {
            Some(block) => {
                write_block(&block, &frames[..FRAME_HEAD_BYTES], output);
                self.has_rewritten = true;
            }
            None => output.unsplit(frames),
        }
        self.has_rewritten.then_some(())
    }
}

/// The payload of a `HEADERS` frame without padding and priority, which the library ignores.
fn header_fields(mut payload: &[u8], flags: u8) -> Option<&[u8]> {
    if flags & PADDED != 0 {
        let (&padding, rest) = payload.split_first()?;
        payload = &rest[..rest.len().checked_sub(padding.into())?];
    }
    payload.get(if flags & PRIORITY != 0 { PRIORITY_BYTES } else { 0 }..)
}

/// Writes a header block as frames of the stream that the frame head `original` names.
fn write_block(block: &[u8], original: &[u8], output: &mut BytesMut) {
    let last = block.len().div_ceil(FRAME_BYTES_MAX) - 1;
    for (number, payload) in block.chunks(FRAME_BYTES_MAX).enumerate() {
        let (kind, flags) = if number == 0 { (HEADERS, original[4] & END_STREAM) } else { (CONTINUATION, 0) };
        output.extend_from_slice(&(payload.len() as u32).to_be_bytes()[1..]);
        output.extend_from_slice(&[kind, if number == last { flags | END_HEADERS } else { flags }]);
        output.extend_from_slice(&original[5..]);
        output.extend_from_slice(payload);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(kind: u8, flags: u8, payload: &[u8]) -> Vec<u8> {
        let length = u32::try_from(payload.len()).unwrap().to_be_bytes();
        [&length[1..], &[kind, flags, 0, 0, 0, 1], payload].concat()
    }

    fn text(text: &str) -> Vec<u8> {
        let length = u8::try_from(text.len()).unwrap();
        let length = if length < 0x7f { vec![length] } else { vec![0x7f, length - 0x7f] };
        [&length, text.as_bytes()].concat()
    }

    /// A request as gRPC's C core sends it: all names as literals, `:authority` after the path.
    fn call(host: &str) -> Vec<u8> {
        let path = [&[0x40][..], &text(":path"), &text("/etcdserverpb.KV/Put:authority,a:1,b:2")].concat();
        let host = [&[0x40][..], &text(":authority"), &text(host)].concat();
        let agent = [&[0x0f, 0x2b][..], &text("grpc-c++/1.0,a:1,b:2")].concat();
        let size = [0x3f, 0xe1, 0x1f];
        [&size[..], &[0x83, 0x86], &path, &host, &agent].concat()
    }

    /// What the library receives when a client sends `sent` in chunks of `chunk_bytes`, and whether parsing continues.
    fn received(sent: &[u8], chunk_bytes: usize) -> (Vec<u8>, bool) {
        let mut parser = Parser::default();
        let mut output = BytesMut::new();
        let mut parsing = Parsing::Continues;
        for chunk in sent.chunks(chunk_bytes) {
            match parsing {
                Parsing::Continues => parsing = parser.push(chunk, &mut output),
                Parsing::Ended => output.extend_from_slice(chunk),
            }
        }
        (output.to_vec(), parsing == Parsing::Continues)
    }

    /// Two requests, between frames of other kinds.
    fn connection(first: &[u8], second: &[u8]) -> Vec<u8> {
        [PREFACE, &frame(4, 0, &[0; 12]), first, &frame(0, 1, b"\x40\x0a:authority\x07a:1,b:2"), second].concat()
    }

    /// One request in two frames, and one with padding and priority.
    fn fragmented_connection(host: &str) -> Vec<u8> {
        let block = call(host);
        let (start, rest) = block.split_at(block.len() / 2);
        let padded = [&[3][..], &[0; 5], &block, &[0; 3]].concat();
        connection(
            &[frame(HEADERS, 0, start), frame(CONTINUATION, END_HEADERS, rest)].concat(),
            &frame(HEADERS, END_STREAM | END_HEADERS | PADDED | PRIORITY, &padded),
        )
    }

    #[test]
    fn an_invalid_authority_is_replaced_in_chunks_of_any_size() {
        for (invalid, valid) in [
            ("127.0.0.1:1,127.0.0.1:2", "127.0.0.1-1-127.0.0.1-2"),
            ("http://localhost:2379", "http---localhost-2379"),
            ("tmp%2Fetcd.sock", "tmp-2Fetcd.sock"),
            (&"10.0.0.2:2379,".repeat(14), &"10.0.0.2-2379-".repeat(14)),
        ] {
            let sent = fragmented_connection(invalid);
            let block = call(valid);
            let expected =
                connection(&frame(HEADERS, END_HEADERS, &block), &frame(HEADERS, END_STREAM | END_HEADERS, &block));
            for chunk_bytes in 1..=sent.len() {
                assert!(received(&sent, chunk_bytes) == (expected.clone(), true), "{invalid} by {chunk_bytes}");
            }
        }
    }

    #[test]
    fn valid_and_malformed_connections_are_not_changed() {
        let endless_length = frame(HEADERS, END_HEADERS, &[&[0x40, 0x7f][..], &[0xff; 10], &[1]].concat());
        let endless_block = [frame(HEADERS, 0, &[]), frame(CONTINUATION, 0, &[]).repeat(HEAD_BYTES_MAX / 8)].concat();
        for sent in [
            fragmented_connection("db.example:2379"),
            fragmented_connection("[::1]:2379"),
            b"GET / HTTP/1.1\r\nHost: a:1,b:2".to_vec(),
            connection(&endless_length, &[]),
            [PREFACE, &endless_block].concat(),
            connection(&frame(HEADERS, END_HEADERS | PADDED, &[9, 0]), &[]),
            connection(&frame(HEADERS, 0, &[0x83]), &[]),
        ] {
            for chunk_bytes in [1, 2, 7, sent.len()] {
                assert!(received(&sent, chunk_bytes) == (sent.clone(), false), "{:?}", &sent[..30]);
            }
        }
    }
}
