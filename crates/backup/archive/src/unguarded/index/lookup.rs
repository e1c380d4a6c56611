//! Finds objects in the index without reading all of it.

use std::collections::{BTreeMap, BTreeSet, btree_map};

use async_recursion::async_recursion as boxed;
use eyrie_catalog::index::{Part, PartList, apply_line};
use eyrie_catalog::record::Stored;
use eyrie_catalog::{Catalog, Entry, Index, Line, SourcePath, StoredPath};
use eyrie_object_storage::bucket::Bucket;
use eyrie_paged::PagedMap;
use tokio::sync::Mutex;

use super::{of_index, read_lines, read_part_list};
use crate::{Result, prefetch};

/// The index of one state of the catalog. A search reads one part of each index file, and nothing twice.
#[derive(Debug)]
pub struct Lookup {
    bucket: Bucket,
    /// The index files, in the order in which they apply.
    files: Vec<Stored>,
    fetched: Mutex<Fetched>,
}

#[derive(Debug, Default)]
struct Fetched {
    /// By the position of the index file; `None` if it has no parts.
    lists: BTreeMap<usize, Option<PartList>>,
    /// The files and parts whose lines are in `lines`.
    files: BTreeSet<StoredPath>,
    /// By path and by the position of the index file.
    lines: PagedMap<String, BTreeMap<usize, Vec<Line>>>,
}

/// The index of a catalog. Reads nothing yet.
pub fn open_lookup(bucket: &Bucket, catalog: &Catalog) -> Lookup {
    let files = catalog.pieces().map(|(_, piece)| piece.stored.clone()).collect();
    Lookup { bucket: bucket.clone(), files, fetched: Mutex::default() }
}

impl Lookup {
    /// All versions of an object, oldest first.
    ///
    /// # Errors
    /// As [`read_index`](super::read_index), also if a merged file has replaced one of this state, which then expired.
    #[boxed]
    pub async fn versions(&self, source: &SourcePath) -> Result<Vec<Entry>> {
        let mut fetched = self.fetched.lock().await;
        let needed = |list: &PartList| Vec::from_iter(list.with_path(source.as_str()).map(|part| part.stored.clone()));
        self.fetch(&mut fetched, &needed).await.map_err(of_index)?;

        let mut versions = Vec::new();
        for line in fetched.lines.get(source.as_str()).unwrap_or_default().into_values().flatten() {
            apply_line(&mut versions, line);
        }
        Ok(versions)
    }

    /// The index of the paths that begin with `prefix`.
    ///
    /// # Errors
    /// As [`Lookup::versions`].
    #[boxed]
    pub async fn below(&self, prefix: &str) -> Result<Index> {
        let mut fetched = self.fetched.lock().await;
        let needed = |list: &PartList| list.below(prefix).iter().map(|part| part.stored.clone()).collect();
        self.fetch(&mut fetched, &needed).await.map_err(of_index)?;

        let paths = fetched.lines.iter_from(prefix).take_while(|(path, _)| path.starts_with(prefix));
        let mut index = Index::new();
        index.take(paths.flat_map(|(_, lines)| lines.into_values().flatten()));
        Ok(index)
    }

    /// The entries of some neighboring paths, for which it reads few parts; all entries if no index file has parts.
    /// `choice` selects the paths.
    ///
    /// # Errors
    /// Those of a download, and as [`Lookup::versions`].
    #[boxed]
    pub async fn sample(&self, choice: usize) -> Result<Index> {
        let mut fetched = self.fetched.lock().await;
        self.fetch(&mut fetched, &|_| Vec::new()).await?;
        let longest = fetched.lists.values().flatten().max_by_key(|list| list.parts.len());
        let part = longest.and_then(|list| list.parts.get(choice % list.parts.len().max(1)));
        let range = part.map(|part| part.first.clone()..=part.last.clone());

        if let Some(range) = &range {
            let overlaps = |part: &&Part| part.first <= *range.end() && part.last >= *range.start();
            let needed = |list: &PartList| list.parts.iter().filter(overlaps).map(|part| part.stored.clone()).collect();
            self.fetch(&mut fetched, &needed).await?;
        }
        let lines = fetched.lines.iter().flat_map(|(_, lines)| lines.into_values().flatten());
        let mut index = Index::new();
        index.take(lines.filter(|line| range.as_ref().is_none_or(|range| range.contains(line.source()))));
        Ok(index)
    }

    /// Reads the index files without parts, and the `needed` parts of the others.
    async fn fetch(&self, fetched: &mut Fetched, needed: &(dyn Fn(&PartList) -> Vec<Stored> + Sync)) -> Result<()> {
        let unseen = self.files.iter().enumerate().filter(|(position, _)| !fetched.lists.contains_key(position));
        let bucket = prefetch::prefetch(&self.bucket, unseen.map(|(_, file)| file.clone()).collect()).await;

        let mut wanted = Vec::new();
        for (position, file) in self.files.iter().enumerate() {
            if let btree_map::Entry::Vacant(unread) = fetched.lists.entry(position) {
                unread.insert(read_part_list(&bucket, file).await?);
            }
            let files = match &fetched.lists[&position] {
                Some(list) => needed(list),
                None if fetched.files.contains(&file.path) => continue,
                None => vec![file.clone()],
            };
            wanted.extend(
                files.into_iter().filter(|file| !fetched.files.contains(&file.path)).map(|file| (position, file)),
            );
        }

        let bucket = prefetch::prefetch(&bucket, wanted.iter().map(|(_, file)| file.clone()).collect()).await;
        for (position, file) in wanted {
            fetched.read(&bucket, position, file).await?;
        }
        Ok(())
    }
}

impl Fetched {
    async fn read(&mut self, bucket: &Bucket, position: usize, file: Stored) -> Result<()> {
        let mut last: Option<SourcePath> = None;
        let mut keep = |lines: Vec<Line>| {
            for line in lines {
                let of_path = self.lines.get_or_default(line.source().to_string()).entry(position).or_default();
                // an attempt that was cancelled may have left lines
                if last.replace(line.source().clone()).as_ref() != Some(line.source()) {
                    of_path.clear();
                }
                of_path.push(line);
            }
        };
        read_lines(bucket, &file, &mut keep).await?;
        self.files.insert(file.path);
        Ok(())
    }
}
