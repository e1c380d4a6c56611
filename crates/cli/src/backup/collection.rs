//! `restore --collection` and `restore --database`: restore into a running Milvus.

use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};

use eyrie_archive::Archive;
use eyrie_archive::config::Config;
use eyrie_object_storage::progress::{Event, Reporter};
use eyrie_restore::collection::{CollectionRequest, Selection, prepare};
use serde_json::json;

use super::{DONE, Exit, FAILED, OrExit, Output};
use crate::output::{is_verbose, out};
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
    /// Replace an existing collection after the new one is verified; the old collection is kept under another name
    #[arg(long, requires = "selection")]
    pub(super) replace: bool,
    /// Address of the running Milvus [default: milvus.address]
    #[arg(long, hide_short_help = true, value_name = "HOST:PORT", requires = "selection")]
    pub(super) milvus_address: Option<String>,
    /// Milvus's localStorage.path, if Milvus sees the folder milvus.bucket under another path, as in a container
    #[arg(long, hide_short_help = true, value_name = "PATH", requires = "selection")]
    pub(super) milvus_local_path: Option<PathBuf>,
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

/// Prints the plan, and executes it unless this is a dry run.
pub(super) async fn run(
    config: &Config,
    archive: &Archive,
    request: CollectionRequest,
    dry_run: bool,
    output: Output,
) -> Exit {
    let progress = Progress::new("restore", output);
    let reporter = progress.reporter();
    let prepared = prepare(config, archive, request, &reporter).await;
    let prepared = prepared.inspect_err(|_| progress.finish()).or_refuse(output)?;
    let plan = prepared.plan().clone();
    match output {
        Output::Json => progress::json(&json!({"event": "plan", "plan": plan})),
        Output::Text if dry_run => {
            progress.finish();
            let text = if is_verbose() { plan.to_string() } else { plan.summary().to_string() };
            out(&format!("{text}\nNothing was changed.\n"));
        }
        Output::Text if is_verbose() => progress.line(&plan.to_string()),
        Output::Text => {}
    }
    if dry_run {
        return Ok(DONE);
    }

    // The report has the warnings, so as text they are shown separately only if there is no report.
    let held = Arc::new(Mutex::new(Vec::new()));
    let warnings = Arc::clone(&held);
    let holding = Reporter::new(move |event: Event| match event {
        Event::Warning(_) if output == Output::Text => {
            warnings.lock().unwrap_or_else(PoisonError::into_inner).push(event)
        }
        // one line for each segment would fill the screen
        Event::Info(line) if output == Output::Text && !is_verbose() => reporter.step(line),
        _ => reporter.report(event),
    });
    let restored = prepared.run(&holding).await;
    if restored.is_err() {
        held.lock().unwrap_or_else(PoisonError::into_inner).drain(..).for_each(|warning| progress.show(warning));
    }
    progress.finish();

    let report = restored.or_fail(output)?;
    let text = if is_verbose() { report.to_string() } else { report.summary(&plan).to_string() };
    output.print(&json!({"event": "done", "done": report}), &text);
    Ok(if report.is_complete() { DONE } else { FAILED })
}
