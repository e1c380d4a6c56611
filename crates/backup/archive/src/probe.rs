//! Looks whether the bucket still has what the catalog says, with a bounded number of requests.
//!
//! A writer goes on appending records to a bucket that was emptied, and a lifecycle rule freezes files without a trace.
//! Such faults affect many files, so a few of those that the newest point needs reveal them.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use async_recursion::async_recursion as boxed;
use eyrie_catalog::assessment::{DamagedFiles, EvidenceDepth};
use eyrie_catalog::record::Stored;
use eyrie_catalog::{Catalog, Entry, PointInTime, RestoreRequest, Scope, Seq, StoredPath, UnixMillis, names};
use eyrie_object_storage::bucket::Bucket;
use futures::{StreamExt, TryStreamExt};

use super::Archive;
use crate::damage::{self, FROZEN};
use crate::limits::{PROBED_INDEX_LEN_MAX, PROBED_OF_EACH_KIND};
use crate::unguarded::download;
use crate::unguarded::index::open_lookup;
use crate::{ErrorKind, Result};

/// What is wrong with a file.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Fault {
    Frozen,
    Other(String),
}

impl Archive {
    /// Looks up some files of the newest point in time. Returns those that are unusable although the catalog does not say
    /// so. There may be many more.
    ///
    /// # Errors
    /// The bucket failed.
    #[boxed]
    pub async fn probe(&self, catalog: &Catalog) -> Result<Option<DamagedFiles>> {
        let choice = UnixMillis::now().unsigned() as usize;
        let mut found = probe(&self.bucket, catalog, choice).await?;
        if !found.is_empty() {
            // retention may have deleted files since the catalog was read
            let again = probe(&self.bucket, &self.read_recent_catalog().await?.catalog, choice).await?;
            found.retain(|name, _| again.contains_key(name));
        }
        Ok(found.first_key_value().map(|(name, fault)| DamagedFiles {
            affects_newest: true,
            count: found.len() as u64,
            example: match fault {
                Fault::Frozen => format!("{name}: {FROZEN}"),
                Fault::Other(what) => format!("{name}: {what}"),
            },
            depth: EvidenceDepth::Lookup,
            is_frozen: found.values().any(|fault| *fault == Fault::Frozen),
        }))
    }
}

async fn probe(bucket: &Bucket, catalog: &Catalog, choice: usize) -> Result<BTreeMap<String, Fault>> {
    let mut files = choose_metadata(catalog);
    let mut found = BTreeMap::new();
    match choose_objects(bucket, catalog, choice).await {
        Ok(objects) => files.extend(objects),
        Err(error) if error.kind == ErrorKind::IndexDamaged || damage::is_unusable(&error) => {
            let fault = if error.is_frozen() { Fault::Frozen } else { Fault::Other(damage::describe_fault(error)) };
            found.insert("the object index".to_owned(), fault);
        }
        Err(error) => return Err(error),
    }

    // the least length of each file
    let mut wanted = BTreeMap::from([(names::record(Seq::FIRST), 1)]);
    for file in files.into_iter().filter(|file| !catalog.is_damaged(&file.path)) {
        let (path, offset) = download::locate(&file.path);
        let len = wanted.entry(path).or_default();
        *len = offset.saturating_add(file.len).max(*len);
    }

    let look_up = |(path, len): (StoredPath, u64)| async move {
        let fault = match bucket.stat(path.as_str()).await? {
            None => Some(Fault::Other("it is missing".into())),
            Some(stat) if stat.len < len => Some(Fault::Other("it is too short".into())),
            Some(stat) => stat.is_frozen.then_some(Fault::Frozen),
        };
        Ok::<_, crate::Error>(fault.map(|fault| (path.to_string(), fault)))
    };
    let faults: Vec<_> =
        futures::stream::iter(wanted).map(look_up).buffer_unordered(bucket.parallel()).try_collect().await?;
    found.extend(faults.into_iter().flatten());
    Ok(found)
}

/// The snapshot of the newest point, and some of its segments and files of the row log.
fn choose_metadata(catalog: &Catalog) -> Vec<Stored> {
    let request = RestoreRequest { at: PointInTime::Latest, timeline: None, scope: Scope::MetadataOnly };
    let Ok(point) = catalog.resolve(request) else { return Vec::new() };
    let mut files = vec![point.full.taken.stored.clone()];
    if !catalog.needs_history_at(PointInTime::Latest, None) {
        for all in [point.tail_files().cloned().collect(), catalog.row_files_of(&point)] {
            let step = all.len().div_ceil(PROBED_OF_EACH_KIND).max(1);
            files.extend(all.into_iter().step_by(step));
        }
    }
    files
}

/// The oldest, the newest and the largest objects that the newest point needs, of those in a sample of the index.
async fn choose_objects(bucket: &Bucket, catalog: &Catalog, choice: usize) -> Result<Vec<Stored>> {
    let pieces = || catalog.pieces().map(|(_, piece)| &piece.stored);
    if pieces().any(|piece| catalog.is_damaged(&piece.path)) {
        return Ok(Vec::new());
    }
    // an index of format 1 has no parts
    if pieces().map(|piece| piece.len).sum::<u64>() > PROBED_INDEX_LEN_MAX {
        return Ok(pieces().cloned().collect());
    }

    let index = open_lookup(bucket, catalog).sample(choice).await?;
    let line = catalog.current();
    let revision = line.newest_revision().unwrap_or_default();
    let is_needed = |entry: &Entry| entry.is_used_at(line.id, revision);
    let mut oldest = BTreeMap::new();
    let mut newest = BTreeMap::new();
    let mut largest = BTreeMap::new();
    for (number, entry) in index.chosen_entries().filter(is_needed).enumerate() {
        keep_first(&mut oldest, (entry.lived_ms, number), &entry);
        keep_first(&mut newest, Reverse((entry.lived_ms, number)), &entry);
        keep_first(&mut largest, (Reverse(entry.len), number), &entry);
    }
    Ok(oldest.into_values().chain(newest.into_values()).chain(largest.into_values()).collect())
}

fn keep_first<K: Ord>(kept: &mut BTreeMap<K, Stored>, rank: K, entry: &Entry) {
    kept.insert(rank, entry.stored.clone());
    if kept.len() > PROBED_OF_EACH_KIND {
        kept.pop_last();
    }
}
