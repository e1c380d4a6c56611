//! Decides from its words whether a command can run beside the agent, and what the command needs there.

use std::io::IsTerminal;
use std::path::{Path, PathBuf};

use clap::{Arg, Command, value_parser};
use eyrie_deployment::kubernetes::{Installation, ReleaseName};
use eyrie_deployment::{AGENT_CONFIG, Error, ErrorKind, Needs, Result};
use eyrie_text::command_name;

use crate::backup::init::KEY_FILE;
use crate::backup::{Output, list_main_commands};
use crate::config::HOST_CONFIG;

/// The commands whose results stay in Milvus or in the archive. `restore` is one if it restores collections.
const RELAYED: [&str; 19] = [
    "status",
    "check",
    "history",
    "undo",
    "heal",
    "take",
    "list",
    "show",
    "diff",
    "ls",
    "usage",
    "verify",
    "drill",
    "hold",
    "release",
    "expire",
    "acknowledge",
    "forget",
    "keys",
];
/// The commands among them that need the private key.
const READ_CONTENT: [&str; 8] = ["history", "undo", "restore", "heal", "diff", "ls", "verify", "drill"];
/// With these flags, the user has chosen another archive, or programs and places of this machine.
const OF_THIS_MACHINE: [&str; 11] = [
    "--archive",
    "--etcd",
    "--bucket",
    "--scratch",
    "--milvus",
    "--milvus-local-path",
    "--command",
    "--objects-to",
    "--objects-to-config",
    "--from-config",
    "--milvus-address",
];

/// A command that can run beside the agent.
pub(super) struct RelayedCommand {
    /// The program and its arguments, for the agent's image.
    pub(super) words: Vec<String>,
    pub(super) needs: Needs,
    /// The installation that `--kubernetes` names.
    pub(super) named: Option<Installation>,
    /// Whether `--config` names the configuration in this folder, which belongs to no Milvus in Kubernetes.
    pub(super) names_local_config: bool,
}

impl RelayedCommand {
    /// Plans the words after `eyrie backup`, which the parser has accepted. `None` if the command belongs here.
    pub(super) fn plan(words: &[&str]) -> Option<Self> {
        let verb = find_verb(words)?;
        let restores_collections = verb == "restore" && (has(words, "--collection") || has(words, "--database"));
        // `--from` of `verify` names another copy, which may be a folder
        let is_local = OF_THIS_MACHINE.iter().any(|flag| has(words, flag)) || verb == "verify" && has(words, "--from");
        if is_local || !(restores_collections || RELAYED.contains(&verb)) {
            return None;
        }

        let asks_agent = matches!(verb, "status" | "check");
        // the key of this folder must not go to the cluster of another Milvus
        let may_use_found_key =
            READ_CONTENT.contains(&verb) && !has(words, "--identity") && !has(words, "--kubernetes");
        let mut needs = Needs {
            asks_agent,
            writes_objects: restores_collections || matches!(verb, "heal" | "undo"),
            found_key: if may_use_found_key { locate_file(KEY_FILE) } else { None },
            time_zone: find_time_zone(),
            has_terminal: std::io::stdin().is_terminal() && std::io::stdout().is_terminal(),
            ..Needs::default()
        };
        let mut relayed = ["eyrie", "backup", verb].map(str::to_owned).to_vec();
        let mut release = None;
        let mut context = None;
        let mut names_local_config = false;

        let (before_verb, from_verb) = words.split_at(words.iter().position(|word| *word == verb)?);
        let mut rest = before_verb.iter().chain(&from_verb[1..]).copied();
        while let Some(word) = rest.next() {
            let (flag, joined) = word.split_once('=').map_or((word, None), |(flag, value)| (flag, Some(value)));
            let mut take_value = || joined.or_else(|| rest.next());
            match flag {
                "--kubernetes" => release = take_value()?.parse().ok(),
                "--context" => context = take_value().map(str::to_owned),
                "--config" => names_local_config = take_value().filter(|config| is_of_agent(config))? != AGENT_CONFIG,
                // Docker would create a missing path as a folder; here, the command names the mistake
                "--identity" => {
                    let file = locate_file(take_value()?)?;
                    relayed.push(format!("{flag}={}", file.display()));
                    needs.read_files.push(file);
                }
                // without such a file here, the path is one in the agent's state folder
                "--undo" => {
                    let path = take_value()?;
                    let file = locate_file(path);
                    relayed.push(format!("{flag}={}", file.as_deref().unwrap_or(Path::new(path)).display()));
                    needs.read_files.extend(file);
                }
                "--new-keys" | "--undo-file" => {
                    let file = std::path::absolute(take_value()?).ok()?;
                    file.parent().filter(|folder| folder.is_dir())?;
                    relayed.push(format!("{flag}={}", file.display()));
                    needs.written_files.push(file);
                }
                _ => relayed.push(word.to_owned()),
            }
        }
        let named = release.map(|release| Installation { release, context });
        Some(Self { words: relayed, needs, named, names_local_config })
    }
}

/// Gives a command that can run beside the agent the flags that name a Milvus in Kubernetes.
pub(in crate::backup) fn add_flags(command: Command) -> Command {
    let name = command.get_name();
    if name != "restore" && !RELAYED.contains(&name) {
        return command;
    }
    let is_main = list_main_commands().any(|main| main == name);
    let release = Arg::new("kubernetes")
        .value_name("NAMESPACE/RELEASE")
        .value_parser(value_parser!(ReleaseName))
        .help("Run beside the agent of this Milvus [default: the Milvus for which `eyrie init` ran in this folder]");
    let context = Arg::new("context").value_name("NAME").requires("kubernetes").help("Context of kubectl");
    let flags = [release.long("kubernetes"), context.long("context")];
    command.args(flags.map(|flag| flag.help_heading("Archive and source").hide(!is_main).global(true)))
}

/// Refuses `--kubernetes` for a command that must run here, where it would work on another Milvus.
pub(super) fn check_local_flags(words: &[&str]) -> Result<()> {
    if !has(words, "--kubernetes") || matches!(find_verb(words), Some("init" | "recover")) {
        return Ok(());
    }
    Err(Error::new(ErrorKind::Unsupported, "with these flags, the command cannot run in Kubernetes").advise(concat!(
        "remove the flags that name another archive or a place on this machine, and check that each named file \
         exists. To restore more than a collection or a database, run `",
        command_name!("recover"),
        "`"
    )))
}

/// The format that the words request.
pub(super) fn find_output(words: &[&str]) -> Output {
    let is_joined = |word: &&str| ["-wjson", "-w=json", "--output=json"].contains(word);
    let is_json =
        words.iter().any(is_joined) || words.windows(2).any(|pair| matches!(pair, ["-w" | "--output", "json"]));
    if is_json { Output::Json } else { Output::Text }
}

/// The command among the words after `eyrie backup`.
pub(in crate::backup) fn find_verb<'a>(words: &[&'a str]) -> Option<&'a str> {
    words.iter().copied().find(|word| !word.starts_with('-'))
}

fn has(words: &[&str], flag: &str) -> bool {
    words.iter().any(|word| word.split('=').next() == Some(flag))
}

/// Whether `--config` names the agent's file: by the path that the agent's own messages print, or by the path here.
fn is_of_agent(config: &str) -> bool {
    match locate_file(config) {
        None => config == AGENT_CONFIG,
        found => found == locate_file(HOST_CONFIG),
    }
}

/// The absolute path of a file that exists.
fn locate_file(path: &str) -> Option<PathBuf> {
    std::path::absolute(path).ok().filter(|file| file.is_file())
}

/// This machine's time zone as a POSIX rule, since a container has no files of zones. `10:42` must be the same time there.
fn find_time_zone() -> Option<String> {
    let named = std::env::var("TZ").ok().filter(|name| !name.is_empty());
    let file = named.as_ref().map_or_else(
        || PathBuf::from("/etc/localtime"),
        |name| Path::new("/usr/share/zoneinfo").join(name.trim_start_matches(':')),
    );
    std::fs::read(file).ok().and_then(|zone| read_rule(&zone)).or(named)
}

/// The last line of a zone's file is the rule for the present.
fn read_rule(zone: &[u8]) -> Option<String> {
    let rule = zone.strip_suffix(b"\n")?.rsplit(|byte| *byte == b'\n').next()?;
    String::from_utf8(rule.to_vec()).ok().filter(|rule| !rule.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn split(line: &str) -> Vec<&str> {
        line.split(' ').collect()
    }

    fn plan_line(line: &str) -> Option<RelayedCommand> {
        RelayedCommand::plan(&split(line))
    }

    #[test]
    fn only_commands_without_places_of_this_machine_are_relayed() {
        for line in [
            "history -v --since 10:42",
            "restore --collection=birds",
            "undo --from 1:00 --to now",
            "keys rotate --from a --to b",
        ] {
            assert_eq!(plan_line(line).unwrap().words.join(" "), format!("eyrie backup {line}"));
        }
        assert_eq!(plan_line("list --config /etc/eyrie/eyrie.yaml").unwrap().words, ["eyrie", "backup", "list"]);
        for line in [
            "restore --data-dir new",
            "status --config other.yaml",
            "list --archive=/mnt/backups",
            "verify --repair --from ./replica",
            "history --identity /no/such/key",
            "restore --collection birds --milvus-address 127.0.0.1:29530",
            "recover",
            "init",
        ] {
            assert!(plan_line(line).is_none(), "{line}");
        }
    }

    #[test]
    fn a_named_release_is_never_ignored() {
        let command = plan_line("heal --kubernetes milvus/r --context=staging --dry-run").unwrap();
        assert_eq!(command.words, ["eyrie", "backup", "heal", "--dry-run"]);
        assert_eq!(command.named.unwrap().format_flags(), "--kubernetes milvus/r --context staging");

        for line in ["restore --kubernetes milvus/r", "undo --kubernetes=milvus/r --config other.yaml"] {
            assert!(plan_line(line).is_none() && check_local_flags(&split(line)).is_err(), "{line}");
        }
        assert!(check_local_flags(&split("recover --kubernetes milvus/r")).is_ok());
    }

    #[test]
    fn the_flags_of_kubernetes_may_follow_a_subcommand() {
        let keys = add_flags(Command::new("keys").subcommand(Command::new("list")));
        assert!(keys.try_get_matches_from(split("keys list --kubernetes milvus/r --context staging")).is_ok());
    }

    #[test]
    fn named_files_have_their_absolute_paths() {
        let here = std::env::current_dir().unwrap();
        let command = plan_line("undo --identity Cargo.toml --new-keys=keys.csv").unwrap();

        let flag = |name: &str, file: &str| format!("{name}={}", here.join(file).display());
        assert_eq!(command.words[3..], [flag("--identity", "Cargo.toml"), flag("--new-keys", "keys.csv")]);
        assert_eq!(command.needs.read_files, [here.join("Cargo.toml")]);
        assert_eq!(command.needs.written_files, [here.join("keys.csv")]);
    }

    #[test]
    fn the_rule_of_a_zone_is_its_last_line() {
        let rule = "CET-1CEST,M3.5.0,M10.5.0/3";
        assert_eq!(read_rule(&[b"TZif2\0\n\xff\n", rule.as_bytes(), b"\n"].concat()).as_deref(), Some(rule));
        assert_eq!(read_rule(b"TZif\0\0\0"), None);
    }
}
