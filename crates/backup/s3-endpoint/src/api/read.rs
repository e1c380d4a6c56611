//! Reads objects: conditions, ranges and content.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use futures::{StreamExt, TryStreamExt};
use parking_lot::Mutex;
use s3s::dto::{
    ETagCondition, GetObjectInput, GetObjectOutput, HeadObjectInput, HeadObjectOutput, StreamingBlob, Timestamp,
};
use s3s::{S3Result, s3_error};

use super::{Api, etag, timestamp};
use crate::overlay::Object;
use crate::streams::ByteStream;

/// The conditions of a read.
pub(super) struct Conditions {
    pub(super) if_match: Option<ETagCondition>,
    pub(super) if_none_match: Option<ETagCondition>,
    pub(super) if_modified_since: Option<Timestamp>,
    pub(super) if_unmodified_since: Option<Timestamp>,
}

impl Api {
    pub(super) async fn head(&self, input: HeadObjectInput) -> S3Result<HeadObjectOutput> {
        let HeadObjectInput { if_match, if_none_match, if_modified_since, if_unmodified_since, .. } = input;
        let object = self
            .find(&input.key, Conditions { if_match, if_none_match, if_modified_since, if_unmodified_since })
            .await?;
        Ok(describe(&object, input.range)?.0)
    }

    pub(super) async fn get(&self, input: GetObjectInput) -> S3Result<GetObjectOutput> {
        if input.part_number.is_some() {
            return Err(s3_error!(NotImplemented, "Read a range instead of a part."));
        }
        let GetObjectInput { if_match, if_none_match, if_modified_since, if_unmodified_since, .. } = input;
        let object = self
            .find(&input.key, Conditions { if_match, if_none_match, if_modified_since, if_unmodified_since })
            .await?;
        let (head, range) = describe(&object, input.range)?;
        // `s3s` wants a stream that is `Sync`
        let mut content = Mutex::new(self.content(&input.key, &object, range).await?);
        let content = futures::stream::poll_fn(move |context| content.get_mut().poll_next_unpin(context));
        Ok(GetObjectOutput {
            body: Some(StreamingBlob::wrap(content)),
            accept_ranges: head.accept_ranges,
            content_length: head.content_length,
            content_range: head.content_range,
            content_type: head.content_type,
            e_tag: head.e_tag,
            last_modified: head.last_modified,
            metadata: head.metadata,
            ..Default::default()
        })
    }

    /// An object that meets the conditions. As in HTTP, those on the entity tag precede those on the time.
    pub(super) async fn find(&self, key: &str, conditions: Conditions) -> S3Result<Arc<Object>> {
        self.load_key(key).await?;
        let object = self.bucket.get(key).ok_or_else(|| s3_error!(NoSuchKey, "The specified key does not exist."))?;
        let is_same = |tag: Option<ETagCondition>, time: Option<Timestamp>| {
            tag.map(|tag| has_tag(&object, &tag)).or(time.map(|time| timestamp(object.modified_ms) <= time))
        };
        if is_same(conditions.if_match, conditions.if_unmodified_since) == Some(false) {
            return Err(s3_error!(PreconditionFailed));
        }
        if is_same(conditions.if_none_match, conditions.if_modified_since) == Some(true) {
            return Err(s3_error!(NotModified));
        }
        Ok(object)
    }

    /// Waits for the first block, so that most failures become a status that clients retry. Later ones break the
    /// connection.
    pub(super) async fn content(&self, key: &str, object: &Object, range: Range<u64>) -> S3Result<ByteStream> {
        let warn = self.warn.clone();
        let name = key.to_owned();
        let report = move |error: &io::Error| warn(format!("cannot serve the object {name}: {error}"));
        let begun = async {
            let mut rest = self.bucket.read(key, object, range).await?.fuse();
            Ok((rest.try_next().await?, rest))
        };
        let (first, rest) = begun.await.inspect_err(&report).map_err(|error| s3_error!(SlowDown, "{error}"))?;
        Ok(futures::stream::iter(first.map(Ok)).chain(rest.inspect_err(report)).boxed())
    }
}

pub(super) fn has_tag(object: &Object, condition: &ETagCondition) -> bool {
    condition.as_etag().is_none_or(|tag| tag.value() == object.etag)
}

/// The headers for a requested range, and its bytes.
fn describe(object: &Object, wanted: Option<s3s::dto::Range>) -> S3Result<(HeadObjectOutput, Range<u64>)> {
    let part = wanted.map(|range| range.check(object.len)).transpose()?.filter(|range| !range.is_empty());
    let range = part.clone().unwrap_or(0..object.len);
    let head = HeadObjectOutput {
        accept_ranges: Some("bytes".into()),
        content_length: Some((range.end - range.start) as i64),
        content_range: part.map(|part| format!("bytes {}-{}/{}", part.start, part.end - 1, object.len)),
        content_type: Some(object.attributes.content_type.clone().unwrap_or_else(|| "binary/octet-stream".into())),
        e_tag: etag(&object.etag),
        last_modified: Some(timestamp(object.modified_ms)),
        metadata: Some(object.attributes.metadata.clone().into_iter().collect()),
        ..Default::default()
    };
    Ok((head, range))
}
