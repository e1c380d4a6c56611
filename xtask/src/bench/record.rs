//! `docs/benchmarks.json`: the benchmarks of the manual, each with its method and its raw results.
//!
//! `title`, `arguments` and `method` are written by hand. A run replaces `run`, `output` and `verdicts`.

use std::fs;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use super::chart::Entry;
use super::verdict::Verdict;
use crate::shell;

pub(super) const FILE: &str = "docs/benchmarks.json";

/// The benchmarks of the manual, in the order in which they run.
pub(super) struct Record {
    benchmarks: Vec<Value>,
}

impl Record {
    pub(super) fn read() -> Result<Self> {
        let text = fs::read_to_string(shell::root().join(FILE)).with_context(|| format!("read {FILE}"))?;
        Ok(Self { benchmarks: serde_json::from_str(&text).with_context(|| format!("parse {FILE}"))? })
    }

    pub(super) fn write(&self) -> Result<()> {
        let text = serde_json::to_string_pretty(&self.benchmarks)? + "\n";
        fs::write(shell::root().join(FILE), text).with_context(|| format!("write {FILE}"))
    }

    /// The arguments of each benchmark, except of those whose results are of the run `completed`.
    pub(super) fn list_arguments(&self, completed: Option<&str>) -> Result<Vec<String>> {
        let is_due = |benchmark: &&Value| completed.is_none() || benchmark["run"].as_str() != completed;
        self.benchmarks.iter().filter(is_due).map(|benchmark| Ok(get_text(benchmark, "arguments")?.into())).collect()
    }

    /// Replaces the results of one benchmark with what it has printed. `run` names the build and the machine.
    pub(super) fn set_results(&mut self, arguments: &str, run: &str, printed: &str) -> Result<()> {
        let mut output = Vec::new();
        let mut verdicts = Vec::new();
        for line in printed.trim_matches('\n').lines() {
            match Verdict::from_comment(line)? {
                Some(verdict) => verdicts.push(verdict.to_json()),
                None => output.push(line),
            }
        }

        let benchmark = self.benchmarks.iter_mut().find(|benchmark| benchmark["arguments"] == arguments);
        let benchmark = benchmark.with_context(|| format!("{FILE} has no benchmark `{arguments}`"))?;
        benchmark["run"] = json!(run);
        benchmark["output"] = json!(output);
        benchmark["verdicts"] = json!(verdicts);
        Ok(())
    }

    /// The build and the machine of all results.
    ///
    /// # Errors
    /// If a benchmark has no results, or has those of another run.
    pub(super) fn find_run(&self) -> Result<&str> {
        let first = get_text(self.benchmarks.first().context("no benchmark is listed")?, "run")?;
        for benchmark in &self.benchmarks {
            let run = get_text(benchmark, "run")?;
            ensure!(run == first, "{FILE} mixes two runs: {run}, and {first}");
        }
        Ok(first)
    }

    /// All results that have a target, each with the title of its benchmark.
    pub(super) fn list_verdicts(&self) -> Result<Vec<Entry<'_>>> {
        let mut entries = Vec::new();
        for benchmark in &self.benchmarks {
            for verdict in benchmark["verdicts"].as_array().into_iter().flatten() {
                entries.push((get_text(benchmark, "title")?, Verdict::from_json(verdict)?));
            }
        }
        Ok(entries)
    }
}

fn get_text<'a>(benchmark: &'a Value, field: &str) -> Result<&'a str> {
    let arguments = &benchmark["arguments"];
    benchmark[field].as_str().with_context(|| format!("{FILE}: the benchmark {arguments} has no `{field}`"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bench::verdict::Limit;

    #[test]
    fn results_count_only_when_all_are_of_one_run() {
        let benchmarks = ["logical", "open"].map(|name| json!({"title": "Copies", "arguments": name}));
        let mut record = Record { benchmarks: benchmarks.into() };
        let verdict = Verdict::relative("time", "cp", 2.0, Limit::AtMost(1.3));
        let printed = format!("\n| a table |\n{}\n", verdict.to_comment());

        record.set_results("logical", "build a", &printed).unwrap();
        assert_eq!(record.benchmarks[0]["output"], json!(["| a table |"]));
        assert_eq!(record.list_verdicts().unwrap(), [("Copies", verdict)]);
        assert!(record.find_run().is_err(), "a benchmark has no results");

        record.set_results("open", "build b", "").unwrap();
        assert!(record.find_run().is_err(), "the runs differ");
        assert_eq!(record.list_arguments(Some("build b")).unwrap(), ["logical"]);
        assert_eq!(record.list_arguments(None).unwrap(), ["logical", "open"]);

        record.set_results("logical", "build b", &printed).unwrap();
        assert_eq!(record.find_run().unwrap(), "build b");
    }
}
