//! Keeps the wording of messages out of tests, in snapshot files that `EYRIE_BLESS=1` renews.
//!
//! A snapshot is the passage of an output that matters. Those of `dir/stem.rs` are in `dir/snapshots/stem.txt`, one per
//! line, as `name: passage`. In a passage, `{}` is a value that the test supplies, `\n` a line break, `\\` a backslash
//! and `\s` a space.

mod similar;
#[cfg(test)]
mod tests;

use std::fs::File;
use std::io::{Read, Seek, Write};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};

const PLACEHOLDER: &str = "{}";

/// `assert_says!(TEXT, "name", value…)` panics unless the text contains the snapshot, filled with the values.
///
/// With `EYRIE_BLESS`, it renews the snapshot instead, from the most similar passage that has all the values.
#[macro_export]
macro_rules! assert_says {
    ($text:expr, $name:expr $(, $value:expr)* $(,)?) => {
        $crate::wording::assert_says(
            ::std::file!(),
            &::std::string::ToString::to_string(&$text),
            $name,
            &[$(::std::string::ToString::to_string(&$value)),*],
        )
    };
}

/// `says!(TEXT, "name", value…)` is whether the text contains the snapshot, filled with the values. It never renews.
#[macro_export]
macro_rules! says {
    ($text:expr, $name:expr $(, $value:expr)* $(,)?) => {
        ::std::string::ToString::to_string(&$text).contains($crate::phrase!($name $(, $value)*).as_str())
    };
}

/// `phrase!("name", value…)` is the snapshot, filled with the values. It never renews.
#[macro_export]
macro_rules! phrase {
    ($name:expr $(, $value:expr)* $(,)?) => {
        $crate::wording::phrase(::std::file!(), $name, &[$(::std::string::ToString::to_string(&$value)),*])
    };
}

/// The implementation of `assert_says!`.
#[doc(hidden)]
#[track_caller]
pub fn assert_says(source: &str, text: &str, name: &str, values: &[String]) {
    let may_renew = std::env::var_os("EYRIE_BLESS").is_some();
    if let Err(error) = locate_snapshots(source).and_then(|path| check(&path, text, name, values, may_renew)) {
        panic!("{error:#}");
    }
}

/// The implementation of `phrase!`.
#[doc(hidden)]
#[track_caller]
pub fn phrase(source: &str, name: &str, values: &[String]) -> String {
    match locate_snapshots(source).and_then(|path| Snapshot::read(&path, name)?.fill(values)) {
        Ok(phrase) => phrase,
        Err(error) => panic!("{error:#}"),
    }
}

/// The snapshot file of a source file, which `file!()` names relative to the workspace.
fn locate_snapshots(source: &str) -> Result<PathBuf> {
    // The test runner's variable comes first: the tree may have moved since the build.
    let packages = std::env::var_os("CARGO_MANIFEST_DIR").into_iter().chain([env!("CARGO_MANIFEST_DIR").into()]);
    let packages: Vec<PathBuf> = packages.map(PathBuf::from).collect();
    let roots = packages.iter().flat_map(|package| package.ancestors()).filter(|dir| dir.join("Cargo.lock").exists());
    let found = roots.map(|root| root.join(source)).find_map(|path| path.canonicalize().ok());
    let found = found.with_context(|| format!("{source} is not in the workspace of {packages:?}"))?;

    let name = found.file_name().context("a source file has a name")?;
    Ok(found.with_file_name("snapshots").join(name).with_extension("txt"))
}

fn check(path: &Path, text: &str, name: &str, values: &[String], may_renew: bool) -> Result<()> {
    let snapshot = Snapshot::read(path, name)?;
    let expected = snapshot.fill(values)?;
    if text.contains(&expected) {
        return Ok(());
    }

    ensure!(
        may_renew,
        "the text does not say {expected:?} ({}):\n{text}\n\
         If only the wording has changed, renew it: EYRIE_BLESS=1 ./scripts/test NAME_OF_THIS_TEST",
        snapshot.place
    );
    renew(path, text, name, values)
}

fn renew(path: &Path, text: &str, name: &str, values: &[String]) -> Result<()> {
    let mut file = File::options().read(true).write(true).open(path)?;
    file.lock()?;
    let mut content = String::new();
    file.read_to_string(&mut content)?;

    // Another test may have renewed it since it was read.
    let old = Snapshot::parse(path, &content, name)?;
    let expected = old.fill(values)?;
    if text.contains(&expected) {
        return Ok(());
    }

    let Some(new) = similar::find_passage(text, &old.passage, values) else {
        bail!(
            "the text has other values than {expected:?}, or nothing similar:\n{text}\nIf the text is right, edit {}",
            old.place
        );
    };
    let renewed = format!("{name}: {}", escape(&new));
    let mut lines: Vec<&str> = content.lines().collect();
    lines[old.line_index] = &renewed;
    file.rewind()?;
    file.set_len(0)?;
    file.write_all((lines.join("\n") + "\n").as_bytes())?;

    eprintln!("renewed {}\n  old: {}\n  new: {}", old.place, escape(&old.passage), escape(&new));
    Ok(())
}

/// One line of a snapshot file.
struct Snapshot {
    /// Without escapes, and with placeholders.
    passage: String,
    line_index: usize,
    /// The name, the file and the line, for messages.
    place: String,
}

impl Snapshot {
    fn read(path: &Path, name: &str) -> Result<Self> {
        let mut file = File::open(path).with_context(|| ask_for_first_passage(path, name))?;
        file.lock_shared()?;
        let mut content = String::new();
        file.read_to_string(&mut content)?;
        Self::parse(path, &content, name)
    }

    fn parse(path: &Path, content: &str, name: &str) -> Result<Self> {
        let prefix = format!("{name}: ");
        let mut found = content.lines().enumerate().filter_map(|(at, line)| Some((at, line.strip_prefix(&prefix)?)));
        let (line_index, escaped) = found.next().with_context(|| ask_for_first_passage(path, name))?;

        let place = format!("`{name}` in {}:{}", path.display(), line_index + 1);
        ensure!(found.next().is_none(), "{place} is defined again in a later line");
        ensure!(!escaped.is_empty(), "{place} is empty, so every text would match");
        Ok(Self { passage: unescape(escaped), line_index, place })
    }

    fn fill(&self, values: &[String]) -> Result<String> {
        let count = self.passage.matches(PLACEHOLDER).count();
        ensure!(count == values.len(), "{} takes {count} values, but got {values:?}", self.place);

        let values = values.iter().map(String::as_str).chain([""]);
        Ok(self.passage.split(PLACEHOLDER).zip(values).flat_map(|(words, value)| [words, value]).collect())
    }
}

fn ask_for_first_passage(path: &Path, name: &str) -> String {
    format!("there is no snapshot `{name}`: add the line `{name}: PASSAGE` to {}", path.display())
}

fn unescape(escaped: &str) -> String {
    let parts: Vec<String> = escaped.split(r"\\").map(|part| part.replace(r"\n", "\n").replace(r"\s", " ")).collect();
    parts.join(r"\")
}

/// A renewed passage begins and ends with a word, so it needs no `\s`.
fn escape(passage: &str) -> String {
    passage.replace('\\', r"\\").replace('\n', r"\n")
}
