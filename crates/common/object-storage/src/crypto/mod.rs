//! Compression with zstd and encryption with age for any number of X25519 recipients.
//!
//! ```text
//!   plain ─▶ zstd (if a sample compresses well) ─▶ age (if there are recipients) ─▶ stored
//! ```
//! Encrypted files use the standard age format, so the `age` tool can decrypt them. The file suffix shows the encoding:
//! `.zst`, `.age` or `.zst.age`. Encryption needs only public keys. Both directions stream and buffer a few blocks.
//!
//! Decryption checks the key before it returns any data. Every returned block is authentic, but only the end of the
//! stream confirms that it is complete: after an error, discard all of it.

mod key_search;
mod keys;
mod open;
mod payload;
mod range;
mod rings;
mod write;

pub use eyrie_basics::Encoding;

pub use self::keys::{Identities, Recipient, Recipients, keygen};
pub use self::open::open;
pub use self::range::{ChunkKey, ChunkLayout};
pub use self::rings::ring_file;
pub use self::write::{Compress, Sealed, seal};

#[cfg(test)]
mod tests;
