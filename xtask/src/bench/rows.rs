//! `cargo xtask bench rows`: how far the row log is behind a real Milvus, and what the agent costs.
//!
//! An insert is safe once the archive has a record whose mark is later than its acknowledgement. Each measurement has a new
//! Milvus. Client, Milvus and agent share the cores, so the agent's CPU time is deducted from the loss of throughput.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use anyhow::{Context, Result, bail, ensure};
use eyrie_test_support::brokers::{Broker, PULSAR_CHART_RETENTION, Product};
use eyrie_test_support::process::Process;

use super::agent::{Agent, unix_secs};
use super::milvus::Milvus;
use super::report::median;
use super::sides::{Side, cpu_of};
use super::usage::memory;
use super::verdict::{self, Limit, Verdict};
use crate::peers::Peers;
use crate::shell;

const USAGE: &str = "\
cargo xtask bench rows [options]
  --rounds N      alternating rounds (3)
  --seconds N     how long each part runs (20)
  --rate N        rows a second while the lag is measured (10000)
  --queue KIND    rocksmq, kafka or pulsar (rocksmq); with a broker, only the lag is measured
  --dir DIR       where Milvus's files and the archive lie (<target>/bench/rows)
Milvus and upstream's etcd come from <target>/peers. EYRIE_BIN names another binary.";

/// Arguments: address, seconds, and rows a second (0: as many as possible). Prints the rows a second, and the time of each
/// acknowledgement.
const WRITE: &str = "\
import json, sys, time
import numpy as np
from pymilvus import Collection, CollectionSchema, DataType, FieldSchema, connections
from pymilvus.client.prepare import Prepare
host, port = sys.argv[1].split(':')
seconds, rate, batch = float(sys.argv[2]), int(sys.argv[3]), 500
connections.connect('default', host=host, port=port, timeout=60)
fields = [FieldSchema('id', DataType.INT64, is_primary=True, auto_id=True), FieldSchema('vector', DataType.FLOAT_VECTOR, dim=128)]
collection, handler = Collection('bench', CollectionSchema(fields), shards_num=2), connections._fetch_handler('default')
column = lambda: {'name': 'vector', 'type': DataType.FLOAT_VECTOR, 'values': np.random.random((batch, 128)).tolist()}
described = handler.describe_collection('bench')['fields']
requests = [Prepare.batch_insert_param('bench', [column()], '', described) for _ in range(20 if seconds else 0)]
began, acks = time.time(), []
while time.time() < began + seconds:
    if rate:
        time.sleep(max(0, began + len(acks) * batch / rate - time.time()))
    status = handler._stub.Insert(requests[len(acks) % len(requests)]).status
    assert not status.error_code, status
    acks.append(time.time())
print(json.dumps([len(acks) * batch / max(seconds, 1), acks]))
";

struct Options {
    rounds: usize,
    seconds: u64,
    rate: u64,
    /// `None` for rocksmq.
    broker: Option<Product>,
    dir: PathBuf,
}

/// What one period of inserts has shown.
#[derive(Default)]
struct Measured {
    /// Rows a second.
    rate: f64,
    /// For each insert, the seconds until it was safe; sorted.
    lags: Vec<f64>,
    /// The agent's part of all cores.
    cpu_share: f64,
    /// Its peak of resident memory.
    megabytes: f64,
}

/// `cargo xtask bench rows`.
///
/// # Errors
/// If a part can't be run. Missed targets are not errors.
pub(crate) fn main(args: &[String]) -> Result<()> {
    let Some(options) = parse(args)? else {
        println!("{USAGE}");
        return Ok(());
    };
    let eyrie = super::eyrie_binary()?;
    let mut paced = Vec::new();
    let mut alone = Vec::new();
    let mut beside = Vec::new();
    for round in 1..=options.rounds {
        paced.push(measure(&options, Some(&eyrie), options.rate)?);
        let order = if round % 2 == 0 { [true, false] } else { [false, true] };
        for has_agent in order.into_iter().filter(|_| options.broker.is_none()) {
            let measured = measure(&options, has_agent.then_some(&eyrie), 0)?;
            eprintln!("round {round} of {}, agent {has_agent}: {:.0} rows/s", options.rounds, measured.rate);
            if has_agent { &mut beside } else { &mut alone }.push(measured);
        }
    }
    let _ = fs::remove_dir_all(&options.dir);

    print_results(&options, &paced, &alone, &beside);
    Ok(())
}

/// The rounds at the fixed rate, and those at full speed without and with the agent. A broker has only the first kind.
fn print_results(options: &Options, paced: &[Measured], alone: &[Measured], beside: &[Measured]) {
    let of = |runs: &[Measured], part: fn(&Measured) -> f64| median(&runs.iter().map(part).collect::<Vec<_>>());
    let p99 = |runs: &[Measured]| of(runs, |run| run.lags[run.lags.len() * 99 / 100]);
    let queue = options.broker.map_or("rocksmq", Product::name);

    println!("{} of {} s on {queue}.\n", super::describe_rounds(options.rounds), options.seconds);
    println!("| load | rows a second | median lag | p99 lag | agent's share of the cores | agent's memory |");
    println!("|---|---|---|---|---|---|");
    for (load, runs) in [("fixed rate", paced), ("full speed", beside)] {
        if !runs.is_empty() {
            println!(
                "| {load} | {:.0} | {:.2} s | {:.2} s | {:.1} % | {:.0} MB |",
                of(runs, |run| run.rate),
                of(runs, |run| run.lags[run.lags.len() / 2]),
                p99(runs),
                of(runs, |run| run.cpu_share) * 100.0,
                of(runs, |run| run.megabytes)
            );
        }
    }

    let at_most = |what: &str, value: f64, unit: &str, most: f64| {
        Verdict::absolute(&format!("{queue}: {what}"), value, unit, Limit::AtMost(most))
    };
    let lag = format!("p99 lag at {} rows/s", options.rate);
    if options.broker.is_some() {
        verdict::print_table(&[
            at_most(&lag, p99(paced), "s", 3.0),
            at_most("agent's memory", of(paced, |run| run.megabytes), "MB", 300.0),
        ]);
        return;
    }

    let rate_alone = of(alone, |run| run.rate);
    println!("| full speed, without the agent | {rate_alone:.0} | | | | |");
    let expected_rate = rate_alone * (1.0 - of(beside, |run| run.cpu_share));
    let loss = (1.0 - of(beside, |run| run.rate) / expected_rate) * 100.0;
    verdict::print_table(&[
        at_most(&lag, p99(paced), "s", 2.0),
        at_most("loss of throughput, after deducting the agent's CPU share", loss, "%", 5.0),
        at_most("agent's memory at full speed", of(beside, |run| run.megabytes), "MB", 200.0),
    ]);
}

fn parse(args: &[String]) -> Result<Option<Options>> {
    let mut options =
        Options { rounds: 3, seconds: 20, rate: 10_000, broker: None, dir: shell::target_dir().join("bench/rows") };
    let mut args = args.iter();
    while let Some(arg) = args.next() {
        let mut value = || args.next().with_context(|| format!("bench rows: {arg} needs a value\n\n{USAGE}"));
        match arg.as_str() {
            "--rounds" => options.rounds = value()?.parse().context("--rounds takes a number")?,
            "--seconds" => options.seconds = value()?.parse().context("--seconds takes a number")?,
            "--rate" => options.rate = value()?.parse().context("--rate takes a number")?,
            "--queue" => {
                let kind = value()?;
                options.broker = Product::find(kind);
                ensure!(options.broker.is_some() || kind == "rocksmq", "--queue takes rocksmq, kafka or pulsar");
            }
            "--dir" => options.dir = std::path::absolute(value()?)?,
            "--help" | "-h" => return Ok(None),
            other => bail!("bench rows: unknown argument {other}\n\n{USAGE}"),
        }
    }
    if options.rounds == 0 || options.seconds == 0 || options.rate == 0 {
        bail!("bench rows: at least 1 round, 1 second and 1 row a second");
    }
    Ok(Some(options))
}

fn start_broker(product: Product, dir: &Path) -> Result<(Broker, Process)> {
    let broker = Broker::on_free_ports(product, dir)?;
    let settings = match product {
        Product::Kafka => Vec::new(),
        Product::Pulsar => PULSAR_CHART_RETENTION.map(str::to_owned).to_vec(),
    };
    let mut process = broker.spawn(&settings)?;
    broker.await_start(&mut process)?;
    Ok((broker, process))
}

/// Inserts into a new Milvus, beside the agent of this program. The rate 0 is full speed.
fn measure(options: &Options, eyrie: Option<&PathBuf>, rate: u64) -> Result<Measured> {
    let _ = fs::remove_dir_all(&options.dir);
    fs::create_dir_all(options.dir.join("objects"))?;
    shell::output("sync", &["-f", &options.dir.display().to_string()])?;
    let etcd = Side::upstream(&Peers::find()?).start(&options.dir.join("etcd"))?;
    let broker = options.broker.map(|product| start_broker(product, &options.dir.join("broker"))).transpose()?;
    let variables: Vec<String> = broker.iter().flat_map(|(broker, _)| broker.list_milvus_variables()).collect();
    let variables: Vec<(&str, &str)> = variables.iter().filter_map(|variable| variable.split_once('=')).collect();
    let milvus = Milvus::start(&options.dir, etcd.address, &variables)?;
    let write = |seconds: u64| -> Result<(f64, Vec<f64>)> {
        Ok(serde_json::from_str(&milvus.python(WRITE, &[seconds.to_string(), rate.to_string()])?)?)
    };
    write(0)?;
    let Some(eyrie) = eyrie else { return Ok(Measured { rate: write(options.seconds)?.0, ..Measured::default() }) };

    let queue = match &broker {
        Some((broker, _)) => {
            format!("type: {}, brokers: ['{}']", broker.product.name(), broker.address())
        }
        None => format!("type: rocksmq, path: '{}/rocksmq'", options.dir.display()),
    };
    let agent = Agent::start(eyrie, &options.dir, &etcd.address.to_string(), &queue)?;
    agent.await_marks(unix_secs(SystemTime::now())?)?;
    let cpu_before = cpu_of(agent.process.id())?;
    let (rate, acks) = write(options.seconds)?;
    let cpu = cpu_of(agent.process.id())?.saturating_sub(cpu_before);

    let marks = agent.await_marks(*acks.last().context("no insert was acknowledged")?)?;
    let lag = |ack: &f64| marks.iter().find(|(until, _)| until > ack).map(|(_, recorded)| recorded - ack);
    let mut lags: Vec<f64> = acks.iter().filter_map(lag).collect();
    lags.sort_by(f64::total_cmp);

    let cores = std::thread::available_parallelism()?.get() as f64;
    let cpu_share = cpu.as_secs_f64() / (options.seconds as f64 * cores);
    Ok(Measured { rate, lags, cpu_share, megabytes: memory(agent.process.id(), "VmHWM")? as f64 / 1e6 })
}
