//! The obvious restore command does the safe thing, and every command that it proposes works.

mod login;
mod losses;
mod objects;
mod settings;
mod shards;

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use eyrie_test_support::{assert_says, phrase, says};
use eyrie_tests::clock::now_ms;
use eyrie_tests::runbook::{list_advice, strip_program};
use eyrie_tests::small_milvus::{GROWING, Message, Outcome, SmallMilvus, collection, log_name};
use serde_json::Value;

#[test]
fn default_point_is_never_an_emptied_source() -> Result<()> {
    let mut milvus = archived_milvus()?;
    milvus.start_store_on("empty")?;
    milvus.backup("take")?;

    let earlier = milvus.backup_ok("restore --metadata-only --data-dir new")?;
    assert_says!(earlier, "collections_are_lost");
    ensure!(earlier.contains("birds"), "{earlier}");

    let latest = milvus.backup_ok("restore --metadata-only --data-dir latest --at latest")?;
    ensure!(latest.contains("WARNING") && !latest.contains("birds"), "{latest}");
    ensure!(
        follow(&milvus, &latest.replace("--data-dir latest", "--data-dir advised"), "--timeline 1")?.contains("birds")
    );

    let drill = milvus.backup_ok("drill")?;
    assert_says!(drill, "drill_warns_of_loss");
    let after_verdict = drill.lines().nth(1).unwrap_or_default();
    ensure!(
        after_verdict.starts_with(&phrase!("drill_warns_of_loss")) && last_drill(&milvus)?["revision"] == 2,
        "{drill}"
    );
    ensure!(milvus.backup("check")?.code == 1);

    milvus.configure("retention: { keep-before-loss: false }")?;
    let accepted = milvus.backup_ok("restore --metadata-only --data-dir accepted")?;
    ensure!(!accepted.contains("WARNING"), "{accepted}");
    Ok(())
}

#[test]
fn time_between_two_timelines_does_not_lead_to_the_later_one() -> Result<()> {
    let mut milvus = archived_milvus()?;
    let between = utc_after(Duration::from_millis(50))?;
    milvus.start_store_on("empty")?;
    milvus.backup("take")?;

    let text = refused(&milvus, &format!("restore --metadata-only --data-dir new --at {between}"))?;
    ensure!(text.contains("use --timeline 1 --at latest"), "{text}");
    let restored = milvus.backup_ok("restore --metadata-only --data-dir new --timeline 1 --at latest")?;
    ensure!(restored.contains("birds"), "{restored}");
    Ok(())
}

#[test]
fn time_in_an_outage_is_reported_as_not_known() -> Result<()> {
    let milvus = archived_milvus()?;
    let before = milvus.store.revision()?;
    milvus.flush(2)?;
    let within = utc_after(Duration::from_millis(1200))?;
    milvus.flush(3)?;
    milvus.backup_ok("take")?;

    let text = milvus.restore_in_part(&format!("restore --data-dir new --to-bucket ./new-bucket --at {within}"))?;
    assert_says!(text, "time_is_in_a_gap");
    assert_says!(text, "range_of_the_gap", before, milvus.store.revision()?);
    ensure!(!says!(text, "newer_data_exists"), "{text}");
    Ok(())
}

#[test]
fn latest_says_so_if_it_is_not_the_newest_revision() -> Result<()> {
    let milvus = archived_milvus()?;
    milvus.flush(2)?;
    std::fs::remove_file(milvus.path("bucket").join(log_name(2, 1000)))?;
    milvus.backup("take")?;

    for (command, code) in [("drill", 1), ("restore --data-dir new --to-bucket ./new-bucket --dry-run", 0)] {
        let outcome = milvus.backup(command)?;
        let text = outcome.text;
        ensure!(outcome.code == code, "{text}");
        ensure!(text.lines().any(|line| line.starts_with("WARNING") && line.contains(&log_name(2, 1000))), "{text}");
    }
    let plan = milvus.backup_ok("restore --data-dir new --to-bucket ./new-bucket --dry-run")?;
    follow(&milvus, &plan.replace(" --dry-run", ""), "--partial")?;
    ensure!(milvus.path("new-bucket").join(log_name(2, 1001)).exists());
    Ok(())
}

#[test]
fn second_restore_is_above_every_revision_of_the_first() -> Result<()> {
    let mut milvus = archived_milvus()?;
    let at = milvus.store.revision()?;
    let mut seen = at;
    for data_dir in ["first", "second"] {
        milvus.backup_ok(&format!("restore --metadata-only --data-dir {data_dir} --timeline 1 --at {at}"))?;
        milvus.start_store_on(data_dir)?;
        ensure!(milvus.store.revision()? >= seen + 1_000_000_000, "the {data_dir} restore is not above {seen}");

        milvus.store.etcdctl_ok(&["put", "written", data_dir])?;
        milvus.backup_ok("take")?;
        seen = milvus.store.revision()?;
    }
    Ok(())
}

#[test]
fn unflushed_rows_are_reported_and_the_queue_is_explained_first() -> Result<()> {
    let milvus = SmallMilvus::start()?;
    milvus.flush(1)?;
    milvus.put_segment(1, GROWING)?;
    let now_secs = now_ms()? / 1000;
    let channel = "by-dev-rootcoord-dml_0_1v0";
    let checkpoint = |channel: &str, age_secs: u64| {
        let at_ms = (now_secs - age_secs) * 1000;
        let position = Message::default().bytes(1, channel).bytes(2, 7u64.to_le_bytes()).number(4, at_ms << 18);
        (format!("datacoord-meta/channel-cp/{channel}"), position.0)
    };
    milvus.put(&[
        collection(1, "birds"),
        checkpoint(channel, 600),
        collection(5, "idle"),
        checkpoint("by-dev-rootcoord-dml_0_5v0", 0),
    ])?;
    milvus.backup_ok("take")?;

    let report = milvus.backup("restore --metadata-only --data-dir new -v")?.stdout;
    let drill = milvus.backup_ok("drill")?;
    for text in [&report, &drill] {
        assert_says!(text, "rpo_of_rows", 1);
        assert_says!(text, "rpo_of_metadata");
        let rows = text.find(&phrase!("rpo_of_rows", 1)).with_context(|| text.clone())?;
        ensure!(text.find(&phrase!("rpo_of_metadata")) > Some(rows), "{text}");
        assert_says!(text, "age_of_checkpoint", "birds", 10);
        ensure!(!text.contains("idle") && !text.contains(channel), "{text}");
    }

    let report = milvus.backup("restore --metadata-only --data-dir short")?.stdout;
    let explained = report.find("--keep-queue").with_context(|| report.clone())?;
    assert_says!(report, "empty_the_queue");
    ensure!(report.find(&phrase!("empty_the_queue")) > Some(explained), "{report}");
    let kept = follow(&milvus, &report, "--keep-queue")?;
    ensure!(!says!(kept, "empty_the_queue"), "{kept}");
    assert_says!(kept, "start_milvus");
    ensure!(!kept.contains("enableGarbageCollection"), "{kept}");
    Ok(())
}

#[test]
fn drills_are_recorded_beside_a_running_backup() -> Result<()> {
    let milvus = archived_milvus()?;
    let config = milvus.path("eyrie.yaml");
    let mut tail = milvus.eyrie.tail(&["tail", "--config", config.to_str().context("a path")?])?;
    milvus.flush(2)?;
    let revision = milvus.store.revision()?;
    tail.wait("recoverable", |event| event["revision"].as_i64() >= Some(revision))?;

    milvus.backup_ok("drill")?;
    ensure!(last_drill(&milvus)?["ok"] == true);

    // this drill fails before it has a plan
    for file in std::fs::read_dir(milvus.path("archive/full/0001"))? {
        std::fs::write(file?.path(), "damaged")?;
    }
    let failed = milvus.backup("drill")?;
    ensure!(failed.code == 1 && last_drill(&milvus)?["ok"] == false, "{}", failed.text);
    tail.stop()
}

#[test]
fn a_drill_holds_its_point_until_the_end() -> Result<()> {
    let milvus = archived_milvus()?;
    let leases = milvus.path("archive/readers");
    let revision = milvus.store.revision()?;
    let script = milvus.path("check");
    std::fs::write(&script, format!("ls {}/1-{revision}-*", leases.display()))?;
    std::fs::set_permissions(&script, std::os::unix::fs::PermissionsExt::from_mode(0o700))?;

    milvus.backup_ok(&format!("drill --command {}", script.display()))?;
    ensure!(eyrie_tests::files::files(&leases).map_or(0, |leases| leases.len()) == 0);
    Ok(())
}

#[test]
fn missing_private_key_is_named_before_anything_is_written() -> Result<()> {
    let milvus = SmallMilvus::start()?;
    let mut recipients = Vec::new();
    for (segment, name) in [(1, "old.key"), (2, "new.key")] {
        let printed = milvus.eyrie.run(&["keygen", milvus.path(name).to_str().context("a path")?])?;
        let recipient = printed.lines().next().context("a public key")?.to_owned();
        milvus.configure(&format!("recipients: [{recipient}]"))?;
        milvus.flush(segment)?;
        milvus.backup_ok("take")?;
        recipients.push(recipient);
    }

    let restore = "restore --data-dir new --to-bucket ./new-bucket --identity new.key";
    let text = refused(&milvus, restore)?;
    let advice = text.split_once("Next:").context("advice")?.1;
    ensure!(advice.contains(&recipients[0]) && !advice.contains(&recipients[1]), "{text}");
    ensure!(!milvus.path("new").exists() && !milvus.path("new-bucket").exists());
    milvus.backup_ok(&format!("{restore} --identity old.key")).map(drop)
}

/// A Milvus with one flushed segment, and a complete backup of it.
fn archived_milvus() -> Result<SmallMilvus> {
    let milvus = SmallMilvus::start()?;
    milvus.flush(1)?;
    milvus.backup_ok("take")?;
    Ok(milvus)
}

/// Runs a command that must change nothing, and returns its output.
fn refused(milvus: &SmallMilvus, line: &str) -> Result<String> {
    let Outcome { code, text, .. } = milvus.backup(line)?;
    ensure!(code == 2, "`{line}` ended with {code}:\n{text}");
    Ok(text)
}

/// Runs the first command in `text` that has `flag`. It must succeed; returns its output.
fn follow(milvus: &SmallMilvus, text: &str, flag: &str) -> Result<String> {
    let mut commands = list_advice(text).filter_map(strip_program);
    let command = commands.find(|command| command.contains(flag));
    let command = command.with_context(|| format!("no command with {flag} is proposed:\n{text}"))?;
    ensure!(command.contains("--config eyrie.yaml"), "`{command}` lacks the configuration");
    let line = command.replace("--config eyrie.yaml", "");
    if line.contains("--partial") { milvus.restore_in_part(&line) } else { milvus.backup_ok(&line) }
}

/// The newest drill in the catalog.
fn last_drill(milvus: &SmallMilvus) -> Result<Value> {
    let files = std::fs::read_dir(milvus.path("archive/catalog"))?.map(|file| Ok(file?.path()));
    let mut files = files.collect::<Result<Vec<_>>>()?;
    files.sort();
    let drill = files.iter().rev().find_map(|file| {
        let text = std::fs::read_to_string(file).ok()?;
        let (_, drilled) = text.split_once("\"drilled\":")?;
        serde_json::Deserializer::from_str(drilled).into_iter().next()?.ok()
    });
    drill.context("no drill is recorded")
}

/// Lets a period pass, and returns a time at its end that is earlier than every later event.
fn utc_after(period: Duration) -> Result<String> {
    std::thread::sleep(period);
    let date = std::process::Command::new("date").args(["-u", "+%FT%T.%3NZ"]).output()?;
    std::thread::sleep(Duration::from_millis(5));
    Ok(String::from_utf8(date.stdout)?.trim().to_owned())
}
