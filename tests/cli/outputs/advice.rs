//! Every command and flag that a message or a page proposes exists, and is about the archive that the user has named.

use std::collections::BTreeSet;
use std::process::Command;
use std::sync::LazyLock;

use anyhow::Result;
use eyrie_test_support::assert_says;
use eyrie_tests::binaries::{Program, source_dir};
use eyrie_tests::files::files;
use eyrie_tests::small_milvus::SmallMilvus;
use eyrie_tests::surface::{self, Surface};
use eyrie_tests::verdict::Verdict;
use regex::Regex;

/// Fewer would mean that the collection is broken.
const COMMANDS_MIN: usize = 200;
/// Folders whose messages may name a flag without its command, and the commands that print them. The first match counts.
const FLAGS_OF: [(&str, &[&str]); 13] = [
    ("crates/milvus/client/", &["milvus-backup"]),
    ("crates/milvus/logical/", &["milvus-backup"]),
    ("crates/cli/src/milvus_backup/", &["milvus-backup"]),
    ("crates/cli/src/mirror.rs", &["mirror"]),
    ("crates/common/object-storage/", &["mirror", "backup"]),
    ("crates/backup/catalog/", &["backup"]),
    ("crates/backup/archive/", &["backup", "agent", "serve"]),
    ("crates/backup/source/", &["backup", "agent", "serve"]),
    ("crates/backup/capture/", &["backup", "agent", "serve"]),
    ("crates/backup/restore/", &["backup", "agent", "serve"]),
    ("crates/backup/agent/src/doctor/", &["doctor", "backup", "ctl", "serve"]),
    ("crates/backup/agent/", &["backup", "agent", "serve"]),
    ("crates/cli/src/backup/", &["backup", "serve"]),
];

/// No help names them: `init` passes the first two to its agent, and of the last only the default is supported.
const HIDDEN_FLAGS: [&str; 3] = ["--inside", "--for-init", "--snapshot_source"];

/// A command ends with its quotation, its sentence or its line.
static COMMAND: LazyLock<Regex> = LazyLock::new(|| {
    pattern(r#"(?:^|[\s`"'(])(?:eyrie|\{program\}) ([a-z].*?)(?:[`"|;)\n]|[,.:][\s"]|  | #| '|&&|$)"#)
});
/// `--backup=numbered` is a flag of `ln` and `cp`.
static FOREIGN_COMMAND: LazyLock<Regex> = LazyLock::new(|| {
    pattern(r"\b(?:aws|mc|docker|kubectl|helm|systemctl|curl|etcdctl|etcdutl) [^`\n]*|--backup=numbered")
});
static FLAG: LazyLock<Regex> = LazyLock::new(|| pattern(r"(?:^|[\s`(\[])(--[a-z][a-z0-9_-]*[a-z0-9]|-[a-zA-Z]\b)"));
static LITERAL: LazyLock<Regex> = LazyLock::new(|| pattern(r#"(?s)'"'|///([^\n]*)|//[^\n]*|"((?:[^"\\]|\\.)*)""#));
static PROPOSAL: LazyLock<Regex> = LazyLock::new(|| pattern(r#"\bcommand(?:_name)?!\(\s*""#));
static CONTINUATION: LazyLock<Regex> = LazyLock::new(|| pattern(r"\s*\\\n\s*"));

#[test]
fn proposed_commands_and_flags_exist() -> Verdict {
    let program = Program::under_test()?.serve.remove(0);
    let surface = surface::of(&|| Command::new(&program))?;

    let mut commands = 0;
    let mut faults = BTreeSet::new();
    for (file, text) in texts()? {
        for command in COMMAND.captures_iter(&text) {
            // Outside of backticks, the name of the program is also a word of the prose.
            let first = command[1].split(' ').next().unwrap_or_default();
            if !surface.contains_key(first) && !command[0].starts_with("`eyrie") {
                continue;
            }

            commands += 1;
            faults.extend(check_command(&surface, &command[1]).map(|why| format!("{file}: `{}`: {why}", &command[1])));
        }
        let unknown =
            unknown_flags(&surface, &file, &text).into_iter().filter(|flag| !HIDDEN_FLAGS.contains(&flag.as_str()));
        faults.extend(unknown.map(|flag| format!("{file}: no flag {flag}")));
    }

    assert!(commands >= COMMANDS_MIN, "only {commands} commands were found");
    assert!(faults.is_empty(), "{}", faults.into_iter().collect::<Vec<_>>().join("\n"));
    for wrong in ["backup repair", "backup list --repair", "mirror -x", "ctl member replace"] {
        assert!(check_command(&surface, wrong).is_some(), "`{wrong}` is accepted");
    }
    Ok(())
}

#[test]
fn proposed_commands_have_the_flags_that_were_typed() -> Verdict {
    let milvus = SmallMilvus::start()?;
    milvus.configure(&format!("replicas: [{{name: far, archive: {}}}]", milvus.path("replica").display()))?;
    let expect = |line: &str, advice: &str| -> Result<()> {
        let text = milvus.backup(line)?.text;
        anyhow::ensure!(text.contains(advice), "`{line}` does not say {advice}:\n{text}");
        Ok(())
    };
    expect("list --archive=./other", "`eyrie backup rebuild --archive ./other --config eyrie.yaml`")?;
    assert_says!(milvus.backup("migrate -w json")?.text, "take_creates", "`eyrie backup take --config eyrie.yaml`");
    expect("list --replica far", "`eyrie backup rebuild --replica far --config eyrie.yaml`")?;
    // it would make an archive of the replica
    assert_says!(milvus.backup("list --replica far")?.text, "take_creates", "`eyrie backup take`");

    let data = "run `eyrie backup verify`";
    milvus.flush(1)?;
    milvus.backup_ok("take")?;
    milvus.store.etcdctl_ok(&["put", data, "1"])?;
    milvus.backup_ok("take")?;
    expect("expire", "Next: eyrie backup verify --sample 5% --config eyrie.yaml\n")?;
    milvus.backup_ok("copy")?;
    expect("expire --replica far", "verify --sample 5% --record --replica far")?;
    Ok(expect("history --prefix run", data)?)
}

/// Why a command line, without the program's name, would be rejected.
fn check_command(surface: &Surface, line: &str) -> Option<String> {
    let leaves = surface::leaves(surface);
    let mut path = String::new();
    let mut words = line.split_whitespace();
    while path.is_empty() || !leaves.contains(path.as_str()) {
        let Some(word) = words.next() else { break };
        let longer = format!("{path} {word}").trim_start().to_owned();
        if surface.contains_key(&longer) {
            path = longer;
        } else if word.starts_with('-') && !word.contains('=') {
            // A global flag, probably with a value.
            words.next();
        } else if word.starts_with(|letter: char| letter.is_ascii_lowercase()) && !word.contains('{') {
            return Some(format!("there is no command `{longer}`"));
        } else if !word.starts_with('-') {
            // A placeholder: any command below may be meant.
            break;
        }
    }

    // What follows `--` belongs to another program.
    let own = line.split(" -- ").next().unwrap_or_default();
    let unknown = flags(own).find(|flag| *flag != "--help" && !has_flag(surface, &path, flag))?;
    Some(format!("`{path}` has no flag {unknown}"))
}

/// The flags that a message names outside of a command line, and that none of its commands has.
fn unknown_flags(surface: &Surface, file: &str, text: &str) -> Vec<String> {
    let Some((_, commands)) = FLAGS_OF.iter().find(|(folder, _)| file.starts_with(folder)) else { return Vec::new() };
    let prose = COMMAND.replace_all(text, " ");
    let prose = FOREIGN_COMMAND.replace_all(&prose, " ");
    let is_known = |flag: &&str| commands.iter().any(|command| has_flag(surface, command, flag));
    flags(&prose).filter(|flag| flag.starts_with("--") && !is_known(flag)).map(str::to_owned).collect()
}

/// Whether a command or one below it has the flag.
fn has_flag(surface: &Surface, command: &str, flag: &str) -> bool {
    let is_meant = |path: &str| path.strip_prefix(command).is_some_and(|rest| rest.is_empty() || rest.starts_with(' '));
    surface.iter().any(|(path, flags)| is_meant(path) && flags.contains(flag))
}

fn flags(text: &str) -> impl Iterator<Item = &str> {
    FLAG.captures_iter(text).filter_map(|flag| Some(flag.get(1)?.as_str()))
}

/// The pages, and the string literals and doc comments of the product, each with its file.
fn texts() -> Result<Vec<(String, String)>> {
    let root = source_dir().join("..");
    let mut sources = vec![("README.md".to_owned(), std::fs::read(root.join("README.md"))?)];
    for folder in ["crates", "docs", "deploy"] {
        sources.extend(files(&root.join(folder))?.into_iter().map(|(name, bytes)| (format!("{folder}/{name}"), bytes)));
    }

    let mut texts = Vec::new();
    for (file, bytes) in sources.into_iter().filter(|(file, _)| !file.contains("tests")) {
        let text = CONTINUATION.replace_all(&String::from_utf8_lossy(&bytes), " ").into_owned();
        if file.ends_with(".rs") {
            let product = text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
            let product = PROPOSAL.replace_all(product, "(\"eyrie backup ");
            let literals = LITERAL.captures_iter(&product).filter_map(|literal| literal.get(1).or(literal.get(2)));
            texts.extend(literals.map(|literal| (file.clone(), literal.as_str().replace("\\n", "\n"))));
        } else if [".md", ".js", ".html"].iter().any(|ending| file.ends_with(ending)) || file.contains("alerts") {
            texts.push((file, text));
        }
    }
    Ok(texts)
}

fn pattern(text: &str) -> Regex {
    Regex::new(text).expect("a valid pattern")
}
