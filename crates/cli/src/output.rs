//! Standard output and standard error. Secrets are hidden and control characters escaped here, for all commands except
//! `ctl`. A closed pipe (`eyrie utl ... | head`) does not cause a panic.

use std::io::Write;
use std::sync::atomic::{AtomicBool, Ordering};

use eyrie_text::{ArchiveFlags, Explain, safe_json, safe_text};
use tokio::sync::Notify;

/// Exit code for a closed pipe (128 + SIGPIPE).
const CLOSED_PIPE: i32 = 141;

static PIPE_CLOSED: Notify = Notify::const_new();

/// Takes the place of the standard macro in this crate, so that no message can bypass [`error_line`].
macro_rules! eprintln {
    () => { $crate::output::error_line("") };
    ($($format:tt)*) => { $crate::output::error_line(&format!($($format)*)) };
}

/// Whether the user has asked for details.
static IS_VERBOSE: AtomicBool = AtomicBool::new(false);

pub(crate) fn set_verbose(is_verbose: bool) {
    IS_VERBOSE.store(is_verbose, Ordering::Relaxed);
}

pub(crate) fn is_verbose() -> bool {
    IS_VERBOSE.load(Ordering::Relaxed)
}

/// An error as text; with `-v`, also the chain of its sources.
pub(crate) fn describe_error(error: &dyn Explain, flags: &ArchiveFlags) -> String {
    let causes = if is_verbose() { error.list_causes() } else { Vec::new() };
    causes.iter().fold(error.explain(flags), |text, cause| format!("{text}\n  Caused by: {cause}"))
}

/// Prints the result of a command that ends with it. If the pipe is closed, the process exits without a message.
pub(crate) fn out(text: &str) {
    file_content(&sanitize(text));
}

/// As [`out`], but unchanged: for a file that the user asked for, and that a program will read.
pub(crate) fn file_content(text: &str) {
    if write_out(text).is_err() {
        std::process::exit(CLOSED_PIPE);
    }
}

/// As [`out`], for a command that must clean up: a closed pipe ends [`until_pipe_closes`] instead of the process.
pub(crate) fn stream(text: &str) {
    if write_out(&sanitize(text)).is_err() {
        PIPE_CLOSED.notify_one();
    }
}

/// Runs a command until it ends, or [`stream`] finds the pipe closed.
pub(crate) async fn until_pipe_closes<E>(command: impl Future<Output = Result<i32, E>>) -> Result<i32, E> {
    let run = async {
        let code = command.await;
        // the last write may have failed
        tokio::task::yield_now().await;
        code
    };
    tokio::select! {
        biased;
        () = PIPE_CLOSED.notified() => Ok(CLOSED_PIPE),
        code = run => code,
    }
}

fn write_out(text: &str) -> std::io::Result<()> {
    let mut stdout = std::io::stdout().lock();
    stdout.write_all(text.as_bytes()).and_then(|()| stdout.flush())
}

/// Prints one line of a running server, which continues even if the pipe is closed.
pub(crate) fn line(line: &str) {
    let _ = writeln!(std::io::stdout().lock(), "{}", sanitize(line));
}

/// As [`line`], to standard error.
pub(crate) fn error_line(line: &str) {
    let _ = writeln!(std::io::stderr().lock(), "{}", sanitize(line));
}

fn sanitize(text: &str) -> String {
    let is_json = text.starts_with(['{', '[']) && serde_json::from_str::<serde::de::IgnoredAny>(text).is_ok();
    if is_json { safe_json(text) } else { safe_text(text) }
}
