//! A file's own format shows whether its end is missing.

use eyrie_milvus_formats::file_ends::{END_LEN, FileEnd};

const DELETES: &str = "files/delta_log/1/2/3/4";
const STATISTICS: &str = "files/stats_log/1/2/3/100/4";

fn examine(path: &str, file: &[u8]) -> FileEnd {
    let end_len = file.len().min(END_LEN);
    FileEnd::examine(path, file.len() as u64, &file[..end_len], &file[file.len() - end_len..])
}

fn encode_event(payload: &[u8]) -> Vec<u8> {
    let length = u32::try_from(17 + payload.len()).unwrap().to_le_bytes();
    [&[0; 9][..], &length, &[0; 4], payload].concat()
}

#[test]
fn every_proper_beginning_of_a_log_is_cut_off() {
    let parquet = [&b"PAR1"[..], &[7; 9000], b"PAR1"].concat();
    let binlog = [vec![0xbc, 0xfa, 0xff, 0], encode_event(&[1; 80]), encode_event(&parquet)].concat();
    let statistics = br#"[{"fieldID":100,"bf":{"m":9}}]"#.to_vec();

    for (path, file) in
        [(DELETES, parquet), (DELETES, binlog), (STATISTICS, statistics), (STATISTICS, br#"{"bf":{"m":9}}"#.to_vec())]
    {
        assert_eq!(examine(path, &vec![0; file.len()]), FileEnd::Cut);
        assert_ne!(examine(path, &file), FileEnd::Cut);
        for len in 0..file.len() {
            assert_eq!(examine(path, &file[..len]), FileEnd::Cut, "{len} of {} bytes", file.len());
        }
    }
}

#[test]
fn a_log_whose_end_is_zeros_is_cut_off_wherever_the_zeros_begin() {
    let parquet = [&b"PAR1"[..], &[7; 9000], b"PAR1"].concat();
    let binlog = [vec![0xbc, 0xfa, 0xff, 0], encode_event(&[1; 80]), encode_event(&parquet)].concat();
    for file in [parquet, binlog] {
        for kept in 4..file.len() - 8 {
            let zeroed = [&file[..kept], &vec![0; file.len() - kept]].concat();
            assert_eq!(examine(DELETES, &zeroed), FileEnd::Cut, "{kept} of {} bytes", file.len());
        }
    }
}

#[test]
fn an_index_file_that_is_empty_or_zeros_is_cut_off() {
    for path in ["files/index_files/9/1/2/3/HNSW", "files/index_v1/1/2/3/9/1/HNSW"] {
        assert_eq!([examine(path, b""), examine(path, &[0; 9000])], [FileEnd::Cut; 2], "{path}");
        assert_eq!(examine(path, b"an index of a later release"), FileEnd::Unknown);
    }
}

#[test]
fn an_unknown_format_and_an_empty_lock_file_show_no_damage() {
    assert_eq!(examine(DELETES, b"VTXF of a later release"), FileEnd::Unknown);
    assert_eq!(examine("files/text_log/1/0/1/2/3/100/.lock", b""), FileEnd::Unknown);
}
