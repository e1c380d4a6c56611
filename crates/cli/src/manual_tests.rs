//! Gives the commands and settings that the pages for users show to the real parsers.

use std::path::Path;

use clap::error::ErrorKind::DisplayHelp;
use eyrie_milvus_logical::config::{ConfigSources, read};
use yaml_serde::Value;

const RECIPIENT: &str = "age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p";
/// Values for the placeholders that must have a certain form.
const PLACEHOLDERS: [(&str, &str); 3] = [("ID", "1"), ("OLD", RECIPIENT), ("NEW", RECIPIENT)];
/// What an excerpt of `eyrie.yaml` may leave out.
const REQUIRED: &str = "source: {endpoints: [a]}\narchive: 'memory:'";
/// The first keys of the examples that are for Milvus, its chart and Prometheus.
const OF_OTHER_PROGRAMS: [&str; 2] = ["etcd:", "rule_files:"];

#[test]
fn each_command_of_the_manual_is_accepted() {
    let mut count = 0;
    for (page, block) in list_blocks("sh") {
        for line in block.replace("\\\n", " ").lines() {
            let words = shlex::split(line).unwrap_or_default();
            let commands = words.split(|word| ["|", "||", "&&", ">", "&"].contains(&word.as_str()));
            for command in commands.filter(|command| command.first().is_some_and(|program| program == "eyrie")) {
                parse(command).unwrap_or_else(|error| panic!("{page}: {line}\n{error}"));
                count += 1;
            }
            assert!(!words.is_empty() || !line.starts_with("eyrie "), "{page}: cannot split {line}");
        }
    }
    assert!(count >= 100, "only {count} commands were found");

    for wrong in ["backup repair", "undo --collection birds", "history --kind none", "ctl get a --prefixes"] {
        assert!(parse(&shlex::split(&format!("eyrie {wrong}")).unwrap()).is_err(), "{wrong}");
    }
}

#[test]
fn each_example_of_settings_is_loaded() {
    let mut count = 0;
    for (page, block) in list_blocks("yaml") {
        let block = block.replace("age1…", RECIPIENT);
        let examples = match block.split_inclusive(':').next().unwrap_or_default() {
            key if OF_OTHER_PROGRAMS.contains(&key) => continue,
            _ if page.ends_with("milvus-backup.md") => {
                let version = if block.starts_with("configVersion") { "" } else { "configVersion: v2\n" };
                let file = Some((page.clone(), format!("{version}{block}")));
                assert_eq!(read(&ConfigSources { file, ..Default::default() }).unwrap().warnings, [""; 0], "{page}");
                count += 1;
                continue;
            }
            "url:" => vec![format!("archive:\n  {}", block.replace('\n', "\n  "))],
            "queue:" => block.lines().map(|line| format!("milvus:\n  bucket: /objects\n  {line}")).collect(),
            _ => vec![block],
        };
        for example in examples {
            crate::config::parse(&complete(&example)).unwrap_or_else(|error| panic!("{page}: {example}\n{error}"));
            count += 1;
        }
    }
    assert!(count >= 12, "only {count} examples were found");
}

/// The page of settings is generated from the structs that read them.
#[test]
fn each_setting_that_the_manual_names_exists() {
    let pages = list_pages();
    let (_, reference) = pages.iter().find(|(page, _)| page.ends_with("reference/settings.md")).unwrap();
    // `crate::config` replaces `milvus.config` before a struct sees it
    let exists = |key: &str| key == "milvus.config" || reference.contains(&format!("\n| `{key}` |"));

    let mut count = 0;
    // these name the settings of other files, or settings that were removed
    let is_of_others =
        |page: &str| ["milvus-backup.md", "upgrade.md", "milvus-settings.md"].iter().any(|end| page.ends_with(end));
    for (page, text) in pages.iter().filter(|(page, _)| !is_of_others(page)) {
        for quoted in text.split('`').skip(1).step_by(2) {
            let key = quoted.split([':', ' ']).next().unwrap_or_default();
            let is_file_or_annotation =
                [".yaml", ".env", ".db"].iter().any(|end| key.ends_with(end)) || key.contains('/');
            if key.split_once('.').is_some_and(|(section, _)| exists(section)) && !is_file_or_annotation {
                let key = key.replace("milvus.bucket.", "archive.").replace("replicas.archive.", "archive.");
                assert!(exists(&key), "{page}: there is no setting {key}");
                count += 1;
            }
        }
    }
    assert!(count >= 100, "only {count} settings were found");
}

fn parse(words: &[String]) -> Result<(), clap::Error> {
    let fill =
        |word: &String| PLACEHOLDERS.iter().find(|(name, _)| name == word).map_or(word.clone(), |one| one.1.into());
    match crate::completion::all_commands().try_get_matches_from(words.iter().map(fill)) {
        Err(error) if error.kind() != DisplayHelp => Err(error),
        _ => Ok(()),
    }
}

/// Adds the required sections that an excerpt does not have.
fn complete(excerpt: &str) -> String {
    let given: Value = yaml_serde::from_str(excerpt).unwrap();
    let missing = REQUIRED.lines().filter(|line| given.get(line.split(':').next().unwrap()).is_none());
    missing.fold(excerpt.to_owned(), |text, line| format!("{text}\n{line}"))
}

/// The fenced blocks of one language, each with its page, and without the indentation of its fence.
fn list_blocks(language: &str) -> Vec<(String, String)> {
    let mut blocks = Vec::new();
    for (page, text) in list_pages() {
        let mut lines = text.lines();
        while let Some(fence) = lines.find(|line| line.trim().strip_prefix("```") == Some(language)) {
            let indent = fence.len() - fence.trim_start().len();
            let block = lines.by_ref().take_while(|line| line.trim() != "```");
            blocks.push((page.clone(), block.map(|line| format!("{}\n", line.get(indent..).unwrap_or(""))).collect()));
        }
    }
    blocks
}

/// The name and the text of each page for users.
fn list_pages() -> Vec<(String, String)> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let mut open = vec![root.join("README.md"), root.join("docs"), root.join("deploy")];
    let mut pages = Vec::new();
    while let Some(path) = open.pop() {
        if path.is_dir() && !path.ends_with("docs/dev") {
            open.extend(path.read_dir().unwrap().map(|entry| entry.unwrap().path()));
        } else if path.extension().is_some_and(|extension| extension == "md") {
            let name = path.strip_prefix(&root).unwrap().display().to_string();
            pages.push((name, std::fs::read_to_string(path).unwrap()));
        }
    }
    pages
}
