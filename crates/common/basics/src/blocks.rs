//! Hashes of the blocks of an object, so that a reader can verify a range without the rest.

use serde::{Deserialize, Serialize};

/// The hashes of an object's blocks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Blocks {
    /// Size of a block in bytes. Only the last one may be shorter.
    pub len: u64,
    /// For each block, the first [`Blocks::HASH_DIGITS`] hex digits of its BLAKE3. If the object's own hash is a
    /// BLAKE3, they are those of the block's node in that tree.
    pub blake3: String,
}

impl Blocks {
    /// 128 bits, so that no other content with a given hash can be found.
    pub const HASH_DIGITS: usize = 32;

    /// Whether there is a hash for each block of a content of this size, and for no other.
    pub fn covers(&self, content_len: u64) -> bool {
        let digits = |count: u64| count.checked_mul(Self::HASH_DIGITS as u64);
        self.len > 0 && digits(content_len.div_ceil(self.len)) == Some(self.blake3.len() as u64)
    }

    /// The hash of the block with this number, from 0.
    pub fn hash(&self, number: u64) -> Option<&str> {
        let start = usize::try_from(number).ok()?.checked_mul(Self::HASH_DIGITS)?;
        self.blake3.get(start..)?.get(..Self::HASH_DIGITS)
    }
}
