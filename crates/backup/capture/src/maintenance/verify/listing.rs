//! Lists the archive's files, so that the check of their lengths takes one request per thousand.

use std::collections::BTreeMap;

use eyrie_archive::Result;
use eyrie_catalog::names;
use eyrie_catalog::verify::Listing;
use eyrie_object_storage::bucket::Bucket;
use eyrie_paged::Sorter;
use futures::StreamExt;

use crate::maintenance::compute;

const FOLDERS: [&str; 6] = [names::FULL, names::TAIL, names::ROWS, names::INDEX, names::OBJECTS, names::PACKS];

/// A listing that fails only lacks files. They are then checked with a request each, which reports the failure.
pub(super) async fn list_files(bucket: &Bucket) -> Result<Listing> {
    let mut files = Sorter::default();
    let mut packs = BTreeMap::new();
    for folder in FOLDERS {
        let mut entries = bucket.list(folder);
        while let Some(Ok(entry)) = entries.next().await {
            match names::pack_id(&entry.key) {
                // only a request for the file tells whether it has been thawed
                _ if entry.stat.is_frozen => {}
                Some(pack) => _ = packs.insert(pack, entry.stat.len),
                None => files.push(entry.key, entry.stat.len),
            }
        }
    }
    compute(move || Listing { files: files.finish(), packs }).await
}
