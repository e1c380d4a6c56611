//! Compares the archive with the running Milvus: the count and a sample of recent rows of some loaded collections.
//!
//! ```text
//! turn      which collections come next, and how much of each the budget allows
//! binlogs   keys, times and deletes of the segments; the values of the newest rows
//! messages  the same from the row log, which it follows until it has passed Milvus's answers
//! session   ask Milvus ─▶ wait for the row log ─▶ judge; a difference must persist, and have no harmless cause
//! report    what was compared, what differs, and what was left out
//! ```
//! It sends Milvus only queries.

mod binlogs;
mod messages;
mod report;
mod session;
#[cfg(test)]
mod tests;
mod turn;

use std::collections::BTreeMap;

use async_recursion::async_recursion as boxed;
use eyrie_archive::config::Config;
use eyrie_archive::running_backup::is_backup_running;
use eyrie_archive::setup::Setup;
use eyrie_archive::{Archive, Error, ErrorKind, RequestedPoint, Result};
use eyrie_catalog::record::ComparisonTurn;
use eyrie_catalog::{Catalog, Scope};
use eyrie_milvus_client::{Milvus, Version};
use eyrie_milvus_formats::ids::CollectionId;
use eyrie_milvus_formats::logical::is_load_wanted;
use eyrie_object_storage::ids;
use eyrie_object_storage::progress::Reporter;

pub use self::report::{
    CollectionComparison, ComparedRows, ComparisonOutcome, ComparisonReport, advise_on_unresolved, describe_unresolved,
};
use self::session::{ComparisonSession, ask};
use self::turn::Budget;
use super::contents::archived_logs;
use super::metadata::Instance;
use super::point::{Reader, Wanted};
use crate::limits::{COMPARED_COLLECTIONS_MAX, COMPARISON_BUDGET_LEN};

/// The first release that counts rows in a query, and tells its time.
const COUNTS_SINCE: Version = Version(2, 3, 0);

/// The kind of error of a request that Milvus has failed or rejected.
const FAILED_REQUEST: ErrorKind = ErrorKind::SourceUnavailable;

/// Where the drills of any host have left off.
pub fn read_turn(catalog: &Catalog) -> Option<ComparisonTurn> {
    catalog.drills().iter().rev().find_map(|drill| drill.what.turn.clone())
}

/// Compares the collections that follow `turn`. The report says what has prevented a comparison.
#[boxed(?Send)]
pub async fn compare(
    config: &Config,
    archive: &Archive,
    turn: ComparisonTurn,
    reporter: &Reporter,
) -> ComparisonReport {
    let budget_bytes = config.agent.drill_compare_bytes.unwrap_or(COMPARISON_BUDGET_LEN);
    let mut report = ComparisonReport { budget_bytes, turn, ..ComparisonReport::default() };
    if budget_bytes == 0 {
        report.turn.differing.clear();
        report.obstacle = Some("`agent.drill-compare-bytes` is 0".into());
    } else if let Err(error) = compare_newest_point(config, archive, &mut report, reporter).await {
        report.has_failed_request |= error.kind == FAILED_REQUEST;
        report.obstacle = Some(error.what());
    }
    report
}

async fn compare_newest_point(
    config: &Config,
    archive: &Archive,
    report: &mut ComparisonReport,
    reporter: &Reporter,
) -> Result<()> {
    let mut reader = Reader::open(config.milvus_root(), archive, Wanted::default(), false).await?;
    let milvus = connect(config, &reader.catalog).await?;
    report.is_encrypted = !reader.catalog.sealed_to().is_empty();

    // The objects of the very newest revision may still be on their way; the row log has their rows.
    let point = archive.choose(&reader.catalog, RequestedPoint::default().with_scope(Scope::Everything)).await?;
    let point = point.hold().await;
    let keys = point.keys().await?;
    let instance = Instance::find(&keys, point.timeline, config.milvus_root(), &reader.wanted)?;
    let instance = instance.ok_or_else(|| obstacle("the archive has no Milvus"))?;
    let settings = Setup::read(config)?.unwrap_or_default().milvus;
    let default_ttl_secs = settings.get("common.entityExpiration").and_then(|secs| secs.parse().ok());
    let session = ComparisonSession { archive: point.files(), milvus: &milvus, instance: &instance, default_ttl_secs };

    let compare = compare_in_turn(&session, &mut reader, report, reporter);
    archive.holding(&[(point.timeline, keys.revision)], reporter, compare).await
}

/// Connects to Milvus, unless a comparison is impossible anyway.
async fn connect(config: &Config, catalog: &Catalog) -> Result<Milvus> {
    let section = config.milvus.as_ref().filter(|section| section.address.is_some());
    let section = section.ok_or_else(|| obstacle("`milvus.address` is not set"))?;
    if catalog.current().rows.is_empty() {
        return Err(obstacle("the archive has no row log (set `milvus.queue` to enable it)"));
    }

    // `is_backup_running` looks for another process, but the agent is itself the backup.
    let is_agent = ids::host_and_pid(catalog.writer()) == Some((ids::host(), std::process::id()));
    if catalog.replica().is_some() || !(is_agent || is_backup_running(catalog)) {
        return Err(obstacle("no running backup writes to this archive"));
    }

    let milvus = ask(Milvus::connect(&section.connection()?)).await?;
    if milvus.version() < COUNTS_SINCE {
        return Err(obstacle(format!("Milvus {} cannot count rows in a query", milvus.version())));
    }
    Ok(milvus)
}

async fn compare_in_turn(
    session: &ComparisonSession<'_>,
    reader: &mut Reader<'_>,
    report: &mut ComparisonReport,
    reporter: &Reporter,
) -> Result<()> {
    let stored = &session.instance.stored;
    let mut names: BTreeMap<_, _> = stored.collections().map(|(id, name)| (id.0, name)).collect();
    report.all_collections = names.len() as u64;
    report.turn.differing.retain(|id| names.contains_key(id));

    // One that cannot be described gets its turn, so that the reason is reported.
    names.retain(|id, _| stored.describe(CollectionId(*id)).map_or(true, |one| is_load_wanted(&one.backup.load_state)));
    report.not_loaded = report.all_collections - names.len() as u64;
    let mut due = turn::order(&report.turn, names.keys().copied());
    due.truncate(COMPARED_COLLECTIONS_MAX);
    let logs = archived_logs(&reader.read_index().await?, &due.iter().copied().collect());

    let mut budget = Budget::new(report.budget_bytes);
    for id in due {
        let collection = eyrie_text::printable(names[&id].to_string());
        reporter.step(format!("comparing {collection} with the running Milvus"));
        let outcome = match session.compare(CollectionId(id), &logs, &mut budget).await {
            Ok(Some(outcome)) => outcome,
            Ok(None) => break,
            Err(error) if error.kind == ErrorKind::Damaged => ComparisonOutcome::Damaged { reason: error.what() },
            Err(error) => {
                report.has_failed_request |= error.kind == FAILED_REQUEST;
                ComparisonOutcome::NotCompared { reason: error.what() }
            }
        };

        turn::advance(&mut report.turn, id, &outcome);
        report.collections.push(CollectionComparison { collection, id, outcome });
        report.read_bytes = budget.spent();
    }
    Ok(())
}

/// A reason for which something cannot be compared.
fn obstacle(cause: impl ToString) -> Error {
    Error::new(ErrorKind::Request, cause.to_string())
}
