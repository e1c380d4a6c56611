//! `cargo xtask bench --markdown`: runs the benchmarks of `docs/benchmarks.json`, and writes the manual's chart and table.

use std::fmt::Write as _;
use std::fs;
use std::process::{Command, Stdio};
use std::time::Instant;

use anyhow::{Context, Result, bail, ensure};

use super::chart;
use super::record::{self, Record};
use super::verdict::COMMENTS_VARIABLE;
use crate::shell;

const PAGE: &str = "docs/benchmarks.md";
const CHART: &str = "docs/benchmarks.svg";
/// The comments before and after the generated part of the page.
const BEGIN: &str = "<!-- generated -->\n";
const END: &str = "<!-- end -->";

/// The figures that users choose by: the label in the page, and the label of the verdict.
const FIGURES: [(&str, &str); 20] = [
    ("time until a row is in the backup, at 10,000 rows a second (p99)", "rocksmq: p99 lag at 10000 rows/s"),
    ("the same with Kafka", "kafka: p99 lag at 10000 rows/s"),
    ("the agent's memory while Milvus inserts at full speed", "rocksmq: agent's memory at full speed"),
    ("throughput that a saturated etcd loses to the backup", "etcd's loss of throughput at full speed"),
    ("speed of an encrypted backup of large objects", "backup, 16 × 64 MiB, encrypted, 0 ms: speed"),
    ("speed of their restore", "restore, 16 × 64 MiB, encrypted, 0 ms: speed"),
    ("speed of a backup of small objects", "backup, 10000 × 10 kB, 0 ms: speed"),
    ("speed of their restore", "restore, 10000 × 10 kB, 0 ms: speed"),
    ("time to recover 10,000 collections after the loss of etcd", "`recover --yes`: time"),
    ("time to restore one collection", "time of `backup restore --collection`"),
    ("time to undo a delete of 1 % of the rows", "time to undo a delete of 1 % of the rows"),
    ("time of a logical backup", "time of `create`"),
    ("store: writes a second", "put: throughput"),
    ("store: writes a second on three members", "three members, put: throughput"),
    ("store: latency of one writer on three members (median)", "three members, one writer: p50"),
    ("store: latency of writes under equal load (p99)", "put at equal load: p99"),
    ("store: linearizable reads a second", "linearizable range of one key: throughput"),
    ("store: events a second for 1,000 watchers", "1,000 watchers on one prefix: events a second"),
    ("store: memory with a million keys", "anonymous memory after the puts"),
    ("store: time of a restart with a million keys", "restart: time until the first linearizable read"),
];

pub(super) fn main(args: &[String]) -> Result<()> {
    let is_resumed = match args {
        [] => false,
        [flag] if flag == "--resume" => true,
        _ => bail!("bench: only --resume may follow --markdown; {} has the options of each benchmark", record::FILE),
    };
    let binary = std::path::absolute(super::eyrie_binary()?)?;
    let build = describe_build(&shell::output(&binary.to_string_lossy(), &["--version"])?)?;
    let run = format!("{build} on {}", super::machine()?);

    let mut record = Record::read()?;
    for arguments in record.list_arguments(is_resumed.then_some(&run))? {
        eprintln!("$ cargo xtask bench {arguments}");
        // The writes and deletions of the previous benchmark would slow this one down.
        rustix::fs::sync();
        let began = Instant::now();
        let mut command = Command::new(std::env::current_exe()?);
        command.arg("bench").args(arguments.split(' ')).env("EYRIE_BIN", &binary).stderr(Stdio::inherit());
        let output = command.env(COMMENTS_VARIABLE, "1").output()?;
        ensure!(output.status.success(), "the benchmark failed. Next: fix the cause, then add --resume to continue");
        eprintln!("`cargo xtask bench {arguments}` took {} s", began.elapsed().as_secs());

        record.set_results(&arguments, &run, &String::from_utf8(output.stdout)?)?;
        record.write()?;
    }

    for (file, text) in render(&record)? {
        fs::write(shell::root().join(file), text).with_context(|| format!("write {file}"))?;
    }
    println!("written to {}, {PAGE} and {CHART}", record::FILE);
    Ok(())
}

/// Version and commit, from the output of `eyrie --version`.
fn describe_build(output: &str) -> Result<String> {
    let value = |name: &str| output.lines().find_map(|line| line.strip_prefix(name)).context("eyrie prints no version");
    Ok(format!("Eyrie {} ({})", value("Eyrie Version: ")?, value("Git SHA: ")?))
}

/// The files that show the record, each with its new text.
fn render(record: &Record) -> Result<[(&'static str, String); 2]> {
    let page = fs::read_to_string(shell::root().join(PAGE)).with_context(|| format!("read {PAGE}"))?;
    let (before, rest) = page.split_once(BEGIN).with_context(|| format!("{PAGE} has no {BEGIN}"))?;
    let (_, after) = rest.split_once(END).with_context(|| format!("{PAGE} has no {END}"))?;
    let page = format!("{before}{BEGIN}\n{}\n{END}{after}", render_table(record)?);

    Ok([(PAGE, page), (CHART, chart::draw(record.find_run()?, &record.list_verdicts()?))])
}

fn render_table(record: &Record) -> Result<String> {
    let verdicts = record.list_verdicts()?;
    let mut table = format!("Measured with {}.\n\n| figure | result |\n|---|---|\n", record.find_run()?);
    for (label, what) in FIGURES {
        let found = verdicts.iter().find(|(_, verdict)| verdict.what == what);
        let (_, verdict) = found.with_context(|| format!("{} has no verdict `{what}`", record::FILE))?;
        let peer = verdict.peer.as_ref().map(|peer| format!(" {peer}")).unwrap_or_default();
        writeln!(table, "| {label} | {}{peer} |", verdict.describe_value())?;
    }
    Ok(table)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_and_the_chart_show_the_recorded_results() {
        for (file, text) in render(&Record::read().unwrap()).unwrap() {
            let path = shell::root().join(file);
            if std::env::var_os("EYRIE_BLESS").is_some() {
                fs::write(&path, &text).unwrap();
            }
            assert_eq!(fs::read_to_string(path).unwrap(), text, "run this test with EYRIE_BLESS=1 to renew {file}");
        }
    }
}
