//! Checksums of etcd's files: CRC-32C, FNV-1a and SHA-256, in their plainest form.

/// CRC-32C of `bytes` behind those that gave `before`.
pub(super) fn crc32c(before: u32, bytes: &[u8]) -> u32 {
    !bytes.iter().fold(!before, |crc, byte| {
        (0..8).fold(crc ^ u32::from(*byte), |crc, _| crc >> 1 ^ if crc & 1 == 1 { 0x82f6_3b78 } else { 0 })
    })
}

/// FNV-1a with 64 bits.
pub(super) fn fnv1a(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3))
}

/// SHA-256.
pub(super) fn sha256(bytes: &[u8]) -> [u8; 32] {
    let primes: Vec<u32> = (2..312).filter(|n| (2..*n).all(|d| n % d != 0)).collect();
    let mut state: Vec<u32> = primes[..8].iter().map(|prime| fraction(*prime, 2)).collect();
    let constants: Vec<u32> = primes[..64].iter().map(|prime| fraction(*prime, 3)).collect();
    let mut padded = bytes.to_vec();
    padded.push(0x80);
    while padded.len() % 64 != 56 {
        padded.push(0);
    }
    padded.extend((bytes.len() as u64 * 8).to_be_bytes());
    for block in padded.chunks_exact(64) {
        let mut words: Vec<u32> =
            block.chunks_exact(4).map(|word| u32::from_be_bytes([word[0], word[1], word[2], word[3]])).collect();
        for at in 16..64 {
            let a = words[at - 15];
            let b = words[at - 2];
            let a = a.rotate_right(7) ^ a.rotate_right(18) ^ a >> 3;
            let b = b.rotate_right(17) ^ b.rotate_right(19) ^ b >> 10;
            words.push(words[at - 16].wrapping_add(a).wrapping_add(words[at - 7]).wrapping_add(b));
        }
        let mut v = state.clone();
        for (word, constant) in words.iter().zip(&constants) {
            let a = v[0];
            let e = v[4];
            let first = (e.rotate_right(6) ^ e.rotate_right(11) ^ e.rotate_right(25))
                .wrapping_add(e & v[5] ^ !e & v[6])
                .wrapping_add(v[7])
                .wrapping_add(*constant)
                .wrapping_add(*word);
            let second = (a.rotate_right(2) ^ a.rotate_right(13) ^ a.rotate_right(22))
                .wrapping_add(a & v[1] ^ a & v[2] ^ v[1] & v[2]);
            v.rotate_right(1);
            v[0] = first.wrapping_add(second);
            v[4] = v[4].wrapping_add(first);
        }
        state.iter_mut().zip(v).for_each(|(state, word)| *state = state.wrapping_add(word));
    }
    let mut out = [0; 32];
    out.chunks_exact_mut(4).zip(state).for_each(|(to, word)| to.copy_from_slice(&word.to_be_bytes()));
    out
}

/// The first 32 bits behind the point of a root of `number`: the constants of SHA-256 are made so.
fn fraction(number: u32, root: u32) -> u32 {
    // the largest x with x^root <= number * 2^(32 * root) ends in these bits
    let wanted = u128::from(number);
    let fits = |x: u128| match root {
        2 => x * x <= wanted << 64,
        // x^3 has up to 105 bits: 9 of the number's cube root and three times 32
        _ => x * x * x <= wanted << 96,
    };
    let x = (0..36).rev().fold(0, |x: u128, bit| if fits(x | 1 << bit) { x | 1 << bit } else { x });
    x as u32
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sums_are_those_of_the_standards() {
        let hex = |bytes: &[u8]| sha256(bytes).iter().map(|byte| format!("{byte:02x}")).collect::<String>();
        assert_eq!(hex(b""), "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855");
        assert_eq!(hex(b"abc"), "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad");
        assert_eq!(hex(&[b'a'; 1_000]), "41edece42d63e8d9bf515a9ba6932e1c20cbc9f5a5d134645adb5db1b9737ea3");
        assert_eq!((crc32c(0, b"123456789"), crc32c(crc32c(0, b"1234"), b"56789")), (0xe306_9283, 0xe306_9283));
        assert_eq!(fnv1a(b"a"), 0xaf63_dc4c_8601_ec8c);
    }
}
