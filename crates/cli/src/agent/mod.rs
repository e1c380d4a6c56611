//! `eyrie agent`: runs all backup tasks as a daemon.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::Parser;
use eyrie_backup::ErrorKind;
use eyrie_backup::agent::{Agent, StartOptions};
use eyrie_backup::config::Config;
use eyrie_backup::config::ConsoleSection;

use crate::backup::Output;
use crate::backup::take::stop;
use crate::progress::{self, Progress};
use crate::{console, memory, notify};

/// Stopped on request.
const DONE: i32 = 0;
/// Stopped by an error that needs an operator; recorded backups are safe.
const ENDED: i32 = 1;
/// Nothing was done.
const REFUSED: i32 = 2;

/// Back up Milvus continuously
///
/// Archives every change, mirrors objects, and takes full snapshots, verifies, repairs and expires on schedule.
/// Metrics, health and status are served at `agent.listen`: /metrics, /healthz, /readyz, /status.
/// The web console is at `console.listen`, by default 127.0.0.1:9280.
#[derive(Parser)]
#[command(
    name = "eyrie agent",
    disable_version_flag = true,
    after_help = "\
Only one agent can write to an archive at a time; a second one exits, or waits with --standby.
Exit code: 0 stopped by SIGTERM or Ctrl-C, 1 stopped by an error that needs an operator, 2 nothing was done.
See docs/agent.md for settings, metrics and notices."
)]
pub(super) struct Arguments {
    /// Configuration file
    #[arg(long, value_name = "FILE")]
    config: PathBuf,
    /// If another agent is active, wait until it stops
    #[arg(long)]
    standby: bool,
    /// Take over the archive from a writer that seems active; that writer then stops
    #[arg(long, conflicts_with = "standby")]
    take_over: bool,
    /// Continue even if the catalog is damaged
    #[arg(long)]
    accept_damage: bool,
    /// Output format
    #[arg(short = 'w', long, alias = "write-out", value_enum, default_value = "text")]
    output: Output,
}

/// Runs the command and returns the exit code.
pub(crate) fn run(args: Vec<OsString>) -> i32 {
    memory::use_small_pages();
    let args = std::iter::once(OsString::from("eyrie agent")).chain(args);
    let arguments = match crate::arguments::parse::<Arguments>(args) {
        Ok(arguments) => arguments,
        Err(code) => return code,
    };
    let refused = |why: &str| {
        eprintln!("Error: {why}");
        REFUSED
    };
    let config = match Config::read(&arguments.config) {
        Ok(config) => config,
        Err(error) => return refused(&error.to_string()),
    };
    let runtime = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => return refused(&format!("cannot start: {error}")),
    };
    let stop = match runtime.block_on(async { stop() }) {
        Ok(stop) => stop,
        Err(error) => return refused(&format!("cannot install signal handlers: {error}")),
    };
    let Arguments { config: file, standby, take_over, accept_damage, output } = arguments;
    let agent = match runtime.block_on(Agent::start(config.clone(), StartOptions { standby, take_over, accept_damage }))
    {
        Ok(agent) => agent,
        Err(error) => return refused(&error.to_string()),
    };
    match config.console.enabled.then(|| console::start(&config, &file, Some(agent.handle()))) {
        Some(Ok(started)) => eprintln!("{}", console::announcement(&started)),
        // a console that nobody has asked for must not stop the backup
        Some(Err(error)) if config.console == ConsoleSection::default() => eprintln!("Warning: no console: {error}"),
        Some(Err(error)) => return refused(&error.to_string()),
        None => {}
    }
    runtime.block_on(async {
        let stopping = async move {
            stop.await;
            notify::stopping();
        };
        let progress = Progress::status(output);
        let ended = agent.run(notify::ready, progress::backup::reporter(&progress), stopping).await;
        progress.finish();
        match ended {
            Ok(()) => DONE,
            Err(error) if error.kind == ErrorKind::WriterActive => refused(&error.to_string()),
            Err(error) => {
                eprintln!("Error: {error}");
                ENDED
            }
        }
    })
}
