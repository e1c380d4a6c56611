//! Text encodings and line ends.

use crate::error::Flaw;

const SAVE_AS_UTF8: &str = "save the file as UTF-8";

/// Decodes text, removes the byte-order mark and converts line ends to `\n`.
pub(crate) fn text(bytes: &[u8]) -> Result<String, Flaw> {
    Ok(with_unix_line_ends(decoded(bytes)?))
}

fn decoded(bytes: &[u8]) -> Result<String, Flaw> {
    if bytes.starts_with(&[0xff, 0xfe, 0, 0]) || bytes.starts_with(&[0, 0, 0xfe, 0xff]) {
        return Err(Flaw::new(None, "the file is in UTF-32", SAVE_AS_UTF8));
    }
    if let Some(rest) = bytes.strip_prefix(&[0xff, 0xfe]) {
        return utf16(rest, u16::from_le_bytes);
    }
    if let Some(rest) = bytes.strip_prefix(&[0xfe, 0xff]) {
        return utf16(rest, u16::from_be_bytes);
    }
    if bytes.contains(&0) {
        return Err(binary(bytes));
    }
    match std::str::from_utf8(bytes) {
        // Concatenated files can start with two byte-order marks.
        Ok(text) => Ok(text.trim_start_matches('\u{feff}').to_owned()),
        Err(error) => Err(not_utf8(bytes, error.valid_up_to())),
    }
}

fn utf16(bytes: &[u8], order: fn([u8; 2]) -> u16) -> Result<String, Flaw> {
    let (pairs, rest) = bytes.as_chunks::<2>();
    if !rest.is_empty() {
        return Err(Flaw::new(
            None,
            "the file is in UTF-16 and ends in the middle of a character",
            "copy or save it again",
        ));
    }
    let mut text = String::with_capacity(pairs.len());
    for unit in char::decode_utf16(pairs.iter().map(|pair| order(*pair))) {
        match unit {
            Ok('\0') => return Err(binary(bytes)),
            Ok(letter) => text.push(letter),
            Err(_) => {
                let line = line_at(&text);
                return Err(Flaw::new(
                    line,
                    "the file is in UTF-16 and has an invalid character in this line",
                    SAVE_AS_UTF8,
                ));
            }
        }
    }
    Ok(text.trim_start_matches('\u{feff}').to_owned())
}

fn binary(bytes: &[u8]) -> Flaw {
    if bytes.iter().all(|byte| *byte == 0) {
        let cause = "the file contains only zero bytes, probably because of a power failure";
        return Flaw::new(None, cause, "restore the file from a copy");
    }
    Flaw::new(None, "the file is not text in UTF-8", "check the path, or save the file as UTF-8")
}

fn not_utf8(bytes: &[u8], at: usize) -> Flaw {
    // gzip, zip, zstd, ELF, DER
    let magic: [&[u8]; 5] = [&[0x1f, 0x8b], b"PK\x03\x04", &[0x28, 0xb5, 0x2f, 0xfd], b"\x7fELF", &[0x30, 0x82]];
    let controls = bytes.iter().filter(|byte| **byte < 0x20 && !byte.is_ascii_whitespace() && **byte != 0x1b).count();
    if magic.iter().any(|magic| bytes.starts_with(magic)) || controls > bytes.len() / 50 {
        return binary(bytes);
    }
    let line = line_at(&String::from_utf8_lossy(&bytes[..at]));
    let cause = "this line is not in UTF-8, but probably in Windows-1252 or Latin-1";
    Flaw::new(line, cause, SAVE_AS_UTF8)
}

/// The number of the line after this text.
fn line_at(before: &str) -> usize {
    with_unix_line_ends(before.to_owned()).matches('\n').count() + 1
}

fn with_unix_line_ends(text: String) -> String {
    if text.contains('\r') { text.replace("\r\n", "\n").replace('\r', "\n") } else { text }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "name: eyrie\nwhat: \"Überwachung\"\n";

    fn utf16_bytes(text: &str, order: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(order).collect()
    }

    #[test]
    fn encodings_with_a_certain_meaning_are_read() {
        let little = utf16_bytes(TEXT, u16::to_le_bytes);
        let big = utf16_bytes(TEXT, u16::to_be_bytes);
        let windows = TEXT.replace('\n', "\r\n");
        let saved: [Vec<u8>; 7] = [
            TEXT.into(),
            [b"\xef\xbb\xbf", TEXT.as_bytes()].concat(),
            [b"\xef\xbb\xbf\xef\xbb\xbf", TEXT.as_bytes()].concat(),
            [&[0xff, 0xfe][..], &little].concat(),
            [&[0xfe, 0xff][..], &big].concat(),
            windows.clone().into(),
            [&[0xff, 0xfe][..], &utf16_bytes(&windows, u16::to_le_bytes)].concat(),
        ];
        for (number, bytes) in saved.iter().enumerate() {
            assert_eq!(text(bytes).as_deref(), Ok(TEXT), "{number}");
        }
        assert_eq!(text(b"a\rb\r").as_deref(), Ok("a\nb\n"));
        assert_eq!(text(b"a\r\n\r\nb\rc\n").as_deref(), Ok("a\n\nb\nc\n"));
    }

    #[test]
    fn other_encodings_are_named_with_their_line() {
        let why = |bytes: &[u8]| text(bytes).unwrap_err().to_string();
        let latin = why(b"a: b\r\nc: M\xfcller\r\n");
        assert!(latin.starts_with("line 2: ") && latin.contains("Windows-1252") && latin.contains("UTF-8"), "{latin}");
        assert!(!latin.contains("ller"), "{latin}");
        assert!(why(&[0xff, 0xfe, 0, 0, 97, 0, 0, 0]).contains("UTF-32"));
        assert!(why(&[0; 40]).contains("power failure"));
        assert!(why(b"\x1f\x8b\x08\x00abc\xff").contains("not text"));
        assert!(why(b"name: a\0b").contains("not text"));
        assert!(why(&utf16_bytes(TEXT, u16::to_le_bytes)).contains(SAVE_AS_UTF8));
        assert!(why(&[0xff, 0xfe, 97, 0, 98]).contains("ends in the middle of a character"));
        let broken = [&[0xff, 0xfe][..], &utf16_bytes("a\nb", u16::to_le_bytes), &[0, 0xd8, 97, 0]].concat();
        assert!(why(&broken).starts_with("line 2: "));
    }
}
