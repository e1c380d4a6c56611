//! Brings an object index up to date at a cost that follows the change, also after merges of the newest files,
//! and compares it with the catalog.

use eyrie_archive::Result;
use eyrie_archive::unguarded::index::{of_index, open_lookup, read_index, read_lines, rebuild};
use eyrie_catalog::record::Stored;
use eyrie_catalog::{Catalog, Index, Line, Seq, SourcePath};
use eyrie_object_storage::bucket::Bucket;
use eyrie_paged::PagedSet;

/// Applies the index files after record `as_of`. Returns the paths that may have changed; `None` if the whole index was
/// merged since, and is read again.
pub(super) async fn apply_changes(
    bucket: &Bucket,
    catalog: &Catalog,
    as_of: Seq,
    index: &mut Index,
) -> Result<Option<PagedSet<SourcePath>>> {
    let new = catalog.pieces().filter(|(seq, _)| *seq > as_of);
    let new: Vec<Stored> = new.map(|(_, piece)| piece.stored.clone()).collect();
    if new.len() == catalog.pieces().count() {
        *index = read_index(bucket, catalog).await?;
        return Ok(None);
    }

    // a merged file may repeat lines, and none must apply twice
    let repeats_lines = catalog.pieces_after(as_of).is_none();
    let mut paths = PagedSet::new();
    for stored in new {
        let mut apply = |lines: Vec<Line>| {
            paths.extend(lines.iter().map(|line| line.source().clone()));
            if !repeats_lines {
                index.take(lines);
            }
        };
        read_lines(bucket, &stored, &mut apply).await.map_err(of_index)?;
    }

    if repeats_lines {
        let lookup = open_lookup(bucket, catalog);
        let mut left = paths.clone();
        while let Some(source) = left.pop_first() {
            let versions = lookup.versions(&source).await?.into_iter().map(Line::Mirrored);
            index.take(std::iter::once(Line::Removed { source, stored: None }).chain(versions));
        }
    }
    Ok(Some(paths))
}

/// What is wrong with an index whose files are all intact.
pub(super) async fn find_inconsistency(bucket: &Bucket, catalog: &Catalog, index: &Index) -> Result<Option<String>> {
    match find_miscount(catalog, index) {
        None => rebuild::find_omission(bucket, catalog, index).await,
        miscount => Ok(miscount),
    }
}

/// Describes the difference if the catalog counts more or fewer objects.
pub(super) fn find_miscount(catalog: &Catalog, index: &Index) -> Option<String> {
    let read = index.len() as u64;
    let counted = catalog.totals().objects;
    (read != counted).then(|| format!("the object index has {read} objects, but the catalog counts {counted}"))
}
