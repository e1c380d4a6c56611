//! Hashes of the blocks of a large object: how long the blocks are, and reading that returns only verified ones.

use std::ops::Range;

use bytes::Bytes;
use eyrie_catalog::index::Blocks;
use eyrie_catalog::{Entry, HashKind};
use eyrie_object_storage::bucket::{BlockHasher, Hash, TreeHasher};
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt};

use crate::limits::{BLOCK_LEN_MAX, BLOCK_LEN_MIN, BLOCKS_WANTED, CHECKSUMMED_LEN_MIN};
use crate::{Error, Result};

/// What to compute of an object of `len` bytes whose hash is of this kind. A small one needs no blocks.
pub fn choose_hash(kind: HashKind, len: u64) -> Hash {
    let block_len = len.div_ceil(BLOCKS_WANTED).next_multiple_of(BLOCK_LEN_MIN).clamp(BLOCK_LEN_MIN, BLOCK_LEN_MAX);
    match kind {
        _ if len < CHECKSUMMED_LEN_MIN => kind.into(),
        HashKind::Sha256 => Hash::Sha256WithBlocks(block_len),
        HashKind::Blake3 => Hash::Blake3WithBlocks(block_len),
    }
}

/// The hashes of an entry, if they cover its content with blocks that fit into memory.
pub fn of_entry(entry: &Entry) -> Option<&Blocks> {
    let fits_hash = |blocks: &Blocks| entry.hash.kind() == HashKind::Sha256 || TreeHasher::supports(blocks.len);
    entry.blocks.as_ref().filter(|blocks| blocks.covers(entry.len) && blocks.len <= BLOCK_LEN_MAX && fits_hash(blocks))
}

/// Checks that `parts` together are this block of an object. `name` is the file that they were read from.
///
/// # Errors
/// `Damaged` if they are not.
pub fn verify(entry: &Entry, block: &Range<u64>, parts: &[Bytes], name: &str) -> Result<()> {
    let is_intact = of_entry(entry).is_some_and(|blocks| match entry.hash.kind() {
        HashKind::Blake3 => TreeHasher::is_block(blocks, block.start, parts),
        HashKind::Sha256 => {
            let mut hasher = BlockHasher::new(blocks.len);
            parts.iter().for_each(|part| hasher.update(part));
            block.start.is_multiple_of(blocks.len)
                && blocks.hash(block.start / blocks.len) == Some(&*hasher.finish().blake3)
        }
    });
    if is_intact { Ok(()) } else { Err(Error::damaged(name, format!("checksum mismatch after byte {}", block.start))) }
}

/// The content of an object with hashes of blocks. Each block follows only after it was verified.
pub fn verified(
    content: BoxStream<'static, Result<Bytes>>,
    entry: Entry,
    name: String,
) -> BoxStream<'static, Result<Bytes>> {
    let reader = BlockReader { content, entry, name, offset: 0, rest: Bytes::new() };
    let blocks = futures::stream::try_unfold(reader, BlockReader::next_block);
    blocks.map_ok(|parts| futures::stream::iter(parts).map(Ok)).try_flatten().boxed()
}

struct BlockReader {
    content: BoxStream<'static, Result<Bytes>>,
    entry: Entry,
    name: String,
    /// Where the next block begins.
    offset: u64,
    /// What was received of it.
    rest: Bytes,
}

impl BlockReader {
    async fn next_block(mut self) -> Result<Option<(Vec<Bytes>, Self)>> {
        let len = of_entry(&self.entry).map_or(BLOCK_LEN_MIN, |blocks| blocks.len);
        let block = self.offset..self.entry.len.min(self.offset + len);
        if block.is_empty() {
            return Ok(None);
        }

        let mut parts = Vec::new();
        while self.offset < block.end {
            if self.rest.is_empty() {
                let next = self.content.try_next().await?;
                self.rest = next.ok_or_else(|| Error::damaged(&self.name, "size mismatch"))?;
            }
            let part = self.rest.split_to(self.rest.len().min((block.end - self.offset) as usize));
            self.offset += part.len() as u64;
            parts.push(part);
        }
        verify(&self.entry, &block, &parts, &self.name)?;
        Ok(Some((parts, self)))
    }
}
