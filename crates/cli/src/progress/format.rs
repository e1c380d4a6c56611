//! The flag `--output`, which chooses between text and JSON.

use clap::{Arg, ArgMatches, Command};
use serde::Serialize;

use crate::output::out;

/// Output format
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Output {
    /// Human-readable text
    Text,
    /// One JSON object per line
    Json,
}

impl Output {
    /// Prints a result in the form that was chosen.
    pub(crate) fn print(self, event: &impl Serialize, text: &str) {
        match self {
            Self::Json => super::json(event),
            Self::Text => out(text),
        }
    }

    /// Prints what JSON output does not have.
    pub(crate) fn print_text(self, text: &str) {
        if self == Self::Text {
            out(text);
        }
    }
}

/// A command gets the flag with `#[command(flatten)]`.
impl clap::Args for Output {
    fn augment_args(command: Command) -> Command {
        let flag = Arg::new("output").short('w').long("output");
        let flag = flag.value_name("OUTPUT").value_parser(clap::value_parser!(Output)).default_value("text");
        command.arg(flag.help("Output format").help_heading(None::<&str>))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl clap::FromArgMatches for Output {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        Ok(matches.get_one::<Self>("output").copied().unwrap_or(Self::Text))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}
