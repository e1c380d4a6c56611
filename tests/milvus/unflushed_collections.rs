//! Collections of a real Milvus are dropped with unflushed writes, restored into it, and compared with the writer's record.

use anyhow::{Result, ensure};
use eyrie_test_support::{assert_says, says};
use eyrie_tests::clock::now_ms;
use eyrie_tests::milvus::{Milvus, Storage, queue_setting};
use eyrie_tests::runbook::{DATA_DIR, ENDPOINT, Machine};

const SCRIPT: &str = "milvus_unflushed.py";

#[test]
fn dropped_and_emptied_collections_come_back_with_their_unflushed_writes() -> Result<()> {
    let mut machine = Machine::new("/var/lib/milvus/objects", "/var/lib/archive")?;
    let queue = queue_setting(&machine.path("milvus"));
    let settings = format!("milvus: {{address: '127.0.0.1:19530', queue: {{{queue}}}, ");
    let config = std::fs::read_to_string(machine.path("eyrie.yaml"))?;
    std::fs::write(machine.path("eyrie.yaml"), config.replace("milvus: {", &settings))?;
    machine.start_store(&format!("eyrie serve --data-dir {DATA_DIR}"))?;
    let milvus = Milvus::start_on(&machine.path("milvus"), &machine.place, ENDPOINT, Storage::Folder)?;
    machine.backup = Some(machine.start("backup.log", "eyrie agent --config eyrie.yaml")?);
    wait_for_row_log(&machine)?;

    let record = machine.path("record.json").display().to_string();
    let before_delete = milvus.python(SCRIPT, &["write", &record])?;
    wait_for_row_log(&machine)?;

    let dropped = machine.run("eyrie restore --config eyrie.yaml --database default --at before-drop -v")?;
    println!("{dropped}");
    assert_says!(dropped, "replayed_writes", 50, 10);
    ensure!(!dropped.contains("WARNING"), "{dropped}");
    milvus.python(SCRIPT, &["compare", &record, "birds=birds", "generated=generated"])?;

    let flags = format!("--collection birds --at {before_delete} --to backups --name earlier");
    let exported = machine.run(&format!("eyrie backup export --config eyrie.yaml {flags}"))?;
    ensure!(!exported.contains("WARNING") && !says!(exported, "message_queue"), "{exported}");
    let storage = |folder| format!("storage: {{provider: local, rootPath: '{}'}}", machine.path(folder).display());
    let live = storage("milvus/objects");
    let backups = storage("backups");
    std::fs::write(
        machine.path("backup.yaml"),
        format!("configVersion: v2\nmilvus: {{{live}}}\nbackup: {{{backups}}}"),
    )?;
    machine.run("eyrie milvus-backup verify -n earlier --config backup.yaml")?;
    machine.run("eyrie milvus-backup restore -n earlier -s _earlier --rebuild_index --config backup.yaml")?;
    milvus.python(SCRIPT, &["compare", &record, "birds_earlier=before_delete"]).map(drop)
}

/// Waits until the archive has every write so far.
fn wait_for_row_log(machine: &Machine) -> Result<()> {
    let since_ms = now_ms()?;
    machine.poll("the row log is current", || {
        let checked = machine.run_json("eyrie backup check --config eyrie.yaml -w json")?;
        Ok(checked["row_log"]["until_ms"].as_u64() > Some(since_ms))
    })
}
