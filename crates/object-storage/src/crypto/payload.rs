//! Decrypts the payload of an age file.
//!
//! The `age` crate parses and authenticates the header. The chunks after it are opened with the ChaCha20-Poly1305 of
//! `ring`, since the crate's own reader is slower than a fast network. The tests compare both.

use std::cell::Cell;
use std::io::{self, BufRead, Read};
use std::ops::Range;

use age::secrecy::ExposeSecret;
use age::{DecryptError, Decryptor, Identity};
use age_core::format::{FileKey, Stanza};
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, Nonce};
use ring::hkdf::{HKDF_SHA256, Salt};

use super::Identities;
use crate::limits::SEAL_HEADER_BYTES_MAX;

/// A chunk with its tag. Only the last one may be shorter.
const CHUNK_LEN: usize = (64 << 10) + 16;
/// The random bytes between header and chunks.
const SALT_LEN: usize = 16;

/// The plain bytes of an age file. It ends only after an authentic last chunk; after an error, drop it.
pub(super) struct Payload<R> {
    stored: R,
    key: LessSafeKey,
    /// The number of the next chunk; `None` after the last.
    next: Option<u64>,
    chunk: Vec<u8>,
    /// The decrypted part of `chunk` that has not been returned yet.
    unread: Range<usize>,
}

impl<R: BufRead> Payload<R> {
    /// Reads the header, and checks that it is authentic and that one of `keys` opens it.
    pub(super) fn open(mut stored: R, keys: &Identities) -> Result<Self, DecryptError> {
        let header = read_header(&mut stored)?;
        let recorder = FileKeyRecorder { keys, file_key: Cell::new(None) };
        Decryptor::new_buffered(&header[..])?.decrypt(std::iter::once(&recorder as &dyn Identity))?;
        let file_key = recorder.file_key.take().ok_or(DecryptError::NoMatchingKeys)?;
        let salt = header.last_chunk::<SALT_LEN>().ok_or(DecryptError::InvalidHeader)?;
        let secret = Salt::new(HKDF_SHA256, salt).extract(file_key.expose_secret());
        let key = secret.expand(&[b"payload"], &CHACHA20_POLY1305).map_err(|_| DecryptError::KeyDecryptionFailed)?;
        let chunk = Vec::with_capacity(CHUNK_LEN);
        Ok(Self { stored, key: LessSafeKey::new(key.into()), next: Some(0), chunk, unread: 0..0 })
    }

    /// The key of the chunks.
    pub(super) fn into_key(self) -> LessSafeKey {
        self.key
    }

    fn decrypt(&mut self, number: u64) -> io::Result<()> {
        self.chunk.clear();
        // A chunk is the last one if no byte follows it.
        let is_last = loop {
            let (available, wanted) = (self.stored.fill_buf()?, CHUNK_LEN - self.chunk.len());
            let len = available.len().min(wanted);
            if len == 0 {
                break available.is_empty();
            }
            self.chunk.extend_from_slice(&available[..len]);
            self.stored.consume(len);
        };
        let mut nonce = [0; 12];
        nonce[3..11].copy_from_slice(&number.to_be_bytes());
        nonce[11] = u8::from(is_last);
        let plain = self.key.open_in_place(Nonce::assume_unique_for_key(nonce), Aad::empty(), &mut self.chunk);
        match plain.map(|plain| plain.len()) {
            Err(_) if is_last => Err(invalid("the file is truncated, or its last chunk is not authentic")),
            Err(_) => Err(invalid(format!("chunk {number} is not authentic"))),
            Ok(0) if number > 0 => Err(invalid("the last chunk is empty")),
            Ok(len) => {
                (self.unread, self.next) = (0..len, (!is_last).then_some(number + 1));
                Ok(())
            }
        }
    }
}

impl<R: BufRead> Read for Payload<R> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        if let Some(number) = self.next.filter(|_| self.unread.is_empty()) {
            self.decrypt(number)?;
        }
        let len = (&self.chunk[self.unread.clone()]).read(into)?;
        self.unread.start += len;
        Ok(len)
    }
}

/// Reads everything before the first chunk: the header's lines, of which the last begins with `---`, and the salt.
fn read_header(stored: impl BufRead) -> io::Result<Vec<u8>> {
    let (mut stored, mut header) = (stored.take(SEAL_HEADER_BYTES_MAX), Vec::new());
    let mut line = 0;
    while stored.read_until(b'\n', &mut header)? > 0 && !header[line..].starts_with(b"---") {
        line = header.len();
    }
    if stored.limit() == 0 {
        return Err(invalid("the header is invalid or too long"));
    }
    stored.into_inner().take(SALT_LEN as u64).read_to_end(&mut header)?;
    Ok(header)
}

fn invalid(why: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why.into())
}

/// Tries each private key, and keeps a copy of the file key, which `age` does not reveal otherwise.
struct FileKeyRecorder<'a> {
    keys: &'a Identities,
    file_key: Cell<Option<FileKey>>,
}

impl Identity for FileKeyRecorder<'_> {
    fn unwrap_stanza(&self, stanza: &Stanza) -> Option<Result<FileKey, DecryptError>> {
        let found = self.keys.each().find_map(|key| key.unwrap_stanza(stanza))?;
        Some(found.inspect(|key| self.file_key.set(Some(FileKey::init_with_mut(|copy| *copy = *key.expose_secret())))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FULL: usize = 64 << 10;

    /// Chunks with valid tags in any arrangement, as only the holder of a file key could write them.
    #[test]
    fn accepts_the_same_sequences_of_chunks_as_the_age_crate() {
        let identity = age::x25519::Identity::generate();
        let keys = Identities::parse(identity.to_string().expose_secret()).unwrap();
        let empty = age::encrypt(&identity.to_public(), b"").unwrap();
        let (header, key) = (read_header(&empty[..]).unwrap(), Payload::open(&empty[..], &keys).unwrap().key);
        // number, whether it is marked as the last, length
        let cases: [(&[(u8, bool, usize)], bool); 13] = [
            (&[(0, true, 0)], true),
            (&[(0, true, FULL)], true),
            (&[(0, false, FULL), (1, true, 1)], true),
            (&[(0, false, FULL), (1, true, FULL)], true),
            (&[], false),
            (&[(0, false, 1)], false),
            (&[(0, false, FULL)], false),
            (&[(0, false, FULL), (1, true, 0)], false),
            (&[(0, false, 1), (1, true, 1)], false),
            (&[(0, true, FULL), (1, true, 1)], false),
            (&[(0, false, FULL), (2, true, 1)], false),
            (&[(0, false, FULL), (0, false, FULL), (1, true, 1)], false),
            (&[(1, false, FULL), (0, false, FULL), (2, true, 1)], false),
        ];
        for (chunks, is_valid) in cases {
            let mut file = header.clone();
            for &(number, is_last, len) in chunks {
                let nonce = Nonce::assume_unique_for_key([0, 0, 0, 0, 0, 0, 0, 0, 0, 0, number, is_last.into()]);
                let mut chunk = vec![number; len];
                key.seal_in_place_append_tag(nonce, Aad::empty(), &mut chunk).unwrap();
                file.extend(chunk);
            }
            let mut plain = Vec::new();
            let ours = Payload::open(&file[..], &keys).unwrap().read_to_end(&mut plain).ok().map(|_| plain);
            assert_eq!(ours.is_some(), is_valid, "{chunks:?}");
            assert!(ours == age::decrypt(&identity, &file).ok(), "{chunks:?}");
        }
    }
}
