//! The drill compares the archive with a real Milvus that is being written to.

use anyhow::{Context, Result, ensure};
use eyrie_test_support::assert_says;
use eyrie_tests::binaries::source_dir;
use eyrie_tests::milvus::{Milvus, queue_setting};
use eyrie_tests::peers;
use eyrie_tests::runbook::{DATA_DIR, ENDPOINT, Machine};
use serde_json::Value;

const ADDRESS: &str = "127.0.0.1:19530";
const SCRIPT: &str = "milvus_compared.py";
const DRILL: &str = "eyrie backup drill --config eyrie.yaml --identity identity";
const CHECK: &str = "eyrie backup check --config eyrie.yaml";
const START_JOB: &str =
    r#"curl -sf -X POST -H "Authorization: Bearer $(cat eyrie/console-token)" 127.0.0.1:9280/api/v1/jobs/drill/run"#;

#[test]
fn drill_accepts_concurrent_writes_of_a_real_milvus_and_finds_rows_that_the_archive_lacks() -> Result<()> {
    let mut machine = Machine::new("/var/lib/milvus/objects", "/var/lib/archive")?;
    let dir = machine.path("milvus");
    machine.encrypt("identity")?;
    machine.run("echo 'agent: {drill-identity: !file identity }' >> eyrie.yaml")?;
    machine.add_milvus_settings(&format!("address: '{ADDRESS}', queue: {{{}}}", queue_setting(&dir)))?;
    machine.start_store(&format!("eyrie serve --data-dir {DATA_DIR}"))?;
    let milvus = Milvus::start(&dir, &machine.place, ENDPOINT)?;
    milvus.python(SCRIPT, &["prepare"])?;
    machine.backup = Some(machine.start("backup.log", "eyrie agent --config eyrie.yaml")?);
    machine.poll("the backup is current", || Ok(machine.try_run(CHECK)?.0))?;

    let script = source_dir().join("python").join(SCRIPT);
    let write = format!("'{}' -B -W ignore '{}' {ADDRESS} write", peers::milvus_python()?.display(), script.display());
    let mut writer = machine.start("writer.log", &write)?;
    machine.poll("the first writes", || Ok(writer.output().matches("written").count() > 20))?;
    let report = drill(&machine)?;
    ensure!(writer.is_running(), "{}", writer.output());
    drop(writer);

    ensure!(report["ok"] == true && report["comparison"]["not_loaded"] == 1, "{report}");
    ensure!(find(&report, "busy")?["result"] == "equal", "{report}");
    ensure!(find(&report, "partly")?["equal_rows"] == 30, "{report}");
    ensure!(find(&report, "twice")?["result"] == "equal", "{report}");
    let quiet = find(&report, "quiet")?;
    ensure!(quiet["archived_rows_min"] == 330 && quiet["archived_rows_max"] == 330, "{quiet}");
    ensure!(quiet["equal_rows"].as_u64() >= Some(100) && quiet["fields_not_compared"][0].is_null(), "{quiet}");

    // Milvus goes on serving segments whose keys are gone, but no restore would have them.
    let segments = format!("by-dev/meta/datacoord-meta/s/{}/", quiet["id"]);
    machine.run(&format!("etcdctl --endpoints {ENDPOINT} del --prefix {segments}"))?;
    machine.wait_for_backup()?;
    machine.run(START_JOB)?;
    machine.poll("the agent's drill raises its alarm", || {
        Ok(machine.place.get("http://127.0.0.1:9180/status").unwrap_or_default().contains("drill_failed"))
    })?;
    let (is_ok, stdout) = machine.try_run(CHECK)?;
    ensure!(!is_ok, "{stdout}");
    assert_says!(stdout, "rows_in_milvus", 330);
    assert_says!(stdout, "flush_is_advised");

    // A drill that cannot compare does not end the alarm.
    drop(milvus);
    let (is_ok, stdout) = machine.try_run(DRILL)?;
    ensure!(!is_ok, "{stdout}");
    assert_says!(stdout, "earlier_drill");
    assert_says!(stdout, "milvus_unreachable");
    Ok(())
}

fn drill(machine: &Machine) -> Result<Value> {
    let (_, output) = machine.try_run(&format!("{DRILL} -w json"))?;
    let line = output.lines().find(|line| line.contains("\"drilled\"")).with_context(|| output.clone())?;
    Ok(serde_json::from_str::<Value>(line)?["report"].take())
}

fn find<'r>(report: &'r Value, name: &str) -> Result<&'r Value> {
    let mut collections = report["comparison"]["collections"].as_array().into_iter().flatten();
    collections.find(|one| one["collection"] == format!("default.{name}")).with_context(|| format!("{name}: {report}"))
}
