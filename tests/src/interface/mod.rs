//! What users of a release can depend on beside its commands, flags and files: settings, exit codes, JSON fields, metrics,
//! HTTP routes and notifications.
//!
//! Each area observes one part of the program under test by using it. What the program of a release showed is stored in
//! `released/VERSION`, one file per topic; every later program must show the same, and may show more.
//!
//! ```text
//! session        runs commands and requests in a network of their own, and notes what they return
//! store          etcd's commands, routes and metrics
//! plain          what `ctl` and `utl` print without `--write-out json`
//! settings       variables and configuration files, with every name set
//! backup         `backup`, `mirror` and `doctor`
//! time_travel    `backup history`, `diff` and `open`, and the API of the console
//! upkeep         holds, replicas, keys, `heal`, `migrate` and the other commands of version 0.2.0
//! variables      those that stand in no configuration file
//! agent          its pages, metrics and notifications
//! milvus_backup  its commands and REST interface, with `milvus`, a small imitation of Milvus
//! ```

pub(crate) mod agent;
pub(crate) mod backup;
pub(crate) mod http_log;
pub(crate) mod milvus;
pub(crate) mod milvus_backup;
pub(crate) mod plain;
pub(crate) mod session;
pub(crate) mod settings;
pub(crate) mod store;
pub(crate) mod time_travel;
pub(crate) mod upkeep;
pub(crate) mod variables;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use eyrie_tests::binaries::source_dir;
use serde_json::{Map, Value};

/// The ends of entries that only a slow run has. They are not stored.
const TIMING_DEPENDENT: [&str; 2] = [": event progress", "never-backed-up"];

/// Results of a release that were wrong. These commands said that all was well after a failed drill.
const CORRECTED: [&str; 4] = [
    "exit-codes: backup take --config {dir}/eyrie.yaml --take-over is 1; it was 0",
    "exit-codes: backup list --config {dir}/eyrie.yaml --output json is [0,1]; it was 0",
    "exit-codes: backup take --config {dir}/short.yaml is 1; it was 0",
    "exit-codes: backup verify --config {dir}/short.yaml --read-data is 1; it was 0",
];

/// What one area shows: by topic and entry.
pub(crate) struct Observations {
    area: &'static str,
    topics: BTreeMap<&'static str, Map<String, Value>>,
}

impl Observations {
    /// Nothing yet.
    pub(crate) fn new(area: &'static str) -> Observations {
        Observations { area, topics: BTreeMap::new() }
    }

    /// Notes an entry. What an earlier one of the same name had stays, with both types or values where they differ.
    pub(crate) fn add(&mut self, topic: &'static str, entry: &str, seen: Value) {
        let known = self.topics.entry(topic).or_default().entry(entry).or_insert(Value::Null);
        merge(known, seen);
    }

    /// Fails if something is missing here that a release has in this area.
    pub(crate) fn include_all_released(&self) -> Result<()> {
        let (mut missing, mut compared) = (Vec::new(), 0);
        for release in releases()? {
            for (topic, file) in topics(&release)? {
                let Some(Value::Object(entries)) = read(&file)?.get(self.area).cloned() else { continue };
                let now = self.topics.get(topic.as_str());
                for (entry, then) in entries {
                    compared += 1;
                    compare(&format!("{topic}: {entry}"), &then, now.and_then(|now| now.get(&entry)), &mut missing);
                }
            }
        }
        missing.retain(|difference| !CORRECTED.contains(&difference.as_str()));
        ensure!(compared > 0, "no release has anything of the area {}", self.area);
        ensure!(missing.is_empty(), "users may depend on these:\n{}", missing.join("\n"));
        Ok(())
    }

    /// Stores this area in the files of a release.
    pub(crate) fn write(&self, release: &Path) -> Result<()> {
        for (topic, entries) in &self.topics {
            let file = release.join(format!("{topic}.json"));
            let mut areas = if file.is_file() { read(&file)? } else { Map::new() };
            let mut entries = entries.clone();
            entries.retain(|entry, _| !TIMING_DEPENDENT.iter().any(|end| entry.ends_with(end)));
            areas.insert(self.area.into(), Value::Object(entries));
            std::fs::write(&file, serde_json::to_string_pretty(&areas)? + "\n")?;
        }
        Ok(())
    }
}

/// Whether the program under test has the features of the release in the folder with this number. While a release is
/// recorded, `EYRIE_WRITE` names its folder; the present program has all features.
pub(crate) fn is_at_least(release: u32) -> bool {
    let recorded = std::env::var_os("EYRIE_WRITE").and_then(|folder| number_of(Path::new(&folder)));
    recorded.is_none_or(|recorded| recorded >= release)
}

/// The folder of each release whose features the program under test has.
pub(crate) fn releases() -> Result<Vec<PathBuf>> {
    let entries = std::fs::read_dir(source_dir().join("released"))?;
    let mut all: Vec<PathBuf> = entries.map(|entry| Ok(entry?.path())).collect::<Result<_>>()?;
    all.retain(|path| path.is_dir() && number_of(path).is_some_and(is_at_least));
    all.sort();
    Ok(all)
}

fn number_of(release: &Path) -> Option<u32> {
    release.file_name()?.to_str()?.parse().ok()
}

/// Name and file of each topic of a release.
fn topics(release: &Path) -> Result<Vec<(String, PathBuf)>> {
    let files: Vec<PathBuf> = std::fs::read_dir(release)?.map(|entry| Ok(entry?.path())).collect::<Result<_>>()?;
    let topic = |file: PathBuf| {
        let name = file.file_name()?.to_str()?.strip_suffix(".json")?.to_owned();
        (name != "surface").then_some((name, file))
    };
    Ok(files.into_iter().filter_map(topic).collect())
}

fn read(file: &Path) -> Result<Map<String, Value>> {
    serde_json::from_slice(&std::fs::read(file)?).with_context(|| file.display().to_string())
}

/// Adds `seen` to what is known. Texts that differ are joined, as types are: `null|string`. Other values become a list.
fn merge(known: &mut Value, seen: Value) {
    match (known, seen) {
        (Value::Object(known), Value::Object(seen)) => {
            for (name, value) in seen {
                merge(known.entry(name).or_insert(Value::Null), value);
            }
        }
        (Value::Array(known), Value::Array(seen)) => {
            known.extend(seen.into_iter().filter(|one| !known.contains(one)).collect::<Vec<_>>());
        }
        (Value::String(known), Value::String(seen)) => {
            let mut types: Vec<&str> = known.split('|').chain(seen.split('|')).collect();
            types.sort_unstable();
            types.dedup();
            *known = types.join("|");
        }
        (Value::Array(known), seen) if known.contains(&seen) => {}
        (Value::Array(known), seen) => known.push(seen),
        (known, seen) if known.is_null() => *known = seen,
        (known, seen) if *known != seen => *known = Value::Array(vec![known.take(), seen]),
        _ => {}
    }
}

/// Names everything in `then` that `now` lacks. An object needs its members and a list its elements; a type that was only
/// ever null may be any.
fn compare(at: &str, then: &Value, now: Option<&Value>, missing: &mut Vec<String>) {
    let Some(now) = now else { return missing.push(format!("{at} is missing; it was {then}")) };
    match (then, now) {
        (Value::Object(then), Value::Object(now)) => {
            then.iter().for_each(|(name, value)| compare(&format!("{at} {name}"), value, now.get(name), missing));
        }
        (Value::Array(then), Value::Array(now)) => {
            let gone = then.iter().filter(|one| !now.contains(one));
            missing.extend(gone.map(|one| format!("{at} {one} is missing")));
        }
        (Value::String(then), Value::String(now)) if then == "null" || is_within(now, then) => {}
        (then, now) if then == now => {}
        (then, now) => missing.push(format!("{at} is {now}; it was {then}")),
    }
}

fn is_within(types: &str, of: &str) -> bool {
    types.split('|').all(|one| of.split('|').any(|other| one == other))
}
