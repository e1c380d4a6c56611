//! Drops and truncates of a recorded Milvus 2.6.20 take many revisions, and count as one step.

use std::collections::BTreeMap;

use anyhow::{Context, Result, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use eyrie_test_support::{assert_says, phrase, says};
use eyrie_tests::load::Rng;
use eyrie_tests::milvus::Storage;
use eyrie_tests::small_milvus::Message;
use serde_json::Value;

use super::recorded::{Scene, record_one};

pub(super) const RECORDING: &str = "2.6.20-changes-local";
/// They are dropped at the same time, each with 30 flushed rows and 5 others.
const DROPPED: [&str; 4] = ["ants", "bees", "crabs", "doves"];

pub(super) const INDEXED_ID: u64 = 471_519_134_183_851_021;
/// A recorded revision at which the truncate is unfinished.
const INSIDE_TRUNCATE: u64 = 608;
/// One between the truncate and the drop of the partition.
const AFTER_TRUNCATE: u64 = 615;

/// A collection as a restore gives it: its rows before deletes, its indexes, and whether it is loaded.
type Restored = (u64, usize, bool);

#[test]
#[ignore = "it needs EYRIE_MILVUS_HOME, and writes to the folder that EYRIE_RECORDINGS names"]
fn record_with_milvus_home() -> Result<()> {
    let folder = std::env::var("EYRIE_RECORDINGS").context("set EYRIE_RECORDINGS to a folder")?;
    let file = format!("{folder}/changes-local.tar.zst");
    record_one("milvus_changes_recording.py", &file, Storage::Folder, &["MQ_TYPE=woodpecker"])
}

#[test]
fn each_drop_and_truncate_is_one_event_whose_command_has_all_rows() -> Result<()> {
    let scene = archive_all()?;
    let drops = list_drops(&scene)?;

    let text_of = |drop: &Value| drop["text"].as_str().unwrap_or_default().to_owned();
    let mut texts: Vec<String> = drops.iter().map(text_of).collect();
    texts.sort();
    let mut expected = Vec::from(DROPPED.map(|name| phrase!("collection_dropped_with_count", name, 3)));
    expected.extend([
        phrase!("collection_truncated", "refilled", 35, 579),
        phrase!("partition_dropped", "winter", "seasons", 2),
    ]);
    ensure!(texts.len() == 6 && texts.iter().zip(&expected).all(|(text, start)| text.starts_with(start)), "{texts:#?}");

    for (number, drop) in drops.iter().enumerate() {
        let command = drop["command"].as_str().context("a command")?;
        let selection =
            &command[command.find("--collection").context("a selection")?..command.find(" --at").context("a point")?];
        let rows = if drop["kind"] == "partition" { 25 } else { 35 };

        for at in ["before-drop".to_owned(), drop["before_revision"].to_string()] {
            let output = scene.backup(&format!(
                "export {selection} --at {at} --to ./exports --name n{number}_{} -w json",
                at.len()
            ))?;
            let plan = output.lines().find(|line| line.contains("\"done\"")).with_context(|| output.clone())?;
            let plan = &serde_json::from_str::<Value>(plan)?["done"]["collections"][0];
            ensure!(plan["rows"] == rows && plan["indexes"][0] == "FLAT on vector", "{selection} --at {at}: {output}");
        }
    }
    ensure!(!scene.machine.try_run("grep -r collection.on.truncating exports")?.0);
    Ok(())
}

#[test]
fn no_revision_restores_half_of_a_change() -> Result<()> {
    let scene = archive_all()?;
    let drops = list_drops(&scene)?;
    let first = drops.iter().filter_map(|drop| drop["before_revision"].as_u64()).min().context("a drop")?;
    let last = drops.iter().filter_map(|drop| drop["revision"].as_u64()).max().context("a drop")?;

    let step = if std::env::var_os("EYRIE_LONG").is_some() { 1 } else { 3 };
    for revision in (first + Rng::from_env().below(step as u64)..=last).step_by(step) {
        let plan = scene.plan(&format!("--at {revision} --move-queue-aside"))?;
        for (name, found) in list_collections(&plan) {
            let possible_rows: &[u64] = match name.as_str() {
                "indexed" => continue,
                "refilled" => &[35, 0, 10],
                "seasons" => &[55, 30, 33],
                _ => &[35],
            };
            let is_whole = possible_rows.iter().any(|rows| found == (*rows, 1, true));
            ensure!(is_whole, "revision {revision} has {name} with {found:?}: {}", plan["warnings"]);
        }
    }
    Ok(())
}

#[test]
fn the_revision_advised_after_a_loss_precedes_the_first_step_of_all_drops() -> Result<()> {
    let scene = archive_all()?;
    let drops = list_drops(&scene)?;
    let of_collections = drops.iter().filter(|drop| DROPPED.iter().any(|name| drop["name"] == *name));
    let before = of_collections.filter_map(|drop| drop["before_revision"].as_u64()).min().context("a drop")?;

    let (_, said) = scene.machine.try_run("eyrie backup check --config eyrie.yaml")?;
    assert_says!(said, "revision_of_timeline", before, 1);
    Ok(())
}

#[test]
fn a_replay_applies_a_later_truncate_and_names_the_drops_that_it_leaves_out() -> Result<()> {
    let mut scene = Scene::unpack(RECORDING, true)?;
    scene.put_revisions_around("before", "before_changes")?;
    scene.backup("take")?;
    scene.machine.lose_store()?;

    let plan = scene.plan("")?;
    let found = list_collections(&plan);
    ensure!([found["refilled"].0, found["seasons"].0, found["ants"].0] == [10, 33, 35], "{found:?}");
    assert_says!(plan["warnings"], "truncate_is_named", "default.refilled");
    assert_says!(plan["warnings"], "partition_drop_is_named", "winter", "default.seasons");
    assert_says!(plan["warnings"], "drop_is_named", "default.ants");

    let exported = scene.backup("export --collection refilled --at before-drop --to ./exports --name old")?;
    assert_says!(exported, "row_count", 35);

    expect_that_the_queue_is_not_kept(&scene)
}

#[test]
fn a_queue_with_an_unfinished_truncate_is_not_kept() -> Result<()> {
    let mut scene = Scene::unpack(RECORDING, true)?;
    rewrite_revisions(&scene, |revision| revision <= INSIDE_TRUNCATE)?;
    take_before_and_after_changes(&scene)?;
    scene.machine.lose_store()?;

    expect_that_the_queue_is_not_kept(&scene)
}

#[test]
fn a_kept_queue_gets_the_task_of_a_later_drop_of_a_partition() -> Result<()> {
    let mut scene = Scene::unpack(RECORDING, true)?;
    rewrite_revisions(&scene, |revision| revision <= AFTER_TRUNCATE)?;
    take_before_and_after_changes(&scene)?;
    let list = "etcdctl get --keys-only --prefix by-dev/meta/streamingcoord-meta/broadcast-task/";
    let tasks = scene.machine.run(list)?.split_whitespace().count();
    scene.machine.lose_store()?;

    scene.backup("restore --metadata-only --data-dir kept --keep-queue")?;
    scene.machine.start_store("eyrie serve --data-dir kept")?;
    ensure!(scene.machine.run(list)?.split_whitespace().count() == tasks + 1);
    Ok(())
}

#[test]
fn a_task_of_an_unknown_type_that_stays_open_costs_no_flushed_rows() -> Result<()> {
    let scene = Scene::unpack(RECORDING, false)?;
    let first_segment = format!("/s/{INDEXED_ID}/");
    scene.put_revisions_around("before", &first_segment)?;
    scene.backup("take")?;

    let property = |name: &str, value: &str| Message(Vec::new()).bytes(1, name).bytes(2, value).0;
    let header = Message(Vec::new()).number(1, 7).bytes(2, format!("by-dev-rootcoord-dml_0_{INDEXED_ID}v0"));
    let message =
        Message(Vec::new()).bytes(2, property("_t", "99")).bytes(2, property("_bh", &STANDARD.encode(header.0)));
    std::fs::write(scene.machine.path("task"), Message(Vec::new()).bytes(1, message.0).number(2, 1).0)?;
    scene.machine.run("etcdctl put by-dev/meta/streamingcoord-meta/broadcast-task/7 < task")?;
    scene.put_revisions_around("from", &first_segment)?;
    scene.backup("take")?;

    let plan = scene.plan("--at latest --empty-queue")?;
    ensure!(list_collections(&plan)["indexed"].0 == 1100, "{plan}");
    assert_says!(plan["warnings"], "broadcast_of_unknown_type", 99);
    Ok(())
}

fn expect_that_the_queue_is_not_kept(scene: &Scene) -> Result<()> {
    let restore = "eyrie restore --config eyrie.yaml --metadata-only --data-dir kept --keep-queue";
    let (is_restored, refusal) = scene.machine.try_run(restore)?;
    ensure!(!is_restored, "{refusal}");
    assert_says!(refusal, "truncate_is_named", "default.refilled");

    let advice = eyrie_tests::runbook::list_advice(&refusal).next().context("an advice")?;
    let report = scene.machine.run(advice)?;
    assert_says!(report, "broadcast_is_replayed");
    // Whoever repeats a replayed truncate loses the rows after it.
    let is_wrong =
        |line: &str| says!(line, "truncate_is_named", "default.refilled") && says!(line, "repeat_the_change");
    ensure!(!report.lines().any(is_wrong), "{report}");
    Ok(())
}

/// Keeps only some of the recorded revisions.
fn rewrite_revisions(scene: &Scene, is_kept: impl Fn(u64) -> bool) -> Result<()> {
    let file = scene.machine.path("milvus/revisions.jsonl");
    let mut kept = String::new();
    for line in std::fs::read_to_string(&file)?.lines() {
        let mut response: Value = serde_json::from_str(line)?;
        let events = response["Events"].as_array_mut().context("events")?;
        events.retain(|event| event["kv"]["mod_revision"].as_u64().is_some_and(&is_kept));
        kept += &format!("{response}\n");
    }
    Ok(std::fs::write(file, kept)?)
}

/// The archive has every revision from before the first change on.
fn archive_all() -> Result<Scene> {
    let scene = Scene::unpack(RECORDING, true)?;
    take_before_and_after_changes(&scene)?;
    Ok(scene)
}

fn take_before_and_after_changes(scene: &Scene) -> Result<()> {
    for side in ["before", "from"] {
        scene.put_revisions_around(side, "before_changes")?;
        scene.backup("take")?;
    }
    Ok(())
}

fn list_drops(scene: &Scene) -> Result<Vec<Value>> {
    let history = scene.backup("history --kind dropped,released,altered -w json")?;
    history.lines().filter(|line| line.starts_with('{')).map(|line| Ok(serde_json::from_str(line)?)).collect()
}

fn list_collections(plan: &Value) -> BTreeMap<String, Restored> {
    let list = |value: &Value| value.as_array().cloned().unwrap_or_default();
    let replayed = list(&plan["rows"]["collections"]);

    let existing =
        list(&plan["milvus"][0]["databases"][0]["collections"]).into_iter().filter(|found| found["state"] == "created");
    let describe = |collection: Value| {
        let name = collection["name"].as_str()?;
        let inserts = replayed.iter().find(|rows| rows["collection"] == format!("default.{name}"));
        let rows = collection["rows"].as_u64()? + inserts.and_then(|rows| rows["inserts"].as_u64()).unwrap_or(0);
        Some((name.to_owned(), (rows, collection["indexes"].as_object()?.len(), collection["loaded"] == true)))
    };
    let found: BTreeMap<_, _> = existing.filter_map(describe).collect();
    assert!(found.contains_key("refilled") && found.contains_key("seasons"), "{plan}");
    found
}
