//! What the program prints and leaves behind for others: secrets, advice, data directories, second copies.

mod advice;
mod data_directory;
mod rest_server;
mod second_copy;
mod secrets;

use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use anyhow::Result;
use eyrie_tests::backup::Backup;
use eyrie_tests::place::Place;
use eyrie_tests::small_milvus::Outcome;
use eyrie_tests::store::bounded;

const TIMEOUT: Duration = Duration::from_secs(120);

/// Runs the program in `dir`. Words are separated by spaces.
fn eyrie(dir: &Path, line: &str) -> Result<Outcome> {
    let words: Vec<&str> = line.split(' ').collect();
    let mut command = Backup::new(dir, &Place::Host).program(words[0], &words[1..])?;
    let output = bounded(command.current_dir(dir).stdout(Stdio::piped()).stderr(Stdio::piped()), TIMEOUT)?;

    let stdout = String::from_utf8(output.stdout)?;
    let text = format!("{stdout}{}", String::from_utf8(output.stderr)?);
    Ok(Outcome { code: output.status.code().unwrap_or(-1), stdout, text })
}

/// The same for a command that must succeed; returns its output.
fn eyrie_ok(dir: &Path, line: &str) -> Result<String> {
    let outcome = eyrie(dir, line)?;
    anyhow::ensure!(outcome.code == 0, "`{line}` ended with {}:\n{}", outcome.code, outcome.text);
    Ok(outcome.text)
}
