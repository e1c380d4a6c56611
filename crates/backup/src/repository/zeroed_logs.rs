//! Recognizes an archived log of zeros by its hash, so without a request or a private key.
//!
//! A power failure leaves such a file with its full size, and earlier releases have archived it as intact.

use std::sync::{Mutex, PoisonError};

use eyrie_archive::{Entry, Sha256};
use eyrie_milvus::file_ends::is_zeroed;
use sha2::Digest;

/// A process hashes as many zeros as its largest log has. Milvus's logs are far smaller than this.
const LEN_MAX: u64 = 1 << 30;
/// The distance between two kept states of the hash: this part of their position, but at least so many bytes.
const STEP_DIVISOR: u64 = 4096;
const STEP_MIN: u64 = 256;

/// Whether the archived content is a log that has nothing but zeros.
pub(crate) fn is_zeroed_log(entry: &Entry) -> bool {
    (1..=LEN_MAX).contains(&entry.len)
        && is_zeroed(entry.source.as_str(), &[0])
        && entry.sha256 == hash_zeros(entry.len)
}

/// Continues from the nearest kept state, since an index has millions of entries.
fn hash_zeros(len: u64) -> Sha256 {
    static STATES: Mutex<Vec<(u64, sha2::Sha256)>> = Mutex::new(Vec::new());
    let mut states = STATES.lock().unwrap_or_else(PoisonError::into_inner);
    let passed = states.partition_point(|(at, _)| *at <= len);
    let (mut at, mut hash) = states[..passed].last().cloned().unwrap_or_default();

    loop {
        let step = STEP_MIN.max(at / STEP_DIVISOR);
        hash.update(vec![0; step.min(len - at) as usize]);
        at += step;
        if at > len {
            return Sha256(hash.finalize().into());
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
            assert_eq!(hash_zeros(len as u64), Sha256::of(&vec![0; len]), "{len}");
        }
    }
}
