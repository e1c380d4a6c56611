//! Small values that several parts share: revisions, times, hashes and pauses between retries. Also a guard against panics
//! of libraries.

mod backoff;
mod blocks;
pub mod checked_text;
mod encoding;
mod hash;
mod panics;
mod period;
mod revision;
mod time;

pub use backoff::Backoff;
pub use blocks::Blocks;
pub use checked_text::{InvalidText, WriterId};
pub use encoding::Encoding;
pub use hash::{Blake3, FileHash, HashKind, Sha256};
pub use panics::{EXIT_DAMAGED, catch_panic};
pub use period::Period;
pub use revision::Revision;
pub use time::UnixMillis;

/// Encodes bytes as lowercase hexadecimal digits, two for each byte.
pub fn hex(bytes: &[u8]) -> String {
    // An index has millions of hashes, and `format!` would take most of the time of writing it.
    hex_simd::encode_to_string(bytes, hex_simd::AsciiCase::Lower)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hex_is_lowercase_and_keeps_leading_zeros() {
        assert_eq!(hex(&[0, 0x0a, 0xff]), "000aff");
        assert_eq!(hex(&[]), "");
    }
}
