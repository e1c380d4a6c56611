//! Replaces a small bucket of a database file in place, committing the way bbolt does.
//!
//! ```text
//! append new pages -> sync -> write the inactive meta page, which references them -> sync
//! ```
//! No page in use is overwritten, so an interruption leaves either the old or the new state.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

use bytes::Bytes;

use super::cursor::Cursor;
use super::format::{
    BUCKET_HEADER_LEN, ELEMENT_BUCKET, FLAG_LEAF, FLAG_META, Meta, NO_FREELIST, PAGE_HEADER_LEN, PageHeader,
};
use super::page::BucketRoot;
use super::reader::{Database, bad_page, meta_at};
use super::writer::PageBuilder;
use crate::Error;

impl Database<File> {
    /// Replaces the pairs of the top-level bucket `name` with `rows`, which must be in ascending order and fit into one
    /// page with its overflow. The file must be open for writing and exclusively locked.
    ///
    /// # Errors
    /// If there is no such bucket, or if the file cannot be read or written; the bucket is then
    /// unchanged.
    pub fn replace_bucket(self, name: &[u8], rows: &[(Bytes, Bytes)]) -> Result<(), Error> {
        let mut new =
            NewPages { page_size: self.meta().page_size as usize, next: self.meta().high_water, bytes: Vec::new() };
        let mut root = PageBuilder::default();
        let mut found = false;
        let mut buckets = Cursor::new(&self, BucketRoot::Page(self.meta().root))?;
        while let Some((key, value, is_bucket)) = buckets.next_element()? {
            let flags = if is_bucket { ELEMENT_BUCKET } else { 0 };
            if is_bucket && key == name {
                found = true;
                root.push_leaf(flags, &key, &new.bucket(&value[8..BUCKET_HEADER_LEN], rows)?);
            } else {
                root.push_leaf(flags, &key, &value);
            }
        }
        if !found {
            return Err(bad_page(self.meta().root, "the bucket that is to be changed does not exist"));
        }
        let root = new.page(&mut root)?;
        let file = self.source();
        let page_size = u64::from(self.meta().page_size);
        file.write_all_at(&new.bytes, self.meta().high_water * page_size)?;
        file.sync_all().map_err(crate::atomic::sync_failed)?;

        // Keep the current meta page. bbolt writes a transaction to the meta page with the same parity as its id.
        let slot = u64::from(matches!(meta_at(file, self.size(), 0, 0)?, Ok(meta) if meta == *self.meta()));
        let txid = self.meta().txid + if (self.meta().txid + 1) % 2 == slot { 1 } else { 2 };
        let meta = Meta { root, freelist: NO_FREELIST, high_water: new.next, txid, ..*self.meta() };
        let header = PageHeader { id: slot, flags: FLAG_META, count: 0, overflow: 0 };
        file.write_all_at(&[header.encode().as_slice(), &meta.encode()].concat(), slot * page_size)?;
        Ok(file.sync_all().map_err(crate::atomic::sync_failed)?)
    }
}

/// Pages to be appended to the file.
struct NewPages {
    page_size: usize,
    /// Id of the next page.
    next: u64,
    bytes: Vec<u8>,
}

impl NewPages {
    /// The value of a bucket's element: its root and sequence, followed by the pairs themselves if they are few.
    fn bucket(&mut self, sequence: &[u8], rows: &[(Bytes, Bytes)]) -> io::Result<Vec<u8>> {
        let mut page = PageBuilder::default();
        rows.iter().for_each(|(key, value)| page.push_leaf(0, key, value));
        if page.len() > self.page_size / 4 {
            let root = self.page(&mut page)?;
            return Ok([&root.to_le_bytes()[..], sequence].concat());
        }
        let mut value = [&[0; 8][..], sequence].concat();
        page.emit(PageHeader { id: 0, flags: FLAG_LEAF, count: 0, overflow: 0 }, &mut value)?;
        Ok(value)
    }

    /// Adds a leaf page with its overflow and returns its id.
    fn page(&mut self, page: &mut PageBuilder) -> io::Result<u64> {
        let id = self.next;
        let pages = page.len().max(PAGE_HEADER_LEN).div_ceil(self.page_size);
        page.emit(PageHeader { id, flags: FLAG_LEAF, count: 0, overflow: (pages - 1) as u32 }, &mut self.bytes)?;
        self.next += pages as u64;
        self.bytes.resize(self.bytes.len().next_multiple_of(self.page_size), 0);
        Ok(id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bbolt::{BucketPlan, Image};

    fn rows(names: &[&'static str], value_len: usize) -> Vec<(Bytes, Bytes)> {
        names.iter().map(|name| (Bytes::from_static(name.as_bytes()), vec![b'v'; value_len].into())).collect()
    }

    fn read(path: &std::path::Path, bucket: &[u8]) -> Vec<(Bytes, Bytes)> {
        let database = Database::open(File::open(path).unwrap(), None).unwrap();
        let mut cursor = database.bucket(bucket).unwrap().unwrap();
        std::iter::from_fn(|| cursor.next_pair().unwrap()).collect()
    }

    #[test]
    fn a_bucket_can_be_replaced_repeatedly() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("db");
        let small = rows(&["a", "b"], 10);
        let large = rows(&["a", "b", "c"], 3_000);
        let plan = |rows: &[(Bytes, Bytes)]| BucketPlan::Small(rows.to_vec());
        let image =
            Image::plan(vec![("key".into(), plan(&large)), ("meta".into(), plan(&small)), ("z".into(), plan(&small))]);
        image.write(File::create(&path).unwrap(), |_, _| Ok(())).unwrap();
        let open = || Database::open(File::options().read(true).write(true).open(&path).unwrap(), None).unwrap();
        let mut previous = small.clone();
        for rows in [&small[..1], &large, &[], &small] {
            let before = std::fs::read(&path).unwrap();
            open().replace_bucket(b"meta", rows).unwrap();
            assert_eq!(read(&path, b"meta"), rows);
            assert_eq!((read(&path, b"key"), read(&path, b"z")), (large.clone(), small.clone()));
            // Interrupted before the last write, the file has its previous content.
            let mut after = std::fs::read(&path).unwrap();
            let metas = 2 * 4096;
            assert_eq!(after[metas..before.len()], before[metas..], "nothing is written over");
            after[..metas].copy_from_slice(&before[..metas]);
            std::fs::write(dir.path().join("killed"), after).unwrap();
            assert_eq!(read(&dir.path().join("killed"), b"meta"), previous);
            previous = rows.to_vec();
        }
        assert!(open().replace_bucket(b"nothing", &small).is_err());
        assert_eq!(read(&path, b"meta"), small);
    }
}
