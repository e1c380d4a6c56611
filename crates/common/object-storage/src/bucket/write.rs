//! Writes of complete objects, create-if-absent, and streamed writes.

use std::time::Duration;

use async_recursion::async_recursion as boxed;
use bytes::Bytes;
use eyrie_basics::Blocks;
use futures::{Stream, StreamExt, TryStreamExt};

use super::Bucket;
use super::hash::{Hash, Hasher, run_hashing};
use super::part_buffers::PartBuffers;
use super::retry::{Budget, within};
use crate::key::Key;
use crate::limits::{BUFFER_BYTES, CREATE_BYTES_MAX, PARTS_AT_ONCE, PARTS_MAX, SEAL_GROWTH_DIVISOR};
use crate::object_store::{ByteRange, Parts};
use crate::store_error::{Action, StoreError};
use crate::{Error, ErrorKind, Result, ids};

/// Object for testing whether a store enforces conditional writes. It is kept, so that no delete permission is needed.
const PROBE: &str = ".eyrie-conditional-writes";

/// Outcome of a create-if-absent write.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Created {
    /// This call created the object.
    New,
    /// The object already exists with the same content, for example from an earlier attempt.
    Same,
    /// The object exists with other content and was not changed.
    Conflict,
}

/// Result of a streamed write.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Written {
    /// Length in bytes.
    pub len: u64,
    /// Hash of the content.
    pub hash: [u8; 32],
    /// Hashes of its blocks, with [`Hash::Sha256WithBlocks`] or [`Hash::Blake3WithBlocks`].
    pub blocks: Option<Blocks>,
}

impl Bucket {
    /// Writes an object, replacing an existing one. It is durable when this returns.
    ///
    /// # Errors
    /// [`ErrorKind::Locked`] if a locked object has other content, [`ErrorKind::Full`], and any error of the store.
    pub async fn put(&self, key: &str, bytes: impl Into<Bytes>) -> Result<()> {
        self.put_bytes(key, bytes.into()).await
    }

    #[boxed]
    async fn put_bytes(&self, key: &str, bytes: Bytes) -> Result<()> {
        match self.replace(key, &bytes).await {
            // an attempt whose response was lost, or an interrupted run, has written it
            Err(error) if error.kind == ErrorKind::Locked && matches!(self.holds(key, &bytes).await, Ok(true)) => {
                Ok(())
            }
            outcome => outcome,
        }
    }

    /// Writes an object even if it has this content already.
    pub(super) async fn replace(&self, key: &str, bytes: &Bytes) -> Result<()> {
        let full = self.key(key, Action::Write)?;
        self.pay(bytes.len()).await;
        let put = || self.shared.body.put(&full, bytes.clone());
        self.attempts_within(self.shared.attempts.sending(bytes.len()).timeout, Action::Write, key, put).await
    }

    /// Writes an object unless the name exists. Of concurrent writers, exactly one gets [`Created::New`].
    ///
    /// After a lost response, the retry finds the name taken and compares the contents, so that the own object is not
    /// reported as a conflict. Some remote stores reject conditional writes, others ignore the condition and overwrite.
    /// So the first call tests the store, and writers to such stores exclude each other with claim objects (see
    /// `claims`), which takes more calls.
    ///
    /// # Errors
    /// [`ErrorKind::Unconditional`] if the store supports neither method, and any error of the store.
    pub async fn create(&self, key: &str, bytes: impl Into<Bytes>) -> Result<Created> {
        self.create_bytes(key, bytes.into()).await
    }

    #[boxed]
    async fn create_bytes(&self, key: &str, bytes: Bytes) -> Result<Created> {
        if bytes.len() > CREATE_BYTES_MAX {
            let cause = format!("{} bytes are too many for a create-only write", bytes.len());
            return Err(self.error(StoreError::config(cause), Action::Create, key));
        }
        let full = self.key(key, Action::Create)?;
        if !self.is_conditional().await? {
            return self.create_claimed(key, bytes).await;
        }
        self.pay(bytes.len()).await;
        let time_limit = self.shared.attempts.sending(bytes.len()).timeout;
        let mut budget = Budget::new(self.shared.attempts.retry);
        loop {
            let create = || self.create_once(&full, bytes.clone());
            if self.attempts_within(time_limit, Action::Create, key, create).await? {
                return Ok(Created::New);
            }
            match self.holds(key, &bytes).await {
                Ok(true) => return Ok(Created::Same),
                Ok(false) => return Ok(Created::Conflict),
                Err(error) if error.is_not_found() => {
                    let fault = StoreError::transient(
                        "the object store reports that the name exists, but the object does not exist",
                    );
                    budget.again(fault).await.map_err(|fault| self.error(fault, Action::Create, key))?;
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Creates the bucket itself, with the store's default settings. Succeeds if the caller owns it already.
    ///
    /// # Errors
    /// The store is neither S3 nor Azure, or refuses.
    pub async fn create_bucket(&self) -> Result<()> {
        let advice = "create the bucket with the tools of its provider, then run the same command again";
        let created = self.attempts(Action::Create, "", || self.shared.body.create_bucket()).await;
        created.map_err(|error| error.advise(Some(advice)))
    }

    /// Whether the store enforces create-if-absent. A remote store is tested once.
    ///
    /// # Errors
    /// Any error of the store.
    #[boxed]
    pub async fn is_conditional(&self) -> Result<bool> {
        if self.shared.body.is_always_conditional() {
            return Ok(true);
        }
        self.shared.conditional.get_or_try_init(|| self.probe(PROBE)).await.copied()
    }

    /// Tests whether the store enforces create-if-absent and deletes the test object, for folders that must end up
    /// empty. Requires delete permission. Later calls of [`Bucket::create`] use the result.
    ///
    /// # Errors
    /// Any error of the store.
    #[boxed]
    pub async fn try_conditions(&self) -> Result<()> {
        if self.shared.body.is_always_conditional() {
            return Ok(());
        }
        let probe = async {
            let name = format!("{PROBE}-{}", ids::random_hex(8));
            let outcome = self.probe(&name).await;
            let key = Key::own(&self.prefix, &name);
            match self.attempts(Action::Delete, &name, || self.shared.body.delete(&key)).await {
                Err(error) if !error.is_refusal() => Err(error),
                _ => outcome,
            }
        };
        self.shared.conditional.get_or_try_init(|| probe).await.map(|_| ())
    }

    /// Fails if an object that was written before is missing from a folder. This detects unmounted disks, whose empty
    /// mount points accept writes. Does nothing for remote stores.
    ///
    /// # Errors
    /// [`ErrorKind::Unavailable`] if the object is missing, and any error of the store.
    #[boxed]
    pub async fn must_still_have(&self, key: &str) -> Result<()> {
        if !self.server().is_empty() || self.stat(key).await?.is_some() {
            return Ok(());
        }
        let cause = "this file was written earlier and is missing; the disk of this folder may not be mounted";
        Err(self.error(StoreError::permanent(ErrorKind::Unavailable, cause), Action::Read, key))
    }

    /// Writes a stream as one object, replacing an existing one, and computes its SHA-256. `expected` is the length, if
    /// known.
    ///
    /// Memory use is bounded: small objects are sent in one call, larger ones in parts. The object becomes visible when
    /// this returns. On failure the parts are deleted.
    ///
    /// # Errors
    /// [`ErrorKind::Damaged`] if the length differs from `expected`, errors of the stream, and any error of the store. The
    /// stream can't be replayed, so retrying a large write is up to the caller.
    pub async fn write_stream<S, E>(&self, key: &str, stream: S, expected: Option<u64>) -> Result<Written, E>
    where
        S: Stream<Item = Result<Bytes, E>> + Send,
        E: From<Error>,
    {
        self.write_hashed(key, stream, expected, Hash::Sha256).await
    }

    /// Like [`Bucket::write_stream`], with a choice of hash.
    ///
    /// # Errors
    /// See [`Bucket::write_stream`].
    pub async fn write_hashed<S, E>(
        &self,
        key: &str,
        stream: S,
        expected: Option<u64>,
        hash: Hash,
    ) -> Result<Written, E>
    where
        S: Stream<Item = Result<Bytes, E>> + Send,
        E: From<Error>,
    {
        self.write_with(key, stream, expected.map_or(Length::Unknown, Length::Exact), hash.hasher()).await
    }

    /// Like [`Bucket::write_hashed`], for the compressed or encrypted form of `plain_len` bytes. Its own length is not
    /// known in advance, but the parts are large enough for it.
    ///
    /// # Errors
    /// See [`Bucket::write_stream`].
    pub async fn write_sealed<S, E>(&self, key: &str, stream: S, plain_len: u64, hash: Hash) -> Result<Written, E>
    where
        S: Stream<Item = Result<Bytes, E>> + Send,
        E: From<Error>,
    {
        self.write_with(key, stream, Length::Sealed { plain_len }, hash.hasher()).await
    }

    /// Like [`Bucket::write_stream`] without a hash, for a stream of `len` bytes that checks its own content.
    ///
    /// # Errors
    /// See [`Bucket::write_stream`].
    pub async fn write_unhashed<S, E>(&self, key: &str, stream: S, len: u64) -> Result<(), E>
    where
        S: Stream<Item = Result<Bytes, E>> + Send,
        E: From<Error>,
    {
        self.write_with(key, stream, Length::Exact(len), Hasher::without_hash()).await.map(drop)
    }

    async fn write_with<S, E>(&self, key: &str, stream: S, length: Length, hash: Hasher) -> Result<Written, E>
    where
        S: Stream<Item = Result<Bytes, E>> + Send,
        E: From<Error>,
    {
        let full = self.key(key, Action::Write)?;
        let mut stream = std::pin::pin!(stream);
        let mut writer = StreamWriter::new(self, key, full, length, hash);
        loop {
            match stream.next().await {
                None => break,
                Some(Ok(bytes)) => writer.push(bytes).await?,
                Some(Err(error)) => {
                    writer.abort().await;
                    return Err(error);
                }
            }
        }
        Ok(writer.finish().await?)
    }

    /// Whether the object has exactly this content.
    pub(super) async fn holds(&self, key: &str, bytes: &Bytes) -> Result<bool> {
        let reading = self.read_stream(key, ByteRange::ALL).await?;
        if reading.len != bytes.len() as u64 {
            return Ok(false);
        }
        let mut rest = bytes.clone();
        let mut found = reading.bytes;
        while let Some(piece) = found.try_next().await? {
            if rest.split_to(piece.len().min(rest.len())) != piece {
                return Ok(false);
            }
        }
        Ok(rest.is_empty())
    }

    /// A store may report the lock of an existing object before the failed condition.
    #[boxed]
    async fn create_once(&self, key: &Key, bytes: Bytes) -> Result<bool, StoreError> {
        match self.shared.body.create(key, bytes).await {
            Err(fault) if fault.kind == ErrorKind::Locked && self.shared.body.stat(key).await?.is_some() => Ok(false),
            outcome => outcome,
        }
    }

    /// Writes a name twice and returns whether the store rejected the second write.
    async fn probe(&self, name: &str) -> Result<bool> {
        let key = Key::own(&self.prefix, name);
        let mut refused = false;
        for text in ["This object shows that a name is written once.", "If this can be read, names are overwritten."] {
            let create = || self.create_once(&key, Bytes::from_static(text.as_bytes()));
            refused = match self.attempts(Action::Create, name, create).await {
                Ok(created) => !created,
                Err(error) if error.kind == ErrorKind::Unconditional => return Ok(false),
                Err(error) => return Err(error),
            };
        }
        Ok(refused)
    }
}

/// What is known of the length of a stream.
#[derive(Debug, Clone, Copy)]
enum Length {
    Exact(u64),
    /// The content is the compressed or encrypted form of so many bytes.
    Sealed {
        plain_len: u64,
    },
    /// The content must fit into [`PARTS_MAX`] parts of the usual size.
    Unknown,
}

/// Part size for an object: `usual`, or more if the object would exceed [`PARTS_MAX`] parts. It can't grow on the way,
/// since some stores require parts of equal size.
fn part_len(usual: usize, length: Length) -> usize {
    let len_max = match length {
        Length::Exact(len) => len,
        Length::Sealed { plain_len } => plain_len.saturating_add(plain_len / SEAL_GROWTH_DIVISOR),
        Length::Unknown => 0,
    };
    let least = len_max.div_ceil(PARTS_MAX - 1);
    usual.max(usize::try_from(least).unwrap_or(usual).next_multiple_of(1 << 20))
}

/// Splits a stream into parts and uploads them.
struct StreamWriter<'a> {
    bucket: &'a Bucket,
    shown: &'a str,
    key: Key,
    expected: Option<u64>,
    part_len: usize,
    buffers: PartBuffers,
    gathered: Vec<u8>,
    parts: Option<Box<dyn Parts>>,
    hash: Hasher,
    len: u64,
}

impl<'a> StreamWriter<'a> {
    fn new(bucket: &'a Bucket, shown: &'a str, key: Key, length: Length, hash: Hasher) -> Self {
        let part_len = part_len(bucket.shared.body.part_len(), length);
        let expected = if let Length::Exact(len) = length { Some(len) } else { None };
        let small_len = expected.and_then(|len| usize::try_from(len).ok()).filter(|len| *len <= BUFFER_BYTES);
        let buffers = PartBuffers::join();
        let gathered = Vec::with_capacity(small_len.unwrap_or(0));
        Self { bucket, shown, key, expected, part_len, buffers, gathered, parts: None, hash, len: 0 }
    }

    #[boxed]
    async fn push(&mut self, mut bytes: Bytes) -> Result<()> {
        self.len += bytes.len() as u64;
        if self.expected.is_some_and(|expected| self.len > expected) {
            return Err(self.fail(self.wrong_length("at least")).await);
        }
        while !bytes.is_empty() {
            if self.gathered.is_empty() && bytes.len() >= self.part_len {
                // Already a complete part: no copy needed.
                let part = bytes.split_to(self.part_len);
                self.send_part(part).await?;
                continue;
            }
            let piece = bytes.split_to(bytes.len().min(self.part_len - self.gathered.len()));
            let is_large = self.expected.unwrap_or(self.len) > BUFFER_BYTES as u64;
            if is_large && self.gathered.capacity() < self.part_len {
                // Growing step by step would copy each part again.
                let begun = std::mem::replace(&mut self.gathered, self.buffers.take(self.part_len));
                self.gathered.extend_from_slice(&begun);
            }
            self.gathered.extend_from_slice(&piece);
            if self.gathered.len() == self.part_len {
                let part = self.take_gathered();
                self.send_part(part).await?;
            }
        }
        Ok(())
    }

    fn take_gathered(&mut self) -> Bytes {
        self.buffers.lend(std::mem::take(&mut self.gathered))
    }

    /// Uploads a part and hashes it concurrently. The first part starts the upload.
    async fn send_part(&mut self, part: Bytes) -> Result<()> {
        let hashing = hashed(self.hash.clone(), part.clone());
        let time_limit = self.time_limit();
        self.bucket.pay(part.len()).await;
        let sent = async {
            if self.parts.is_none() {
                let body = &self.bucket.shared.body;
                let key = &self.key;
                self.parts = Some(self.bucket.shared.attempts.run(|| body.write(key)).await?);
            }
            match &mut self.parts {
                Some(parts) => self.bucket.shared.link.throttling.within(time_limit, parts.push(part)).await,
                None => Ok(()),
            }
        };
        match futures::join!(sent, hashing) {
            (Ok(()), Ok(hash)) => {
                self.hash = hash;
                Ok(())
            }
            (Err(fault), _) | (_, Err(fault)) => Err(self.fail(fault).await),
        }
    }

    #[boxed]
    async fn finish(&mut self) -> Result<Written> {
        if self.expected.is_some_and(|expected| self.len != expected) {
            let fault = self.wrong_length("only");
            return Err(self.fail(fault).await);
        }
        if self.parts.is_none() {
            let whole = self.take_gathered();
            let hashing = hashed(self.hash.clone(), whole.clone());
            let (put, hash) = futures::join!(self.bucket.put(self.shown, whole), hashing);
            put?;
            let hash = hash.map_err(|fault| self.bucket.error(fault, Action::Write, self.shown))?;
            return Ok(hash.finish());
        }
        if !self.gathered.is_empty() {
            let part = self.take_gathered();
            self.send_part(part).await?;
        }
        let time_limit = self.time_limit();
        if let Some(parts) = &mut self.parts
            && let Err(fault) = self.bucket.shared.link.throttling.within(time_limit, parts.finish()).await
        {
            return Err(self.fail(fault).await);
        }
        Ok(self.hash.clone().finish())
    }

    /// A call may wait for all parts in flight, each with its own retries.
    fn time_limit(&self) -> Duration {
        self.bucket.shared.attempts.sending(self.part_len * (PARTS_AT_ONCE + 1)).timeout * 2
    }

    fn wrong_length(&self, than: &str) -> StoreError {
        let expected = self.expected.unwrap_or_default();
        StoreError::permanent(
            ErrorKind::Damaged,
            format!("the stream has {than} {} bytes, but {expected} were expected", self.len),
        )
    }

    async fn fail(&mut self, fault: StoreError) -> Error {
        self.abort().await;
        self.bucket.error(fault, Action::Write, self.shown)
    }

    /// Deletes the uploaded parts, best effort. Remaining ones are invisible and subject to the store's lifecycle
    /// rules.
    #[boxed]
    async fn abort(&mut self) {
        if let Some(mut parts) = self.parts.take() {
            let _ = within(self.bucket.shared.attempts.timeout, parts.abort()).await;
        }
    }
}

/// Updates the hash.
async fn hashed(mut hash: Hasher, bytes: Bytes) -> Result<Hasher, StoreError> {
    let hashing = run_hashing(bytes.len(), move || {
        hash.update(&bytes);
        hash
    });
    hashing.await
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::{PART_BYTES, SEAL_HEADER_BYTES_MAX};

    #[test]
    fn an_encrypted_object_of_any_size_fits_into_the_allowed_parts() {
        for plain_len in [0, 78 << 30, (PARTS_MAX - 1) * PART_BYTES as u64, 100 << 30, 5 << 40] {
            let compressed = zstd::zstd_safe::compress_bound(plain_len as usize) as u64;
            let stored = SEAL_HEADER_BYTES_MAX + compressed + 16 * compressed.div_ceil(64 << 10);
            let part_len = part_len(PART_BYTES, Length::Sealed { plain_len });
            assert!(stored.div_ceil(part_len as u64) <= PARTS_MAX, "{plain_len}");
        }
        assert_eq!(part_len(PART_BYTES, Length::Sealed { plain_len: 1 << 30 }), PART_BYTES);
    }
}
