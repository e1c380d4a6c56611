//! The part of HPACK (RFC 7541) that finds `:authority` in a header block. The HTTP/2 library's decoder is private.

use http::uri::Authority;

/// The header's name, and its index in the static table.
const AUTHORITY: &[u8] = b":authority";
const AUTHORITY_INDEX: usize = 1;
/// Larger integers would be lengths that the library rejects.
const INTEGER_SHIFT_MAX: u32 = 21;
const HUFFMAN: u8 = 0x80;

/// The symbols whose Huffman codes have 1, 2, ... bits: all printable ones but the backslash. The code is canonical, so
/// their order determines it.
const SYMBOLS_BY_BITS: [&[u8]; 15] = [
    b"",
    b"",
    b"",
    b"",
    b"012aceiost",
    b" %-./3456789=A_bdfghlmnpru",
    b":BCDEFGHIJKLMNOPQRSTUVWYjkqvwxyz",
    b"&*,;XZ",
    b"",
    b"!\"()?",
    b"'+|",
    b"#>",
    b"\0$@[]~",
    b"^}",
    b"<`{",
];

/// The block with a valid `:authority` of the same length. `None` if it has no invalid one, or is malformed.
pub(super) fn replace_invalid_authority(block: &[u8]) -> Option<Vec<u8>> {
    let mut rest = block;
    loop {
        let name_index = match *rest.first()? {
            // An indexed field, or a new size of the table.
            first @ (0x80.. | 0x20..0x40) => {
                read_integer(&mut rest, if first >= 0x80 { 0x7f } else { 0x1f })?;
                continue;
            }
            0x40.. => read_integer(&mut rest, 0x3f)?,
            _ => read_integer(&mut rest, 0x0f)?,
        };
        let is_authority = match name_index {
            0 => read_string(&mut rest)?.decode().is_some_and(|name| name == AUTHORITY),
            index => index == AUTHORITY_INDEX,
        };

        let before = &block[..block.len() - rest.len()];
        let value = read_string(&mut rest)?;
        if !is_authority {
            continue;
        }

        let value = value.decode()?;
        if value.is_empty() || Authority::try_from(&value[..]).is_ok() {
            return None;
        }
        let mut replaced = before.to_vec();
        write_length(value.len(), &mut replaced);
        replaced
            .extend(value.iter().map(|&byte| if byte.is_ascii_alphanumeric() || byte == b'.' { byte } else { b'-' }));
        replaced.extend_from_slice(rest);
        return Some(replaced);
    }
}

struct EncodedString<'a> {
    bytes: &'a [u8],
    is_huffman: bool,
}

impl EncodedString<'_> {
    /// `None` if a symbol is not in [`SYMBOLS_BY_BITS`], or the padding is wrong.
    fn decode(&self) -> Option<Vec<u8>> {
        if !self.is_huffman {
            return Some(self.bytes.to_vec());
        }

        let mut decoded = Vec::new();
        // The bits of the current symbol, their number, and the first code of that length.
        let mut code = 0;
        let mut bits = 0;
        let mut first_code = 0;
        for bit in self.bytes.iter().flat_map(|byte| (0..8).rev().map(move |at| usize::from(byte >> at & 1))) {
            let symbols = SYMBOLS_BY_BITS.get(bits)?;
            code = code << 1 | bit;
            if let Some(symbol) = symbols.get(code - first_code) {
                decoded.push(*symbol);
                (code, bits, first_code) = (0, 0, 0);
            } else {
                bits += 1;
                first_code = (first_code + symbols.len()) << 1;
            }
        }
        (bits < 8 && code == (1 << bits) - 1).then_some(decoded)
    }
}

fn read_string<'a>(rest: &mut &'a [u8]) -> Option<EncodedString<'a>> {
    let is_huffman = rest.first()? & HUFFMAN != 0;
    let length = read_integer(rest, !HUFFMAN)?;
    Some(EncodedString { bytes: rest.split_off(..length)?, is_huffman })
}

/// Reads an integer that begins in the bits `mask` of the first byte.
fn read_integer(rest: &mut &[u8], mask: u8) -> Option<usize> {
    let first = rest.split_off_first()? & mask;
    let mut integer = usize::from(first);
    if first < mask {
        return Some(integer);
    }
    for shift in (0..=INTEGER_SHIFT_MAX).step_by(7) {
        let byte = rest.split_off_first()?;
        integer += usize::from(byte & 0x7f) << shift;
        if byte & 0x80 == 0 {
            return Some(integer);
        }
    }
    None
}

/// Writes the length of a string without Huffman coding.
fn write_length(length: usize, output: &mut Vec<u8>) {
    let Some(mut rest) = length.checked_sub(0x7f) else { return output.push(length as u8) };
    output.push(0x7f);
    while rest >= 0x80 {
        output.push(rest as u8 | 0x80);
        rest >>= 7;
    }
    output.push(rest as u8);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn huffman_codes_of_all_lengths_are_decoded() {
        // Encoded by Go's HPACK package.
        let bytes = b"\x53\xf8\xfe\x7f\xeb\xff\x2a\xfc\x7f\xaf\xeb\xfb\xf9\xff\x7f\x4b\x2e\xc0\x02\x26\x5a\x6d\xc7\
            \x5e\x7e\xe7\xdf\xff\xc8\x3f\xef\xfc\xff\xd4\x37\x6f\x5f\xc1\x87\x16\x3c\x99\x73\x67\xd1\xa7\
            \x56\xbd\x9b\x77\x6f\xe1\xc7\x97\xe7\x3f\xdf\xfd\xff\xf3\xff\xc8\xbf\xfe\x8e\x32\x48\x59\x66\
            \x9c\xdd\x3a\xd1\x4d\x47\xaf\xb5\x88\x4d\xbd\xfc\x79\xf5\xef\xff\xf7\xfc\xff\xf7\xff\xbf";
        let printable: Vec<u8> = (b' '..=b'~').filter(|byte| *byte != b'\\').collect();
        assert_eq!(EncodedString { bytes, is_huffman: true }.decode(), Some(printable));
    }

    #[test]
    fn a_huffman_coded_url_is_replaced() {
        let sent = b"\x83\x41\x8f\x9d\x29\xae\xe3\x0c\x50\x72\x0e\x89\xce\x84\xdc\x13\x2e\xbf\x86";
        assert_eq!(replace_invalid_authority(sent).unwrap(), b"\x83\x41\x15http---localhost-2379\x86");
    }
}
