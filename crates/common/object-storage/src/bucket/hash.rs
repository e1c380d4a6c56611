//! Content hashes.

use eyrie_basics::HashKind;
use ring::digest::{Context, SHA256};

use super::blocks::{BlockHasher, TreeHasher};
use super::write::Written;
use crate::limits::HASHED_APART_BYTES;
use crate::store_error::StoreError;

/// Hash function for object contents. All produce 32 bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Hash {
    /// SHA-256, which standard tools can verify.
    Sha256,
    /// SHA-256, and beside it the hashes of blocks of this many bytes.
    Sha256WithBlocks(u64),
    /// BLAKE3, several times faster on processors without SHA-256 instructions.
    Blake3,
    /// BLAKE3, and from the same pass the hashes of blocks of this many bytes, rounded up to a power of two.
    Blake3WithBlocks(u64),
}

impl From<HashKind> for Hash {
    fn from(kind: HashKind) -> Self {
        match kind {
            HashKind::Sha256 => Self::Sha256,
            HashKind::Blake3 => Self::Blake3,
        }
    }
}

impl Hash {
    /// Hashes `bytes`.
    pub fn of(self, bytes: &[u8]) -> [u8; 32] {
        self.describe(bytes).hash
    }

    /// What a write of `bytes` with this hash would return.
    pub fn describe(self, bytes: &[u8]) -> Written {
        let mut hasher = self.hasher();
        hasher.update(bytes);
        hasher.finish()
    }

    /// The function for the whole content.
    pub fn kind(self) -> HashKind {
        match self {
            Self::Sha256 | Self::Sha256WithBlocks(_) => HashKind::Sha256,
            Self::Blake3 | Self::Blake3WithBlocks(_) => HashKind::Blake3,
        }
    }

    /// Begins a hash.
    pub fn hasher(self) -> Hasher {
        let state = match self {
            Self::Sha256 | Self::Sha256WithBlocks(_) => State::Sha256(begin_sha256()),
            Self::Blake3 => State::Blake3(Box::default()),
            Self::Blake3WithBlocks(len) => State::Tree(TreeHasher::new(len)),
        };
        let blocks = if let Self::Sha256WithBlocks(len) = self { Some(BlockHasher::new(len)) } else { None };
        Hasher { state, len: 0, blocks }
    }
}

/// The CRC-32C of a content with the checksum `sum`, followed by `bytes`. That of no content is 0.
pub fn crc32c_append(sum: u32, bytes: &[u8]) -> u32 {
    let mut digest = crc_fast::Digest::new_with_init_state(crc_fast::CrcAlgorithm::Crc32Iscsi, (!sum).into());
    digest.update(bytes);
    digest.finalize() as u32
}

/// Runs `work` on `len` bytes. Many are hashed on a blocking thread, so that other work continues.
pub(crate) async fn run_hashing<T: Send + 'static>(
    len: usize,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, StoreError> {
    if len < HASHED_APART_BYTES {
        return Ok(work());
    }
    tokio::task::spawn_blocking(work).await.map_err(|error| StoreError::of_task("the hashing task", &error))
}

/// Computes length and hashes of a content.
#[derive(Clone)]
pub struct Hasher {
    state: State,
    len: u64,
    blocks: Option<BlockHasher>,
}

#[derive(Clone)]
enum State {
    Sha256(Box<Context>),
    Blake3(Box<blake3::Hasher>),
    Tree(TreeHasher),
    None,
}

impl Hasher {
    /// Computes only the length; the hash is zeros.
    pub(crate) fn without_hash() -> Self {
        Self { state: State::None, len: 0, blocks: None }
    }

    /// Adds the next bytes.
    pub fn update(&mut self, bytes: &[u8]) {
        self.len += bytes.len() as u64;
        self.blocks.iter_mut().for_each(|blocks| blocks.update(bytes));
        match &mut self.state {
            State::Sha256(hasher) => hasher.update(bytes),
            State::Blake3(hasher) => drop(hasher.update(bytes)),
            State::Tree(hasher) => hasher.update(bytes),
            State::None => {}
        }
    }

    /// What was computed of all bytes.
    pub fn finish(self) -> Written {
        let blocks = self.blocks.map(BlockHasher::finish);
        let (hash, blocks): ([u8; 32], _) = match self.state {
            State::Sha256(hasher) => (finish_sha256(*hasher), blocks),
            State::Blake3(hasher) => (hasher.finalize().into(), None),
            State::Tree(hasher) => {
                let (hash, blocks) = hasher.finish();
                (hash, Some(blocks))
            }
            State::None => ([0; 32], None),
        };
        Written { len: self.len, hash, blocks }
    }
}

/// `ring` has vector code for processors without SHA instructions, and `sha2` has none.
fn begin_sha256() -> Box<Context> {
    Box::new(Context::new(&SHA256))
}

fn finish_sha256(hasher: Context) -> [u8; 32] {
    hasher.finish().as_ref().try_into().expect("a SHA-256 has 32 bytes")
}
