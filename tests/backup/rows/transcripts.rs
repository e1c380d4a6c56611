//! The manual shows what its commands print, on a recording of Milvus 2.6.3. Snapshots have what its samples leave out.

use anyhow::{Result, ensure};
use eyrie_test_support::{assert_says, says};
use eyrie_tests::runbook::Runbook;

use super::recorded::Scene;

#[test]
fn the_pages_on_a_lost_etcd_show_the_plan_and_the_report() -> Result<()> {
    let mut scene = archive_recording()?;
    scene.machine.stop_and_move_aside()?;

    let plan = scene.machine.run("eyrie recover --dry-run")?;
    assert_says!(plan, "store_does_not_respond");
    assert_says!(plan, "rows_of_collections", 47, 47, 40);
    assert_says!(plan, "metadata_goes_to", "Eyrie", scene.machine.path("eyrie-store/data").display());
    assert_says!(plan, "bucket_has_objects", 40, 40);
    assert_says!(plan, "queue_is_moved_aside");
    assert_says!(plan, "nothing_written");

    let report = check_output(&scene, &Runbook::read("etcd-lost.md")?, "## 2. Recover", "--store etcd --yes")?;
    assert_says!(report, "objects_are_not_read", "eyrie backup heal --read-data");
    assert_says!(report, "old_milvus_must_not_run");
    check_recovery(&report);
    Ok(())
}

#[test]
fn an_empty_machine_is_recovered_from_an_archive_in_s3_as_its_page_shows() -> Result<()> {
    let mut scene = archive_recording()?;
    scene.machine.stop()?;
    scene.machine.run("rm -r eyrie.yaml eyrie eyrie-store/data milvus/rocksmq* milvus/user.yaml")?;
    scene.machine.run("mkdir nothing; eyrie mirror nothing s3://a-bucket --remove --remove-all-if-source-is-empty")?;
    scene.machine.environment.push(("EYRIE_CONFIG".into(), String::new()));

    // The machine has the variables that the first line exports.
    let page = Runbook::read("all-lost.md")?;
    let commands = page.block("## 2. Recover")?;
    let report = run(&scene, commands.lines().last().unwrap_or_default(), "--yes")?;
    page.check_sample("## 2. Recover", &report, &scene.machine)?;
    assert_says!(report, "no_old_queue");
    assert_says!(report, "unit_is_enabled", scene.machine.path("eyrie-backup/eyrie-agent.service").display());
    check_recovery(&report);
    Ok(())
}

#[test]
fn the_page_on_lost_objects_shows_what_recover_prints() -> Result<()> {
    let scene = archive_recording()?;
    scene.machine.run("rm -r milvus/bucket/files/insert_log; eyrie mirror milvus/bucket s3://a-bucket --remove")?;

    let report = check_output(&scene, &Runbook::read("objects-lost.md")?, "## 1. Recover", "--yes")?;
    assert_says!(report, "files_are_missing", "default.birds", 6);
    assert_says!(report, "files_are_copied", 16);
    assert_says!(report, "restart_milvus");
    Ok(())
}

#[test]
fn the_page_on_a_corrupt_queue_shows_the_diagnosis_and_the_report() -> Result<()> {
    let scene = archive_recording()?;
    scene.machine.run("for role in mixcoord datanode indexnode proxy querynode streamingnode; do etcdctl del --prefix by-dev/meta/session/$role; done")?;
    scene.backup("take")?;
    scene.machine.run("for file in milvus/rocksmq/MANIFEST-*; do echo 'not a manifest of RocksDB' > $file; done")?;

    let page = Runbook::read("queue-corrupt.md")?;
    let (is_intact, refused) = scene.machine.try_run(&page.inline("eyrie recover --dry-run")?)?;
    ensure!(!is_intact, "{refused}");
    assert_says!(refused, "queue_is_unusable", scene.machine.path("milvus/rocksmq/MANIFEST-").display());
    assert_says!(refused, "new_queue_is_advised", "eyrie recover --at latest");

    let report = scene.machine.run_to_code(&format!("{} --yes 2>errors", page.block("## 2.")?), 4)?;
    page.check_sample("## 2.", &report, &scene.machine)?;
    assert_says!(report, "old_queue_is_not_restored");
    check_recovery(&report);
    Ok(())
}

#[test]
fn the_page_on_restore_shows_a_plan_and_verbose_output_has_requests_and_causes() -> Result<()> {
    let scene = archive_recording()?;
    let plan = check_output(&scene, &Runbook::read_page("restore.md")?, "## Clone Milvus", "")?;
    assert_says!(plan, "rows_of_collections", 47, 47, 40);
    assert_says!(plan, "objects_are_to_be_copied", 40, 40);
    assert_says!(plan, "nothing_written");

    let plan = scene.backup("restore -vv --objects-only --into-existing --dry-run")?;
    let requests = ["debug: read s3://backups/milvus/catalog/", "debug: list s3://a-bucket"];
    ensure!(requests.iter().all(|request| plan.contains(request)), "{plan}");

    let take = "eyrie backup take --etcd http://127.0.0.1:2379 --archive /proc/archive";
    let (short, long) = (scene.machine.try_run(take)?.1, scene.machine.try_run(&format!("{take} -v"))?.1);
    ensure!(!says!(short, "cause_label") && !short.contains("debug: "), "{short}");
    assert_says!(long, "cause_line");
    Ok(())
}

/// The archive is in S3.
fn archive_recording() -> Result<Scene> {
    let scene = Scene::unpack("2.6.3-rocksmq", true)?;
    scene.create_bucket("backups")?;
    scene.machine.run("sed -i \"s|^archive: .*|archive: 's3://backups/milvus'|\" eyrie.yaml")?;
    scene.machine.run("echo 'common: {security: {authorizationEnabled: true}}' > milvus/user.yaml")?;
    scene.machine.add_milvus_settings(&format!("settings: {}", scene.machine.path("milvus/user.yaml").display()))?;
    scene.put_revisions("before")?;
    scene.put_revisions("from")?;
    scene.backup("take")?;
    Ok(scene)
}

/// Runs the command after these words, compares its standard output with the sample that follows, and returns it.
fn check_output(scene: &Scene, page: &Runbook, after: &str, flags: &str) -> Result<String> {
    let printed = run(scene, &page.block(after)?, flags)?;
    page.check_sample(after, &printed, &scene.machine)?;
    Ok(printed)
}

/// The standard output of a command that must succeed.
fn run(scene: &Scene, command: &str, flags: &str) -> Result<String> {
    scene.machine.run(&format!("{command} {flags} 2>errors || (cat errors; false)"))
}

/// Checks what the report of every recovery says.
fn check_recovery(report: &str) {
    assert_says!(report, "rows_of_collections", 47, 47, 40);
    assert_says!(report, "replayed_rows_can_be_lost");
    assert_says!(report, "later_changes_are_lost");
    assert_says!(report, "keys_are_counted", "eyrie ctl --endpoints http://127.0.0.1:2379 get by-dev --prefix");
    assert_says!(report, "settings_are_needed", "etcd.rootPath: by-dev");
    assert!(report.contains("common.security.authorizationEnabled: true"), "{report}");
    assert_says!(report, "result_is_checked", "eyrie status");
}
