//! The job `bucket`: checks Milvus's bucket against its metadata, and heals it if `agent.heal` allows that.

use std::sync::Mutex;

use eyrie_archive::Result;
use eyrie_archive::config::Config;
use eyrie_archive::wording::plural;
use eyrie_object_storage::crypto::Identities;
use eyrie_object_storage::progress::Reporter;
use eyrie_restore::heal::{self, HealReport, HealRequest};
use eyrie_restore::live::{self, BucketReport, BucketVerdict, DamagedCollection};
use eyrie_text::{ArchiveFlags, command};
use serde::{Deserialize, Serialize};

use crate::clock::Now;
use crate::error::AgentError;
use crate::time_left::CopyLog;

/// Collections that an alarm names; the others are counted.
const COLLECTIONS_NAMED: usize = 3;

/// The damage that the last complete check has found.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BucketDamage {
    /// Needed files that are missing or have a wrong size.
    pub files: u64,
    /// The collections that have any.
    pub collections: u64,
    /// The collections, and what follows for them.
    pub sentence: String,
}

/// The outcome of the job.
#[derive(Debug)]
pub(crate) struct BucketOutcome {
    pub(crate) damage: Option<BucketDamage>,
    /// Without a Milvus in the store, nothing shows that earlier damage is gone.
    pub(crate) has_milvus: bool,
    pub(crate) files_healed: u64,
    /// What was damaged before these were copied.
    pub(crate) healed: Option<String>,
}

/// Runs the job.
///
/// # Errors
/// Why the check was not possible, or is incomplete and found no damage.
pub(crate) async fn run(config: &Config, reporter: &Reporter) -> Result<BucketOutcome, AgentError> {
    reporter.step("checking Milvus's bucket");
    let mut report = live::check_configured(config).await?;
    let mut files_healed = 0;
    let mut healed = None;
    let mut trouble = Vec::new();

    // a disk that is not mounted must not be filled from the archive
    if config.agent.heal && !report.none_found && report.files().any(|file| file.archived == Some(true)) {
        match copy_back(config, reporter).await {
            Ok(done) => {
                let count = done.files_copied + done.files_moved;
                healed = (count > 0).then(|| describe(&report, config));
                (files_healed, report, trouble) = (count, done.after, done.warnings);
            }
            Err(error) => trouble.push(format!("healing failed: {}", error.what())),
        }
    }

    let damage = match report.verdict {
        BucketVerdict::Damaged => Some(BucketDamage {
            files: report.files().count() as u64,
            collections: report.damaged.len() as u64,
            sentence: [vec![describe(&report, config)], trouble].concat().join("; "),
        }),
        // without a Milvus, no file is needed
        BucketVerdict::Incomplete if !report.roots.is_empty() => {
            return Err(AgentError::Unfinished(report.lines().join("; ")));
        }
        _ if !trouble.is_empty() => return Err(AgentError::Unfinished(trouble.join("; "))),
        _ => None,
    };
    Ok(BucketOutcome { damage, has_milvus: !report.roots.is_empty(), files_healed, healed })
}

async fn copy_back(config: &Config, reporter: &Reporter) -> Result<HealReport> {
    let identities = Identities::load(config.agent.drill_identity.as_ref())?;
    let prepared = heal::prepare(config, &identities, HealRequest::default(), reporter).await?;
    prepared.run(&with_log_lines(reporter.clone())).await
}

/// Also logs the progress of a long copy.
fn with_log_lines(reporter: Reporter) -> Reporter {
    let log = Mutex::new(CopyLog::default());
    Reporter::new(move |event| {
        if let Some(line) = log.lock().ok().and_then(|mut log| log.note(&event, Now::read().steady_ms)) {
            reporter.info(format!("healing Milvus's bucket: copied {line}"));
        }
        reporter.report(event);
    })
}

/// The names of collections are as secret as an encrypted archive, so its agent shows IDs.
fn describe(report: &BucketReport, config: &Config) -> String {
    let describe_one = |collection: &DamagedCollection| {
        if config.recipients.is_empty() {
            return collection.to_string();
        }
        let mut hidden = collection.clone();
        if let Some(id) = hidden.id {
            hidden.name = format!("collection {id}");
        }
        for file in hidden.segments.iter_mut().flat_map(|segment| &mut segment.files) {
            file.snapshots
                .fill(format!("that `{heal}` lists", heal = command!("heal --dry-run").on(ArchiveFlags::NONE)));
        }
        hidden.to_string()
    };
    let named = report.damaged.iter().take(COLLECTIONS_NAMED).map(describe_one);
    let others = report.damaged.len().saturating_sub(COLLECTIONS_NAMED) as u64;
    let others = (others > 0).then(|| format!("{} also damaged", plural(others, "more collection")));
    let damage = named.chain(others).chain(report.describe_misplaced());
    report.doubt_about_settings().into_iter().chain(damage).collect::<Vec<_>>().join("; ")
}
