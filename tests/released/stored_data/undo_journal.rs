//! An undo that a release began, and that was killed, is finished by the present program. The fixture is the stopped
//! machine: the journal, the archive, the store, and the objects and the queue of a real Milvus.

use std::fs;

use anyhow::{Context, Result, ensure};
use eyrie_tests::files::{paths_below, unpack, write_fixture};
use eyrie_tests::milvus::{Milvus, Storage, queue_setting};
use eyrie_tests::place::wait_until;
use eyrie_tests::runbook::{DATA_DIR, ENDPOINT, Machine};
use serde_json::{Value, json};

use super::{PATIENCE, releases};

const FIXTURE: &str = "undo.tar.zst";
/// The file with the flags `--from` and `--to` of the undo.
const PERIOD: &str = "period";
/// Milvus 2.3.5 loses deletes during a compaction (docs/support.md).
const NO_COMPACTION: &str = "DATACOORD_COMPACTION_ENABLEAUTOCOMPACTION=false";
const MILVUS_PARTS: [&str; 3] = ["milvus/objects", "milvus/rocksmq", "milvus/rocksmq_meta_kv"];

#[test]
fn an_interrupted_undo_of_an_earlier_release_is_finished_and_taken_back() -> Result<()> {
    for file in releases(FIXTURE)? {
        let mut machine = Machine::new("/var/lib/milvus/objects", "/var/lib/archive")?;
        unpack(&file, &machine.path(""))?;
        let milvus = start(&mut machine)?;
        finish_and_take_back(&machine, &milvus).with_context(|| file.display().to_string())?;
    }
    Ok(())
}

#[test]
#[ignore = "writes an interrupted undo of the release that EYRIE_BIN names to the folder EYRIE_WRITE"]
fn write_an_interrupted_undo() -> Result<()> {
    let mut machine = Machine::new("/var/lib/milvus/objects", "/var/lib/archive")?;
    let mut milvus = start(&mut machine)?;
    milvus.run_steps(&json!([["create", "birds", false], ["insert", "birds", 0, 5000, 1], ["flush", "birds"]]))?;
    machine.wait_for_backup()?;
    // more rows than one request of the undo has
    let mistake = json!([["time"], ["delete", "birds", 0, 4500], ["upsert", "birds", 4900, 5000, 666], ["time"]]);
    let times: Vec<String> = serde_json::from_value(milvus.run_steps(&mistake)?["times"].take())?;
    fs::write(machine.path(PERIOD), format!("--from {} --to {}", times[0], times[1]))?;

    let undo = machine.start("undo.log", &undo_command(&machine)?)?;
    ensure!(wait_until(PATIENCE, || has_unfinished_writes(&machine)), "{}", undo.output());
    drop(undo);
    ensure!(has_unfinished_writes(&machine), "the undo has finished before it was killed; run this again");

    milvus.run_steps(&json!([["upsert", "birds", 0, 10, 2], ["pause"]]))?;
    stop(&mut machine, &mut milvus)?;
    write_fixture(
        FIXTURE,
        &machine.path(""),
        &[&[PERIOD, "archive", "eyrie", "eyrie-store"][..], &MILVUS_PARTS].concat(),
    )
}

/// `tests/recorded/README.md` describes the recording.
#[test]
#[ignore = "writes the recording of a mistake to the folder EYRIE_WRITE"]
fn record_a_mistake() -> Result<()> {
    let mut machine = Machine::new("/var/lib/milvus/objects", "/var/lib/archive")?;
    let mut milvus = start(&mut machine)?;
    milvus.run_steps(&json!([
        ["create", "birds", false],
        ["insert", "birds", 0, 100, 1],
        ["flush", "birds"],
        ["pause"]
    ]))?;
    machine.wait_for_backup()?;
    let steps = json!([
        ["upsert", "birds", 20, 30, 2],
        ["insert", "birds", 100, 120, 3],
        ["delete", "birds", 0, 5],
        ["time"],
        ["delete_keys", "birds", 5, 30],
        ["delete", "birds", 110, 120],
        ["upsert", "birds", 50, 70, 666],
        ["insert", "birds", 200, 205, 666],
        ["time"],
        ["upsert", "birds", 5, 8, 4],
        ["delete", "birds", 50, 52],
        ["time"],
        ["pause"],
        ["pause"],
    ]);
    let times: Vec<String> = serde_json::from_value(milvus.run_steps(&steps)?["times"].take())?;
    fs::write(machine.path("times"), times.join("\n"))?;

    stop(&mut machine, &mut milvus)?;
    write_fixture(
        "2.3.5-mistake.tar.zst",
        &machine.path(""),
        &[&["times", "archive", "eyrie-store"][..], &MILVUS_PARTS].concat(),
    )
}

/// Without the journal, the earlier release's writes would count as the application's, and the reversal would keep them.
fn finish_and_take_back(machine: &Machine, milvus: &Milvus) -> Result<()> {
    let read_rows = || milvus.run_steps(&json!([["read", "birds"]])).map(|mut rows| rows["ranges"].take());
    machine.poll("the collection is loaded", || read_rows().map(|_| true))?;

    let printed = machine.run(&format!("{} -w json", undo_command(machine)?))?;
    let events: Vec<Value> = printed.lines().filter_map(|line| serde_json::from_str(line).ok()).collect();
    let find = |name: &str| events.iter().find_map(|event| event.get(name)).with_context(|| format!("no event {name}"));
    let plan = find("plan")?;
    assert_eq!(plan["is_resumed"], true);
    assert_eq!(plan["keys"]["written_later"], json!(Vec::from_iter(0..10)));
    assert_eq!(read_rows()?, json!([[0, 10, 2], [10, 5000, 1]]));
    ensure!(!has_unfinished_writes(machine), "the journal is not finished");

    let reversal = find("done")?["reversal"].as_str().context("a command")?;
    machine.run(&format!("{reversal} --yes"))?;
    assert_eq!(read_rows()?, json!([[0, 10, 2], [4500, 4900, 1], [4900, 5000, 666]]));
    Ok(())
}

/// Starts the store, Milvus and the backup.
fn start(machine: &mut Machine) -> Result<Milvus> {
    let home = machine.path("milvus");
    machine.add_milvus_settings(&format!("address: '127.0.0.1:19530', queue: {{{}}}", queue_setting(&home)))?;
    machine.start_store(&format!("eyrie serve --data-dir {DATA_DIR}"))?;
    let milvus = Milvus::start_tuned(&home, &machine.place, ENDPOINT, Storage::Folder, &[NO_COMPACTION])?;
    machine.start_backup()?;
    Ok(milvus)
}

/// Kills Milvus, and stops the backup and the store when the archive has everything.
fn stop(machine: &mut Machine, milvus: &mut Milvus) -> Result<()> {
    milvus.kill9()?;
    machine.wait_for_expired_sessions()?;
    machine.wait_for_backup()?;
    machine.stop()
}

fn undo_command(machine: &Machine) -> Result<String> {
    Ok(format!("eyrie backup undo --collection birds {} --yes", fs::read_to_string(machine.path(PERIOD))?))
}

/// Whether the journal of an unfinished undo has a request that Milvus has executed.
fn has_unfinished_writes(machine: &Machine) -> bool {
    let journals = paths_below(&machine.path("eyrie/undo")).unwrap_or_default();
    let mut running = journals.iter().filter(|path| path.extension().is_some_and(|state| state == "running"));
    running.any(|path| fs::read_to_string(path).is_ok_and(|lines| lines.contains("acknowledged")))
}
