//! How a command ends. Its error stays a value until the flags of the user are at hand.

use eyrie_text::{ArchiveFlags, Explain};

use super::{FAILED, Output, REFUSED};
use crate::output::describe_error;

/// The exit code of a command, or why it has stopped early.
pub(crate) type Exit<T = i32> = Result<T, Stop>;

/// The end of a command, with the error that is still to be printed.
pub(crate) struct Stop {
    code: i32,
    error: Option<(Output, Box<dyn Explain>)>,
}

/// Ends a command with the error of one of its steps.
pub(crate) trait OrExit<T> {
    /// For a step before which nothing was done.
    fn or_refuse(self, output: Output) -> Exit<T>;
    fn or_fail(self, output: Output) -> Exit<T>;
}

impl<T, E: Explain + 'static> OrExit<T> for Result<T, E> {
    fn or_refuse(self, output: Output) -> Exit<T> {
        self.map_err(|error| Stop::new(output, error, REFUSED))
    }

    fn or_fail(self, output: Output) -> Exit<T> {
        self.map_err(|error| Stop::new(output, error, FAILED))
    }
}

impl Stop {
    pub(crate) fn new(output: Output, error: impl Explain + 'static, code: i32) -> Self {
        Self { code, error: Some((output, Box::new(error))) }
    }

    /// Prints the error as text or as an event, and returns the exit code.
    pub(crate) fn print(mut self, flags: &ArchiveFlags) -> i32 {
        self.print_once(flags);
        self.code
    }

    fn print_once(&mut self, flags: &ArchiveFlags) {
        let event = if self.code == REFUSED { "refused" } else { "failed" };
        match self.error.take() {
            Some((Output::Json, error)) => {
                crate::progress::json(&serde_json::json!({"event": event, "error": error.explain(flags)}));
            }
            Some((Output::Text, error)) => eprintln!("Error: {}", describe_error(&*error, flags)),
            None => {}
        }
    }
}

/// No error goes unseen.
impl Drop for Stop {
    fn drop(&mut self) {
        self.print_once(ArchiveFlags::NONE);
    }
}

/// The command has printed its reason itself.
impl From<i32> for Stop {
    fn from(code: i32) -> Self {
        Self { code, error: None }
    }
}

/// For a program without such flags, such as the agent.
impl From<Stop> for i32 {
    fn from(stop: Stop) -> Self {
        stop.print(ArchiveFlags::NONE)
    }
}

/// Nothing was done.
pub(crate) fn refused(why: impl Explain + 'static) -> Stop {
    Stop::new(Output::Text, why, REFUSED)
}

/// The command has failed.
pub(super) fn failed(why: impl Explain + 'static) -> Stop {
    Stop::new(Output::Text, why, FAILED)
}
