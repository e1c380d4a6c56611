//! Encrypts and decrypts the payload of an age file.
//!
//! The `age` crate writes, parses and authenticates the header. The chunks after it go through the ChaCha20-Poly1305 of
//! `ring`, since the crate's own is slower than a fast network. The tests compare both.

use std::cell::Cell;
use std::collections::HashSet;
use std::io::{self, BufRead, Read};
use std::ops::Range;

use age::secrecy::ExposeSecret;
use age::{DecryptError, Decryptor, EncryptError, Encryptor, Identity};
use age_core::format::{FileKey, Stanza};
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, Nonce};
use ring::hkdf::{HKDF_SHA256, Salt};

use super::write::failed;
use super::{Identities, Recipients};
use crate::limits::SEAL_HEADER_BYTES_MAX;

/// The plain bytes of a chunk. Only the last one may be shorter.
const PLAIN_LEN: usize = 64 << 10;
const TAG_LEN: usize = 16;
/// A chunk with its tag.
const CHUNK_LEN: usize = PLAIN_LEN + TAG_LEN;
/// The random bytes between header and chunks.
const SALT_LEN: usize = 16;

/// An age file that is being written. Each chunk is encrypted in the place where it is returned.
pub(super) struct Chunks {
    key: LessSafeKey,
    /// The number of the open chunk.
    number: u64,
    /// Stored bytes, followed by the plain bytes of the open chunk.
    bytes: Vec<u8>,
    /// Where the open chunk begins.
    start: usize,
}

impl Chunks {
    /// Begins a file with a new random key.
    pub(super) fn begin(to: &Recipients) -> crate::Result<Self> {
        let recorder = RecipientsRecorder { to, file_key: Cell::new(None) };
        let encryptor = Encryptor::with_recipients(std::iter::once(&recorder as &dyn age::Recipient));
        let mut header = Vec::new();
        drop(encryptor.map_err(failed)?.wrap_output(&mut header).map_err(failed)?);

        let key = recorder.file_key.take().and_then(|file_key| payload_key(&file_key, &header));
        Ok(Self { key: key.ok_or_else(|| failed("no key was made"))?, number: 0, start: header.len(), bytes: header })
    }

    /// Appends plain bytes.
    pub(super) fn push(&mut self, mut plain: &[u8]) {
        while !plain.is_empty() {
            // only a further byte shows that a full chunk is not the last one
            if self.bytes.len() - self.start == PLAIN_LEN {
                self.encrypt(false);
            }
            let (now, later) = plain.split_at(plain.len().min(PLAIN_LEN - (self.bytes.len() - self.start)));
            self.bytes.extend_from_slice(now);
            plain = later;
        }
    }

    /// Makes room for this many plain bytes.
    pub(super) fn reserve(&mut self, len: usize) {
        self.bytes.reserve_exact(len + (len / PLAIN_LEN + 2) * TAG_LEN);
    }

    /// Removes the bytes that are ready to be stored, and continues in the empty buffer `next`.
    pub(super) fn take(&mut self, mut next: Vec<u8>) -> Vec<u8> {
        next.extend_from_slice(&self.bytes[self.start..]);
        self.bytes.truncate(std::mem::take(&mut self.start));
        std::mem::replace(&mut self.bytes, next)
    }

    /// Ends the file, and returns the rest of it.
    pub(super) fn finish(mut self) -> Vec<u8> {
        self.encrypt(true);
        self.bytes
    }

    fn encrypt(&mut self, is_last: bool) {
        let chunk = &mut self.bytes[self.start..];
        let tag = self.key.seal_in_place_separate_tag(nonce(self.number, is_last), Aad::empty(), chunk);
        self.bytes.extend_from_slice(tag.expect("a chunk is far below the cipher's limit").as_ref());
        (self.number, self.start) = (self.number + 1, self.bytes.len());
    }
}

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
        Ok(Self::new(stored, unlock(&header, keys)?))
    }

    /// Reads the chunks that follow a header.
    pub(super) fn new(stored: R, key: LessSafeKey) -> Self {
        Self { stored, key, next: Some(0), chunk: Vec::new(), unread: 0..0 }
    }

    /// The key of the chunks.
    pub(super) fn into_key(self) -> LessSafeKey {
        self.key
    }

    /// Appends whole chunks to `plain` until it has `len` bytes or the file ends. Each is decrypted where it stays.
    pub(super) fn append_chunks(&mut self, plain: &mut Vec<u8>, len: usize) -> io::Result<()> {
        plain.reserve_exact(len.saturating_sub(plain.len()) + TAG_LEN);
        while plain.len() < len
            && let Some(number) = self.next
        {
            self.append_chunk(plain, number)?;
        }
        Ok(())
    }

    fn append_chunk(&mut self, bytes: &mut Vec<u8>, number: u64) -> io::Result<()> {
        let start = bytes.len();
        // A chunk is the last one if no byte follows it.
        let is_last = loop {
            let available = self.stored.fill_buf()?;
            let wanted = start + CHUNK_LEN - bytes.len();
            let len = available.len().min(wanted);
            if len == 0 {
                break available.is_empty();
            }
            bytes.extend_from_slice(&available[..len]);
            self.stored.consume(len);
        };

        let plain = self.key.open_in_place(nonce(number, is_last), Aad::empty(), &mut bytes[start..]);
        match plain.map(|plain| plain.len()) {
            Err(_) if is_last => Err(invalid("the file is truncated, or its last chunk is not authentic")),
            Err(_) => Err(invalid(format!("chunk {number} is not authentic"))),
            Ok(0) if number > 0 => Err(invalid("the last chunk is empty")),
            Ok(len) => {
                bytes.truncate(start + len);
                self.next = (!is_last).then_some(number + 1);
                Ok(())
            }
        }
    }
}

impl<R: BufRead> Read for Payload<R> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        if let Some(number) = self.next
            && self.unread.is_empty()
        {
            let mut chunk = std::mem::take(&mut self.chunk);
            chunk.clear();
            self.append_chunk(&mut chunk, number)?;
            (self.unread, self.chunk) = (0..chunk.len(), chunk);
        }
        let len = (&self.chunk[self.unread.clone()]).read(into)?;
        self.unread.start += len;
        Ok(len)
    }
}

/// Checks that a header is authentic and that one of `keys` opens it. Returns the key of the chunks.
pub(super) fn unlock(header: &[u8], keys: &Identities) -> Result<LessSafeKey, DecryptError> {
    let recorder = FileKeyRecorder { keys, file_key: Cell::new(None) };
    Decryptor::new_buffered(header)?.decrypt(std::iter::once(&recorder as &dyn Identity))?;
    let file_key = recorder.file_key.take().ok_or(DecryptError::NoMatchingKeys)?;
    payload_key(&file_key, header).ok_or(DecryptError::InvalidHeader)
}

fn payload_key(file_key: &FileKey, header: &[u8]) -> Option<LessSafeKey> {
    let secret = Salt::new(HKDF_SHA256, header.last_chunk::<SALT_LEN>()?).extract(file_key.expose_secret());
    Some(LessSafeKey::new(secret.expand(&[b"payload"], &CHACHA20_POLY1305).ok()?.into()))
}

pub(super) fn nonce(number: u64, is_last: bool) -> Nonce {
    let mut nonce = [0; 12];
    nonce[3..11].copy_from_slice(&number.to_be_bytes());
    nonce[11] = u8::from(is_last);
    Nonce::assume_unique_for_key(nonce)
}

/// Reads everything before the first chunk: the header's lines, of which the last begins with `---`, and the salt.
pub(super) fn read_header(stored: impl BufRead) -> io::Result<Vec<u8>> {
    let mut stored = stored.take(SEAL_HEADER_BYTES_MAX);
    let mut header = Vec::new();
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
        Some(self.keys.unwrap_stanza(stanza)?.inspect(|key| self.file_key.set(Some(copy_of(key)))))
    }
}

/// Encrypts the file key for each recipient, and keeps a copy of it.
struct RecipientsRecorder<'a> {
    to: &'a Recipients,
    file_key: Cell<Option<FileKey>>,
}

impl age::Recipient for RecipientsRecorder<'_> {
    fn wrap_file_key(&self, file_key: &FileKey) -> Result<(Vec<Stanza>, HashSet<String>), EncryptError> {
        self.file_key.set(Some(copy_of(file_key)));
        let mut stanzas = Vec::new();
        for recipient in self.to.each() {
            // X25519 recipients have no labels
            stanzas.extend(recipient.wrap_file_key(file_key)?.0);
        }
        if stanzas.is_empty() { Err(EncryptError::MissingRecipients) } else { Ok((stanzas, HashSet::new())) }
    }
}

fn copy_of(key: &FileKey) -> FileKey {
    FileKey::init_with_mut(|copy| *copy = *key.expose_secret())
}

#[cfg(test)]
mod tests {
    use super::*;

    const FULL: usize = 64 << 10;

    #[test]
    fn the_age_crate_opens_every_length_however_it_was_written() {
        let identity = age::x25519::Identity::generate();
        let to = Recipients::parse([identity.to_public().to_string().as_str()]).unwrap();
        for len in [0, 1, FULL - 1, FULL, FULL + 1, 2 * FULL, 5 * FULL + 7] {
            let plain: Vec<u8> = (0..len).map(|at| (at % 251) as u8).collect();
            for step in [1_000, FULL, 3 * FULL + 1] {
                let mut chunks = Chunks::begin(&to).unwrap();
                let mut file = Vec::new();
                for piece in plain.chunks(step) {
                    chunks.push(piece);
                    file.extend(chunks.take(Vec::new()));
                }
                file.extend(chunks.finish());
                assert!(age::decrypt(&identity, &file).unwrap() == plain, "{len} in steps of {step}");
            }
        }
        assert!(Chunks::begin(&Recipients::none()).is_err());
    }

    /// A repeated nonce would give away the key stream, and our own reader would not notice.
    #[test]
    fn the_age_crate_opens_a_file_with_more_chunks_than_one_byte_counts() {
        let identity = age::x25519::Identity::generate();
        let to = Recipients::parse([identity.to_public().to_string().as_str()]).unwrap();
        let plain = vec![7; 257 * FULL + 1];
        let mut chunks = Chunks::begin(&to).unwrap();
        chunks.push(&plain);
        let mut file = chunks.take(Vec::new());
        file.extend(chunks.finish());
        assert!(age::decrypt(&identity, &file).unwrap() == plain);
    }

    /// Chunks with valid tags in any arrangement, as only the holder of a file key could write them.
    #[test]
    fn accepts_the_same_sequences_of_chunks_as_the_age_crate() {
        let identity = age::x25519::Identity::generate();
        let keys = Identities::parse(identity.to_string().expose_secret()).unwrap();
        let empty = age::encrypt(&identity.to_public(), b"").unwrap();
        let header = read_header(&empty[..]).unwrap();
        let key = Payload::open(&empty[..], &keys).unwrap().key;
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
