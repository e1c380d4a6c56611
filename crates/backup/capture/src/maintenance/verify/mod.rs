//! Verifies an archive: every record and file, and which revisions a damaged one affects.
//!
//! ```text
//! catalog, every record and checkpoint ────┐
//! object index, every file ────────────────┼─▶ findings ─▶ checked again ─▶ report ─▶ a `Verified` record per chain
//! snapshots, change log, objects ──────────┘
//! ```
//! Read-only. Any credentials with read access suffice, and no private key is needed, since hashes are of the stored
//! files. Files that can't be checked because a bucket does not respond are reported separately from damaged ones.

pub mod accepted;
mod check;
mod findings;
mod listing;
mod packs;
mod progress;
mod records;
mod report;
pub mod shards;
pub mod slices;

use std::time::Instant;

use async_recursion::async_recursion as boxed;
use eyrie_archive::progress::Reporter;
use eyrie_archive::unguarded::index::dependent_revisions;
use eyrie_archive::unguarded::key_rings;
use eyrie_archive::{Archive, Result};
use eyrie_catalog::record::{Depth, Verified};
use eyrie_catalog::verify::{Coverage, Listing, VerifyPlan, verify_plan};
use eyrie_catalog::{Catalog, Damage, Index, Reading, Seq, StoredPath};
use eyrie_object_storage::bucket::Bucket;

pub use self::check::find_damage;
use self::findings::Findings;
use self::records::{OlderRecords, RecordCheck};
use self::report::CheckedState;
pub use self::report::{CatalogFinding, Finding, IncompleteRange, Report};
use super::compute;
use super::index_changes::find_inconsistency;

/// How thoroughly to check.
#[derive(Debug, Clone, Copy, PartialEq, Default)]
pub enum CheckDepth {
    /// Every file exists with its recorded length.
    #[default]
    Structure,
    /// All metadata is read, and a share of the objects; the seed selects which.
    Sample {
        /// Percentage of the objects.
        percent: f64,
        /// Seed of the selection.
        seed: u64,
    },
    /// Every byte is read.
    Data,
}

impl CheckDepth {
    fn coverage(self, objects: usize) -> Coverage {
        match self {
            Self::Structure => Coverage::Structure,
            Self::Data => Coverage::Data,
            Self::Sample { percent, seed } => {
                Coverage::Sample { objects: (objects as f64 * percent.clamp(0.0, 100.0) / 100.0).ceil() as usize, seed }
            }
        }
    }
}

/// Verifies an archive. Changes nothing; record [`Report::records`] for `list`, retention and monitoring.
///
/// # Errors
/// There is no archive, it has no readable start, or its bucket does not respond.
#[boxed(?Send)]
pub async fn verify(archive: &Archive, depth: CheckDepth, reporter: &Reporter) -> Result<Report> {
    verify_state(archive, depth, None, reporter).await
}

/// `coverage` takes the place of `depth`.
#[boxed(?Send)]
async fn verify_state(
    archive: &Archive,
    depth: CheckDepth,
    coverage: Option<Coverage>,
    reporter: &Reporter,
) -> Result<Report> {
    let began = Instant::now();
    // a running backup moves the pin beyond the catalog that is checked
    let archive = archive.unguarded().expecting(archive.pinned());
    let bucket = archive.unguarded().bucket();
    let Reading { catalog, mut damage } = archive.read_catalog().await?;
    let mut seen = Findings::default();
    seen.known.extend(catalog.damaged().map(|(path, _)| path.clone()));
    let reads_all = coverage
        .as_ref()
        .map_or(depth == CheckDepth::Data, |of| !matches!(of, Coverage::Shard(_) | Coverage::Suspects(_)));
    let older = if reads_all { OlderRecords::Read } else { OlderRecords::Listed };
    for one in (RecordCheck { bucket, catalog: &catalog, seen: &mut seen }).run(archive.pinned(), older).await? {
        if !damage.contains(&one) {
            damage.push(one);
        }
    }

    let index = check::index(bucket, &catalog, &mut seen).await;
    let coverage = coverage.unwrap_or_else(|| depth.coverage(index.len()));
    let (mut plan, listing) = plan_checks(bucket, &catalog, &index, coverage.clone()).await?;
    let mut report = Report::of(&catalog, &plan, index.len() as u64);
    if seen.index_is_whole {
        report.notes.extend(find_inconsistency(bucket, &catalog, &index).await?);
    }
    check::files(bucket, &plan, &listing, &mut seen, reporter).await?;
    drop(listing);

    if seen.has_damage() || !damage.is_empty() {
        // An expiry may have deleted files meanwhile: a missing file is damage only if the catalog still references it.
        let again = archive.read_catalog().await?.catalog;
        damage.retain(|one| !is_expired(one, &again));
        seen.wrong.retain(|path, _| again.counts_on(path));
        let newer = read_changed_index(bucket, &catalog, &again).await;
        let checks = plan.checks.clone();
        seen = compute(move || {
            if let Some(newer) = newer {
                seen.keep_indexed(&newer);
            }
            seen.name_swapped_files(&checks, &index);
            seen
        })
        .await?;
    }
    add_dependent_revisions(bucket, &catalog, &seen, &mut plan).await?;

    report.add_damage(&catalog, accepted::leave_out(&archive, &catalog, damage).await?);
    report.add_files(&catalog, &plan, &seen);
    report.add_key_files(key_rings::find_damage(bucket, &catalog).await);
    report.took_ms = u64::try_from(began.elapsed().as_millis()).unwrap_or(u64::MAX);

    let is_index_known = seen.index_is_whole && report.notes.is_empty();
    report.checked = (is_index_known && report.unseen.is_empty()).then(|| CheckedState::of(&catalog, &plan));
    (report.verdicts, report.addenda) = results(&catalog, &plan, &seen, is_index_known, report.took_ms);
    if let Coverage::AfterShards(done) = &coverage {
        report.verdicts = report.verdicts.into_iter().map(|result| done.limit(result)).collect();
    } else if let Coverage::AfterSlices(done) = &coverage {
        report.verdicts = report.verdicts.into_iter().map(|result| done.limit(result)).collect();
    }
    report.add_verdict(&catalog.with_results(&report.verdicts).with_results(&report.addenda));
    Ok(report)
}

async fn plan_checks(
    bucket: &Bucket,
    catalog: &Catalog,
    index: &Index,
    coverage: Coverage,
) -> Result<(VerifyPlan, Listing)> {
    let reads_all = matches!(coverage, Coverage::Data | Coverage::Shard(_));
    let listing = if reads_all { Listing::default() } else { listing::list_files(bucket).await? };

    let fulls: Vec<Seq> = catalog.fulls().iter().map(|(_, full)| full.seq).collect();
    let catalog = catalog.clone();
    let index = index.clone();
    compute(move || (verify_plan(&catalog, &index, &listing, &fulls, &coverage), listing)).await
}

/// `None` if it has not changed, or can't be read completely: it then does not tell that an object has expired.
async fn read_changed_index(bucket: &Bucket, before: &Catalog, now: &Catalog) -> Option<Index> {
    if before.pieces().eq(now.pieces()) {
        return None;
    }
    let mut seen = Findings::default();
    let index = check::index(bucket, now, &mut seen).await;
    seen.index_is_whole.then_some(index)
}

/// The results to record, and their addenda. Damage is always recorded; a chain that was not checked completely is neither confirmed as
/// intact, nor are earlier reports about its files withdrawn.
fn results(
    catalog: &Catalog,
    plan: &VerifyPlan,
    seen: &Findings,
    is_index_known: bool,
    took_ms: u64,
) -> (Vec<Verified>, Vec<Verified>) {
    let (verdicts, mut others) = plan.verdicts(&seen.wrong, seen.wrong_objects.iter(), took_ms);
    let results = plan.chains.iter().zip(verdicts).enumerate().filter_map(|(at, (chain, result))| {
        let has_unseen =
            seen.unseen_chains.contains(&at) || chain.files.iter().any(|path| seen.unseen.contains_key(path));
        let depth = match has_unseen {
            false if is_index_known => return Some(result),
            // objects that the index does not list were not read
            false => result.depth.min(Depth::Sample),
            true => Depth::Structure,
        };
        (!result.ok).then_some(Verified { depth, ..result })
    });
    let results: Vec<Verified> = results.collect();

    // addenda have only what the results leave to be said
    let after = catalog.clone().with_results(&results);
    others.retain(|file| !after.knows_damage(file));
    let is_news = |path: &&StoredPath| after.is_damaged(path) && !seen.wrong.contains_key(*path);
    let intact: Vec<StoredPath> = seen.intact.iter().filter(is_news).cloned().collect();
    let addenda = results.last().map(|newest| newest.addenda(&others, &intact));
    (results, addenda.unwrap_or_default())
}

/// Notes in the plan which revisions each damaged index file affects.
async fn add_dependent_revisions(
    bucket: &Bucket,
    catalog: &Catalog,
    seen: &Findings,
    plan: &mut VerifyPlan,
) -> Result<()> {
    for (seq, piece) in catalog.pieces() {
        if !piece.removes
            && seen.wrong.contains_key(&piece.stored.path)
            && let Some(check) = plan.checks.iter_mut().find(|check| check.stored.path == piece.stored.path)
        {
            check.uses = dependent_revisions(bucket, catalog, seq).await?;
        }
    }
    Ok(())
}

fn is_expired(damage: &Damage, now: &Catalog) -> bool {
    let place = damage.place();
    match damage {
        Damage::Missing { to, .. } => place > Seq::FIRST && *to < now.records_from(),
        Damage::Checkpoint { .. } => place < now.records_from(),
        _ => false,
    }
}
