//! A backup of what real releases of Milvus have written, the loss of everything else, and a restore.

use anyhow::{Context, Result, ensure};
use eyrie_test_support::assert_says;
use eyrie_tests::files::files;
use serde_json::{Value, json};

use crate::installation::{Installation, MISTAKE};

#[test]
fn milvus_2_5_on_rocksmq_is_restored_after_a_complete_loss() -> Result<()> {
    lose_and_restore("2.5.8-rocksmq")
}

#[test]
fn milvus_2_6_on_woodpecker_is_restored_after_a_complete_loss() -> Result<()> {
    lose_and_restore("2.6.3-local")
}

#[test]
fn milvus_3_0_on_rocksmq_is_restored_after_a_complete_loss() -> Result<()> {
    lose_and_restore("3.0.0-rocksmq")
}

/// `tests/recorded/README.md` lists the writes.
#[test]
fn a_restore_replays_the_unflushed_writes_up_to_its_time() -> Result<()> {
    for (time, inserts, deletes) in [(0, 30, 15), (1, 55, 70), (2, 58, 75)] {
        let mut milvus = Installation::unpack(MISTAKE)?;
        let at = std::fs::read_to_string(milvus.path("times"))?.lines().nth(time).context("a time")?.to_owned();
        milvus.lose_all()?;

        let expected = json!({"collection": "default.birds", "inserts": inserts, "deletes": deletes});
        assert_eq!(milvus.restore(&format!("--at {at}"))?["rows"]["collections"][0], expected, "at {at}");
        assert_eq!(count_queued_writes(&mut milvus)?[0], expected, "at {at}");
    }
    Ok(())
}

#[test]
fn a_plan_has_the_exact_number_of_rows_after_unflushed_deletes() -> Result<()> {
    let mut milvus = Installation::unpack("2.6.3-local")?;
    milvus.replay_with_backups()?;
    milvus.lose_all()?;

    // Of 40 flushed rows and 10 new ones, five were overwritten and three deleted.
    let plan = milvus.backup("restore --data-dir eyrie-store/data --dry-run")?;
    let birds = plan.lines().find(|line| line.trim().starts_with("birds ")).context("the collection")?;
    assert_eq!(Vec::from_iter(birds.split_whitespace()), ["birds", "47", "rows"], "{plan}");
    Ok(())
}

#[test]
fn a_printed_time_means_the_same_when_it_is_typed_without_its_offset() -> Result<()> {
    let milvus = Installation::unpack("2.5.8-rocksmq")?;
    milvus.replay_with_backups()?;
    let run = |line: &str| -> Result<String> {
        let output = milvus.command(line)?.env("TZ", "<+08>-8").output()?;
        Ok(String::from_utf8([output.stdout, output.stderr].concat())?)
    };

    let time = regex::Regex::new(r"(\d{4}-\d\d-\d\d)[T ](\d\d:\d\d:\d\d)[.\d]* ?(\S*)")?;
    for line in ["list", "history", "hold first", "restore --data-dir new --to-bucket ./other --empty-queue --dry-run"]
    {
        let output = run(line)?;
        let zones: Vec<&str> = time.captures_iter(&output).map(|parts| parts.extract::<3>().1[2]).collect();
        ensure!(!zones.is_empty() && zones.iter().all(|zone| zone.starts_with("+08:00")), "{output}");
    }

    let held = run("hold again")?;
    let printed = time.find(&held).context("a time")?.as_str().replace("+08:00.", "");
    let list_at = |at: &str| run(&format!("ls --at {at}"));
    let listed = list_at(&printed)?;
    ensure!(listed.contains("insert_log") && listed == list_at(&format!("{printed}+08:00"))?, "{listed}");
    Ok(())
}

#[test]
fn recover_takes_no_other_configuration_for_that_of_the_folders_compose_project() -> Result<()> {
    let milvus = Installation::unpack("2.5.8-rocksmq")?;
    std::fs::write(milvus.path("eyrie-compose.yaml"), "")?;

    let mut command = milvus.program()?.command(&["recover", "--config", "staging/eyrie.yaml", "--yes"])?;
    let output = command.current_dir(milvus.path("")).env("PATH", "").output()?;
    let error = String::from_utf8(output.stderr)?;
    ensure!(output.status.code() == Some(2) && error.contains("staging/eyrie.yaml"), "{error}");
    Ok(())
}

#[test]
fn on_an_empty_machine_recover_leads_a_compose_project_to_its_agent() -> Result<()> {
    let milvus = Installation::unpack("2.5.8-rocksmq")?;
    milvus.replay_with_backups()?;
    std::fs::create_dir(milvus.path("project"))?;
    std::fs::write(milvus.path("project/compose.yaml"), "services: {milvus: {image: 'milvusdb/milvus:v2.5.8'}}")?;

    let mut command = milvus.program()?.command(&["recover", "--archive", "../archive", "--yes"])?;
    let error = String::from_utf8(command.current_dir(milvus.path("project")).output()?.stderr)?;
    ensure!(error.contains("`eyrie init --compose compose.yaml --archive ../archive`"), "{error}");
    Ok(())
}

#[test]
fn beside_a_stopped_store_with_data_only_a_restore_that_would_change_data_is_refused() -> Result<()> {
    let mut milvus = Installation::unpack("2.5.8-rocksmq")?;
    milvus.config["milvus"]["queue"] = Value::Null;
    milvus.replay_with_backups()?;
    milvus.store.kill9()?;

    let (code, refusal) = milvus.try_backup("restore --data-dir new --into-existing")?;
    assert_eq!(code, 2, "{refusal}");
    assert_says!(refusal, "nothing_may_be_lost");
    assert_says!(milvus.backup("restore --data-dir new --metadata-only")?, "nothing_may_be_lost");
    Ok(())
}

#[test]
fn a_damaged_object_is_found_and_never_restored() -> Result<()> {
    let mut milvus = Installation::unpack("2.5.8-rocksmq")?;
    milvus.replay_with_backups()?;
    milvus.backup("verify --read-data")?;

    // A single changed byte could hit an index file, which a restore may leave out.
    for (pack, mut content) in files(&milvus.path("archive/packs"))? {
        let quarter = content.len() / 4;
        content[quarter..3 * quarter].iter_mut().for_each(|byte| *byte ^= 1);
        std::fs::write(milvus.path("archive/packs").join(&pack), content)?;
    }
    milvus.lose_all()?;

    for line in ["restore --data-dir eyrie-store/data", "verify --read-data"] {
        let (code, output) = milvus.try_backup(line)?;
        ensure!(
            code != 0 && ["_log/", "_stats/"].iter().any(|kind| output.contains(kind)),
            "`{line}` has ended with {code}:\n{output}"
        );
    }
    let lost = files(&milvus.path("lost/milvus"))?;
    for (name, content) in files(&milvus.path("milvus"))? {
        ensure!(lost.get(&name) == Some(&content), "{name} was restored with other content");
    }
    ensure!(files(&milvus.path("eyrie-store"))?.is_empty(), "Milvus could start without all its objects");
    Ok(())
}

fn lose_and_restore(recording: &str) -> Result<()> {
    let mut milvus = Installation::unpack(recording)?;
    milvus.replay_with_backups()?;
    milvus.backup("check --max-row-age 1m")?;
    let collections = read_collections(&milvus)?;
    let segments = milvus.read_segments()?;
    milvus.lose_all()?;

    let report = milvus.restore("")?;
    assert_eq!(read_collections(&milvus)?, collections);
    milvus.compare_row_files(&segments)?;

    // Ten inserts, five upserts and three deletes were not flushed.
    let writes = |name| json!({"collection": name, "inserts": 15, "deletes": 8});
    let expected = json!([writes("default.birds"), writes("default.texts")]);
    assert_eq!(report["rows"]["collections"], expected);
    assert_eq!(count_queued_writes(&mut milvus)?, expected);
    Ok(())
}

/// The writes that Milvus would read from its queue at its start, as a new archive finds them there.
fn count_queued_writes(milvus: &mut Installation) -> Result<Value> {
    milvus.config["archive"] = json!(milvus.path("second-archive"));
    milvus.backup("take")?;
    let mut plan = milvus.event("restore --data-dir unused --into-existing --move-queue-aside --dry-run", "plan")?;
    Ok(plan["rows"]["collections"].take())
}

/// The keys and values that describe the fields and partitions of all collections.
fn read_collections(milvus: &Installation) -> Result<Vec<Value>> {
    let mut pairs = Vec::new();
    for class in ["fields", "partitions"] {
        let output =
            milvus.store.ctl(&["get", "--prefix", &format!("by-dev/meta/root-coord/{class}/"), "-w", "json"])?;
        let response: Value = serde_json::from_slice(&output.stdout)?;
        pairs.extend(response["kvs"].as_array().context(class)?.iter().map(|pair| json!([pair["key"], pair["value"]])));
    }
    Ok(pairs)
}
