//! Recognizes an archived log of zeros by its hash, so without a request or a private key.
//!
//! A power failure leaves such a file with its full size, and earlier releases have archived it as intact.

use std::sync::{Mutex, PoisonError};

use eyrie_catalog::{Entry, FileHash, HashKind};
use eyrie_milvus_formats::file_ends::is_zeroed;
use eyrie_milvus_formats::rebuild::is_index_file;
use eyrie_object_storage::bucket::{Hash, Hasher};

/// A process hashes as many zeros as its largest log has. Milvus's logs are far smaller than this.
const LEN_MAX: u64 = 1 << 30;
/// The distance between two kept states of the hash: this part of their position, but at least so many bytes.
const STEP_DIVISOR: u64 = 4096;
const STEP_MIN: u64 = 256;
/// Like `STEP_DIVISOR`, for BLAKE3, which is faster, and whose state has 2 kB.
const BLAKE3_STEP_DIVISOR: u64 = 512;
const BLAKE3_STEP_MIN: u64 = 64 << 10;

/// Whether the archived content is a log or an index file that has nothing but zeros, or an empty index file.
pub fn is_zeroed_log(entry: &Entry) -> bool {
    entry.len <= LEN_MAX
        && (entry.len > 0 || is_index_file(entry.source.as_str()))
        && is_zeroed(entry.source.as_str(), &[0])
        && entry.hash == hash_zeros(entry.hash.kind(), entry.len)
}

/// Continues from the nearest kept state, since an index has millions of entries.
fn hash_zeros(kind: HashKind, len: u64) -> FileHash {
    static SHA256_STATES: Mutex<Vec<(u64, Hasher)>> = Mutex::new(Vec::new());
    static BLAKE3_STATES: Mutex<Vec<(u64, Hasher)>> = Mutex::new(Vec::new());
    let (states, step_min, step_divisor) = match kind {
        HashKind::Sha256 => (&SHA256_STATES, STEP_MIN, STEP_DIVISOR),
        HashKind::Blake3 => (&BLAKE3_STATES, BLAKE3_STEP_MIN, BLAKE3_STEP_DIVISOR),
    };
    let mut states = states.lock().unwrap_or_else(PoisonError::into_inner);
    let passed = states.partition_point(|(at, _)| *at <= len);
    let (mut at, mut hash) = states[..passed].last().cloned().unwrap_or_else(|| (0, Hash::from(kind).hasher()));

    loop {
        let step = (at / step_divisor).max(1).next_multiple_of(step_min);
        hash.update(&vec![0; step.min(len - at) as usize]);
        at += step;
        if at > len {
            return FileHash::new(kind, hash.finish().hash);
        }
        states.push((at, hash.clone()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn zeros_of_any_length_have_their_hash_in_any_order() {
        for len in [1, 256, 255, 257, 256, 3_000_001, 512, 2_000_000, 3_000_001, 3_000_900, 7] {
            for kind in [HashKind::Sha256, HashKind::Blake3] {
                assert_eq!(hash_zeros(kind, len as u64), kind.of(&vec![0; len]), "{len}");
            }
        }
    }
}
