//! Reads text files.

use std::fs::File;
use std::io::Read;
use std::path::Path;

use crate::error::{Flaw, ReadError};
use crate::{SECRET_BYTES_MAX, TEXT_BYTES_MAX, flaws};

/// Reads a file in UTF-8, or in UTF-16 with a byte-order mark, and converts line ends to `\n`.
///
/// # Errors
/// The file cannot be read, is empty, is not text, is a web page, or is larger than [`TEXT_BYTES_MAX`].
pub fn read(path: &Path) -> Result<String, ReadError> {
    read_within(path, TEXT_BYTES_MAX)
}

/// As [`read`], with another size limit.
///
/// # Errors
/// As [`read`].
pub fn read_within(path: &Path, bytes_max: u64) -> Result<String, ReadError> {
    Ok(decode(&bytes(path, bytes_max)?)?)
}

/// Reads a file in which the caller searches for a word with a checksum. Bytes that are not text are replaced.
///
/// # Errors
/// The file cannot be read, or is larger than [`SECRET_BYTES_MAX`].
pub fn read_lossy(path: &Path) -> Result<String, ReadError> {
    let bytes = bytes(path, SECRET_BYTES_MAX)?;
    Ok(crate::decode::text(&bytes).unwrap_or_else(|_| String::from_utf8_lossy(&bytes).into_owned()))
}

/// Decodes the content of a file as [`read`] does.
///
/// # Errors
/// It is empty, not text, or a web page.
pub fn decode(bytes: &[u8]) -> Result<String, Flaw> {
    let text = crate::decode::text(bytes)?;
    flaws::page(&text)?;
    Ok(text)
}

/// Reads a file, or a pipe such as `/dev/stdin`.
pub(crate) fn bytes(path: &Path, bytes_max: u64) -> Result<Vec<u8>, ReadError> {
    let mut bytes = Vec::new();
    File::open(path)?.take(bytes_max + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > bytes_max {
        let cause = format!("the file is larger than {} KiB, too large for this purpose", bytes_max >> 10);
        return Err(Flaw::new(None, cause, "check the path").into());
    }
    Ok(bytes)
}
