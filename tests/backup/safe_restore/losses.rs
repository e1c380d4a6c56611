//! A lost store is not a drop.

use anyhow::{Result, ensure};
use eyrie_test_support::{assert_says, phrase};
use eyrie_tests::small_milvus::{FLUSHED, Message, SmallMilvus, collection};

use super::{archived_milvus, refused};

const PLAN: &str = "restore --metadata-only --data-dir new --dry-run";
/// The state of a collection that Milvus is dropping.
const DROPPING: u64 = 2;

#[test]
fn a_clean_up_never_moves_the_default_point() -> Result<()> {
    let mut milvus = archived_milvus()?;
    create_and_drop(&milvus, &[7, 8])?;
    milvus.flush(2)?;
    milvus.backup("take")?;
    let plan = milvus.backup_ok(PLAN)?;
    assert_says!(plan, "rows_of_collection", "birds", 20);
    ensure!(plan.contains("--at before-drop"), "{plan}");
    let advice = refused(&milvus, "recover --dry-run")?;
    assert_says!(advice, "no_loss_found");
    ensure!(!advice.contains("--timeline"), "{advice}");

    milvus.start_store_on("empty")?;
    milvus.backup("take")?;
    let plan = milvus.backup_ok(PLAN)?;
    assert_says!(plan, "rows_of_collection", "birds", 20);
    assert_says!(plan, "point_before_loss");
    Ok(())
}

#[test]
fn an_earlier_deletion_of_one_key_does_not_move_the_default_point() -> Result<()> {
    let milvus = archived_milvus()?;
    milvus.put(&[collection(7, "stuck")])?;
    milvus.backup_ok("take")?;
    delete_key(&milvus, 7)?;
    milvus.backup_ok("take")?;
    std::thread::sleep(std::time::Duration::from_secs(6));
    milvus.flush(2)?;
    milvus.backup_ok("take")?;
    delete_key(&milvus, 1)?;
    milvus.backup("take")?;

    assert_says!(refused(&milvus, PLAN)?, "source_lost_data");
    Ok(())
}

#[test]
fn recover_warns_of_a_loss_as_restore_does() -> Result<()> {
    let mut milvus = archived_milvus()?;
    delete_key(&milvus, 1)?;
    milvus.backup("take")?;
    milvus.lose_store()?;

    for (flags, snapshot) in [("", "point_before_loss"), ("--at latest", "point_follows_loss")] {
        let plan = milvus.backup_ok(&format!("recover --dry-run {flags}"))?;
        assert_says!(plan, snapshot);
    }
    Ok(())
}

#[test]
fn an_acknowledged_drop_ends_its_alarm_and_not_the_next_one() -> Result<()> {
    let milvus = archived_milvus()?;
    for ids in [[7, 8], [9, 10]] {
        create_and_drop(&milvus, &ids)?;
        let checked = milvus.backup("check")?;
        ensure!(checked.code == 1 && checked.text.contains("backup acknowledge"), "{}", checked.text);

        milvus.backup_ok("acknowledge")?;
        milvus.backup_ok("take")?;
        milvus.backup_ok("check")?;
        ensure!(!milvus.backup_ok(PLAN)?.contains("WARNING"));
    }
    milvus.backup_ok("verify").map(drop)
}

#[test]
fn a_collection_that_is_written_to_without_its_key_fails_the_check() -> Result<()> {
    let milvus = archived_milvus()?;
    milvus.put(&[collection(7, "fish"), collection(8, "ants")])?;
    milvus.backup_ok("take")?;
    delete_key(&milvus, 1)?;
    let info = Message::default().number(1, 2).number(2, 1).number(3, 2).number(6, FLUSHED);
    milvus.put(&[("datacoord-meta/s/1/2/2".into(), info.0)])?;
    milvus.backup("take")?;

    let checked = milvus.backup("check")?;
    ensure!(checked.code == 1, "{}", checked.text);
    assert_says!(checked.text, "do_not_restart");
    milvus.put(&[collection(1, "birds")])?;
    milvus.backup_ok("take")?;
    milvus.backup_ok("check").map(drop)
}

#[test]
fn a_failed_drill_fails_the_check_until_one_succeeds() -> Result<()> {
    let milvus = archived_milvus()?;
    ensure!(milvus.backup("drill --command false")?.code == 1);
    let checked = milvus.backup("check")?;
    ensure!(checked.code == 1, "{}", checked.text);
    assert_says!(checked.text, "drill_failed");

    milvus.backup_ok("drill --command true")?;
    milvus.backup_ok("check").map(drop)
}

#[test]
fn a_used_data_directory_is_refused_with_the_command_that_moves_it() -> Result<()> {
    let milvus = archived_milvus()?;
    milvus.backup_ok("restore --metadata-only --data-dir new")?;
    let text = refused(&milvus, "restore --metadata-only --data-dir new")?;
    ensure!(text.contains("`mv -T new new.before-restore`") && !text.contains("snapshot restore"), "{text}");
    Ok(())
}

#[test]
fn a_long_history_begins_with_its_drops() -> Result<()> {
    let milvus = archived_milvus()?;
    (2..25).try_for_each(|segment| milvus.flush(segment))?;
    create_and_drop(&milvus, &[7])?;

    let history = milvus.backup("history")?.stdout;
    let lines: Vec<&str> = history.lines().collect();
    ensure!(lines[1] == phrase!("unusual_heading") && lines.len() <= 15, "{history}");
    assert_says!(lines[2], "collection_dropped", "trial7");
    ensure!(milvus.backup("history -v")?.stdout.lines().count() >= 25);
    Ok(())
}

#[test]
fn the_history_hides_a_secret_in_the_value_of_a_parameter() -> Result<()> {
    let milvus = archived_milvus()?;
    let parameter = Message::default().bytes(1, "analyzer_params").bytes(2, r#"{"password":"canary"}"#);
    let field = Message::default().number(1, 150).bytes(2, "text").number(5, 21).bytes(6, parameter.0);
    milvus.put(&[("root-coord/fields/1/150".into(), field.0)])?;
    milvus.backup_ok("take")?;

    let history = milvus.backup_ok("history")?;
    ensure!(history.contains("`text`") && !history.contains("canary"), "{history}");
    Ok(())
}

#[test]
fn diff_gives_no_size_unless_it_knows_that_of_every_log() -> Result<()> {
    let milvus = archived_milvus()?;
    let sized = Message::default().number(1, 10).number(5, 5000).number(6, 1000).number(7, 9000);
    let logs = Message::default().number(1, 101).bytes(2, sized.0);
    milvus.put(&[("datacoord-meta/binlog/1/2/1/101".into(), logs.0)])?;
    milvus.flush(2)?;
    let diff = milvus.backup_ok("diff --at latest --to live")?;
    assert_says!(diff, "added_without_size", 3);
    Ok(())
}

/// Archives these collections, and then drops them as Milvus does.
fn create_and_drop(milvus: &SmallMilvus, ids: &[u64]) -> Result<()> {
    let trial = |id: &u64| collection(*id, &format!("trial{id}"));
    milvus.put(&ids.iter().map(trial).collect::<Vec<_>>())?;
    milvus.backup_ok("take")?;
    for id in ids {
        let (key, info) = trial(id);
        milvus.put(&[(key, Message(info).number(13, DROPPING).0)])?;
        delete_key(milvus, *id)?;
    }
    milvus.backup("take").map(drop)
}

fn delete_key(milvus: &SmallMilvus, id: u64) -> Result<()> {
    milvus.store.etcdctl_ok(&["del", &format!("by-dev/meta/{}", collection(id, "").0)]).map(drop)
}
