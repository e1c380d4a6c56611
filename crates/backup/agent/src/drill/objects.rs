//! Checks that the archive has the objects of a drill: all by their sizes, and all or a sample by their contents.

use std::time::Instant;

use eyrie_archive::limits::{CHECKED_BY_LISTING_MIN, LISTED_PER_REQUEST};
use eyrie_archive::neighbors::{StoredObject, in_reading_order};
use eyrie_archive::relocation::CurrentIndex;
use eyrie_archive::{Archive, Error, HeldFiles, Result};
use eyrie_capture::maintenance::verify;
use eyrie_catalog::index::ReferencedRange;
use eyrie_catalog::limits::{DAMAGED_NAMED_MAX, NAMED_MAX};
use eyrie_catalog::record::{DamagedFile, DrillCheck};
use eyrie_catalog::verify::Listing;
use eyrie_catalog::{Entry, names};
use eyrie_restore::whole::PreparedRestore;
use eyrie_text::plural;
use futures::{StreamExt, TryStreamExt};

use super::{Drill, DrillReport, millis};
use crate::limits::DRILL_OBJECTS_READ;

/// A request takes about as long as the transfer of this many bytes.
const REQUEST_WEIGHT: u64 = 1 << 20;

/// The objects that the revision needs.
pub(super) struct NeededObjects {
    files: HeldFiles,
    count: u64,
    entries: Box<dyn Iterator<Item = Entry>>,
    /// The entries of the needed objects, to take the sample from.
    sampled: Box<dyn Iterator<Item = Entry>>,
}

impl NeededObjects {
    pub(super) fn of(prepared: &PreparedRestore) -> Self {
        let count = prepared.plan().objects.as_ref().map_or(0, |objects| objects.wanted);
        Self {
            files: prepared.files().clone(),
            count,
            entries: Box::new(prepared.wanted()),
            sampled: Box::new(prepared.wanted()),
        }
    }
}

impl Drill<'_> {
    /// Checks that each object exists, and reads all of them or a sample. Adds the estimated time of their copy to the RTO.
    pub(super) async fn check_objects(&self, objects: NeededObjects, report: &mut DrillReport) {
        self.reporter.step("checking all objects");
        let NeededObjects { files, count, entries, sampled } = objects;
        let step = if self.request.read_data { 1 } else { count.div_ceil(DRILL_OBJECTS_READ as u64).max(1) };
        let is_many = count - count / step >= CHECKED_BY_LISTING_MIN;
        let listed = match is_many && count * LISTED_PER_REQUEST > self.catalog.totals().objects {
            // without a listing, each object is asked for
            true => list_files(self.archive).await.unwrap_or_default(),
            false => Listing::default(),
        };

        // The sample is read by itself, so that its rate is that of a restore.
        let began = Instant::now();
        let mut sample_weight = 0;
        let sample = sampled.step_by(step as usize).inspect(|entry| sample_weight += weigh(entry));
        let mut failed = self.check_all(&files, sample, true, report).await;
        let sample_took = began.elapsed();

        let mut all = DrillReport::default();
        let mut weight = 0;
        let unconfirmed = entries.zip(0..).filter_map(|(entry, at): (Entry, u64)| {
            let is_read = at % step == 0;
            all.objects += 1;
            all.objects_read += u64::from(is_read);
            all.object_bytes += entry.len;
            weight += weigh(&entry);
            (!is_read && !listed.confirms(&entry.stored)).then_some(entry)
        });
        failed += self.check_all(&files, unconfirmed, false, report).await;
        (report.objects, report.objects_read, report.object_bytes) = (all.objects, all.objects_read, all.object_bytes);

        if failed > 0 {
            report.failed_checks.insert(DrillCheck::ReadData);
        }
        if failed > NAMED_MAX {
            report.wrong.push(format!("{} failed the check", plural((failed - NAMED_MAX) as u64, "more object")));
        }
        if self.request.objects_to.is_none() && sample_weight > 0 {
            let copy_ms = millis(sample_took.mul_f64(weight as f64 / sample_weight as f64));
            report.rto_ms = report.store_ms.map(|store_ms| store_ms + copy_ms);
        }
    }

    /// Returns the number of objects that have failed.
    async fn check_all(
        &self,
        files: &HeldFiles,
        entries: impl Iterator<Item = Entry>,
        read: bool,
        report: &mut DrillReport,
    ) -> usize {
        let ordered = in_reading_order(entries.map(|entry| (entry, read)));
        let index = &CurrentIndex::new(files);
        let checks = ordered.map(|(object, read)| async move {
            let outcome = check_object(files, &object, read).await;
            // retention may have moved it into another pack
            let again =
                |files, moved: Entry| async move { check_object(&files, &StoredObject::alone(moved), read).await };
            let (entry, outcome) = index.follow(object.entry, outcome, again).await;
            let Err(error) = outcome else { return None };
            // the cause may also be a wrong key, or the bucket
            let damage = verify::find_damage(self.archive, &entry.stored).await;
            Some((entry, error, damage))
        });
        let mut checks = futures::stream::iter(checks).buffer_unordered(self.archive.parallel());
        let mut failed = 0;
        while let Some(checked) = checks.next().await {
            let Some((entry, error, damage)) = checked else { continue };
            failed += 1;
            if report.wrong.len() < NAMED_MAX {
                report.wrong.push(format!("object {}: {}", entry.source, error.what()));
                report.remedy.get_or_insert_with(|| error.remedy());
            }
            damage.into_iter().for_each(|what| self.note_damage(&entry, what, report));
        }
        failed
    }

    fn note_damage(&self, entry: &Entry, what: String, report: &mut DrillReport) {
        let (Some(full), Some(revision)) = (report.full, report.revision) else { return };
        let Some((line, _)) = self.catalog.full(full) else { return };
        if report.damaged.len() >= DAMAGED_NAMED_MAX {
            return;
        }

        let mut uses = entry.uses.clone();
        if !uses.iter().any(|one| one.meets(line.id, revision, revision)) {
            uses.push(ReferencedRange { timeline: line.id, from: revision, to: None });
        }
        report.damaged.push(DamagedFile { path: entry.stored.path.clone(), what, uses });
    }
}

/// The share of an object in the time of a copy.
fn weigh(entry: &Entry) -> u64 {
    entry.len + REQUEST_WEIGHT
}

/// The sizes of the archive's files with objects.
async fn list_files(archive: &Archive) -> Result<Listing> {
    let mut listed = Listing::default();
    let mut files = archive.list_object_files();
    while let Some(file) = files.try_next().await? {
        match names::pack_id(&file.key) {
            _ if file.stat.is_frozen => None,
            Some(id) => listed.packs.insert(id, file.stat.len),
            None => listed.files.insert(file.key, file.stat.len),
        };
    }
    Ok(listed)
}

async fn check_object(files: &HeldFiles, object: &StoredObject, read: bool) -> Result<()> {
    let entry = &object.entry;
    if !read {
        return files.check_object(entry, false).await;
    }
    let len = object.stream(files).await?.try_fold(0, async |sum, chunk| Ok(sum + chunk.len() as u64)).await?;
    if len == entry.len { Ok(()) } else { Err(Error::damaged(&entry.stored.path, "size mismatch")) }
}
