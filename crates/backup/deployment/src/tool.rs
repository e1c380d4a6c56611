//! Runs the user's programs, without a shell.

mod attached;

use std::ffi::OsString;
use std::io::{BufRead, BufReader, Write};
use std::process::{Command, Stdio};

use serde_json::Value;

pub(crate) use self::attached::Attached;
use crate::limits::ERROR_LINES_MAX;
use crate::{Error, ErrorKind, Result};

/// A program with the arguments that every call begins with.
#[derive(Debug, Clone)]
pub struct Tool {
    program: String,
    leading: Vec<OsString>,
}

/// How a call has ended.
#[derive(Debug, Clone, Default)]
pub struct Output {
    /// The exit code; none after a signal.
    pub code: Option<i32>,
    /// Standard output.
    pub stdout: String,
    /// Standard error.
    pub stderr: String,
}

impl Output {
    /// The last lines of standard error, as one line.
    pub fn error_summary(&self) -> String {
        let lines: Vec<&str> = self.stderr.lines().map(str::trim).filter(|line| !line.is_empty()).collect();
        lines[lines.len().saturating_sub(ERROR_LINES_MAX)..].join(" ")
    }
}

impl Tool {
    /// A program on the `PATH`.
    pub fn new(program: &str) -> Self {
        Self { program: program.to_owned(), leading: Vec::new() }
    }

    /// Adds arguments that every call begins with.
    #[must_use]
    pub fn with<A: Into<OsString>>(mut self, args: impl IntoIterator<Item = A>) -> Self {
        self.leading.extend(args.into_iter().map(Into::into));
        self
    }

    /// Runs the program and returns its standard output.
    ///
    /// # Errors
    /// It cannot be started, or its exit code is not 0.
    pub fn run(&self, args: &[&str]) -> Result<String> {
        self.run_with_input(args, b"")
    }

    /// Like [`Self::run`], with `stdin` as its input. Secrets belong there, since every user can see arguments.
    ///
    /// # Errors
    /// As [`Self::run`].
    pub fn run_with_input(&self, args: &[&str], stdin: &[u8]) -> Result<String> {
        let output = self.output(args, stdin)?;
        if output.code == Some(0) {
            return Ok(output.stdout);
        }
        Err(Error::new(ErrorKind::Tool, format!("`{}` failed: {}", self.command_line(args), output.error_summary())))
    }

    /// Runs the program and parses its output.
    ///
    /// # Errors
    /// As [`Self::run`], or the output is not JSON.
    pub fn json(&self, args: &[&str]) -> Result<Value> {
        self.parse_json(args, &self.run(args)?)
    }

    /// Parses what the call with these arguments has printed.
    pub(crate) fn parse_json(&self, args: &[&str], printed: &str) -> Result<Value> {
        serde_json::from_str(printed).map_err(|error| {
            Error::caused(ErrorKind::Tool, &format!("`{}` did not print JSON", self.command_line(args)), error)
        })
    }

    /// Runs the program and returns how it ended, whatever its exit code.
    ///
    /// # Errors
    /// It cannot be started.
    pub fn output(&self, args: &[&str], stdin: &[u8]) -> Result<Output> {
        self.stream(args, stdin, |_| {})
    }

    /// Like [`Self::output`], and passes each line of standard error to `show` as it arrives.
    ///
    /// # Errors
    /// It cannot be started.
    pub fn stream(&self, args: &[&str], stdin: &[u8], mut show: impl FnMut(&str) + Send) -> Result<Output> {
        let cannot_run = |error| self.cannot_run(error);
        let mut command = Command::new(&self.program);
        command.args(&self.leading).args(args).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().map_err(cannot_run)?;

        let input = child.stdin.take();
        let lines = child.stderr.take().map(|pipe| BufReader::new(pipe).split(b'\n'));
        let mut stderr = String::new();
        let ended = std::thread::scope(|scope| {
            // A program that ends without reading its input reports that by its exit code.
            scope.spawn(move || input.map(|mut pipe| pipe.write_all(stdin)));
            scope.spawn(|| {
                for line in lines.into_iter().flatten().map_while(Result::ok) {
                    let line = String::from_utf8_lossy(&line);
                    show(line.trim_end());
                    stderr.extend([&*line, "\n"]);
                }
            });
            child.wait_with_output()
        });
        let ended = ended.map_err(cannot_run)?;

        Ok(Output { code: ended.status.code(), stdout: String::from_utf8_lossy(&ended.stdout).into_owned(), stderr })
    }

    fn cannot_run(&self, error: std::io::Error) -> Error {
        Error::caused(ErrorKind::Tool, &format!("cannot run {}", self.program), error)
            .advise(format!("install {}, or add its folder to PATH", self.program))
    }

    /// The call as a user would type it.
    pub fn command_line(&self, args: &[&str]) -> String {
        let leading = self.leading.iter().map(|arg| arg.to_string_lossy().into_owned());
        let words = std::iter::once(self.program.clone()).chain(leading).chain(args.iter().map(|&arg| arg.to_owned()));
        // `=` needs no quotes after a command's first word
        let quote = |word: String| {
            let plain = word.replace('=', "-");
            if eyrie_text::shell_word(&plain) == plain { word } else { eyrie_text::shell_word(word) }
        };
        words.map(quote).collect::<Vec<_>>().join(" ")
    }
}

#[cfg(test)]
mod tests {
    use eyrie_test_support::assert_says;

    use super::*;

    #[test]
    fn arguments_are_never_shell_text() {
        let printed = Tool::new("printf").with(["%s|"]).run(&["$(id)", "a b", ";"]).unwrap();
        assert_eq!(printed, "$(id)|a b|;|");
    }

    #[test]
    fn large_input_and_output_do_not_block_each_other() {
        let input = "x".repeat(1 << 20);
        assert_eq!(Tool::new("cat").run_with_input(&[], input.as_bytes()).unwrap(), input);
    }

    #[test]
    fn failures_name_the_command() {
        let missing = Tool::new("eyrie-no-such-program").run(&[]).unwrap_err().to_string();
        assert_says!(missing, "install_program", "eyrie-no-such-program");
        let failed = Tool::new("false").run(&["--a=b", "c d"]).unwrap_err().to_string();
        assert_says!(failed, "command_failed", "false --a=b 'c d'");
    }
}
