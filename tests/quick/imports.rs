//! Every point in time of a recording with imports has exactly the rows that Milvus served then.
//! `tests/python/milvus_imports_recording.py` has the writes.

use std::collections::BTreeMap;

use anyhow::{Context, Result, ensure};
use eyrie_tests::revisions::parse_events;
use prost::Message;
use serde_json::Value;

use crate::installation::Installation;

const RECORDING_OF_3_0_8: &str = "3.0.8-imports-rocksmq";
const OWN_ROWS: u64 = 10;
const IMPORTED_ROWS: u64 = 20;
/// The states of a job whose rows belong to its collection: completed and committing.
const SERVED: [i32; 2] = [5, 9];

#[derive(Message)]
struct Job {
    #[prost(string, tag = "4")]
    collection: String,
    #[prost(int32, tag = "11")]
    state: i32,
}

#[test]
fn an_import_of_milvus_3_0_8_counts_from_its_commit_on() -> Result<()> {
    let states = check_each_state(RECORDING_OF_3_0_8)?;
    // Failed, completed, uncommitted and committing, and of a running job resharding and building indexes.
    ensure!([4, 5, 8, 9, 12, 6].iter().all(|state| states.contains(state)), "{states:?}");
    Ok(())
}

#[test]
fn an_import_of_milvus_2_6_28_counts_once_it_is_completed() -> Result<()> {
    let states = check_each_state("2.6.28-imports-rocksmq")?;
    ensure!([4, 5].iter().all(|state| states.contains(state)), "{states:?}");
    Ok(())
}

#[test]
fn an_export_has_the_new_schemas_of_milvus_3_0_8() -> Result<()> {
    let milvus = Installation::unpack(RECORDING_OF_3_0_8)?;
    milvus.replay_with_backups()?;

    let done = milvus.event("export --collection clips --to exported --name one", "done")?;
    assert_eq!(done["collections"][0]["live_rows"], 20, "{done}");
    let meta: Value = serde_json::from_slice(&std::fs::read(milvus.path("exported/one/meta/full_meta.json"))?)?;
    let schema = &meta["collection_backups"][0]["schema"];
    assert_eq!(schema["fields"][2]["element_nullable"], true, "{schema}");
    ensure!(schema["struct_array_fields"][0]["fields"][1]["type_schema"].is_string(), "{schema}");
    Ok(())
}

/// Compares the rows of a restore and of an export at each new state of each job. Returns these states.
fn check_each_state(recording: &str) -> Result<Vec<i32>> {
    let mut milvus = Installation::unpack(recording)?;
    milvus.config["milvus"]["queue"] = Value::Null;
    milvus.replay_with_backups()?;

    // The recording begins with the store's first change, so the revisions are the same.
    let mut states = BTreeMap::new();
    let mut seen = Vec::new();
    for event in parse_events(&std::fs::read_to_string(milvus.path("milvus/revisions.jsonl"))?)? {
        let is_job = String::from_utf8_lossy(&event.key).contains("/import-job/");
        let Some(value) = event.value.filter(|_| is_job) else { continue };
        let Job { collection, state } = Job::decode(&*value)?;
        if states.insert(collection.clone(), state) == Some(state) {
            continue;
        }

        let expected = OWN_ROWS + if SERVED.contains(&state) { IMPORTED_ROWS } else { 0 };
        let at = event.revision;
        let export = read_plan(&milvus, &format!("export --collection {collection} --to out --name one --at {at}"))?;
        assert_eq!(export["collections"][0]["live_rows"], expected, "state {state}: {export}");

        let targets = format!("--data-dir new-{at} --to-bucket ./bucket-{at} --empty-queue");
        let restore = milvus.event(&format!("restore {targets} --at {at}"), "done")?;
        let mut all = restore["collections"].as_array().context("collections")?.iter();
        let own = all.find(|one| one["name"] == collection.as_str()).context("the collection")?;
        assert_eq!(own["rows"], expected, "state {state}: {restore}");
        ensure!(!restore.to_string().contains("not_understood"), "state {state}: {restore}");
        seen.push(state);
    }
    Ok(seen)
}

/// Without the row log, an export can be incomplete, so its exit code does not matter here.
fn read_plan(milvus: &Installation, line: &str) -> Result<Value> {
    let (_, output) = milvus.try_backup(&format!("{line} --dry-run --output json"))?;
    let mut events = output.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    let mut event = events.find(|event| event["event"] == "plan").with_context(|| format!("{line}: {output}"))?;
    ensure!(!output.contains("understand"), "{line}: {output}");
    Ok(event["plan"].take())
}
