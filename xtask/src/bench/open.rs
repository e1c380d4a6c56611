//! `cargo xtask bench open`: the time until a Milvus answers on an opened point in time and after a restore, for several
//! sizes of the archive; and the throughput of the S3 endpoint beside that of the archive's bucket.
//!
//! A real Milvus writes the collection that is searched. The size comes from generated segments of a second one.

use std::fs;
use std::io::{BufRead, BufReader, Read};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context, Result, bail, ensure};
use eyrie_test_support::milvus_keys::{FLUSHED, SegmentPath, encode_logs};
use eyrie_test_support::ports::free_address;
use eyrie_test_support::process::Process;
use eyrie_test_support::protobuf::Message;
use serde_json::Value;

use super::milvus::Milvus;
use super::report::median;
use super::sides::Side;
use super::verdict::{self, Limit, Verdict};
use super::{load, wire};
use crate::peers::Peers;
use crate::shell;

const USAGE: &str = "\
cargo xtask bench open [options]
  --sizes GIB,..  sizes of the objects, ascending (1,20); the disk needs room for twice the last
  --rounds N      rounds for each size, of which the first has a restore (5); four times as many of reads
  --s3 BUCKET     keep the archive in this empty bucket instead of a folder; its server and keys are
                  AWS_ENDPOINT_URL, AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY
  --encrypt       encrypt the archive
  --dir DIR       where its folder `open` with objects and archives lies (<target>/bench)
Milvus and upstream's etcd come from <target>/peers. EYRIE_BIN names another binary.";

/// The size of the slices of an index.
const OBJECT_LEN: u64 = 16 << 20;
/// Objects of a generated segment: 1 GiB.
const OBJECTS: u64 = 64;
const ROWS: u64 = 50_000;
/// Creates the second collection, and prints its ID, that of its partition, and its channel.
const PREPARE: &str = "\
import sys
from pymilvus import Collection, connections
from pymilvus.grpc_gen import milvus_pb2 as pb
connections.connect(address=sys.argv[1])
bench = Collection('bench')
bench.create_index('vector', {'index_type': 'IVF_FLAT', 'metric_type': 'L2', 'params': {'nlist': 64}})
Collection('bulk', bench.schema, shards_num=1)
stub = connections._fetch_handler('default')._stub
bulk = stub.DescribeCollection(pb.DescribeCollectionRequest(collection_name='bulk'))
partitions = stub.ShowPartitions(pb.ShowPartitionsRequest(collection_name='bulk'))
print(bulk.collectionID, partitions.partitionIDs[0], bulk.virtual_channel_names[0])
";
/// Prints the times at which the collections were listed, and at which the first search was answered.
const ASK: &str = "\
import sys, time
from pymilvus import Collection, connections, utility
connections.connect(address=sys.argv[1])
assert sorted(utility.list_collections()) == ['bench', 'bulk']
print(time.time())
bench = Collection('bench')
bench.load()
assert len(bench.search([[0.5] * 128], 'vector', {'metric_type': 'L2'}, 10)[0]) == 10
print(time.time())
";

struct Bench {
    sizes: Vec<u64>,
    rounds: usize,
    s3: Option<String>,
    encrypt: bool,
    dir: PathBuf,
    eyrie: PathBuf,
}

/// `cargo xtask bench open`.
///
/// # Errors
/// If something can't be run.
pub(crate) fn main(args: &[String]) -> Result<()> {
    let Some(bench) = parse(args)? else {
        println!("{USAGE}");
        return Ok(());
    };
    let dir = &bench.dir;
    let _ = fs::remove_dir_all(dir);
    fs::create_dir_all(dir)?;
    let etcd = Side::upstream(&Peers::find()?).start(&dir.join("etcd"))?;
    let milvus = Milvus::start(dir, etcd.address, &[])?;
    milvus.fill(0, ROWS)?;
    let bulk = milvus.python(PREPARE, &[])?;
    let objects = milvus.objects.display().to_string();
    drop(milvus);
    let archive = bench.s3.as_ref().map_or(format!("{}/archive", dir.display()), |bucket| format!("s3://{bucket}"));
    let mut source = format!("source: {{endpoints: ['{}']}}\nmilvus: {{bucket: {objects}}}", etcd.address);
    if bench.encrypt {
        source += &format!("\nrecipients: [{}]", super::create_key(&bench.eyrie, &dir.join("key"))?);
    }
    fs::write(dir.join("eyrie.yaml"), format!("{source}\narchive: {archive}\nstate: {}/state\n", dir.display()))?;
    std::io::copy(&mut fs::File::open("/dev/urandom")?.take(OBJECT_LEN), &mut fs::File::create(dir.join("random"))?)?;

    println!("{}. Times count from the start of the command.\n", super::describe_rounds(bench.rounds));
    println!("| archive | command | Milvus can start | Milvus lists its collections | first search is complete |");
    println!("|---|---|---|---|---|");
    let mut names = Vec::new();
    for size in &bench.sizes {
        for segment in names.len() as u64 / OBJECTS..*size {
            names.extend(add_segment(dir, etcd.address, &bulk, segment + 1)?);
        }
        run(&mut bench.backup(&["take"]))?;
        let opened = (0..bench.rounds).map(|_| bench.open_and_ask()).collect::<Result<Vec<_>>>()?;
        let restored = bench.restore_and_ask()?;
        for (command, [served, listed, searched]) in [("open", medians(&opened)), ("restore", restored)] {
            println!("| {size} GiB | `backup {command}` | {served:.2} s | {listed:.2} s | {searched:.2} s |");
        }
    }

    // the same amount in every round, and more than the cache has room for if there is that much
    names.truncate(4 * OBJECTS as usize);
    let read = (0..4 * bench.rounds).map(|round| bench.read(&names, round % 2 == 1)).collect::<Result<Vec<_>>>()?;
    let [direct, served, memory] = medians(&read);
    let mut ratios: Vec<_> = read.iter().map(|[direct, served, _]| served / direct).collect();
    ratios.sort_by(f64::total_cmp);
    let ratio = median(&ratios);
    let lowest = ratios[0];
    let highest = ratios[ratios.len() - 1];
    println!(
        "\nSequential reads: {direct:.0} MB/s directly from the archive, and {served:.0} MB/s through the S3 endpoint."
    );
    println!("Their ratio was between {lowest:.2} and {highest:.2}. The peak memory of `open` was {memory:.0} MB.");
    let what = "read throughput of the S3 endpoint";
    verdict::print_table(&[Verdict::relative(what, "direct reads from the archive", ratio, Limit::AtLeast(0.8))]);
    etcd.stop()?;
    Ok(fs::remove_dir_all(dir)?)
}

fn parse(args: &[String]) -> Result<Option<Bench>> {
    let mut sizes = vec![1, 20];
    let mut rounds = 5;
    let mut s3 = None;
    let mut dir = shell::target_dir().join("bench");
    let mut args = args.iter();
    let mut encrypt = false;
    while let Some(arg) = args.next() {
        let mut value = || args.next().with_context(|| format!("bench open: {arg} needs a value\n\n{USAGE}"));
        match arg.as_str() {
            "--sizes" => sizes = value()?.split(',').map(str::parse).collect::<Result<_, _>>().context("--sizes")?,
            "--rounds" => rounds = value()?.parse().context("--rounds takes a number")?,
            "--s3" => s3 = Some(value()?.clone()),
            "--encrypt" => encrypt = true,
            "--dir" => dir = std::path::absolute(value()?)?,
            "--help" | "-h" => return Ok(None),
            other => bail!("bench open: unknown argument {other}\n\n{USAGE}"),
        }
    }
    ensure!(
        rounds > 0 && sizes[0] > 0 && sizes.is_sorted(),
        "bench open: at least 1 round, and ascending sizes from 1"
    );
    Ok(Some(Bench { sizes, rounds, s3, encrypt, dir: dir.join("open"), eyrie: super::eyrie_binary()? }))
}

/// Adds a flushed segment whose logs are links to one file of random bytes, and returns their names.
fn add_segment(dir: &Path, etcd: SocketAddr, bulk: &str, segment: u64) -> Result<Vec<String>> {
    let [collection, partition, channel] = bulk.split_whitespace().collect::<Vec<_>>()[..] else { bail!("{bulk}") };
    let path = SegmentPath { collection: collection.parse()?, partition: partition.parse()?, segment };
    fs::create_dir_all(dir.join("objects").join(path.logs_folder(101)))?;
    let mut logs = Vec::new();
    let mut names = Vec::new();
    for log in (0..OBJECTS).map(|log| segment * 1000 + log) {
        logs.push(Message::default().number(1, 1000).number(5, OBJECT_LEN).number(6, log));
        let name = path.log_name(101, log);
        fs::hard_link(dir.join("random"), dir.join("objects").join(&name))?;
        names.push(name);
    }

    let info = path.encode_info(channel, 1000 * OBJECTS, FLUSHED);
    for (key, value) in [(path.logs_key(101), encode_logs(101, logs)), (path.info_key(), info.0)] {
        let mut put = Vec::new();
        wire::put(&mut put, format!("bench/meta/{key}").as_bytes(), &value);
        load::ask(etcd, wire::PUT, &put, Duration::from_secs(30))?;
    }
    Ok(names)
}

impl Bench {
    fn backup(&self, args: &[&str]) -> Command {
        let mut command = Command::new(&self.eyrie);
        command.arg("backup").args(args).args(["--config", "eyrie.yaml"]).current_dir(&self.dir);
        if self.encrypt && args != ["take"] {
            command.args(["--identity", "key"]);
        }
        command
    }

    /// An empty directory for one round.
    fn round(&self) -> Result<PathBuf> {
        let dir = self.dir.join("round");
        let _ = fs::remove_dir_all(&dir);
        shell::output("sync", &[])?;
        Ok(dir)
    }

    /// Starts `open`, and returns the event with its addresses.
    fn open(&self) -> Result<(Process, Value)> {
        let flags =
            ["open", "--keep", "round", "--listen-etcd", "127.0.0.1:0", "--listen-s3", "127.0.0.1:0", "-w", "json"];
        let mut running = Process::from(self.backup(&flags).stdout(Stdio::piped()).spawn()?);
        for line in BufReader::new(running.stdout.take().context("its output")?).lines() {
            let event: Value = serde_json::from_str(&line?)?;
            ensure!(event["error"].is_null(), "{event}");
            if event["event"] == "opened" {
                return Ok((running, event));
            }
        }
        bail!("backup open has ended")
    }

    fn open_and_ask(&self) -> Result<[f64; 3]> {
        let dir = self.round()?;
        let began = now()?;
        let (_open, event) = self.open()?;
        let settings = fs::read_to_string(dir.join("milvus.env"))?;
        let variables: Vec<_> = settings.lines().filter_map(|line| line.split_once('=')).collect();
        ask(&dir, text(&event, "etcd").trim_start_matches("http://").parse()?, &variables, began)
    }

    fn restore_and_ask(&self) -> Result<[f64; 3]> {
        let dir = self.round()?;
        let began = now()?;
        run(self.backup(&["restore", "--data-dir", "round/store"]).arg("--to-bucket").arg(dir.join("objects")))?;
        let addresses = [free_address()?, free_address()?];
        let mut serve = Command::new(&self.eyrie);
        serve
            .args(["serve", "--data-dir"])
            .arg(dir.join("store"))
            .arg(format!("--listen-peer-urls=http://{}", addresses[1]));
        serve.args(["listen", "advertise"].map(|flag| format!("--{flag}-client-urls=http://{}", addresses[0])));
        let _store = Process::from(serve.stderr(Stdio::null()).spawn()?);
        ask(&dir, addresses[0], &[("DATACOORD_ENABLECOMPACTION", "false")], began)
    }

    /// The rates of the archive's bucket and of a new endpoint, and the endpoint's memory. The order matters: the
    /// second reader may find the files in the cache of a virtual machine's host.
    fn read(&self, names: &[String], endpoint_first: bool) -> Result<[f64; 3]> {
        self.round()?;
        let variable = |name| std::env::var(name).context(name);
        let (bucket, keys) = match &self.s3 {
            Some(bucket) => {
                let keys = format!("{}:{}", variable("AWS_ACCESS_KEY_ID")?, variable("AWS_SECRET_ACCESS_KEY")?);
                (format!("{}/{bucket}", variable("AWS_ENDPOINT_URL")?), keys)
            }
            None => (format!("file://{}/archive", self.dir.display()), ":".into()),
        };
        let stored = names.iter().map(|name| self.find_stored(name, &bucket, &keys)).collect::<Result<Vec<_>>>()?;
        let in_urls: Vec<String> = stored.iter().map(|name| name.replace('%', "%25")).collect();
        let (open, event) = self.open()?;
        let direct =
            || self.drop_page_cache(&stored).and_then(|()| Self::rate(&format!("{bucket}/objects"), &keys, &in_urls));
        let endpoint = format!("{}/a-bucket/files", text(&event, "s3"));
        let keys = format!("eyrie:{}", text(&event, "secret_key"));
        let served = || self.drop_page_cache(&stored).and_then(|()| Self::rate(&endpoint, &keys, names));
        let (direct, served) = if endpoint_first {
            let served = served()?;
            (direct()?, served)
        } else {
            (direct()?, served()?)
        };
        Ok([direct, served, super::usage::memory(open.id(), "VmHWM")? as f64 / 1e6])
    }

    /// The name of an object below `objects/` in the archive, which may have a suffix.
    fn find_stored(&self, name: &str, bucket: &str, keys: &str) -> Result<String> {
        let (folder, _) = name.rsplit_once('/').context("an object has a folder")?;
        let listed: Vec<String> = if self.s3.is_some() {
            let url = format!("{bucket}?list-type=2&prefix={}", format!("objects/{name}").replace('/', "%2F"));
            let listing = Self::curl(keys).arg(url).output()?.stdout;
            let listing = String::from_utf8_lossy(&listing);
            listing.split("<Key>objects/").skip(1).filter_map(|rest| Some(rest.split_once('<')?.0.to_owned())).collect()
        } else {
            let entries = fs::read_dir(self.dir.join("archive/objects").join(folder))?.flatten();
            entries.map(|entry| format!("{folder}/{}", entry.file_name().display())).collect()
        };
        let is_it = |stored: &String| stored.split(['%', '.']).next() == Some(name);
        listed.into_iter().find(is_it).with_context(|| format!("the archive has no file for {name}"))
    }

    /// Makes the next read of a folder use its disk.
    fn drop_page_cache(&self, names: &[String]) -> Result<()> {
        for name in names.iter().filter(|_| self.s3.is_none()) {
            let file = fs::File::open(self.dir.join("archive/objects").join(name))?;
            rustix::fs::fadvise(&file, 0, None, rustix::fs::Advice::DontNeed)?;
        }
        Ok(())
    }

    fn curl(keys: &str) -> Command {
        let mut curl = Command::new("curl");
        curl.args(["-sSf", "--fail-early", "--noproxy", "*", "--aws-sigv4", "aws:amz:us-east-1:s3", "--user", keys]);
        curl.args(["-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD"]);
        curl
    }

    /// Megabytes a second with which curl reads these objects, one after the other.
    fn rate(url: &str, keys: &str, names: &[String]) -> Result<f64> {
        let mut curl = Self::curl(keys);
        curl.args(names.iter().map(|name| format!("{url}/{name}")));
        let began = Instant::now();
        run(&mut curl)?;
        Ok((names.len() as u64 * OBJECT_LEN) as f64 / 1e6 / began.elapsed().as_secs_f64())
    }
}

/// Starts Milvus. Returns the seconds from `began` until now, until its list, and until its first search.
fn ask(dir: &Path, etcd: SocketAddr, variables: &[(&str, &str)], began: f64) -> Result<[f64; 3]> {
    let served = now()?;
    let times = Milvus::start(dir, etcd, variables)?.python(ASK, &[])?;
    let (listed, searched) = times.trim().split_once('\n').context("two times")?;
    Ok([served, listed.parse()?, searched.parse()?].map(|time| time - began))
}

fn run(command: &mut Command) -> Result<()> {
    let output = command.stdout(Stdio::null()).output()?;
    ensure!(output.status.success(), "{:?}: {}", command.get_program(), String::from_utf8_lossy(&output.stderr));
    Ok(())
}

fn medians(rounds: &[[f64; 3]]) -> [f64; 3] {
    [0, 1, 2].map(|at| median(&rounds.iter().map(|round| round[at]).collect::<Vec<_>>()))
}

fn text<'a>(event: &'a Value, name: &str) -> &'a str {
    event[name].as_str().unwrap_or_default()
}

fn now() -> Result<f64> {
    Ok(SystemTime::UNIX_EPOCH.elapsed()?.as_secs_f64())
}
