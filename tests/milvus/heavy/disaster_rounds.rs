//! A real Milvus on MinIO, with Eyrie as its store and a continuous backup, goes through several disasters. After each,
//! a runbook is followed from its text, all rows are compared, and Milvus and the backup continue.
//!
//! These tests take minutes: `./scripts/test disaster_rounds --run-ignored only`.

mod second_site;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::{Instant, SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result, ensure};
use eyrie_tests::binaries::source_dir;
use eyrie_tests::milvus::{Milvus, Storage, has_woodpecker};
use eyrie_tests::minio::{self, Minio};
use eyrie_tests::peers;
use eyrie_tests::runbook::{DATA_DIR, ENDPOINT, Machine, Queue, Runbook};
use serde_json::{Value, json};

const BUCKET: &str = "milvus";
const LIVE_PORT: u16 = 19530;
/// The port of the temporary Milvus in `time-travel.md`.
const TEMPORARY_PORT: u16 = 19630;
/// Milvus writes the rows of a growing segment to its bucket after 2 s instead of 10 minutes.
const FAST_SYNC: &str = "DATANODE_SEGMENT_SYNCPERIOD=2";

/// The primary keys of each collection. A row's content follows from its key.
type Rows = BTreeMap<&'static str, BTreeSet<u64>>;

#[test]
#[ignore = "takes minutes, and needs MinIO"]
fn rows_survive_six_disasters_in_a_row() -> Result<()> {
    type Round = fn(&mut Deployment) -> Result<()>;
    let rounds: [(&str, Round); 6] = [
        ("broken data directory, intact queue", break_the_data_directory),
        ("store restarts empty", restart_the_store_empty),
        ("bucket deleted", delete_the_bucket),
        ("back to an earlier time", go_back_in_time),
        ("everything lost after Milvus reused a name", reuse_a_name_and_lose_everything),
        ("collection dropped", drop_a_collection),
    ];

    let mut deployment = Deployment::start()?;
    deployment.create("birds", 2)?;
    deployment.create("fish", 1)?;
    // Milvus builds an index only for a segment of at least 1,024 rows.
    deployment.write(&[Write::Insert("birds", 0..2400), Write::Insert("fish", 0..100), Write::Flush("fish")])?;

    for (name, round) in rounds {
        let began = Instant::now();
        deployment.write_and_flush().with_context(|| format!("before: {name}"))?;
        round(&mut deployment).context(name)?;
        deployment.compare().context(name)?;
        let rows: usize = deployment.rows.values().map(BTreeSet::len).sum();
        println!("{name}: {rows} rows are equal; the round took {} s", began.elapsed().as_secs());
    }

    deployment.stop_milvus_and_wait_for_backup()?;
    deployment.machine.run("eyrie backup verify --config eyrie.yaml --read-data").map(drop)
}

fn break_the_data_directory(deployment: &mut Deployment) -> Result<()> {
    deployment.write_without_flush()?;
    deployment.machine.wait_for_backup()?;
    deployment.machine.store = None;
    deployment.machine.run(&format!("find {DATA_DIR} -type f -exec truncate -s 100 {{}} +"))?;

    deployment.milvus = None;
    deployment.machine.follow_etcd_lost(Queue::Keep)?;
    deployment.start_milvus(&[])
}

/// Milvus and the backup still run when the empty store appears. This also shows that the rows which the previous round
/// replayed from the queue are durable.
fn restart_the_store_empty(deployment: &mut Deployment) -> Result<()> {
    let flushed = deployment.rows.clone();
    deployment.write_without_flush()?;
    deployment.machine.wait_for_backup()?;

    let timelines = deployment.machine.timelines()?.len();
    deployment.machine.store = None;
    deployment.machine.run(&format!("rm -r {DATA_DIR}"))?;
    deployment.machine.start_store(&format!("eyrie serve --data-dir {DATA_DIR}"))?;
    deployment.machine.wait_for_timeline(timelines + 1)?;

    deployment.milvus = None;
    deployment.machine.follow_etcd_lost(Queue::Empty)?;
    deployment.rows = flushed;
    deployment.start_milvus(&[])
}

fn delete_the_bucket(deployment: &mut Deployment) -> Result<()> {
    deployment.write_without_flush()?;
    deployment.stop_milvus_and_wait_for_backup()?;
    deployment.minio.delete_bucket(BUCKET)?;

    deployment.machine.restore_objects()?;
    deployment.start_milvus(&[FAST_SYNC])
}

/// At the restored time, `moths` has a growing segment with rows in the bucket. Milvus flushes it afterwards.
fn go_back_in_time(deployment: &mut Deployment) -> Result<()> {
    let moths = deployment.create("moths", 1)?;
    deployment.write(&[Write::Insert("moths", 0..300)])?;
    let logs = format!("etcdctl get by-dev/meta/datacoord-meta/binlog/{moths}/ --prefix --keys-only");
    deployment.machine.poll("the rows are in the bucket", || Ok(!deployment.machine.run(&logs)?.is_empty()))?;
    deployment.machine.wait_for_backup()?;
    let time = deployment.machine.run("date -u +%FT%T.%3NZ")?;
    let earlier = deployment.rows.clone();

    deployment.write(&[Write::Insert("moths", 300..600), Write::Flush("moths"), Write::Drop("fish")])?;
    deployment.write_and_flush()?;
    deployment.stop_milvus_and_wait_for_backup()?;

    deployment.machine.follow_all_lost(&format!("--at {}", time.trim()))?;
    deployment.rows = earlier;
    deployment.start_milvus(&[])
}

/// Milvus flushes the segment of `moths` for the second time, with other rows. Its merged statistics get their old name.
fn reuse_a_name_and_lose_everything(deployment: &mut Deployment) -> Result<()> {
    let before = deployment.minio.etags(BUCKET)?;
    deployment.write(&[Write::Insert("moths", 50_000..50_200), Write::Flush("moths")])?;
    let flushed = deployment.rows.clone();
    deployment.write_without_flush()?;
    deployment.stop_milvus_and_wait_for_backup()?;

    let mut rewritten = deployment.minio.etags(BUCKET)?;
    rewritten.retain(|name, etag| before.get(name).is_some_and(|old| old != etag));
    // Since 2.6, Milvus flushes the restored segment at its start, and the new rows get another one.
    ensure!(!rewritten.is_empty() || has_woodpecker(), "Milvus wrote no old name again, so this round tests nothing");

    deployment.machine.backup = None;
    deployment.machine.store = None;
    deployment.minio.delete_bucket(BUCKET)?;
    deployment.machine.run(&format!("rm -r {DATA_DIR} /var/lib/eyrie /var/lib/milvus/rocksmq*"))?;
    deployment.machine.follow_all_lost("")?;

    let restored = deployment.minio.etags(BUCKET)?;
    for (name, etag) in &rewritten {
        ensure!(restored.get(name) == Some(etag), "{name} was not restored with the content that Milvus wrote last");
    }
    deployment.rows = flushed;
    deployment.start_milvus(&[])
}

fn drop_a_collection(deployment: &mut Deployment) -> Result<()> {
    let before = deployment.rows.clone();
    deployment.write(&[Write::Drop("birds"), Write::Insert("fish", 100..150), Write::Flush("fish")])?;
    let machine = &deployment.machine;
    machine.wait_for_backup()?;

    let page = Runbook::read("collection-dropped.md")?;
    let past = Runbook::read_page("time-travel.md")?;
    let history = machine.run(&page.inline("eyrie history")?)?;
    let revision = history.rsplit_once("--at ").and_then(|(_, rest)| rest.split_whitespace().next());
    let revision = revision.with_context(|| history.clone())?;
    let open = past.block("## Start a Milvus on the past")?.replace("10:42:06", revision);
    let opened = machine.start("open.log", &open)?;
    let is_open = || Ok(machine.path("past/milvus.env").exists() && machine.path("past/backup.yaml").exists());
    machine.poll("the revision is open", is_open).with_context(|| opened.output())?;

    machine.install("milvus", &Milvus::command_line(&machine.path("temporary"))?)?;
    let temporary = machine.start("temporary.log", &past.block("In a second terminal")?)?;
    deployment.run_script(TEMPORARY_PORT, "compare", &json!(before)).with_context(|| temporary.output())?;

    let live = format!(
        "milvus: {{address: 127.0.0.1}}\nminio: {{address: 127.0.0.1, port: {}, bucketName: {BUCKET}, rootPath: files}}\n",
        minio::PORT
    );
    std::fs::write(machine.path("live.yaml"), live)?;
    machine.run(&page.inline("eyrie milvus-backup move")?)?;
    drop(temporary);
    opened.stop()?;

    deployment.rows.insert("birds", before["birds"].clone());
    Ok(())
}

#[test]
#[ignore = "takes minutes, and needs MinIO"]
fn rpo_of_rows_covers_unflushed_writes_and_ignores_idle_collections() -> Result<()> {
    let mut deployment = Deployment::start()?;
    for name in ["idle", "inserted", "deleted"] {
        deployment.create(name, 1)?;
        deployment.write(&[Write::Insert(name, 0..100), Write::Flush(name)])?;
    }
    deployment.machine.wait_for_backup()?;
    assert_eq!(deployment.unflushed()?.0, BTreeMap::new());

    deployment.write(&[Write::Delete("deleted", 0..10), Write::Insert("inserted", 100..110)])?;
    let written_ms = now_ms()?;
    deployment.machine.wait_for_backup()?;

    // Two update intervals of the checkpoints pass. The delete must be noticed within 80 s.
    while now_ms()? < written_ms + 130_000 {
        let age_ms = now_ms()? - written_ms;
        let (unflushed, rows_until_ms) = deployment.unflushed()?;
        println!("{} s after the writes: {unflushed:?}", age_ms / 1000);
        assert!(rows_until_ms <= written_ms, "rows are called safe until {rows_until_ms}, after {written_ms}");
        assert!(unflushed.contains_key("inserted") && !unflushed.contains_key("idle"), "{unflushed:?}");
        assert!(unflushed.contains_key("deleted") || age_ms < 90_000, "{unflushed:?}");
        std::thread::sleep(std::time::Duration::from_secs(4));
    }

    deployment.write(&[Write::Flush("deleted"), Write::Flush("inserted")])?;
    deployment.machine.poll("no collection is unflushed", || Ok(deployment.unflushed()?.0.is_empty()))
}

/// A write to a collection.
enum Write {
    Insert(&'static str, Range<u64>),
    Delete(&'static str, Range<u64>),
    Flush(&'static str),
    Drop(&'static str),
}

/// Milvus with everything that it needs, and the rows that it must have.
struct Deployment {
    milvus: Option<Milvus>,
    minio: Minio,
    machine: Machine,
    rows: Rows,
    /// Counts the batches of writes, so that each has its own keys.
    batches: u64,
}

impl Deployment {
    fn start() -> Result<Deployment> {
        let mut deployment = Self::start_without_backup()?;
        deployment.machine.start_backup()?;
        Ok(deployment)
    }

    fn start_without_backup() -> Result<Deployment> {
        let mut machine = Machine::new(&format!("s3://{BUCKET}"), "s3://backups/milvus")?;
        let minio = Minio::start(&machine.path(""), &machine.place)?;
        minio.create_bucket("backups")?;
        machine.environment = minio.environment();
        machine.start_store(&format!("eyrie serve --data-dir {DATA_DIR}"))?;

        let mut deployment = Deployment { milvus: None, minio, machine, rows: Rows::new(), batches: 0 };
        deployment.start_milvus(&[])?;
        Ok(deployment)
    }

    fn start_milvus(&mut self, variables: &[&str]) -> Result<()> {
        let dir = self.machine.path("milvus");
        let bucket = Storage::At(minio::PORT, BUCKET);
        self.milvus = Some(Milvus::start_tuned(&dir, &self.machine.place, ENDPOINT, bucket, variables)?);
        Ok(())
    }

    /// Afterwards the archive has every object: no compaction can write one just before the disaster.
    fn stop_milvus_and_wait_for_backup(&mut self) -> Result<()> {
        self.milvus = None;
        self.machine.wait_for_backup()
    }

    /// Creates and loads a collection, and returns its ID.
    fn create(&mut self, name: &'static str, shards: u32) -> Result<i64> {
        self.rows.insert(name, BTreeSet::new());
        let output = self.run_script(LIVE_PORT, "write", &json!([["create", name, shards]]))?;
        let ids: Value = serde_json::from_str(output.lines().next().unwrap_or_default()).context(output)?;
        ids[name].as_i64().context("the collection's ID")
    }

    fn write_and_flush(&mut self) -> Result<()> {
        let [insert, delete] = self.next_batch();
        self.write(&[insert, delete, Write::Flush("birds")])
    }

    fn write_without_flush(&mut self) -> Result<()> {
        let batch = self.next_batch();
        self.write(&batch)
    }

    /// Inserts 100 new rows into `birds`, and deletes 10 of its first ones.
    fn next_batch(&mut self) -> [Write; 2] {
        self.batches += 1;
        let new = 10_000 + self.batches * 100;
        let old = self.batches * 10;
        [Write::Insert("birds", new..new + 100), Write::Delete("birds", old..old + 10)]
    }

    /// Applies writes to Milvus and to the expected rows.
    fn write(&mut self, writes: &[Write]) -> Result<()> {
        let mut steps = Vec::new();
        for write in writes {
            steps.push(match write {
                Write::Insert(name, keys) => {
                    self.rows.entry(name).or_default().extend(keys.clone());
                    json!(["insert", name, keys.start, keys.end])
                }
                Write::Delete(name, keys) => {
                    self.rows.entry(name).or_default().retain(|key| !keys.contains(key));
                    json!(["delete", name, keys.start, keys.end])
                }
                Write::Flush(name) => json!(["flush", name]),
                Write::Drop(name) => {
                    self.rows.remove(name);
                    json!(["drop", name])
                }
            });
        }
        self.run_script(LIVE_PORT, "write", &json!(steps)).map(drop)
    }

    fn compare(&self) -> Result<()> {
        self.run_script(LIVE_PORT, "compare", &json!(self.rows)).map(drop)
    }

    /// What `backup check` reports: the unflushed period of each collection, and the time until which all rows are safe.
    fn unflushed(&self) -> Result<(BTreeMap<String, u64>, u64)> {
        let check = self.machine.run_json("eyrie backup check --config eyrie.yaml -w json")?;
        let period =
            |entry: &Value| Some((entry["collection"]["name"].as_str()?.to_owned(), entry["behind_ms"].as_u64()?));
        let periods = check["unflushed"].as_array().and_then(|entries| entries.iter().map(period).collect());
        periods.zip(check["rows_until_ms"].as_u64()).with_context(|| format!("unexpected output: {check}"))
    }

    fn run_script(&self, port: u16, command: &str, argument: &Value) -> Result<String> {
        std::fs::write(self.machine.path("argument.json"), argument.to_string())?;
        let python = peers::milvus_python()?;
        let script = source_dir().join("python/milvus_rows.py");
        let line = format!(
            "'{}' -B -W ignore '{}' 127.0.0.1:{port} {command} \"$(cat argument.json)\"",
            python.display(),
            script.display()
        );
        self.machine.run(&line).with_context(|| self.milvus.as_ref().map(Milvus::log_tail).unwrap_or_default())
    }
}

fn now_ms() -> Result<u64> {
    Ok(u64::try_from(SystemTime::now().duration_since(UNIX_EPOCH)?.as_millis())?)
}
