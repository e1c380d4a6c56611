//! One operator follows the first-backup page and then every runbook, on a host with a real Milvus, etcd and MinIO. Every example
//! runs as it is printed, and each page ends with a comparison of Milvus's rows.

use std::collections::BTreeSet;

use anyhow::{Context, Result, ensure};
use eyrie_tests::binaries::source_dir;
use eyrie_tests::examples::Examples;
use eyrie_tests::installed_agent;
use eyrie_tests::milvus::{Milvus, Storage};
use eyrie_tests::minio::{CREDENTIAL, Minio};
use eyrie_tests::runbook::{ENDPOINT, Machine, find_store_command};
use serde_json::{Value, json};

type Steps = fn(&mut Host, &mut Examples) -> Result<()>;

/// Each page begins where the one before it has ended.
const PAGES: [(&str, Steps); 8] = [
    ("first-backup.md", make_first_backup),
    ("runbooks/rows-deleted.md", undo_a_delete),
    ("runbooks/collection-dropped.md", restore_a_dropped_collection),
    ("runbooks/objects-lost.md", recover_objects),
    ("runbooks/etcd-lost.md", recover_etcd),
    ("runbooks/milvus-upgrade.md", roll_back_to_a_hold),
    ("runbooks/all-lost.md", recover_an_empty_machine),
    ("runbooks/queue-corrupt.md", replace_the_queue),
];
const PLACEHOLDERS: [(&str, &str); 3] =
    [("BACKUP-HOST", "127.0.0.1"), ("=KEY", "=minioadmin"), ("=SECRET", "=minioadmin")];
/// Milvus's own S3 server. The archive's has the port 9000.
const S3_PORT: u16 = 19900;
const BUCKET: &str = "a-bucket";
/// Milvus 2.3.5 loses deletes during a compaction (docs/support.md).
const NO_COMPACTION: &str = "DATACOORD_COMPACTION_ENABLEAUTOCOMPACTION=false";

struct Host {
    milvus: Option<Milvus>,
    milvus_s3: Minio,
    _archive_s3: Minio,
    machine: Machine,
    /// `birds` must have the rows with the numbers below this one.
    rows: u32,
}

#[test]
fn every_example_runs_as_printed_and_brings_all_rows_back() -> Result<()> {
    let mut host = Host::start()?;
    for (page, follow) in PAGES {
        let mut examples = Examples::read(page, &PLACEHOLDERS)?;
        follow(&mut host, &mut examples).with_context(|| format!("follow {page}"))?;
        examples.finish()?;
        host.compare_rows().with_context(|| format!("after {page}"))?;
    }

    host.call(&json!([["flush", "birds"]]))?;
    host.milvus = None;
    host.start_milvus()?;
    host.compare_rows()
}

#[test]
fn every_runbook_is_followed() -> Result<()> {
    let followed: BTreeSet<&str> = PAGES.iter().map(|(page, _)| *page).collect();
    for entry in std::fs::read_dir(source_dir().join("../docs/runbooks"))? {
        let page = format!("runbooks/{}", entry?.file_name().display());
        ensure!(followed.contains(page.as_str()), "no test runs the examples of {page}");
    }
    Ok(())
}

fn make_first_backup(host: &mut Host, page: &mut Examples) -> Result<()> {
    page.run(&host.machine, "eyrie init")?;
    page.run(&host.machine, "eyrie backup acknowledge")?;
    page.run(&host.machine, "eyrie status")?;

    host.call(&json!([["create", "birds", false]]))?;
    host.insert_rows()?;
    host.call(&json!([["drop", "birds"]]))?;
    page.repeat(&host.machine, "eyrie history")?;
    page.run(&host.machine, "eyrie restore").map(drop)
}

fn undo_a_delete(host: &mut Host, page: &mut Examples) -> Result<()> {
    host.insert_rows()?;
    host.call(&json!([["pause"], ["delete", "birds", 50, 150], ["pause"], ["upsert", "birds", 60, 70, 1]]))?;
    host.await_backup()?;

    let history = page.run(&host.machine, "eyrie history")?;
    let proposal = history.lines().find(|line| line.trim_start().starts_with("eyrie undo")).context("a proposal")?;
    let period = &proposal[proposal.find("--from").context("a period")?..];
    page.replace("--from 10:42:07 --to 10:42:09", period);
    page.run(&host.machine, "eyrie undo").map(drop)
}

fn restore_a_dropped_collection(host: &mut Host, page: &mut Examples) -> Result<()> {
    host.insert_rows()?;
    host.call(&json!([["drop", "birds"]]))?;
    host.await_backup()?;
    page.run(&host.machine, "eyrie restore").map(drop)
}

fn recover_objects(host: &mut Host, page: &mut Examples) -> Result<()> {
    host.insert_rows()?;
    host.call(&json!([["flush", "birds"]]))?;
    host.await_backup()?;
    for object in host.milvus_s3.etags(BUCKET)?.keys().filter(|name| name.contains("/insert_log/")) {
        host.milvus_s3.request("DELETE", &format!("{BUCKET}/{object}"), &[])?;
    }

    page.run(&host.machine, "eyrie recover")?;
    host.milvus = None;
    host.start_milvus()?;
    page.repeat(&host.machine, "eyrie status").map(drop)
}

fn recover_etcd(host: &mut Host, page: &mut Examples) -> Result<()> {
    host.insert_rows()?;
    host.milvus = None;
    installed_agent::end(&host.machine.path(""))?;
    host.machine.stop()?;
    host.machine.run("find /var/lib/etcd -type f -exec truncate -s 100 {} +")?;

    page.run(&host.machine, "mv /var/lib/etcd")?;
    let report = page.run(&host.machine, "eyrie recover")?;
    host.start_everything(&report)?;
    page.repeat(&host.machine, "eyrie status").map(drop)
}

/// A write after the hold stands for the upgrade, since the tests have only one release of Milvus.
fn roll_back_to_a_hold(host: &mut Host, page: &mut Examples) -> Result<()> {
    host.insert_rows()?;
    page.run(&host.machine, "eyrie backup hold")?;
    host.call(&json!([["pause"], ["upsert", "birds", 0, 10, 666]]))?;
    host.await_backup()?;
    page.run(&host.machine, "eyrie backup drill")?;

    host.milvus = None;
    host.machine.stop()?;
    let report = page.run(&host.machine, "eyrie recover")?;
    host.start_everything(&report)?;
    page.run(&host.machine, "eyrie backup release").map(drop)
}

fn recover_an_empty_machine(host: &mut Host, page: &mut Examples) -> Result<()> {
    host.insert_rows()?;
    host.milvus = None;
    host.machine.stop()?;
    host.milvus_s3.delete_bucket(BUCKET)?;
    host.machine.run("rm -rf etcd* configs objects rocksmq* eyrie-backup state")?;

    // The page has these variables in place of the questions at a terminal.
    for name in ["EYRIE_MILVUS_ACCESS_KEY", "EYRIE_MILVUS_SECRET_KEY"] {
        host.machine.environment.push((name.to_owned(), CREDENTIAL.to_owned()));
    }
    let report = page.run(&host.machine, "eyrie recover")?;
    ensure!(report.contains("may ignore user.yaml") == report.contains("Start Milvus 2.3"), "{report}");
    host.start_everything(&report)?;
    page.repeat(&host.machine, "eyrie status").map(drop)
}

fn replace_the_queue(host: &mut Host, page: &mut Examples) -> Result<()> {
    host.insert_rows()?;
    host.milvus = None;
    host.machine.run("for file in rocksmq/MANIFEST-*; do echo 'not a manifest of RocksDB' > $file; done")?;
    host.machine.wait_for_expired_sessions()?;

    let report = page.run(&host.machine, "eyrie recover")?;
    host.machine.store.take().context("the old etcd")?.stop()?;
    host.machine.start_store(find_store_command(&report)?)?;
    host.start_milvus()?;
    // The agent has kept running.
    host.machine.poll("Milvus is protected", || host.machine.run("eyrie status").map(|_| true))
}

impl Host {
    /// A host with etcd and an empty Milvus, and without a backup.
    fn start() -> Result<Host> {
        let mut machine = Machine::new("unused", "unused")?;
        machine.run("rm eyrie.yaml; mkdir archive-server")?;
        machine.environment.push(("EYRIE_CONFIG".to_owned(), String::new()));
        machine.start_store("etcd --data-dir /var/lib/etcd")?;
        let archive_s3 = Minio::start(&machine.path("archive-server"), &machine.place)?;
        let milvus_s3 = Minio::start_on(&machine.path("milvus"), &machine.place, S3_PORT)?;

        let mut host = Host { milvus: None, milvus_s3, _archive_s3: archive_s3, machine, rows: 0 };
        host.start_milvus()?;
        Ok(host)
    }

    /// Starts etcd and the agent with the commands of a report, and then Milvus.
    fn start_everything(&mut self, report: &str) -> Result<()> {
        self.machine.start_store(find_store_command(report)?)?;
        let agent = report.lines().find_map(|line| line.get(line.find("eyrie agent --config")?..));
        self.machine.backup = Some(self.machine.start("agent.log", agent.context("a command for the agent")?)?);
        self.start_milvus()
    }

    fn start_milvus(&mut self) -> Result<()> {
        let folder = self.machine.path("");
        let storage = Storage::At(S3_PORT, BUCKET);
        self.milvus = Some(Milvus::start_tuned(&folder, &self.machine.place, ENDPOINT, storage, &[NO_COMPACTION])?);
        Ok(())
    }

    /// Adds rows that only the message queue and the archive have.
    fn insert_rows(&mut self) -> Result<()> {
        self.call(&json!([["insert", "birds", self.rows, self.rows + 100, 1]]))?;
        self.rows += 100;
        self.await_backup()
    }

    /// Beside a running agent, `take` waits until the archive has the present.
    fn await_backup(&self) -> Result<()> {
        self.machine.poll("the archive has the present", || self.machine.run("eyrie backup take").map(|_| true))
    }

    fn compare_rows(&self) -> Result<()> {
        let mut rows = Value::Null;
        self.machine.poll("the collection is loaded", || {
            rows = self.call(&json!([["read", "birds"]]))?;
            Ok(true)
        })?;
        ensure!(rows["ranges"] == json!([[0, self.rows, 1]]), "Milvus has the rows {}", rows["ranges"]);
        ensure!(rows["count"] == self.rows, "Milvus counts {} rows instead of {}", rows["count"], self.rows);
        Ok(())
    }

    fn call(&self, steps: &Value) -> Result<Value> {
        self.milvus.as_ref().context("Milvus is stopped")?.run_steps(steps)
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        installed_agent::kill(&self.machine.path(""));
    }
}
