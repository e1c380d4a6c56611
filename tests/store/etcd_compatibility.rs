//! The same conversation with upstream etcd and with Eyrie sounds the same.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::process::Command;

use anyhow::Result;
use eyrie_tests::binaries::Program;
use eyrie_tests::conversation::{self, Peer};
use eyrie_tests::store::Setup;
use eyrie_tests::verdict::Verdict;
use regex::Regex;
use serde_json::Value;

/// One test for each script, so that they run side by side.
macro_rules! conversations {
    ($($test:ident: $file:literal),* $(,)?) => {
        const FILES: &[&str] = &[$($file),*];
        $(
            #[test]
            fn $test() -> Verdict {
                Ok(conversation::same($file, Peer::Newest)?)
            }
        )*

        mod with_3_5 {
            use super::*;
            $(
                #[test]
                fn $test() -> Verdict {
                    Ok(conversation::same($file, Peer::Old)?)
                }
            )*
        }
    };
}

conversations! {
    keys: "kv.txt",
    transactions: "txn.txt",
    watches: "watch.txt",
    leases: "lease.txt",
    maintenance: "maintenance.txt",
    members: "cluster.txt",
    users_and_roles: "auth.txt",
    locks_and_elections: "concurrency.txt",
    wrong_use: "usage.txt",
    snapshots: "snapshot.txt",
    json_gateway: "gateway.txt",
    pages: "pages.txt",
}

/// A script for which etcdctl 3.5 is no model.
const HEX_FILE: &str = "hex.txt";

#[test]
fn hexadecimal_output() -> Verdict {
    Ok(conversation::same(HEX_FILE, Peer::Newest)?)
}

#[test]
fn no_flag_of_upstream_is_missing() -> Result<()> {
    let help = Command::new(&Program::upstream()?.serve[0]).arg("--help").output()?;
    let help = String::from_utf8([help.stdout, help.stderr].concat())?;
    let flags = help.lines().filter_map(|line| line.trim().strip_prefix("--"));
    let names: Vec<&str> = flags.filter_map(|line| line.split([' ', '=', '\'', ')']).next()).collect();
    assert!(names.len() > 80, "{help}");

    // The last flag keeps the server from starting.
    let eyrie = Program::under_test()?.serve;
    for name in names.into_iter().chain(["made-up"]) {
        let output =
            Command::new(&eyrie[0]).args(&eyrie[1..]).arg(format!("--{name}=0")).arg("--no-such-flag").output()?;
        let is_unknown = String::from_utf8(output.stderr)?.contains(&format!("not defined: -{name}\n"));
        assert_eq!(is_unknown, name == "made-up", "--{name}");
    }
    Ok(())
}

/// A script cannot compare these: the ID of a new member is random, and decides the order of the list.
#[test]
fn a_change_of_members_prints_the_hexadecimal_ids_of_etcdctl() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let store = Setup::new(&Program::under_test()?, dir.path())?.start()?;
    let change = |args: &[&str]| -> Result<Value> {
        Ok(serde_json::from_slice(&store.ctl(&[args, &["--hex", "-w", "json"]].concat())?.stdout)?)
    };
    let list = || -> Result<Value> {
        Ok(serde_json::from_str(&store.etcdctl_ok(&["member", "list", "--hex", "-w", "json"])?)?)
    };

    let url = format!("http://127.0.0.1:{}", eyrie_tests::ports::free()?);
    let added = change(&["member", "add", "new", "--learner", "--peer-urls", &url])?;
    assert_eq!(added["members"], list()?["members"]);

    let id = added["member"]["ID"].as_str().expect("a hexadecimal ID");
    assert_eq!(change(&["member", "remove", id])?, list()?);
    Ok(())
}

#[test]
fn no_script_is_forgotten() {
    let mut there: Vec<String> = std::fs::read_dir(conversation::conversations())
        .expect("the folder of the scripts")
        .map(|entry| entry.expect("an entry").file_name().into_string().expect("a plain name"))
        .filter(|name| !name.starts_with("differences"))
        .collect();
    there.sort();
    let mut run = [FILES, &[HEX_FILE]].concat();
    run.sort_unstable();
    assert_eq!(there, run);
}

#[test]
fn there_is_enough_to_talk_about() -> Verdict {
    let mut ctl = 0;
    let mut http = 0;
    for file in FILES {
        let count = conversation::commands(file)?;
        if matches!(*file, "gateway.txt" | "pages.txt") { http += count } else { ctl += count }
    }
    println!("{ctl} commands, {http} HTTP requests");
    assert!(ctl >= 220, "only {ctl} commands");
    assert!(http >= 60, "only {http} HTTP requests");
    Ok(())
}

#[test]
fn every_kept_difference_has_its_reason_in_the_docs() -> Verdict {
    let page = std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/differences.md"))?;
    for why in [conversation::reasons(Peer::Newest)?, conversation::reasons(Peer::Old)?].concat() {
        assert!(page.lines().any(|l| l == format!("## {why}")), "docs/differences.md has no heading `## {why}`");
    }
    Ok(())
}

#[test]
fn every_command_and_flag_of_the_newest_tools_exists() -> Verdict {
    let (upstream, ours) = Peer::Newest.programs()?;
    let mut missing = Vec::new();
    let compared = compare_help(&upstream.ctl, &ours.ctl, &[], &mut missing)?
        + compare_help(&upstream.utl, &ours.utl, &[], &mut missing)?;
    assert!(missing.is_empty(), "{missing:#?}");
    assert!(compared > 60, "only {compared} help pages");
    Ok(())
}

/// Compares the help of a command and of those below it. Returns the number of pages.
fn compare_help(upstream: &[OsString], ours: &[OsString], path: &[&str], missing: &mut Vec<String>) -> Result<usize> {
    let help = |program: &[OsString], words: &[&str]| {
        let output = Command::new(&program[0]).args(&program[1..]).args(words).output()?;
        anyhow::Ok(String::from_utf8([output.stdout, output.stderr].concat())?)
    };
    let words = [path, &["--help"]].concat();
    let mut theirs = help(upstream, &words)?;
    let own = help(ours, &words)?;
    if path.is_empty() {
        theirs += &help(upstream, &["options"])?;
    }
    if path.last().is_some_and(|name| !own.contains(name)) {
        missing.push(path.join(" "));
    }

    let flags = |page: &str| -> Result<BTreeSet<String>> {
        let flag = Regex::new(r"(?m)^\s+(?:-\w, )?(--[\w-]+)")?;
        Ok(flag.captures_iter(page).map(|found| found[1].to_owned()).collect())
    };
    // a flag without an effect is accepted, but not listed
    for flag in flags(&theirs)?.difference(&flags(&own)?) {
        if help(ours, &[path, &[&format!("{flag}=1"), "--help"]].concat())?.contains("unknown flag") {
            missing.push(format!("{} {flag}", path.join(" ")));
        }
    }

    let mut pages = 1;
    let lists = theirs
        .split("\n\n")
        .filter(|part| part.lines().next().is_some_and(|title| title.trim_end_matches(':').ends_with("ommands")));
    let names = lists.flat_map(|list| list.lines().skip(1)).filter_map(|line| line.split_whitespace().next());
    for name in names.filter(|name| !matches!(*name, "help" | "completion" | "options")) {
        pages += compare_help(upstream, ours, &[path, &[name]].concat(), missing)?;
    }
    Ok(pages)
}
