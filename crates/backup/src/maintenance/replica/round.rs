//! Executes one round: copies the planned files, then writes the records.

use std::collections::BTreeSet;

use eyrie_archive::catalog::Piece;
use eyrie_archive::index::encode_piece;
use eyrie_archive::record::CopiedItem;
use eyrie_archive::replica::{self, FileChanges, FileCopy, MetadataPlan, ObjectChanges, Unusable};
use eyrie_archive::retention::Kept;
use eyrie_archive::{Catalog, StoredPath, names};
use eyrie_object_storage::bucket::Bucket;
use eyrie_object_storage::crypto::{Identities, Recipients};
use eyrie_object_storage::ids;
use eyrie_object_storage::progress::Reporter;
use futures::{StreamExt, TryStreamExt};

use super::CopyReport;
use super::cached_index::{CachedIndex, index_files};
use super::transfer::{Transfer, transfer};
use crate::objects::rebuild;
use crate::repository::catalog::{self, Writer};
use crate::repository::index::read_index;
use crate::repository::upload;
use crate::{Error, ErrorKind, Result, progress};

/// What a copier knows about objects between its rounds.
#[derive(Debug, Default)]
pub(super) struct ObjectState {
    theirs: CachedIndex,
    own: CachedIndex,
    /// The last inputs for which nothing was to be done.
    settled: Option<ObjectInputs>,
}

/// Everything that the plan of objects depends on, if none is damaged.
#[derive(Debug, PartialEq, Eq)]
struct ObjectInputs {
    their_files: Vec<StoredPath>,
    own_files: Vec<StoredPath>,
    kept: Vec<Kept>,
}

/// A round under way.
pub(super) struct Round<'a> {
    pub(super) origin: &'a Bucket,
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

        let mut done = BTreeSet::new();
        let (metadata, objects) = loop {
            let metadata = replica::plan_metadata(self.catalog, self.writer.catalog(), self.unusable);
            let Some(objects) = self.plan_objects(&metadata.kept).await? else { return Ok(false) };
            // metadata first: the origin deletes merged segments soonest
            let copies = metadata.files.copies.iter().chain(&objects.files.copies);
            match self.copy_files(copies.collect(), &mut done).await? {
                Outcome::Complete => break (metadata, objects),
                Outcome::Damaged => {}
                Outcome::Outdated => return Ok(false),
            }
        };

        self.record(metadata, objects).await?;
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
            rebuilt.map_err(|error| error.context("the replica"))?;
            self.reporter.warn(format!("the object index of the replica in {bucket} was damaged, and was rebuilt"));
            self.objects.own.refresh(&bucket, self.writer.catalog()).await?;
        }

        // the index in memory is intact, also if one of its files has been damaged since
        let own = self.writer.catalog();
        if own.index_merge_due() || own.pieces().any(|(_, piece)| own.is_damaged(&piece.stored.path)) {
            let mut reading = rebuild::Reading::default();
            reading.index = std::mem::take(&mut self.objects.own).index;
            let merged = reading.merged(&bucket, own).await?;
            merged.record(self.writer, &silent).await?;
            self.objects.own.refresh(&bucket, self.writer.catalog()).await?;
        }
        Ok(())
    }

    /// `None` if the origin has deleted an index file since its catalog was read.
    async fn plan_objects(&mut self, kept: &[Kept]) -> Result<Option<ObjectChanges>> {
        let own = self.writer.catalog();
        let inputs =
            ObjectInputs { their_files: index_files(self.catalog), own_files: index_files(own), kept: kept.to_vec() };
        if self.objects.settled.as_ref() == Some(&inputs) && own.damaged().next().is_none() {
            return Ok(Some(ObjectChanges::default()));
        }

        if let Err(error) = self.objects.theirs.refresh(self.origin, self.catalog).await {
            let is_replaced = error.kind == ErrorKind::IndexDamaged
                && !index_files(&catalog::read(self.origin, None).await?.catalog).starts_with(&inputs.their_files);
            return if is_replaced { Ok(None) } else { Err(error.context("the origin")) };
        }

        let (theirs, own_index) = (&self.objects.theirs.index, &self.objects.own.index);
        let changes = replica::plan_objects((self.catalog, theirs), (own, own_index), kept, self.unusable)?;
        self.objects.settled = changes.lines.is_empty().then_some(inputs);
        Ok(Some(changes))
    }

    /// Copies the files that are not in `done`, and adds them to it.
    async fn copy_files(&mut self, mut files: Vec<&FileCopy>, done: &mut BTreeSet<StoredPath>) -> Result<Outcome> {
        files.retain(|file| !done.contains(&file.to.path));
        if !files.is_empty() {
            self.reporter.found(files.len() as u64, files.iter().map(|file| file.to.len).sum());
        }

        let (from, to) = (self.origin, self.writer.bucket());
        let origin = self.catalog;
        let copies = files.into_iter().map(|file| async move {
            let Some(bytes) = origin.inline_bytes(&file.from) else {
                return Ok::<_, Error>((file, transfer(from, to, file).await?));
            };
            to.put(file.to.path.as_str(), bytes.to_vec()).await?;
            Ok((file, Transfer::Copied))
        });
        let mut copies = futures::stream::iter(copies).buffer_unordered(to.parallel());
        let mut failed = Unusable::new();
        while let Some((file, outcome)) = copies.try_next().await? {
            self.reporter.done(1, file.to.len);
            if let Transfer::Unusable(what) = outcome {
                failed.insert(file.from.clone(), what);
                continue;
            }
            if outcome == Transfer::Copied {
                self.report.files += 1;
                self.report.bytes += file.to.len;
            }
            done.insert(file.to.path.clone());
        }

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
        let now = catalog::read(self.origin, Some(self.catalog.head())).await?.whole_but_checkpoints()?;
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
        let index = read_index(self.origin, &now).await?;
        let stored = |index: &eyrie_archive::Index, path: &StoredPath, source| {
            index.versions(source).map(|entry| entry.stored.clone()).find(|stored| stored.path == *path)
        };
        let planned = &self.objects.theirs.index;
        Ok(objects.iter().any(|(path, source)| stored(&index, path, source) != stored(planned, path, source)))
    }

    async fn record(&mut self, metadata: MetadataPlan, objects: ObjectChanges) -> Result<()> {
        let mut items = self.store_index(&objects).await?.into_iter().collect::<Vec<_>>();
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
            .extend(skipped.map(|path| format!("{path}: it is damaged in the origin, and was left out")));
        let describe = |path| format!("{path}: it is damaged in the origin, and the replica has only a part of it");
        self.report.lacking.extend(metadata.lacking.iter().map(describe));
        Ok(())
    }

    async fn store_index(&self, objects: &ObjectChanges) -> Result<Option<CopiedItem>> {
        if objects.lines.is_empty() {
            return Ok(None);
        }
        let (after, nonce) = (self.writer.catalog().head().seq, ids::random_hex(4));
        let name = |encoding| names::index(after, &nonce, encoding);
        let content = encode_piece(&objects.lines).into();
        let stored = upload::bytes(self.writer.bucket(), &Recipients::none(), name, content).await?.stored;

        let added = objects.added;
        let (objects, bytes, stored_bytes) = (added.objects, added.bytes, added.stored_bytes);
        Ok(Some(CopiedItem::Index(Piece { stored, removes: false, objects, bytes, stored_bytes, merged: None })))
    }
}
