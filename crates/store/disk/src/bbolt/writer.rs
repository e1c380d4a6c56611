//! Writes a complete bbolt file sequentially, with its size known before the first byte.
//!
//! ```text
//! meta 0 | meta 1 | bucket trees in name order: leaves, then their branches | zero pages | root leaf
//! ```
//! The meta pages come first and contain the root page's id and the number of pages, but a large bucket can't be held
//! in memory to measure it. Its [`Extent`] therefore gives an upper bound of its pages. Unneeded pages are zero, and
//! bbolt treats them as free, since they are unreachable and no freelist is stored. With leaves of 256 KiB this
//! overhead is about one percent. The root has a known size and is written to the last pages.

use std::io::{self, Write};

use bytes::Bytes;

use super::format::{
    BUCKET_HEADER_LEN, ELEMENT_BUCKET, ELEMENT_LEN, FIRST_DATA_PAGE, FLAG_BRANCH, FLAG_LEAF, FLAG_META, Meta,
    NO_FREELIST, PAGE_HEADER_LEN, PageHeader,
};
use crate::{Error, ErrorKind};

const PAGE_SIZE: u64 = 4096;
/// A tree page is complete when its elements reach this many bytes.
const PAGE_FILL: u64 = 256 * 1024;
/// Maximum number of elements per page, whose count has 16 bits.
const PAGE_ELEMENTS_MAX: u64 = 32 * 1024;
/// bbolt stores a bucket inside its parent's leaf if it takes at most a quarter of a page.
const INLINE_LEN_MAX: usize = PAGE_SIZE as usize / 4;
/// bbolt's limits for the length of keys and values, in bytes.
const KEY_LEN_MAX: usize = 32_768;
const VALUE_LEN_MAX: usize = (1 << 31) - 2;
/// Transaction id of the first meta page. Any number is valid.
const TXID: u64 = 2;

/// Upper bounds of a bucket's content.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Extent {
    /// Number of pairs.
    pub records: u64,
    /// Total size of the keys and values, in bytes.
    pub bytes: u64,
    /// Length of the longest key, in bytes.
    pub key_len_max: usize,
}

/// The content of a bucket.
#[derive(Debug, Clone)]
pub enum BucketPlan {
    /// The bucket's pairs in ascending order.
    Small(Vec<(Bytes, Bytes)>),
    /// The pairs are supplied later, by the callback of [`Image::write`].
    Streamed(Extent),
}

/// The layout of a file to be written.
#[derive(Debug, Clone)]
pub struct Image {
    buckets: Vec<(String, BucketPlan)>,
    root_pages: u64,
    high_water: u64,
}

/// Receives the pairs of a streamed bucket: key, value.
pub type Sink<'a> = dyn FnMut(&[u8], &[u8]) -> Result<(), Error> + 'a;

impl Image {
    /// Plans a file with these buckets.
    ///
    /// # Panics
    /// If the bucket names aren't in ascending order.
    pub fn plan(buckets: Vec<(String, BucketPlan)>) -> Self {
        assert!(buckets.windows(2).all(|w| w[0].0 < w[1].0), "bucket names ascend");
        let mut pages = FIRST_DATA_PAGE;
        let mut root_len = PAGE_HEADER_LEN;
        for (name, plan) in &buckets {
            root_len += ELEMENT_LEN + name.len() + BUCKET_HEADER_LEN;
            match plan {
                BucketPlan::Small(pairs) => match inline_len(pairs) {
                    Some(len) => root_len += len,
                    None => pages += tree_pages_max(extent_of(pairs)),
                },
                BucketPlan::Streamed(extent) => pages += tree_pages_max(*extent),
            }
        }
        let root_pages = (root_len as u64).div_ceil(PAGE_SIZE);
        Self { buckets, root_pages, high_water: pages + root_pages }
    }

    /// The exact number of bytes that [`Image::write`] writes.
    pub fn len(&self) -> u64 {
        self.high_water * PAGE_SIZE
    }

    /// Always `false`: there are always meta pages.
    pub fn is_empty(&self) -> bool {
        false
    }

    /// Writes the file. `feed` is called for every streamed bucket and must supply its pairs in ascending order.
    ///
    /// # Errors
    /// If `out` or `feed` fails, if keys aren't ascending, or if a bucket exceeds its [`Extent`].
    pub fn write<W, F>(&self, out: W, mut feed: F) -> Result<W, Error>
    where
        W: Write,
        F: FnMut(&str, &mut Sink<'_>) -> Result<(), Error>,
    {
        let mut pages = Pages { out, next: 0 };
        let root_page = self.high_water - self.root_pages;
        self.write_metas(&mut pages, root_page)?;
        let mut root = PageBuilder::default();
        for (name, plan) in &self.buckets {
            let header = match plan {
                BucketPlan::Small(pairs) if inline_len(pairs).is_some() => inline_bucket(pairs),
                BucketPlan::Small(pairs) => {
                    let mut tree = Tree::new(name, &mut pages);
                    for (key, value) in pairs {
                        tree.push(key, value)?;
                    }
                    bucket_header(tree.finish()?).to_vec()
                }
                BucketPlan::Streamed(extent) => {
                    let limit = pages.next + tree_pages_max(*extent);
                    let mut tree = Tree::new(name, &mut pages);
                    feed(name, &mut |key, value| tree.push(key, value))?;
                    let tree_root = tree.finish()?;
                    if pages.next > limit {
                        let what = "holds more than was announced";
                        return Err(Error::new(ErrorKind::InvalidInput, format!("bucket {name}: {what}")));
                    }
                    bucket_header(tree_root).to_vec()
                }
            };
            root.push_leaf(ELEMENT_BUCKET, name.as_bytes(), &header);
        }
        pages.skip_to(root_page)?;
        pages.write(FLAG_LEAF, &mut root)?;
        assert_eq!(pages.next, self.high_water, "the root's size was planned");
        Ok(pages.out)
    }

    fn write_metas<W: Write>(&self, pages: &mut Pages<W>, root: u64) -> io::Result<()> {
        for id in 0..FIRST_DATA_PAGE {
            let header = PageHeader { id, flags: FLAG_META, count: 0, overflow: 0 };
            let meta = Meta {
                page_size: PAGE_SIZE as u32,
                root,
                sequence: 0,
                freelist: NO_FREELIST,
                high_water: self.high_water,
                txid: TXID + id,
            };
            let mut bytes = [header.encode().as_slice(), &meta.encode()].concat();
            bytes.resize(PAGE_SIZE as usize, 0);
            pages.out.write_all(&bytes)?;
            pages.next += 1;
        }
        Ok(())
    }
}

/// Maximum number of pages of a tree with this extent, including all levels of branches.
fn tree_pages_max(extent: Extent) -> u64 {
    let mut elements = extent.records;
    let mut bytes = extent.records * ELEMENT_LEN as u64 + extent.bytes;
    let mut pages = 0;
    loop {
        let nodes = nodes_max(elements, bytes);
        pages += match nodes {
            1 => (PAGE_HEADER_LEN as u64 + bytes).div_ceil(PAGE_SIZE),
            // Each node is rounded up to whole pages.
            n => (bytes + n * PAGE_HEADER_LEN as u64) / PAGE_SIZE + n,
        };
        if nodes == 1 {
            return pages;
        }
        (elements, bytes) = (nodes, nodes * (ELEMENT_LEN + extent.key_len_max) as u64);
    }
}

/// Maximum number of nodes: every node but the last one has reached one of the two limits.
fn nodes_max(elements: u64, bytes: u64) -> u64 {
    (bytes / PAGE_FILL + elements / PAGE_ELEMENTS_MAX + 1).min(elements).max(1)
}

fn extent_of(pairs: &[(Bytes, Bytes)]) -> Extent {
    pairs.iter().fold(Extent::default(), |sum, (key, value)| Extent {
        records: sum.records + 1,
        bytes: sum.bytes + (key.len() + value.len()) as u64,
        key_len_max: sum.key_len_max.max(key.len()),
    })
}

fn inline_len(pairs: &[(Bytes, Bytes)]) -> Option<usize> {
    let len = pairs.iter().map(|(k, v)| ELEMENT_LEN + k.len() + v.len()).sum::<usize>() + PAGE_HEADER_LEN;
    (len <= INLINE_LEN_MAX).then_some(len)
}

fn bucket_header(root: u64) -> [u8; BUCKET_HEADER_LEN] {
    let mut out = [0; BUCKET_HEADER_LEN];
    out[..8].copy_from_slice(&root.to_le_bytes());
    out
}

fn inline_bucket(pairs: &[(Bytes, Bytes)]) -> Vec<u8> {
    let mut page = PageBuilder::default();
    for (key, value) in pairs {
        page.push_leaf(0, key, value);
    }
    let mut out = bucket_header(0).to_vec();
    page.emit(PageHeader { id: 0, flags: FLAG_LEAF, count: 0, overflow: 0 }, &mut out).expect("memory takes all");
    out
}

/// Writes pages sequentially.
struct Pages<W> {
    out: W,
    next: u64,
}

impl<W: Write> Pages<W> {
    /// Writes a page with the required overflow and returns its id.
    fn write(&mut self, flags: u16, page: &mut PageBuilder) -> io::Result<u64> {
        let id = self.next;
        let len = page.len() as u64;
        let pages = len.div_ceil(PAGE_SIZE);
        page.emit(PageHeader { id, flags, count: 0, overflow: (pages - 1) as u32 }, &mut self.out)?;
        let padding = [0; PAGE_SIZE as usize];
        self.out.write_all(&padding[..(pages * PAGE_SIZE - len) as usize])?;
        self.next += pages;
        Ok(id)
    }

    fn skip_to(&mut self, page: u64) -> io::Result<()> {
        for _ in self.next..page {
            self.out.write_all(&[0; PAGE_SIZE as usize])?;
        }
        self.next = page;
        Ok(())
    }
}

/// Builds a page element by element.
#[derive(Default)]
pub(super) struct PageBuilder {
    /// Element headers. Their positions are relative to the first data byte until the page is written.
    elements: Vec<Element>,
    data: Vec<u8>,
    first_key_len: usize,
}

struct Element {
    /// Flags of a leaf element; `None` for a branch.
    flags: Option<u32>,
    at: u32,
    key_len: u32,
    /// Length of the value, or id of the child page.
    tail: u64,
}

impl PageBuilder {
    pub(super) fn push_leaf(&mut self, flags: u32, key: &[u8], value: &[u8]) {
        self.push(Some(flags), key, value.len() as u64);
        self.data.extend_from_slice(value);
    }

    fn push_branch(&mut self, key: &[u8], child: u64) {
        self.push(None, key, child);
    }

    fn push(&mut self, flags: Option<u32>, key: &[u8], tail: u64) {
        if self.elements.is_empty() {
            self.first_key_len = key.len();
        }
        self.elements.push(Element { flags, at: self.data.len() as u32, key_len: key.len() as u32, tail });
        self.data.extend_from_slice(key);
    }

    pub(super) fn len(&self) -> usize {
        PAGE_HEADER_LEN + self.elements.len() * ELEMENT_LEN + self.data.len()
    }

    fn is_full(&self) -> bool {
        let bytes = self.elements.len() * ELEMENT_LEN + self.data.len();
        bytes as u64 >= PAGE_FILL || self.elements.len() as u64 >= PAGE_ELEMENTS_MAX
    }

    fn first_key(&self) -> &[u8] {
        &self.data[..self.first_key_len]
    }

    /// Writes header, elements and data, and clears the builder.
    pub(super) fn emit<W: Write>(&mut self, header: PageHeader, out: &mut W) -> io::Result<()> {
        let count = self.elements.len();
        let mut head = Vec::with_capacity(PAGE_HEADER_LEN + count * ELEMENT_LEN);
        head.extend_from_slice(&PageHeader { count: count as u16, ..header }.encode());
        for (index, element) in self.elements.iter().enumerate() {
            // Positions are relative to the element's own header.
            let pos = ((count - index) * ELEMENT_LEN) as u32 + element.at;
            match element.flags {
                Some(flags) => {
                    for word in [flags, pos, element.key_len, element.tail as u32] {
                        head.extend_from_slice(&word.to_le_bytes());
                    }
                }
                None => {
                    head.extend_from_slice(&pos.to_le_bytes());
                    head.extend_from_slice(&element.key_len.to_le_bytes());
                    head.extend_from_slice(&element.tail.to_le_bytes());
                }
            }
        }
        out.write_all(&head)?;
        out.write_all(&self.data)?;
        self.elements.clear();
        self.data.clear();
        Ok(())
    }
}

/// Writes the tree of one bucket, leaf by leaf.
struct Tree<'a, W> {
    name: &'a str,
    pages: &'a mut Pages<W>,
    leaf: PageBuilder,
    /// First key and page id of every node of the level below.
    nodes: Vec<(Vec<u8>, u64)>,
    last_key: Vec<u8>,
}

impl<'a, W: Write> Tree<'a, W> {
    fn new(name: &'a str, pages: &'a mut Pages<W>) -> Self {
        Self { name, pages, leaf: PageBuilder::default(), nodes: Vec::new(), last_key: Vec::new() }
    }

    fn push(&mut self, key: &[u8], value: &[u8]) -> Result<(), Error> {
        let refuse = |what| Err(Error::new(ErrorKind::InvalidInput, format!("bucket {}: {what}", self.name)));
        if key.is_empty() || key.len() > KEY_LEN_MAX {
            return refuse("key is empty or too long");
        }
        if value.len() > VALUE_LEN_MAX {
            return refuse("value is too long");
        }
        if key <= self.last_key.as_slice() {
            return refuse("keys do not ascend");
        }
        self.leaf.push_leaf(0, key, value);
        self.last_key.clear();
        self.last_key.extend_from_slice(key);
        if self.leaf.is_full() {
            self.close_leaf()?;
        }
        Ok(())
    }

    fn close_leaf(&mut self) -> io::Result<()> {
        let first = self.leaf.first_key().to_vec();
        let id = self.pages.write(FLAG_LEAF, &mut self.leaf)?;
        self.nodes.push((first, id));
        Ok(())
    }

    /// Writes the last leaf and the branches, and returns the id of the root page.
    fn finish(mut self) -> io::Result<u64> {
        if self.nodes.is_empty() || !self.leaf.elements.is_empty() {
            self.close_leaf()?;
        }
        while self.nodes.len() > 1 {
            let mut above = Vec::new();
            let mut branch = PageBuilder::default();
            let below = std::mem::take(&mut self.nodes);
            let last = below.len() - 1;
            for (index, (key, child)) in below.into_iter().enumerate() {
                branch.push_branch(&key, child);
                if branch.is_full() || index == last {
                    let first = branch.first_key().to_vec();
                    above.push((first, self.pages.write(FLAG_BRANCH, &mut branch)?));
                }
            }
            self.nodes = above;
        }
        Ok(self.nodes[0].1)
    }
}
