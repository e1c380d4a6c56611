//! `eyrie status`, and the other commands that say whether all is well, give the same answers.

use anyhow::{Context, Result, ensure};
use eyrie_tests::backup::{ALL_RISKS, has_finding};
use eyrie_tests::fake_milvus::{FakeMilvus, State};
use eyrie_tests::files::files;
use eyrie_tests::place::Place;
use serde_json::{Value, json};

use crate::installation::Installation;

/// A recording is old.
const ANY_AGE: &str = "--max-age 3650d";

#[test]
fn an_intact_backup_is_protected_once_a_restore_was_tested() -> Result<()> {
    let milvus = back_up()?;
    milvus.backup(&format!("acknowledge --risk {ALL_RISKS}"))?;
    assert_eq!(ask(&milvus)?, (2, "yes yes yes".into()));
    assert_eq!(read_status(&milvus)?.1["restore_time_ms"], Value::Null);

    milvus.backup("drill")?;
    let status = read_status(&milvus)?.1;
    ensure!(status["restore_time_ms"].is_number() && status["tested_at_ms"].is_number(), "{status}");
    let text = milvus.backup(&format!("status {ANY_AGE}"))?;
    ensure!(text.starts_with("Milvus is protected.\n") && text.lines().count() <= 24, "{text}");
    Ok(())
}

#[test]
fn without_a_backup_the_answer_is_no() -> Result<()> {
    let milvus = Installation::unpack("2.5.8-rocksmq")?;
    let (code, status) = read_status(&milvus)?;
    assert_eq!((code, &status["findings"][0]["code"]), (1, &json!("no_archive")), "{status}");
    Ok(())
}

#[test]
fn a_store_that_cannot_be_read_is_unknown_and_never_ok() -> Result<()> {
    let mut milvus = protect()?;
    milvus.store.kill9()?;

    assert_eq!(ask(&milvus)?, (2, "yes yes unknown".into()));
    assert_eq!(milvus.try_backup(&format!("check {ANY_AGE}"))?.0, 2);
    for line in [&format!("check --archive-only {ANY_AGE}"), "list"] {
        let output = milvus.backup(&format!("{line} --output json"))?;
        let output: Value = serde_json::from_str(output.lines().next().unwrap_or_default()).context(output.clone())?;
        assert_eq!(
            json!([output["answers"]["restore"], output["answers"]["milvus"]]),
            json!(["yes", "unknown"]),
            "{line}"
        );
    }
    Ok(())
}

#[test]
fn a_milvus_that_rejects_the_login_or_does_not_respond_is_not_called_well() -> Result<()> {
    let mut milvus = protect()?;
    let port = eyrie_tests::ports::free()?;
    let login = Some("root:first".to_owned());
    let api = FakeMilvus::start(&Place::Host, port, State { version: "v2.5.8", login, ..State::default() })?;
    milvus.config["milvus"]["address"] = format!("127.0.0.1:{port}").into();
    assert_eq!(ask(&milvus)?, (2, "yes yes unknown".into()));
    ensure!(has_finding(&read_status(&milvus)?.1, "login_rejected"));

    api.state().login = None;
    assert_eq!(ask(&milvus)?, (0, "yes yes yes".into()));

    drop(api);
    assert_eq!(ask(&milvus)?, (2, "yes yes unknown".into()));
    Ok(())
}

#[test]
fn damage_of_the_archive_fails_every_judge_until_it_is_repaired_and_says_nothing_about_milvus() -> Result<()> {
    let milvus = protect()?;
    let judges = [&format!("check {ANY_AGE}"), "list", "verify", "drill"];
    for name in files(&milvus.path("archive/packs"))?.keys() {
        std::fs::remove_file(milvus.path("archive/packs").join(name))?;
    }
    assert_eq!(ask(&milvus)?, (1, "no no yes".into()));
    for line in judges {
        let (code, output) = milvus.try_backup(line)?;
        ensure!(code != 0, "`{line}` passes:\n{output}");
    }

    // A failed drill is a finding of its own, which only a drill closes.
    milvus.try_backup("verify --repair")?;
    milvus.backup("drill")?;
    assert_eq!(ask(&milvus)?, (0, "yes yes yes".into()));
    judges.iter().try_for_each(|line| milvus.backup(line).map(drop))
}

#[test]
fn a_failed_drill_is_closed_only_by_one_that_repeats_its_point_and_its_check() -> Result<()> {
    let milvus = protect()?;
    let earlier = milvus.store.caller()?.status()?.header.context("a header")?.revision;
    milvus.store.caller()?.put("later", b"")?;
    milvus.backup("take")?;

    assert_eq!(milvus.try_backup("drill --command false")?.0, 1);
    for weaker in ["drill".to_owned(), format!("drill --at {earlier} --command true")] {
        milvus.try_backup(&weaker)?;
        assert_eq!(ask(&milvus)?, (1, "no yes yes".into()), "after `{weaker}`");
    }
    milvus.backup("drill --command true")?;
    assert_eq!(ask(&milvus)?.0, 0);

    // An earlier point in time is a part of the history.
    assert_eq!(milvus.try_backup(&format!("drill --at {earlier} --command false"))?.0, 1);
    assert_eq!(ask(&milvus)?, (1, "yes no yes".into()));
    milvus.backup("acknowledge")?;
    assert_eq!(ask(&milvus)?.0, 0);
    Ok(())
}

#[test]
fn only_a_copy_of_this_archive_counts_as_its_replica() -> Result<()> {
    let mut milvus = protect()?;
    milvus.backup("take --config eyrie.yaml --archive ./other")?;
    milvus.config["replicas"] = json!([{"name": "second", "archive": milvus.path("other")}]);
    assert_eq!(ask(&milvus)?, (1, "yes no yes".into()));

    milvus.config["replicas"][0]["archive"] = json!(milvus.path("replica"));
    assert_eq!(ask(&milvus)?, (1, "yes no yes".into()));
    milvus.backup("copy")?;
    assert_eq!(ask(&milvus)?.0, 0);
    Ok(())
}

#[test]
fn without_the_archive_a_replica_is_named_but_not_called_up_to_date() -> Result<()> {
    let mut milvus = protect()?;
    milvus.config["replicas"] = json!([{"name": "second", "archive": milvus.path("replica")}]);
    milvus.backup("copy")?;
    milvus.store.caller()?.put("later", b"")?;
    milvus.backup("take")?;
    std::fs::remove_dir_all(milvus.path("archive"))?;

    let (code, status) = read_status(&milvus)?;
    assert_eq!((code, &status["replicas"][0]["behind_ms"]), (1, &Value::Null), "{status}");
    let text = milvus.try_backup(&format!("status {ANY_AGE}"))?.1;
    ensure!(!text.contains("up to date") && text.contains("replica second has a backup up to"), "{text}");
    Ok(())
}

#[test]
fn a_rebuilt_catalog_says_nothing_against_milvus() -> Result<()> {
    let milvus = protect()?;
    std::fs::remove_dir_all(milvus.path("archive/catalog"))?;
    milvus.try_backup("rebuild")?;
    assert_eq!(read_status(&milvus)?.1["answers"]["milvus"], "yes");
    Ok(())
}

#[test]
fn an_archive_beside_milvus_fails_until_that_risk_is_accepted_by_name() -> Result<()> {
    let milvus = back_up()?;
    milvus.backup("drill")?;
    milvus.backup("acknowledge --risk no-address,unflushed-rows")?;
    milvus.try_backup("acknowledge")?;
    let (code, status) = read_status(&milvus)?;
    assert_eq!((code, &status["findings"][0]["subject"]["name"]), (1, &json!("shared-place")));

    milvus.backup("acknowledge --shared-place")?;
    milvus.backup("take")?;
    assert_eq!(ask(&milvus)?.0, 0);
    Ok(())
}

fn protect() -> Result<Installation> {
    let milvus = back_up()?;
    milvus.backup("drill")?;
    milvus.backup(&format!("acknowledge --risk {ALL_RISKS}"))?;
    Ok(milvus)
}

fn back_up() -> Result<Installation> {
    let milvus = Installation::unpack("2.5.8-rocksmq")?;
    milvus.replay_with_backups()?;
    Ok(milvus)
}

/// The exit code of `status`, and its answers on the newest point in time, the history, and Milvus.
fn ask(milvus: &Installation) -> Result<(i32, String)> {
    let (code, status) = read_status(milvus)?;
    let answers = ["restore", "history", "milvus"].map(|question| status["answers"][question].as_str().unwrap_or("?"));
    Ok((code, answers.join(" ")))
}

fn read_status(milvus: &Installation) -> Result<(i32, Value)> {
    let (code, output) = milvus.try_backup(&format!("status {ANY_AGE} --output json"))?;
    let status: Value = serde_json::from_str(output.lines().next().unwrap_or_default()).context(output)?;
    // shown if the test fails
    println!("{}", status["findings"]);
    Ok((code, status))
}
