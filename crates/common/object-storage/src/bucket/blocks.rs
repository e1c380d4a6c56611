//! Hashes of the blocks of a content, so that a part of it can be verified.

use blake3::hazmat::{ChainingValue, HasherExt, Mode, merge_subtrees_non_root, merge_subtrees_root};
use bytes::Bytes;
use eyrie_basics::{Blocks, hex};

/// Computes the [`Blocks`] that go with a SHA-256: each block is hashed as a content of its own.
#[derive(Debug, Clone)]
pub struct BlockHasher {
    done: Blocks,
    current: Box<blake3::Hasher>,
}

impl BlockHasher {
    /// For blocks of this many bytes, which is at least 1.
    pub fn new(block_len: u64) -> Self {
        Self { done: Blocks { len: block_len.max(1), blake3: String::new() }, current: Box::default() }
    }

    /// Adds the next bytes.
    pub fn update(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            let room = usize::try_from(self.done.len - self.current.count()).unwrap_or(usize::MAX);
            let (now, later) = bytes.split_at(room.min(bytes.len()));
            self.current.update(now);
            if self.current.count() == self.done.len {
                self.end_block();
            }
            bytes = later;
        }
    }

    /// The hashes of all blocks.
    pub fn finish(mut self) -> Blocks {
        if self.current.count() > 0 {
            self.end_block();
        }
        self.done
    }

    fn end_block(&mut self) {
        self.done.blake3.push_str(&self.current.finalize().to_hex()[..Blocks::HASH_DIGITS]);
        self.current.reset();
    }
}

/// Computes the BLAKE3 of a content and its [`Blocks`] in one pass: each block is a subtree of that hash.
#[derive(Debug, Clone)]
pub struct TreeHasher {
    block_len: u64,
    /// The nodes of the blocks before the current one.
    nodes: Vec<ChainingValue>,
    current: Box<blake3::Hasher>,
}

impl TreeHasher {
    /// Whether blocks of this many bytes are subtrees.
    pub fn supports(block_len: u64) -> bool {
        block_len.is_power_of_two() && block_len >= blake3::CHUNK_LEN as u64
    }

    /// Whether `parts` together are the block that begins at `offset`.
    pub fn is_block(blocks: &Blocks, offset: u64, parts: &[Bytes]) -> bool {
        let len: u64 = parts.iter().map(|part| part.len() as u64).sum();
        if !Self::supports(blocks.len) || !offset.is_multiple_of(blocks.len) || !(1..=blocks.len).contains(&len) {
            return false;
        }
        let mut hasher = begin_subtree(offset);
        for part in parts {
            hasher.update(part);
        }
        blocks.hash(offset / blocks.len) == Some(digits_of(&hasher.finalize_non_root()).as_str())
    }

    /// For blocks of at least this many bytes.
    pub(super) fn new(block_len: u64) -> Self {
        let block_len = block_len.max(blake3::CHUNK_LEN as u64).next_power_of_two();
        Self { block_len, nodes: Vec::new(), current: Box::default() }
    }

    pub(super) fn update(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            // only a further byte shows that the first block is not the root
            if self.current.count() == self.block_len {
                self.nodes.push(self.current.finalize_non_root());
                *self.current = begin_subtree(self.nodes.len() as u64 * self.block_len);
            }
            let room = usize::try_from(self.block_len - self.current.count()).unwrap_or(usize::MAX);
            let (now, later) = bytes.split_at(room.min(bytes.len()));
            self.current.update(now);
            bytes = later;
        }
    }

    /// The hash of the content, and those of its blocks.
    pub(super) fn finish(mut self) -> ([u8; 32], Blocks) {
        if self.current.count() > 0 {
            self.nodes.push(self.current.finalize_non_root());
        }
        let root = if self.nodes.len() < 2 {
            self.current.finalize()
        } else {
            let (left, right) = children_of(&self.nodes);
            merge_subtrees_root(&left, &right, Mode::Hash)
        };
        (root.into(), Blocks { len: self.block_len, blake3: self.nodes.iter().map(digits_of).collect() })
    }
}

fn begin_subtree(offset: u64) -> blake3::Hasher {
    let mut hasher = blake3::Hasher::new();
    hasher.set_input_offset(offset);
    hasher
}

/// The two children of the node above these blocks. The left one has the largest power of two that leaves a rest.
fn children_of(blocks: &[ChainingValue]) -> (ChainingValue, ChainingValue) {
    let (left, right) = blocks.split_at(blocks.len().next_power_of_two() / 2);
    (node_above(left), node_above(right))
}

fn node_above(blocks: &[ChainingValue]) -> ChainingValue {
    if let [only] = blocks {
        return *only;
    }
    let (left, right) = children_of(blocks);
    merge_subtrees_non_root(&left, &right, Mode::Hash)
}

fn digits_of(node: &ChainingValue) -> String {
    hex(&node[..Blocks::HASH_DIGITS / 2])
}

#[cfg(test)]
mod tests {
    use super::*;

    const BLOCK: usize = 2048;

    fn hash_in_steps(content: &[u8], step: usize) -> ([u8; 32], Blocks) {
        let mut hasher = TreeHasher::new(BLOCK as u64);
        content.chunks(step).for_each(|part| hasher.update(part));
        hasher.finish()
    }

    #[test]
    fn one_pass_gives_the_standard_blake3_and_a_hash_for_each_block() {
        let lens = (0..10).flat_map(|count| [0, 1, BLOCK - 1].map(|rest| count * BLOCK + rest));
        for (len, step) in lens.flat_map(|len| [700, BLOCK, 5 * BLOCK + 1].map(|step| (len, step))) {
            let content: Vec<u8> = (0..len).map(|at| (at % 251) as u8).collect();
            let (root, blocks) = hash_in_steps(&content, step);

            assert_eq!(&root, blake3::hash(&content).as_bytes(), "{len} in steps of {step}");
            assert!(blocks.covers(len as u64));
            for (number, block) in content.chunks(BLOCK).enumerate() {
                assert!(TreeHasher::is_block(&blocks, (number * BLOCK) as u64, &[Bytes::copy_from_slice(block)]));
            }
        }
    }

    #[test]
    fn other_bytes_and_impossible_places_are_no_block() {
        let (_, blocks) = hash_in_steps(&[7; 3 * BLOCK], BLOCK);
        let is_block = |blocks: &Blocks, offset: usize, byte: u8, len: usize| {
            TreeHasher::is_block(blocks, offset as u64, &[vec![byte; len].into()])
        };

        assert!(is_block(&blocks, BLOCK, 7, BLOCK) && !is_block(&blocks, BLOCK, 8, BLOCK));
        for (offset, len) in [(BLOCK, 0), (BLOCK, BLOCK - 1), (BLOCK, BLOCK + 1), (1, BLOCK), (3 * BLOCK, BLOCK)] {
            assert!(!is_block(&blocks, offset, 7, len), "{len} bytes at {offset}");
        }
        for len in [0, 1, 3072] {
            assert!(!is_block(&Blocks { len: len as u64, ..blocks.clone() }, len, 7, len));
        }
    }
}
