//! Executes one round: copies the planned files, then writes the records.

use std::collections::BTreeSet;

use eyrie_archive::unguarded::catalog::Writer;
use eyrie_archive::unguarded::index::{read_index, rebuild, store_sorted};
use eyrie_archive::unguarded::key_rings;
use eyrie_archive::{Archive, Error, ErrorKind, Result, progress};
use eyrie_catalog::catalog::Piece;
use eyrie_catalog::record::CopiedItem;
use eyrie_catalog::replica::{
    self, FileChanges, FileCopy, MetadataPlan, ObjectChanges, ObjectCopies, ObjectScope, Unusable,
};
use eyrie_catalog::retention::Kept;
use eyrie_catalog::{Catalog, SourcePath, StoredPath, names};
use eyrie_object_storage::crypto::Identities;
use eyrie_object_storage::progress::Reporter;
use eyrie_paged::{PagedList, PagedSet, Sorter};
use futures::{StreamExt, TryStreamExt};

use super::cached_index::{CachedIndex, index_files};
use super::transfer::{Transfer, transfer_all};
use super::{CopyReport, about_replica};

/// What a copier knows about objects between its rounds.
#[derive(Debug, Default)]
pub(super) struct ObjectState {
    theirs: CachedIndex,
    own: CachedIndex,
    /// The revisions whose objects the last complete round has copied.
    kept: Vec<Kept>,
}

impl ObjectState {
    /// The paths whose plan may differ from the last complete round; `None` if all must be compared.
    fn changed_paths(&self, replica: &Catalog, kept: &[Kept]) -> Option<PagedSet<SourcePath>> {
        if replica::needs_more(kept, &self.kept) {
            return None;
        }
        let mut paths = self.theirs.changed.clone()?;
        paths.extend(self.own.changed.as_ref()?.iter());
        paths.extend(replica.damaged().filter_map(|(path, _)| names::object_source(path)));
        Some(paths)
    }

    fn note_complete_round(&mut self, kept: Vec<Kept>) {
        self.theirs.changed = Some(PagedSet::new());
        self.own.changed = Some(PagedSet::new());
        self.kept = kept;
    }
}

/// A round under way.
pub(super) struct Round<'a> {
    pub(super) origin: &'a Archive,
    /// The origin's catalog.
    pub(super) catalog: &'a Catalog,
    pub(super) writer: &'a mut Writer,
    pub(super) objects: &'a mut ObjectState,
    pub(super) unusable: &'a mut Unusable,
    pub(super) report: &'a mut CopyReport,
    pub(super) reporter: &'a Reporter,
}

/// What became of the files of a plan.
enum Outcome {
    Complete,
    /// Some are damaged in the origin, which changes the plan.
    Damaged,
    /// The origin has deleted some since its catalog was read.
    Outdated,
}

impl Round<'_> {
    /// Returns `false` if the origin's catalog is outdated; nothing of the round is recorded then.
    pub(super) async fn run(mut self) -> Result<bool> {
        self.maintain_own_index().await?;

        let mut copied = PagedSet::new();
        let (metadata, objects) = loop {
            let metadata = replica::plan_metadata(self.catalog, self.writer.catalog(), self.unusable);
            let Some(objects) = self.plan_objects(&metadata.kept, &copied).await? else { return Ok(false) };
            let files = metadata.files.copies.iter().filter(|file| !copied.contains(&file.to.path));
            match self.copy_files(files.cloned().collect(), &objects.copies).await? {
                Outcome::Complete => break (metadata, objects),
                Outcome::Damaged => copied = with_planned(copied, &metadata.files.copies, &objects.copies),
                Outcome::Outdated => return Ok(false),
            }
        };

        let kept = metadata.kept.clone();
        self.record(metadata, objects).await?;
        self.objects.note_complete_round(kept);
        Ok(true)
    }

    /// Rebuilds the replica's index if it is damaged, and merges it if it has many files.
    async fn maintain_own_index(&mut self) -> Result<()> {
        let bucket = self.writer.bucket().clone();
        let silent = progress::Reporter::none();
        let is_damaged = match self.objects.own.refresh(&bucket, self.writer.catalog()).await {
            Err(error) if error.kind == ErrorKind::IndexDamaged => true,
            read => read.map(|()| self.writer.catalog().lost_records().next().is_some())?,
        };
        if is_damaged {
            let rebuilt = rebuild::read_or_rebuild(self.writer, None, &Identities::default(), &silent).await;
            rebuilt.map_err(|error| about_replica(error.context("the replica")))?;
            self.reporter.warn(format!("the object index of the replica in {bucket} was damaged, and was rebuilt"));
            self.objects.own.refresh(&bucket, self.writer.catalog()).await?;
        }

        // the index in memory is intact, also if one of its files has been damaged since
        let own = self.writer.catalog();
        let has_damaged_file = own.pieces().any(|(_, piece)| own.is_damaged(&piece.stored.path));
        if !has_damaged_file && !own.index_merge_due() {
            return Ok(());
        }
        let merged = if let Some(merged) = rebuild::merge_newest(&bucket, own).await? {
            merged
        } else {
            let mut reading = rebuild::Reading::default();
            reading.index = std::mem::take(&mut self.objects.own).index;
            reading.merged(&bucket, own).await?
        };
        merged.record(self.writer, &silent).await?;
        self.objects.own.refresh(&bucket, self.writer.catalog()).await?;
        Ok(())
    }

    /// `None` if the origin has deleted an index file since its catalog was read.
    async fn plan_objects(&mut self, kept: &[Kept], copied: &PagedSet<StoredPath>) -> Result<Option<ObjectChanges>> {
        if let Err(error) = self.objects.theirs.refresh(self.origin.unguarded().bucket(), self.catalog).await {
            let is_replaced = error.kind == ErrorKind::IndexDamaged
                && !index_files(&self.origin.read_catalog().await?.catalog).starts_with(&index_files(self.catalog));
            return if is_replaced { Ok(None) } else { Err(error.context("the original archive")) };
        }

        let own = self.writer.catalog();
        let paths = self.objects.changed_paths(own, kept);
        let scope = ObjectScope { kept, paths: paths.as_ref(), unusable: self.unusable, copied };
        let origin = (self.catalog, &self.objects.theirs.index);
        Ok(Some(replica::plan_objects(origin, (own, &self.objects.own.index), scope)?))
    }

    /// Copies the files first: the origin deletes merged segments soonest.
    async fn copy_files(&mut self, files: Vec<FileCopy>, objects: &ObjectCopies) -> Result<Outcome> {
        let count = files.len() as u64 + objects.count();
        if count > 0 {
            self.reporter.found(count, files.iter().map(|file| file.to.len).sum::<u64>() + objects.bytes);
        }

        let origin = self.catalog;
        let to = self.writer.bucket();
        let (inline, files): (Vec<_>, Vec<_>) =
            files.into_iter().partition(|file| origin.inline_bytes(&file.from).is_some());
        let reporter = self.reporter;
        let stores = inline.iter().map(|file| async move {
            to.put(file.to.path.as_str(), origin.inline_bytes(&file.from).unwrap_or_default().to_vec()).await?;
            reporter.done(1, file.to.len);
            Ok::<_, Error>(())
        });
        futures::stream::iter(stores).buffer_unordered(to.parallel()).try_collect::<()>().await?;
        self.report.files += inline.len() as u64;
        self.report.bytes += inline.iter().map(|file| file.to.len).sum::<u64>();

        let mut failed = Unusable::new();
        let mut take = |file: FileCopy, outcome: Transfer| {
            self.reporter.done(1, file.to.len);
            if let Transfer::Unusable(what) = outcome {
                failed.insert(file.from, what);
            }
        };
        let written =
            transfer_all((self.origin.unguarded().bucket(), self.writer.bucket()), files, objects, &mut take).await?;
        self.report.files += written.files;
        self.report.bytes += written.bytes;

        if failed.is_empty() {
            return Ok(Outcome::Complete);
        }
        if self.has_expired_any(&failed).await? {
            return Ok(Outcome::Outdated);
        }
        self.unusable.extend(failed);
        Ok(Outcome::Damaged)
    }

    /// Whether the origin's retention explains one of the failures. Fails if the origin is gone.
    async fn has_expired_any(&self, failed: &Unusable) -> Result<bool> {
        let now = self
            .origin
            .unguarded()
            .expecting(Some(self.catalog.head()))
            .read_catalog()
            .await?
            .whole_but_checkpoints()?;
        if now.head() == self.catalog.head() {
            return Ok(false);
        }
        let current: BTreeSet<&StoredPath> = now.metadata_files().map(|stored| &stored.path).collect();
        let planned = self.catalog.metadata_files().map(|stored| &stored.path);
        if planned.filter(|path| failed.contains_key(*path)).any(|path| !current.contains(path)) {
            return Ok(true);
        }

        let objects = failed.keys().filter_map(|path| Some((path, names::object_source(path)?)));
        let objects: Vec<_> = objects.collect();
        if objects.is_empty() || index_files(&now) == index_files(self.catalog) {
            return Ok(false);
        }
        let index = read_index(self.origin.unguarded().bucket(), &now).await?;
        let stored = |index: &eyrie_catalog::Index, path: &StoredPath, source| {
            index.versions(source).map(|entry| entry.stored.clone()).find(|stored| stored.path == *path)
        };
        let planned = &self.objects.theirs.index;
        Ok(objects.iter().any(|(path, source)| stored(&index, path, source) != stored(planned, path, source)))
    }

    async fn record(&mut self, metadata: MetadataPlan, objects: ObjectChanges) -> Result<()> {
        let mut items = self.store_index(&objects).await?.into_iter().collect::<Vec<_>>();
        items.extend(self.store_keys().await?);
        items.extend(metadata.items);
        items.extend(metadata.files.items().chain(objects.files.items()));
        for record in replica::round_records(self.catalog, self.writer.catalog(), items) {
            self.writer.append(record).await?;
        }

        for FileChanges { damaged, repaired, .. } in [&metadata.files, &objects.files] {
            self.report.repaired += repaired.len() as u64;
            self.report.unusable.extend(damaged.iter().map(|file| format!("{}: {}", file.path, file.what)));
        }
        let skipped = metadata.skipped.iter();
        self.report
            .unusable
            .extend(skipped.map(|path| format!("{path} is damaged in the original archive, and was not copied")));
        let describe =
            |path| format!("{path} is damaged in the original archive, and the replica has only a part of this file");
        self.report.lacking.extend(metadata.lacking.iter().map(describe));
        Ok(())
    }

    /// Writes the files of new key rings from the origin's catalog, which has their content.
    async fn store_keys(&self) -> Result<Vec<CopiedItem>> {
        let additions = self.catalog.key_state().additions_to(self.writer.catalog().key_state());
        for keys in &additions {
            key_rings::store(self.writer.bucket(), keys).await?;
        }
        Ok(additions.into_iter().map(CopiedItem::KeyState).collect())
    }

    async fn store_index(&self, objects: &ObjectChanges) -> Result<Option<CopiedItem>> {
        if objects.lines.is_empty() {
            return Ok(None);
        }
        let lines = objects.lines.clone().into_iter();
        let stored = store_sorted(self.writer.bucket(), self.writer.catalog(), lines).await?;

        let added = objects.added;
        let objects = added.objects;
        let bytes = added.bytes;
        let stored_bytes = added.stored_bytes;
        Ok(Some(CopiedItem::Index(Piece { stored, removes: false, objects, bytes, stored_bytes, merged: None })))
    }
}

/// Adds the names of a plan that was executed. The next plan does not copy those that have failed either.
fn with_planned(copied: PagedSet<StoredPath>, files: &[FileCopy], objects: &ObjectCopies) -> PagedSet<StoredPath> {
    let mut names = Sorter::default();
    for name in copied.into_iter().chain(files.iter().map(|file| file.to.path.clone())).chain(objects.targets()) {
        names.push(name, ());
    }
    names.finish::<PagedList<_>>().into_iter().map(|(name, ())| name).collect()
}
