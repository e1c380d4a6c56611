//! Plans, confirms, runs and reports the restore of all of Milvus, for `restore` and `recover`.

use eyrie_archive::readers::{hold_for_recovery, release_for_recovery};
use eyrie_object_storage::progress::Reporter;
use std::path::{Path, PathBuf};

use eyrie_archive::config::Config;
use eyrie_archive::findings::Consequence;
use eyrie_archive::{Archive, ErrorKind, Result};
use eyrie_restore::collection::narrow_row_counts;
use eyrie_restore::render::{Operation, Renderer};
use eyrie_restore::whole::{Clearance, Invocation, PreparedRestore, Request, RestorePlan, prepare};
use serde_json::json;

use super::init::{FOR_INIT, KEY_FILE};
use super::settings::Settings;
use super::{DONE, Exit, IN_PART, OrExit, Output, UNKNOWN};
use crate::output::{describe_error, is_verbose, out};
use crate::progress::{self, Progress};

/// Gets the plan before anything is written, and may refuse it.
pub(super) type Confirm<'a> = &'a dyn Fn(&RestorePlan) -> Result<()>;

/// What such a restore knows of this process.
pub(super) fn invocation(
    settings: &Settings,
    config: &Config,
    key_files: &[PathBuf],
    operation: Operation,
) -> Invocation {
    let key_file = key_files.first().map_or(Path::new(KEY_FILE), PathBuf::as_path);
    Invocation {
        key_file: std::path::absolute(key_file).ok().filter(|path| path.is_file()),
        source: config.source().ok().filter(|source| !source.endpoints.is_empty()),
        archive: Some(config.archive.clone()),
        config_file: settings.config_file().cloned(),
        is_replica: settings.is_replica(),
        ..Invocation::new(config, renderer(operation, settings))
    }
}

/// The renderer for this process's command line, which is `… backup VERB FLAG…`.
pub(super) fn renderer(operation: Operation, settings: &Settings) -> Renderer {
    let words = std::env::args_os().map(|word| word.to_string_lossy().into_owned()).filter(|word| word != FOR_INIT);
    Renderer::new(operation, words.skip_while(|word| word != operation.verb()).skip(1)).with_flags(settings.typed())
}

/// The plan as text.
pub(super) fn describe(plan: &RestorePlan) -> String {
    if is_verbose() { plan.to_string() } else { plan.summary().to_string() }
}

/// Without `confirm`, it only prints the plan. `make_room` is the first step of a confirmed one.
pub(super) async fn run(
    archive: &Archive,
    request: Request,
    clearance: Clearance,
    confirm: Option<Confirm<'_>>,
    make_room: impl Future<Output = Result<()>>,
    output: Output,
) -> Exit {
    let code = plan_and_run(archive, request, clearance, confirm, make_room, output).await;
    archive.release_holds().await;
    code
}

async fn plan_and_run(
    archive: &Archive,
    request: Request,
    clearance: Clearance,
    confirm: Option<Confirm<'_>>,
    make_room: impl Future<Output = Result<()>>,
    output: Output,
) -> Exit {
    let progress = Progress::new("restore", output);
    let is_shard = request.shard.is_some();
    let shows_plan = request.invocation.shows_plan;
    let mut prepared = prepare(archive, request, clearance, &progress.reporter()).await;
    if let (Ok(prepared), Output::Text) = (&mut prepared, output) {
        prepared.set_counted_rows(narrow_row_counts(archive, prepared.plan()).await);
    }
    if let (Ok(prepared), Some(_)) = (&prepared, &confirm) {
        // the question may stay open, also with `append-only`
        archive.hold_all(&[(prepared.plan().timeline, prepared.plan().revision)], &progress.reporter()).await;
    }
    progress.finish();
    let prepared = prepared.and_then(PreparedRestore::check_space).or_refuse(output)?;

    let plan = prepared.plan();
    let Some(confirm) = confirm else {
        output.print(&json!({"event": "plan", "plan": plan}), &format!("{}\nNothing was written.\n", describe(plan)));
        return Ok(DONE);
    };
    confirm(plan).or_refuse(output)?;
    prepared.check_before_writing().await.or_refuse(output)?;
    make_room.await.or_fail(output)?;
    // the point must outlast this process, until the last command of a restore in shards
    let point = (plan.timeline, plan.revision);
    if is_shard {
        hold_for_recovery(archive, point, &Reporter::none()).await.or_refuse(output)?;
    }

    let progress = Progress::new("restore", output);
    let shown_plan = shows_plan.then(|| plan.clone());
    if shown_plan.is_none() && is_verbose() {
        progress.line(&plan.to_string());
    }
    let restored = prepared.run(&progress.reporter()).await;
    // a success ends the process below
    archive.release_holds().await;
    if restored.is_ok() && !is_shard {
        release_for_recovery(archive, point).await;
    }
    progress.finish();
    match restored {
        Ok(report) => {
            match output {
                Output::Json => progress::json(&json!({"event": "done", "done": report})),
                Output::Text if is_verbose() => out(&report.to_string()),
                Output::Text => match &shown_plan {
                    Some(plan) => out(&report.summary_after(plan).to_string()),
                    None => out(&report.summary().to_string()),
                },
            }
            let code = match report.consequence() {
                Consequence::Harmless => DONE,
                Consequence::Differs => IN_PART,
                Consequence::NotUnderstood => UNKNOWN,
            };
            // Dropping the report deletes the restore marker. It comes last, so that an interrupted command can be run
            // again.
            drop(report);
            std::process::exit(code)
        }
        // the same command would fail again; the error names another
        Err(error) if error.kind == ErrorKind::Damaged => Err(error).or_fail(output),
        Err(error) => {
            let next = "The restore is unfinished, and its incomplete data is marked as such. Run the same command \
                again to continue.";
            Err(format!("{}\n{next}", describe_error(&error, &archive.flags))).or_fail(output)
        }
    }
}
