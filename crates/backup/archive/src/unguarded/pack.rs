//! Packs: small objects in one file, so that they cost one request.
//!
//! ```text
//! object, object, … │ contents (an index file, zstd) │ SHA-256 of the contents │ their length │ EYRIEPK1
//! ```
//! Each object has the bytes that a file of its own would have. Readers need only the index; the contents are for
//! rebuilding that.

use async_recursion::async_recursion as boxed;
use bytes::{Bytes, BytesMut};
use eyrie_catalog::index::{decode_piece, encode_piece};
use eyrie_catalog::names::{self, Encoding, PackId, Packed};
use eyrie_catalog::record::Stored;
use eyrie_catalog::{Entry, Line, Sha256};
use eyrie_object_storage::bucket::Bucket;
use eyrie_object_storage::ids;

use crate::limits::{PACK_CONTENTS_LEN_MAX, PACK_LEN, PACK_OBJECTS_MAX};
use crate::{Error, ErrorKind, Result};

const MAGIC: &[u8; 8] = b"EYRIEPK1";
/// Hash, length and magic.
const TRAILER_LEN: usize = 32 + 8 + MAGIC.len();

/// A pack that is being filled.
#[derive(Debug)]
pub struct PackWriter {
    id: PackId,
    bytes: BytesMut,
    contents: Vec<Line>,
}

impl Default for PackWriter {
    fn default() -> Self {
        let id = u64::from_str_radix(&ids::random_hex(8), 16).expect("eight bytes fit into the number");
        Self { id: PackId(id), bytes: BytesMut::new(), contents: Vec::new() }
    }
}

impl PackWriter {
    /// The number that the pack will have.
    pub fn id(&self) -> PackId {
        self.id
    }

    /// Whether the pack has no object.
    pub fn is_empty(&self) -> bool {
        self.contents.is_empty()
    }

    /// Whether the pack should be stored now.
    pub fn is_full(&self) -> bool {
        self.bytes.len() >= PACK_LEN || self.contents.len() >= PACK_OBJECTS_MAX
    }

    /// Adds the stored bytes of an entry, and returns the entry with their new place. It must not be recorded before
    /// the pack is stored.
    ///
    /// # Errors
    /// The object's name would be too long; nothing was added.
    pub fn add(&mut self, entry: &Entry, stored_bytes: &[u8]) -> Result<Entry> {
        let at = Packed { pack: self.id, offset: self.bytes.len() as u64 };
        let path = names::packed_object(&entry.source, at, entry.version(), Encoding::of(&entry.stored.path))?;
        let stored = Stored { path, locked_until_ms: None, ..entry.stored };
        let packed = Entry { stored, ..entry.clone() };

        self.bytes.extend_from_slice(stored_bytes);
        self.contents.push(Line::Mirrored(Entry { uses: Vec::new(), ..packed.clone() }));
        Ok(packed)
    }

    /// Stores the pack, and checks that the bucket has it.
    ///
    /// # Errors
    /// The bucket failed.
    #[boxed]
    pub async fn store(self, bucket: &Bucket) -> Result<()> {
        let name = names::pack(self.id);
        let bytes = self.finish()?;
        let len = bytes.len() as u64;
        bucket.put(name.as_str(), bytes).await?;

        if bucket.stat(name.as_str()).await?.is_none_or(|stat| stat.len != len) {
            let cause = format!("{name} was written without an error, but is missing or has the wrong size");
            return Err(Error::new(ErrorKind::Internal, cause));
        }
        Ok(())
    }

    /// The bytes of a pack, followed by a new table of contents with these entries, for a repair.
    ///
    /// # Errors
    /// The table can't be compressed.
    pub fn append_contents(id: PackId, bytes: &[u8], entries: Vec<Entry>) -> Result<Bytes> {
        Self { id, bytes: bytes.into(), contents: entries.into_iter().map(Line::Mirrored).collect() }.finish()
    }

    fn finish(mut self) -> Result<Bytes> {
        let contents = zstd::bulk::compress(&encode_piece(&self.contents), 1)
            .map_err(|cause| Error::new(ErrorKind::Internal, format!("cannot compress a pack's contents: {cause}")))?;
        self.bytes.extend_from_slice(&contents);
        self.bytes.extend_from_slice(&Sha256::of(&contents).0);
        self.bytes.extend_from_slice(&(contents.len() as u64).to_le_bytes());
        self.bytes.extend_from_slice(MAGIC);
        Ok(self.bytes.freeze())
    }
}

/// The entries of the objects in a pack of `len` bytes, without their uses; sorted by path. Takes two requests.
///
/// # Errors
/// [`ErrorKind::Damaged`], and errors of the bucket.
#[boxed]
pub(crate) async fn read_contents(bucket: &Bucket, id: PackId, len: u64) -> Result<Vec<Entry>> {
    let name = names::pack(id);
    let read_end = |count: usize| bucket.read_part(name.as_str(), len.saturating_sub(count as u64)..len);
    let trailer = read_end(TRAILER_LEN).await?;
    let contents_len = contents_len(&trailer).ok_or_else(|| Error::damaged(&name, "its end is missing"))?;
    decode_contents(id, &read_end(contents_len + TRAILER_LEN).await?)
}

/// Like `read_contents`, but from the bytes of a pack, or from their end.
///
/// # Errors
/// [`ErrorKind::Damaged`].
pub fn decode_contents(id: PackId, end: &[u8]) -> Result<Vec<Entry>> {
    let damaged = |what: &str| Error::damaged(names::pack(id), what);
    let start = contents_len(end).and_then(|len| end.len().checked_sub(len + TRAILER_LEN));
    let (contents, trailer) = end.split_at(end.len().saturating_sub(TRAILER_LEN));
    let contents = &contents[start.ok_or_else(|| damaged("its end is missing"))?..];
    if Sha256::of(contents).0 != trailer[..32] {
        return Err(damaged("its table of contents does not match its checksum"));
    }

    let invalid = || damaged("its table of contents is invalid");
    let plain = zstd::bulk::decompress(contents, PACK_CONTENTS_LEN_MAX).map_err(|_| invalid())?;
    let entry_of = |line: Line| match line {
        Line::Mirrored(entry) if names::packed_at(&entry.stored.path).is_some_and(|at| at.pack == id) => Ok(entry),
        _ => Err(invalid()),
    };
    decode_piece(&plain).map_err(|_| invalid())?.into_iter().map(entry_of).collect()
}

/// The length of the table of contents, as the end of a pack states it.
fn contents_len(end: &[u8]) -> Option<usize> {
    let (rest, len) = end.strip_suffix(MAGIC)?.split_last_chunk::<8>()?;
    let len = usize::try_from(u64::from_le_bytes(*len)).ok()?;
    (rest.len() >= 32 && len <= PACK_CONTENTS_LEN_MAX).then_some(len)
}
