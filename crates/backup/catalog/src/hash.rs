//! Which hash function a new object gets.

use eyrie_basics::HashKind;

use crate::limits::BLAKE3_LEN_MIN;

/// The function for a new object of `len` bytes, and for its stored bytes.
pub fn choose_hash_kind(len: u64) -> HashKind {
    if len >= BLAKE3_LEN_MIN { HashKind::Blake3 } else { HashKind::Sha256 }
}
