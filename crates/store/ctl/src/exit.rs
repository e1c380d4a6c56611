//! Exit codes of etcdctl and etcdutl, and the failure type that carries them.
//!
//! Independent of the command that failed.

use std::fmt::Display;

use eyrie_api::client::CallError;

use crate::screen::error_line;

/// An error occurred while the command ran.
pub(crate) const ERROR: i32 = 1;
/// The connection or the authentication failed.
pub(crate) const BAD_CONNECTION: i32 = 2;
/// Standard input is not valid.
pub(crate) const INVALID_INPUT: i32 = 3;
/// The format, order or consistency is not supported.
pub(crate) const BAD_FEATURE: i32 = 4;
/// The command was interrupted.
pub(crate) const INTERRUPTED: i32 = 5;
/// The arguments are not valid.
pub(crate) const BAD_ARGS: i32 = 128;

/// The result of a command.
pub type CommandResult = Result<(), Failure>;

/// The failure of a command.
#[derive(Debug)]
pub struct Failure {
    /// The process's exit code.
    pub(crate) code: i32,
    /// Printed on standard error after `Error: `; `None` if the error has already been printed.
    pub(crate) text: Option<String>,
    /// Printed on a separate line after the text: advice that etcdctl does not give.
    pub(crate) note: Option<&'static str>,
}

impl Failure {
    /// A failure printed as `Error: <text>`.
    pub(crate) fn new(code: i32, text: impl Display) -> Failure {
        Failure { code, text: Some(text.to_string()), note: None }
    }

    /// A failure that has already been printed.
    pub fn silent(code: i32) -> Failure {
        Failure { code, text: None, note: None }
    }

    /// Invalid arguments (128).
    pub fn args(text: impl Display) -> Failure {
        Failure::new(BAD_ARGS, text)
    }

    /// A general error (1).
    pub fn error(text: impl Display) -> Failure {
        Failure::new(ERROR, text)
    }
}

impl From<CallError> for Failure {
    fn from(error: CallError) -> Failure {
        Failure { note: error.note(), ..Failure::error(error.text()) }
    }
}

/// Prints the failure of a command, if any, and returns the process's exit code.
pub fn report(done: CommandResult) -> i32 {
    let Err(failure) = done else { return 0 };
    if let Some(text) = failure.text {
        error_line(format!("Error: {text}"));
    }
    if let Some(note) = failure.note {
        error_line(note);
    }
    failure.code
}
