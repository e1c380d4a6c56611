//! Runs the test scripts in `scripts/`. The name of each file is the behaviour that it tests.
//!
//! A line that starts with `> ` is a request; the lines after it, up to the next empty line, are the expected response.
//! `EYRIE_BLESS=1 cargo test -p eyrie-state` writes the current responses to the files; review the diff before
//! committing it.

use std::path::Path;

use crate::script::Script;

/// Runs every script and reports all that differ.
#[test]
#[allow(clippy::disallowed_methods, reason = "the scripts are files; the crate itself never opens one")]
fn every_conversation_goes_as_written() {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/scripts");
    let bless = std::env::var_os("EYRIE_BLESS").is_some();
    let mut paths: Vec<_> = std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()).collect();
    paths.sort();
    assert!(paths.len() > 10, "the scripts are gone");
    let mut wrong = Vec::new();
    for path in paths {
        let script = std::fs::read_to_string(&path).unwrap();
        let heard = replay(&script);
        if heard == script {
            continue;
        }
        if bless {
            std::fs::write(&path, heard).unwrap();
            continue;
        }
        let lines = script.lines().zip(heard.lines()).enumerate();
        let first = lines
            .skip_while(|(_, (want, got))| want == got)
            .map(|(n, (want, got))| format!("line {}:\n  written: {want}\n  heard:   {got}", n + 1));
        wrong.push(format!("{}: {}", path.display(), first.take(1).collect::<String>()));
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// Returns the script with the actual responses.
fn replay(script: &str) -> String {
    let mut state = Script::default();
    let mut heard = String::new();
    for line in script.lines() {
        if let Some(said) = line.strip_prefix("> ") {
            heard += &format!("{line}\n{}\n", state.say(said));
        } else if line.starts_with('#') {
            heard += &format!("{line}\n");
        } else if line.is_empty() && heard.lines().last().is_some_and(|last| last.starts_with('#')) {
            heard.push('\n');
        }
    }
    // Every response ends with an empty line, the file does not.
    heard.trim_end().to_owned() + "\n"
}
