//! Iterates over a bucket in key order, holding one page per level in memory.

use bytes::Bytes;

use super::page::{BucketRoot, TreePage};
use super::reader::{Database, PageSource, Pages, bad_page};
use crate::Error;

/// Maximum number of levels below a root. Opening a file rejects deeper trees.
const LEVELS_MAX: usize = 65;

/// A key and its value, borrowed from their page.
pub(crate) type Pair<'a> = (&'a [u8], &'a [u8]);

/// An iterator over the pairs of a bucket. See [`Database::bucket`].
#[derive(Debug)]
pub struct Cursor<'a, S> {
    pages: Pages<'a, S>,
    /// Pages from the root down, each with the index of the next element to visit.
    path: Vec<(TreePage, usize)>,
}

impl<'a, S: PageSource> Cursor<'a, S> {
    pub(crate) fn new(database: &'a Database<S>, root: BucketRoot) -> Result<Self, Error> {
        let mut pages = Pages::new(database);
        let page = match root {
            BucketRoot::Page(id) => pages.tree(id)?,
            BucketRoot::Inline(bytes) => database.inline_page(bytes)?,
        };
        Ok(Self { pages, path: vec![(page, 0)] })
    }

    /// The next key and value. Nested buckets are skipped.
    ///
    /// # Errors
    /// If the file changed or cannot be read.
    pub fn next_pair(&mut self) -> Result<Option<(Bytes, Bytes)>, Error> {
        while let Some((key, value, is_bucket)) = self.next_element()? {
            if !is_bucket {
                return Ok(Some((key, value)));
            }
        }
        Ok(None)
    }

    /// Same as [`Cursor::next_pair`], but without keeping the page in memory.
    ///
    /// # Errors
    /// Same as [`Cursor::next_pair`].
    pub(crate) fn next_pair_ref(&mut self) -> Result<Option<Pair<'_>>, Error> {
        loop {
            match self.advance()? {
                None => return Ok(None),
                Some((page, index)) if page.is_bucket(index) => {}
                Some(_) => break,
            }
        }
        Ok(self.path.last().map(|(page, next)| page.pair_ref(next - 1)))
    }

    pub(crate) fn next_element(&mut self) -> Result<Option<(Bytes, Bytes, bool)>, Error> {
        Ok(self.advance()?.map(|(page, index)| {
            let (key, value) = page.pair(index);
            (key, value, page.is_bucket(index))
        }))
    }

    pub(crate) fn find_bucket(&mut self, name: &[u8]) -> Result<Option<BucketRoot>, Error> {
        while let Some((page, index)) = self.advance()? {
            if page.key(index) == name && page.is_bucket(index) {
                return Ok(Some(page.bucket(index)));
            }
        }
        Ok(None)
    }

    /// Advances to the next leaf element.
    fn advance(&mut self) -> Result<Option<(&TreePage, usize)>, Error> {
        loop {
            let levels = self.path.len();
            let Some((page, next)) = self.path.last_mut() else { return Ok(None) };
            if *next == page.count() {
                self.path.pop();
                continue;
            }
            let index = *next;
            *next += 1;
            if page.is_leaf() {
                break;
            }
            let child = page.child(index);
            if levels >= LEVELS_MAX {
                return Err(bad_page(child, "tree too deep"));
            }
            let child = self.pages.tree(child)?;
            self.path.push((child, 0));
        }
        Ok(self.path.last().map(|(page, next)| (page, next - 1)))
    }
}
