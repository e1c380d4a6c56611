//! `etcdctl`: the command-line client, compatible with etcd 3.5 to 3.7 in arguments, output and exit codes.
//!
//! It uses only the public API and works with any etcd. Operations on files (snapshot status and restore) are delegated
//! to [`Local`]. `tree` declares the commands, `commands` executes them with a client of [`eyrie_api`], and `print`
//! prints the responses.
//!
//! `etcdutl`, which works on files, shares the command line ([`cli`]), the exit codes ([`exit`]) and the output formats
//! ([`Format`]).

pub mod cli;
mod commands;
mod context;
pub mod exit;
mod globals;
mod go;
pub mod peer_urls;
mod print;
mod screen;
mod signal;
mod tree;
mod zaplog;

use std::ffi::OsString;

use cli::Invocation;
pub use commands::password::read_hidden_line;
use context::Context;
use exit::{CommandResult, Failure};
pub use go::duration::parse as parse_duration;
pub use go::number::parse_bool;
pub use go::{ParseError, size};
pub use print::{Columns, Format, NamedValue};
use screen::error_line;
pub use screen::progress_bar;
use tree::{ETCDCTL, Run};

/// Runs `etcdutl` with these arguments (without the program name) and returns its exit code.
///
/// Required by the deprecated `snapshot status` and `snapshot restore`, which read and write snapshot files.
pub type Local = fn(Vec<OsString>) -> i32;

/// The declarations of all commands.
pub fn commands() -> &'static cli::Command<impl Sized> {
    ETCDCTL.root
}

/// Runs one invocation of `etcdctl` and returns its exit code.
///
/// `program` is the name of the invoked program (`etcdctl` or `eyrie ctl`), used in suggested commands; help and
/// version always print `etcdctl`. `args` are the arguments without the program name. Creates its own Tokio runtime, so
/// it must not be called within another one.
pub fn run(program: &str, args: Vec<OsString>, local: Local) -> i32 {
    let api = std::env::var_os("ETCDCTL_API").unwrap_or_default();
    match api.to_string_lossy().as_ref() {
        "" | "3" => {}
        "2" => {
            error_line("Error: the v2 API is gone (ETCDCTL_API=2); unset ETCDCTL_API or set it to 3");
            return exit::ERROR;
        }
        other => {
            error_line(format!("unsupported API version: {other}"));
            return exit::ERROR;
        }
    }
    match ETCDCTL.parse(args) {
        Ok(invocation) => exit::report(execute(program, invocation, local)),
        Err(code) => code,
    }
}

fn execute(program: &str, invocation: Invocation<Run>, local: Local) -> CommandResult {
    let Invocation { run, parsed, path } = invocation;
    let context = Context { program: program.to_owned(), parsed, local, path };
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| Failure::error(format!("cannot start: {error}")))?;
    let done = runtime.block_on(run(context));
    // Do not wait for threads that are blocked on standard input or a child process.
    runtime.shutdown_background();
    done
}
