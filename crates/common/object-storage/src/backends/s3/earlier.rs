//! A versioned bucket as it was at an earlier time, whatever was deleted or overwritten since. It is only read.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::SystemTime;

use async_trait::async_trait;
use bytes::Bytes;
use eyrie_text::command_name;
use futures::stream::{BoxStream, try_unfold};
use futures::{StreamExt, TryStreamExt};
use parking_lot::Mutex;
use reqwest::Method;
use tokio::sync::OnceCell;

use super::client::{Call, Client};
use super::response::{is_archive_tier, time, unescaped};
use super::store::{read_version, repeated_page, stat_version};
use crate::ErrorKind;
use crate::backends::xml;
use crate::bucket::BucketConfig;
use crate::bucket::retry::Attempts;
use crate::key::Key;
use crate::limits::VERSIONS_REMEMBERED_MAX;
use crate::object_store::{ByteRange, CopySource, Entry, Listed, ObjectReader, ObjectStore, Parts, Stat, StoreId};
use crate::store_error::StoreError;

/// A versioned bucket at an earlier time. Clones share what they have found.
#[derive(Clone)]
pub(crate) struct EarlierState {
    client: Client,
    bucket: String,
    at: SystemTime,
    attempts: Attempts,
    /// The IDs of the versions that listings have shown, by name.
    known: Arc<Mutex<HashMap<String, String>>>,
    /// Whether the store has said that the bucket never kept versions.
    lacks_versions: Arc<OnceCell<bool>>,
}

/// A version of an object, or the marker of its deletion.
#[derive(Debug, Default)]
struct Version {
    key: String,
    id: String,
    stat: Stat,
    is_deletion: bool,
}

/// A listing under way. The versions of one name may be on several pages.
#[derive(Default)]
struct Search {
    prefix: String,
    /// The name and the version after which the next page begins.
    after: Option<(String, String)>,
    /// The name whose versions may continue on the next page. The marker does not tell, since MinIO adds its own text.
    open: Option<String>,
    is_done: bool,
    /// The best version so far of each name that has not been returned.
    found: BTreeMap<String, Version>,
}

impl EarlierState {
    /// Creates the store without sending a request.
    ///
    /// # Errors
    /// A description of the invalid setting or secret.
    pub(crate) fn new(config: &BucketConfig, bucket: &str, at: SystemTime) -> Result<Self, StoreError> {
        let client = Client::new(config, bucket, &crate::credentials::read_environment())?;
        Ok(Self {
            client,
            bucket: bucket.to_owned(),
            at,
            attempts: Attempts::of(config),
            known: Default::default(),
            lacks_versions: Default::default(),
        })
    }

    /// Refuses a bucket that never kept versions. Whoever may not ask for this setting may still read versions.
    async fn check_versioning(&self) -> Result<(), StoreError> {
        let ask = || async {
            let call = Call::new(Method::GET, "", &[("versioning", "")]);
            let Ok(text) = self.client.text(&call).await else { return false };
            let mut has_status = false;
            xml::read(&text, "VersioningConfiguration", |element| has_status |= element.name == "Status").is_ok()
                && !has_status
        };
        if !*self.lacks_versions.get_or_init(ask).await {
            return Ok(());
        }
        let cause = "this bucket has never kept versions, so it has no earlier state";
        Err(StoreError::config(cause).advising("omit --as-of; a replica may have what this bucket has lost"))
    }

    /// The ID of the version that was current; `None` if the object did not exist.
    async fn find_version(&self, key: &Key) -> Result<Option<String>, StoreError> {
        if let Some(id) = self.known.lock().get(key.as_str()) {
            return Ok(Some(id.clone()));
        }
        // a name sorts before all others that begin with it
        let mut search = Search { prefix: key.as_str().to_owned(), ..Search::default() };
        loop {
            let existing = self.next_page(&mut search).await?;
            if search.is_done || search.open.as_ref().is_some_and(|name| name != key.as_str()) {
                return Ok(existing.into_iter().find(|version| version.key == key.as_str()).map(|version| version.id));
            }
        }
    }

    /// Reads one page, and returns the objects that existed, of the names whose versions are all known now.
    async fn next_page(&self, search: &mut Search) -> Result<Vec<Version>, StoreError> {
        self.check_versioning().await?;
        let query = [("encoding-type", "url"), ("prefix", search.prefix.as_str()), ("versions", "")];
        let mut call = Call::new(Method::GET, "", &query);
        if let Some((key, id)) = &search.after {
            call.query.push(("key-marker", key));
            call.query.extend(Some(("version-id-marker", id.as_str())).filter(|_| !id.is_empty()));
        }
        let request = || async {
            let unreadable = |error: StoreError| error.context("the object store's list of versions cannot be read");
            parse_page(&self.client.text(&call).await?).map_err(unreadable)
        };
        let (versions, next) = self.attempts.run(request).await?;
        if next.is_some() && next == search.after {
            return Err(repeated_page());
        }

        search.open = versions.iter().map(|version| version.key.clone()).max().or(search.open.take());

        // Stores list the newest version first. Times may have only seconds, and then a version counts before a deletion.
        let rank = |version: &Version| (version.stat.modified, !version.is_deletion);
        for version in versions.into_iter().filter(|version| version.stat.modified.is_some_and(|at| at <= self.at)) {
            if search.found.get(&version.key).is_none_or(|best| rank(best) < rank(&version)) {
                search.found.insert(version.key.clone(), version);
            }
        }
        (search.is_done, search.after) = (next.is_none(), next);

        let is_complete = |key: &String| search.is_done || search.open.as_ref() != Some(key);
        let complete = search.found.extract_if(.., |key, _| is_complete(key)).map(|(_, version)| version);
        let existing: Vec<Version> = complete.filter(|version| !version.is_deletion).collect();
        self.remember(&existing);
        Ok(existing)
    }

    fn remember(&self, versions: &[Version]) {
        let mut known = self.known.lock();
        if known.len() >= VERSIONS_REMEMBERED_MAX {
            known.clear();
        }
        known.extend(versions.iter().map(|version| (version.key.clone(), version.id.clone())));
    }
}

#[async_trait]
impl ObjectStore for EarlierState {
    async fn read(&self, key: &Key, range: ByteRange) -> Result<ObjectReader, StoreError> {
        let missing = || StoreError::permanent(ErrorKind::NotFound, "the object did not exist at that time");
        let id = self.find_version(key).await?.ok_or_else(missing)?;
        read_version(self, &self.client, key, Some(&id), range).await
    }

    async fn stat(&self, key: &Key) -> Result<Option<Stat>, StoreError> {
        let Some(id) = self.find_version(key).await? else { return Ok(None) };
        stat_version(&self.client, key, Some(&id)).await
    }

    async fn list(&self, prefix: &str) -> Result<BoxStream<'static, Result<Listed, StoreError>>, StoreError> {
        let search = Search { prefix: prefix.to_owned(), ..Search::default() };
        let pages = try_unfold((self.clone(), search), |(store, mut search)| async move {
            if search.is_done {
                return Ok::<_, StoreError>(None);
            }
            let listed = |Version { key, stat, .. }| Ok(Listed::Object(Entry { key, stat }));
            let existing = store.next_page(&mut search).await?;
            Ok(Some((futures::stream::iter(existing).map(listed), (store, search))))
        });
        Ok(pages.try_flatten().boxed())
    }

    async fn put(&self, _key: &Key, _bytes: Bytes) -> Result<(), StoreError> {
        Err(refuse_change())
    }

    async fn create(&self, _key: &Key, _bytes: Bytes) -> Result<bool, StoreError> {
        Err(refuse_change())
    }

    async fn write(&self, _key: &Key) -> Result<Box<dyn Parts>, StoreError> {
        Err(refuse_change())
    }

    async fn delete(&self, _key: &Key) -> Result<(), StoreError> {
        Err(refuse_change())
    }

    async fn copy(&self, _from: CopySource<'_>, _key: &Key) -> Result<bool, StoreError> {
        Err(refuse_change())
    }

    fn is_always_conditional(&self) -> bool {
        true
    }

    /// Not that of S3, whose own copies would take the current version.
    fn store(&self) -> StoreId {
        StoreId::Other { scheme: "s3", endpoint: self.client.server(), bucket: self.bucket.clone() }
    }
}

fn refuse_change() -> StoreError {
    let advice = concat!("omit --as-of; or first copy that state to a new archive, with `", command_name!("copy"), "`");
    StoreError::config("an earlier state of a bucket is read-only").advising(advice)
}

/// The versions on a page, and the name and the version after which the next one begins.
type VersionsPage = (Vec<Version>, Option<(String, String)>);

fn parse_page(text: &str) -> Result<VersionsPage, StoreError> {
    let mut versions = Vec::new();
    let mut version = Version::default();
    let mut next = (String::new(), String::new());
    let mut is_escaped = false;
    let mut is_cut = false;
    xml::read(text, "ListVersionsResult", |element| match (element.parent, element.name) {
        ("Version" | "DeleteMarker", "Key") => version.key = element.text,
        ("Version" | "DeleteMarker", "VersionId") => version.id = element.text,
        ("Version" | "DeleteMarker", "LastModified") => version.stat.modified = time(element.text.parse()),
        ("Version", "ETag") => version.stat.etag = Some(element.text),
        ("Version", "Size") => version.stat.len = element.text.trim().parse().unwrap_or_default(),
        ("Version", "StorageClass") => version.stat.is_frozen = is_archive_tier(&element.text),
        ("ListVersionsResult", kind @ ("Version" | "DeleteMarker")) => {
            versions.push(Version { is_deletion: kind == "DeleteMarker", ..std::mem::take(&mut version) });
        }
        ("ListVersionsResult", "NextKeyMarker") => next.0 = element.text,
        ("ListVersionsResult", "NextVersionIdMarker") => next.1 = element.text,
        ("ListVersionsResult", "EncodingType") => is_escaped = element.text == "url",
        ("ListVersionsResult", "IsTruncated") => is_cut = element.text == "true",
        _ => {}
    })?;

    if is_escaped {
        for name in versions.iter_mut().map(|version| &mut version.key).chain([&mut next.0]) {
            *name = unescaped(name)?;
        }
    }
    Ok((versions, is_cut.then_some(next)))
}
