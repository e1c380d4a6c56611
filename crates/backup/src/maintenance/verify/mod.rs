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

use std::collections::BTreeMap;
use std::time::Instant;

use async_recursion::async_recursion as boxed;
use eyrie_archive::verify::{VerifyPlan, verify_plan};
use eyrie_archive::{Catalog, Damage, Index, Link, RecordBody, Seq, StoredPath};
use eyrie_object_storage::bucket::Bucket;

pub use self::report::{CatalogFinding, Finding, Report};
use crate::Result;
use crate::progress::Reporter;
use crate::repository::catalog::{self, Writer};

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
    let reading = catalog::read(bucket, options.pin).await?;
    let mut seen = Findings::default();
    let mut damage = reading.damage;
    for one in check::catalogue(bucket, &reading.catalog, options.pin, &mut seen).await {
        if !damage.contains(&one) {
            damage.push(one);
        }
    }
    let index = check::index(bucket, &reading.catalog, &mut seen).await;
    let plan = planned(&reading.catalog, &index, options);
    check::files(bucket, &plan, &mut seen, reporter).await;
    let counted = reading.catalog.totals().objects;
    let miscounted = seen.index_is_whole && index.len() as u64 != counted;
    let mut report = Report {
        archive: reading.catalog.archive().clone(),
        head: reading.catalog.head().seq,
        depth: plan.depth,
        chains: plan.chains.len(),
        files: plan.checks.len() as u64 + reading.catalog.own_files().count() as u64,
        objects: index.len() as u64,
        bytes: plan.read_bytes,
        ..Report::of(&reading.catalog)
    };
    if !seen.wrong.is_empty() || !damage.is_empty() || miscounted {
        // An expiry may have deleted files meanwhile: a missing file is damage only if the catalog still references it.
        let again = catalog::read(bucket, options.pin).await?.catalog;
        let index = if again.head() == reading.catalog.head() {
            index
        } else {
            check::index(bucket, &again, &mut Findings::default()).await
        };
        damage.retain(|one| !is_expired(one, &again));
        seen.wrong.retain(|path, _| still_counts(path, &again, &index));
        if miscounted && again.head() == reading.catalog.head() {
            report.miscounted(index.len() as u64, counted);
        }
    }
    report.add_damage(&reading.catalog, damage);
    report.add_files(&reading.catalog, &plan, &seen.wrong);
    report.unseen = seen.unseen.iter().map(|(path, why)| format!("{path}: {why}")).collect();
    report.took_ms = u64::try_from(began.elapsed().as_millis()).unwrap_or(u64::MAX);
    let unseen = |chain: &eyrie_archive::verify::Chain| chain.files.iter().any(|path| seen.unseen.contains_key(path));
    let seen_whole: Vec<Seq> = plan.chains.iter().filter(|chain| !unseen(chain)).map(|chain| chain.full).collect();
    // With an incomplete index or inconsistent counts, no chain can be confirmed as intact.
    let known = seen.index_is_whole && report.notes.is_empty();
    report.verdicts = plan.verdicts(&seen.wrong, report.took_ms);
    report.verdicts.retain(|one| seen_whole.contains(&one.full) && (known || !one.ok));
    Ok(report)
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
    verify_plan(catalog, index, &fulls, depth)
}

fn is_expired(damage: &Damage, now: &Catalog) -> bool {
    let place = damage.place();
    match damage {
        Damage::Missing { to, .. } => place > Seq::FIRST && *to < now.records_from(),
        Damage::Checkpoint { .. } => place < now.records_from(),
        _ => false,
    }
}

fn still_counts(path: &StoredPath, now: &Catalog, index: &Index) -> bool {
    now.counts_on(path) || index.entries().any(|entry| entry.stored.path == *path)
}

/// Records the result for `list`, retention and monitoring. Skips chains that an expiry deleted since.
///
/// # Errors
/// The archive can't be written.
#[boxed]
pub async fn record(writer: &mut Writer, report: &Report) -> Result<()> {
    for verdict in &report.verdicts {
        if writer.catalog().full(verdict.full).is_some() {
            writer.append(RecordBody::Verified(verdict.clone())).await?;
        }
    }
    Ok(())
}
