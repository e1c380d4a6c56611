//! Decompression of binlogs.

/// Decompresses a Parquet page; supports the codecs that Milvus uses.
pub(crate) fn inflate(codec: i64, bytes: &[u8], len: usize) -> Option<Vec<u8>> {
    /// Parquet's codec number of zstd.
    const ZSTD: i64 = 6;
    if codec == ZSTD { zstd::bulk::decompress(bytes, len).ok() } else { None }
}
