//! Lists the files that are old enough to be orphans, and finds those that nothing names.

use std::collections::BTreeSet;

use eyrie_archive::{Result, modified_at};
use eyrie_catalog::names::{self, Encoding};
use eyrie_catalog::packs::packs_in_use;
use eyrie_catalog::{Catalog, Index, Policy, StoredPath, UnixMillis, retention};
use eyrie_milvus_formats::object::ObjectRoot;
use eyrie_object_storage::bucket::Bucket;
use eyrie_paged::{PagedList, PagedMap, Sorter};
use futures::TryStreamExt;

use crate::maintenance::compute;
use crate::objects::shards::pending_receipts;

/// Minimum age of an orphan, whatever the policy says: a silent backup may be about to record a large upload.
const ORPHAN_AGE_MIN_MS: u64 = 3600 * 1000;

/// Old files that no record references.
pub(super) async fn find_orphans(
    bucket: &Bucket,
    catalog: &Catalog,
    index: &Index,
    policy: &Policy,
    now: UnixMillis,
) -> Result<PagedList<StoredPath>> {
    // while something is missing, a file that no record names may be its only copy; those of shards await a record
    let has_holes = catalog.timelines().any(|line| !line.holes.is_empty());
    let mut folders = vec![names::FULL, names::TAIL, names::ROWS, names::INDEX, names::CHECKPOINT];
    if !has_holes && catalog.damaged().next().is_none() && pending_receipts(bucket, catalog).await?.is_empty() {
        folders.extend([names::OBJECTS, names::PACKS]);
    }

    let min_age_ms = policy.min_age.millis().max(ORPHAN_AGE_MIN_MS);
    let mut old = Sorter::default();
    let mut packs = BTreeSet::new();
    for folder in folders {
        let mut entries = bucket.list_if_any(folder);
        while let Some(entry) = entries.try_next().await? {
            packs.extend(names::pack_id(&entry.key));
            if modified_at(&entry.stat).is_some_and(|at| now.since(at) >= min_age_ms)
                && let Ok(path) = StoredPath::new(entry.key)
                && is_own(&path, index)
            {
                old.push(path, ());
            }
        }
    }

    let catalog = catalog.clone();
    let index = index.clone();
    compute(move || {
        let old: PagedMap<StoredPath, ()> = old.finish();
        // If the index is inconsistent, which was reported before, no file counts as orphaned.
        let orphans = retention::orphans(&catalog, &index, old.keys(), &BTreeSet::new()).unwrap_or_default();

        // the objects of a missing pack may have moved to one that looks orphaned, in an index file that was lost
        let is_pack = |path: &StoredPath| names::pack_id(path.as_str()).is_some();
        if orphans.iter().any(|path| is_pack(&path)) && !packs_in_use(&index).is_subset(&packs) {
            return orphans.iter().filter(|path| !is_pack(path)).collect();
        }
        orphans
    })
    .await
}

/// Other programs may have files in folders of the same names, even another Milvus. An object with a plain name counts only
/// if the archive has others of its collection, whose ID no other Milvus has.
fn is_own(path: &StoredPath, index: &Index) -> bool {
    let Some(source) = names::object_source(path) else { return names::is_data_file(path.as_str()) };
    if names::object_nonce(path).is_some() || names::object_version(path).is_some() {
        return true;
    }
    let Some(root) = ObjectRoot::of_object(source.as_str()) else { return false };
    let prefix = root.prefix();
    let below: String = source.as_str().get(prefix.len()..).unwrap_or_default().split_inclusive('/').take(2).collect();
    Encoding::of(path).age || below.ends_with('/') && index.below(&format!("{prefix}{below}")).next().is_some()
}
