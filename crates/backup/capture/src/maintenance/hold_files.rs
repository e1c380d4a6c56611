//! A second copy of each hold, from which a rebuilt catalog gets the holds back.

use std::collections::BTreeMap;

use eyrie_archive::unguarded::catalog;
use eyrie_archive::{Archive, Result};
use eyrie_catalog::holds::Hold;
use eyrie_catalog::limits::RECORD_BYTES_MAX;
use eyrie_catalog::{Catalog, StoredPath, names};
use eyrie_object_storage::bucket::Bucket;

/// Gives the folder of holds exactly those of the present catalog.
///
/// # Errors
/// The archive cannot be read or written.
pub async fn update(archive: &Archive) -> Result<()> {
    reconcile(archive.unguarded().bucket(), &archive.read_recent_catalog().await?.catalog).await
}

/// Like [`update`]. A file that cannot be deleted only makes a rebuilt catalog keep more.
pub(crate) async fn reconcile(bucket: &Bucket, catalog: &Catalog) -> Result<()> {
    let name = |hold: &Hold| format!("{}{}-{}.json", names::HOLDS, hold.since_ms.0, hold.held.label);
    let mut wanted: BTreeMap<String, &Hold> = catalog.holds().map(|hold| (name(hold), hold)).collect();

    for file in catalog::list(bucket, names::HOLDS).await? {
        // another process may have recorded a later hold than this catalog has
        let is_older = |since_ms: i64| since_ms <= catalog.head_at_ms().0;
        if wanted.remove(&file.key).is_none() && read_time(&file.key).is_some_and(is_older) {
            let _ = bucket.delete(&file.key).await;
        }
    }
    for (name, hold) in wanted {
        bucket.create(&name, serde_json::to_vec(hold).expect("a hold can be written")).await?;
    }
    Ok(())
}

/// The holds in the intact files, oldest first.
pub(crate) async fn read(bucket: &Bucket) -> Result<Vec<Hold>> {
    let mut holds: Vec<Hold> = Vec::new();
    for path in catalog::list(bucket, names::HOLDS).await?.into_iter().filter_map(|file| StoredPath::new(file.key).ok())
    {
        let content = catalog::read_file(bucket, &path, RECORD_BYTES_MAX as u64).await?;
        holds.extend(content.and_then(|content| serde_json::from_slice::<Hold>(&content).ok()));
    }
    holds.sort_by_key(|hold| hold.since_ms);
    Ok(holds)
}

fn read_time(name: &str) -> Option<i64> {
    name.strip_prefix(names::HOLDS)?.split_once('-')?.0.parse().ok()
}
