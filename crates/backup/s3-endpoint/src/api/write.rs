//! Writes, copies and deletes complete objects.

use std::sync::Arc;

use s3s::dto::*;
use s3s::{S3ErrorCode, S3Request, S3Result, s3_error};

use super::read::{Conditions, has_tag};
use super::{Api, attributes, etag, timestamp};
use crate::overlay::{Blob, Object};

impl Api {
    pub(super) async fn put(&self, mut request: S3Request<PutObjectInput>) -> S3Result<PutObjectOutput> {
        if request.input.write_offset_bytes.is_some() {
            return Err(s3_error!(NotImplemented, "Objects cannot be appended to."));
        }
        let blob = self.receive(request.input.body.take(), &request).await?;
        let PutObjectInput { key, content_type, metadata, if_match, if_none_match, .. } = request.input;
        if if_match.is_some() || if_none_match.is_some() {
            self.load_key(&key).await?;
        }
        let object = Object::new(vec![blob.clone()], blob.etag(), attributes(content_type, metadata));
        let written = self.change(move |writer| {
            may_replace(writer.get(&key), if_match, if_none_match)?;
            Ok(writer.put(&key, object, None))
        });
        Ok(PutObjectOutput { e_tag: etag(&written.await?.etag), ..Default::default() })
    }

    pub(super) async fn copy(&self, input: CopyObjectInput) -> S3Result<CopyObjectOutput> {
        let conditions = Conditions {
            if_match: input.copy_source_if_match,
            if_none_match: input.copy_source_if_none_match,
            if_modified_since: input.copy_source_if_modified_since,
            if_unmodified_since: input.copy_source_if_unmodified_since,
        };
        let (source, blob) = self.copy_content(&input.copy_source, conditions, None).await?;
        let attributes = match input.metadata_directive.as_ref().map(MetadataDirective::as_str) {
            Some(MetadataDirective::REPLACE) => attributes(input.content_type, input.metadata),
            _ => source.attributes.clone(),
        };
        let object = Object::new(vec![blob.clone()], blob.etag(), attributes);
        let object = self.change(move |writer| Ok(writer.put(&input.key, object, None))).await?;
        let e_tag = etag(&object.etag);
        let last_modified = Some(timestamp(object.modified_ms));
        let result = CopyObjectResult { e_tag, last_modified, ..Default::default() };
        Ok(CopyObjectOutput { copy_object_result: Some(result), ..Default::default() })
    }

    pub(super) async fn delete(&self, input: DeleteObjectInput) -> S3Result<DeleteObjectOutput> {
        self.load_key(&input.key).await?;
        let deleted = self.change(move |writer| {
            may_replace(writer.get(&input.key), input.if_match, None)?;
            Ok(writer.delete(&[input.key]))
        });
        deleted.await.map(|()| DeleteObjectOutput::default())
    }

    pub(super) async fn delete_all(&self, input: DeleteObjectsInput) -> S3Result<DeleteObjectsOutput> {
        let keys: Vec<String> = input.delete.objects.into_iter().map(|object| object.key).collect();
        for key in &keys {
            self.load_key(key).await?;
        }
        let deleted = keys.iter().map(|key| DeletedObject { key: Some(key.clone()), ..Default::default() });
        let deleted = (input.delete.quiet != Some(true)).then(|| deleted.collect());
        self.change(move |writer| Ok(writer.delete(&keys))).await?;
        Ok(DeleteObjectsOutput { deleted, ..Default::default() })
    }

    /// Copies an object, or a range of it, to a new file.
    pub(super) async fn copy_content(
        &self,
        source: &CopySource,
        conditions: Conditions,
        range: Option<&str>,
    ) -> S3Result<(Arc<Object>, Arc<Blob>)> {
        let key = match source {
            CopySource::Bucket { bucket, key, .. } if **bucket == self.name => key,
            _ => return Err(s3_error!(NoSuchBucket)),
        };
        let object = self.find(key, conditions).await.map_err(|error| match error.code() {
            S3ErrorCode::NotModified => s3_error!(PreconditionFailed),
            _ => error,
        })?;
        let range = match range.map(Range::parse) {
            None => 0..object.len,
            Some(Ok(Range::Int { first, last: Some(last) })) if first <= last && last < object.len => first..last + 1,
            Some(_) => return Err(s3_error!(InvalidArgument, "The range is not within the source.")),
        };
        let content = self.content(key, &object, range).await?;
        let blob = self.bucket.overlay.write_blob(content).await.map_err(|error| self.write_failed(error))?;
        Ok((object, blob))
    }
}

/// Checks the conditions of a write against the current object.
pub(super) fn may_replace(
    current: Option<Arc<Object>>,
    if_match: Option<ETagCondition>,
    if_none_match: Option<ETagCondition>,
) -> S3Result<()> {
    let Some(current) = current else { return if_match.map_or(Ok(()), |_| Err(s3_error!(NoSuchKey))) };
    if if_match.is_some_and(|tag| !has_tag(&current, &tag)) || if_none_match.is_some_and(|tag| has_tag(&current, &tag))
    {
        return Err(s3_error!(PreconditionFailed));
    }
    Ok(())
}
