//! What the program's help names: its commands, and the flags of each.

use std::collections::{BTreeMap, BTreeSet};
use std::process::{Command, Stdio};

use anyhow::{Result, ensure};

/// Each command that the help names, groups of commands and the program itself included, with its flags.
pub type Surface = BTreeMap<String, BTreeSet<String>>;

/// Asks for the help of every command. `program` starts a new process each time.
pub fn of(program: &dyn Fn() -> Command) -> Result<Surface> {
    let mut found = Surface::new();
    below(program, &[], &mut found)?;
    Ok(found)
}

/// Those that have no commands below them.
pub fn leaves(surface: &Surface) -> BTreeSet<&str> {
    let names = || surface.keys().map(String::as_str);
    let is_group = |name: &str| names().any(|other| other.strip_prefix(name).is_some_and(|rest| rest.starts_with(' ')));
    names().filter(|name| !name.is_empty() && !is_group(name)).collect()
}

fn below(program: &dyn Fn() -> Command, path: &[&str], found: &mut Surface) -> Result<()> {
    let out = program().args(path).arg("--help").stdin(Stdio::null()).output()?;
    let text = String::from_utf8(out.stdout)? + &String::from_utf8_lossy(&out.stderr);
    ensure!(out.status.success(), "{path:?} --help: {text}");
    found.insert(path.join(" "), flags(&text));
    commands(&text, path).iter().try_for_each(|name| below(program, &[path, &[name.as_str()]].concat(), found))
}

/// The flags of a help text: `-f, --flag=…` at the beginning of a line.
fn flags(text: &str) -> BTreeSet<String> {
    let lines = text.lines().map(str::trim_start).filter(|line| line.starts_with('-'));
    let words = lines.flat_map(|line| line.split([' ', ',', '=', '[', '\t']).take_while(|word| is_flag(word)));
    words.filter(|word| !word.is_empty()).map(str::to_owned).collect()
}

/// Between two names stand a comma and a space, so an empty word belongs to them.
fn is_flag(word: &str) -> bool {
    word.is_empty()
        || (word.starts_with('-') && word.trim_start_matches('-').starts_with(|c: char| c.is_ascii_alphabetic()))
}

/// The commands of a help text: `name`, indented below a heading, or for etcdctl the whole path.
fn commands(text: &str, path: &[&str]) -> BTreeSet<String> {
    if path.is_empty() {
        let lists = text.lines().filter_map(|line| line.trim().strip_prefix("eyrie "));
        let named = lists.flat_map(|list| list.split(" | ")).filter_map(|entry| entry.split_whitespace().next());
        return named.map(str::to_owned).collect();
    }
    let mut found = BTreeSet::new();
    let mut is_list = false;
    for line in text.lines() {
        let is_heading = !line.starts_with([' ', '\t']);
        if is_heading && line.to_lowercase().trim_end_matches(':').ends_with("commands") {
            is_list = true;
        } else if is_list && !line.trim().is_empty() {
            let Some(rest) = line.strip_prefix([' ', '\t']) else { break };
            let below = path[1..].join(" ");
            let rest = rest.trim_start().strip_prefix(&below).unwrap_or(rest).trim_start();
            found.extend(rest.split([' ', '\t']).next().filter(|name| *name != "help").map(str::to_owned));
        }
    }
    found
}
