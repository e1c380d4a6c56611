//! Which hash function each format of the archive uses.

use eyrie_basics::HashKind;

use crate::limits::{BLAKE3_FORMAT, BLAKE3_LEN_MIN};

/// The function for a new object of `len` bytes, and for its stored bytes, in an archive of this format.
pub fn choose_hash_kind(format: u32, len: u64) -> HashKind {
    if format >= BLAKE3_FORMAT && len >= BLAKE3_LEN_MIN { HashKind::Blake3 } else { HashKind::Sha256 }
}

/// Whether an archive of this format may have hashes of this kind.
pub fn allows_hash_kind(format: u32, kind: HashKind) -> bool {
    kind == HashKind::Sha256 || format >= BLAKE3_FORMAT
}
