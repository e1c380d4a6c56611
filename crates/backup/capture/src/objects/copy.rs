//! Copies one object from the source bucket to the archive, with its length and hash, encrypted if the archive is.
//!
//! No copy changes an existing file, which another writer may have recorded. A small object is created under its plain
//! name if that is free; every other copy gets a name of its own.

use bytes::Bytes;
use eyrie_archive::content::{self, Check};
use eyrie_archive::cut_files::examine_in_bucket;
use eyrie_archive::limits::{DOCUMENT_BYTES_MAX, SMALL_OBJECT_LEN_MAX};
use eyrie_archive::unguarded::upload;
use eyrie_archive::{Error, ErrorKind, blocks};
use eyrie_catalog::names::{self, Encoding, Nonce, PackId, Packed, Version};
use eyrie_catalog::record::Stored;
use eyrie_catalog::{Entry, FileHash, HashKind, LivedMillis, SourcePath, StoredPath, choose_hash_kind};
use eyrie_milvus_formats::file_ends::{END_LEN, FileEnd, ends_with_zeros, is_zeroed, marks_its_end, parse_log_path};
use eyrie_milvus_formats::rebuild::is_derived;
use eyrie_object_storage::bucket::{Bucket, ByteRange, CopyCheck, Created, Reading, Stat, Written};
use eyrie_object_storage::crypto::{Compress, Recipients, seal};
use eyrie_object_storage::{self as storage, ids};
use eyrie_source::milvus_bucket::proofs::prove;
use futures::{StreamExt, TryStreamExt};

use super::tracker::{Content, Miss, Wanted, What};
use crate::limits::PACKED_LEN_MAX;

/// Why an object was not copied.
#[derive(Debug)]
pub(super) enum CopyFault {
    /// The source does not have it.
    Missed(Miss),
    /// A transient failure.
    Transient(Error),
    /// A permanent failure that requires an operator.
    Permanent(Error),
}

/// Result of a copy job.
#[derive(Debug, Default)]
pub(super) struct CopyResult {
    /// The copied objects, without age and uses; empty if the archive has them already.
    pub(super) copied: Vec<Entry>,
    /// The content, if the object is a document.
    pub(super) document: Option<Bytes>,
    /// The bytes to store for the only copied object, if they are left for a pack.
    pub(super) unstored: Option<Bytes>,
    /// Whether the object lacks its end.
    pub(super) is_cut: bool,
}

/// What a copy job does with a small object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SmallObjects {
    Store,
    LeaveForPack,
}

/// Copies from Milvus's bucket to the archive's.
#[derive(Debug, Clone)]
pub(super) struct Copier {
    pub(super) from: Bucket,
    pub(super) to: Bucket,
    pub(super) seal_to: Recipients,
    /// Whether every copy gets a name of its own, since a replaced writer may still delete files.
    pub(super) avoids_plain_names: bool,
    /// Where the source has the one object that is copied, if that is not under its name.
    pub(super) real_path: Option<String>,
}

impl Copier {
    /// A copier that gives every copy a name of its own.
    pub(super) fn new(from: Bucket, to: Bucket, seal_to: Recipients) -> Self {
        Self { from, to, seal_to, avoids_plain_names: true, real_path: None }
    }

    /// Copies a requested object unless the archive has it already.
    pub(super) async fn copy_wanted(&self, wanted: &Wanted, small: SmallObjects) -> Result<CopyResult, CopyFault> {
        let Wanted { path, what, before, len, .. } = wanted;
        if *what == What::Folder {
            return Ok(CopyResult { copied: self.copy_folder(path).await?, ..CopyResult::default() });
        }
        let archived = before.as_ref().and_then(|before| before.hash);
        let version = before.as_ref().map(|before| before.next);

        let mut reading = self.open(path).await?;
        if wanted.requires_len && len.is_some_and(|len| len != reading.len) {
            return Err(CopyFault::Missed(Miss::OtherSize(reading.len)));
        }
        if *len == Some(reading.len) {
            reading = self.refuse_zeroed(path, reading).await?;
        }

        // Unless the keys confirm the size of a file, its own format must. A required size may come from a listing.
        let found_len = reading.len;
        let is_confirmed = *len == Some(found_len) && !wanted.requires_len;
        let is_examined = !is_confirmed && (parse_log_path(path).is_some() || is_derived(path));
        let accept = |end| match end {
            FileEnd::Cut if !wanted.takes_cut => Err(CopyFault::Missed(Miss::Cut(found_len))),
            end => Ok(end == FileEnd::Cut),
        };
        // The archive must have the content of a document that was parsed, even if the source has changed. One that
        // exceeds the limit is returned empty, so that parsing it fails.
        let is_document = *what == What::Document;
        let limit = if is_document { DOCUMENT_BYTES_MAX } else { SMALL_OBJECT_LEN_MAX };
        if reading.len <= limit {
            let bytes = content::joined(reading.bytes).await.map_err(|error| self.classify(path, error))?;
            let is_cut = is_examined && accept(FileEnd::examine(path, found_len, &bytes, &bytes))?;
            let document = is_document.then(|| bytes.clone());
            if archived.is_some_and(|hash| hash.matches(&bytes)) {
                return Ok(CopyResult { document, ..CopyResult::default() });
            }
            let (copied, file) = self.encode(path, bytes, version).await?;
            let copied = self.add_proof(copied, &reading.stat);
            if small == SmallObjects::LeaveForPack && !is_document && !is_cut && fits_pack(&copied) {
                return Ok(CopyResult { copied: vec![copied], document, unstored: Some(file), is_cut });
            }
            return Ok(CopyResult { copied: vec![self.store(copied, file).await?], document, unstored: None, is_cut });
        }

        let is_cut = is_examined && accept(self.examine(path, found_len).await?)?;
        let document = is_document.then(Bytes::new);
        let reading = if let Some(archived) = archived {
            drop(reading);
            if self.has_hash(path, archived).await? {
                return Ok(CopyResult { document, ..CopyResult::default() });
            }
            self.open(path).await?
        } else {
            reading
        };
        let kind = choose_hash_kind(reading.len);
        let copied = self.stream(path, reading, version, kind).await?;
        Ok(CopyResult { copied: vec![copied], document, unstored: None, is_cut })
    }

    /// An archived file of the stated size is trusted, so a file with zeros in place of its beginning or its end must not become one.
    async fn refuse_zeroed(&self, path: &str, mut reading: Reading) -> Result<Reading, CopyFault> {
        let len = reading.len;
        // A small file is held in memory anyway.
        let wanted_len = if len <= SMALL_OBJECT_LEN_MAX { len } else { END_LEN as u64 };
        let mut parts = Vec::new();
        let mut head: Vec<u8> = Vec::new();
        while (head.len() as u64) < wanted_len
            && let Some(part) = reading.bytes.try_next().await.map_err(|error| self.classify(path, error))?
        {
            head.extend_from_slice(&part);
            parts.push(Ok(part));
        }

        let has_zeroed_end = if !marks_its_end(path, &head) {
            false
        } else if head.len() as u64 >= len {
            ends_with_zeros(&head)
        } else {
            let tail = self.from.read_part(self.locate(path), len - END_LEN as u64..len).await;
            ends_with_zeros(&tail.map_err(|error| self.classify(path, error))?)
        };
        if has_zeroed_end || is_zeroed(path, &head) {
            return Err(CopyFault::Missed(Miss::Cut(len)));
        }
        Ok(Reading { bytes: futures::stream::iter(parts).chain(reading.bytes).boxed(), ..reading })
    }

    /// Copies an object again whose file in the archive is damaged. Accepts only the recorded content, and keeps
    /// its kind of hash.
    pub(super) async fn repair(&self, path: &str, content: &Content) -> Result<Entry, CopyFault> {
        if !self.has_hash(path, content.hash).await? {
            return Err(CopyFault::Missed(Miss::OtherContent));
        }
        let source = SourcePath::new(path).map_err(invalid_name)?;
        let damaged = content.stored.clone();
        let kind = content.hash.kind();
        let reading = self.open(path).await?;

        // Encryption never gives the same bytes twice, so such a file can't take the place of the recorded one. Nor
        // can a part of a pack be replaced.
        let is_packed = names::packed_at(&damaged).is_some();
        if is_packed || !self.seal_to.is_empty() || Encoding::of(&damaged) != Encoding::default() {
            return self.copy_again(path, content, reading).await;
        }
        // The source may have changed since it was hashed. The stream then fails before the file is replaced.
        let check = Check::of(content.hash);
        let bytes = content::verified(Box::pin(reading.bytes.map_err(Error::from)), path.to_owned(), check);
        let hash = blocks::choose_hash(kind, content.len);
        let written = match self.to.write_hashed(damaged.as_str(), bytes, Some(content.len), hash).await {
            Err(Error { kind: ErrorKind::Storage(kind), .. }) if kind.is_refusal() => {
                return self.copy_again(path, content, self.open(path).await?).await;
            }
            written => written.map_err(of_upload)?,
        };
        Ok(Entry { proof: content.proof, ..describe_unencoded(source, kind, written, damaged) })
    }

    /// Copies the recorded content under a new name.
    async fn copy_again(&self, path: &str, content: &Content, reading: Reading) -> Result<Entry, CopyFault> {
        let copied = self.stream(path, reading, content.version, content.hash.kind()).await?;
        if copied.hash == content.hash { Ok(copied) } else { Err(CopyFault::Missed(Miss::OtherContent)) }
    }

    /// Copies everything below a path. The content is known from a listing only, so an object in it never counts as
    /// missing.
    async fn copy_folder(&self, path: &str) -> Result<Vec<Entry>, CopyFault> {
        let listed = self.from.list(path).map_ok(|entry| entry.key).try_collect::<Vec<String>>().await;
        let listed = listed.map_err(|error| self.classify(path, error))?;
        if listed.is_empty() {
            return Err(CopyFault::Missed(Miss::NotFound));
        }

        let mut copied = Vec::new();
        for path in listed {
            let wanted =
                Wanted { path, what: What::Object, before: None, len: None, requires_len: false, takes_cut: true };
            copied.extend(Box::pin(self.copy_wanted(&wanted, SmallObjects::Store)).await?.copied);
        }
        Ok(copied)
    }

    /// Compresses and encrypts an object in memory. Returns it under its plain name, with the bytes to store.
    async fn encode(&self, path: &str, bytes: Bytes, version: Option<Version>) -> Result<(Entry, Bytes), CopyFault> {
        let source = SourcePath::new(path).map_err(invalid_name)?;
        let len = bytes.len() as u64;
        let kind = choose_hash_kind(len);
        let content = blocks::choose_hash(kind, len).describe(&bytes);
        if self.seal_to.is_empty() {
            let path = names::object_file(&source, None, version, Encoding::default()).map_err(invalid_name)?;
            return Ok((describe_unencoded(source, kind, content, path), bytes));
        }

        let plain = futures::stream::iter([Ok::<_, Error>(bytes)]);
        let sealed = seal(plain, &self.seal_to, Compress::IfItPays, None).await.map_err(of_upload)?;
        let path = names::object_file(&source, None, version, sealed.encoding).map_err(invalid_name)?;
        let file = content::joined(sealed.bytes).await.map_err(of_upload)?;
        let stored = Stored { path, len: file.len() as u64, hash: kind.of(&file), locked_until_ms: None };
        Ok((describe(source, kind, content, stored), file))
    }

    /// Stores an encoded object in a file of its own.
    async fn store(&self, copied: Entry, file: Bytes) -> Result<Entry, CopyFault> {
        let failed = |error: storage::Error| of_upload(error.into());
        let file_len = file.len() as u64;
        let mut name = copied.stored.path.clone();
        let is_created = !self.avoids_plain_names
            && file_len <= 2 * SMALL_OBJECT_LEN_MAX
            && self.to.is_conditional().await.map_err(failed)?
            && self.to.create(name.as_str(), file.clone()).await.map_err(failed)? != Created::Conflict;
        if !is_created {
            let version = names::object_version(&name);
            let encoding = Encoding::of(&name);
            name = names::object_file(&copied.source, Some(new_nonce()), version, encoding).map_err(invalid_name)?;
            self.to.put(name.as_str(), file).await.map_err(failed)?;
        }

        if self.to.stat(name.as_str()).await.map_err(failed)?.is_none_or(|stat| stat.len != file_len) {
            return Err(inconsistent(format!(
                "{} was written without an error, but is missing or has the wrong size",
                copied.source
            )));
        }
        Ok(Entry { stored: Stored { path: name, ..copied.stored.clone() }, ..copied })
    }

    /// Copies an opened object of any size under a name of its own.
    async fn stream(
        &self,
        path: &str,
        reading: Reading,
        version: Option<Version>,
        kind: HashKind,
    ) -> Result<Entry, CopyFault> {
        let source = SourcePath::new(path).map_err(invalid_name)?;
        let nonce = Some(new_nonce());
        let len = reading.len;
        let hash = blocks::choose_hash(kind, len);
        if self.seal_to.is_empty() {
            // the store may copy it by itself
            drop(reading);
            let target = names::object_file(&source, nonce, version, Encoding::default()).map_err(invalid_name)?;
            let copied =
                self.to.copy_hashed(&self.from, self.locate(path), target.as_str(), CopyCheck::Hash, hash).await;
            let copied = copied.map_err(|error| self.classify(path, error))?;
            let content = copied.content.ok_or_else(|| inconsistent(format!("{path} has no checksum")))?;
            let content = Written { len: copied.len, ..content };
            return Ok(self.add_proof(describe_unencoded(source, kind, content, target), &copied.source_stat));
        }

        let bytes = reading.bytes.map_err(Error::from);
        let name = |encoding| names::object_file(&source, nonce, version, encoding);
        let uploaded = upload::hashed(&self.to, &self.seal_to, name, bytes, Some(len), hash).await;
        let (content, stored) = uploaded.map_err(of_upload)?;
        if content.len != len {
            return Err(inconsistent(format!("{path} has {len} bytes, but {} were received", content.len)));
        }
        Ok(self.add_proof(describe(source, kind, content, stored), &reading.stat))
    }

    /// Adds the proof of the write that an object was read from.
    fn add_proof(&self, copied: Entry, read: &Stat) -> Entry {
        Entry { proof: prove(&self.from, read, copied.hash), ..copied }
    }

    pub(super) fn locate<'a>(&'a self, path: &'a str) -> &'a str {
        self.real_path.as_deref().unwrap_or(path)
    }

    async fn open(&self, path: &str) -> Result<Reading, CopyFault> {
        self.from.read_stream(self.locate(path), ByteRange::ALL).await.map_err(|error| self.classify(path, error))
    }

    async fn examine(&self, path: &str, len: u64) -> Result<FileEnd, CopyFault> {
        examine_in_bucket(&self.from, self.locate(path), len).await.map_err(|error| self.classify(path, error))
    }

    /// Reads an object of the source, and returns whether it has this hash.
    pub(super) async fn has_hash(&self, path: &str, hash: FileHash) -> Result<bool, CopyFault> {
        let found = self.from.file_hash(self.locate(path), hash.kind()).await;
        Ok(found.map_err(|error| self.classify(path, error))?.1 == hash)
    }

    /// Classifies an error of a copy from the source. Only a "not found" of the *source* means that the object is gone.
    fn classify(&self, path: &str, error: storage::Error) -> CopyFault {
        if error.is_not_found() && error.is_of(&self.from) && error.key() == self.locate(path) {
            return CopyFault::Missed(Miss::NotFound);
        }
        of_upload(error.into())
    }
}

/// The entry of an object whose `content` was hashed with a function of this kind. It gets its age and its uses when it
/// is recorded.
fn describe(source: SourcePath, kind: HashKind, content: Written, stored: Stored) -> Entry {
    let Written { len, hash, blocks } = content;
    let hash = FileHash::new(kind, hash);
    let lived_ms = LivedMillis(0);
    Entry { source, len, hash, content_sha256: None, blocks, stored, lived_ms, uses: Vec::new(), proof: None }
}

/// Like `describe`, but if it is stored as it is under `path`.
fn describe_unencoded(source: SourcePath, kind: HashKind, content: Written, path: StoredPath) -> Entry {
    let stored = Stored { path, len: content.len, hash: FileHash::new(kind, content.hash), locked_until_ms: None };
    describe(source, kind, content, stored)
}

/// Whether the object is small, and its name has room for any place in a pack.
fn fits_pack(copied: &Entry) -> bool {
    let Stored { path, len, .. } = &copied.stored;
    let longest = Packed { pack: PackId(0), offset: u64::MAX };
    *len <= PACKED_LEN_MAX
        && names::packed_object(&copied.source, longest, names::object_version(path), Encoding::of(path)).is_ok()
}

fn new_nonce() -> Nonce {
    Nonce(u32::from_str_radix(&ids::random_hex(4), 16).expect("four bytes fit into the number"))
}

/// Classifies an error that does not say whether the source has the object.
pub(super) fn of_upload(error: Error) -> CopyFault {
    use storage::ErrorKind::{Damaged, Expired, Full, NotFound, Unavailable};
    match error.kind {
        ErrorKind::Storage(Unavailable | Damaged | NotFound | Expired | Full) => CopyFault::Transient(error),
        ErrorKind::Storage(kind) if !kind.is_encryption() => CopyFault::Permanent(error),
        _ => CopyFault::Transient(error),
    }
}

fn invalid_name(error: impl Into<Error>) -> CopyFault {
    CopyFault::Permanent(error.into())
}

/// The store responded without an error, but its responses don't fit together.
fn inconsistent(cause: String) -> CopyFault {
    CopyFault::Transient(Error::new(ErrorKind::Internal, cause))
}
