//! Makes the plan from the keys of a recovery point: what is restored, what is changed, where objects go; and detects
//! conflicts.

use std::collections::BTreeMap;
use std::time::Instant;

use eyrie_archive::restore::{Objects as PlanObjects, RestoreOptions, RestoreSteps, Step, restore_plan};
use eyrie_archive::{Catalog, Entry, Index, RecoveryPoint, Revision, Scope, SourcePath, Timeline, UnixMillis};
use eyrie_milvus::consistency::KeysToRemove;
use eyrie_milvus::{Description, Layout, ObjectRoot, TransformReport};
use eyrie_object_storage::bucket::Bucket;
use eyrie_object_storage::crypto::Identities;
use eyrie_object_storage::progress::Reporter;

use super::documents::{self, DocumentSource};
use super::instances::{InstanceSplit, LeftOut};
use super::metadata::Metadata;
use super::milvus::{self, MilvusInstance};
use super::milvus_snapshots::{MilvusSnapshots, MovedFiles};
use super::objects::{self, ObjectTarget, Present};
use super::{ObjectsPlan, PreparedRestore, RestorePlan, downgrade};
use crate::limits::RATE_BYTES_MIN;
use crate::objects::{misplaced, rebuild};
use crate::repository::catalog;
use crate::restore::live_keys::{Edit, LiveKeys};
use crate::restore::request::{InstanceSelection, ObjectMode, Request};
use crate::restore::system_buckets::Adjustment;
use crate::restore::targets::MetadataTarget;
use crate::{Error, ErrorKind, Result};

/// State for planning.
pub(super) struct Planner<'a> {
    pub(super) archive: &'a Bucket,
    pub(super) identities: &'a Identities,
    pub(super) request: &'a Request,
    pub(super) catalog: &'a Catalog,
    /// What is restored.
    pub(super) point: &'a RecoveryPoint,
    /// Notes for the user.
    pub(super) notes: Vec<String>,
}

/// How objects are handled.
struct ChosenObjects {
    steps: RestoreSteps,
    plan: Option<ObjectsPlan>,
    copies: Vec<(Entry, String)>,
    wanted: Vec<Entry>,
    /// Per Milvus instance: keys to remove, because their objects are missing.
    keys_to_remove: Vec<KeysToRemove>,
    /// The object roots at the source and at the target.
    roots: Option<(ObjectRoot, ObjectRoot)>,
}

/// What is restored of Milvus and its objects.
struct Selection {
    found: Vec<MilvusInstance>,
    left_out: Vec<LeftOut>,
    /// Removes the keys of instances that are left out.
    removals: Vec<Edit>,
    moved: MovedFiles,
    objects: ChosenObjects,
}

impl<'p> Planner<'p> {
    /// Makes the plan.
    pub(super) async fn plan(
        mut self,
        metadata: Metadata,
        reporter: &Reporter,
        began: Instant,
    ) -> Result<PreparedRestore> {
        let (archive, request, point) = (self.archive, self.request, self.point);
        let source_digest = metadata.keys.digest().clone();
        let keys = metadata.keys;
        let Selection { found, left_out, removals, moved, objects } =
            self.select(&keys, metadata.revision, reporter).await?;
        let milvus = found.iter().map(|found| Description::of(&found.layout, &found.catalog)).collect();
        let mut not_restored = objects.steps.lost.clone();
        if request.metadata.is_some() {
            not_restored.extend(left_out.iter().map(ToString::to_string));
        }
        let (keys, changes) = self.change_keys(keys, removals, &found, objects.keys_to_remove, objects.roots)?;
        not_restored.extend(changes.iter().flat_map(|report| report.lost.iter().map(ToString::to_string)));
        let final_revision = self.final_revision(&keys)?;
        let mut buckets = metadata.buckets;
        let adjustment = buckets.adjust(&keys, final_revision, request.disable_auth);
        self.note_adjustment(&adjustment);
        self.note_clocks(&changes);
        let mut notes = objects.steps.notes.clone();
        notes.extend(self.notes);
        let bytes_to_copy = objects.plan.as_ref().map_or(0, |plan| plan.copy_bytes);
        let plan = RestorePlan {
            archive: self.catalog.archive().to_string(),
            from: archive.to_string(),
            timeline: point.timeline,
            revision: Revision(metadata.revision),
            at_ms: UnixMillis(metadata.at_ms),
            full: point.full.taken.revision,
            segments: point.tail.len(),
            source_digest,
            restored_digest: keys.digest().clone(),
            final_revision: Revision(final_revision),
            metadata: request.metadata.as_ref().map(MetadataTarget::names).unwrap_or_default(),
            objects: objects.plan,
            milvus,
            left_out: if request.metadata.is_some() { left_out } else { Vec::new() },
            changes,
            not_restored,
            notes,
            read_bytes: metadata.stored_bytes,
            objects_secs: estimated_secs(bytes_to_copy, metadata.stored_bytes, began),
            steps: objects.steps,
        };
        Ok(PreparedRestore {
            archive: archive.clone(),
            identities: self.identities.clone(),
            request: request.clone(),
            plan,
            keys,
            buckets,
            copies: objects.copies,
            wanted: objects.wanted.into_iter().map(|entry| moved.archived(entry)).collect(),
            moved,
            queue_steps: milvus::queue_steps(&found),
            full: point.full.seq,
            began,
        })
    }

    /// Selects the Milvus instances and the objects to restore.
    async fn select(&mut self, keys: &LiveKeys, revision: i64, reporter: &Reporter) -> Result<Selection> {
        let (request, timeline) = (self.request, self.timeline());
        if matches!(request.objects, ObjectMode::Unspecified) && timeline.source.objects {
            let cause = "this archive contains objects, but no target bucket was given";
            return Err(Error::new(ErrorKind::Request, cause)
                .advise("add --to-bucket ADDRESS; or, if the bucket of Milvus is intact, --metadata-only"));
        }
        let mut index = self.index(revision).await?;
        let mut target = request.objects.to().map(|to| ObjectTarget::new(to, || milvus::root_of(&index)));
        let division = InstanceSplit::of(keys, timeline, &self.which())?;
        let (left_out, removals) = (division.report(timeline), division.removals(keys));
        if request.metadata.is_some() {
            self.notes.extend(division.notes(timeline));
        }
        let wanted = division.wanted.len();
        let found = match (&request.changes, &mut target) {
            (None, None) => Vec::new(),
            (_, target) => self.read_milvus(keys, division.wanted, target.as_mut(), &index).await?,
        };
        if let Some(changes) = &request.changes {
            self.notes.extend(downgrade::check(keys, &found, wanted, changes)?);
        }
        let moved = MovedFiles::of(found.iter().map(|one| &one.snapshots), &mut index);
        let objects = self.choose_objects(&found, &index, target, reporter).await?;
        Ok(Selection { found, left_out, removals, moved, objects })
    }

    /// The objects that the archive has for this revision; none if no bucket is involved.
    async fn index(&mut self, revision: i64) -> Result<Index> {
        match self.request.objects.to() {
            None => Ok(Index::new()),
            Some(_) => {
                let reading = rebuild::read(self.archive, self.catalog, None, self.identities).await?;
                self.notes.extend(reading.description());
                Ok(reading.index.as_of(self.point.timeline, Revision(revision)))
            }
        }
    }

    /// Changes the keys so that Milvus can start with them, if requested.
    fn change_keys(
        &self,
        keys: LiveKeys,
        removals: Vec<Edit>,
        found: &[MilvusInstance],
        keys_to_remove: Vec<KeysToRemove>,
        roots: Option<(ObjectRoot, ObjectRoot)>,
    ) -> Result<(LiveKeys, Vec<TransformReport>)> {
        let Some(changes) = self.request.changes.as_ref().filter(|_| self.request.metadata.is_some()) else {
            return Ok((keys, Vec::new()));
        };
        let (edits, reports) = milvus::edits(&keys, removals, found, keys_to_remove, changes, roots)?;
        Ok((keys.edit(edits)?, reports))
    }

    /// The latest revision of the restored store.
    fn final_revision(&self, keys: &LiveKeys) -> Result<i64> {
        let overflow = || {
            Error::new(ErrorKind::Request, "--bump-revision overflows the revision (64-bit)")
                .advise("choose a smaller --bump-revision")
        };
        keys.revision.checked_add_unsigned(self.request.bump_revision).ok_or_else(overflow)
    }

    /// The timeline of the recovery point.
    fn timeline(&self) -> &'p Timeline {
        self.catalog.timeline(self.point.timeline).unwrap_or_else(|| self.catalog.current())
    }

    /// Which Milvus instances are included, given the other options.
    fn which(&self) -> InstanceSelection {
        let request = self.request;
        let restores_objects = matches!(request.objects, ObjectMode::Restore(_));
        match (&request.changes, &request.metadata) {
            // keys are restored unmodified
            (None, Some(_)) => InstanceSelection::All,
            (None, None) => InstanceSelection::Archived,
            // objects stay in place, for all instances
            (Some(changes), Some(_)) if changes.which == InstanceSelection::Archived && !restores_objects => {
                InstanceSelection::All
            }
            (Some(changes), _) => changes.which.clone(),
        }
    }

    /// Reads each instance to be restored. If the given object root differs from the archived one, the archive's is
    /// used.
    async fn read_milvus(
        &mut self,
        keys: &LiveKeys,
        wanted: Vec<Layout>,
        target: Option<&mut ObjectTarget<'_>>,
        index: &Index,
    ) -> Result<Vec<MilvusInstance>> {
        let timeline = self.timeline();
        let Some(target) = target else { return milvus::read(keys, timeline, wanted, None, &mut self.notes) };
        let mut found = milvus::read(keys, timeline, wanted.clone(), Some(&target.from), &mut self.notes)?;
        if let Some(root) = milvus::other_root(&found, index) {
            target.set_source_root(root);
            self.note_new_root(target);
            found = milvus::read(keys, timeline, wanted, Some(&target.from), &mut Vec::new())?;
        }
        let source = match self.request.objects {
            ObjectMode::Restore(_) => {
                DocumentSource::Archive { bucket: self.archive, identities: self.identities, index }
            }
            _ => DocumentSource::Bucket(target),
        };
        for one in &mut found {
            let Some(references) = &mut one.references else { continue };
            documents::read(references, &source).await?;
            one.snapshots = match &self.request.changes {
                Some(changes) if changes.is_downgrade(&one.layout) => MilvusSnapshots::none(references),
                Some(_) if target.from != target.at => {
                    MilvusSnapshots::moved(references, &source, target, &mut self.notes).await?
                }
                _ => MilvusSnapshots::default(),
            };
            self.notes.extend(references.foreign().into_iter().map(|folder| {
                format!(
                    "Milvus reads rows from {folder}, which is neither in its bucket nor in this archive: make sure \
                     that these files exist"
                )
            }));
        }
        Ok(found)
    }

    async fn choose_objects(
        &mut self,
        found: &[MilvusInstance],
        index: &Index,
        target: Option<ObjectTarget<'_>>,
        reporter: &Reporter,
    ) -> Result<ChosenObjects> {
        let names: Vec<String> = self.request.metadata.as_ref().map(MetadataTarget::names).unwrap_or_default();
        let mut chosen = ChosenObjects {
            steps: self.steps(&names, None)?,
            plan: None,
            copies: Vec::new(),
            wanted: Vec::new(),
            keys_to_remove: found.iter().map(|_| Default::default()).collect(),
            roots: None,
        };
        let Some(target) = target else {
            if self.timeline().source.objects {
                self.notes.push(
                    "objects were not checked: the bucket must contain every object that this metadata references"
                        .into(),
                );
            }
            return Ok(chosen);
        };
        if matches!(self.request.objects, ObjectMode::Restore(_)) {
            self.choose_copies(&mut chosen, found, index, &target, &names, reporter).await?;
        } else {
            reporter.step("checking the objects in the bucket");
            chosen.keys_to_remove = self.check_objects(found, &target).await?;
        }
        chosen.roots = Some((target.from, target.at));
        Ok(chosen)
    }

    /// Checks that the target has all required objects, and returns the keys to remove for each instance.
    async fn check_objects(&self, found: &[MilvusInstance], target: &ObjectTarget<'_>) -> Result<Vec<KeysToRemove>> {
        let existing = objects::list_existing(target).await?.into_values();
        let existing = existing.map(|(name, len)| (name.as_str().to_owned(), len)).collect();
        let checks = milvus::consistency(found, &existing);
        if let Some(missing) = milvus::missing(&checks).filter(|_| !self.request.partial) {
            let references = found.iter().filter_map(|found| found.references.as_ref());
            if let Some(error) = misplaced::not_there(target.bucket, references, &target.at).await {
                return Err(error);
            }
            let cause = format!(
                "this metadata does not match the objects in {}: {missing}. Milvus would not load these collections, \
                 and its garbage collection could delete their remaining objects",
                target.bucket
            );
            return Err(Error::new(ErrorKind::Request, cause)
                .advise("restore the objects, too: leave out --metadata-only, add --into-existing"));
        }
        Ok(milvus::keys_to_remove(checks))
    }

    /// Determines the objects to copy into the target.
    async fn choose_copies(
        &self,
        chosen: &mut ChosenObjects,
        found: &[MilvusInstance],
        index: &Index,
        target: &ObjectTarget<'_>,
        names: &[String],
        reporter: &Reporter,
    ) -> Result<()> {
        let wanted = milvus::wanted(found, index)?;
        let entries: BTreeMap<SourcePath, &Entry> =
            wanted.keys().filter_map(|path| Some((path.clone(), index.get(path.as_str())?))).collect();
        reporter.step("checking the bucket");
        let Present { known, others, example } = objects::compare(target, &entries, reporter).await?;
        if others > 0 && !target.into_existing {
            let cause = format!(
                "{} is not empty: it has {others} objects that do not belong to this point in time, for example {}",
                target.bucket,
                example.unwrap_or_default()
            );
            return Err(Error::new(ErrorKind::Request, cause).advise(
                "choose an empty bucket or another root path; or, to add missing objects to a bucket in use: \
                 --into-existing",
            ));
        }
        let in_archive: BTreeMap<String, u64> =
            index.entries().map(|entry| (entry.source.as_str().to_owned(), entry.len)).collect();
        let objects = PlanObjects { wanted: &wanted, present: &known, index };
        chosen.steps = self.steps(names, Some(objects))?;
        chosen.keys_to_remove = milvus::keys_to_remove(milvus::consistency(found, &in_archive));
        let copies = chosen.steps.steps.iter().filter_map(|step| match step {
            Step::CopyObject { object } => Some((object.clone(), target.name(&object.source))),
            _ => None,
        });
        chosen.copies = copies.collect();
        let all: Vec<&Entry> = chosen.copies.iter().map(|(entry, _)| entry).collect();
        objects::check_identities(self.archive, self.identities, &all).await?;
        chosen.plan = Some(ObjectsPlan {
            to: target.bucket.to_string(),
            prefix: target.at.prefix(),
            wanted: entries.len() as u64,
            copy: chosen.steps.objects,
            copy_bytes: chosen.steps.object_bytes,
            present: chosen.steps.present,
        });
        chosen.wanted = entries.into_values().cloned().collect();
        Ok(())
    }

    fn steps(&self, names: &[String], objects: Option<PlanObjects<'_>>) -> Result<RestoreSteps> {
        let scope = match (&objects, self.request.partial) {
            (Some(_), false) => Scope::Everything,
            (Some(_), true) => Scope::Partial,
            (None, _) => Scope::MetadataOnly,
        };
        Ok(restore_plan(self.point, &RestoreOptions { scope, members: names, objects })?)
    }

    fn note_new_root(&mut self, target: &ObjectTarget<'_>) {
        if matches!(self.request.objects, ObjectMode::Restore(_)) && target.from.prefix() != target.at.prefix() {
            self.notes.push(format!(
                "the objects move from `{}` to `{}`: Milvus's minio.rootPath must be the new path",
                target.from.prefix(),
                target.at.prefix()
            ));
        }
    }

    fn note_adjustment(&mut self, adjustment: &Adjustment) {
        let full = self.point.full.taken.revision;
        let at = self.point.full.taken.taken_at_ms;
        if !self.point.tail.is_empty() {
            let users = if adjustment.auth { ", which are enforced," } else { "" };
            self.notes.push(format!(
                "users and roles{users} and the TTLs of leases are those of the full snapshot of revision {full} ({at})"
            ));
        }
        if adjustment.unknown_leases > 0 {
            self.notes.push(format!(
                "{} keys are attached to {} leases that were created after that full snapshot: these leases get one \
                 hour from the start of the store",
                adjustment.on_unknown_leases, adjustment.unknown_leases
            ));
        }
        if adjustment.alarms_dropped > 0 {
            self.notes.push("the source's alarm about a full disk (NOSPACE) is not restored".into());
        }
        if adjustment.corrupt {
            self.notes.push("the source's alarm about corrupt data (CORRUPT) is restored, too".into());
        }
    }

    fn note_clocks(&mut self, changes: &[TransformReport]) {
        let clock = changes.iter().filter_map(|change| change.clock_ms).max().and_then(|ms| i64::try_from(ms).ok());
        let now = catalog::now();
        if let Some(clock) = clock.filter(|clock| *clock > now.0) {
            self.notes.push(format!(
                "this machine's clock ({now}) is behind Milvus's ({}): start Milvus only after that time, or it may \
                 assign duplicate ids",
                UnixMillis(clock)
            ));
        }
    }
}

/// Estimates how long copying takes, from the rate at which the metadata was read; `None` if too little was read.
fn estimated_secs(bytes_to_copy: u64, read_bytes: u64, began: Instant) -> Option<u64> {
    let rate = read_bytes / began.elapsed().as_secs().max(1);
    (read_bytes >= RATE_BYTES_MIN && rate > 0).then(|| bytes_to_copy / rate)
}
