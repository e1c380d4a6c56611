//! Certificates, keys and revocation lists in PEM, including files changed by editors, mail programs and `cat`.

use std::path::Path;

use crate::error::{Flaw, ReadError};
use crate::{PEM_BYTES_MAX, decode, flaws, read};

const DASHES: &str = "-----";

/// Reads a PEM file; see [`pem`]. A DER file is returned unchanged.
///
/// # Errors
/// The file cannot be read, is larger than [`PEM_BYTES_MAX`], is empty or a web page, or has corrupt markers.
pub fn read_pem(path: &Path) -> Result<Vec<u8>, ReadError> {
    Ok(pem(read::bytes(path, PEM_BYTES_MAX)?)?)
}

/// Normalizes PEM for strict parsers: each marker is on its own line, without text around the blocks or a byte-order
/// mark. Restores missing line ends between blocks, which would hide the next certificate of a bundle. Bytes without
/// markers are returned unchanged.
///
/// # Errors
/// The bytes are empty, a web page, or have markers changed by a word processor.
pub fn pem(bytes: Vec<u8>) -> Result<Vec<u8>, Flaw> {
    // Text around the blocks may have any encoding; it is discarded.
    let text = decode::text(&bytes).unwrap_or_else(|_| String::from_utf8_lossy(&bytes).replace('\r', "\n"));
    if !text.contains("-----BEGIN ") {
        flaws::page(&text)?;
        let changed = |line: &str| line.contains("BEGIN ") && line.trim_start().starts_with(['–', '—', '‐', '−', '―']);
        return match text.lines().position(changed) {
            Some(line) => {
                let cause = "a word processor or chat changed the dashes before BEGIN";
                Err(Flaw::new(line + 1, cause, "copy the original file"))
            }
            None => Ok(bytes),
        };
    }
    Ok(blocks(&text).into_bytes())
}

fn blocks(text: &str) -> String {
    // JSON and environment variables contain line ends as `\n`; base64 has no backslash.
    let text = text.replace("\\r", "").replace("\\n", "\n");
    let text = text.replace("-----BEGIN ", "\n-----BEGIN ").replace("-----END ", "\n-----END ");
    let mut lines = String::with_capacity(text.len());
    let mut inside = false;
    for line in text.lines() {
        let line = line.trim_matches(|c: char| c.is_whitespace() || flaws::strange(' ', c, ' ').is_some());
        let label = ["-----BEGIN ", "-----END "].iter().find_map(|marker| line.strip_prefix(marker));
        let (marker, rest) = match label.and_then(|label| label.find(DASHES).map(|at| line.len() - label.len() + at)) {
            Some(end) => {
                inside = line.starts_with("-----BEGIN ");
                line.split_at(end + DASHES.len())
            }
            None => ("", line),
        };
        if !marker.is_empty() {
            lines.push_str(marker);
            lines.push('\n');
        }
        // Old encrypted keys have headers such as `Proc-Type: 4,ENCRYPTED`.
        if inside && !rest.contains(':') {
            lines.extend(rest.chars().filter(char::is_ascii_graphic));
        } else {
            lines.push_str(rest);
        }
        if !rest.is_empty() {
            lines.push('\n');
        }
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLEAN: &str = "-----BEGIN CERTIFICATE-----\nMIIBAAECAwQF\nBgcICQ==\n-----END CERTIFICATE-----\n";

    #[test]
    fn blocks_are_found_however_they_were_saved() {
        let two = format!("{CLEAN}{CLEAN}");
        let saved = [
            two.clone(),
            format!("\u{feff}{CLEAN}\u{feff}{CLEAN}"),
            format!("{}{CLEAN}", CLEAN.trim_end()),
            two.replace('\n', "\r\n"),
            two.replace('\n', "\r"),
            two.replace('\n', "\n    "),
            two.replace('\n', " \n\n"),
            two.replace('\n', "\\n"),
            two.replace('\n', " "),
            two.replace("\nM", "\n\u{a0}M"),
        ];
        for text in saved {
            let found = String::from_utf8(pem(text.clone().into_bytes()).unwrap()).unwrap();
            let found: String = found.split_inclusive('\n').filter(|line| !line.trim().is_empty()).collect();
            assert_eq!(found.replace("MIIBAAECAwQFBgcICQ==", "MIIBAAECAwQF\nBgcICQ=="), two, "{text:?}");
        }
        let wide: Vec<u8> = CLEAN.encode_utf16().flat_map(u16::to_le_bytes).collect();
        assert_eq!(pem([&[0xff, 0xfe][..], &wide].concat()).unwrap(), CLEAN.as_bytes());
        let latin = [&b"subject=M\xfcller\n"[..], CLEAN.as_bytes()].concat();
        assert!(String::from_utf8(pem(latin).unwrap()).unwrap().ends_with(CLEAN));
        let old = "-----BEGIN RSA PRIVATE KEY-----\nProc-Type: 4,ENCRYPTED\n\nAAAA\n-----END RSA PRIVATE KEY-----\n";
        assert!(String::from_utf8(pem(old.into()).unwrap()).unwrap().contains("Proc-Type: 4,ENCRYPTED\n"));
    }

    #[test]
    fn other_files_are_named_or_left_as_they_are() {
        let der = vec![0x30, 0x82, 0, 3, 1, 2, 0xff];
        assert_eq!(pem(der.clone()).unwrap(), der);
        let why = |text: &str| pem(text.into()).unwrap_err().to_string();
        assert!(why("").contains("empty"));
        assert!(why("<html>no").contains("web page"));
        assert!(why("\n—–BEGIN CERTIFICATE—–\n").contains("line 2: a word processor"));
    }
}
