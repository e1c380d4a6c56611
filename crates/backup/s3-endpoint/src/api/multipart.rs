//! Multipart uploads. The files of the parts become those of the object, without a copy.

use std::sync::Arc;

use md5::{Digest, Md5};
use s3s::dto::*;
use s3s::{S3Request, S3Result, s3_error};

use super::list::page_len;
use super::read::Conditions;
use super::write::may_replace;
use super::{Api, attributes, etag, timestamp};
use crate::limits::{PART_LEN_MIN, PARTS_MAX};
use crate::overlay::{Blob, Object, Upload, Writer};

impl Api {
    pub(super) async fn begin_upload(
        &self,
        input: CreateMultipartUploadInput,
    ) -> S3Result<CreateMultipartUploadOutput> {
        let key = input.key.clone();
        let attributes = attributes(input.content_type, input.metadata);
        let upload_id = Some(self.change(move |writer| Ok(writer.begin_upload(key, attributes))).await?);
        Ok(CreateMultipartUploadOutput {
            bucket: Some(input.bucket),
            key: Some(input.key),
            upload_id,
            ..Default::default()
        })
    }

    pub(super) async fn put_part(&self, mut request: S3Request<UploadPartInput>) -> S3Result<UploadPartOutput> {
        let blob = self.receive(request.input.body.take(), &request).await?;
        let UploadPartInput { key, upload_id, part_number, .. } = request.input;
        Ok(UploadPartOutput { e_tag: self.add_part(key, upload_id, part_number, blob).await?, ..Default::default() })
    }

    pub(super) async fn copy_part(&self, input: UploadPartCopyInput) -> S3Result<UploadPartCopyOutput> {
        let conditions = Conditions {
            if_match: input.copy_source_if_match,
            if_none_match: input.copy_source_if_none_match,
            if_modified_since: input.copy_source_if_modified_since,
            if_unmodified_since: input.copy_source_if_unmodified_since,
        };
        let (source, blob) =
            self.copy_content(&input.copy_source, conditions, input.copy_source_range.as_deref()).await?;
        let e_tag = self.add_part(input.key, input.upload_id, input.part_number, blob).await?;
        let result = CopyPartResult { e_tag, last_modified: Some(timestamp(source.modified_ms)), ..Default::default() };
        Ok(UploadPartCopyOutput { copy_part_result: Some(result), ..Default::default() })
    }

    pub(super) async fn parts(&self, input: ListPartsInput) -> S3Result<ListPartsOutput> {
        let listed = self.change(move |writer| {
            let upload = find(writer, &input.upload_id, &input.key)?;
            let mut rest = upload.parts.range(input.part_number_marker.unwrap_or(0).saturating_add(1)..);
            let page = rest.by_ref().take(page_len(input.max_parts)?).map(|(number, blob)| Part {
                part_number: Some(*number),
                size: Some(blob.record.len as i64),
                e_tag: etag(&blob.etag()),
                last_modified: Some(timestamp(upload.began_ms)),
                ..Default::default()
            });
            let page: Vec<Part> = page.collect();
            Ok(Ok(ListPartsOutput {
                bucket: Some(input.bucket),
                key: Some(input.key),
                upload_id: Some(input.upload_id),
                is_truncated: Some(rest.next().is_some()),
                next_part_number_marker: page.last().and_then(|part| part.part_number),
                parts: Some(page),
                ..Default::default()
            }))
        });
        listed.await
    }

    pub(super) async fn complete_upload(
        &self,
        input: CompleteMultipartUploadInput,
    ) -> S3Result<CompleteMultipartUploadOutput> {
        if input.if_match.is_some() || input.if_none_match.is_some() {
            self.load_key(&input.key).await?;
        }
        let bucket = Some(input.bucket);
        let key = Some(input.key.clone());
        let parts = input.multipart_upload.and_then(|upload| upload.parts).unwrap_or_default();
        let written = self.change(move |writer| {
            let object = assemble(find(writer, &input.upload_id, &input.key)?, &parts)?;
            may_replace(writer.get(&input.key), input.if_match, input.if_none_match)?;
            Ok(writer.put(&input.key, object, Some(&input.upload_id)))
        });
        Ok(CompleteMultipartUploadOutput { bucket, key, e_tag: etag(&written.await?.etag), ..Default::default() })
    }

    pub(super) async fn abort_upload(&self, input: AbortMultipartUploadInput) -> S3Result<AbortMultipartUploadOutput> {
        let aborted = self.change(move |writer| {
            find(writer, &input.upload_id, &input.key)?;
            Ok(writer.abort_upload(&input.upload_id))
        });
        aborted.await.map(|()| AbortMultipartUploadOutput::default())
    }

    async fn add_part(&self, key: String, id: String, number: i32, blob: Arc<Blob>) -> S3Result<Option<ETag>> {
        if !(1..=PARTS_MAX).contains(&number) {
            return Err(s3_error!(InvalidArgument, "The number of a part must be between 1 and {PARTS_MAX}."));
        }
        let tag = etag(&blob.etag());
        let added = self.change(move |writer| {
            find(writer, &id, &key)?;
            Ok(writer.put_part(&id, number, blob))
        });
        added.await.map(|()| tag)
    }
}

fn find<'a>(writer: &'a Writer<'_>, id: &str, key: &str) -> S3Result<&'a Upload> {
    writer.uploads.get(id).filter(|upload| upload.key == key).ok_or_else(|| s3_error!(NoSuchUpload))
}

/// The object that consists of the listed parts.
fn assemble(upload: &Upload, parts: &[CompletedPart]) -> S3Result<Object> {
    if !parts.is_sorted_by(|one, next| one.part_number < next.part_number) {
        return Err(s3_error!(InvalidPartOrder));
    }
    let blob = |part: &CompletedPart| {
        let blob = upload.parts.get(&part.part_number?)?;
        (part.e_tag.as_ref()?.value() == blob.etag()).then(|| blob.clone())
    };
    let blobs: Vec<_> = parts.iter().map(blob).collect::<Option<_>>().ok_or_else(|| s3_error!(InvalidPart))?;
    let (_, before_last) = blobs.split_last().ok_or_else(|| s3_error!(MalformedXML, "The upload has no parts."))?;
    if before_last.iter().any(|blob| blob.record.len < PART_LEN_MIN) {
        return Err(s3_error!(EntityTooSmall));
    }
    let md5 = blobs.iter().fold(Md5::new(), |md5, blob| md5.chain_update(blob.record.md5)).finalize();
    let etag = format!("{:032x}-{}", u128::from_be_bytes(md5.into()), blobs.len());
    Ok(Object::new(blobs, etag, upload.attributes.clone()))
}
