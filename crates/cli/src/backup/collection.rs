//! `restore --collection` and `restore --database`: restore into a running Milvus.

use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};

use eyrie_object_storage::progress::{Event, Reporter};
use eyrie_repository::Archive;
use eyrie_repository::config::Config;
use eyrie_restore::collection::{CollectionReport, CollectionRequest, PreparedCollections, Selection, prepare};
use serde_json::json;

use super::{DONE, FAILED, Output, REFUSED, print_error};
use crate::output::out;
use crate::progress::{self, Progress};

/// Selects a part of Milvus.
#[derive(clap::Args)]
#[group(skip)]
pub(super) struct SelectionFlags {
    /// Only this collection: NAME or DATABASE.NAME
    #[arg(long, help_heading = "One collection or database", value_name = "NAME", group = "selection")]
    collection: Option<String>,
    /// Only the collections of this database
    #[arg(long, help_heading = "One collection or database", value_name = "NAME", group = "selection")]
    database: Option<String>,
    /// Only this partition of --collection
    #[arg(
        long,
        help_heading = "One collection or database",
        hide_short_help = true,
        value_name = "NAME",
        requires = "collection",
        conflicts_with = "database"
    )]
    partition: Option<String>,
}

/// Where a selection goes.
#[derive(clap::Args)]
#[command(next_help_heading = "One collection or database")]
pub(super) struct MilvusFlags {
    /// Restore the collection or the database under this name; a partition becomes a collection of this name
    #[arg(long = "as", value_name = "NAME", requires = "selection")]
    pub(super) new_name: Option<String>,
    /// Replace an existing collection after the new one is verified; it is kept under another name
    #[arg(long, requires = "selection")]
    pub(super) replace: bool,
    /// The running Milvus [default: milvus.address]
    #[arg(long, hide_short_help = true, value_name = "HOST:PORT", requires = "selection")]
    pub(super) milvus_address: Option<String>,
    /// Milvus's localStorage.path, if it sees the folder milvus.bucket under another path, as in a container
    #[arg(long, hide_short_help = true, value_name = "PATH", requires = "selection")]
    pub(super) milvus_local_path: Option<PathBuf>,
}

/// Everything that such a restore needs.
pub(super) struct CollectionRestore {
    pub(super) config: Config,
    pub(super) archive: Archive,
    pub(super) request: CollectionRequest,
}

impl SelectionFlags {
    /// The selection, if there is one.
    pub(super) fn selection(&self) -> Option<Selection> {
        match (self.collection.clone(), self.partition.clone()) {
            (Some(collection), Some(partition)) => Some(Selection::Partition { collection, partition }),
            (Some(collection), None) => Some(Selection::Collection(collection)),
            (None, _) => self.database.clone().map(Selection::Database),
        }
    }
}

impl CollectionRestore {
    /// Prints the plan, executes it unless this is a dry run, and returns the exit code.
    pub(super) async fn run(self, dry_run: bool, output: Output) -> i32 {
        let progress = Progress::new("restore", output);
        let reporter = progress.reporter();
        let prepared = match prepare(&self.config, &self.archive, self.request, &reporter).await {
            Ok(prepared) => prepared,
            Err(error) => {
                progress.finish();
                return print_error(output, &error, REFUSED);
            }
        };
        match output {
            Output::Json => progress::json(&json!({"event": "plan", "plan": prepared.plan()})),
            Output::Text if dry_run => {
                progress.finish();
                out(&format!("{}\nNothing was changed.\n", prepared.plan()));
            }
            Output::Text => progress.line(&prepared.plan().to_string()),
        }
        if dry_run {
            return DONE;
        }

        let restored = run_holding_warnings(prepared, &reporter, output).await;
        progress.finish();
        let code = if restored.as_ref().is_ok_and(|report| report.is_complete()) { DONE } else { FAILED };
        match (restored, output) {
            (Ok(report), Output::Json) => progress::json(&json!({"event": "done", "done": report})),
            (Ok(report), Output::Text) => out(&report.to_string()),
            (Err(error), _) => return print_error(output, &error, FAILED),
        }
        code
    }
}

/// The report has the warnings of a run, so as text they are shown separately only if there is no report.
async fn run_holding_warnings(
    prepared: PreparedCollections,
    reporter: &Reporter,
    output: Output,
) -> eyrie_repository::Result<CollectionReport> {
    let warnings = Arc::new(Mutex::new(Vec::new()));
    let (held, shown) = (Arc::clone(&warnings), reporter.clone());
    let holding = Reporter::new(move |event: Event| match event {
        Event::Warning(_) if output == Output::Text => held.lock().unwrap_or_else(PoisonError::into_inner).push(event),
        _ => shown.report(event),
    });

    let restored = prepared.run(&holding).await;
    if restored.is_err() {
        let mut warnings = warnings.lock().unwrap_or_else(PoisonError::into_inner);
        warnings.drain(..).for_each(|warning| reporter.report(warning));
    }
    restored
}
