//! Simple tokens: random letters that every member keeps in memory until they expire.
//!
//! A token is `LETTERS.INDEX`. The log contains only the fingerprint of the letters. Every member that has applied the
//! entry at that index knows the token; see [`eyrie_state::auth::TokenTable`].

use sha2::{Digest, Sha256};
use tonic::Code;

use crate::errors::ServeError;

/// Random letters in a token: 52 to the 16th possibilities, more than 90 bits.
const LETTERS: usize = 16;

/// A token as sent by a client.
pub(crate) struct PresentedToken {
    pub(crate) fingerprint: [u8; 32],
    /// The index of the log entry that created it.
    pub(crate) index: u64,
}

impl PresentedToken {
    /// Parses a token; `None` when it is malformed.
    pub(crate) fn read(token: &str) -> Option<Self> {
        let (letters, index) = token.split_once('.')?;
        Some(Self { fingerprint: fingerprint(letters), index: index.parse().ok()? })
    }
}

/// New random letters.
pub(crate) fn letters() -> Result<String, ServeError> {
    let random = rustls::crypto::ring::default_provider().secure_random;
    let mut out = String::with_capacity(LETTERS);
    while out.len() < LETTERS {
        let mut bytes = [0; 64];
        random
            .fill(&mut bytes)
            .map_err(|_| ServeError::other(Code::Internal, "cannot get random numbers from the system"))?;
        // 208 is four times 52: larger bytes would make some letters more likely.
        let fair = bytes.into_iter().filter(|byte| *byte < 208).map(|byte| byte % 52);
        let letter = |n: u8| char::from(if n < 26 { b'a' + n } else { b'A' + n - 26 });
        out.extend(fair.map(letter).take(LETTERS - out.len()));
    }
    Ok(out)
}

pub(crate) fn fingerprint(letters: &str) -> [u8; 32] {
    Sha256::digest(letters.as_bytes()).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_are_random_letters() {
        let a = letters().expect("random letters");
        let b = letters().expect("random letters");
        assert!(a.len() == LETTERS && a.bytes().all(|byte| byte.is_ascii_alphabetic()), "{a}");
        assert_ne!(a, b);
        assert!(PresentedToken::read("abc.7").is_some_and(|presented| presented.index == 7));
        assert!(
            PresentedToken::read("abc").is_none()
                && PresentedToken::read("abc.x").is_none()
                && PresentedToken::read("").is_none()
        );
    }
}
