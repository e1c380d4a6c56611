//! Lists both sides and plans a run. The source may change meanwhile, so a plan that deletes something or copies
//! records rests on several listings:
//!
//! ```text
//! everything ─▶ records ─▶ everything again
//! ```
//! Files are written before their record and deleted after the record of their expiry. So the last listing has the
//! files of all listed records, and the expiry of a file that is missing from the first listing is among them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use futures::StreamExt;

use super::names::{self, Rules};
use super::plan::{Gap, MirrorPlan, Side, SkipReason, plan};
use super::records::{self, Record};
use super::{Event, Options};
use crate::bucket::{Bucket, Entry, Listed};
use crate::limits::LISTED_BETWEEN_REPORTS;
use crate::progress::Reporter;
use crate::{Error, ErrorKind, Result};

/// Largest record of an archive.
const RECORD_LEN_MAX: u64 = 1 << 20;
const NEW_LOCATION: &str = "keep DST as it is, and mirror to a new location";

/// The two sides of a run.
pub(super) struct Survey<'a> {
    pub(super) source: &'a Bucket,
    pub(super) target: &'a Bucket,
    pub(super) options: &'a Options,
    pub(super) reporter: &'a Reporter<Event>,
}

#[derive(Clone, Default)]
struct Listing {
    entries: Vec<Entry>,
    gaps: Vec<Gap>,
}

impl Listing {
    /// The names of the records, by archive.
    fn records(&self) -> BTreeMap<&str, BTreeSet<&str>> {
        let mut archives: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
        for key in self.entries.iter().map(|entry| entry.key.as_str()) {
            if let Some(root) = records::archive_of(key) {
                archives.entry(root).or_default().insert(key);
            }
        }
        archives
    }
}

impl Survey<'_> {
    /// Plans a run.
    ///
    /// # Errors
    /// A side can't be listed completely, or the source seems to have lost what the target would lose, too.
    pub(super) async fn plan(&self) -> Result<MirrorPlan> {
        let (mut source, target) = self.list_both().await?;
        let diverged = self.find_diverged_records(&source, &target).await?;
        let first = self.compare(source.clone(), target.clone(), &diverged)?;
        if first.removals.is_empty() && first.copies.iter().all(|step| records::backup_of(&step.key).is_none()) {
            return Ok(first);
        }
        drop(first);

        let archives: BTreeSet<&str> = source.entries.iter().filter_map(|one| records::archive_of(&one.key)).collect();
        for catalog in archives.into_iter().map(records::catalog_of).collect::<Vec<_>>() {
            source.entries.extend(self.list_source(&catalog).await?.entries);
        }

        // Records that appeared since may name files that this listing has missed: they wait for the next run.
        let last = self.list_source("").await?;
        let known: BTreeSet<&str> =
            source.entries.iter().map(|one| &*one.key).filter(|key| records::backup_of(key).is_some()).collect();
        let is_late = |key: &&String| records::backup_of(key).is_some() && !known.contains(key.as_str());
        let late: BTreeSet<String> = last.entries.iter().map(|one| &one.key).filter(is_late).cloned().collect();
        source.entries.extend(last.entries);
        source.gaps = last.gaps;

        let mut plan = self.compare(source, target.clone(), &diverged)?;
        plan.copies.retain(|step| !late.contains(&step.key));
        self.protect_newest_records(&plan, &target).await?;
        Ok(plan)
    }

    /// Refuses a plan that replaces a record which the target still needs.
    ///
    /// # Errors
    /// That is the case, or a record can't be read.
    pub(super) async fn protect_existing_records(&self, plan: &MirrorPlan) -> Result<()> {
        let replacements = plan.copies.iter().filter(|step| step.why != SkipReason::Missing);
        for key in replacements.map(|step| &step.key).filter(|key| records::archive_of(key).is_some()) {
            let existing = read_record(self.target, key).await?;
            let replacement = read_record(self.source, key).await?;
            let Some(record) = Record::parse(&existing) else { continue };

            let (why, next) = match Record::parse(&replacement) {
                _ if existing == replacement => continue,
                None => {
                    ("the record is damaged in SRC", "to repair SRC, copy this record from DST to SRC; then run again")
                }
                Some(other) if other.archive != record.archive => ("SRC is another archive", NEW_LOCATION),
                Some(_) if record.adds_data => ("a backup has been continued in DST", NEW_LOCATION),
                Some(_) => continue,
            };
            let cause = format!("the intact record {key} of DST would be replaced by a different one: {why}");
            return Err(Error::new(ErrorKind::Config, cause).advise(Some(next)));
        }
        Ok(())
    }

    /// Refuses a plan that deletes an archive, or its newest data, which no expiry does.
    async fn protect_newest_records(&self, plan: &MirrorPlan, target: &Listing) -> Result<()> {
        if self.options.remove_if_source_is_empty {
            return Ok(());
        }

        let is_removed = |key: &str| plan.removals.binary_search_by(|removal| removal.key.as_str().cmp(key)).is_ok();
        for keys in target.records().values() {
            let is_gone = keys.iter().all(|key| is_removed(key));
            // If the source has newer records, an expiry may have deleted all that the target has, except the first.
            let is_overtaken = plan.copies.iter().any(|step| {
                keys.last().is_some_and(|last| {
                    records::archive_of(&step.key) == records::archive_of(last) && step.key.as_str() > *last
                })
            });
            for key in keys.iter().rev().take_while(|key| !is_overtaken && is_removed(key)) {
                if is_gone || Record::parse(&read_record(self.target, key).await?).is_some_and(|one| one.adds_data) {
                    return Err(source_is_behind(key));
                }
            }
        }
        Ok(())
    }

    /// Finds the newest records of the target that differ from those of the source. A verification of the copy writes
    /// such records, and their lengths and times may not show it.
    async fn find_diverged_records(&self, source: &Listing, target: &Listing) -> Result<BTreeSet<String>> {
        let mut diverged = BTreeSet::new();
        let originals = source.records();
        for (root, copies) in target.records() {
            let Some(originals) = originals.get(root) else { continue };
            for key in copies.iter().rev().filter(|key| originals.contains(*key)) {
                let (original, copy) =
                    futures::try_join!(read_record(self.source, key), read_record(self.target, key))?;
                // A record has the hash of the one before, so all earlier ones are equal, too.
                if original == copy {
                    break;
                }
                diverged.insert((*key).to_owned());
            }
        }
        Ok(diverged)
    }

    fn compare(&self, source: Listing, mut target: Listing, diverged: &BTreeSet<String>) -> Result<MirrorPlan> {
        // Of a name that was listed several times, the last entry counts.
        let entries: BTreeMap<String, _> = source.entries.into_iter().map(|entry| (entry.key, entry.stat)).collect();
        let entries = entries.into_iter().map(|(key, stat)| Entry { key, stat }).collect();
        let rules = Rules { cannot_hold: &|name| self.target.cannot_hold(name), is_tree: self.target.is_tree() };
        let sorted = names::sort(entries, &target.entries, &rules);

        // Without a time and an ETag, an object counts as changed.
        for entry in target.entries.iter_mut().filter(|entry| diverged.contains(&entry.key)) {
            entry.stat.modified = None;
            entry.stat.etag = None;
        }

        // A source with unsupported names is not empty. Deletion is skipped later, because the copy is incomplete.
        let even_if_empty = self.options.remove_if_source_is_empty || !sorted.gaps.is_empty();
        let mut plan = plan(sorted.fitting, target.entries, self.options.remove, even_if_empty)?;

        // What is behind a link is unknown, not deleted.
        let unknown: BTreeSet<&str> = source.gaps.iter().map(|gap| gap.name.as_str()).collect();
        let is_unknown = |key: &str| names::folders_of(key).chain([key]).any(|name| unknown.contains(name));
        let planned = plan.removals.len();
        plan.removals.retain(|removal| !is_unknown(&removal.key));
        plan.extra += (planned - plan.removals.len()) as u64;

        plan.gaps = [source.gaps, target.gaps, sorted.gaps].concat();
        plan.folder_markers = sorted.markers;
        Ok(plan)
    }

    async fn list_both(&self) -> Result<(Listing, Listing)> {
        let source_count = AtomicU64::new(0);
        let target_count = AtomicU64::new(0);
        let report = || {
            let source = source_count.load(Ordering::Relaxed);
            let target = target_count.load(Ordering::Relaxed);
            self.reporter.step(format!("listing: {source} objects in SRC, {target} in DST"));
        };

        let source = list(self.source, "", Side::Source, &source_count, &report);
        let target = async {
            match list(self.target, "", Side::Target, &target_count, &report).await {
                // A target folder that does not exist yet counts as empty.
                Err(error) if error.is_not_found() => Ok(Listing::default()),
                listed => listed,
            }
        };
        futures::try_join!(source, target)
    }

    async fn list_source(&self, prefix: &str) -> Result<Listing> {
        let count = AtomicU64::new(0);
        let report = || self.reporter.step(format!("listing again: {} objects in SRC", count.load(Ordering::Relaxed)));
        list(self.source, prefix, Side::Source, &count, &report).await
    }
}

fn source_is_behind(record: &str) -> Error {
    let cause = format!(
        "SRC does not have {record}, one of the newest records of an archive in DST: SRC has lost files or is an \
         older copy, so nothing is removed"
    );
    Error::new(ErrorKind::EmptySource, cause).advise(Some(
        "check SRC, and that all its disks are mounted; to delete the objects from DST although SRC is incomplete, \
         pass --remove-all-if-source-is-empty",
    ))
}

/// The content of a record; empty if it is missing or too large to be one.
async fn read_record(bucket: &Bucket, key: &str) -> Result<Bytes> {
    match bucket.stat(key).await? {
        Some(stat) if stat.len <= RECORD_LEN_MAX => bucket.read(key).await,
        _ => Ok(Bytes::new()),
    }
}

/// Lists one side completely. An interrupted listing is an error.
async fn list(
    bucket: &Bucket,
    prefix: &str,
    side: Side,
    count: &AtomicU64,
    report: &(dyn Fn() + Sync),
) -> Result<Listing> {
    let mut listing = Listing::default();
    let mut listed = bucket.list_all(prefix);
    while let Some(item) = listed.next().await {
        match item? {
            Listed::Object(entry) => listing.entries.push(entry),
            Listed::Unsupported { name, why } => listing.gaps.push(Gap { side, name, why }),
        }
        if count.fetch_add(1, Ordering::Relaxed).is_multiple_of(LISTED_BETWEEN_REPORTS) {
            report();
        }
    }
    Ok(listing)
}
