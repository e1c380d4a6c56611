//! Hashes of the blocks of a content, so that a part of it can be verified.

use eyrie_archive::index::Blocks;

/// Computes [`Blocks`].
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
