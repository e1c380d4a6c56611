//! Listings.

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD as TOKEN;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use s3s::dto::*;
use s3s::{S3Result, s3_error};

use super::{Api, etag, timestamp};
use crate::limits::LIST_PAGE_MAX;
use crate::origin::Selection;
use crate::overlay::Page;

/// What `encoding-type=url` escapes.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'/').remove(b'-').remove(b'_').remove(b'.');

impl Api {
    pub(super) fn buckets(&self) -> ListBucketsOutput {
        let bucket = Bucket { name: Some(self.name.clone()), creation_date: Some(timestamp(0)), ..Default::default() };
        ListBucketsOutput { buckets: Some(vec![bucket]), ..Default::default() }
    }

    pub(super) async fn list_v1(&self, input: ListObjectsInput) -> S3Result<ListObjectsOutput> {
        let prefix = input.prefix.unwrap_or_default();
        let marker = input.marker.unwrap_or_default();
        let page = self.page(&prefix, input.delimiter.as_deref(), &marker, input.max_keys).await?;
        let names = NameEncoding(input.encoding_type.is_some());
        Ok(ListObjectsOutput {
            name: Some(input.bucket),
            prefix: names.of(&prefix),
            marker: names.of(&marker),
            delimiter: input.delimiter.and_then(|delimiter| names.of(&delimiter)),
            max_keys: input.max_keys.or(Some(LIST_PAGE_MAX)),
            is_truncated: Some(page.next.is_some()),
            contents: Some(names.objects(&page)),
            common_prefixes: Some(names.prefixes(&page)),
            next_marker: page.next.and_then(|next| names.of(&next)),
            encoding_type: input.encoding_type,
            ..Default::default()
        })
    }

    pub(super) async fn list_v2(&self, input: ListObjectsV2Input) -> S3Result<ListObjectsV2Output> {
        let after = match input.continuation_token.as_deref() {
            None | Some("") => Some(input.start_after.clone().unwrap_or_default()),
            Some(token) => TOKEN.decode(token).ok().and_then(|name| String::from_utf8(name).ok()),
        };
        let after = after.ok_or_else(|| s3_error!(InvalidArgument, "The continuation token is not valid."))?;
        let prefix = input.prefix.unwrap_or_default();
        let page = self.page(&prefix, input.delimiter.as_deref(), &after, input.max_keys).await?;
        let names = NameEncoding(input.encoding_type.is_some());
        Ok(ListObjectsV2Output {
            name: Some(input.bucket),
            prefix: names.of(&prefix),
            start_after: input.start_after.and_then(|after| names.of(&after)),
            delimiter: input.delimiter.and_then(|delimiter| names.of(&delimiter)),
            max_keys: input.max_keys.or(Some(LIST_PAGE_MAX)),
            key_count: Some((page.objects.len() + page.prefixes.len()) as i32),
            is_truncated: Some(page.next.is_some()),
            contents: Some(names.objects(&page)),
            common_prefixes: Some(names.prefixes(&page)),
            continuation_token: input.continuation_token,
            next_continuation_token: page.next.map(|next| TOKEN.encode(next)),
            encoding_type: input.encoding_type,
            ..Default::default()
        })
    }

    async fn page(&self, prefix: &str, delimiter: Option<&str>, after: &str, max: Option<i32>) -> S3Result<Page> {
        self.load(Selection::Prefix(prefix)).await?;
        Ok(self.bucket.overlay.names.read().list(prefix, delimiter.unwrap_or_default(), after, page_len(max)?))
    }
}

/// The size of a page for a requested one.
pub(super) fn page_len(requested: Option<i32>) -> S3Result<usize> {
    let len = requested.unwrap_or(LIST_PAGE_MAX).min(LIST_PAGE_MAX);
    usize::try_from(len).map_err(|_| s3_error!(InvalidArgument, "The size of a page must not be negative."))
}

/// Whether names in the response are URL-encoded.
#[derive(Clone, Copy)]
struct NameEncoding(bool);

impl NameEncoding {
    fn of(self, name: &str) -> Option<String> {
        Some(if self.0 { utf8_percent_encode(name, ESCAPED).to_string() } else { name.to_owned() })
    }

    fn objects(self, page: &Page) -> Vec<Object> {
        let objects = page.objects.iter().map(|(key, object)| Object {
            key: self.of(key),
            size: Some(object.len as i64),
            e_tag: etag(&object.etag),
            last_modified: Some(timestamp(object.modified_ms)),
            storage_class: Some(ObjectStorageClass::from_static(ObjectStorageClass::STANDARD)),
            ..Default::default()
        });
        objects.collect()
    }

    fn prefixes(self, page: &Page) -> Vec<CommonPrefix> {
        page.prefixes.iter().map(|prefix| CommonPrefix { prefix: self.of(prefix) }).collect()
    }
}
