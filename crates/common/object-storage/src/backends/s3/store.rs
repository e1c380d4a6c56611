//! Implements [`ObjectStore`] for S3.

use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use eyrie_basics::UnixMillis;
use futures::stream::{BoxStream, try_unfold};
use futures::{StreamExt, TryStreamExt};
use percent_encoding::utf8_percent_encode;
use reqsign_core::StaticEnv;
use reqwest::Method;

use super::client::{Call, Client, Failure};
use super::place::no_address;
use super::response::{Page, has_range, stat};
use super::upload::Upload;
use crate::ErrorKind;
use crate::backends::http::{PATH, broken};
use crate::bucket::BucketConfig;
use crate::bucket::retry::Attempts;
use crate::credentials::{aws, read_environment};
use crate::key::Key;
use crate::limits::{SERVER_COPY_BYTES_MAX, SERVER_COPY_PART_BYTES};
use crate::object_store::{
    ByteRange, CopySource, Listed, ObjectReader, ObjectStore, Parts, Stat, StoreId, UnfinishedUpload, empty,
};
use crate::store_error::{StoreError, lacks_conditions};
use crate::write_settings::ObjectLock;

/// A bucket at an S3 endpoint.
#[derive(Clone)]
pub(crate) struct S3 {
    client: Client,
    store: StoreId,
    config: BucketConfig,
    /// Retry settings for parts and listing pages, which the caller can't repeat.
    attempts: Attempts,
    /// Objects larger than this are copied in parts of `copy_part` bytes.
    copy_whole_max: u64,
    copy_part: u64,
    /// The name after which listings begin.
    start_after: Option<String>,
}

impl S3 {
    /// Creates the store without sending a request.
    ///
    /// # Errors
    /// A description of the invalid setting or secret.
    pub(crate) fn new(config: &BucketConfig, bucket: &str) -> Result<Self, StoreError> {
        Self::in_environment(config, bucket, &read_environment())
    }

    /// Like `new`, but with other variables than those of this process.
    ///
    /// # Errors
    /// As [`S3::new`].
    pub(crate) fn in_environment(config: &BucketConfig, bucket: &str, env: &StaticEnv) -> Result<Self, StoreError> {
        let client = Client::new(config, bucket, env)?;
        let store = StoreId::S3 {
            endpoint: client.server(),
            bucket: bucket.to_owned(),
            access_key: aws::name_identity(config)?,
        };
        let attempts = Attempts::of(config);
        let copy_whole_max = SERVER_COPY_BYTES_MAX;
        let copy_part = SERVER_COPY_PART_BYTES;
        Ok(Self { client, store, config: config.clone(), attempts, copy_whole_max, copy_part, start_after: None })
    }

    /// Sets smaller limits, to test multipart copies with small objects.
    #[cfg(any(test, feature = "test-util"))]
    pub(crate) fn with_copies_in_parts(self, copy_whole_max: u64, copy_part: u64) -> Self {
        Self { copy_whole_max, copy_part, ..self }
    }

    async fn put_with(&self, key: &Key, bytes: Bytes, more: Option<(&'static str, String)>) -> Result<(), Failure> {
        let mut call = Call::new(Method::PUT, key.as_str(), &[]).with_checked_body(bytes).await?;
        call.headers.extend(more);
        call.headers.extend(self.config.write_headers(Some(call.body.len() as u64), UnixMillis::now()));
        self.client.text(&call).await.map(drop)
    }

    async fn begin_upload(&self, key: &Key) -> Result<Upload, StoreError> {
        Upload::begin(&self.client, key, self.config.write_headers(None, UnixMillis::now()), self.attempts).await
    }

    async fn copy_whole(&self, from: &CopySource<'_>, source: String, key: &Key) -> Result<(), StoreError> {
        let mut call = Call::new(Method::PUT, key.as_str(), &[]);
        call.headers = copy_headers(source, from.stat);
        call.headers.extend(self.config.write_headers(Some(from.stat.len), UnixMillis::now()));
        Ok(self.client.text(&call).await.map(drop)?)
    }

    async fn copy_in_parts(&self, from: &CopySource<'_>, source: String, key: &Key) -> Result<(), StoreError> {
        let mut upload = self.begin_upload(key).await?;
        let mut start = 0;
        while start < from.stat.len {
            let end = (start + self.copy_part).min(from.stat.len);
            let mut headers = copy_headers(source.clone(), from.stat);
            headers.push(("x-amz-copy-source-range", format!("bytes={start}-{}", end - 1)));
            if let Err(fault) = upload.copy_part(headers, end - start).await {
                // Remaining parts are invisible, and the bucket's lifecycle rule removes them.
                let _ = upload.abort().await;
                return Err(fault);
            }
            start = end;
        }
        upload.finish().await
    }
}

/// Headers for a copy that fails if the source has changed.
fn copy_headers(source: String, stat: &Stat) -> Vec<(&'static str, String)> {
    let etag = stat.etag.clone().map(|etag| ("x-amz-copy-source-if-match", etag));
    [("x-amz-copy-source", source)].into_iter().chain(etag).collect()
}

/// Opens a version of an object, by default the current one. If the range has no bytes, `store` gives the metadata.
pub(super) async fn read_version(
    store: &impl ObjectStore,
    client: &Client,
    key: &Key,
    version: Option<&str>,
    range: ByteRange,
) -> Result<ObjectReader, StoreError> {
    if range.end.is_some_and(|end| end <= range.start) {
        return empty(store, key).await;
    }
    let mut call = Call::new(Method::GET, key.as_str(), &[]);
    call.query.extend(version.map(|id| ("versionId", id)));
    if range != ByteRange::ALL {
        let end = range.end.map(|end| (end - 1).to_string()).unwrap_or_default();
        call.headers = vec![("range", format!("bytes={}-{end}", range.start))];
    }
    let response = match client.send(&call).await {
        Err(Failure::Refused(refusal)) if refusal.status == 416 => return empty(store, key).await,
        response => response?,
    };

    let stat = stat(response.headers())?;
    let server = client.server();
    if !has_range(response.status().as_u16(), response.headers(), range.within(stat.len), stat.len) {
        return Err(StoreError::config("the object store does not support range requests"));
    }
    let bytes = response.bytes_stream().map_err(move |error| broken(&server, error));
    Ok(ObjectReader { stat, bytes: bytes.try_filter(|piece| std::future::ready(!piece.is_empty())).boxed() })
}

/// The metadata of a version of an object, by default the current one.
pub(super) async fn stat_version(
    client: &Client,
    key: &Key,
    version: Option<&str>,
) -> Result<Option<Stat>, StoreError> {
    let mut call = Call::new(Method::HEAD, key.as_str(), &[]);
    call.query.extend(version.map(|id| ("versionId", id)));
    let response = match client.send(&call).await {
        Err(Failure::Refused(refusal)) if refusal.status == 404 => return Ok(None),
        // Only the response to a GET contains the reason.
        Err(Failure::Refused(refusal)) if refusal.code.is_empty() && refusal.status < 500 => {
            match client.send(&Call { method: Method::GET, headers: vec![("range", "bytes=0-0".into())], ..call }).await
            {
                Err(Failure::Refused(reason)) if reason.status == 404 => return Ok(None),
                response => response?,
            }
        }
        // The same tells a store that throttles from one that is down.
        Err(Failure::Refused(refusal)) if refusal.code.is_empty() && refusal.status == 503 => {
            let get = Call { method: Method::GET, headers: vec![("range", "bytes=0-0".into())], ..call };
            return Err(match client.send(&get).await {
                Err(Failure::Refused(reason)) if reason.status == 503 => reason.fault(),
                _ => refusal.fault(),
            });
        }
        response => response?,
    };
    stat(response.headers()).map(Some)
}

#[async_trait]
impl ObjectStore for S3 {
    async fn read(&self, key: &Key, range: ByteRange) -> Result<ObjectReader, StoreError> {
        read_version(self, &self.client, key, None, range).await
    }

    async fn stat(&self, key: &Key) -> Result<Option<Stat>, StoreError> {
        stat_version(&self.client, key, None).await
    }

    async fn put(&self, key: &Key, bytes: Bytes) -> Result<(), StoreError> {
        Ok(self.put_with(key, bytes, None).await?)
    }

    async fn create(&self, key: &Key, bytes: Bytes) -> Result<bool, StoreError> {
        match self.put_with(key, bytes, Some(("if-none-match", "*".into()))).await {
            Ok(()) => Ok(true),
            Err(Failure::Refused(refusal)) if refusal.status == 412 => Ok(false),
            Err(Failure::Refused(refusal)) if lacks_conditions(refusal.status, &refusal.code, &refusal.message) => {
                Err(StoreError::permanent(ErrorKind::Unconditional, refusal.fault().cause))
            }
            Err(failure) => Err(failure.into()),
        }
    }

    async fn write(&self, key: &Key) -> Result<Box<dyn Parts>, StoreError> {
        Ok(Box::new(self.begin_upload(key).await?) as Box<dyn Parts>)
    }

    async fn list(&self, prefix: &str) -> Result<BoxStream<'static, Result<Listed, StoreError>>, StoreError> {
        let start = self.start_after.as_deref().map(|name| ("start-after", name));
        let first = page(&self.client, prefix, start, None).await?;

        let state = (self.client.clone(), prefix.to_owned(), self.attempts, first.next);
        let later = try_unfold(state, |(client, prefix, attempts, token)| async move {
            let Some(token) = token else { return Ok(None) };
            let page = attempts.run(|| page(&client, &prefix, None, Some(token.as_str()))).await?;
            if page.next.as_ref() == Some(&token) {
                return Err(repeated_page());
            }
            Ok(Some((page.objects, (client, prefix, attempts, page.next))))
        });
        let pages = futures::stream::iter([Ok::<_, StoreError>(first.objects)]).chain(later);
        let objects = pages.map_ok(|objects| futures::stream::iter(objects).map(Ok::<_, StoreError>)).try_flatten();
        Ok(objects.map_ok(Listed::Object).boxed())
    }

    fn listing_after(&self, name: &str) -> Option<Arc<dyn ObjectStore>> {
        Some(Arc::new(Self { start_after: Some(name.to_owned()), ..self.clone() }))
    }

    async fn has_any(&self, prefix: &str) -> Result<Option<bool>, StoreError> {
        let first = page(&self.client, prefix, Some(("max-keys", "1")), None).await?;
        // a page may be empty although more follow
        Ok(Some(!first.objects.is_empty()).filter(|has_any| *has_any || first.next.is_none()))
    }

    async fn folders(&self, prefix: &str) -> Result<Option<Vec<String>>, StoreError> {
        let read_page = |token: Option<String>| async move {
            let page = page(&self.client, prefix, Some(("delimiter", "/")), token.as_deref()).await?;
            Ok::<_, StoreError>((page.folders, page.next))
        };
        let folders = collect_pages(self.attempts, read_page).await?;
        let names = folders.iter().filter_map(|name| name.strip_prefix(prefix)?.strip_suffix('/'));
        Ok(Some(names.filter(|name| !name.is_empty()).map(str::to_owned).collect()))
    }

    async fn unfinished_uploads(&self, prefix: &str) -> Result<Option<Vec<UnfinishedUpload>>, StoreError> {
        super::unfinished::list(&self.client, prefix, self.attempts).await.map(Some)
    }

    async fn delete(&self, key: &Key) -> Result<(), StoreError> {
        match self.client.text(&Call::new(Method::DELETE, key.as_str(), &[])).await {
            Ok(_) => Ok(()),
            Err(Failure::Refused(refusal)) if refusal.code == "NoSuchKey" => Ok(()),
            Err(failure) => Err(failure.into()),
        }
    }

    async fn delete_batch(&self, keys: &[Key]) -> Result<bool, StoreError> {
        super::delete::delete_batch(&self.client, keys).await
    }

    async fn extend_lock(&self, key: &Key, lock: ObjectLock) -> Result<(), StoreError> {
        super::lock::extend_lock(&self.client, key, lock).await
    }

    async fn read_lock_end(&self, key: &Key) -> Result<Option<eyrie_basics::UnixMillis>, StoreError> {
        super::lock::read_end(&self.client, key).await
    }

    async fn copy(&self, from: CopySource<'_>, key: &Key) -> Result<bool, StoreError> {
        let StoreId::S3 { endpoint, bucket, access_key } = from.body.store() else { return Ok(false) };
        match &self.store {
            StoreId::S3 { endpoint: own, access_key: key, .. } if *own == endpoint && *key == access_key => {}
            _ => return Ok(false),
        }
        if no_address(from.key.as_str()).is_some() {
            return Ok(false);
        }
        let source = format!("/{bucket}/{}", utf8_percent_encode(from.key.as_str(), PATH));
        let copied = match from.stat.len <= self.copy_whole_max {
            true => self.copy_whole(&from, source, key).await,
            false => self.copy_in_parts(&from, source, key).await,
        };
        match copied {
            Ok(()) => Ok(true),
            // SeaweedFS rejects the correct tag of an object that was uploaded in parts.
            Err(StoreError { kind: ErrorKind::Conflict, .. }) => match from.body.stat(from.key).await? {
                Some(now) if now.etag == from.stat.etag => Ok(false),
                _ => Err(StoreError::permanent(ErrorKind::Damaged, "the object was replaced while it was copied")),
            },
            Err(fault) => Err(fault),
        }
    }

    async fn create_bucket(&self) -> Result<(), StoreError> {
        let mut call = Call::new(Method::PUT, "", &[]);
        let region = self.client.region();
        // S3 rejects its default region as a constraint.
        if region != "us-east-1" {
            let constraint = format!("<LocationConstraint>{region}</LocationConstraint>");
            call.body = format!("<CreateBucketConfiguration>{constraint}</CreateBucketConfiguration>").into();
        }
        match self.client.text(&call).await {
            Err(Failure::Refused(refusal)) if refusal.code == "BucketAlreadyOwnedByYou" => Ok(()),
            created => Ok(created.map(drop)?),
        }
    }

    fn cannot_hold(&self, key: &Key) -> Option<&'static str> {
        no_address(key.as_str())
    }

    fn store(&self) -> StoreId {
        self.store.clone()
    }
}

/// Requests all pages of a listing, each with retries. `read_page` gets the marker after which a page begins, and returns
/// its items and the marker of the next one.
pub(super) async fn collect_pages<T, M, F>(
    attempts: Attempts,
    read_page: impl Fn(Option<M>) -> F,
) -> Result<Vec<T>, StoreError>
where
    M: Clone + PartialEq,
    F: Future<Output = Result<(Vec<T>, Option<M>), StoreError>>,
{
    let mut all = Vec::new();
    let mut after: Option<M> = None;
    loop {
        let (items, next) = attempts.run(|| read_page(after.clone())).await?;
        all.extend(items);
        match next {
            None => return Ok(all),
            Some(_) if next == after => return Err(repeated_page()),
            Some(_) => after = next,
        }
    }
}

pub(super) fn repeated_page() -> StoreError {
    StoreError::permanent(ErrorKind::Damaged, "the object store's listing repeats the same page")
}

/// Requests one listing page. `option` is a further parameter.
async fn page(
    client: &Client,
    prefix: &str,
    option: Option<(&str, &str)>,
    token: Option<&str>,
) -> Result<Page, StoreError> {
    let mut call = Call::new(Method::GET, "", &[("encoding-type", "url"), ("list-type", "2"), ("prefix", prefix)]);
    call.query.extend(option);
    call.query.extend(token.map(|token| ("continuation-token", token)));
    let text = match client.text(&call).await {
        // A proxy without a route, or a lost continuation: this does not mean that there are no objects.
        Err(Failure::Refused(refusal)) if refusal.status == 404 && (refusal.code.is_empty() || token.is_some()) => {
            return Err(StoreError::permanent(ErrorKind::Unavailable, refusal.fault().cause));
        }
        other => other?,
    };
    Page::read(&text).map_err(|error| error.context("the object store's listing cannot be read"))
}
