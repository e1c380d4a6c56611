//! Command-line parsing with clap, and checks that all commands share.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::builder::ValueParser;
use clap::error::ErrorKind;
use clap::parser::ValueSource;
use clap::{ArgMatches, Command, Parser};

use crate::Exit;

/// Parses the arguments of `program`. Prints help and errors.
///
/// # Errors
/// The exit code, if there is nothing to run.
pub(crate) fn parse<T: Parser>(program: &str, args: Vec<OsString>) -> Exit<T> {
    parse_as(T::command(), program, args)
}

/// Like `parse`, but with a command whose help was changed.
pub(crate) fn parse_as<T: Parser>(mut command: Command, program: &str, args: Vec<OsString>) -> Exit<T> {
    let line = std::iter::once(program.into()).chain(args);
    let read = command.try_get_matches_from_mut(line).and_then(|matches| {
        check(&command, &matches).map_err(|why| command.error(ErrorKind::ValueValidation, why))?;
        T::from_arg_matches(&matches).map_err(|error| error.format(&mut command))
    });
    read.map_err(|error| {
        // Errors quote arguments. Those that are safe keep their colors.
        let message = error.render().to_string();
        if error.use_stderr() && eyrie_text::safe_text(&message) != message {
            eprintln!("{}", message.trim_end());
        } else {
            let _ = error.print();
        }
        error.exit_code()
    })
}

/// Parses a number of bytes with an optional suffix K, M or G (powers of 1024).
pub(crate) fn size(text: &str) -> Result<u64, String> {
    let (number, factor) = match text.trim_end_matches(['B', 'b', 'i']).char_indices().next_back() {
        Some((at, 'K' | 'k')) => (&text[..at], 1 << 10),
        Some((at, 'M' | 'm')) => (&text[..at], 1 << 20),
        Some((at, 'G' | 'g')) => (&text[..at], 1 << 30),
        _ => (text, 1),
    };
    let bytes = number.parse::<u64>().ok().and_then(|number| number.checked_mul(factor));
    bytes.ok_or_else(|| "expected a size such as 500M or 20G".into())
}

/// Rejects paths that the shell did not expand (`--data-dir=~/x`), and variables whose value is in quotes.
fn check(command: &Command, matches: &ArgMatches) -> Result<(), String> {
    for argument in command.get_arguments() {
        let id = argument.get_id().as_str();
        let name = argument.get_long().map_or_else(|| id.to_owned(), |long| format!("--{long}"));
        if let (Some(variable), Some(ValueSource::EnvVariable)) = (argument.get_env(), matches.value_source(id)) {
            let value = std::env::var(variable).unwrap_or_default();
            eyrie_text::variable(&value).map_err(|why| format!("the variable {}: {why}", variable.display()))?;
        }
        if argument.get_value_parser().type_id() == ValueParser::path_buf().type_id() {
            let paths = matches.try_get_many::<PathBuf>(id).ok().flatten();
            for path in paths.into_iter().flatten().filter_map(|path| path.to_str()) {
                eyrie_text::path(path).map_err(|why| format!("{name} {path}: {why}"))?;
            }
        }
    }
    match matches.subcommand() {
        Some((name, matches)) => command.find_subcommand(name).map_or(Ok(()), |command| check(command, matches)),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use clap::CommandFactory;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[arg(long, global = true)]
        data_dir: Option<PathBuf>,
        #[arg(long)]
        word: Option<String>,
        #[command(subcommand)]
        next: Option<Next>,
    }

    #[derive(clap::Subcommand)]
    enum Next {
        Deeper { file: PathBuf },
    }

    #[test]
    fn paths_that_the_shell_left_alone_are_refused() {
        let read = |line: &str| parse::<Line>("x", line.split(' ').skip(1).map(OsString::from).collect()).map(drop);
        assert_eq!(read("x --data-dir=/a --word=~/b deeper /c"), Ok(()));
        for line in ["x --data-dir=~/a", "x deeper $HOME/c", "x deeper /c --data-dir ~/a"] {
            assert_eq!(read(line), Err(2), "{line}");
        }
    }

    /// If an argument has the name of a global one, clap gives it the value of the global one, and the program panics.
    fn conflicts(command: &Command, above: &BTreeMap<String, String>, path: &str) -> Vec<String> {
        let own = |argument: &clap::Arg| {
            let id = argument.get_id().to_string();
            let name = argument.get_long().map_or_else(|| format!("{path} {id}"), |long| format!("{path} --{long}"));
            (id, name)
        };
        let mut found: Vec<String> = command
            .get_arguments()
            .map(own)
            .filter_map(|(id, name)| above.get(&id).map(|global| format!("`{name}` and `{global}` are both `{id}`")))
            .collect();
        let mut globals = above.clone();
        globals.extend(command.get_arguments().filter(|argument| argument.is_global_set()).map(own));
        for below in command.get_subcommands() {
            found.extend(conflicts(below, &globals, &format!("{path} {}", below.get_name())));
        }
        found
    }

    #[test]
    fn no_command_of_the_program_has_arguments_that_conflict() {
        for command in [
            crate::agent::Arguments::command(),
            crate::backup::Arguments::command(),
            crate::console::Arguments::command(),
            crate::doctor::Args::command(),
            crate::milvus_backup::Arguments::command(),
            crate::mirror::Arguments::command(),
            crate::up::Options::command(),
        ] {
            let name = command.get_name().to_owned();
            assert_eq!(conflicts(&command, &BTreeMap::new(), &name), [""; 0]);
            // clap's own checks, which include all subcommands
            command.debug_assert();
        }
    }
}
