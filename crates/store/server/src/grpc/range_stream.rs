//! `KV.RangeStream`: a range in several messages.
//!
//! A message is read when the connection can send it, so a slow client does not cost memory.

use std::pin::Pin;

use eyrie_api::pb;
use eyrie_state::SortTarget;
use futures::stream::{self, Stream};
use tonic::Status;

use crate::config::EtcdRelease;
use crate::convert;
use crate::grpc::KvService;
use crate::store::{RangeParts, RangeStep};

/// The messages of a response.
pub(crate) type RangeMessages = Pin<Box<dyn Stream<Item = Result<pb::RangeStreamResponse, Status>> + Send>>;

impl KvService {
    pub(super) async fn stream(&self, request: pb::RangeRequest) -> Result<RangeMessages, Status> {
        if self.store.release() < EtcdRelease::V3_7 {
            return Err(Status::unimplemented("unknown method RangeStream for service etcdserverpb.KV"));
        }
        let serializable = request.serializable;
        let range = convert::streamed_range(request)?;
        if !serializable {
            self.store.linearize().await?;
        }
        // only all pairs can be sorted; etcd sorts each part, and then repeats and omits keys
        if range.target != SortTarget::Key {
            let (revision, output) = self.store.serve_range(&range).await?;
            let range_response = Some(convert::range_response(self.store.header(revision), output));
            return Ok(Box::pin(stream::iter([Ok(pb::RangeStreamResponse { range_response })])));
        }
        Ok(Box::pin(stream::try_unfold(self.store.range_parts(range)?, next)))
    }
}

async fn next(mut parts: RangeParts) -> Result<Option<(pb::RangeStreamResponse, RangeParts)>, Status> {
    loop {
        // Other requests of this thread come first.
        tokio::task::yield_now().await;
        match parts.step()? {
            RangeStep::Pending => {}
            RangeStep::Part(response) => {
                return Ok(Some((pb::RangeStreamResponse { range_response: Some(response) }, parts)));
            }
            RangeStep::End => return Ok(None),
        }
    }
}
