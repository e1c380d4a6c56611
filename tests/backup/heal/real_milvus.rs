//! A real Milvus loses files of every kind; and one that is busy loses none.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use eyrie_test_support::{assert_says, phrase, says};
use eyrie_tests::backup::value;
use eyrie_tests::binaries::source_dir;
use eyrie_tests::milvus::{Milvus, Storage, has_woodpecker};
use eyrie_tests::peers;
use eyrie_tests::runbook::{DATA_DIR, ENDPOINT, Machine};
use serde_json::{Value, json};

/// Each collection, with the kind of file that it loses, as in `doctor`'s JSON.
const KINDS: [(&str, &str); 4] =
    [("inserts", "insert_log"), ("deletes", "delta_log"), ("statistics", "stats_log"), ("indexes", "index_file")];
/// Rows of a segment, and those of them that are not deleted.
const SEGMENT_ROWS: u64 = 1100;
const LIVE_ROWS: u64 = SEGMENT_ROWS - 3;
const HEAL: &str = "eyrie backup heal --config eyrie.yaml";

struct Deployment {
    milvus: Option<Milvus>,
    machine: Machine,
    settings: &'static [&'static str],
}

#[test]
fn heavy_every_kind_of_file_is_named_and_healed_and_without_a_copy_the_other_segments_load() -> Result<()> {
    let mut deployment = Deployment::start(&["DATACOORD_ENABLECOMPACTION=false"])?;
    let ids = deployment.script("prepare")?;
    deployment.machine.start_backup()?;
    let lost = deployment.choose_files(&ids)?;

    lost.iter().try_for_each(std::fs::remove_file)?;
    deployment.expect_findings()?;
    let loaded = deployment.script("try")?;
    ensure!(loaded == json!([]), "these load without their files: {loaded}");
    assert_says!(deployment.machine.run(HEAL)?, "files_copied", 4);
    let all = 2 * LIVE_ROWS;
    let rows = deployment.script("rows")?;
    ensure!(rows == json!({"inserts": all, "deletes": all, "statistics": all, "indexes": all}), "{rows}");

    // the same files, and statistics that merged ones replace, are lost before a new archive has them
    deployment.machine.backup.take().context("the backup")?.stop()?;
    deployment.machine.run("rm -r /var/lib/archive /var/lib/eyrie")?;
    let superseded =
        deployment.files(&format!("stats_log/{}", ids["indexes"]))?.into_iter().find(|path| !path.ends_with("1"));
    lost.iter().chain([&superseded.context("statistics of one flush")?]).try_for_each(std::fs::remove_file)?;
    deployment.machine.backup = Some(deployment.machine.start("backup.log", "eyrie backup tail --config eyrie.yaml")?);
    deployment.machine.wait_for_timeline(1)?;
    deployment.accept_losses()?;

    deployment.start_milvus()?;
    let rows = deployment.script("rows")?;
    let without_deletes = if has_segments_of_deletes() { SEGMENT_ROWS + LIVE_ROWS } else { LIVE_ROWS };
    ensure!(
        rows == json!({"inserts": LIVE_ROWS, "deletes": without_deletes, "statistics": LIVE_ROWS, "indexes": all}),
        "{rows}"
    );
    ensure!(deployment.doctor("--config eyrie.yaml")?["bucket"]["verdict"] == "intact");
    deployment.machine.wait_for_backup()?;
    deployment.machine.run("eyrie backup drill --config eyrie.yaml").map(drop)
}

#[test]
fn writes_compactions_and_fast_garbage_collection_raise_no_finding() -> Result<()> {
    let duration = Duration::from_secs(if std::env::var_os("EYRIE_LONG").is_some() { 20 * 60 } else { 15 });
    let settings = &["DATACOORD_GC_INTERVAL=1", "DATACOORD_GC_DROPTOLERANCE=1", "DATACOORD_GC_MISSINGTOLERANCE=120"];
    let mut deployment = Deployment::start(settings)?;
    deployment.machine.run("echo \"agent: {bucket: '*/5 * * * * *'}\" >> eyrie.yaml")?;
    deployment.machine.backup = Some(deployment.machine.start("backup.log", "eyrie agent --config eyrie.yaml")?);
    let python = peers::milvus_python()?;
    let script = source_dir().join("python/milvus_heal.py");
    let churn = format!("'{}' -B -W ignore '{}' 127.0.0.1:19530 churn", python.display(), script.display());
    let mut churn = deployment.machine.start("churn.log", &churn)?;

    let began = Instant::now();
    let mut checks = 0;
    let mut seen = BTreeSet::new();
    let mut collected = 0;
    while began.elapsed() < duration || collected == 0 {
        ensure!(churn.is_running() && began.elapsed() < duration + Duration::from_secs(180), "{}", churn.output());
        let report = deployment.doctor("--bucket /var/lib/milvus/objects")?;
        ensure!(report["bucket"]["verdict"] == "intact", "after {:?}: {report:#}", began.elapsed());
        checks += 1;

        let present = deployment.files("")?;
        seen.extend(present.iter().cloned());
        collected = seen.len() - present.len();
        std::thread::sleep(Duration::from_millis(700));
    }

    let page = deployment.machine.place.get("http://127.0.0.1:9180/metrics").context("the agent's metrics")?;
    let runs = |result| value(&page, &format!("eyrie_backup_job_runs_total{{task=\"bucket\",result=\"{result}\"}}"));
    ensure!(runs("ok") > Some(0.0) && runs("damaged") == Some(0.0) && runs("failed") == Some(0.0), "{page}");
    println!("{checks} checks by doctor, {:?} by the agent; {collected} of {} files collected", runs("ok"), seen.len());
    Ok(())
}

impl Deployment {
    fn start(settings: &'static [&'static str]) -> Result<Self> {
        let mut machine = Machine::new("/var/lib/milvus/objects", "/var/lib/archive")?;
        machine.start_store(&format!("eyrie serve --data-dir {DATA_DIR}"))?;
        let mut deployment = Self { milvus: None, machine, settings };
        deployment.start_milvus()?;
        Ok(deployment)
    }

    fn start_milvus(&mut self) -> Result<()> {
        let dir = self.machine.path("milvus");
        self.milvus = Some(Milvus::start_tuned(&dir, &self.machine.place, ENDPOINT, Storage::Folder, self.settings)?);
        Ok(())
    }

    fn script(&self, verb: &str) -> Result<Value> {
        let words = [&[verb][..], &KINDS.map(|(name, _)| name)].concat();
        let milvus = self.milvus.as_ref().context("Milvus is stopped")?;
        Ok(serde_json::from_str(&milvus.python("milvus_heal.py", &words)?)?)
    }

    fn doctor(&self, flags: &str) -> Result<Value> {
        self.machine.run_json(&format!("eyrie doctor {flags} -w json"))
    }

    /// The files below a folder of the bucket, sorted.
    fn files(&self, folder: &str) -> Result<Vec<PathBuf>> {
        // files vanish meanwhile
        let found = self.machine.run(&format!("find /var/lib/milvus/objects/{folder} -type f 2>/dev/null | sort"))?;
        Ok(found.lines().map(PathBuf::from).collect())
    }

    /// One file of each kind, without which its collection does not load. Milvus 2.5 replaces each flushed segment by a
    /// sorted one even without compactions, so the newest segments are the live ones.
    fn choose_files(&self, ids: &Value) -> Result<Vec<PathBuf>> {
        let is_sorted = has_segments_of_deletes() && !has_woodpecker();
        let of_indexes = self.files(&format!("insert_log/{}", ids["indexes"]))?;
        let segment = of_indexes.last().and_then(|file| file.ancestors().nth(2)?.file_name()).context("a segment")?;
        let choose = |folder: String, is_wanted: &dyn Fn(&Path) -> bool| {
            self.files(&folder)?.into_iter().rfind(|path| is_wanted(path)).context(folder)
        };
        Ok(vec![
            // the primary key; since 2.6, it is in the first group of columns
            choose(format!("insert_log/{}", ids["inserts"]), &|path| {
                path.parent().is_some_and(|folder| folder.ends_with(if has_woodpecker() { "0" } else { "100" }))
            })?,
            // Milvus may replay the newest deletes from its queue.
            self.files(&format!("delta_log/{}", ids["deletes"]))?.into_iter().next().context("a delta log")?,
            choose(format!("stats_log/{}", ids["statistics"]), &|path| is_sorted || path.ends_with("1"))?,
            choose("index_files".into(), &|path| path.iter().any(|part| part == segment))?,
        ])
    }

    fn expect_findings(&self) -> Result<()> {
        let report = self.doctor("--config eyrie.yaml")?;
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let damaged = report["bucket"]["damaged"].as_array().with_context(|| report.to_string())?.iter();
        let named: BTreeMap<_, _> =
            damaged.map(|one| (text(&one["name"]), text(&one["segments"][0]["files"][0]["class"]))).collect();
        ensure!(named == KINDS.map(|(name, class)| (format!("default.{name}"), class.to_owned())).into(), "{report:#}");

        assert_says!(report["findings"], "cannot_load");
        assert_says!(report["findings"], "archive_has_it");
        let findings =
            report["findings"].as_array().into_iter().flatten().filter(|one| one["kind"] == "bucket-damaged");
        let is_told = |finding: &&Value| {
            says!(text(&finding["what"]), "cannot_load") && text(&finding["what"]).ends_with(&phrase!("archive_has_it"))
        };
        ensure!(findings.filter(is_told).count() == KINDS.len(), "{report:#}");
        Ok(())
    }

    /// Runs the command that `heal` offers: first while Milvus runs, then after its end.
    fn accept_losses(&mut self) -> Result<()> {
        let (is_healed, offer) = self.machine.try_run(HEAL)?;
        let with_rows = if has_segments_of_deletes() { 2 } else { 3 };
        ensure!(!is_healed && offer.matches(&phrase!("rows_given_up", SEGMENT_ROWS)).count() == with_rows, "{offer}");
        assert_says!(offer, "before_the_command");
        let command =
            offer.lines().find_map(|line| line.split_once(&phrase!("before_the_command"))).context("an offer")?.1;
        let (is_healed, refusal) = self.machine.try_run(command)?;
        ensure!(!is_healed, "{refusal}");
        assert_says!(refusal, "milvus_is_running");

        self.milvus = None;
        let sessions = "etcdctl get --prefix --keys-only by-dev/meta/session/";
        let has_no_lease = |key: &str| ["by-dev/meta/session/id", "by-dev/meta/session/version"].contains(&key);
        self.machine
            .poll("the sessions expire", || Ok(self.machine.run(sessions)?.split_whitespace().all(has_no_lease)))?;
        println!("{}", self.machine.run_expecting(command, "Next: start Milvus")?);
        Ok(())
    }
}

/// Releases after 2.3 keep deletes in segments of their own. The rows reappear if one of these is given up.
fn has_segments_of_deletes() -> bool {
    peers::milvus_home().is_some()
}
