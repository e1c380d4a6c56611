//! `cargo xtask bench collection`: compares the restore of one collection from the archive with Milvus's own import.
//!
//! Both end with the same loaded collection. Milvus's own import reads binlogs that already lie in its storage, and is
//! timed inside its client; the restore is timed as a process, from the search for the drop to the removal of its files.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Instant;

use anyhow::{Context, Result, bail};

use super::milvus::Milvus;
use super::report::median;
use super::sides::Side;
use super::verdict::{self, Limit, Verdict};
use crate::peers::Peers;
use crate::shell;

const USAGE: &str = "\
cargo xtask bench collection [options]
  --rounds N       alternating rounds (3)
  --rows N         rows of 128 floats and a number in the restored collection (500000)
  --other-rows N   rows of another collection in the same archive (1000000)
  --dir DIR        where Milvus's objects and the archive lie (<target>/bench/collection)
Milvus and upstream's etcd come from <target>/peers. EYRIE_BIN names another binary.";

/// Arguments: address, and `rename OLD NEW`, `load NAME`, `drop NAME` or `import FOLDER`, which prints seconds and rows.
const SESSION: &str = "\
import glob, sys, time
from pymilvus import Collection, CollectionSchema, DataType, FieldSchema, connections, utility
from pymilvus.grpc_gen import common_pb2, milvus_pb2
host, port = sys.argv[1].split(':')
what, name = sys.argv[2:4]
connections.connect('default', host=host, port=port, timeout=60)
index = {'index_type': 'FLAT', 'metric_type': 'L2', 'params': {}}
def load(collection):
    collection.load(_async=True)
    while utility.load_state(collection.name).name != 'Loaded':
        time.sleep(0.1)
if what == 'rename':
    utility.rename_collection(name, sys.argv[4])
elif what == 'drop':
    utility.drop_collection(name)
elif what == 'load':
    Collection(name).create_index('vector', index)
    load(Collection(name))
else:
    began = time.time()
    fields = [FieldSchema('id', DataType.INT64, is_primary=True), FieldSchema('vector', DataType.FLOAT_VECTOR, dim=128)]
    collection = Collection('imported', CollectionSchema(fields), shards_num=1)
    stub = connections._fetch_handler('default')._stub
    pairs = lambda values: [common_pb2.KeyValuePair(key=key, value=value) for key, value in values.items()]
    params = pairs({**index, 'params': '{}'})
    stub.CreateIndex(milvus_pb2.CreateIndexRequest(collection_name='imported', field_name='vector', extra_params=params))
    request = dict(collection_name='imported', partition_name='_default', options=pairs({'backup': 'true'}))
    folders = glob.glob(name + '/binlogs/insert_log/*/*/*/*/')
    for task in [stub.Import(milvus_pb2.ImportRequest(files=[folder, ''], **request)).tasks[0] for folder in folders]:
        while (state := utility.get_bulk_insert_state(task)).state_name != 'Completed':
            assert 'Failed' not in state.state_name, state
            time.sleep(0.1)
    load(collection)
    took = time.time() - began
    print(took, collection.query('id >= 0', output_fields=['count(*)'], consistency_level='Strong')[0]['count(*)'])
";

struct Options {
    rounds: usize,
    rows: u64,
    other_rows: u64,
    dir: PathBuf,
}

struct Bench<'o> {
    options: &'o Options,
    eyrie: PathBuf,
    milvus: Milvus,
}

/// `cargo xtask bench collection`.
///
/// # Errors
/// If a side can't be run, or has other rows. A missed target is not an error.
pub(crate) fn main(args: &[String]) -> Result<()> {
    let Some(options) = parse(args)? else {
        println!("{USAGE}");
        return Ok(());
    };
    let eyrie = super::eyrie_binary()?;
    let _ = fs::remove_dir_all(&options.dir);
    fs::create_dir_all(&options.dir)?;
    let etcd = Side::upstream(&Peers::find()?).start(&options.dir.join("etcd"))?;
    let bench = Bench { options: &options, eyrie, milvus: Milvus::start(&options.dir, etcd.address, &[])? };
    let backups = bench.prepare(&etcd.address.to_string())?;

    let mut imports = Vec::new();
    let mut restores = Vec::new();
    for round in 1..=options.rounds {
        for is_restore in if round % 2 == 0 { [true, false] } else { [false, true] } {
            shell::output("sync", &["-f", &options.dir.display().to_string()])?;
            match is_restore {
                true => restores.push(bench.restore()?),
                false => imports.push(bench.import(&backups.join("staged"))?),
            }
        }
        eprintln!(
            "round {round} of {}: import {:.2} s, restore {:.2} s",
            options.rounds,
            imports[round - 1],
            restores[round - 1]
        );
    }
    drop((bench, etcd));
    let _ = fs::remove_dir_all(&options.dir);

    let import = median(&imports);
    let restore = median(&restores);
    let rounds = super::describe_rounds(options.rounds);
    let rows = options.rows;
    let other_rows = options.other_rows;
    println!("{rounds} with {rows} rows. The archive also has {other_rows} rows of another collection.\n");
    println!("| | seconds |\n|---|---|");
    println!("| Milvus's own create, import and load | {import:.2} |");
    println!("| `backup restore --collection` | {restore:.2} |");
    let what = "time of `backup restore --collection`";
    verdict::print_table(&[Verdict::relative(what, "Milvus's own import", restore / import, Limit::AtMost(1.3))]);
    Ok(())
}

fn parse(args: &[String]) -> Result<Option<Options>> {
    let dir = shell::target_dir().join("bench/collection");
    let mut options = Options { rounds: 3, rows: 500_000, other_rows: 1_000_000, dir };
    let mut args = args.iter();
    while let Some(arg) = args.next() {
        let mut value = || args.next().with_context(|| format!("bench collection: {arg} needs a value\n\n{USAGE}"));
        match arg.as_str() {
            "--rounds" => options.rounds = value()?.parse().context("--rounds takes a number")?,
            "--rows" => options.rows = value()?.parse().context("--rows takes a number")?,
            "--other-rows" => options.other_rows = value()?.parse().context("--other-rows takes a number")?,
            "--dir" => options.dir = std::path::absolute(value()?)?,
            "--help" | "-h" => return Ok(None),
            other => bail!("bench collection: unknown argument {other}\n\n{USAGE}"),
        }
    }
    if options.rounds == 0 || options.rows == 0 {
        bail!("bench collection: at least 1 round and 1 row");
    }
    Ok(Some(options))
}

impl Bench<'_> {
    /// Fills and archives both collections, and drops one. Returns the folder of a backup of it, for Milvus's import.
    fn prepare(&self, etcd: &str) -> Result<PathBuf> {
        let Self { options, milvus, .. } = self;
        milvus.fill(0, options.other_rows)?;
        self.session(&["rename", "bench", "other"])?;
        milvus.fill(0, options.rows)?;
        self.session(&["load", "bench"])?;

        let dir = options.dir.display();
        let objects = milvus.objects.display();
        let port = milvus.port;
        let config = format!(
            "source: {{endpoints: ['{etcd}']}}\narchive: '{dir}/archive'\nstate: '{dir}/state'\n\
             milvus: {{bucket: '{objects}', address: '127.0.0.1:{port}'}}\n"
        );
        fs::write(options.dir.join("eyrie.yaml"), config)?;
        self.backup(&["take"])?;
        self.session(&["drop", "bench"])?;
        self.backup(&["take"])?;
        self.backup(&[
            "export",
            "--collection",
            "bench",
            "--at",
            "before-drop",
            "--to",
            "backups",
            "--name",
            "staged",
        ])?;
        Ok(options.dir.join("backups"))
    }

    /// Returns the duration in seconds.
    fn import(&self, backup: &Path) -> Result<f64> {
        let printed = self.session(&["import", &backup.display().to_string()])?;
        let (secs, rows) = printed.trim().split_once(' ').with_context(|| printed.clone())?;
        self.check_rows(rows.parse().ok())?;
        self.session(&["drop", "imported"])?;
        Ok(secs.parse()?)
    }

    /// Returns the duration in seconds.
    fn restore(&self) -> Result<f64> {
        let began = Instant::now();
        let printed = self.backup(&["restore", "--collection", "bench", "--at", "before-drop", "-w", "json"])?;
        let secs = began.elapsed().as_secs_f64();

        let done: serde_json::Value = serde_json::from_str(printed.lines().last().context("no output")?)?;
        self.check_rows(done["done"]["collections"][0]["rows"].as_u64())?;
        self.session(&["drop", "bench"])?;
        Ok(secs)
    }

    fn check_rows(&self, found: Option<u64>) -> Result<()> {
        if found != Some(self.options.rows) {
            bail!("the collection has {found:?} rows instead of {}", self.options.rows);
        }
        Ok(())
    }

    fn session(&self, args: &[&str]) -> Result<String> {
        self.milvus.python(SESSION, &args.iter().map(|arg| (*arg).to_owned()).collect::<Vec<_>>())
    }

    fn backup(&self, args: &[&str]) -> Result<String> {
        let mut command = Command::new(&self.eyrie);
        command.arg("backup").args(args).args(["--config", "eyrie.yaml"]).current_dir(&self.options.dir);
        let output = command.stdin(Stdio::null()).output().with_context(|| format!("start {command:?}"))?;
        let printed = String::from_utf8_lossy(&output.stdout).into_owned();
        if !output.status.success() {
            bail!("{command:?}: {}\n{printed}{}", output.status, String::from_utf8_lossy(&output.stderr).trim_end());
        }
        Ok(printed)
    }
}
