//! Verifies an archive: every record and file, and which revisions a damaged one affects.
//!
//! ```text
//! catalog, every record and checkpoint ────┐
//! object index, every file ────────────────┼─▶ findings ─▶ checked again ─▶ report ─▶ a `Verified` record per chain
//! snapshots, change log, objects ──────────┘
//! ```
//! Read-only. Any credentials with read access suffice, and no private key is needed, since hashes are of the stored
//! files. Files that can't be checked because a bucket does not respond are reported separately from damaged ones.

mod check;
mod report;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use async_recursion::async_recursion as boxed;
use eyrie_archive::record::{Depth, Verified};
use eyrie_archive::verify::{Part, VerifyPlan, verify_plan};
use eyrie_archive::{Catalog, Damage, Index, Link, Reading, Seq, StoredPath, names};
use eyrie_object_storage::bucket::Bucket;

pub(crate) use self::check::find_damage;
pub use self::report::{CatalogFinding, Finding, IncompleteRange, Report};
use super::requests::append_results;
use crate::Result;
use crate::objects::rebuild;
use crate::progress::Reporter;
use crate::repository::catalog::{self, Writer};
use crate::repository::index::dependent_revisions;

/// How thoroughly to check.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum CheckDepth {
    /// Every file exists with its recorded length.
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

/// Options of a verification.
#[derive(Debug, Clone)]
pub struct Options {
    /// How thoroughly to check.
    pub check_depth: CheckDepth,
    /// The full snapshots of the chains to verify; empty: all chains.
    pub fulls: Vec<Seq>,
    /// The newest catalog record seen earlier.
    pub pin: Option<Link>,
}

impl Default for Options {
    fn default() -> Self {
        Self { check_depth: CheckDepth::Structure, fulls: Vec::new(), pin: None }
    }
}

/// Verifies an archive. Changes nothing; see [`record`].
///
/// # Errors
/// There is no archive, it has no readable start, or its bucket does not respond.
#[boxed(?Send)]
pub async fn verify(bucket: &Bucket, options: &Options, reporter: &Reporter) -> Result<Report> {
    let began = Instant::now();
    let Reading { catalog, mut damage } = catalog::read(bucket, options.pin).await?;
    let mut seen = Findings::default();
    for one in check::catalogue(bucket, &catalog, options.pin, &mut seen).await {
        if !damage.contains(&one) {
            damage.push(one);
        }
    }
    let index = check::index(bucket, &catalog, &mut seen).await;
    let mut plan = planned(&catalog, &index, options);
    let mut report = Report::of(&catalog, &plan, index.len() as u64);
    if seen.index_is_whole {
        report.notes.extend(index_inconsistency(bucket, &catalog, &index).await?);
    }
    check::files(bucket, &plan, &mut seen, reporter).await;

    if !seen.wrong.is_empty() || !damage.is_empty() {
        // An expiry may have deleted files meanwhile: a missing file is damage only if the catalog still references it.
        let again = catalog::read(bucket, options.pin).await?.catalog;
        let mut seen_again = Findings { index_is_whole: seen.index_is_whole, ..Findings::default() };
        let index =
            if again.head() == catalog.head() { index } else { check::index(bucket, &again, &mut seen_again).await };
        let objects: BTreeSet<StoredPath> = index.entries().map(|entry| entry.stored.path).collect();
        // an index that was not read completely does not tell that an object has expired
        let may_be_needed = |path: &StoredPath| !seen_again.index_is_whole && path.as_str().starts_with(names::OBJECTS);
        damage.retain(|one| !is_expired(one, &again));
        seen.wrong.retain(|path, _| objects.contains(path) || may_be_needed(path) || again.counts_on(path));
    }
    add_dependent_revisions(bucket, &catalog, &seen, &mut plan).await?;

    report.add_damage(&catalog, damage);
    report.add_files(&catalog, &plan, &seen.wrong);
    report.unseen = seen.unseen.iter().map(|(path, why)| format!("{path}: {why}")).collect();
    report.took_ms = u64::try_from(began.elapsed().as_millis()).unwrap_or(u64::MAX);

    report.verdicts = results(&plan, &seen, &report);
    report.add_verdict(&catalog.with_results(&report.verdicts));
    Ok(report)
}

/// The results to record. Damage is always recorded; a chain that was not checked completely is neither confirmed as
/// intact, nor are earlier reports about its files withdrawn.
fn results(plan: &VerifyPlan, seen: &Findings, report: &Report) -> Vec<Verified> {
    let is_index_known = seen.index_is_whole && report.notes.is_empty();
    let results = plan.chains.iter().zip(plan.verdicts(&seen.wrong, report.took_ms)).filter_map(|(chain, result)| {
        let depth = match chain.files.iter().any(|path| seen.unseen.contains_key(path)) {
            false if is_index_known => return Some(result),
            // objects that the index does not list were not read
            false => result.depth.min(Depth::Sample),
            true => Depth::Structure,
        };
        (!result.ok).then_some(Verified { depth, ..result })
    });
    results.collect()
}

/// What is wrong with an index whose files are all intact.
async fn index_inconsistency(bucket: &Bucket, catalog: &Catalog, index: &Index) -> Result<Option<String>> {
    let counted = catalog.totals().objects;
    if index.len() as u64 != counted {
        return Ok(Some(format!("the object index has {} objects, but the catalog counts {counted}", index.len())));
    }
    rebuild::find_omission(bucket, catalog, index).await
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

/// Findings so far.
#[derive(Debug, Default)]
struct Findings {
    /// Files that do not match their records.
    wrong: BTreeMap<StoredPath, String>,
    /// Files that could not be checked, with the reason.
    unseen: BTreeMap<StoredPath, String>,
    /// Whether every index file was read and is valid.
    index_is_whole: bool,
}

fn planned(catalog: &Catalog, index: &Index, options: &Options) -> VerifyPlan {
    let depth = match options.check_depth {
        CheckDepth::Structure => eyrie_archive::verify::Coverage::Structure,
        CheckDepth::Data => eyrie_archive::verify::Coverage::Data,
        CheckDepth::Sample { percent, seed } => {
            let objects = (index.len() as f64 * percent.clamp(0.0, 100.0) / 100.0).ceil() as usize;
            eyrie_archive::verify::Coverage::Sample { objects, seed }
        }
    };
    let all = || catalog.fulls().iter().map(|(_, full)| full.seq).collect();
    let fulls: Vec<Seq> = if options.fulls.is_empty() { all() } else { options.fulls.clone() };
    let mut plan = verify_plan(catalog, index, &fulls, depth);

    // at every depth, an object with recorded damage is read: its length says nothing, and it needs a repair
    for check in &mut plan.checks {
        if !check.read && matches!(check.is, Part::Object(_) | Part::Rows(..)) && catalog.is_damaged(&check.stored.path)
        {
            check.read = true;
            plan.read_bytes = plan.read_bytes.saturating_add(check.stored.len);
        }
    }
    plan
}

fn is_expired(damage: &Damage, now: &Catalog) -> bool {
    let place = damage.place();
    match damage {
        Damage::Missing { to, .. } => place > Seq::FIRST && *to < now.records_from(),
        Damage::Checkpoint { .. } => place < now.records_from(),
        _ => false,
    }
}

/// Records the result for `list`, retention and monitoring. Skips chains that an expiry deleted since.
///
/// # Errors
/// The archive can't be written.
#[boxed]
pub async fn record(writer: &mut Writer, report: &Report) -> Result<()> {
    append_results(writer, report.records()).await
}
