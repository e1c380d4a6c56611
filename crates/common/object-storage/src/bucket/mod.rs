//! One interface to objects in folders, S3, GCS, Azure and memory.
//!
//! ```text
//!   Bucket              name checks, retries, resumed reads, lengths and hashes, rate limits
//!     └ ObjectStore     one attempt per call: file · S3, GCS, Azure · memory · fault injection (tests)
//! ```
//!
//! Guarantees for every store:
//! - Writes are atomic, and durable when they return.
//! - [`Bucket::create`] writes a name once: of two concurrent writers one gets [`Created::Conflict`], even if responses
//!   are lost.
//! - A read returns exactly the requested bytes or an error, never a truncated body.
//! - A listing may be stale.
//! - Names are preserved byte for byte. New objects get names that every store supports, except for copies.

mod blocks;
mod claims;
mod copy;
mod delete;
pub(crate) mod hash;
pub(crate) mod link;
mod list_ahead;
mod locks;
pub(crate) mod part_buffers;
mod rate_limit;
mod read;
pub(crate) mod retry;
mod subfolders;
mod substitutes;
mod throttling;
pub(crate) mod traffic;
mod updates;
mod write;
mod write_id;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use async_recursion::async_recursion as boxed;
use bytes::Bytes;
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt};
use tokio::sync::OnceCell;

pub use self::blocks::{BlockHasher, TreeHasher};
pub use self::copy::{Copied, CopyCheck};
pub use self::hash::{Hash, Hasher, crc32c_append};
use self::link::{Link, Unit};
pub use self::list_ahead::ListingBounds;
pub use self::locks::LockEvidence;
pub use self::rate_limit::{Purpose, RateLimiter};
pub use self::read::Reading;
use self::retry::Attempts;
pub use self::retry::RetryConfig;
pub use self::throttling::report_throttling;
pub use self::traffic::{CountedTraffic, Traffic};
pub use self::updates::{newest_versions, updated_name};
pub use self::write::{Created, Written};
pub use crate::backends::http::{cause, plain_cause};
use crate::backends::memory::Memory;
pub use crate::config::BucketConfig;
use crate::error::Operation;
use crate::key::Key;
pub use crate::object_store::{ByteRange, Entry, Listed, Stat, UnfinishedUpload};
use crate::object_store::{ObjectStore, StoreId};
pub use crate::secret::{Secret, SecretSource};
pub use crate::store_error::Action;
use crate::store_error::StoreError;
#[cfg(any(test, feature = "test-util"))]
pub use crate::testing::self_signed::self_signed;
pub use crate::url::BucketUrl;
pub use crate::write_settings::{LockMode, ObjectLock, ServerSideEncryption};
use crate::{Error, ErrorKind, Result, key, limits};

/// The bytes of an object as a stream of chunks.
pub type ByteStream = BoxStream<'static, Result<Bytes>>;

/// A bucket, or a prefix in one. Clones share connections; all handles of a process with the same address and
/// settings share the rate limits.
#[derive(Clone)]
pub struct Bucket {
    pub(crate) shared: Arc<Shared>,
    /// Empty, or ends in `/`.
    prefix: String,
    /// Whether objects may be written under names that not every store supports.
    any_name: bool,
    purpose: Purpose,
    /// By full name: the objects that are read elsewhere, each with its bucket and its name there.
    substitutes: Arc<BTreeMap<String, (Bucket, String)>>,
}

#[derive(Clone)]
pub(crate) struct Shared {
    pub(crate) body: Arc<dyn ObjectStore>,
    /// The store of `body`, if that shows subfolders of another.
    subfolders: Option<Arc<subfolders::Subfolders>>,
    /// The address without prefix and secrets, for messages.
    place: String,
    link: &'static Link,
    /// Calls through [`Attempts::run`] don't count against the request limit.
    attempts: Attempts,
    parallel: usize,
    pace: Option<RateLimiter>,
    /// Limits calls per second.
    requests: Option<RateLimiter>,
    /// Counts the bytes read.
    meter: Option<Arc<AtomicU64>>,
    /// Whether the store enforces create-if-absent; set by the first check.
    conditional: OnceCell<bool>,
    is_earlier_state: bool,
}

impl Bucket {
    /// Opens the bucket at `url`, with all other settings from the environment.
    ///
    /// # Errors
    /// See [`Bucket::open`].
    pub fn at(url: &str) -> Result<Self> {
        let shown = url.split('@').next_back().unwrap_or(url);
        let url = BucketUrl::parse(url).map_err(|error| error.of(Action::Open, shown, ""))?;
        Self::open(&BucketConfig::new(url))
    }

    /// Creates an empty in-memory bucket.
    pub fn memory() -> Self {
        Self::over(Arc::new(Memory::default()), "memory:".into(), &BucketConfig::default())
    }

    /// Creates a bucket on top of `body`.
    pub(crate) fn over(body: Arc<dyn ObjectStore>, place: String, config: &BucketConfig) -> Self {
        let link = Link::of(config);
        let pace = config.bytes_per_sec.map(|rate| link.limiter(Unit::Bytes, rate));
        let parallel = config.parallel.clamp(1, limits::PARALLEL_MAX);
        let shared = Shared {
            body,
            subfolders: None,
            place,
            link,
            attempts: Attempts::of(config),
            parallel,
            pace,
            requests: config.requests_per_sec.map(|rate| link.limiter(Unit::Requests, rate)),
            meter: None,
            conditional: OnceCell::new(),
            is_earlier_state: config.as_of.is_some(),
        };
        Self {
            shared: Arc::new(shared),
            prefix: String::new(),
            any_name: false,
            purpose: Purpose::default(),
            substitutes: Arc::default(),
        }
    }

    /// Whether the bucket shows a versioned bucket as it was at an earlier time.
    pub fn is_earlier_state(&self) -> bool {
        self.shared.is_earlier_state
    }

    /// Returns a bucket for the objects under `prefix`.
    ///
    /// # Errors
    /// [`ErrorKind::Config`] if the prefix is not a portable name.
    pub fn below(&self, prefix: &str) -> Result<Self> {
        let prefix = prefix.trim_matches('/');
        if prefix.is_empty() {
            return Ok(self.clone());
        }
        if let Some(why) = key::why_unsupported(prefix) {
            return Err(self.error(StoreError::config(why), Action::Open, prefix));
        }
        Ok(Self { prefix: format!("{}{prefix}/", self.prefix), ..self.clone() })
    }

    /// What precedes its names in the store: empty, or with a final slash.
    pub fn prefix(&self) -> &str {
        &self.prefix
    }

    /// Returns this bucket with its own limit on bytes per second.
    #[must_use]
    pub fn with_pace(&self, pace: Option<RateLimiter>) -> Self {
        self.changed(|shared| shared.pace = pace)
    }

    /// Returns this bucket with a limit on calls per second, shared with all buckets that use a clone of `requests`.
    /// `None` keeps the current limit.
    #[must_use]
    pub fn with_requests(&self, requests: Option<RateLimiter>) -> Self {
        self.changed(|shared| shared.requests = requests.or(shared.requests.take()))
    }

    /// Returns this bucket with a counter of the bytes read through it.
    #[must_use]
    pub fn with_meter(&self, meter: Arc<AtomicU64>) -> Self {
        self.changed(|shared| shared.meter = Some(meter))
    }

    /// Returns this bucket without the restriction to portable names. For copies, which keep the names of their
    /// sources.
    #[must_use]
    pub fn with_any_name(&self) -> Self {
        Self { any_name: true, ..self.clone() }
    }

    /// Returns this bucket on top of another store.
    #[cfg(any(test, feature = "test-util"))]
    pub(crate) fn with_body(&self, body: Arc<dyn ObjectStore>) -> Self {
        self.changed(|shared| {
            shared.body = body;
            shared.subfolders = None;
            shared.conditional = OnceCell::new();
        })
    }

    fn changed(&self, change: impl FnOnce(&mut Shared)) -> Self {
        let mut shared = Shared::clone(&self.shared);
        change(&mut shared);
        Self { shared: Arc::new(shared), ..self.clone() }
    }

    /// Recommended number of concurrent calls.
    pub fn parallel(&self) -> usize {
        self.shared.parallel
    }

    /// Recommended number of concurrent reads of small objects.
    pub fn parallel_small_reads(&self) -> usize {
        (self.shared.parallel * limits::SMALL_READS_PER_CALL).min(limits::PARALLEL_MAX)
    }

    /// Reads an object of at most [`limits::READ_BYTES_MAX`] bytes.
    ///
    /// # Errors
    /// [`ErrorKind::NotFound`], [`ErrorKind::Damaged`] if the object is larger, and any error of the store.
    pub async fn read(&self, key: &str) -> Result<Bytes> {
        self.read_max(key, limits::READ_BYTES_MAX).await
    }

    /// Returns an object's metadata, or `None` if it does not exist.
    ///
    /// # Errors
    /// Any error of the store, except [`ErrorKind::NotFound`].
    #[boxed]
    pub async fn stat(&self, key: &str) -> Result<Option<Stat>> {
        let full = self.key(key, Action::Stat)?;
        self.attempts(Action::Stat, key, || self.shared.body.stat(&full)).await
    }

    /// Deletes an object. Succeeds if it does not exist.
    ///
    /// # Errors
    /// [`ErrorKind::Locked`] if a lock or legal hold forbids it, and any error of the store.
    #[boxed]
    pub async fn delete(&self, key: &str) -> Result<()> {
        let full = self.key(key, Action::Delete)?;
        self.attempts(Action::Delete, key, || self.shared.body.delete(&full)).await
    }

    /// Locks an existing object for at least the days of `lock` from now.
    ///
    /// # Errors
    /// [`ErrorKind::Locked`] if it has a shorter lock in another mode, and any error of the store.
    #[boxed]
    pub async fn extend_lock(&self, key: &str, lock: ObjectLock) -> Result<()> {
        let full = self.key(key, Action::Lock)?;
        self.attempts(Action::Lock, key, || self.shared.body.extend_lock(&full, lock)).await
    }

    /// Lists the objects whose names start with `prefix`, without the folder markers that some consoles create, and
    /// without [the files of file managers](Entry::is_desktop_file).
    ///
    /// The order depends on the store. A listing can be stale and, if it ends with an error, incomplete.
    pub fn list(&self, prefix: &str) -> BoxStream<'static, Result<Entry>> {
        self.list_with_desktop_files(prefix).try_filter(|entry| std::future::ready(!entry.is_desktop_file())).boxed()
    }

    /// Like [`Bucket::list`], but a folder or bucket that does not exist is empty.
    pub fn list_if_any(&self, prefix: &str) -> BoxStream<'static, Result<Entry>> {
        self.list(prefix).filter(|entry| std::future::ready(!entry.as_ref().is_err_and(Error::is_not_found))).boxed()
    }

    /// Like [`Bucket::list`], but includes the files of file managers: to empty a folder, or to know what another
    /// program will find in it.
    pub fn list_with_desktop_files(&self, prefix: &str) -> BoxStream<'static, Result<Entry>> {
        self.list_all(prefix)
            .try_filter_map(async |listed| match listed {
                Listed::Object(entry) => Ok((!entry.is_folder_marker()).then_some(entry)),
                Listed::Unsupported { .. } => Ok(None),
            })
            .boxed()
    }

    /// Whether any name starts with `prefix`.
    ///
    /// # Errors
    /// Any error of the store.
    #[boxed]
    pub async fn has_any(&self, prefix: &str) -> Result<bool> {
        let wanted = format!("{}{prefix}", self.prefix);
        if let Some(has_any) = self.attempts(Action::List, prefix, || self.shared.body.has_any(&wanted)).await? {
            return Ok(has_any);
        }
        match self.list_all(prefix).try_next().await {
            Err(error) if error.is_not_found() => Ok(false),
            first => Ok(first?.is_some()),
        }
    }

    /// Returns the sorted names of the folders directly under this bucket's prefix. Stores that can't list folders
    /// separately list all objects.
    ///
    /// # Errors
    /// Any error of the store.
    #[boxed]
    pub async fn folders(&self) -> Result<Vec<String>> {
        let asked = || self.shared.body.folders(&self.prefix);
        let folders: std::collections::BTreeSet<String> = match self.attempts(Action::List, "", asked).await? {
            Some(folders) => folders.into_iter().filter(|name| key::why_unsupported(name).is_none()).collect(),
            None => {
                let mut folders = std::collections::BTreeSet::new();
                let mut listed = self.list("");
                while let Some(entry) = listed.try_next().await? {
                    folders.extend(entry.key.split_once('/').map(|(folder, _)| folder.to_owned()));
                }
                folders
            }
        };
        Ok(folders.into_iter().collect())
    }

    /// Lists the unfinished multipart uploads. Returns `None` unless the store is S3.
    ///
    /// # Errors
    /// Any error of the store.
    #[boxed]
    pub async fn unfinished_uploads(&self) -> Result<Option<Vec<UnfinishedUpload>>> {
        let listed = self.shared.body.unfinished_uploads(&self.prefix).await;
        let relative = |upload: UnfinishedUpload| {
            Some(UnfinishedUpload { key: upload.key.strip_prefix(&self.prefix)?.to_owned(), len: upload.len })
        };
        let uploads = listed.map_err(|fault| self.error(fault, Action::List, ""))?;
        Ok(uploads.map(|uploads| uploads.into_iter().filter_map(relative).collect()))
    }

    /// Like [`Bucket::list_with_desktop_files`], but includes folder markers and everything that is not an object:
    /// links, devices and files with names that object stores don't support.
    pub fn list_all(&self, prefix: &str) -> BoxStream<'static, Result<Listed>> {
        let bucket = self.clone();
        let wanted = format!("{}{prefix}", self.prefix);
        let asked = prefix.to_owned();
        let stream = async move {
            let body = bucket.shared.body.clone();
            let listing = bucket.attempts(Action::List, &asked, || body.list(&wanted)).await?;
            let silence = bucket.shared.attempts.timeout;
            let link = bucket.shared.link;
            let listing = futures::stream::try_unfold(listing, move |mut listing| async move {
                let next = link.throttling.within(silence, async { listing.next().await.transpose() }).await?;
                Ok::<_, StoreError>(next.map(|item| (item, listing)))
            });
            Ok(listing.enumerate().map(move |(position, item)| match item {
                Ok(listed) => Ok(bucket.relative(listed, &wanted)),
                // Callers take "not found" for an empty folder, which this one is not.
                Err(fault) if fault.kind == ErrorKind::NotFound && position > 0 => {
                    Err(bucket.error(StoreError { kind: ErrorKind::Unavailable, ..fault }, Action::List, &asked))
                }
                Err(fault) => Err(bucket.error(fault, Action::List, &asked)),
            }))
        };
        futures::stream::once(stream).try_flatten().try_filter_map(async |listed| Ok(listed)).boxed()
    }

    /// Converts a listed name to a name in this bucket. Returns `None` if it is outside `wanted` or internal.
    fn relative(&self, listed: Listed, wanted: &str) -> Option<Listed> {
        let (name, stat, why) = match listed {
            Listed::Object(Entry { key, stat }) => (key, Some(stat), String::new()),
            Listed::Unsupported { name, why } => (name, None, why),
        };
        if !name.starts_with(wanted) || key::is_own(&name) {
            return None;
        }
        if name.len() == self.prefix.len() {
            // An empty marker of the prefix itself is ignored; an object with data under that name has no name here.
            let why = "the object's name is the prefix itself, so the object has no name below the prefix".to_owned();
            return stat.filter(|stat| stat.len > 0).map(|_| Listed::Unsupported { name, why });
        }
        let below = name[self.prefix.len()..].to_owned();
        Some(match (stat, Key::raw(name)) {
            (Some(stat), Ok(_)) => Listed::Object(Entry { key: below, stat }),
            (Some(_), Err(odd)) => Listed::Unsupported { name: below, why: odd.cause },
            (None, _) => Listed::Unsupported { name: below, why },
        })
    }

    /// Returns why this bucket can't store an object of this name, or `None` if no reason is known before a write.
    pub(crate) fn cannot_hold(&self, key: &str) -> Option<&'static str> {
        let name = format!("{}{key}", self.prefix);
        key::wrong_length(&name).or_else(|| self.shared.body.cannot_hold(&Key::raw(name).ok()?))
    }

    /// Whether names are file paths, so that `a` and `a/b` can't both exist.
    pub(crate) fn is_tree(&self) -> bool {
        self.shared.body.is_tree()
    }

    /// Retries `attempt` until it succeeds, fails permanently or exhausts the retry budget.
    async fn attempts<'a, T>(
        &self,
        action: Action,
        key: &str,
        attempt: impl Fn() -> futures::future::BoxFuture<'a, Result<T, StoreError>>,
    ) -> Result<T> {
        self.attempts_within(self.shared.attempts.timeout, action, key, attempt).await
    }

    /// Like [`Bucket::attempts`], with another timeout per attempt.
    async fn attempts_within<'a, T>(
        &self,
        limit: Duration,
        action: Action,
        key: &str,
        attempt: impl Fn() -> futures::future::BoxFuture<'a, Result<T, StoreError>>,
    ) -> Result<T> {
        let throttling = &self.shared.link.throttling;
        throttling.slow_down().await;
        let mut budget = self.shared.attempts.budget();
        loop {
            self.admit(action).await;
            let began = std::time::Instant::now();
            let outcome = throttling.within(limit, attempt()).await;
            log::debug!(
                "{}: {} after {} ms",
                Operation { action, bucket: self.to_string(), key: key.to_owned() },
                outcome.as_ref().map_or_else(|fault| self.error(fault.clone(), action, key).cause, |_| "ok".to_owned()),
                began.elapsed().as_millis()
            );

            match outcome {
                Ok(answer) => return Ok(answer),
                Err(fault) => budget.again(fault).await.map_err(|fault| self.error(fault, action, key))?,
            }
        }
    }

    /// Returns the full name of an object in the store. Names for writes must be portable, except for copies.
    fn key(&self, key: &str, action: Action) -> Result<Key> {
        let why = match action {
            // Checked without the prefix, so that the message shows the caller's name.
            Action::Write | Action::Create if !self.any_name => key::why_unsupported(key),
            _ => key.is_empty().then_some("the name is empty"),
        };
        let checked = match why {
            Some(why) => Err(StoreError::config(why)),
            None => Key::raw(format!("{}{key}", self.prefix)),
        };
        checked.map_err(|fault| self.error(fault, action, key))
    }

    /// The endpoint of the bucket's server. Empty for folders and memory.
    pub fn server(&self) -> String {
        match self.shared.body.store() {
            StoreId::Unique => String::new(),
            StoreId::S3 { endpoint, .. } | StoreId::Other { endpoint, .. } => endpoint,
        }
    }

    fn error(&self, fault: StoreError, action: Action, key: &str) -> Error {
        fault.at(&self.to_string(), action, key)
    }
}

/// Formats the address without secrets.
impl fmt::Display for Bucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let place = &self.shared.place;
        let prefix = self.prefix.trim_end_matches('/');
        match (prefix.is_empty(), place.ends_with('/') || place.ends_with(':')) {
            (true, _) => f.write_str(place),
            (false, true) => write!(f, "{place}{prefix}"),
            (false, false) => write!(f, "{place}/{prefix}"),
        }
    }
}

impl fmt::Debug for Bucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Bucket({self})")
    }
}

#[cfg(test)]
mod tests;
