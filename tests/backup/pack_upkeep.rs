//! Packs in verification, retention and replicas, with real processes.

use std::fs;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use eyrie_test_support::{assert_says, says};
use eyrie_tests::files::files;
use eyrie_tests::place::wait_until;
use eyrie_tests::small_milvus::{FLUSHED, SmallMilvus, log_name};

use crate::backup::holds::snapshot_with;
use crate::backup::replicas::{Agent, agent_settings, keygen, restore, status};

const TIMEOUT: Duration = Duration::from_secs(90);
/// Keeps as little as a policy can.
const SHORT_RETENTION: &str = "retention: { fulls: [], keep-last: 1, tail: 1m, min-age: 1s, superseded: 1s }";
/// Longer than its `min-age`.
const PAUSE: Duration = Duration::from_millis(1200);

#[test]
fn an_append_only_agent_repacks_without_a_key_and_another_process_deletes() -> Result<()> {
    let milvus = SmallMilvus::start()?;
    let (port, agent) = agent_settings()?;
    let recipient = keygen(&milvus)?;
    let pack =
        take_a_pack(&milvus, &format!("recipients: [{recipient}]\nappend-only: true\n{agent}\n{SHORT_RETENTION}"))?;
    leave_a_quarter_in_use(&milvus)?;

    let _agent = Agent::start(&milvus)?;
    milvus.flush(6)?;
    let is_copied = || files(&milvus.path("archive/objects/insert_log/1/2/6")).is_ok_and(|files| files.len() == 2);
    ensure!(wait_until(TIMEOUT, is_copied), "{}", status(port));
    std::thread::sleep(PAUSE);
    let expired = milvus.backup_ok("expire")?;
    assert_says!(expired, "repack_is_planned", 2, 1);
    ensure!(milvus.path(&pack).exists(), "{expired}");

    std::thread::sleep(PAUSE);
    let expired = milvus.backup_ok("expire")?;
    ensure!(!milvus.path(&pack).exists(), "{expired}");
    milvus.backup_ok("verify --read-data")?;
    restore(&milvus, "--identity key --at latest", &[4, 5, 6, 7])
}

#[test]
fn a_rebuilt_catalog_knows_the_uses_of_repacked_objects() -> Result<()> {
    let milvus = SmallMilvus::start()?;
    let pack = take_a_pack(&milvus, SHORT_RETENTION)?;
    leave_a_quarter_in_use(&milvus)?;
    std::thread::sleep(PAUSE);
    milvus.backup_ok("expire")?;
    std::thread::sleep(PAUSE);
    let expired = milvus.backup_ok("expire")?;
    ensure!(!milvus.path(&pack).exists(), "{expired}");

    fs::remove_dir_all(milvus.path("archive/catalog"))?;
    milvus.backup_ok("rebuild")?;
    let verified = milvus.backup("verify --read-data")?.text;
    assert_says!(verified, "checked_files_intact");
    ensure!(!verified.contains("DAMAGE"), "{verified}");
    restore(&milvus, "--partial --at latest", &[4, 5, 7])?;

    let taken = milvus.backup_ok("take")?;
    assert_says!(taken, "catalog_was_rebuilt");
    assert_says!(expired, "repack_is_named");
    Ok(())
}

#[test]
fn shards_find_a_flipped_byte_in_a_pack_and_a_replica_heals_it() -> Result<()> {
    let milvus = SmallMilvus::start()?;
    let pack = milvus.path(take_a_pack(&milvus, "")?);
    milvus.backup_ok("copy --to ./replica")?;
    let good = fs::read(&pack)?;
    let mut bytes = good.clone();
    bytes[5] ^= 1;
    fs::write(&pack, bytes)?;

    for flags in ["--shard 1/2", "--read-data --shard 3/2", "--read-data --finish-shards 0"] {
        assert_eq!(milvus.backup(&format!("verify {flags}"))?.code, 2, "{flags}");
    }
    let first = milvus.backup("verify --read-data --shard 1/2")?;
    let early = milvus.backup("verify --read-data --finish-shards 2")?;
    ensure!(early.code == 2, "{}", early.text);
    assert_says!(early.text, "shard_not_run", "2/2");
    ensure!(early.text.contains("`eyrie backup verify --read-data --shard I/2 --config eyrie.yaml`"), "{}", early.text);
    let second = milvus.backup("verify --read-data --shard 2/2")?;
    ensure!(first.code + second.code == 1, "{}{}", first.text, second.text);

    let last = milvus.backup("verify --read-data --finish-shards 2")?;
    ensure!(last.code == 1 && last.text.matches("DAMAGE:").count() == 1, "{}", last.text);
    let again = milvus.backup("verify --read-data --finish-shards 2")?;
    ensure!(again.code == 2, "{}", again.text);
    assert_says!(again.text, "nothing_to_finish");

    // a replica records nothing, and yet its results count only once
    let on_replica = |flags: &str| milvus.backup(&format!("verify --archive ./replica --read-data {flags}"));
    ensure!(on_replica("--shard 1/1")?.code == 0 && on_replica("--finish-shards 1")?.code == 0);
    ensure!(on_replica("--finish-shards 1")?.code == 2);

    milvus.backup_ok("verify --read-data --repair --from ./replica")?;
    ensure!(fs::read(&pack)? == good);
    restore(&milvus, "--at latest", &[1, 2, 3, 4])
}

#[test]
fn a_hold_of_a_point_that_a_replica_has_expired_raises_an_alarm() -> Result<()> {
    let milvus = SmallMilvus::start()?;
    let (port, agent) = agent_settings()?;
    let replica = milvus.path("replica").display().to_string();
    milvus
        .configure(&format!("replicas: [{{name: near, every: 1s, archive: {replica}, {SHORT_RETENTION}}}]\n{agent}"))?;
    let revision = snapshot_with(&milvus, 1)?;
    snapshot_with(&milvus, 2)?;
    milvus.backup_ok("copy")?;
    milvus.backup_ok("verify --read-data --record --replica near")?;
    std::thread::sleep(PAUSE);
    milvus.backup_ok("expire --replica near")?;
    milvus.backup_ok(&format!("hold late --at {revision}"))?;
    let copied = milvus.backup("copy")?;
    ensure!(
        copied.code == 1 && copied.text.contains("release late") && !copied.text.contains("--repair"),
        "{copied:?}"
    );

    let _agent = Agent::start(&milvus)?;
    let log = || fs::read_to_string(milvus.path("agent.log")).unwrap_or_default();
    wait_until(TIMEOUT, || says!(log(), "alarm_began", "replica_damaged"));
    assert_says!(log(), "alarm_began", "replica_damaged");
    milvus.backup_ok("release late")?;
    ensure!(wait_until(TIMEOUT, || status(port)["replicas"][0]["has_alarm"] == false), "{}", log());
    Ok(())
}

/// Drops the segments 1 to 3, and verifies snapshots with the new segments 5 and 7.
fn leave_a_quarter_in_use(milvus: &SmallMilvus) -> Result<()> {
    for segment in 1..=3 {
        for key in [format!("s/1/2/{segment}"), format!("binlog/1/2/{segment}/100")] {
            milvus.store.etcdctl_ok(&["del", &format!("by-dev/meta/datacoord-meta/{key}")])?;
        }
    }
    // after a gap, they count as used up to the first snapshot
    snapshot_with(milvus, 5)?;
    snapshot_with(milvus, 7)?;
    milvus.backup_ok("verify --read-data").map(drop)
}

/// Backs up the segments 1 to 4 in one pack, and returns its file.
fn take_a_pack(milvus: &SmallMilvus, settings: &str) -> Result<String> {
    milvus.configure(settings)?;
    let config = fs::read_to_string(milvus.path("eyrie.yaml"))?.replace("milvus: { ", "milvus: { pack-from: 8, ");
    fs::write(milvus.path("eyrie.yaml"), config)?;

    let mut state: u64 = 1;
    let mut random_byte = || {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        state.to_be_bytes()[0]
    };
    for segment in 1..=4 {
        for log in [1000, 1001] {
            milvus.write_object(&log_name(segment, log), (0..4000).map(|_| random_byte()).collect::<Vec<u8>>())?;
        }
        milvus.put_segment(segment, FLUSHED)?;
    }
    milvus.backup_ok("take")?;
    let name = files(&milvus.path("archive/packs"))?.into_keys().next().context("a pack")?;
    Ok(format!("archive/packs/{name}"))
}
