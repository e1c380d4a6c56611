//! A bbolt file: two meta pages, a page that nothing uses, trees of small pages, and the root behind them.

use std::collections::BTreeMap;

use super::Rows;
use super::sums::fnv1a;

const PAGE_LEN: usize = 4096;
const PAGE_HEADER_LEN: usize = 16;
const ELEMENT_LEN: usize = 16;
/// Longer buckets have pages of their own.
const INLINE_LEN_MAX: usize = PAGE_LEN / 4;

const BRANCH: u16 = 1;
const LEAF: u16 = 2;
const META: u16 = 4;
const IS_BUCKET: u32 = 1;

/// An element of a page: flags, key, value. In a branch the value is the child's number.
type Element = (u32, Vec<u8>, Vec<u8>);

pub(super) fn file(buckets: &BTreeMap<&'static str, Rows>) -> Vec<u8> {
    let mut out = vec![0; 2 * PAGE_LEN];
    // what a free page still holds means nothing
    out.extend([0xee; PAGE_LEN]);
    let mut root = Vec::new();
    for (name, rows) in buckets {
        let rows: Vec<Element> = rows.iter().map(|(key, value)| (0, key.clone(), value.clone())).collect();
        let inline = page(0, LEAF, &rows);
        let value = if inline.len() <= INLINE_LEN_MAX {
            [vec![0; 16], inline].concat()
        } else {
            [tree(&mut out, rows).to_le_bytes(), [0; 8]].concat()
        };
        root.push((IS_BUCKET, name.as_bytes().to_vec(), value));
    }
    let root = tree(&mut out, root);
    let pages = (out.len() / PAGE_LEN) as u64;
    for id in 0..2 {
        let at = id as usize * PAGE_LEN;
        let bytes = meta(id, root, pages);
        out[at..at + bytes.len()].copy_from_slice(&bytes);
    }
    out
}

fn meta(id: u64, root: u64, pages: u64) -> Vec<u8> {
    let words = [0xed0c_daed_u32, 2, PAGE_LEN as u32, 0].map(u32::to_le_bytes).concat();
    // the root and its sequence, no stored free list, pages, transaction
    let numbers = [root, 0, u64::MAX, pages, 40 + id].map(u64::to_le_bytes).concat();
    let meta = [words, numbers].concat();
    let sum = fnv1a(&meta).to_le_bytes();
    [header(id, META, 0, 0), meta, sum.to_vec()].concat()
}

/// Appends the pages of a tree, from its leaves up; the number of its root.
fn tree(out: &mut Vec<u8>, mut elements: Vec<Element>) -> u64 {
    let mut kind = LEAF;
    loop {
        let mut parents = Vec::new();
        let mut rest = &elements[..];
        while !rest.is_empty() || parents.is_empty() {
            let (now, later) = rest.split_at(fitting(rest));
            let id = (out.len() / PAGE_LEN) as u64;
            out.extend(page(id, kind, now));
            out.resize(out.len().next_multiple_of(PAGE_LEN), 0);
            let first = now.first().map(|(_, key, _)| key.clone()).unwrap_or_default();
            parents.push((0, first, id.to_le_bytes().to_vec()));
            rest = later;
        }
        if let [(_, _, only)] = &parents[..] {
            return u64::from_le_bytes(only[..].try_into().expect("a page's number"));
        }
        (elements, kind) = (parents, BRANCH);
    }
}

/// How many elements one page takes: at least two, as in bbolt, if there are as many.
fn fitting(elements: &[Element]) -> usize {
    let mut len = PAGE_HEADER_LEN;
    let more = elements.iter().take_while(|(_, key, value)| {
        len += ELEMENT_LEN + key.len() + value.len();
        len <= PAGE_LEN
    });
    more.count().max(2).min(elements.len())
}

fn page(id: u64, kind: u16, elements: &[Element]) -> Vec<u8> {
    let mut heads = Vec::new();
    let mut data = Vec::new();
    for (at, (flags, key, value)) in elements.iter().enumerate() {
        // counted from the element's own head
        let position = ((elements.len() - at) * ELEMENT_LEN + data.len()) as u32;
        let lens = [position, key.len() as u32].map(u32::to_le_bytes).concat();
        data.extend(key);
        if kind == BRANCH {
            heads.extend([lens, value.clone()].concat());
        } else {
            heads.extend([flags.to_le_bytes().to_vec(), lens, (value.len() as u32).to_le_bytes().to_vec()].concat());
            data.extend(value);
        }
    }
    let overflow = (PAGE_HEADER_LEN + heads.len() + data.len()).div_ceil(PAGE_LEN) - 1;
    [header(id, kind, elements.len(), overflow), heads, data].concat()
}

fn header(id: u64, kind: u16, count: usize, overflow: usize) -> Vec<u8> {
    let count = (count as u16).to_le_bytes();
    let overflow = (overflow as u32).to_le_bytes();
    [&id.to_le_bytes()[..], &kind.to_le_bytes(), &count, &overflow].concat()
}
