//! A rehearsal on a spare machine, while production and its backup run. The spare machine reaches the archive and the bucket
//! with Woodpecker's logs, but production's store listens on a loopback of its own.

use anyhow::{Result, ensure};
use eyrie_test_support::{assert_says, phrase};
use eyrie_tests::backup::run_concurrently;
use eyrie_tests::files::files;
use eyrie_tests::moto::Moto;
use eyrie_tests::runbook::Machine;

use super::recorded::Scene;

const IN_PLACE: [&str; 4] = [
    "recover --archive $PRODUCTION/archive --yes",
    "recover --archive $PRODUCTION/archive --yes --at latest",
    "restore --config $PRODUCTION/eyrie.yaml --into-existing",
    "restore --config $PRODUCTION/eyrie.yaml --metadata-only",
];

#[test]
fn a_store_at_a_closed_port_is_not_lost_while_the_archive_grows() -> Result<()> {
    let (production, spare) = start()?;
    expect_refusals(&production, &spare, IN_PLACE)?;

    // the advice
    let before = files(&production.path("milvus"))?;
    let targets = "--data-dir copy --to-bucket /var/lib/objects --to-queue woodpecker:///var/lib/objects/wp/files/wp";
    let report = spare.run(&format!("eyrie restore --archive $PRODUCTION/archive {targets}"))?;
    assert_says!(report, "restore_is_verified");
    assert_says!(report, "own_endpoints", "etcd.endpoints");
    ensure!(files(&production.path("milvus"))? == before, "the rehearsal has changed production's files");
    Ok(())
}

#[test]
fn an_empty_store_at_the_same_address_proves_no_loss() -> Result<()> {
    let (production, mut spare) = start()?;
    spare.start_store("eyrie serve --data-dir empty")?;
    expect_refusals(&production, &spare, IN_PLACE)
}

#[test]
fn targets_that_include_the_bucket_or_the_queue_of_production_are_refused() -> Result<()> {
    let (production, spare) = start()?;
    let restore = "restore --config $PRODUCTION/eyrie.yaml --move-queue-aside --to-bucket";
    let same_bucket = format!("{restore} $PRODUCTION/milvus/objects --into-existing");
    let same_queue = format!("{restore} /var/lib/objects");
    expect_refusals(&production, &spare, [same_bucket.as_str(), same_queue.as_str()])
}

#[test]
fn the_bucket_of_production_is_recognized_however_it_is_named() -> Result<()> {
    let mut scene = Scene::unpack("2.6.3-rocksmq", true)?;
    // without an endpoint, the bucket would follow the variable
    let file = scene.machine.path("eyrie.yaml");
    let bucket = "{url: s3://a-bucket, endpoint: 'http://127.0.0.1:9000'}";
    std::fs::write(&file, std::fs::read_to_string(&file)?.replace("'s3://a-bucket'", bucket))?;
    scene.put_revisions("before")?;
    scene.put_revisions("from")?;
    scene.backup("take")?;
    scene.machine.stop()?;
    let machine = &scene.machine;
    let _unreadable_store = Moto::start(&machine.path(""), &machine.place, 2379)?;

    let restore = "eyrie restore --data-dir new --empty-queue --to-bucket s3://a-bucket";
    let other_name = "AWS_ENDPOINT_URL=http://127.0.0.2:9000";
    let lines = [
        ("", "--into-existing --config eyrie.yaml --to-bucket-root files"),
        ("", "--into-existing --archive ./archive"),
        (other_name, "--into-existing --archive ./archive"),
        (other_name, "--metadata-only --archive ./archive"),
    ];
    run_concurrently(lines, |(variable, flags)| {
        let (is_done, text) = machine.try_run(&format!("{variable} EYRIE_CONFIG= {restore} {flags}"))?;
        ensure!(!is_done, "{flags}: {text}");
        assert_says!(text, "bucket_may_be_intact");
        Ok(())
    })?;
    ensure!(!machine.path("new").exists(), "a data directory was written");
    Ok(())
}

#[test]
fn a_running_milvus_neither_loses_its_queue_nor_shares_its_bucket() -> Result<()> {
    let (production, _spare) = start()?;
    let before = files(&production.path("milvus"))?;
    let text = restore_beside_running_milvus(
        &production,
        &[
            "--at latest --into-existing --move-queue-aside",
            "--into-existing --to-queue woodpecker:///var/lib/second/wp/files/wp",
            "--metadata-only --empty-queue",
            "--metadata-only --empty-queue --dry-run",
        ],
    )?;

    ensure!(text.matches(&phrase!("milvus_is_running")).count() == 4, "{text}");
    ensure!(!production.path("new").exists(), "{text}");
    assert_says!(text, "stop_milvus_first");
    ensure!(files(&production.path("milvus"))? == before, "the bucket or the queue has changed");
    Ok(())
}

#[test]
fn a_running_milvus_does_not_share_its_emptied_bucket_after_a_loss_of_collections() -> Result<()> {
    let (mut production, _spare) = start()?;
    let revision = &production.run_json("etcdctl get none -w json")?["header"]["revision"];
    production.run("etcdctl del --prefix by-dev/meta/root-coord/database/collection-info/")?;
    production.wait_for_backup()?;
    production.backup = None;
    production.run("rm -r milvus/objects/*")?;

    let text = restore_beside_running_milvus(&production, &[&format!("--at {revision} --empty-queue")])?;
    ensure!(!production.path("new").exists(), "{text}");
    assert_says!(text, "milvus_is_running");
    ensure!(files(&production.path("milvus/objects"))?.is_empty(), "the bucket has changed");
    Ok(())
}

/// Runs a restore with each of these flags, while the store has a session of Milvus and its clock advances.
fn restore_beside_running_milvus(production: &Machine, restores: &[&str]) -> Result<String> {
    let restores: String =
        restores.iter().map(|flags| format!("eyrie restore --data-dir new {flags} || true; ")).collect();
    production.run(&format!(
        r#"etcdctl put by-dev/meta/session/mixcoord '{{"ServerID":1,"ServerName":"mixcoord","Version":"2.6.3"}}'
        ({restores} touch ended) &
        until [ -e ended ]; do etcdctl put by-dev/kv/gid/timestamp "$(date +%T)"; sleep 1; done"#
    ))
}

/// Returns production, and the spare machine.
fn start() -> Result<(Machine, Machine)> {
    let scene = Scene::unpack("2.6.3-local", true)?;
    scene.put_revisions("before")?;
    scene.put_revisions("from")?;
    scene.backup("take")?;

    // only the running backup can archive this revision
    let mut production = scene.machine;
    production.run("etcdctl put later 1")?;
    production.start_backup()?;

    let mut spare = Machine::new("unused", "unused")?;
    spare.run("rm eyrie.yaml")?;
    let folder = production.path("").display().to_string();
    spare.environment.push(("PRODUCTION".into(), folder.trim_end_matches('/').to_owned()));
    spare.environment.push(("EYRIE_CONFIG".into(), String::new()));
    Ok((production, spare))
}

fn expect_refusals<const N: usize>(production: &Machine, spare: &Machine, lines: [&str; N]) -> Result<()> {
    let before = files(&production.path("milvus"))?;
    run_concurrently(lines, |line| {
        let text = spare.run(&format!("eyrie backup {line} --data-dir new || echo \"exit code $?.\""))?;
        let expected = ["exit code 2.", "drill", "--to-bucket"];
        ensure!(expected.iter().all(|words| text.contains(words)), "{line}:\n{text}");
        assert_says!(text, "agent_is_archiving");
        Ok(())
    })?;

    ensure!(files(&production.path("milvus"))? == before, "production's bucket or queue has changed");
    ensure!(!spare.path("new").exists(), "a data directory was written");

    // the archive has the same writer and the same timeline
    production.run("etcdctl put later 2")?;
    production.wait_for_backup()?;
    ensure!(production.timelines()?.len() == 1);
    Ok(())
}
