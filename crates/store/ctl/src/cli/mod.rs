//! The command line of `etcdctl` and `etcdutl`: command tree, flags, help pages, errors and shell completion.
//!
//! Compatible with the Go libraries cobra and pflag, because users and scripts rely on their behavior. It knows no
//! command: a program declares its commands as [`Command`]s, calls [`Program::parse`], and runs what that selects.

mod command;
mod completion;
mod find;
mod flag;
mod help;

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;

pub use command::{Command, CommandPath};
pub use flag::{Flag, Kind, Parsed};
pub(crate) use flag::{HELP, parse};
pub use help::Layout;

use crate::exit::{self, CommandResult, Failure};
use crate::screen::{error_line, line, out};

/// The release of etcd's tools with which the programs are compatible.
const VERSION: &str = "3.7.4";
/// The supported API version.
const API_VERSION: &str = "3.7";

/// A program: its commands, and the layout of its help pages.
pub struct Program<R: 'static> {
    /// The root command; its name is that of the program.
    pub root: &'static Command<R>,
    /// The layout of help pages.
    pub layout: Layout,
}

/// A valid command line.
pub struct Invocation<R: 'static> {
    /// What runs the command.
    pub run: R,
    /// The command's arguments and flags.
    pub parsed: Parsed,
    /// The command with its ancestors.
    pub path: CommandPath<R>,
}

impl<R: Copy> Program<R> {
    /// Finds the command and parses its flags. `args` are the arguments without the program name. Prints help and
    /// errors.
    ///
    /// # Errors
    /// The exit code, if there is nothing to run.
    pub fn parse(&self, args: Vec<OsString>) -> Result<Invocation<R>, i32> {
        let words = args.into_iter().map(OsString::into_vec).collect();
        let (path, words) = find::find(self.root, words).map_err(|text| {
            error_line(format!("Error: {text}\nRun '{} --help' for usage.\nError: {text}", self.root.name));
            exit::ERROR
        })?;
        let command = path.command();
        if let Some(advice) = command.deprecated {
            error_line(format!("Command \"{}\" is deprecated, {advice}", command.name));
        }
        let flags = path.flags();
        let parsed = parse(&flags, &words).map_err(|error| self.usage_error(&path, &error.to_string()))?;
        if command.name == "help" && !parsed.bool("help") {
            self.help_topic(parsed.args);
            return Err(0);
        }
        let Some(run) = command.run.filter(|_| !parsed.bool("help")) else {
            out(help::page(self.layout, &path, true));
            return Err(0);
        };
        let missing = parsed.missing(&flags);
        if !missing.is_empty() {
            let text = format!("required flag(s) \"{}\" not set", missing.join("\", \""));
            return Err(self.usage_error(&path, &text));
        }
        Ok(Invocation { run, parsed, path })
    }

    /// Prints the versions of the program and of the API. Never fails.
    pub fn print_version(&self) -> CommandResult {
        line(format!("{} version: {VERSION}\nAPI version: {API_VERSION}", self.root.name));
        Ok(())
    }

    /// Prints the flags that every command accepts. Never fails.
    pub fn print_options(&self) -> CommandResult {
        out(format!("The following options can be passed to any command:\n\n{}", help::persistent_flags(self.root)));
        Ok(())
    }

    /// Prints the completion script for the shell that the first argument names.
    ///
    /// # Errors
    /// The shell is missing or not supported.
    pub fn print_completion(&self, parsed: &Parsed) -> CommandResult {
        let script = completion::script(self.root, &parsed.arg(0));
        out(script.ok_or_else(|| Failure::args("completion needs one argument: bash, zsh, fish or powershell"))?);
        Ok(())
    }

    /// Prints an error in the flags together with the help page, and returns the exit code.
    fn usage_error(&self, path: &CommandPath<R>, text: &str) -> i32 {
        let mut page = help::page(self.layout, path, true);
        if self.layout == Layout::Etcdctl {
            // etcdctl prints its pages only to standard output.
            out(std::mem::take(&mut page));
        }
        error_line(format!("Error: {text}\n{page}\nError: {text}"));
        exit::ERROR
    }

    /// `help [command]`
    fn help_topic(&self, words: Vec<Vec<u8>>) {
        let shown: Vec<String> = words.iter().map(|word| format!("`{}`", String::from_utf8_lossy(word))).collect();
        if let Ok((path, _)) = find::find(self.root, words) {
            return out(help::page(self.layout, &path, true));
        }
        error_line(format!("Unknown help topic [{}]", shown.join(" ")));
        // Like cobra, this page does not list the help flag.
        let page = help::page(self.layout, &CommandPath::root(self.root), false);
        match self.layout {
            Layout::Etcdctl => out(page),
            Layout::Cobra => error_line(page.trim_end_matches('\n')),
        }
    }
}
