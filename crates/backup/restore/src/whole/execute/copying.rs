//! Copies the objects of a plan, and confirms that the bucket has them.
//!
//! | object | requests |
//! |---|---|
//! | in a pack | one read for it and its neighbors, one write |
//! | small | one read, one write |
//! | large | see [`objects`] |
//!
//! If there are many, one listing at the end confirms them all. Otherwise each is confirmed after its write.

use eyrie_archive::damage::is_damage;
use eyrie_archive::findings::Remedy;
use eyrie_archive::limits::{CHECKED_BY_LISTING_MIN, LISTED_PER_REQUEST};
use eyrie_archive::neighbors::{StoredObject, in_reading_order};
use eyrie_archive::relocation::CurrentIndex;
use eyrie_archive::{Error, ErrorKind, HeldFiles, Result, content};
use eyrie_catalog::{Entry, SourcePath, names};
use eyrie_milvus_formats::rebuild::is_derived;
use eyrie_object_storage::bucket::Stat;
use eyrie_object_storage::progress::Reporter;
use eyrie_paged::{PagedList, PagedSet};
use futures::{StreamExt, TryStreamExt};

use super::objects;
use super::recorder::Recorder;
use crate::limits::RESTORED_AT_ONCE_LEN_MAX;
use crate::render::Operation;
use crate::whole::object_findings::ObjectFindings;
use crate::whole::plan::{Listing, ObjectAction, ObjectTarget, PlannedObject, PreparedRestore, list_existing};
use crate::whole::shards::Receipt;

/// What was copied.
#[derive(Default)]
pub(super) struct Copied {
    pub(super) objects: u64,
    pub(super) bytes: u64,
    /// The objects that a partial restore has skipped, because they are damaged.
    pub(super) damaged: PagedSet<SourcePath>,
    /// The damaged objects that another copy of the archive has provided.
    pub(super) taken_elsewhere: u64,
    /// The findings of the plan, and these objects.
    pub(super) findings: ObjectFindings,
}

/// The copying under way.
struct Copying<'a> {
    restore: &'a PreparedRestore,
    target: ObjectTarget,
    index: CurrentIndex,
    is_confirmed_by_listing: bool,
}

impl PreparedRestore {
    /// Copies the missing objects.
    pub(super) async fn copy_objects(&self, reporter: &Reporter) -> Result<Copied> {
        let mut copied = Copied { findings: self.objects.findings.clone(), ..Copied::default() };
        let (Some(to), Some(plan)) = (&self.objects.target, &self.plan.objects) else { return Ok(copied) };
        if plan.creates_bucket {
            reporter.step("creating the bucket");
            to.bucket.create_bucket().await?;
        }

        let is_many = plan.copy >= CHECKED_BY_LISTING_MIN && plan.copy * LISTED_PER_REQUEST > self.objects.existing;
        let copying = Copying {
            restore: self,
            target: to.clone().expecting(self.objects.planned.keys()),
            index: CurrentIndex::new(&self.archive),
            is_confirmed_by_listing: is_many || self.request.shard.is_some(),
        };
        let recorder = Recorder::new(self, &copying.target, copying.is_confirmed_by_listing, reporter);
        recorder.add_compared().await;
        if plan.copy > 0 && !self.objects.planned.is_empty() {
            reporter.step("copying objects");
            reporter.found(plan.copy, plan.copy_bytes);
            copying.copy_all(&mut copied, &recorder, reporter).await?;
            copied.taken_elsewhere = copying.index.count_taken_elsewhere();
        }
        if copying.is_confirmed_by_listing && (copied.objects > 0 || self.request.shard.is_some()) {
            reporter.step("checking that the bucket has the objects");
            let listing = list_existing(&copying.target).await?;
            copying.confirm(&listing, &copied.damaged).await?;
            copying.leave_receipt(&listing, &copied.damaged).await?;
            recorder.add_listed(&listing, |entry| !copied.damaged.contains(&entry.source)).await;
        }
        recorder.write().await;
        Ok(copied)
    }
}

impl Copying<'_> {
    async fn copy_all(&self, copied: &mut Copied, recorder: &Recorder<'_>, reporter: &Reporter) -> Result<()> {
        let restore = self.restore;
        let planned = restore.objects.planned.values().filter(|object| object.action != ObjectAction::Keep);
        let ordered = in_reading_order(planned.map(|object| (object.entry, (object.action, object.owner))));
        let copies = ordered.map(|(object, (action, owner))| async move {
            let outcome = self.copy_from_any_place(&object, action).await;
            (object.entry, action, owner, outcome)
        });

        // a stage of its own, so that no copy waits for a record
        let parallel = self.target.bucket.parallel();
        let copies = futures::stream::iter(copies).buffer_unordered(parallel);
        let recorded = copies.map(|(entry, action, owner, outcome)| async move {
            if let Ok(confirmed) = &outcome {
                recorder.add_written(&entry, action, confirmed.as_ref()).await;
            }
            (entry, owner, outcome.map(drop))
        });
        let mut copies = recorded.buffer_unordered(parallel);
        while let Some((entry, owner, outcome)) = copies.next().await {
            reporter.done(1, entry.len);
            match outcome {
                Ok(()) => (copied.objects, copied.bytes) = (copied.objects + 1, copied.bytes + entry.len),
                Err(error) if !is_damage(&error) => return Err(error),
                Err(error) if !restore.request.partial => return Err(self.advise_on_damage(error, &entry)),
                Err(_) => {
                    let collection = restore.objects.owners.name(owner);
                    copied.findings.add_lost(collection, entry.source.as_str(), "damaged in the archive");
                    copied.damaged.insert(entry.source);
                }
            }
        }
        Ok(())
    }

    /// Retention may move an object into another pack at any time, and a replica may have one that is damaged.
    async fn copy_from_any_place(&self, object: &StoredObject, action: ObjectAction) -> Result<Option<Stat>> {
        let outcome = self.copy(&self.restore.archive, object, action).await;
        let again =
            |archive: HeldFiles, entry| async move { self.copy(&archive, &StoredObject::alone(entry), action).await };
        self.index.follow(object.entry.clone(), outcome, again).await.1
    }

    /// Returns the metadata of the copy, if a request has confirmed it.
    async fn copy(&self, archive: &HeldFiles, object: &StoredObject, action: ObjectAction) -> Result<Option<Stat>> {
        let entry = &object.entry;
        let to = &self.target.bucket;
        let name = self.target.name(&entry.source);
        if let Some(file) = self.restore.objects.moved.get(&entry.source) {
            return objects::write_moved(archive, (file, &entry.stored), to, &name).await.map(|()| None);
        }
        if entry.len > RESTORED_AT_ONCE_LEN_MAX && names::packed_at(&entry.stored.path).is_none() {
            let copied = match action {
                ObjectAction::Replace => objects::replace(archive, entry, to, &name).await,
                ObjectAction::Copy | ObjectAction::Keep => objects::copy(archive, entry, to, &name).await,
            };
            return copied.map(Some);
        }

        let content = object.stream(archive).await?;
        to.with_any_name().put(&name, content::joined(content).await?).await?;
        if self.is_confirmed_by_listing { Ok(None) } else { objects::confirm(to, &name, entry.len).await.map(Some) }
    }

    /// Checks that the bucket has all objects with their sizes. The listing may be stale.
    async fn confirm(&self, listing: &Listing, damaged: &PagedSet<SourcePath>) -> Result<()> {
        let is_listed = |entry: &Entry| listing.objects.read(&entry.source, |existing| existing.len) == Some(entry.len);
        let unlisted: PagedList<Entry> = self.restored(damaged).filter(|entry| !is_listed(entry)).collect();

        let checks = unlisted.into_iter().map(|entry| async move {
            objects::confirm(&self.target.bucket, &self.target.name(&entry.source), entry.len).await.map(drop)
        });
        futures::stream::iter(checks).buffer_unordered(self.target.bucket.parallel()).try_collect().await
    }

    /// Tells the last step what a shard has verified.
    async fn leave_receipt(&self, listing: &Listing, damaged: &PagedSet<SourcePath>) -> Result<()> {
        let Some(shard) = self.restore.request.shard else { return Ok(()) };
        let listed = self.restored(damaged).filter_map(|entry| {
            let existing = listing.objects.get(&entry.source)?;
            Some((entry, existing))
        });
        match Receipt::of(shard, listed) {
            Some(receipt) => receipt.write(&self.target.bucket, &self.target.at.prefix()).await,
            None => Ok(()),
        }
    }

    /// The objects that have their archived content now.
    fn restored(&self, damaged: &PagedSet<SourcePath>) -> impl Iterator<Item = Entry> {
        let entries = self.restore.objects.planned.values().map(|object: PlannedObject| object.entry);
        entries.filter(move |entry| !damaged.contains(&entry.source))
    }

    fn advise_on_damage(&self, error: Error, entry: &Entry) -> Error {
        let cause = format!(
            "the archived copy of {} is damaged: {}. The damaged copy has replaced nothing in the bucket",
            entry.source,
            error.what()
        );
        let remedy = if is_derived(entry.source.as_str()) && self.restore.request.operation() != Operation::Drill {
            Remedy::RecordIndexDamage
        } else {
            Remedy::SkipDamagedObjects(self.restore.plan.point.into())
        };
        Error::new(ErrorKind::Damaged, cause).advise(remedy).caused_by(error)
    }
}
