//! Content hashes.

use sha2::Digest;

use super::blocks::BlockHasher;
use super::write::Written;

/// Hash function for object contents. All produce 32 bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Hash {
    /// SHA-256, which standard tools can verify.
    Sha256,
    /// SHA-256, and beside it a CRC-32C and the hashes of blocks of this many bytes.
    Sha256WithBlocks(u64),
    /// BLAKE3, several times faster on processors without SHA-256 instructions.
    Blake3,
}

impl Hash {
    /// Hashes `bytes`.
    pub fn of(self, bytes: &[u8]) -> [u8; 32] {
        let mut hasher = self.hasher();
        hasher.update(bytes);
        hasher.finish().hash
    }

    pub(crate) fn hasher(self) -> Hasher {
        let state = match self {
            Self::Sha256 | Self::Sha256WithBlocks(_) => State::Sha256(sha2::Sha256::new()),
            Self::Blake3 => State::Blake3(Box::default()),
        };
        let blocks = if let Self::Sha256WithBlocks(len) = self { Some(BlockHasher::new(len)) } else { None };
        Hasher { state, len: 0, crc32c: blocks.is_some().then_some(0), blocks }
    }
}

/// The CRC-32C of a content with the checksum `sum`, followed by `bytes`. That of no content is 0.
pub fn crc32c_append(sum: u32, bytes: &[u8]) -> u32 {
    let mut digest = crc_fast::Digest::new_with_init_state(crc_fast::CrcAlgorithm::Crc32Iscsi, (!sum).into());
    digest.update(bytes);
    digest.finalize() as u32
}

/// Computes length, hash and checksum of a content.
#[derive(Clone)]
pub(crate) struct Hasher {
    state: State,
    len: u64,
    crc32c: Option<u32>,
    blocks: Option<BlockHasher>,
}

#[derive(Clone)]
enum State {
    Sha256(sha2::Sha256),
    Blake3(Box<blake3::Hasher>),
    None,
}

impl Hasher {
    /// Computes only the length; the hash is zeros.
    pub(crate) fn without_hash() -> Self {
        Self { state: State::None, len: 0, crc32c: None, blocks: None }
    }

    pub(crate) fn update(&mut self, bytes: &[u8]) {
        self.len += bytes.len() as u64;
        self.crc32c = self.crc32c.map(|sum| crc32c_append(sum, bytes));
        self.blocks.iter_mut().for_each(|blocks| blocks.update(bytes));
        match &mut self.state {
            State::Sha256(hasher) => hasher.update(bytes),
            State::Blake3(hasher) => drop(hasher.update(bytes)),
            State::None => {}
        }
    }

    pub(crate) fn finish(self) -> Written {
        let hash = match self.state {
            State::Sha256(hasher) => hasher.finalize().into(),
            State::Blake3(hasher) => hasher.finalize().into(),
            State::None => [0; 32],
        };
        Written { len: self.len, hash, crc32c: self.crc32c, blocks: self.blocks.map(BlockHasher::finish) }
    }
}
