//! Reads the key space at one revision.

use std::collections::BTreeMap;

use async_recursion::async_recursion as boxed;
use bytes::Bytes;
use eyrie_api::client::{CallError, prefix_end};
use eyrie_api::mvccpb::KeyValue;
use eyrie_api::pb::RangeRequest;
use eyrie_archive::change::Event;
use eyrie_archive::key_space::KeySpace;
use eyrie_archive::{Error, ErrorKind, Result};
use eyrie_basics::UnixMillis;
use eyrie_state::{LeaseId, Revision};

use super::Source;
use crate::limits::ASK_LIMIT;

impl Source {
    /// Visits every live key at `revision`, in key order, with the revision of its last change. Returns `false` if
    /// the source does not have that revision: it is compacted, or the source was set back.
    ///
    /// # Errors
    /// The source does not respond, or rejects the request.
    pub async fn keys_at(&self, revision: Revision, mut visit: impl FnMut(Event, Revision)) -> Result<bool> {
        self.pairs_at(revision, |kv| {
            let put = Event::Put {
                key: kv.key,
                value: kv.value,
                create_revision: Revision(kv.create_revision),
                version: kv.version,
                lease: LeaseId(kv.lease),
            };
            visit(put, Revision(kv.mod_revision));
        })
        .await
    }

    /// Like `keys_at`, but with all metadata of each key.
    ///
    /// # Errors
    /// The source does not respond, or rejects the request.
    pub async fn pairs_at(&self, revision: Revision, visit: impl FnMut(KeyValue)) -> Result<bool> {
        Ok(self.read_pairs(b"", revision, visit).await?.is_some())
    }

    /// Reads all keys that the source has now.
    ///
    /// # Errors
    /// The source does not respond, or rejects the request.
    #[boxed]
    pub async fn read_key_space(&self) -> Result<KeySpace> {
        let mut pairs = BTreeMap::new();
        let revision = self.pairs_now(b"", |kv| drop(pairs.insert(kv.key, kv.value))).await?;
        Ok(KeySpace { revision, at_ms: UnixMillis::now(), pairs })
    }

    /// Visits the keys with a prefix at the latest revision, and returns that.
    ///
    /// # Errors
    /// The source does not respond, or rejects the request.
    pub async fn pairs_now(&self, prefix: &[u8], visit: impl FnMut(KeyValue)) -> Result<Revision> {
        self.read_pairs(prefix, Revision(0), visit).await?.ok_or_else(compacted)
    }

    /// Visits the pairs from `first` up to `end` at the latest revision.
    ///
    /// # Errors
    /// The source does not respond, or rejects the request.
    pub async fn pairs_between(&self, first: &[u8], end: &[u8], visit: impl FnMut(KeyValue)) -> Result<()> {
        let key = Bytes::copy_from_slice(first);
        let request = RangeRequest { key, range_end: Bytes::copy_from_slice(end), ..RangeRequest::default() };
        self.read_range(request, visit).await?.map(drop).ok_or_else(compacted)
    }

    /// Visits the keys from `first` up to `end` at the latest revision, without their values.
    ///
    /// # Errors
    /// The source does not respond, or rejects the request.
    pub async fn keys_between(&self, first: &[u8], end: &[u8], visit: impl FnMut(KeyValue)) -> Result<()> {
        let key = Bytes::copy_from_slice(first.max(b"\0"));
        let range_end = Bytes::copy_from_slice(end);
        let request = RangeRequest { key, range_end, keys_only: true, ..RangeRequest::default() };
        self.read_range(request, visit).await?.map(drop).ok_or_else(compacted)
    }

    /// Returns the revision that was read; `None` if the source does not have it.
    ///
    /// # Errors
    /// The source does not respond, or rejects the request.
    pub async fn read_pairs(
        &self,
        prefix: &[u8],
        revision: Revision,
        visit: impl FnMut(KeyValue),
    ) -> Result<Option<Revision>> {
        let key = Bytes::copy_from_slice(prefix.max(b"\0"));
        let range_end = prefix_end(prefix);
        let request = RangeRequest { key, range_end, revision: revision.0, ..RangeRequest::default() };
        self.read_range(request, visit).await
    }

    async fn read_range(&self, request: RangeRequest, mut visit: impl FnMut(KeyValue)) -> Result<Option<Revision>> {
        let mut pairs = self.client.read_range(None, request);
        let mut logged_in = false;
        loop {
            let read = tokio::time::timeout(ASK_LIMIT, pairs.next()).await.unwrap_or(Err(CallError::Deadline(None)));
            let error = match read {
                Ok(Some(kvs)) => {
                    kvs.into_iter().for_each(&mut visit);
                    continue;
                }
                Ok(None) => return Ok(Some(Revision(pairs.revision()))),
                Err(error) if error.message().contains("revision has been compacted") => return Ok(None),
                Err(error) if error.message().contains("is a future revision") => return Ok(None),
                Err(error) => error,
            };
            let failure = self.failed("read the keys", &error);
            // The token may have expired. With a new one, the reader continues behind the last pair.
            if logged_in || failure.kind != ErrorKind::SourceDenied || self.client.log_in().await.is_err() {
                return Err(failure);
            }
            logged_in = true;
        }
    }

    /// Reads one key at the latest revision, to check that the store serves clients.
    ///
    /// # Errors
    /// It does not.
    #[boxed]
    pub async fn read_any(&self) -> Result<()> {
        let first = Bytes::from_static(b"\0");
        let request = RangeRequest { key: first.clone(), range_end: first, limit: 1, ..RangeRequest::default() };
        self.read(request).await.map(drop).map_err(|error| self.failed("read a key", &error))
    }
}

fn compacted() -> Error {
    Error::new(ErrorKind::SourceUnavailable, "the source was compacted while its keys were read")
}
