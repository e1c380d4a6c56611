//! `etcdutl`'s command lines, given to upstream's program and to Eyrie's, sound the same.
//!
//! The lines stand in `tests/utl/commands.txt`; what differs on purpose stands in `tests/utl/differences.txt`, in the form of
//! the conversations' list. Compared are standard output, standard error and the exit code.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::LazyLock;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use eyrie_tests::binaries::{Program, source_dir};
use eyrie_tests::conversation::Peer;
use eyrie_tests::conversation::compare::{self, Difference};
use eyrie_tests::etcd_files::{Database, Log};
use eyrie_tests::store::{Setup, bounded};
use eyrie_tests::verdict::Verdict;
use regex::Regex;

/// One command is never slow.
const LIMIT: Duration = Duration::from_secs(60);
const LINES_MIN: usize = 50;

#[test]
fn the_offline_tool_prints_the_same_as_etcdutl() -> Verdict {
    Ok(same(Peer::Newest)?)
}

#[test]
fn the_offline_tool_prints_the_same_as_etcdutl_3_5() -> Verdict {
    Ok(same(Peer::Old)?)
}

fn same(peer: Peer) -> Result<()> {
    let (upstream, ours) = peer.programs()?;
    let dir = tempfile::tempdir()?;
    let files = make_files(&upstream, dir.path())?;
    let named = dir.path().join("etcdutl");
    std::os::unix::fs::symlink(&ours.utl[0], &named)?;
    let by_name = if ours.is_upstream() { ours.utl.clone() } else { vec![named.into_os_string()] };
    let lines = lines()?;
    let received = |name: &str, utl: &[OsString]| hold(peer, &lines, utl, &place(dir.path(), name, &files)?);
    let right = received("upstream", &upstream.utl)?;
    let other = received("ours", &by_name)?;
    let mut found = Vec::new();
    let mut seen = BTreeMap::new();
    for ((line, right), other) in lines.iter().zip(&right).zip(&other) {
        let nth = seen.entry(line).and_modify(|n| *n += 1).or_insert(1);
        found.extend(Difference::between(format!("utl commands.txt #{nth} {line}"), right, other));
    }
    let kept = if ours.is_upstream() { Vec::new() } else { compare::kept(&differences(peer), "commands.txt")? };
    let report = compare::report_changes(&found, &kept);
    ensure!(report.is_empty(), "{report}");
    println!("{} command lines, {} kept differences", lines.len(), kept.len());
    assert!(lines.len() >= LINES_MIN, "only {} command lines", lines.len());

    // By its own name it says the same.
    let own = received("own-name", &ours.utl)?;
    for ((line, by_name), own) in lines.iter().zip(&other).zip(&own) {
        ensure!(by_name == own, "as `eyrie utl`, {line} says:\n{own}\nand as etcdutl:\n{by_name}");
    }
    Ok(())
}

#[test]
fn every_kept_difference_has_its_reason_in_the_docs() -> Verdict {
    let page = std::fs::read_to_string(source_dir().join("../docs/differences.md"))?;
    let section = page.split("\n## etcdutl\n").nth(1).context("docs/differences.md has no section etcdutl")?;
    for why in [compare::reasons(&differences(Peer::Newest))?, compare::reasons(&differences(Peer::Old))?].concat() {
        assert!(section.lines().any(|line| line == format!("### {why}")), "no heading `### {why}` in section etcdutl");
    }
    Ok(())
}

#[test]
fn etcdctl_restores_into_a_folder_of_the_members_name() -> Verdict {
    let dir = tempfile::tempdir()?;
    for program in [Program::old_upstream()?, Program::under_test()?] {
        snapshot_of(&program, dir.path(), program.name)?;
        let folder = dir.path().join(program.name);
        let mut restore = Command::new(&program.ctl[0]);
        restore.args(&program.ctl[1..]).args(["snapshot", "restore", "saved.db"]).current_dir(&folder);

        let output = restore.output()?;
        assert!(output.status.success(), "{}: {}", program.name, String::from_utf8_lossy(&output.stderr));
        assert!(folder.join("default.etcd").is_dir(), "{}", program.name);
    }
    Ok(())
}

#[test]
fn every_command_and_flag_works() -> Verdict {
    Ok(all_flags()?)
}

/// Lines that must succeed, in one folder, one after another; with them every flag of every help page is used. `=` stands before
/// what the output must hold, and `json` says that it is JSON.
const WORKING: [(&str, &str); 34] = [
    ("version -w json", "=API version: 3.7"),
    ("completion powershell", "=Register-ArgumentCompleter"),
    ("snapshot status up.db", "=, 32, 19, "),
    ("snapshot status up.db -w json", "=\"totalKey\":19,"),
    ("snapshot status up.db -w json", "json"),
    ("snapshot status up.db -w fields", "=\"Revision\" : 32"),
    ("snapshot status up.db -w table", "=| REVISION |"),
    ("snapshot status later.db -w json", "json"),
    ("snapshot status later.db -w fields", "=\"Version\" : 3.6.0"),
    ("snapshot status later.db -w table", "=| VERSION |"),
    ("snapshot status later.db", "=, 3.6.0"),
    ("hashkv up.db", "=, 32, 12"),
    ("hashkv up.db -w json --rev 20", "json"),
    ("hashkv later.db -w fields", "=\"Hash revision\" : 46"),
    ("hashkv later.db -w table", "=| HASH REVISION |"),
    ("snapshot restore raw.db --data-dir w0 --skip-hash-check --wal-dir w0-log --initial-memory-map-size 0", ""),
    ("snapshot restore later.db --data-dir w1 --bump-revision 10 --mark-compacted --initial-cluster-token t", ""),
    (
        "snapshot restore up.db --data-dir w2 --name b --initial-cluster a=http://127.0.0.1:1,b=http://127.0.0.1:2 \
         --initial-advertise-peer-urls http://127.0.0.1:2",
        "",
    ),
    (
        "snapshot restore up.db --data-dir w3 --all-members --initial-cluster a=http://127.0.0.1:1,b=http://127.0.0.1:2",
        "",
    ),
    ("snapshot restore up.db --data-dir w4 --data-dir-format etcd", ""),
    ("defrag --data-dir w1", ""),
    ("migrate --from etcd --data-dir m0", "=revision 47, 13 keys, 1 lease;"),
    ("migrate --from etcd --data-dir m1 --name other -w json", "json"),
    ("migrate --from etcd --data-dir m2 --wal-dir m2-log -w fields", "=\"Revision\" : 47"),
    ("migrate --from apart --from-wal-dir apart-log --data-dir m3 -w table", "=| REVISION |"),
    ("migrate --data-dir etcd --target-version 3.7", ""),
    ("migrate --data-dir etcd --target-version=3.5 --force", ""),
    ("migrate --data-dir apart --wal-dir apart-log --target-version 3.6", ""),
    ("rescue etcd --to s0 --dry-run --exact-only --without-login --bucket ./full --bucket-root files", "=revision 47"),
    ("rescue etcd --to s3 --data-dir-format etcd", "=etcd --data-dir s3"),
    ("rescue apart --from-wal-dir apart-log --to s1 --uncommitted -w json", "json"),
    (
        "rescue etcd --to s2 --name b --initial-cluster a=http://127.0.0.1:1,b=http://127.0.0.1:2 \
         --initial-advertise-peer-urls http://127.0.0.1:2 --initial-cluster-token t",
        "=eyrie serve --data-dir s2 --name b",
    ),
    ("help migrate", "=--target-version"),
    ("migrate --from etcd --data-dir m4", "=revision 47"),
];

fn all_flags() -> Result<()> {
    let ours = Program::under_test()?;
    let dir = tempfile::tempdir()?;
    let place = place(dir.path(), "working", &make_files(&Program::upstream()?, dir.path())?)?;
    let database = Database::later("3.6.0");
    std::fs::write(place.join("later.db"), database.snapshot())?;
    let mut log = Log::applied();
    log.put("new", "value");
    for name in ["etcd", "apart"] {
        database.data_dir(&place.join(name), &log)?;
    }
    std::fs::rename(place.join("apart/member/wal"), place.join("apart-log"))?;

    let run = |line: &str| -> Result<(bool, String, String)> {
        let mut command = Command::new(&ours.utl[0]);
        command.args(&ours.utl[1..]).args(line.split(' ')).current_dir(&place);
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let out = bounded(&mut command, LIMIT)?;
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        // The log of these files lacks the database's writes, so a rescue cannot verify them.
        let is_unverified = line.starts_with("rescue") && out.status.code() == Some(2);
        Ok((out.status.success() || is_unverified, text(&out.stdout), text(&out.stderr)))
    };
    for (line, wanted) in WORKING {
        let (worked, said, log) = run(line)?;
        ensure!(worked, "{line}:\n{said}{log}");
        match wanted.strip_prefix('=') {
            Some(words) => ensure!(said.contains(words), "{line} says:\n{said}"),
            None if wanted == "json" => drop(serde_json::from_str::<serde_json::Value>(&said).context(line)?),
            None => {}
        }
    }
    // `backup` is of the old store that Eyrie does not have, and `save` needs a server: both say so.
    for (line, words) in [
        ("backup --data-dir etcd --backup-dir b", "etcdctl snapshot save"),
        ("snapshot save x.db", "etcdctl snapshot save"),
    ] {
        let (worked, _, log) = run(line)?;
        ensure!(!worked && log.contains(words), "{line}:\n{log}");
    }
    for command in ["version", "defrag", "hashkv", "migrate", "rescue", "snapshot status", "snapshot restore"] {
        let page = run(&format!("{command} --help"))?.1;
        let flags = page.split("Global Flags").next().context("a page")?.split_whitespace();
        for flag in flags.filter(|word| word.starts_with("--") && *word != "--help" && *word != "--data-dir}") {
            let flag = flag.trim_end_matches([',', ';', ':']);
            let used = WORKING.iter().any(|(line, _)| line.starts_with(command) && line.contains(flag));
            ensure!(used, "no line uses {command} {flag}");
        }
    }
    Ok(())
}

fn differences(peer: Peer) -> PathBuf {
    source_dir().join("utl").join(peer.differences())
}

fn lines() -> Result<Vec<String>> {
    let text = std::fs::read_to_string(source_dir().join("utl/commands.txt"))?;
    Ok(text.lines().filter(|line| !line.is_empty() && !line.starts_with('#')).map(str::to_owned).collect())
}

/// The files that the commands speak of, by name.
fn make_files(upstream: &Program, dir: &Path) -> Result<BTreeMap<&'static str, Vec<u8>>> {
    let up = snapshot_of(upstream, dir, "up")?;
    let own = snapshot_of(&Program::under_test()?, dir, "own")?;
    let mut flip = up.clone();
    let middle = flip.len() / 2;
    flip[middle] ^= 4;
    Ok(BTreeMap::from([
        ("raw.db", up[..up.len() - 32].to_vec()),
        // only the two meta pages: upstream finds nothing where they point to
        ("short.db", up[..8192].to_vec()),
        ("text.db", b"this is not a database\n".repeat(100)),
        ("empty.db", Vec::new()),
        ("flip.db", flip),
        ("own.db", own),
        ("up.db", up),
    ]))
}

/// A small store with history, saved by upstream's `etcdctl`.
fn snapshot_of(program: &Program, dir: &Path, name: &str) -> Result<Vec<u8>> {
    let dir = dir.join(name);
    std::fs::create_dir_all(&dir)?;
    let mut store = Setup::new(program, &dir)?.start()?;
    for n in 0..30 {
        store.etcdctl_ok(&["put", &format!("key{}", n % 20), &format!("value {n}")])?;
    }
    store.etcdctl_ok(&["del", "key3"])?;
    store.etcdctl_ok(&["compaction", "12", "--physical"])?;
    let file = dir.join("saved.db");
    store.etcdctl_ok(&["snapshot", "save", file.to_str().context("a plain path")?])?;
    store.stop()?;
    Ok(std::fs::read(file)?)
}

/// A folder of its own with all files.
fn place(dir: &Path, name: &str, files: &BTreeMap<&str, Vec<u8>>) -> Result<PathBuf> {
    let place = dir.join("places").join(name);
    std::fs::create_dir_all(place.join("full"))?;
    std::fs::write(place.join("full/file"), "something")?;
    for (name, bytes) in files {
        std::fs::write(place.join(name), bytes)?;
    }
    Ok(place)
}

/// Gives all lines to one program; what it said, normalised.
fn hold(peer: Peer, lines: &[String], utl: &[OsString], place: &Path) -> Result<Vec<String>> {
    lines
        .iter()
        .map(|line| {
            let words = line.split(' ').map(|word| if word == "\"\"" { "" } else { word });
            let mut command = Command::new(&utl[0]);
            command.args(&utl[1..]).args(words).current_dir(place);
            command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
            let out = bounded(&mut command, LIMIT).with_context(|| format!("etcdutl {line}"))?;
            let mut text = String::new();
            for (name, bytes) in [("out", &out.stdout), ("err", &out.stderr)] {
                let said = peer.remove_later(normal(&peer.unify(&String::from_utf8_lossy(bytes))));
                text.extend(said.lines().map(|line| format!("{name}: {line}\n")));
            }
            Ok(format!("{text}exit: {:?}\n", out.status.code()))
        })
        .collect()
}

/// A line of zap's console encoder: only its level and its message are promises.
static LOG: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r"(?m)^\d{4}-\d\d-\d\dT\S+\t(\w+)\t(?:\S+\t)?([^\t\n]+).*$").expect("a valid rule"));
/// A line that etcd's database library logs.
static BOLT_LOG: LazyLock<Regex> = LazyLock::new(|| Regex::new(r"(?m)^\S+\t\w+\tbbolt\t.*\n").expect("a valid rule"));
/// What Go says when it dies is compared only by its first line.
static PANIC: LazyLock<Regex> = LazyLock::new(|| Regex::new(r"(?ms)^(panic: [^\n]*)\n.*\z").expect("a valid rule"));
/// The same, where the system stopped it.
static FAULT: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r"(?s)unexpected fault address.*\z").expect("a valid rule"));
/// A second goroutine may crash before the one that has logged its panic.
static LOGGED_PANIC: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r"(?m)^log panic: (.*)\npanic: runtime error.*").expect("a valid rule"));
/// Where zap's stack trace begins: a function, then its place in a line that begins with a tab.
static TRACE: LazyLock<Regex> = LazyLock::new(|| Regex::new(r"(?m)^\S+\n\t/\S+:\d+\n").expect("a valid rule"));
/// How many pages a store takes depends on how its writes fell into commits.
static PAGES: LazyLock<Regex> = LazyLock::new(|| Regex::new(r"\b\d+ pages of").expect("a valid rule"));

fn normal(text: &str) -> String {
    let text = PANIC.replace_all(text, "$1\n");
    let text = FAULT.replace_all(&text, "fatal error: fault\n");
    let text = TRACE.replace_all(&text, "");
    let text = BOLT_LOG.replace_all(&text, "");
    let text = LOG.replace_all(&text, "log $1: $2");
    let text = LOGGED_PANIC.replace_all(&text, "log panic: $1\npanic: $1");
    PAGES.replace_all(&text, "N pages of").into_owned()
}
