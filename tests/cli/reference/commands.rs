//! The pages of commands and of exit codes, from the help of every command.

use std::collections::BTreeMap;
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use eyrie_tests::binaries::Program;
use eyrie_tests::surface;
use regex::Regex;

use super::{check_generated_part, read_source};

/// The exit codes that no help names: the file and the name of each constant, and its meaning.
const COMMON_CODES: [(&str, &str, &str); 2] = [
    (
        "crates/common/basics/src/panics.rs",
        "EXIT_DAMAGED",
        "a file is so damaged that the process cannot continue. The last message names the kind of file",
    ),
    (
        "crates/cli/src/output.rs",
        "CLOSED_PIPE",
        "the program that read the output, such as `head`, has closed the pipe",
    ),
];

#[test]
fn the_pages_have_the_help_of_every_command() -> Result<()> {
    let mut pages: BTreeMap<&str, String> = BTreeMap::new();
    for (command, help) in read_helps()? {
        let words: Vec<&str> = command.split(' ').collect();
        let page = match words[..] {
            [_, "backup", ..] => "commands-backup.md",
            [_, "milvus-backup", ..] => "commands-milvus-backup.md",
            // These are the commands of etcdctl and etcdutl. `version` has no help: it prints the commit.
            [_, "ctl" | "utl", _, ..] | [_, "version"] => continue,
            _ => "commands.md",
        };
        pages.entry(page).or_default().push_str(&format!("\n## `{command}`\n\n```text\n{help}\n```\n"));
    }

    ensure!(pages.len() == 3, "only these pages have commands: {:?}", pages.keys());
    pages.iter().try_for_each(|(name, text)| check_generated_part(name, text))
}

#[test]
fn the_page_has_the_exit_codes_of_every_help() -> Result<()> {
    let new_sentence = Regex::new(r"\n([A-Z])")?;
    let code = Regex::new(r"(?:[:,;][ \n]|:?\n  )(\d|64) +")?;

    let mut page = String::new();
    for (command, help) in read_helps()? {
        let Some(start) = help.find("Exit code") else { continue };
        let paragraph = help[start..].split("\n\n").next().unwrap_or_default();
        let sentences = new_sentence.replace_all(paragraph, "\n\n${1}");
        page += &format!("\n## `{command}`\n\n{}\n", code.replace_all(&sentences, "\n- **${1}**: "));
    }
    ensure!(!page.is_empty(), "no help has a paragraph that begins with `Exit code`");

    page += &describe_etcdctl_codes()?;
    page += &describe_common_codes()?;
    check_generated_part("exit-codes.md", &page)
}

/// The help of each command, by its complete name. The program's name and its environment are the same on every machine.
fn read_helps() -> Result<BTreeMap<String, String>> {
    let binary = Program::under_test()?.serve.remove(0);
    let program = || {
        let mut command = Command::new(&binary);
        command.arg0("eyrie").env_clear().stdin(Stdio::null());
        command
    };

    let mut helps = BTreeMap::new();
    let surface = surface::of(&program)?;
    // a main command has the help of its long name
    for path in surface.keys().filter(|path| !surface.contains_key(&format!("backup {path}"))) {
        let output = program().args(path.split_whitespace()).arg("--help").output()?;
        let text = String::from_utf8([output.stdout, output.stderr].concat())?;
        let lines: Vec<&str> = text.trim().lines().map(str::trim_end).collect();
        helps.insert(format!("eyrie {path}").trim_end().to_owned(), lines.join("\n"));
    }
    Ok(helps)
}

fn describe_etcdctl_codes() -> Result<String> {
    let source = read_source("crates/store/ctl/src/exit.rs")?;
    let constant = Regex::new(r"/// (.+)\n.*const \w+: i32 = (\d+);")?;
    let codes: Vec<String> =
        constant.captures_iter(&source).map(|found| format!("- **{}**: {}\n", &found[2], &found[1])).collect();

    ensure!(!codes.is_empty(), "the exit codes of etcdctl were not found");
    Ok(format!("\n## `eyrie ctl` and `eyrie utl`\n\n- **0**: The command has succeeded.\n{}", codes.concat()))
}

fn describe_common_codes() -> Result<String> {
    let mut section = "\n## Any command\n\n".to_owned();
    for (file, name, meaning) in COMMON_CODES {
        let source = read_source(file)?;
        let (_, rest) =
            source.split_once(&format!("const {name}: i32 = ")).with_context(|| format!("{file}: {name}"))?;
        section += &format!("- **{}**: {meaning}\n", rest.split(';').next().unwrap_or_default());
    }
    Ok(section)
}
