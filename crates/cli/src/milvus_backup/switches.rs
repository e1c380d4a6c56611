//! Accepts `--flag=true` and `--flag=false` for flags without a value, as Zilliz's program does.

use std::ffi::OsString;

use clap::{ArgAction, Command};

/// Replaces such an argument by the flag alone, or removes it.
pub(super) fn remove_values(command: &Command, args: Vec<OsString>) -> Vec<OsString> {
    let read = |argument: &OsString| {
        let (name, value) = argument.to_str()?.strip_prefix("--")?.split_once('=')?;
        is_switch(command, name).then_some((name.to_owned(), parse_boolean(value)?))
    };
    let rewrite = |argument: OsString| match read(&argument) {
        Some((name, is_on)) => is_on.then(|| format!("--{name}").into()),
        None => Some(argument),
    };
    args.into_iter().filter_map(rewrite).collect()
}

fn is_switch(command: &Command, name: &str) -> bool {
    let has_name = |argument: &clap::Arg| {
        argument.get_long() == Some(name) || argument.get_all_aliases().is_some_and(|aliases| aliases.contains(&name))
    };
    command.get_arguments().any(|argument| matches!(argument.get_action(), ArgAction::SetTrue) && has_name(argument))
        || command.get_subcommands().any(|below| is_switch(below, name))
}

/// The spellings of Go.
fn parse_boolean(text: &str) -> Option<bool> {
    match text {
        "1" | "t" | "T" | "true" | "True" | "TRUE" => Some(true),
        "0" | "f" | "F" | "false" | "False" | "FALSE" => Some(false),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;
    use crate::milvus_backup::Arguments;

    #[test]
    fn only_the_values_of_switches_are_removed() {
        let line = "restore --name=true --restore_index=true --drop_exist_collection=false --rbac=maybe";
        let args = remove_values(&Arguments::command(), line.split(' ').map(OsString::from).collect());
        assert_eq!(args, ["restore", "--name=true", "--restore_index", "--rbac=maybe"]);
    }
}
