//! The file deletions of an expiry.

use std::collections::BTreeSet;

use async_recursion::async_recursion as boxed;
use eyrie_archive::Result;
use eyrie_archive::damage::is_index_damage;
use eyrie_archive::progress::{Event, Reporter};
use eyrie_archive::unguarded::catalog::{self, Fence, Writer, copied_records, copy_name};
use eyrie_archive::unguarded::index::read_lines;
use eyrie_catalog::limits::NAMED_MAX;
use eyrie_catalog::names::{self, Encoding, PackId};
use eyrie_catalog::packs::{pack_of, packs_in_use};
use eyrie_catalog::record::{Stored, UndeletedFile};
use eyrie_catalog::{Catalog, Index, Line, Seq, Sha256, StoredPath};
use eyrie_object_storage as storage;
use eyrie_object_storage::bucket::Bucket;
use eyrie_paged::PagedList;
use futures::StreamExt;

use super::marker;
use crate::limits::{FINDINGS_LISTED_MAX, SWEEP_BATCH};
use crate::maintenance::compute;

/// Files to delete for an expiry.
#[derive(Debug, Clone, Default)]
pub(crate) struct Sweep {
    /// The record of the expiry.
    pub expired: Seq,
    /// Whether all its files are included. Objects and packs are not if their list or the index is unreadable.
    pub is_complete: bool,
    /// Names of the included objects at the source.
    pub(crate) sources: PagedList<String>,
    /// Snapshots, change log, rows and index files.
    files: Vec<Stored>,
    /// Objects with a file of their own.
    objects: PagedList<Stored>,
    /// Packs to delete unless `index` has an object in them.
    packs: BTreeSet<PackId>,
    index: Index,
    /// Records and checkpoints. They go last, after everything else is deleted.
    own_files: PagedList<Stored>,
}

/// Result of deletions.
#[derive(Debug, Clone, Default)]
pub struct Deleted {
    pub files: u64,
    /// Files that the store refused to delete, up to a limit.
    pub left: Vec<UndeletedFile>,
    /// Why the deletion stopped early.
    pub unfinished: Option<String>,
}

impl Sweep {
    /// The files to delete for an expiry; `None` if all are deleted. Excludes objects that were copied again since, as
    /// they have the same name.
    ///
    /// # Errors
    /// The list of objects can't be read.
    #[boxed]
    pub(crate) async fn of(
        bucket: &Bucket,
        catalog: &Catalog,
        index: Option<&Index>,
        seq: Seq,
    ) -> Result<Option<Self>> {
        let Some((_, rest)) = catalog.unswept().find(|(found, _)| *found == seq) else { return Ok(None) };
        let mut sweep = Self { expired: seq, is_complete: true, ..Self::default() };
        for file in &rest.files {
            match names::pack_id(file.path.as_str()) {
                Some(pack) => _ = sweep.packs.insert(pack),
                None => sweep.files.push(file.clone()),
            }
        }

        if let (Some(list), Some(index)) = (&rest.objects, index) {
            let mut with_objects = sweep.clone();
            let mut add =
                |lines: Vec<Line>| lines.into_iter().for_each(|line| with_objects.add_removal(catalog, index, line));
            match read_lines(bucket, list, &mut add).await {
                Ok(()) => sweep = with_objects,
                Err(error) if is_index_damage(&error) => sweep.is_complete = false,
                Err(error) => return Err(error),
            }
        }
        match index {
            Some(index) if !sweep.packs.is_empty() => sweep.index = index.clone(),
            None if rest.objects.is_some() || !sweep.packs.is_empty() => {
                // it is unknown which of these objects were copied again
                sweep.is_complete = false;
                sweep.packs.clear();
            }
            _ => {}
        }

        let named: BTreeSet<&StoredPath> = rest.files.iter().map(|file| &file.path).collect();
        sweep.own_files.extend(rest.names().filter(|name| !named.contains(name)).map(unknown));
        if let Some(records) = &rest.records {
            let copies = copied_records(bucket).await?.into_iter().filter(|seq| *seq < records.before);
            sweep.own_files.extend(copies.map(copy_name).map(unknown));
        }
        Ok(Some(sweep))
    }

    /// The files in the order of their deletion, with the parts of index files and the packs that are unused now.
    ///
    /// # Errors
    /// The parts can't be listed.
    #[boxed]
    pub(crate) async fn list_files(&self, bucket: &Bucket) -> Result<PagedList<Stored>> {
        let mut files = PagedList::new();
        for file in &self.files {
            if let Some(folder) = names::index_parts_folder(&file.path) {
                let parts = catalog::list(bucket, &folder).await?.into_iter();
                files.extend(parts.filter_map(|part| StoredPath::new(part.key).ok()).map(unknown));
            }
            files.push(file.clone());
        }

        let Self { objects, packs, index, own_files, .. } = self.clone();
        compute(move || {
            files.extend(objects);
            files.extend(packs.difference(&packs_in_use(&index)).map(|pack| unknown(names::pack(*pack))));
            files.extend(own_files);
            files
        })
        .await
    }

    /// Adds the file of a removed object, unless that was copied again since.
    fn add_removal(&mut self, catalog: &Catalog, index: &Index, line: Line) {
        let Line::Removed { source, stored } = line else { return };
        let pack = stored.as_ref().and_then(pack_of);
        // a pack that the catalog names was repacked, and is kept for its readers
        self.packs.extend(pack.filter(|pack| !catalog.names(&names::pack(*pack))));

        let versions = index.versions(&source);
        let is_there_again = match &stored {
            Some(stored) => {
                versions.as_slice().iter().any(|entry| entry.version() == names::object_version(&stored.path))
            }
            None => !versions.as_slice().is_empty(),
        };
        if is_there_again {
            return;
        }
        match stored {
            Some(_) if pack.is_some() => {}
            Some(stored) => self.objects.push(stored),
            None => {
                self.objects.extend(every_encoding().filter_map(|wrap| names::object(&source, wrap).ok()).map(unknown))
            }
        }
        if versions.as_slice().is_empty() {
            self.sources.push(source.into());
        }
    }
}

/// The process that deletes, and what it must check.
pub(super) enum Deleter<'a> {
    /// The writer, which shows between two batches that it is active.
    Writer(&'a mut Writer),
    /// A task beside the writer.
    Task(&'a mut Fence),
    /// Another process, for an append-only backup.
    Other(&'a Bucket),
}

impl Deleter<'_> {
    /// Deletes files in batches, until one fails. `done` counts them, also after an error.
    pub(super) async fn run(mut self, files: PagedList<Stored>, reporter: &Reporter, done: &mut Deleted) -> Result<()> {
        let of_files = files.len() as u64;
        for batch in batches(files) {
            let deleted = match &mut self {
                Self::Writer(writer) => {
                    writer.still_here().await?;
                    delete(&mut writer.fence(), &batch).await?
                }
                Self::Task(fence) => delete(fence, &batch).await?,
                Self::Other(bucket) => match delete_batch(bucket, &batch).await {
                    Some(deleted) => deleted,
                    None => delete_group(bucket, &batch).await,
                },
            };
            done.add(deleted);

            reporter.report(Event::Deleting { files: done.files, of_files });
            if done.unfinished.is_some() {
                break;
            }
        }
        Ok(())
    }
}

/// The files in portions for [`delete`].
fn batches(files: PagedList<Stored>) -> Box<dyn Iterator<Item = Vec<Stored>> + Send> {
    let mut files = files.into_iter();
    Box::new(std::iter::from_fn(move || {
        let batch: Vec<Stored> = files.by_ref().take(SWEEP_BATCH).collect();
        (!batch.is_empty()).then_some(batch)
    }))
}

fn every_encoding() -> impl Iterator<Item = Encoding> {
    [(false, false), (true, false), (false, true), (true, true)].into_iter().map(|(zstd, age)| Encoding { zstd, age })
}

/// A file of which only the name is known.
pub(super) fn unknown(path: StoredPath) -> Stored {
    Stored { path, len: 0, hash: Sha256([0; 32]).into(), locked_until_ms: None }
}

/// Deletes files with one request where the store can, or else in parallel. A locked file is not an error; a store
/// that denies everything or does not respond ends the run.
///
/// # Errors
/// Another writer has taken over, or that can't be checked.
#[boxed]
pub async fn delete(fence: &mut Fence, files: &[Stored]) -> Result<Deleted> {
    if !files.iter().any(|file| file.path.as_str().starts_with(names::OBJECTS)) {
        return delete_while_writer(fence, files, files.len()).await;
    }

    // only the names of objects are used again
    marker::set(fence.bucket(), fence.writer()).await?;
    let per_check = fence.bucket().parallel();
    let outcome = delete_while_writer(fence, files, per_check).await;
    // after a failed deletion, others may still be on their way
    if !outcome.as_ref().is_ok_and(|done| done.unfinished.is_some()) {
        marker::remove(fence.bucket(), fence.writer()).await;
    }
    outcome
}

/// Checks for a takeover before each group of `per_check` files.
async fn delete_while_writer(fence: &mut Fence, files: &[Stored], per_check: usize) -> Result<Deleted> {
    let mut done = Deleted::default();
    fence.check().await?;
    if let Some(done) = delete_batch(fence.bucket(), files).await {
        return Ok(done);
    }
    for group in files.chunks(per_check.max(1)) {
        fence.check().await?;
        done.add(delete_group(fence.bucket(), group).await);
        if done.unfinished.is_some() {
            break;
        }
    }
    Ok(done)
}

/// `None` if they must be deleted one by one.
async fn delete_batch(bucket: &Bucket, files: &[Stored]) -> Option<Deleted> {
    let names: Vec<&str> = files.iter().map(|file| file.path.as_str()).collect();
    bucket.try_delete_batch(&names).await.then(|| Deleted { files: files.len() as u64, ..Deleted::default() })
}

async fn delete_group(bucket: &Bucket, files: &[Stored]) -> Deleted {
    let mut done = Deleted::default();
    let deletions = files.iter().cloned().map(|file| delete_one(bucket.clone(), file));
    let mut deletions = futures::stream::iter(deletions).buffer_unordered(bucket.parallel());
    while let Some((file, outcome)) = deletions.next().await {
        match outcome {
            Ok(()) => done.files += 1,
            Err(error) if error.kind == storage::ErrorKind::Locked => {
                // the catalog knows only the list, by which the next run finds the part again
                let stored = names::index_list_of(file.path.as_str()).map_or(file, unknown);
                done.add_left(UndeletedFile { stored, why: error.cause });
            }
            Err(error) => {
                done.unfinished = Some(error.to_string());
                break;
            }
        }
    }
    done
}

async fn delete_one(bucket: Bucket, file: Stored) -> (Stored, storage::Result<()>) {
    let outcome = bucket.delete(file.path.as_str()).await;
    (file, outcome)
}

impl Deleted {
    pub(crate) fn add(&mut self, other: Deleted) {
        self.files += other.files;
        for file in other.left {
            self.add_left(file);
        }
        self.unfinished = self.unfinished.take().or(other.unfinished);
    }

    fn add_left(&mut self, file: UndeletedFile) {
        if self.left.len() < FINDINGS_LISTED_MAX && self.left.iter().all(|other| other.stored.path != file.stored.path)
        {
            self.left.push(file);
        }
    }

    /// Whether the deletion ended, and one record can list all files that are left.
    pub(crate) fn can_be_recorded(&self) -> bool {
        self.unfinished.is_none() && self.left.len() <= NAMED_MAX
    }
}
