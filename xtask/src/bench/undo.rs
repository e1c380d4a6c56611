//! `cargo xtask bench undo`: compares the undo of a delete with the restore of its collection, and measures the memory for
//! the undo of all rows.
//!
//! Both sides are timed as processes. The deleted rows are spread over the whole collection, so no segment can be left out.

use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use eyrie_test_support::process::Process;

use super::milvus::Milvus;
use super::report::median;
use super::sides::Side;
use super::usage::{self, Usage};
use super::verdict::{self, Limit, Verdict};
use crate::peers::Peers;
use crate::shell;

const USAGE: &str = "\
cargo xtask bench undo [options]
  --rounds N   rounds of a delete, a restore and an undo (3)
  --rows N     rows of 128 floats; one in a hundred is deleted (1000000)
  --dir DIR    where Milvus's objects and the archive lie (<target>/bench/undo)
Milvus and upstream's etcd come from <target>/peers. EYRIE_BIN names another binary.";

/// Time for the backup to become current.
const BACKUP_MAX: Duration = Duration::from_secs(300);
/// The pause around a delete, in which the machine comes to rest.
const PAUSE: Duration = Duration::from_secs(10);

/// Arguments: address, and `load`, `count`, `drop NAME` or `delete FIRST END STEP`.
const SESSION: &str = "\
import sys
from pymilvus import Collection, connections, utility
host, port = sys.argv[1].split(':')
what, *rest = sys.argv[2:]
connections.connect('default', host=host, port=port, timeout=60)
collection = Collection('bench')
if what == 'load':
    collection.create_index('vector', {'index_type': 'FLAT', 'metric_type': 'L2', 'params': {}})
    collection.load()
elif what == 'drop':
    utility.drop_collection(rest[0])
elif what == 'count':
    print(collection.query('id >= 0', output_fields=['count(*)'], consistency_level='Strong', timeout=600)[0]['count(*)'])
else:
    keys = list(range(*map(int, rest)))
    for at in range(0, len(keys), 10000):
        collection.delete(f'id in {keys[at:at + 10000]}')
";

struct Options {
    rounds: u64,
    rows: u64,
    dir: PathBuf,
}

struct Bench<'o> {
    options: &'o Options,
    eyrie: PathBuf,
    /// Dropped before Milvus.
    tail: Option<Process>,
    milvus: Milvus,
}

/// `cargo xtask bench undo`.
///
/// # Errors
/// If a side can't be run, or leaves other rows. A missed target is not an error.
pub(crate) fn main(args: &[String]) -> Result<()> {
    let Some(options) = parse(args)? else {
        println!("{USAGE}");
        return Ok(());
    };
    let eyrie = super::eyrie_binary()?;
    let _ = fs::remove_dir_all(&options.dir);
    fs::create_dir_all(&options.dir)?;
    let etcd = Side::upstream(&Peers::find()?).start(&options.dir.join("etcd"))?;
    let milvus = Milvus::start(&options.dir, etcd.address, &[])?;
    let mut bench = Bench { options: &options, eyrie, milvus, tail: None };
    bench.prepare(&etcd.address.to_string())?;

    let mut restores = Vec::new();
    let mut undos = Vec::new();
    for round in 1..=options.rounds {
        let period = bench.delete(round, 100)?;
        let restore = bench.run(&["restore", "--collection", "bench", "--at", &period.0, "--as", "copy"])?;
        bench.session(&["drop", "copy"])?;
        let undo = bench.undo(&period)?;
        eprintln!("round {round} of {}: restore {:.2} s, undo {:.2} s", options.rounds, restore.seconds, undo.seconds);
        restores.push(restore.seconds);
        undos.push(undo.seconds);
    }

    let all = bench.undo(&bench.delete(0, 1)?)?;
    drop((bench, etcd));
    let _ = fs::remove_dir_all(&options.dir);

    let restore = median(&restores);
    let undo = median(&undos);
    let rows = options.rows;
    let deleted = options.rows / 100;
    println!("{} with {rows} rows.\n", super::describe_rounds(options.rounds as usize));
    println!("| | seconds |\n|---|---|");
    println!("| `backup restore --collection` | {restore:.2} |");
    println!("| `backup undo` of {deleted} deleted rows | {undo:.2} |");
    println!("| `backup undo` of all rows | {:.2} |", all.seconds);
    let peer = "a restore of the collection";
    verdict::print_table(&[
        Verdict::relative("time to undo a delete of 1 % of the rows", peer, undo / restore, Limit::AtMost(0.2)),
        Verdict::absolute(
            &format!("memory to undo a delete of {rows} rows"),
            all.memory / 1e6,
            "MB",
            Limit::AtMost(400.0),
        ),
    ]);
    Ok(())
}

fn parse(args: &[String]) -> Result<Option<Options>> {
    let mut options = Options { rounds: 3, rows: 1_000_000, dir: shell::target_dir().join("bench/undo") };
    let mut args = args.iter();
    while let Some(arg) = args.next() {
        let mut value = || args.next().with_context(|| format!("bench undo: {arg} needs a value\n\n{USAGE}"));
        match arg.as_str() {
            "--rounds" => options.rounds = value()?.parse().context("--rounds takes a number")?,
            "--rows" => options.rows = value()?.parse().context("--rows takes a number")?,
            "--dir" => options.dir = std::path::absolute(value()?)?,
            "--help" | "-h" => return Ok(None),
            other => bail!("bench undo: unknown argument {other}\n\n{USAGE}"),
        }
    }
    ensure!(
        (1..100).contains(&options.rounds) && options.rows >= 100,
        "bench undo: 1 to 99 rounds, and at least 100 rows"
    );
    Ok(Some(options))
}

impl Bench<'_> {
    /// Fills the collection, and starts its backup.
    fn prepare(&mut self, etcd: &str) -> Result<()> {
        self.milvus.fill(0, self.options.rows)?;
        self.session(&["load"])?;

        let dir = self.options.dir.display();
        let objects = self.milvus.objects.display();
        let port = self.milvus.port;
        let config = format!(
            "source: {{endpoints: ['{etcd}']}}\narchive: '{dir}/archive'\nstate: '{dir}/state'\n\
             milvus: {{bucket: '{objects}', address: '127.0.0.1:{port}', queue: {{type: rocksmq, path: '{dir}/rocksmq'}}}}\n"
        );
        fs::write(self.options.dir.join("eyrie.yaml"), config)?;
        let log = self.options.dir.join("tail.log");
        self.tail = Some(Process::spawn_with_log(&mut self.command(&["tail"]), &log)?);
        Ok(())
    }

    /// Deletes keys at this distance. Returns the period.
    fn delete(&self, first: u64, step: u64) -> Result<(String, String)> {
        let began = Instant::now();
        while let Err(error) = self.run(&["check"]) {
            ensure!(began.elapsed() < BACKUP_MAX, error);
            std::thread::sleep(Duration::from_secs(1));
        }
        std::thread::sleep(PAUSE);

        let print_time =
            |time| shell::output("date", &["-u", "-d", time, "+%FT%TZ"]).map(|text| text.trim().to_owned());
        let from = print_time("2 seconds ago")?;
        self.session(&["delete", &first.to_string(), &self.options.rows.to_string(), &step.to_string()])?;
        let to = print_time("now")?;
        std::thread::sleep(PAUSE);
        Ok((from, to))
    }

    fn undo(&self, (from, to): &(String, String)) -> Result<Usage> {
        std::thread::sleep(PAUSE);
        let usage = self.run(&["undo", "--collection", "bench", "--from", from, "--to", to, "--yes"])?;
        let rows = self.session(&["count"])?;
        ensure!(rows.trim() == self.options.rows.to_string(), "the collection has {rows} rows after the undo");
        Ok(usage)
    }

    fn run(&self, args: &[&str]) -> Result<Usage> {
        usage::of(&mut self.command(args), &self.options.dir.join(format!("{}.log", args[0])))
    }

    fn command(&self, args: &[&str]) -> Command {
        let mut command = Command::new(&self.eyrie);
        command.arg("backup").args(args).args(["--config", "eyrie.yaml"]).current_dir(&self.options.dir);
        command
    }

    fn session(&self, args: &[&str]) -> Result<String> {
        self.milvus.python(SESSION, &args.iter().map(|arg| (*arg).to_owned()).collect::<Vec<_>>())
    }
}
