//! Sizes of pages and of their cache.

use std::sync::LazyLock;

/// Entries per page. Each page costs about 200 bytes of memory wherever it is, and a miss decodes a whole page.
pub(crate) const PAGE_LEN: usize = 256;

/// Pages of one table that stay in memory: about 6 MB with the largest entries, and enough for two dozen places at
/// which a table grows at once.
const RESIDENT_PAGES: usize = 32;

/// Like `RESIDENT_PAGES`, but in tests, so that tables of a few entries use the file.
const RESIDENT_PAGES_IN_TESTS: usize = 2;

/// The file is allocated in blocks of this many bytes, so that a page often fits the place of another.
pub(crate) const BLOCK_LEN: u64 = 2048;

/// The quickest level of zstd that still removes the repeated names of JSON's fields.
pub(crate) const COMPRESSION_LEVEL: i32 = -1;

/// The variable by which tests set the number of entries per page.
const PAGE_LEN_VARIABLE: &str = "EYRIE_TABLE_PAGE_LEN";

/// How much of a table is in memory.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Shape {
    pub(crate) page_len: usize,
    pub(crate) resident_pages: usize,
}

impl Shape {
    /// Pages of `page_len` entries, unless a test has asked for others.
    pub(crate) fn of(page_len: usize) -> Self {
        static OF_TESTS: LazyLock<Option<usize>> =
            LazyLock::new(|| std::env::var(PAGE_LEN_VARIABLE).ok()?.parse().ok());
        match *OF_TESTS {
            Some(page_len) => Self { page_len: page_len.max(2), resident_pages: RESIDENT_PAGES_IN_TESTS },
            None => Self { page_len: page_len.max(2), resident_pages: RESIDENT_PAGES },
        }
    }
}
