//! `utl rescue` on real data directories of etcd and Eyrie. Every result is judged by starting a store on it, and by
//! comparing that with a model of the true history.

mod cases;
mod damage;
mod log_end;
mod model;
mod seeded;

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use eyrie_tests::binaries::Program;
use eyrie_tests::store::{Setup, Store, bounded};
use serde_json::Value;

use self::damage::Image;
use self::model::{Keys, Model, read_all};

const TIMEOUT: Duration = Duration::from_secs(120);

/// One run of the command, in a folder with the originals `m0`, `m1`, … and the result `NEW`.
struct RescueRun {
    dir: tempfile::TempDir,
    code: Option<i32>,
    stdout: String,
    stderr: String,
}

impl RescueRun {
    /// Rescues these directories. Fails if one changes, or the command panics.
    fn of(images: &[Image], flags: &str) -> Result<Self> {
        let dir = tempfile::tempdir()?;
        let names: Vec<String> = (0..images.len()).map(|number| format!("m{number}")).collect();
        for (image, name) in images.iter().zip(&names) {
            image.write(&dir.path().join(name))?;
        }

        let stamps = || names.iter().map(|name| change_times(&dir.path().join(name))).collect::<Result<Vec<_>>>();
        let before = stamps()?;
        let (code, stdout, stderr) = run_utl(dir.path(), &format!("rescue {} --to NEW {flags}", names.join(" ")))?;
        ensure!(stamps()? == before, "an original has changed");
        ensure!(!stderr.contains("panicked"), "{stderr}");
        Ok(Self { dir, code, stdout, stderr })
    }

    fn report(&self) -> Result<Value> {
        serde_json::from_str(&self.stdout).with_context(|| format!("{}{}", self.stdout, self.stderr))
    }

    fn start(&self) -> Result<Store> {
        let setup = Setup::new(&Program::under_test()?, self.dir.path())?;
        Setup { data: self.dir.path().join("NEW"), ..setup }.start()
    }

    /// Checks that the command has failed with this text, and has written nothing.
    fn expect_refusal(&self, text: &str) -> Result<()> {
        ensure!(self.code == Some(1) && self.stderr.contains(text), "{:?} {}{}", self.code, self.stdout, self.stderr);
        ensure!(!self.dir.path().join("NEW").exists(), "the directory was created");
        Ok(())
    }

    /// Checks every claim of the report, and returns the keys of the new store. `silent_changes` is the number of keys
    /// that damage may have changed in a file without checksums; the report must then admit unverified keys.
    fn check_claims(&self, model: &Model, silent_changes: usize) -> Result<Keys> {
        let report = self.report()?;
        let outcome = report["outcome"].as_str().context("an outcome")?;
        let code = [(0, "complete"), (2, "unverified"), (3, "earlier"), (4, "partial")]
            .into_iter()
            .find(|known| known.1 == outcome);
        ensure!(self.code == code.map(|(code, _)| code), "exit code {:?}", self.code);
        ensure!((outcome == "complete") == (report["missing"] == Value::Array(Vec::new())), "the reasons do not fit");

        let store = self.start()?;
        let caller = store.caller()?;
        let (revision, keys) = read_all(&caller)?;
        ensure!(report["revision"] == revision && report["keys"] == keys.len(), "{} keys at {revision}", keys.len());
        caller.put("after the rescue", b"writable")?;

        let exact = report["exactRevision"].as_i64().unwrap_or(0);
        let expected = model.keys_at(exact);
        let is_wrong = |key: &&String| match outcome {
            "partial" => !model.had_since(exact, key, keys.get(*key).map(|pair| &pair.value[..])),
            _ => keys.get(*key) != expected.get(*key),
        };
        let wrong: std::collections::BTreeSet<&String> = keys.keys().chain(expected.keys()).filter(is_wrong).collect();
        let allowed = if report["unverifiedKeys"] == 0 { 0 } else { silent_changes };
        ensure!(wrong.len() <= allowed && exact <= model.revision, "not as at revision {exact}: {wrong:?}");

        if matches!(outcome, "complete" | "unverified") {
            ensure!(exact == model.revision && revision == exact, "writes up to {} are missing", model.revision);
            ensure!(report["leases"] == model.leases.len(), "{} leases were granted", model.leases.len());
            for id in &model.leases {
                ensure!(caller.remaining_ttl_secs(*id)? > 0, "lease {id} is missing");
            }
        } else {
            ensure!(revision > model.revision, "revision {revision} was used before");
        }
        Ok(keys)
    }
}

fn run_utl(dir: &Path, line: &str) -> Result<(Option<i32>, String, String)> {
    let utl = Program::under_test()?.utl;
    let mut command = Command::new(&utl[0]);
    command.args(&utl[1..]).args(line.split_whitespace()).current_dir(dir);
    let output = bounded(command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()), TIMEOUT)?;
    Ok((output.status.code(), String::from_utf8(output.stdout)?, String::from_utf8(output.stderr)?))
}

/// When a directory and everything below it was last changed in any way.
fn change_times(path: &Path) -> Result<BTreeMap<PathBuf, (i64, i64)>> {
    let metadata = path.metadata()?;
    let mut times = BTreeMap::from([(path.to_owned(), (metadata.ctime(), metadata.ctime_nsec()))]);
    if metadata.is_dir() {
        for entry in path.read_dir()? {
            times.extend(change_times(&entry?.path())?);
        }
    }
    Ok(times)
}

fn has_values_of(keys: &Keys, expected: &Keys) -> bool {
    keys.iter().map(|(key, pair)| (key, &pair.value)).eq(expected.iter().map(|(key, pair)| (key, &pair.value)))
}

fn programs() -> Result<[Program; 2]> {
    Ok([Program::upstream()?, Program::under_test()?])
}
