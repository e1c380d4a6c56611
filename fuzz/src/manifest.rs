//! The list of the objects of a segment, as it comes out of somebody's bucket.

use eyrie_milvus_formats::{ObjectRoot, References, Roots};

use super::Target;

pub(super) const TARGET: Target =
    Target { name: "manifest", what: "the manifest of a segment of Milvus 3.0", corpus, fix_checksums: None, run };

/// A segment whose manifest is the first one of its folder.
const KEY: &[u8] = b"m/meta/datacoord-meta/s/1/2/3";
const MANIFEST: &str = r#"{"ver":1,"base_path":"files/insert_log/1/2/3"}"#;

fn run(input: &[u8]) -> bool {
    // rows 9, state Flushed, storage version 3, manifest path (32)
    let head = [0x28, 9, 0x30, 4, 0xa8, 1, 3, 0x82, 2, MANIFEST.len() as u8];
    let value = [&head, MANIFEST.as_bytes()].concat();
    let mut references = References::of(Roots::new("m"), ObjectRoot::bucket("files"), [(KEY, value.as_slice())]);
    let document = references.unread().next().expect("a manifest is named").name;
    references.read_document(&document, input);
    assert!(!references.has_unread(), "what was read is not asked for again");
    for object in references.iter() {
        assert!(!object.path.split('/').any(|part| part == ".."), "a way out of the bucket: {}", object.path);
    }
    let accepted = references.unparsed_keys().next().is_none();
    references.delete(KEY);
    assert!(references.is_empty() && references.unparsed_keys().next().is_none(), "what was named is forgotten");
    accepted
}

/// The first format, without a container: nothing in it, and a file of rows, deletes and a long text. The last one is
/// of Milvus 3.0.0.
fn corpus() -> Vec<Vec<u8>> {
    const MAGIC_AND_FORMAT: [u8; 6] = [0xac, 0xb1, 0xca, 0xd4, 0x09, 10];
    let rows = b"\x02\x02\x06100\x00\x02\x12a.parquet\x00\x14\x00\x00\x0eparquet\x00";
    let deletes = b"\x02\x0441\x00\x02\x00";
    let texts = b"\x02\x1c102/_data/a.vx\xcc\x01\x02\x02\x12\x00";
    let full = [&MAGIC_AND_FORMAT[..], rows, deletes, b"\x00\x00", texts].concat();
    let recorded = include_bytes!("../../crates/milvus/formats/tests/version_3/sorted/200/_metadata/manifest-3.avro");
    vec![[&MAGIC_AND_FORMAT[..], &[0; 5]].concat(), full, recorded.to_vec()]
}
