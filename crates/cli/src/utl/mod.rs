//! `eyrie utl`, also called as `etcdutl`: offline operations on data files.
//!
//! ```text
//! arguments -> command (tree, parsed by eyrie_ctl::cli) -> operation (eyrie-disk) -> output, exit code
//! ```
//! Messages, layout and exit codes are those of etcdutl. It never connects to a server.

pub(crate) mod cluster;
mod defrag;
mod hashkv;
mod lock;
mod migrate;
mod progress;
mod rescue;
mod restore;
mod snapshot;
mod tree;
mod zap;

use std::ffi::OsString;

use eyrie_ctl::cli::Parsed;
use eyrie_ctl::exit::{self, CommandResult, Failure};
use tree::ETCDUTL;

/// Runs the program and returns the exit code. Messages always name `etcdutl`, because scripts may compare them.
pub(crate) fn run(args: Vec<OsString>) -> i32 {
    match ETCDUTL.parse(args) {
        Ok(invocation) => exit::report((invocation.run)(&invocation.parsed)),
        Err(code) => code,
    }
}

fn backup(_: &Parsed) -> CommandResult {
    Err(Failure::error(
        "backup copies the old v2 store, which this program does not have. Save a snapshot from the running server \
         instead: etcdctl snapshot save FILE",
    ))
}

fn save(_: &Parsed) -> CommandResult {
    Err(Failure::args("In order to download snapshot use: `etcdctl snapshot save ...`"))
}

/// The declarations of all commands.
pub(crate) fn commands() -> &'static eyrie_ctl::cli::Command<impl Sized> {
    tree::ETCDUTL.root
}
