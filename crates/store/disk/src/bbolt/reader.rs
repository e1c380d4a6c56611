//! Opens a bbolt file and validates its complete structure before any record is returned.
//!
//! ```text
//! meta 0 | meta 1 | pages …      the valid meta page with the higher transaction id references the root page
//! root leaf: bucket name -> header (root page id, sequence) [+ inline page]
//! ```
//! Validation reads every reachable page once and rejects pages that are referenced twice, so cycles are impossible.
//! Any input yields either a database or an [`Error`], without a panic or an allocation larger than the file.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

use bytes::Bytes;

use super::cursor::Cursor;
use super::format::{
    FIRST_DATA_PAGE, FLAG_FREELIST, FLAG_META, META_LEN, Meta, NO_FREELIST, PAGE_HEADER_LEN, PageHeader, u64_at,
};
use super::page::{BucketRoot, TreePage};
use crate::{Error, ErrorKind};

/// Maximum tree depth: 64 levels with 2 children each contain more pages than page ids exist.
const DEPTH_MAX: usize = 64;
const READ_AHEAD_LEN_MAX: u64 = 256 * 1024;
/// Binary logarithms of the page sizes that bbolt tries if the first meta page is corrupt.
const PAGE_SIZES: std::ops::RangeInclusive<u32> = 10..=24;

/// Random access to the bytes of a file.
pub trait PageSource {
    /// Total size in bytes.
    ///
    /// # Errors
    /// The underlying I/O error.
    fn size(&self) -> io::Result<u64>;
    /// Fills `buffer` with the bytes at `offset`.
    ///
    /// # Errors
    /// An I/O error, also if the range exceeds the size.
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()>;
}

impl PageSource for File {
    fn size(&self) -> io::Result<u64> {
        Ok(self.metadata()?.len())
    }
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        self.read_exact_at(buffer, offset)
    }
}

impl PageSource for &[u8] {
    fn size(&self) -> io::Result<u64> {
        Ok(self.len() as u64)
    }
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        let from = usize::try_from(offset).map_err(|_| io::ErrorKind::UnexpectedEof)?;
        let bytes =
            from.checked_add(buffer.len()).and_then(|to| self.get(from..to)).ok_or(io::ErrorKind::UnexpectedEof)?;
        buffer.copy_from_slice(bytes);
        Ok(())
    }
}

/// A bbolt file with a valid structure.
#[derive(Debug)]
pub struct Database<S> {
    source: S,
    meta: Meta,
}

impl<S: PageSource> Database<S> {
    /// Opens the first `size` bytes of `source` (all of it if `None`) and validates them.
    ///
    /// # Errors
    /// If the bytes aren't a valid database.
    pub fn open(source: S, size: Option<u64>) -> Result<Self, Error> {
        let size = size.unwrap_or(source.size()?).min(source.size()?);
        let meta = newest_meta(&source, size)?;
        let room = size / u64::from(meta.page_size);
        if meta.high_water > room {
            return Err(Error::new(
                ErrorKind::InvalidDatabase,
                format!(
                    "file size too small: {} pages of {} bytes are expected, the file has {size} bytes",
                    meta.high_water, meta.page_size
                ),
            ));
        }
        let database = Self { source, meta };
        Check { pages: Pages::new(&database), used: PageSet::new(meta.high_water) }.run()?;
        Ok(database)
    }

    /// The database size that bbolt reports: all pages below the high-water mark, in bytes.
    pub fn size(&self) -> u64 {
        self.meta.high_water * u64::from(self.meta.page_size)
    }

    pub(super) fn source(&self) -> &S {
        &self.source
    }

    pub(super) fn meta(&self) -> &Meta {
        &self.meta
    }

    /// Names of the top-level buckets, in order.
    ///
    /// # Errors
    /// If the file changed or cannot be read.
    pub fn buckets(&self) -> Result<Vec<Bytes>, Error> {
        let mut names = Vec::new();
        let mut cursor = Cursor::new(self, BucketRoot::Page(self.meta.root))?;
        while let Some((name, _, is_bucket)) = cursor.next_element()? {
            if is_bucket {
                names.push(name);
            }
        }
        Ok(names)
    }

    /// Iterates over a top-level bucket; `None` if there is no such bucket.
    ///
    /// # Errors
    /// If the file changed or cannot be read.
    pub fn bucket(&self, name: &[u8]) -> Result<Option<Cursor<'_, S>>, Error> {
        let mut root = Cursor::new(self, BucketRoot::Page(self.meta.root))?;
        match root.find_bucket(name)? {
            Some(bucket) => Ok(Some(Cursor::new(self, bucket)?)),
            None => Ok(None),
        }
    }

    /// The value of a key in a top-level bucket. Linear in the size of the bucket.
    ///
    /// # Errors
    /// If the file changed or cannot be read.
    pub fn get(&self, bucket: &[u8], key: &[u8]) -> Result<Option<Bytes>, Error> {
        let Some(mut cursor) = self.bucket(bucket)? else { return Ok(None) };
        while let Some((k, v)) = cursor.next_pair()? {
            if k == key {
                return Ok(Some(v));
            }
        }
        Ok(None)
    }

    pub(crate) fn inline_page(&self, bytes: Bytes) -> Result<TreePage, Error> {
        let page = TreePage::parse(bytes).map_err(|what| bad_page(0, &what.to_string()))?;
        if page.is_leaf() { Ok(page) } else { Err(bad_page(0, "inline page is not a leaf")) }
    }
}

/// Reads pages for one iteration, with read-ahead while access is sequential.
#[derive(Debug)]
pub(crate) struct Pages<'a, S> {
    database: &'a Database<S>,
    /// Id of the first page in `bytes`.
    first: u64,
    bytes: Bytes,
    /// Size of the last read-ahead in bytes.
    ahead: u64,
}

impl<'a, S: PageSource> Pages<'a, S> {
    pub(crate) fn new(database: &'a Database<S>) -> Self {
        Self { database, first: 0, bytes: Bytes::new(), ahead: 0 }
    }

    pub(crate) fn database(&self) -> &'a Database<S> {
        self.database
    }

    /// Reads a tree page with its overflow.
    pub(crate) fn tree(&mut self, id: u64) -> Result<TreePage, Error> {
        let (_, bytes) = self.raw(id)?;
        TreePage::parse(bytes).map_err(|what| bad_page(id, &what.to_string()))
    }

    /// Reads a page of any kind with its overflow.
    pub(crate) fn raw(&mut self, id: u64) -> Result<(PageHeader, Bytes), Error> {
        let fault = |what| bad_page(id, what);
        let Meta { page_size, high_water, .. } = self.database.meta;
        let page_size = u64::from(page_size);
        if !(FIRST_DATA_PAGE..high_water).contains(&id) {
            return Err(fault("page id out of bounds"));
        }
        let header = PageHeader::decode(&self.take(id, page_size)?).ok_or(fault("page shorter than its header"))?;
        if header.id != id {
            return Err(fault("page carries another page's id"));
        }
        let pages = u64::from(header.overflow) + 1;
        if pages > high_water - id {
            return Err(fault("overflow runs over the file end"));
        }
        Ok((header, self.take(id, pages * page_size)?))
    }

    /// Reads `len` bytes starting at page `id`, which must exist.
    fn take(&mut self, id: u64, len: u64) -> io::Result<Bytes> {
        let page_size = u64::from(self.database.meta.page_size);
        if let Some(at) = id.checked_sub(self.first).map(|pages| pages * page_size)
            && at + len <= self.bytes.len() as u64
        {
            return Ok(self.bytes.slice(at as usize..(at + len) as usize));
        }
        let follows = id >= self.first && (id - self.first) * page_size <= self.bytes.len() as u64 + page_size;
        self.ahead = if follows { (self.ahead * 2).clamp(page_size, READ_AHEAD_LEN_MAX) } else { page_size };
        let rest = (self.database.meta.high_water - id) * page_size;
        let mut bytes = vec![0; self.ahead.max(len).min(rest) as usize];
        self.database.source.read_at(id * page_size, &mut bytes)?;
        (self.first, self.bytes) = (id, Bytes::from(bytes));
        Ok(self.bytes.slice(..len as usize))
    }
}

/// The valid meta page with the higher transaction id, as bbolt chooses it.
fn newest_meta<S: PageSource>(source: &S, size: u64) -> Result<Meta, Error> {
    let first = meta_at(source, size, 0, 0)?;
    let second = match &first {
        Ok(meta) => meta_at(source, size, u64::from(meta.page_size), 1)?,
        Err(_) => second_meta(source, size)?,
    };
    match (first, second) {
        (Ok(a), Ok(b)) => Ok(if b.txid > a.txid { b } else { a }),
        (Ok(meta), Err(_)) | (Err(_), Ok(meta)) => Ok(meta),
        (Err(fault), Err(_)) => Err(fault),
    }
}

/// Searches for the second meta page if the first one is invalid and the page size therefore unknown.
fn second_meta<S: PageSource>(source: &S, size: u64) -> Result<Result<Meta, Error>, Error> {
    for shift in PAGE_SIZES {
        if let Ok(meta) = meta_at(source, size, 1 << shift, 1)?
            && meta.page_size == 1 << shift
        {
            return Ok(Ok(meta));
        }
    }
    Ok(Err(invalid("invalid database")))
}

/// Reads a meta page. The outer error is an I/O error, the inner one means that the page is invalid.
pub(super) fn meta_at<S: PageSource>(
    source: &S,
    size: u64,
    offset: u64,
    id: u64,
) -> Result<Result<Meta, Error>, Error> {
    let mut bytes = [0; PAGE_HEADER_LEN + META_LEN];
    if offset + bytes.len() as u64 > size {
        return Ok(Err(invalid("invalid database")));
    }
    source.read_at(offset, &mut bytes)?;
    let header = PageHeader::decode(&bytes);
    let meta = match Meta::decode(&bytes[PAGE_HEADER_LEN..]) {
        Ok(meta) => meta,
        Err(super::format::MetaFault::Magic) => return Ok(Err(invalid("invalid database"))),
        Err(super::format::MetaFault::Version) => return Ok(Err(invalid("version mismatch"))),
        Err(super::format::MetaFault::Checksum) => return Ok(Err(invalid("checksum error"))),
    };
    let sound_size = meta.page_size.is_power_of_two() && PAGE_SIZES.contains(&meta.page_size.trailing_zeros());
    let sound_header = header.is_some_and(|h| h.id == id && h.flags & FLAG_META != 0);
    if !sound_size || !sound_header || meta.high_water > u64::MAX >> 24 {
        return Ok(Err(invalid("invalid database")));
    }
    Ok(Ok(meta))
}

/// The set of pages that are already referenced.
struct PageSet(Vec<u64>);

impl PageSet {
    fn new(pages: u64) -> Self {
        Self(vec![0; (pages / 64 + 1) as usize])
    }

    /// Returns `false` if the page was already in the set.
    fn insert(&mut self, page: u64) -> bool {
        let word = (page / 64) as usize;
        let bit = 1 << (page % 64);
        let fresh = self.0[word] & bit == 0;
        self.0[word] |= bit;
        fresh
    }
}

/// Validates everything reachable from the root.
struct Check<'a, S> {
    pages: Pages<'a, S>,
    used: PageSet,
}

/// The key range `[low, high)` of a subtree.
#[derive(Clone, Copy)]
struct Bounds<'a> {
    low: Option<&'a [u8]>,
    high: Option<&'a [u8]>,
}

const UNBOUNDED: Bounds<'static> = Bounds { low: None, high: None };

impl<S: PageSource> Check<'_, S> {
    fn run(mut self) -> Result<(), Error> {
        self.freelist()?;
        self.subtree(self.pages.database().meta.root, UNBOUNDED, 0)
    }

    /// Validates a stored freelist: its pages must exist, be listed once and be unused.
    fn freelist(&mut self) -> Result<(), Error> {
        let meta = self.pages.database().meta;
        let id = meta.freelist;
        if id == NO_FREELIST {
            return Ok(());
        }
        let fault = |what| bad_page(id, what);
        let (header, bytes) = self.pages.raw(id)?;
        if header.flags != FLAG_FREELIST {
            return Err(fault("page is not a freelist"));
        }
        self.claim(id, header.overflow)?;
        let (count, from) = match header.count {
            0xFFFF => (u64_at(&bytes, PAGE_HEADER_LEN).ok_or(fault("freelist without count"))?, PAGE_HEADER_LEN + 8),
            n => (u64::from(n), PAGE_HEADER_LEN),
        };
        if count > (bytes.len() - from) as u64 / 8 {
            return Err(fault("freelist runs over the page end"));
        }
        for n in 0..count as usize {
            let free = u64_at(&bytes, from + n * 8).unwrap_or(0);
            if !(FIRST_DATA_PAGE..meta.high_water).contains(&free) {
                return Err(fault("freelist names a page that does not exist"));
            }
            if !self.used.insert(free) {
                return Err(fault("freelist names a page twice"));
            }
        }
        Ok(())
    }

    fn subtree(&mut self, id: u64, bounds: Bounds<'_>, depth: usize) -> Result<(), Error> {
        let fault = |what| bad_page(id, what);
        if depth > DEPTH_MAX {
            return Err(fault("tree too deep"));
        }
        let (header, bytes) = self.pages.raw(id)?;
        self.claim(id, header.overflow)?;
        let page = TreePage::parse(bytes).map_err(|what| bad_page(id, &what.to_string()))?;
        within(&page, bounds).map_err(fault)?;
        if page.is_leaf() {
            return self.nested(&page, depth);
        }
        for index in 0..page.count() {
            let next = if index + 1 < page.count() { Some(page.key(index + 1)) } else { bounds.high };
            self.subtree(page.child(index), Bounds { low: Some(page.key(index)), high: next }, depth + 1)?;
        }
        Ok(())
    }

    /// Validates the buckets nested in a leaf.
    fn nested(&mut self, leaf: &TreePage, depth: usize) -> Result<(), Error> {
        for index in (0..leaf.count()).filter(|i| leaf.is_bucket(*i)) {
            match leaf.bucket(index) {
                BucketRoot::Page(root) => self.subtree(root, UNBOUNDED, depth + 1)?,
                BucketRoot::Inline(bytes) => {
                    if depth > DEPTH_MAX {
                        return Err(bad_page(0, "buckets nested too deep"));
                    }
                    let page = self.pages.database().inline_page(bytes)?;
                    self.nested(&page, depth + 1)?;
                }
            }
        }
        Ok(())
    }

    fn claim(&mut self, id: u64, overflow: u32) -> Result<(), Error> {
        for page in id..=id + u64::from(overflow) {
            if !self.used.insert(page) {
                return Err(bad_page(page, "page is used twice"));
            }
        }
        Ok(())
    }
}

fn within(page: &TreePage, bounds: Bounds<'_>) -> Result<(), &'static str> {
    if page.count() == 0 {
        return Ok(());
    }
    if bounds.low.is_some_and(|low| page.key(0) < low) {
        return Err("first key is below the key that its parent gives");
    }
    if bounds.high.is_some_and(|high| page.key(page.count() - 1) >= high) {
        return Err("last key is not below the next key of its parent");
    }
    Ok(())
}

pub(super) fn bad_page(page: u64, what: &str) -> Error {
    Error::new(ErrorKind::InvalidDatabase, format!("page {page}: {what}"))
}

/// The messages are bbolt's.
fn invalid(what: &str) -> Error {
    Error::new(ErrorKind::InvalidDatabase, what)
}
