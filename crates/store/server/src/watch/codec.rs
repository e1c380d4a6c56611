//! A codec that decodes requests as messages, and writes responses that are already encoded.

use bytes::BufMut;
use eyrie_api::pb;
use tonic::Status;
use tonic::codec::{BufferSettings, Codec, EncodeBuf, Encoder};
use tonic_prost::ProstDecoder;

use crate::watch::frame::Frame;

/// tonic collects waiting responses up to this size.
const BATCH_BYTES: usize = 32 << 10;

#[derive(Debug, Default)]
pub(super) struct WatchCodec;

impl Codec for WatchCodec {
    type Encode = Frame;
    type Decode = pb::WatchRequest;
    type Encoder = FrameEncoder;
    type Decoder = ProstDecoder<pb::WatchRequest>;

    fn encoder(&mut self) -> FrameEncoder {
        FrameEncoder::default()
    }

    fn decoder(&mut self) -> Self::Decoder {
        ProstDecoder::new(BufferSettings::default())
    }
}

#[derive(Debug, Default)]
pub(super) struct FrameEncoder {
    /// What the buffer accepts while it holds no response.
    room_when_empty: usize,
}

impl Encoder for FrameEncoder {
    type Item = Frame;
    type Error = Status;

    fn encode(&mut self, frame: Frame, out: &mut EncodeBuf<'_>) -> Result<(), Status> {
        self.room_when_empty = self.room_when_empty.max(out.remaining_mut());
        let buffered = self.room_when_empty - out.remaining_mut();
        if out.chunk_mut().len() < frame.len() {
            // With a backlog, the buffer grows to a whole batch at once: each doubling would copy it.
            let rest_of_batch = if buffered > 0 { BATCH_BYTES.saturating_sub(buffered) } else { 0 };
            out.reserve(frame.len() + rest_of_batch);
        }
        frame.put(out);
        Ok(())
    }
}
