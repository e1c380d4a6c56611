//! Storage version 3: the files that a manifest gives a segment, and long texts in the format Vortex.

mod segment;

use std::collections::BTreeSet;

use eyrie_milvus_formats::Error;
use eyrie_milvus_formats::logical::folders::{collection_of_file, find_conversion_obstacle, name_in_folder};
use eyrie_milvus_formats::logical::stored_segments::{Removed, log_names};
use eyrie_milvus_formats::logical::{Grouping, layout};
use eyrie_milvus_formats::long_texts::LongTextFile;
use eyrie_milvus_formats::proto::SegmentInfo;

use self::segment::{DELETES, LONG_TEXTS, MANIFEST, backfilled_files, collection, files, info, vortex_files};
use self::segment::{noise, prose, read_folder};

const TEXTS: &[u8] = include_bytes!("version_3/texts.vx");
const PLAIN: &[u8] = include_bytes!("version_3/plain.vx");

fn read_texts(file: &[u8]) -> Result<Vec<String>, Error> {
    let footer = LongTextFile::read(file)?;
    let mut texts = Vec::new();
    for chunk in footer.chunks() {
        texts.extend(footer.decode_in(chunk, file)?.into_iter().map(|(_, text)| String::from_utf8(text).unwrap()));
    }
    Ok(texts)
}

/// `make.py` writes these files.
#[test]
fn long_texts_are_read_in_every_encoding() {
    let mut expected: Vec<String> = (0..40).map(prose).collect();
    assert_eq!(read_texts(PLAIN).unwrap(), expected);

    expected.extend([7; 3].map(prose));
    expected.extend((0..60).map(|row| prose(noise(row) % 3)));
    expected.extend(["", "x", "0123456789:;<=>?@ABCDEFGHIJKLMNOPQRSTUVWXYZ"].map(String::from));
    expected.extend((0..100).map(|row| format!("{row:04}{}{}", "ab".repeat(40), char::from_u32(0x100 + row).unwrap())));
    assert_eq!(read_texts(TEXTS).unwrap(), expected);
}

/// The file is from the recording of Milvus 3.0.0, in which every fourth row has a long text.
#[test]
fn the_long_texts_that_milvus_has_written_are_read() {
    let texts = read_texts(include_bytes!("version_3/of_milvus.vx")).unwrap();

    let written: Vec<String> = (0..40).step_by(4).map(|key| format!("heron {key} ").repeat(10_000)).collect();
    assert!(texts.len() > 1 && texts.iter().all(|text| written.contains(text)));
    assert_eq!(texts.iter().collect::<BTreeSet<_>>().len(), texts.len());
}

#[test]
fn different_equal_and_repeated_texts_of_milvus_are_read() {
    let files = read_folder("stories/lobs");
    let mut texts: Vec<Vec<String>> = files.values().map(|file| read_texts(file).unwrap()).collect();
    texts.sort_by_key(Vec::len);

    let different: Vec<String> = (0..40).map(prose).collect();
    let repeated: Vec<String> = (0..60).map(|row| prose(noise(row) % 3)).collect();
    assert_eq!(texts, [vec![prose(7); 3], different, repeated]);
}

#[test]
fn the_end_of_a_file_tells_which_chunks_have_some_texts() {
    let of_tail = |len: usize| LongTextFile::of_tail(&TEXTS[TEXTS.len() - len..], TEXTS.len() as u64).unwrap();
    assert!(of_tail(100).is_none());
    let footer = of_tail(2000).unwrap();

    let chunks = footer.chunks_with(&BTreeSet::from([0, 39, 43])).unwrap();

    assert_eq!(chunks.iter().map(|chunk| chunk.rows.clone()).collect::<Vec<_>>(), [0..40, 43..103]);
    assert!(footer.chunks_with(&BTreeSet::from([206])).is_err());
}

#[test]
fn no_encoding_expands_a_chunk_beyond_the_limit() {
    let footer = LongTextFile::read(TEXTS).unwrap();
    for chunk in footer.chunks() {
        let bytes = &TEXTS[chunk.bytes.start as usize..chunk.bytes.end as usize];
        let len: usize = footer.decode(chunk, bytes).unwrap().iter().map(|(_, text)| text.len()).sum();
        assert!(footer.decode_up_to(chunk, bytes, len as u64).is_err(), "{chunk:?}");
    }
}

#[test]
fn an_unknown_encoding_is_named_and_no_flipped_byte_ends_the_process() {
    let mut renamed = TEXTS.to_vec();
    let at = renamed.windows(11).position(|name| name == b"vortex.fsst").unwrap();
    renamed[at + 7..at + 11].copy_from_slice(b"zstd");
    assert!(read_texts(&renamed).unwrap_err().to_string().contains("`vortex.zstd` is not supported"));

    for position in 0..PLAIN.len() {
        let mut broken = PLAIN.to_vec();
        broken[position] ^= 0x81;
        let _ = read_texts(&broken);
    }
}

#[test]
fn a_manifest_gives_a_segment_its_column_groups_deletes_and_long_texts() {
    for (mut needed, unaligned) in [(files(), vec![]), (backfilled_files(), vec![104])] {
        let (collection, removed) = collection(&info(), &needed);

        assert_eq!(removed, Removed::default());
        let segment = collection.segments().next().unwrap();
        assert_eq!((segment.num_of_rows, segment.list_unaligned_groups()), (6, unaligned));
        assert_eq!(
            [100, 104, 105].map(|field| layout::groups_for(&collection, segment, field)),
            [vec![0], vec![104], vec![]]
        );

        needed.retain(|path, _| collection_of_file(path).is_some() && path != MANIFEST);
        let names: BTreeSet<_> = log_names(segment).into_iter().map(|(name, _)| name).collect();
        assert_eq!(names, needed.keys().map(|path| name_in_folder(path)).collect::<BTreeSet<_>>());
        assert_eq!(layout::logs(segment, Grouping::Groups).len(), needed.len());
    }
}

#[test]
fn a_missing_file_costs_the_rows_or_the_deletes_and_is_named() {
    for (path, rows, deletes) in [(MANIFEST, 6, 0), (LONG_TEXTS, 6, 0), (DELETES, 0, 1)] {
        let mut files = files();
        files.remove(path);

        let (collection, removed) = collection(&info(), &files);

        assert_eq!(removed, Removed { missing: vec![name_in_folder(path)], faults: Vec::new(), rows, deletes });
        assert_eq!(collection.rows().unsigned_abs(), 6 - rows);
    }
}

#[test]
fn rows_that_the_manifest_lacks_or_has_in_another_format_are_faults() {
    let (_, removed) = collection(&SegmentInfo { num_of_rows: 9, ..info() }, &files());
    assert_eq!(removed.faults, ["segment 200 has 9 rows, but its binlogs contain only 6"]);

    let (_, removed) = collection(&info(), &vortex_files());
    assert_eq!(removed.faults, ["segment 200 cannot be read: its rows have the format `vortex`, and not Parquet"]);
    assert_eq!(removed.rows, 6);
}

#[test]
fn a_new_segment_needs_no_manifest_and_a_local_one_is_found_below_any_root() {
    let manifest_path = r#"{"ver":0,"base_path":"files/insert_log/100/101/200"}"#.into();
    let (empty, removed) = collection(&SegmentInfo { state: 2, num_of_rows: 0, manifest_path, ..info() }, &files());
    assert_eq!((empty.segments().count(), removed), (0, Removed::default()));

    let manifest_path = r#"{"ver":3,"base_path":"/var/lib/milvus/data/insert_log/100/101/200"}"#.into();
    let (local, removed) = collection(&SegmentInfo { manifest_path, ..info() }, &files());
    assert_eq!((local.rows(), removed), (6, Removed::default()));
}

#[test]
fn only_nullable_fields_and_term_vectors_may_be_absent() {
    let (mut collection, _) = collection(&info(), &backfilled_files());
    assert_eq!(find_conversion_obstacle(&collection), None);

    collection.schema.as_mut().unwrap().functions.clear();
    assert!(find_conversion_obstacle(&collection).unwrap().ends_with("its values of the field terms"));
}
