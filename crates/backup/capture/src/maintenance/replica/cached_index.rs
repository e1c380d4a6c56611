//! An object index that follows its archive by reading only the new index files, and knows which paths have changed.

use eyrie_archive::Result;
use eyrie_archive::unguarded::index::{read_index, unusable_index};
use eyrie_catalog::{Catalog, Index, Seq, SourcePath, StoredPath};
use eyrie_object_storage::bucket::Bucket;
use eyrie_paged::PagedSet;

use crate::maintenance::index_changes::apply_changes;

/// The index, and the state that it was read from.
#[derive(Debug, Default)]
pub(super) struct CachedIndex {
    pub(super) index: Index,
    /// The paths that have changed since the caller has set this; `None` if any may have.
    pub(super) changed: Option<PagedSet<SourcePath>>,
    /// The oldest index file.
    first: Option<StoredPath>,
    /// The place of the newest one.
    up_to: Seq,
}

impl CachedIndex {
    /// Brings it up to the catalog. After an error, it is empty.
    pub(super) async fn refresh(&mut self, bucket: &Bucket, catalog: &Catalog) -> Result<()> {
        let mut cached = std::mem::take(self);
        let first = catalog.pieces().next().map(|(_, piece)| piece.stored.path.clone());
        let counted = catalog.totals().objects;

        // A rebuild replaces the first file too, and may change anything.
        let can_follow = first.is_some() && cached.first == first;
        if can_follow {
            let paths = apply_changes(bucket, catalog, cached.up_to, &mut cached.index).await?;
            cached.changed = cached.changed.zip(paths).map(|(earlier, mut paths)| {
                paths.extend(earlier);
                paths
            });
        }
        if !can_follow || cached.index.len() as u64 != counted {
            cached = Self::default();
            cached.index = read_index(bucket, catalog).await?;
        }

        let read = cached.index.len() as u64;
        if read != counted {
            return Err(unusable_index(format!("the index lists {read} objects, but the catalog counts {counted}")));
        }
        let up_to = catalog.pieces().last().map(|(seq, _)| seq).unwrap_or_default();
        *self = Self { first, up_to, ..cached };
        Ok(())
    }
}

/// The names of the index files, in the order in which they apply.
pub(super) fn index_files(catalog: &Catalog) -> Vec<StoredPath> {
    catalog.pieces().map(|(_, piece)| piece.stored.path.clone()).collect()
}
