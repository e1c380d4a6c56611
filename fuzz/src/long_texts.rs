//! A Vortex file with the long values of a TEXT field, as it comes out of somebody's bucket.

use eyrie_milvus_formats::long_texts::LongTextFile;

use super::Target;

pub(super) const TARGET: Target =
    Target { name: "long-texts", what: "a file with long texts of Milvus 3.0", corpus, fix_checksums: None, run };

/// A valid chunk may take more memory than the fuzzer allows, so the target has a lower limit.
const CHUNK_LEN_MAX: u64 = 4 << 20;

fn run(input: &[u8]) -> bool {
    let Ok(footer) = LongTextFile::read(input) else { return false };
    if let Ok(Some(of_tail)) = LongTextFile::of_tail(&input[input.len() / 2..], input.len() as u64) {
        assert_eq!(of_tail.chunks(), footer.chunks(), "the end of a file has the same footer");
    }

    let mut next_row = 0;
    for chunk in footer.chunks() {
        assert_eq!(chunk.rows.start, next_row, "the chunks have all rows, in their order");
        assert!(footer.estimate_len(next_row).is_ok(), "a row of a chunk is found");
        next_row = chunk.rows.end;

        let bytes = &input[chunk.bytes.start as usize..chunk.bytes.end as usize];
        let Ok(texts) = footer.decode_up_to(chunk, bytes, CHUNK_LEN_MAX) else { return false };
        assert!(texts.iter().map(|(row, _)| *row).eq(chunk.rows.clone()), "each row has one text");
    }
    assert!(footer.estimate_len(next_row).is_err(), "no row follows the last chunk");
    true
}

/// Files with every encoding of texts.
fn corpus() -> Vec<Vec<u8>> {
    vec![
        include_bytes!("../../crates/milvus/formats/tests/version_3/texts.vx").to_vec(),
        include_bytes!("../../crates/milvus/formats/tests/version_3/plain.vx").to_vec(),
    ]
}
