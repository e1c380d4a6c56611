//! Lets the mirror record the copies of shards instead of copying these objects.
//!
//! The tracker still decides which objects are needed, and since when. A pack is recorded at once with all its objects
//! that are waiting, as if the mirror had just stored it.

use std::collections::BTreeSet;

use eyrie_archive::progress::{Event, Reporter};
use eyrie_archive::{ErrorKind, Result};
use eyrie_catalog::names::{self, PackId};
use eyrie_catalog::packs::pack_of;
use eyrie_catalog::receipts::ShardCopy;
use eyrie_catalog::{Catalog, Revision};
use eyrie_object_storage as storage;
use eyrie_paged::{PagedMap, Sorter};
use eyrie_text::{byte_size, command, plural};
use serde::Serialize;
use tokio::task::spawn_blocking;
use tokio::time::Instant;

use super::receipts::{self, Confirmed, ReceiptFile};
use crate::limits::{RECEIPT_COPIES, SHARDS_NAMED_MAX};
use crate::objects::copy::Copier;
use crate::objects::tracker::{RecordedFiles, Wanted};
use crate::objects::{Finished, Mirror};

/// What a backup has found of the shards, and adopted from them.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize)]
pub struct AdoptionSummary {
    /// The number of shards, as the newest receipt states it.
    pub count: u32,
    /// The numbers of those that have not ended, or have used other recipients.
    pub incomplete: Vec<u32>,
    /// Objects adopted in this run.
    pub objects: u64,
    pub bytes: u64,
}

/// An adoption in progress.
#[derive(Debug)]
pub(in crate::objects) struct Adoption {
    files: Vec<ReceiptFile>,
    /// The adoption ends when all objects of this revision are recorded or known to be missing.
    until: Revision,
    may_delete: bool,
    reporter: Reporter,
    stage: Stage,
}

#[derive(Debug)]
enum Stage {
    /// Nothing is copied until it is known what the shards have.
    Reading,
    Adopting(Box<Adoptable>),
    Removing,
}

/// The copies that may be recorded.
#[derive(Debug, Default)]
pub(in crate::objects) struct Adoptable {
    copies: PagedMap<String, ShardCopy>,
    /// The paths of those in packs.
    by_pack: PagedMap<(PackId, String), ()>,
    packs: BTreeSet<PackId>,
    summary: AdoptionSummary,
}

impl Mirror {
    /// Reads these receipts in the background, and then adopts what they confirm. `prefix` is Milvus's root path,
    /// and `until` the source's present revision. No earlier writer may still be deleting objects.
    pub(crate) fn adopt_from_shards(
        &mut self,
        files: Vec<ReceiptFile>,
        prefix: String,
        until: Revision,
        catalog: Catalog,
        may_delete: bool,
        reporter: Reporter,
    ) {
        let copier = self.copier.clone();
        let recorded = self.tracker.recorded_files();
        let reading = read(copier, files.clone(), prefix, catalog, recorded, reporter.clone());
        let checking = reporter.clone();
        self.jobs.spawn(async move {
            checking.report(Event::CheckingShards(true));
            let outcome = reading.await;
            checking.report(Event::CheckingShards(false));
            Finished::Receipts(outcome.map(Box::new))
        });
        self.adoption = Some(Adoption { files, until, may_delete, reporter, stage: Stage::Reading });
    }

    /// Whether an adoption has not ended yet.
    pub(crate) fn is_adopting(&self) -> bool {
        self.adoption.is_some()
    }

    /// What was adopted; `None` if there were no shards.
    pub(crate) fn adopted(&self) -> Option<AdoptionSummary> {
        self.adopted.clone()
    }

    /// The packs in which objects may still be adopted.
    pub(in crate::objects) fn adoptable_packs(&self) -> BTreeSet<PackId> {
        match self.adoption.as_ref().map(|adoption| &adoption.stage) {
            Some(Stage::Adopting(adoptable)) => adoptable.packs.clone(),
            _ => BTreeSet::new(),
        }
    }

    /// Begins to adopt.
    ///
    /// # Errors
    /// A bucket did not respond: another attempt costs less than copying everything again.
    pub(in crate::objects) fn take_in_receipts(&mut self, outcome: Result<Box<Adoptable>>) -> Result<()> {
        let Some(adoption) = &mut self.adoption else { return Ok(()) };
        let what = "cannot check the copies of the shards";
        match outcome {
            Ok(adoptable) => {
                let (objects, bytes) = self.adopted.as_ref().map_or((0, 0), |so_far| (so_far.objects, so_far.bytes));
                self.adopted = Some(AdoptionSummary { objects, bytes, ..adoptable.summary.clone() });
                adoption.stage = Stage::Adopting(adoptable);
            }
            Err(error) if error.kind == ErrorKind::Storage(storage::ErrorKind::Unavailable) => {
                return Err(error.context(what));
            }
            Err(error) => {
                let cause = error.what();
                let next = error.next_step(adoption.reporter.flags());
                adoption.reporter.warn(format!(
                    "{what}, so this backup copies all objects itself: {cause}. To use the shards' copies, stop this \
                     backup, and {next}"
                ));
                adoption.stage = Stage::Adopting(Box::default());
            }
        }
        Ok(())
    }

    /// The next objects to copy, at most `max`. Those that a shard has copied are adopted instead.
    pub(in crate::objects) fn take_unadopted(&mut self, max: usize) -> Vec<Wanted> {
        let mut wanted = Vec::new();
        match self.adoption.as_ref().map(|adoption| &adoption.stage) {
            None | Some(Stage::Removing) => return self.tracker.take(max),
            Some(Stage::Reading) => return wanted,
            Some(Stage::Adopting(_)) => self.end_adoption_if_due(),
        }

        while self.done.len() < RECEIPT_COPIES {
            let Some(path) = self.tracker.next_waiting() else {
                wanted.extend(self.tracker.take(max - wanted.len()));
                break;
            };
            if !self.adopt_with_pack(&path) {
                if wanted.len() == max {
                    break;
                }
                wanted.extend(self.tracker.take(1));
            }
        }
        wanted
    }

    /// Returns whether the object was adopted.
    fn adopt_with_pack(&mut self, path: &str) -> bool {
        let Some(Adoption { stage: Stage::Adopting(adoptable), .. }) = &mut self.adoption else { return false };
        let Some(copy) = adoptable.copies.remove(path) else { return false };
        if !self.tracker.take_as_copied(path) {
            return false;
        }

        let pack = pack_of(&copy.entry.stored);
        let mut copies = vec![copy];
        if let Some(pack) = pack {
            let members = adoptable.by_pack.iter_from(&(pack, String::new())).map(|(member, ())| member);
            let members: Vec<_> = members.take_while(|(other, _)| *other == pack).collect();
            for member in members {
                // one that is not waiting yet stays: a manifest that is being read may list it
                let copy = adoptable.copies.get(&member.1);
                if let Some(copy) = copy.filter(|_| self.tracker.take_as_copied(&member.1)) {
                    adoptable.copies.remove(&member.1);
                    adoptable.by_pack.remove(&member);
                    copies.push(copy);
                }
            }
        }

        let summary = self.adopted.get_or_insert_default();
        for ShardCopy { entry, .. } in copies {
            summary.objects += 1;
            summary.bytes += entry.len;
            self.done.push((entry.source.to_string(), vec![entry]));
        }
        self.done_since.get_or_insert_with(Instant::now);
        true
    }

    fn end_adoption_if_due(&mut self) {
        let complete = self.tracker.mirrored_to();
        let Some(adoption) = self.adoption.as_mut().filter(|adoption| complete >= adoption.until) else { return };
        adoption.stage = Stage::Removing;
        let (objects, bytes) = self.adopted.as_ref().map_or((0, 0), |adopted| (adopted.objects, adopted.bytes));
        adoption.reporter.info(format!("adopted {} ({}) from the shards", plural(objects, "object"), byte_size(bytes)));

        let archive = self.copier.to.clone();
        let files = std::mem::take(&mut adoption.files);
        let may_delete = adoption.may_delete;
        let reporter = adoption.reporter.clone();
        self.jobs.spawn(async move {
            let note = format!("the files shards/take-* in {archive} are no longer needed, and can be deleted");
            if !may_delete {
                reporter.info(note);
            } else if let Err(error) = receipts::remove(&archive, files).await {
                reporter.info(format!("{note}: {}", error.what()));
            }
            Finished::ReceiptsRemoved
        });
    }
}

/// Finds the copies that may be recorded, and reports the state of the shards.
async fn read(
    copier: Copier,
    files: Vec<ReceiptFile>,
    prefix: String,
    catalog: Catalog,
    recorded: RecordedFiles,
    reporter: Reporter,
) -> Result<Adoptable> {
    reporter.info("checking the copies of the shards against both buckets");
    let sealed_to = copier.seal_to.texts();
    let source = receipts::list_files(&copier.from, &[prefix.as_str()]).await?;
    let confirmed = receipts::confirm(&copier.to, &files, &sealed_to, source).await?;

    let count = files.last().map_or(0, |file| file.name.shard.count);
    let incomplete = (1..=count).filter(|number| !confirmed.complete.contains(&(count, *number))).collect();
    let summary = AdoptionSummary { count, incomplete, ..AdoptionSummary::default() };
    report_shards(&summary, &reporter);
    report_unusable(&confirmed, &files, &sealed_to, &reporter);

    let select = move || Adoptable { summary, ..select_unrecorded(confirmed.copies, &catalog, &recorded) };
    Ok(spawn_blocking(select).await?)
}

/// Leaves out every object and pack that an earlier run has recorded, since retention may move or delete those.
fn select_unrecorded(copies: PagedMap<String, ShardCopy>, catalog: &Catalog, recorded: &RecordedFiles) -> Adoptable {
    let recorded_packs = recorded.packs();
    let mut adoptable = Adoptable::default();
    let mut by_pack = Sorter::default();
    for (path, copy) in copies.into_iter().filter(|(path, _)| !recorded.holds(path)) {
        if let Some(pack) = pack_of(&copy.entry.stored) {
            let is_free = || !recorded_packs.contains(&pack) && !catalog.names(&names::pack(pack));
            if !adoptable.packs.contains(&pack) && !is_free() {
                continue;
            }
            adoptable.packs.insert(pack);
            by_pack.push((pack, path.clone()), ());
        }
        adoptable.copies.insert(path, copy);
    }
    Adoptable { by_pack: by_pack.finish(), ..adoptable }
}

fn report_shards(AdoptionSummary { count, incomplete, .. }: &AdoptionSummary, reporter: &Reporter) {
    let state = format!("{} of {count} shards are complete", *count as usize - incomplete.len());
    if incomplete.is_empty() {
        return reporter.info(state);
    }
    let named: Vec<String> = incomplete.iter().take(SHARDS_NAMED_MAX).map(|at| format!("{at}/{count}")).collect();
    let more = if incomplete.len() > named.len() { " and more" } else { "" };
    reporter.warn(format!(
        "{state}; not complete: {}{more}. This backup copies the remaining objects itself. If that takes too long, \
         stop the backup, run the incomplete shards, and start the backup again",
        named.join(", ")
    ));
}

fn report_unusable(confirmed: &Confirmed, files: &[ReceiptFile], sealed_to: &[String], reporter: &Reporter) {
    let foreign = files.iter().filter(|file| !file.name.is_sealed_to(sealed_to));
    let has_clear = foreign.clone().any(|file| !file.name.is_sealed());
    let reasons = [
        (foreign.count() as u64, "receipt", "for other recipients"),
        (confirmed.damaged_receipts, "receipt", "with damage"),
        (confirmed.damaged_copies, "object", "with a missing or changed file in the archive"),
        (confirmed.outdated_copies, "object", "with a different time, tag or size in Milvus's bucket"),
    ];
    let reasons = reasons.iter().filter(|(count, ..)| *count > 0);
    let reasons: Vec<String> = reasons.map(|(count, noun, why)| format!("{} {why}", plural(*count, noun))).collect();
    if !reasons.is_empty() {
        reporter.warn(format!("not adopted from the shards, and copied again if needed: {}", reasons.join("; ")));
    }
    if has_clear {
        reporter.warn(format!(
            "a shard has stored objects without encryption. These objects stay readable in the archive's bucket until \
             `{expire}` deletes them as orphans, while no backup is running",
            expire = command!("expire").on(reporter.flags())
        ));
    }
}
