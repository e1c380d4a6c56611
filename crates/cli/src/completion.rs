//! `eyrie completion`: the script with which a shell completes all commands and flags.

use std::ffi::OsString;

use clap::{Arg, ArgAction, Command, CommandFactory, Parser, ValueHint};
use clap_complete::Shell;
use eyrie_ctl::cli;

use crate::serve::flags;
use crate::{Exit, agent, backup, console, doctor, milvus_backup, mirror, output, up, utl};

/// Print the completion script for a shell
#[derive(Parser)]
#[command(
    name = "eyrie completion",
    disable_version_flag = true,
    after_help = "\
Packages install these scripts. Otherwise:
  source <(eyrie completion bash)
  source <(eyrie completion zsh)
  eyrie completion fish | source"
)]
struct Arguments {
    /// The shell
    shell: Shell,
}

/// Runs the command and returns the exit code.
pub(crate) fn run(args: Vec<OsString>) -> Exit {
    let Arguments { shell } = crate::arguments::parse("eyrie completion", args)?;
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut all_commands(), "eyrie", &mut script);
    output::out(&String::from_utf8_lossy(&script));
    Ok(0)
}

/// All commands, including those that have etcd's own parsers.
pub(crate) fn all_commands() -> Command {
    let serve = flags::all().map(|one| flag(one.name, !matches!(one.kind, flags::Kind::Bool)));
    Command::new("eyrie").disable_help_subcommand(true).subcommands(backup::describe_main_commands()).subcommands([
        up::Options::command().name("up"),
        Command::new("serve").about("Start a member, as etcd does").disable_help_flag(true).args(serve),
        of_tree(eyrie_ctl::commands()).name("ctl"),
        of_tree(utl::commands()).name("utl"),
        backup::Arguments::command().name("backup"),
        agent::Arguments::command().name("agent"),
        console::Arguments::command().name("console"),
        milvus_backup::Arguments::command().name("milvus-backup"),
        mirror::Arguments::command().name("mirror"),
        doctor::Args::command().name("doctor"),
        Arguments::command().name("completion"),
        Command::new("version").about("Print the version"),
    ])
}

fn of_tree<R>(command: &'static cli::Command<R>) -> Command {
    let flags = |all: &'static [cli::Flag]| {
        all.iter()
            .filter(|one| !one.hidden)
            .map(|one| flag(one.name, !matches!(one.kind, cli::Kind::Bool)).help(one.usage))
    };
    Command::new(command.name)
        .about(command.short)
        .disable_help_flag(true)
        .args(flags(command.flags))
        .args(flags(command.persistent).map(|flag| flag.global(true)))
        .args(command.children.is_empty().then(|| Arg::new("ARGUMENT").num_args(1..).value_hint(ValueHint::AnyPath)))
        .subcommands(command.children.iter().filter(|child| !child.hidden).map(of_tree))
}

fn flag(name: &'static str, has_value: bool) -> Arg {
    Arg::new(name).long(name).action(if has_value { ArgAction::Set } else { ArgAction::SetTrue })
}
