//! Decrypts a range of an age file without the chunks before it. The content must not be compressed.

use std::ops::Range;

use async_recursion::async_recursion as boxed;
use bytes::Bytes;
use ring::aead::{Aad, LessSafeKey};

use super::open::damaged;
use super::payload::{Payload, nonce};
use super::{Encoding, Identities, open};
use crate::limits::SEAL_HEADER_BYTES_MAX;
use crate::{Error, Result};

/// The plain bytes of a chunk. Only the last one may be shorter.
const PLAIN_LEN: u64 = 64 << 10;
const TAG_LEN: u64 = 16;

/// Where the chunks of an age file are.
#[derive(Debug, Clone, Copy)]
pub struct ChunkLayout {
    header_len: u64,
    plain_len: u64,
}

/// The key of one file's chunks.
pub struct ChunkKey {
    key: LessSafeKey,
    layout: ChunkLayout,
}

impl ChunkLayout {
    /// Derives it from the sizes of the file and of its content; `None` if no age file has these.
    pub fn of(stored_len: u64, plain_len: u64) -> Option<Self> {
        let header_len = stored_len.checked_sub(plain_len)?.checked_sub(chunks(plain_len) * TAG_LEN)?;
        (header_len <= SEAL_HEADER_BYTES_MAX).then_some(Self { header_len, plain_len })
    }

    /// The bytes of the file that [`ChunkLayout::unlock`] needs.
    pub fn header(self) -> Range<u64> {
        0..self.header_len
    }

    /// The bytes of the file that have a range of the content: complete chunks.
    pub fn stored(self, plain: &Range<u64>) -> Range<u64> {
        let offset = |chunk: u64| self.header_len + (chunk * PLAIN_LEN).min(self.plain_len) + chunk * TAG_LEN;
        offset(plain.start / PLAIN_LEN)..offset(plain.end.div_ceil(PLAIN_LEN))
    }

    /// Checks that the header is authentic, and that one of `keys` opens it.
    ///
    /// # Errors
    /// As [`open`].
    #[boxed]
    pub async fn unlock(self, header: Bytes, keys: &Identities) -> Result<ChunkKey> {
        if let Ok(payload) = Payload::open(&header[..], keys) {
            return Ok(ChunkKey { key: payload.into_key(), layout: self });
        }

        // That explains the failure, or finds a further key.
        let stream = futures::stream::iter([Ok::<_, Error>(header.clone())]);
        drop(open(stream, Encoding { zstd: false, age: true }, keys, 0).await?);
        let payload = Payload::open(&header[..], keys).map_err(damaged)?;
        Ok(ChunkKey { key: payload.into_key(), layout: self })
    }
}

impl ChunkKey {
    /// Returns a range of the content. `stored` has the bytes that [`ChunkLayout::stored`] names for it.
    ///
    /// # Errors
    /// [`ErrorKind::Undecodable`](crate::ErrorKind::Undecodable) unless these are the authentic chunks of that place.
    pub fn decrypt(&self, plain: &Range<u64>, mut stored: Vec<u8>) -> Result<Bytes> {
        let expected = self.layout.stored(plain);
        if plain.end > self.layout.plain_len || stored.len() as u64 != expected.end - expected.start {
            return Err(damaged("the file is truncated"));
        }

        let chunk_len = (PLAIN_LEN + TAG_LEN) as usize;
        let mut len = 0;
        for (start, number) in (0..stored.len()).step_by(chunk_len).zip(plain.start / PLAIN_LEN..) {
            let nonce = nonce(number, number + 1 == chunks(self.layout.plain_len));

            // each chunk moves to the end of the one before, over the tags
            let end = stored.len().min(start + chunk_len);
            let opened = self.key.open_within(nonce, Aad::empty(), &mut stored[len..end], start - len..);
            len += opened.map_err(|_| damaged(format!("chunk {number} is not authentic")))?.len();
        }

        let skipped = (plain.start % PLAIN_LEN) as usize;
        Ok(Bytes::from(stored).slice(skipped..skipped + (plain.end - plain.start) as usize))
    }
}

/// An empty content has one chunk.
fn chunks(plain_len: u64) -> u64 {
    plain_len.div_ceil(PLAIN_LEN).max(1)
}

#[cfg(test)]
mod tests {
    use age::secrecy::ExposeSecret;

    use super::*;
    use crate::ErrorKind;

    #[tokio::test]
    async fn ranges_of_a_file_of_the_age_crate_are_decrypted_only_in_their_place() {
        let identity = age::x25519::Identity::generate();
        let keys = Identities::parse(identity.to_string().expose_secret()).unwrap();
        for len in [3 * PLAIN_LEN, 3 * PLAIN_LEN + 1] {
            let plain: Vec<u8> = (0..len).map(|at| (at % 251) as u8).collect();
            let file = age::encrypt(&identity.to_public(), &plain).unwrap();
            let part = |of: &[u8], range: Range<u64>| of[range.start as usize..range.end as usize].to_vec();
            let layout = ChunkLayout::of(file.len() as u64, len).unwrap();
            let key = layout.unlock(part(&file, layout.header()).into(), &keys).await.unwrap();

            for range in [0..len, 0..1, 1..PLAIN_LEN, PLAIN_LEN - 1..2 * PLAIN_LEN + 1, len - 1..len] {
                assert_eq!(key.decrypt(&range, part(&file, layout.stored(&range))).unwrap(), part(&plain, range));
            }
            assert!(key.decrypt(&(PLAIN_LEN..2 * PLAIN_LEN), part(&file, layout.stored(&(0..PLAIN_LEN)))).is_err());

            let refused = layout.unlock(part(&file, layout.header()).into(), &Identities::default()).await;
            assert!(refused.is_err_and(|error| error.kind == ErrorKind::NoMatchingKey));
        }
    }
}
