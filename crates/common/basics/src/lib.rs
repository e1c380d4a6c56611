//! What all parts share: revisions, wall-clock times, hexadecimal text, and a guard against panics of libraries.

mod panics;
mod revision;
mod time;

pub use panics::{EXIT_DAMAGED, catch_panic};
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
