//! GCS and Azure through `opendal`.
//!
//! Single calls are attempted once; [`crate::bucket::Bucket`] retries them. Only parts of large objects and listing pages,
//! which the caller can't repeat, are retried here.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures::StreamExt;
use futures::stream::BoxStream;
use opendal::layers::{RetryEvent, RetryLayer};
use opendal::options::{ListOptions, WriteOptions};
use opendal::{HttpTransporter, Metadata, OperationContext, Operator, Writer, services};
use opendal_http_transport_reqwest::ReqwestTransport;
use reqsign_core::StaticEnv;
use tokio::sync::mpsc;

use super::azure::FROZEN;
use super::http::{chain, client, plain_cause};
use super::remote_names::{CONTAINER, Cloud, ExactNames, NO_GENERATION, passed, passed_prefix, true_name};
use super::remote_signing::{Signer, Signing, Unsigned};
use super::remote_traffic::Counting;
use super::s3::no_address;
use crate::ErrorKind;
use crate::bucket::retry::Attempts;
use crate::bucket::{BucketUrl, RetryConfig};
use crate::config::BucketConfig;
use crate::credentials::{azure, google};
use crate::key::Key;
use crate::limits::{THROTTLED_MAX, UNSHARED_PARTS_AT_ONCE};
use crate::object_store::{
    ByteRange, CopySource, Entry, Listed, ObjectReader, ObjectStore, Parts, Stat, StoreId, empty,
};
use crate::store_error::StoreError;

/// A GCS bucket or an Azure container.
pub(crate) struct Remote {
    /// For calls without retries.
    once: Operator,
    /// For listing pages, with retries.
    again: Operator,
    attempts: Attempts,
    store: StoreId,
}

impl Remote {
    /// Creates the client without sending a request.
    ///
    /// # Errors
    /// A description of the invalid setting or secret.
    pub(crate) fn new(config: &BucketConfig, env: &StaticEnv) -> Result<Self, StoreError> {
        let http = client(config, reqwest::redirect::Policy::default())?;
        let (cloud, signer, (operator, store)) = match &config.url {
            BucketUrl::Gcs { bucket, .. } => {
                let signer = google::identity(config, &http, env)?.map_or(Signer::Nobody, Signer::Google);
                (Cloud::Google, signer, open_gcs(config, bucket)?)
            }
            BucketUrl::Azure { bucket, .. } => {
                let opened = open_azure(config, bucket, env)?;
                (Cloud::Azure, Signer::Azure(azure::identity(config, &http, env)?), opened)
            }
            _ => return Err(StoreError::config("internal error: wrong client for this address")),
        };
        let attempts = Attempts::of(config);
        let sender = Counting { sender: ReqwestTransport::new(http), link: attempts.link };
        let transport = HttpTransporter::new(ExactNames { sender: Signing { sender, signer }, cloud });
        let once = operator.with_context(OperationContext::new().with_http_transport(transport));
        Ok(Self { again: with_retries(&once, attempts).0, once, attempts, store })
    }
}

/// Adds retries. The library can't wait longer for throttling than for other failures, so for a long copy it retries
/// all that long, and the receiver gets the failure at which the caller must give up. A listing has a timeout instead.
fn with_retries(once: &Operator, attempts: Attempts) -> (Operator, mpsc::Receiver<StoreError>) {
    let Attempts { retry, link, .. } = attempts;
    let failures = AtomicUsize::new(0);
    let allowed = count_retries(&retry);
    let (give_up, gave_up) = mpsc::channel(1);
    let observe = move |event: RetryEvent<'_>| {
        let failure = fault(event.err);
        if failure.is_throttled || event.attempt == 1 {
            failures.store(0, Ordering::Relaxed);
        }
        if failure.is_throttled {
            link.throttling.note(&failure, &retry, event.retry_after);
        } else if failures.fetch_add(1, Ordering::Relaxed) >= allowed {
            let _ = give_up.try_send(failure);
        }
    };
    let mut layer = retries(&retry);
    if retry.outlasts_throttling() {
        layer = layer.with_max_times(allowed + THROTTLED_MAX.div_duration_f64(retry.pauses().1) as usize);
    }
    (once.clone().layer(layer.with_notify(observe)), gave_up)
}

fn retries(retry: &RetryConfig) -> RetryLayer {
    let (first, longest) = retry.pauses();
    RetryLayer::new().with_max_times(count_retries(retry)).with_jitter().with_min_delay(first).with_max_delay(longest)
}

/// Converts `total-secs` to a number of attempts, because the library limits attempts, not time.
fn count_retries(retry: &RetryConfig) -> usize {
    let mut backoff = retry.backoff();
    let limit = Duration::from_secs(retry.total_secs);
    let mut times = 0;
    let mut total = Duration::ZERO;
    while total < limit && times < 1000 {
        total += backoff.next_pause();
        times += 1;
    }
    if retry.attempts == 1 { 0 } else { times }
}

fn open_gcs(config: &BucketConfig, bucket: &str) -> Result<(Operator, StoreId), StoreError> {
    let mut builder = services::Gcs::default().bucket(bucket).skip_signature();
    if let Some(endpoint) = &config.endpoint {
        builder = builder.endpoint(endpoint);
    }
    let endpoint = config.endpoint.clone().unwrap_or_default();
    Ok((operator(builder)?, StoreId::Other { scheme: "gs", endpoint, bucket: bucket.to_owned() }))
}

fn open_azure(config: &BucketConfig, bucket: &str, env: &StaticEnv) -> Result<(Operator, StoreId), StoreError> {
    let of_account =
        azure::find_account(config, env)?.map(|account| format!("https://{account}.blob.core.windows.net"));
    let endpoint = config.endpoint.clone().or(of_account).ok_or_else(|| {
        StoreError::config(
            "az:// needs the storage account: set `access-key`, `endpoint` or AZURE_STORAGE_ACCOUNT_NAME",
        )
    })?;
    let builder = services::Azblob::default().container(bucket).endpoint(&endpoint).skip_signature();
    Ok((operator(builder)?, StoreId::Other { scheme: "az", endpoint, bucket: bucket.to_owned() }))
}

fn operator(builder: impl opendal::Builder) -> Result<Operator, StoreError> {
    Operator::new(builder).map_err(|error| StoreError::config(ErrorMessage::of(&error).text))
}

/// The name in the form that the library accepts.
fn path(key: &Key) -> Result<std::borrow::Cow<'_, str>, StoreError> {
    match no_address(key.as_str()) {
        Some(why) => Err(StoreError::config(why)),
        None => Ok(passed(key.as_str())),
    }
}

#[async_trait]
impl ObjectStore for Remote {
    async fn read(&self, key: &Key, range: ByteRange) -> Result<ObjectReader, StoreError> {
        let reader = self.once.reader(&path(key)?).await?;
        let asked = match range.end {
            Some(end) => (range.start..end).into(),
            None => opendal::BytesRange::from(range.start..),
        };
        if range.end.is_some_and(|end| end <= range.start) {
            return empty(self, key).await;
        }
        let mut stream = reader.into_bytes_stream(asked).await?;
        match stream.metadata().await {
            Ok(metadata) => {
                let bytes = stream.map(|piece| piece.map_err(|error| StoreError::transient(chain(&error)))).boxed();
                Ok(ObjectReader { stat: stat_of(&metadata), bytes })
            }
            Err(error) if is_behind_the_end(&error) => empty(self, key).await,
            Err(error) => Err(fault(&error)),
        }
    }

    async fn stat(&self, key: &Key) -> Result<Option<Stat>, StoreError> {
        match self.once.stat(&path(key)?).await {
            Ok(metadata) => Ok(Some(stat_of(&metadata))),
            Err(error) if error.kind() == opendal::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(fault(&error)),
        }
    }

    async fn put(&self, key: &Key, bytes: Bytes) -> Result<(), StoreError> {
        Ok(self.once.write(&path(key)?, bytes).await.map(drop)?)
    }

    async fn create(&self, key: &Key, bytes: Bytes) -> Result<bool, StoreError> {
        let options = WriteOptions { if_not_exists: true, ..WriteOptions::default() };
        let Err(error) = self.once.write_options(&path(key)?, bytes, options).await else { return Ok(true) };
        match error.kind() {
            opendal::ErrorKind::ConditionNotMatch | opendal::ErrorKind::AlreadyExists => Ok(false),
            opendal::ErrorKind::Unsupported => {
                Err(StoreError::permanent(ErrorKind::Unconditional, ErrorMessage::of(&error).text))
            }
            _ => Err(fault(&error)),
        }
    }

    async fn write(&self, key: &Key) -> Result<Box<dyn Parts>, StoreError> {
        // Without a chunk size, each push is one part.
        let mut options = WriteOptions { concurrent: UNSHARED_PARTS_AT_ONCE, ..WriteOptions::default() };
        if matches!(self.store, StoreId::Other { scheme: "gs", .. }) {
            options.if_version_not_match = Some(NO_GENERATION.into());
        }
        let (again, gave_up) = with_retries(&self.once, self.attempts);
        let writer = again.writer_options(&path(key)?, options).await?;
        Ok(Box::new(RemoteParts { writer, gave_up }) as Box<dyn Parts>)
    }

    async fn list(&self, prefix: &str) -> Result<BoxStream<'static, Result<Listed, StoreError>>, StoreError> {
        let options = ListOptions { recursive: true, ..ListOptions::default() };
        let lister = self.again.lister_options(&passed_prefix(prefix), options).await?;
        let listed = lister.filter_map(async |entry| match entry {
            // Common prefixes, not objects.
            Ok(entry) if !entry.metadata().is_file() => None,
            Ok(entry) => {
                let stat = stat_of(entry.metadata());
                Some(Ok(Listed::Object(Entry { key: true_name(entry.path()).into_owned(), stat })))
            }
            Err(error) => Some(Err(fault(&error))),
        });
        Ok(listed.boxed())
    }

    async fn folders(&self, prefix: &str) -> Result<Option<Vec<String>>, StoreError> {
        let mut lister = self.again.lister_options(&passed_prefix(prefix), ListOptions::default()).await?;
        let mut folders = Vec::new();
        while let Some(entry) = lister.next().await {
            let entry = entry?;
            let name = entry.path().strip_prefix(prefix).and_then(|rest| rest.strip_suffix('/'));
            folders.extend(name.filter(|name| !name.is_empty() && !name.contains('/')).map(str::to_owned));
        }
        Ok(Some(folders))
    }

    async fn delete(&self, key: &Key) -> Result<(), StoreError> {
        Ok(self.once.delete(&path(key)?).await?)
    }

    async fn copy(&self, from: CopySource<'_>, key: &Key) -> Result<bool, StoreError> {
        if from.body.store() != self.store {
            return Ok(false);
        }
        Ok(self.once.copy(&path(from.key)?, &path(key)?).await.map(|_| true)?)
    }

    async fn create_bucket(&self) -> Result<(), StoreError> {
        if !matches!(self.store, StoreId::Other { scheme: "az", .. }) {
            return Err(StoreError::config(
                "Eyrie cannot create a bucket in Google Cloud Storage, because that requires a project",
            ));
        }
        match self.once.write(CONTAINER, Bytes::new()).await {
            Err(error) if ErrorMessage::of(&error).code != "ContainerAlreadyExists" => Err(fault(&error)),
            _ => Ok(()),
        }
    }

    fn cannot_hold(&self, key: &Key) -> Option<&'static str> {
        no_address(key.as_str())
    }

    fn store(&self) -> StoreId {
        self.store.clone()
    }
}

struct RemoteParts {
    writer: Writer,
    gave_up: mpsc::Receiver<StoreError>,
}

async fn until_given_up<T>(
    gave_up: &mut mpsc::Receiver<StoreError>,
    call: impl Future<Output = opendal::Result<T>>,
) -> Result<(), StoreError> {
    tokio::select! {
        done = call => done.map(drop).map_err(|error| fault(&error)),
        Some(failure) = gave_up.recv() => Err(failure),
    }
}

#[async_trait]
impl Parts for RemoteParts {
    async fn push(&mut self, part: Bytes) -> Result<(), StoreError> {
        until_given_up(&mut self.gave_up, self.writer.write(part)).await
    }

    async fn finish(&mut self) -> Result<(), StoreError> {
        until_given_up(&mut self.gave_up, self.writer.close()).await
    }

    async fn abort(&mut self) -> Result<(), StoreError> {
        Ok(self.writer.abort().await?)
    }
}

fn stat_of(metadata: &Metadata) -> Stat {
    Stat {
        len: metadata.content_length(),
        etag: metadata.etag().map(str::to_owned),
        modified: metadata.last_modified().map(Into::into),
        is_frozen: metadata.content_type() == Some(FROZEN),
        is_etag_opaque: false,
    }
}

/// Whether a range started at or after the object's end. The library has no error kind for Azure's response, and
/// Azurite reports a range that ends before it starts.
fn is_behind_the_end(error: &opendal::Error) -> bool {
    let says = |words: &str| error.message().contains(words);
    error.kind() == opendal::ErrorKind::RangeNotSatisfied || says("InvalidRange") || says("end is less than start")
}

/// Converts an error of the library. A request that got no response gets a plain cause.
fn fault(error: &opendal::Error) -> StoreError {
    if let Some(Unsigned(fault)) = std::error::Error::source(error).and_then(|source| source.downcast_ref()) {
        return StoreError { passing: error.is_temporary(), ..fault.clone() };
    }
    let fault = classify(error);
    let is_unsent = fault.kind == ErrorKind::Unavailable && error.message() == "send http request";
    let text = error.to_string();
    match (std::error::Error::source(error), server_of(&text)) {
        (Some(source), Some(server)) if is_unsent => fault.explained_as(format!("{server}: {}", plain_cause(source))),
        _ => fault,
    }
}

/// Classifies an error by the store's code, else by its status. Message text is not used where it may contain names.
fn classify(error: &opendal::Error) -> StoreError {
    let ErrorMessage { code, text } = ErrorMessage::of(error);
    if code == "BlobArchived" {
        return StoreError::frozen(text);
    }
    // GCS has no reason of its own for this. No name can occur at the start of its text.
    if code == "ContainerNotFound" || text.starts_with("The specified bucket does not exist") {
        return StoreError::missing_bucket(text);
    }
    if let Some(kind) = kind_of(&code) {
        return StoreError::permanent(kind, text);
    }
    let kind = match error.kind() {
        opendal::ErrorKind::NotFound => ErrorKind::NotFound,
        opendal::ErrorKind::PermissionDenied => ErrorKind::Denied,
        opendal::ErrorKind::RateLimited => return StoreError::throttled(text),
        opendal::ErrorKind::Unexpected if code == "ServerBusy" => return StoreError::throttled(text),
        opendal::ErrorKind::Conflict => return StoreError::transient(text),
        opendal::ErrorKind::RangeNotSatisfied => ErrorKind::Damaged,
        opendal::ErrorKind::ConditionNotMatch | opendal::ErrorKind::AlreadyExists => ErrorKind::Conflict,
        opendal::ErrorKind::Unexpected => {
            return StoreError { passing: error.is_temporary(), ..StoreError::permanent(ErrorKind::Unavailable, text) };
        }
        _ => ErrorKind::Config,
    };
    StoreError::permanent(kind, text)
}

impl From<opendal::Error> for StoreError {
    fn from(error: opendal::Error) -> Self {
        fault(&error)
    }
}

/// Classifies Azure's codes and GCS's reasons.
fn kind_of(code: &str) -> Option<ErrorKind> {
    let code_has = |words: &[&str]| words.iter().any(|word| code.to_ascii_lowercase().contains(word));
    match code {
        "ContainerDisabled" => Some(ErrorKind::Config),
        "AuthenticationFailed"
        | "AuthorizationFailure"
        | "AuthorizationPermissionMismatch"
        | "InvalidAuthenticationInfo"
        | "NoAuthenticationInformation"
        | "authError" => Some(ErrorKind::Denied),
        "quotaExceeded" => Some(ErrorKind::Full),
        // BlobImmutableDueToPolicy, retentionPolicyNotMet, objectUnderActiveHold
        _ if code_has(&["immutable", "retention", "hold"]) => Some(ErrorKind::Locked),
        _ => None,
    }
}

/// The store's error code and message, extracted from the library's error.
struct ErrorMessage {
    code: String,
    text: String,
}

impl ErrorMessage {
    fn of(error: &opendal::Error) -> Self {
        let message = error.message();
        // The library prints the store's error with `Debug`, which escapes quotes within quotes.
        let quoted = |field: &str| {
            let (_, rest) = message.split_once(&format!("{field}: \""))?;
            rest.split_once('"').map(|(value, _)| value.trim_end_matches('\\')).filter(|value| !value.is_empty())
        };
        let code = quoted("code").or_else(|| quoted("reason")).unwrap_or_default().to_owned();
        let said = match (code.is_empty(), quoted("message")) {
            (false, Some(text)) => Some(format!("{text} ({code})")),
            (true, text) => text.map(str::to_owned),
            (false, None) => Some(code.clone()),
        };
        if let Some(text) = said {
            return Self { code, text };
        }

        let mut text = match message.trim() {
            "" => error.kind().to_string(),
            message => message.chars().take(300).collect(),
        };
        if let Some(source) = std::error::Error::source(error) {
            text = format!("{text}: {}", chain(source));
        }
        if let Some(server) = server_of(&error.to_string()) {
            text = format!("{server}: {text}");
        }
        Self { code, text }
    }
}

/// The server of a request without a response. The bucket's address does not contain it if the endpoint is a setting.
fn server_of(error: &str) -> Option<&str> {
    let (_, url) = error.split_once(" url: ")?;
    let host = url.find("://")? + 3;
    let end = url[host..].find(['/', '?', ',', ' ']).map_or(url.len(), |end| host + end);
    Some(&url[..end])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fault_of(kind: opendal::ErrorKind, message: &str) -> StoreError {
        fault(&opendal::Error::new(kind, message))
    }

    #[test]
    fn codes_give_the_kind_and_names_do_not() {
        let azure = |code: &str| format!("AzblobError {{ code: \"{code}\", message: \"no\" }}");
        let google = |reason: &str, message: &str| {
            format!(
                "GcsErrorResponse {{ error: GcsError {{ code: 403, message: {message:?}, errors: [GcsErrorDetail {{ reason: \"{reason}\" }}] }} }}"
            )
        };
        let denied = opendal::ErrorKind::PermissionDenied;
        for (kind, message, expected) in [
            (opendal::ErrorKind::Unexpected, azure("BlobImmutableDueToPolicy"), ErrorKind::Locked),
            (opendal::ErrorKind::NotFound, azure("ContainerNotFound"), ErrorKind::Config),
            (opendal::ErrorKind::NotFound, azure("BlobNotFound"), ErrorKind::NotFound),
            (denied, azure("AuthenticationFailed"), ErrorKind::Denied),
            (denied, google("retentionPolicyNotMet", "Object 'a/b' is subject to retention"), ErrorKind::Locked),
            (denied, google("forbidden", "no storage.objects.get to retention/legal hold"), ErrorKind::Denied),
            (
                opendal::ErrorKind::NotFound,
                google("notFound", "The specified bucket does not exist."),
                ErrorKind::Config,
            ),
            (opendal::ErrorKind::NotFound, "No such object: worm-retention/ExpiredToken".into(), ErrorKind::NotFound),
            (opendal::ErrorKind::NotFound, google("notFound", "No such object: reason: \"hold\""), ErrorKind::NotFound),
        ] {
            assert_eq!(fault_of(kind, &message).kind, expected, "{message}");
        }
        assert_eq!(fault_of(denied, &azure("BlobNotFound")).cause, "no (BlobNotFound)");
        assert!(fault_of(opendal::ErrorKind::RateLimited, "slow").retry_after.is_some());
    }

    #[test]
    fn a_server_that_is_away_is_named() {
        let away = opendal::Error::new(opendal::ErrorKind::Unexpected, "send http request")
            .with_context("url", "http://db.example:9000/bucket?X-Amz-Signature=secret")
            .set_source(std::io::Error::other("connection refused"));
        assert_eq!(fault(&away).cause, "http://db.example:9000: connection refused");
    }

    #[test]
    fn parts_and_pages_are_tried_for_as_long_as_calls_are() {
        let layer = format!("{:?}", retries(&RetryConfig::default()));
        assert!(layer.contains("18") || layer.contains("19"), "{layer}");
    }
}
