//! `eyrie agent`: runs all backup tasks as a daemon.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::Parser;
use eyrie_agent::{Agent, StartOptions, send_test_notice};
use eyrie_archive::ErrorKind;
use eyrie_archive::config::{Config, ConsoleSection};

use crate::backup::take::stop;
use crate::backup::{OrExit, Output, refused};
use crate::progress::log::Level;
use crate::progress::{self, Progress, log};
use crate::{Exit, console, memory, notify, output};

/// Stopped on request.
const DONE: i32 = 0;
/// Stopped by an error that needs an operator; recorded backups are safe.
const ENDED: i32 = 1;

/// Back up Milvus continuously
///
/// Archives every change and copies Milvus's objects. On a schedule, the agent also takes full snapshots, verifies and
/// repairs the archive, and deletes expired data.
/// Metrics, health and status are served at `agent.listen`: /metrics, /healthz, /readyz, /status.
/// The web console is at `console.listen`, by default 127.0.0.1:9280.
#[derive(Parser)]
#[command(
    name = "eyrie agent",
    disable_version_flag = true,
    after_help = "\
Only one agent can write to an archive at a time; a second agent exits, or waits with --standby.
Exit code: 0 stopped by SIGTERM or Ctrl-C, 1 stopped by an error that needs an operator, 2 nothing was done.
With --test-notice: 0 all receivers accepted the notification, 1 a receiver did not, 2 no receiver is configured.
See docs/agent.md for settings, alarms, metrics and notifications."
)]
pub(super) struct Arguments {
    /// Configuration file [default: $EYRIE_CONFIG, or the file that `backup init` wrote]
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// If another agent is active, wait until it stops
    #[arg(long)]
    standby: bool,
    /// Take over the archive from a writer that seems active; that writer then stops
    #[arg(long, conflicts_with = "standby")]
    take_over: bool,
    /// Continue even if the catalog is damaged
    #[arg(long)]
    accept_damage: bool,
    /// Send a test notification to each receiver in `agent.notify`, then exit; a running agent is not affected
    #[arg(long, conflicts_with_all = ["standby", "take_over", "accept_damage"])]
    test_notice: bool,
    #[command(flatten)]
    output: Output,
}

/// Runs the command and returns the exit code.
pub(crate) fn run(args: Vec<OsString>) -> Exit {
    memory::use_small_pages();
    memory::release_early();
    let arguments: Arguments = crate::arguments::parse("eyrie agent", args)?;

    let file = crate::config::named_or_found(arguments.config.as_ref()).or_refuse(Output::Text)?;
    let config = crate::config::read(&file).map(crate::config::for_writer).or_refuse(Output::Text)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| refused(format!("cannot start: {error}")))?;
    if arguments.test_notice {
        return Ok(runtime.block_on(test_notice(&config, arguments.output)));
    }

    let stop = runtime.block_on(async { stop() });
    let stop = stop.map_err(|error| refused(format!("cannot install signal handlers: {error}")))?;
    let Arguments { standby, take_over, accept_damage, output, .. } = arguments;
    let options = StartOptions { standby, take_over, accept_damage };
    let starting = Agent::start(config.clone(), &file, options, eyrie_agent::doctor::source_check(config.clone()));
    let agent = runtime.block_on(starting).or_refuse(Output::Text)?;
    match config.console.enabled.then(|| console::start(&config, &file, Some(agent.handle()))) {
        Some(Ok(started)) => log::print(Level::Info, &console::announcement(&started)),
        // a console that nobody has asked for must not stop the backup
        Some(Err(error)) if config.console == ConsoleSection::default() => {
            log::print(Level::Warning, &format!("the agent continues without a console: {error}"))
        }
        Some(Err(error)) => return Err(refused(error).into()),
        None => {}
    }

    runtime.block_on(async {
        let stopping = async move {
            stop.await;
            notify::stopping();
        };
        let progress = Progress::log(output);
        let ended = agent.run(notify::ready, progress::backup::reporter(&progress), stopping).await;
        progress.finish();
        match ended {
            Ok(()) => Ok(DONE),
            Err(error) if error.kind == ErrorKind::WriterActive => Err(refused(error).into()),
            Err(error) => {
                log::print(Level::Error, &error.to_string());
                Err(ENDED)
            }
        }
    })
}

/// Sends a test notice, prints the result for each receiver, and returns the exit code.
async fn test_notice(config: &Config, format: Output) -> i32 {
    let results = send_test_notice(config).await;
    if results.is_empty() {
        let why =
            "`agent.notify` has no receiver. Nothing was sent.\n  Next: add a receiver; docs/agent.md has examples.";
        return refused(why.to_owned()).into();
    }

    for (receiver, result) in &results {
        match (format, result) {
            (Output::Json, _) => progress::json(
                &serde_json::json!({"event": "test_notice", "receiver": receiver, "error": result.as_ref().err().map(ToString::to_string)}),
            ),
            (Output::Text, Ok(())) => output::line(&format!("The test notification was delivered to {receiver}.")),
            (Output::Text, Err(why)) => eprintln!(
                "Error: the test notification was not delivered to {receiver}: {why}.\n  Next: correct the receiver \
                 or `agent.notify`, then run the same command again."
            ),
        }
    }
    if results.iter().all(|(_, result)| result.is_ok()) { DONE } else { ENDED }
}
