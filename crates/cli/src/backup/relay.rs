//! In the folder of a Milvus in containers, a command runs itself beside the agent: only there do the paths, host names
//! and secrets of `eyrie.yaml` exist.

use std::ffi::OsString;
use std::io::IsTerminal;
use std::path::{Path, PathBuf};

use eyrie_platform::compose::{Compose, Needs};
use eyrie_platform::{Error, Result};

use super::refused;
use crate::Exit;

/// The commands whose results stay in Milvus or in the archive. `restore` is one if it restores collections.
const RELAYED: [&str; 17] = [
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
];
/// With these flags, the user has chosen another configuration, or programs and places of this machine.
const OF_THIS_MACHINE: [&str; 13] = [
    "--config",
    "--archive",
    "--etcd",
    "--endpoints",
    "--bucket",
    "--scratch",
    "--milvus",
    "--milvus-local-path",
    "--command",
    "--objects-to",
    "--objects-to-config",
    "--from-config",
    "--undo-file",
];
/// The flag that names a file which the command reads.
const READ_FILE: &str = "--identity";
/// The flag that names a file which the command creates.
const WRITTEN_FILE: &str = "--new-keys";

/// Replaces this process by the same command beside the agent, which so gets the terminal, the signals and the last word
/// on the exit code. Returns if the command runs here.
///
/// # Errors
/// Docker cannot be started.
pub(super) fn run_beside_agent(args: &[OsString]) -> Exit<()> {
    let words: Option<Vec<&str>> = args.iter().map(|word| word.to_str()).collect();
    let Some((words, needs)) = words.and_then(|words| plan(&words)) else { return Ok(()) };
    if crate::config::read_variable().is_some() {
        return Ok(());
    }

    let find =
        || -> Result<_> { Compose::of_folder(Path::new("."))?.map_or(Ok(None), |found| found.find_eyrie(&needs)) };
    match find() {
        Ok(Some(eyrie)) => Err(refused(&eyrie.with(["backup"]).with(words).replace_this_process())),
        Ok(None) => Ok(()),
        Err(error) => {
            warn_of_local_run(&error);
            Ok(())
        }
    }
}

fn warn_of_local_run(error: &Error) {
    eprintln!("warning: this command runs on this machine, since it cannot run beside the agent: {}", error.cause());
}

/// The words for the agent's container, and what the command needs there; `None` if the command belongs here.
fn plan(words: &[&str]) -> Option<(Vec<String>, Needs)> {
    let has = |flag: &str| words.iter().any(|word| word.split('=').next() == Some(flag));
    let verb = *words.iter().find(|word| !word.starts_with('-'))?;
    let restores_collections = verb == "restore" && (has("--collection") || has("--database"));
    // `--from` of `verify` names another copy, which may be a folder
    let is_local = OF_THIS_MACHINE.into_iter().any(has) || verb == "verify" && has("--from");
    if is_local || !(restores_collections || RELAYED.contains(&verb)) {
        return None;
    }

    let mut needs = Needs {
        asks_agent: matches!(verb, "status" | "check"),
        writes_objects: restores_collections || matches!(verb, "heal" | "undo"),
        time_zone: find_time_zone(),
        has_terminal: std::io::stdin().is_terminal() && std::io::stdout().is_terminal(),
        ..Needs::default()
    };
    let mut relayed = Vec::new();
    let mut rest = words.iter().copied();
    while let Some(word) = rest.next() {
        let (flag, joined) = word.split_once('=').map_or((word, None), |(flag, value)| (flag, Some(value)));
        if flag != READ_FILE && flag != WRITTEN_FILE {
            relayed.push(word.to_owned());
            continue;
        }
        let path = std::path::absolute(joined.or_else(|| rest.next())?).ok()?;
        relayed.push(format!("{flag}={}", path.display()));
        // Docker would create a missing path as a folder; here, the command names the mistake
        if flag == READ_FILE {
            needs.read_files.push(Some(path).filter(|file| file.is_file())?);
        } else {
            needs.written_folders.push(path.parent().filter(|folder| folder.is_dir())?.to_owned());
        }
    }
    Some((relayed, needs))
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

    fn plan_line(line: &str) -> Option<(Vec<String>, Needs)> {
        plan(&line.split(' ').collect::<Vec<_>>())
    }

    #[test]
    fn only_commands_without_places_of_this_machine_are_relayed() {
        for line in ["status", "-v history --since 10:42", "restore --collection=birds", "undo --from 1:00 --to now"] {
            assert_eq!(plan_line(line).unwrap().0.join(" "), line);
        }
        for line in [
            "restore --data-dir new",
            "status --config other.yaml",
            "list --archive=/mnt/backups",
            "verify --repair --from ./replica",
            "history --identity /no/such/key",
            "recover",
            "init",
        ] {
            assert!(plan_line(line).is_none(), "{line}");
        }
    }

    #[test]
    fn named_files_are_mounted_at_their_absolute_paths() {
        let here = std::env::current_dir().unwrap();
        let (words, needs) = plan_line("undo --identity Cargo.toml --new-keys=keys.csv").unwrap();

        let flag = |name: &str, file: &str| format!("{name}={}", here.join(file).display());
        assert_eq!(words, ["undo".into(), flag("--identity", "Cargo.toml"), flag("--new-keys", "keys.csv")]);
        assert_eq!((needs.read_files, needs.written_folders), (vec![here.join("Cargo.toml")], vec![here]));
    }

    #[test]
    fn the_rule_of_a_zone_is_its_last_line() {
        let rule = "CET-1CEST,M3.5.0,M10.5.0/3";
        assert_eq!(read_rule(&[b"TZif2\0\n\xff\n", rule.as_bytes(), b"\n"].concat()).as_deref(), Some(rule));
        assert_eq!(read_rule(b"TZif\0\0\0"), None);
    }
}
