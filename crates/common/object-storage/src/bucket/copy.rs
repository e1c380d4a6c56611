//! Copies between buckets: server-side if possible, otherwise streamed, and verified afterwards.

use async_recursion::async_recursion as boxed;
use eyrie_basics::{FileHash, HashKind};
use futures::TryStreamExt;

use super::Bucket;
use super::hash::Hash;
use super::write::Written;
use crate::limits::{COPY_ATTEMPTS, SLOWEST_SERVER_COPY_BYTES_PER_SEC};
use crate::object_store::{ByteRange, CopySource, Stat};
use crate::store_error::{Action, StoreError};
use crate::{Error, ErrorKind, Result};

/// How a copy is compared with its source.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CopyCheck {
    /// Compares the length. Streamed copies are hashed anyway.
    Length,
    /// Always computes the hash, which requires reading server-side copies once.
    Hash,
    /// Always streams the data and computes the hash on the way.
    Streamed,
}

/// A completed copy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Copied {
    /// Length in bytes.
    pub len: u64,
    /// The hashes of the content. `None` only for server-side copies with [`CopyCheck::Length`].
    pub content: Option<Written>,
    /// Whether the store copied the object itself.
    pub server_side: bool,
    /// Metadata of the copy.
    pub stat: Stat,
    /// Metadata of the write of the source that was copied.
    pub source_stat: Stat,
}

impl Bucket {
    /// Copies an object from `source` to `to` in this bucket, replacing an existing one. `to` can be any name that the
    /// store supports.
    ///
    /// The copy is server-side within one store, or between buckets of one S3 endpoint with the same access key.
    /// Otherwise the data is streamed and its SHA-256 computed. Afterwards the length of the copy is compared.
    ///
    /// # Errors
    /// [`ErrorKind::NotFound`] if the source object does not exist, [`ErrorKind::Damaged`] if source and copy differ, and any
    /// error of either store.
    #[boxed]
    pub async fn copy_from(&self, source: &Bucket, from: &str, to: &str, check: CopyCheck) -> Result<Copied> {
        self.copy_hashed(source, from, to, check, Hash::Sha256).await
    }

    /// Like [`Bucket::copy_from`], with a choice of hash.
    ///
    /// # Errors
    /// See [`Bucket::copy_from`].
    #[boxed]
    pub async fn copy_hashed(
        &self,
        source: &Bucket,
        from: &str,
        to: &str,
        check: CopyCheck,
        hash: Hash,
    ) -> Result<Copied> {
        let mut attempt = 1;
        loop {
            match self.copy_once(source, from, to, check, hash).await {
                // A failed streamed write can't rewind its source, so the copy is restarted.
                Err(error) if error.kind == ErrorKind::Unavailable && attempt < COPY_ATTEMPTS => attempt += 1,
                done => return done,
            }
        }
    }

    /// Reads an object and returns its length and hash.
    ///
    /// # Errors
    /// See [`Bucket::read_stream`].
    #[boxed]
    pub async fn hash(&self, key: &str, hash: Hash) -> Result<(u64, [u8; 32])> {
        self.read_back(key, hash).await.map(|read| (read.len, read.hash))
    }

    /// Like `hash`, for a comparison with a recorded hash of this kind.
    ///
    /// # Errors
    /// See [`Bucket::read_stream`].
    #[boxed]
    pub async fn file_hash(&self, key: &str, kind: HashKind) -> Result<(u64, FileHash)> {
        self.hash(key, kind.into()).await.map(|(len, hash)| (len, FileHash::new(kind, hash)))
    }

    async fn read_back(&self, key: &str, hash: Hash) -> Result<Written> {
        let mut bytes = self.read_stream(key, ByteRange::ALL).await?.bytes;
        let mut hasher = hash.hasher();
        while let Some(piece) = bytes.try_next().await? {
            hasher.update(&piece);
        }
        Ok(hasher.finish())
    }

    async fn copy_once(&self, source: &Bucket, from: &str, to: &str, check: CopyCheck, hash: Hash) -> Result<Copied> {
        let within = match check {
            CopyCheck::Streamed => None,
            CopyCheck::Length | CopyCheck::Hash => self.copy_within_store(source, from, to).await?,
        };
        let server_side = within.is_some();
        let (len, content, source_stat, stat) = match within {
            Some((source_stat, stat)) => {
                let content = if check == CopyCheck::Hash { Some(self.read_back(to, hash).await?) } else { None };
                (source_stat.len, content, source_stat, stat)
            }
            None => {
                let reading = source.read_stream(from, ByteRange::ALL).await?;
                let target = self.with_any_name();
                let written = target.write_hashed::<_, Error>(to, reading.bytes, Some(reading.len), hash).await?;
                let stat = self.compared(to, written.len).await?;
                (written.len, Some(written), reading.stat, stat)
            }
        };
        Ok(Copied { len, content, server_side, stat, source_stat })
    }

    /// Copies server-side, and returns the metadata of source and copy; `None` if the store can't do this.
    async fn copy_within_store(&self, source: &Bucket, from: &str, to: &str) -> Result<Option<(Stat, Stat)>> {
        if self.shared.body.store() == crate::object_store::StoreId::Unique {
            return Ok(None);
        }
        let from_key = source.key(from, Action::Copy)?;
        let to_key = self.key(to, Action::Copy)?;
        let same = source.shared.body.store() == self.shared.body.store() && from_key == to_key;
        let gone = || source.error(StoreError::missing(), Action::Copy, from);
        let stat = source.stat(from).await?.ok_or_else(gone)?;
        if same {
            return Ok(Some((stat.clone(), stat)));
        }
        let body = &self.shared.body;
        let copy = || body.copy(CopySource { body: &*source.shared.body, key: &from_key, stat: &stat }, &to_key);
        // Server-side copies of large objects take long, so the timeout is longer than for other calls.
        let time_limit = self.shared.attempts.waiting(10, stat.len / SLOWEST_SERVER_COPY_BYTES_PER_SEC).timeout;
        match self.attempts_within(time_limit, Action::Copy, to, copy).await {
            Ok(true) => {}
            Ok(false) => return Ok(None),
            Err(error) if error.kind == ErrorKind::Damaged => return Err(error),
            // A copy may need other permissions or features than a read and a write. A fault of either shows again.
            Err(error) => {
                log::debug!("{to} is streamed, since the store has not copied it: {}", error.cause);
                return Ok(None);
            }
        }
        // The rate limit also applies to server-side copies, by delaying the next call.
        self.pay(usize::try_from(stat.len).unwrap_or(usize::MAX)).await;
        let copied = self.compared(to, stat.len).await?;
        Ok(Some((stat, copied)))
    }

    /// Returns the metadata of the object just written, which must have length `len`.
    async fn compared(&self, key: &str, len: u64) -> Result<Stat> {
        let damaged = |cause: String| self.error(StoreError::permanent(ErrorKind::Damaged, cause), Action::Copy, key);
        match self.stat(key).await? {
            Some(stat) if stat.len == len => Ok(stat),
            Some(stat) => Err(damaged(format!("the copy has {} bytes, but the source has {len}", stat.len))),
            None => Err(damaged("the object store reported success, but the copy does not exist".into())),
        }
    }
}
