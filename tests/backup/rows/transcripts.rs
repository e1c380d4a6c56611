//! The manual shows what its commands print, on a recording of Milvus 2.6.3. `EYRIE_BLESS=1` renews the pages.

use anyhow::{Result, ensure};
use eyrie_test_support::{assert_says, says};
use eyrie_tests::runbook::Runbook;

use super::recorded::Scene;

#[test]
fn the_pages_on_a_lost_etcd_show_the_plan_and_the_report() -> Result<()> {
    let mut scene = archive_recording()?;
    let runbook = Runbook::read("etcd-lost.md")?;
    scene.machine.stop_and_move_aside(&runbook)?;

    check_output(&scene, &Runbook::read_page("recover.md")?, "## An example", "", "it prints the plan")?;
    check_output(&scene, &runbook, "## 2. Recover", "--yes", "It then reports")
}

#[test]
fn an_empty_machine_is_recovered_from_an_archive_in_s3_as_its_page_shows() -> Result<()> {
    let mut scene = archive_recording()?;
    scene.machine.stop()?;
    scene.machine.run("rm -r eyrie.yaml eyrie eyrie-store/data milvus/rocksmq* milvus/user.yaml")?;
    scene.machine.run("mkdir nothing; eyrie mirror nothing s3://a-bucket --remove --remove-all-if-source-is-empty")?;
    scene.machine.environment.push(("EYRIE_CONFIG".into(), String::new()));

    check_output(&scene, &Runbook::read("all-lost.md")?, "On an empty machine", "--yes", "It then reports")
}

#[test]
fn the_page_on_lost_objects_shows_what_recover_prints() -> Result<()> {
    let scene = archive_recording()?;
    scene.machine.run("rm -r milvus/bucket/files/insert_log; eyrie mirror milvus/bucket s3://a-bucket --remove")?;

    check_output(&scene, &Runbook::read("objects-lost.md")?, "## 1. Recover", "--yes", "It then reports")
}

#[test]
fn the_page_on_a_corrupt_queue_shows_the_diagnosis_and_the_report() -> Result<()> {
    let scene = archive_recording()?;
    scene.machine.run("for role in mixcoord datanode indexnode proxy querynode streamingnode; do etcdctl del --prefix by-dev/meta/session/$role; done")?;
    scene.backup("take")?;
    scene.machine.run("for file in milvus/rocksmq/MANIFEST-*; do echo 'not a manifest of RocksDB' > $file; done")?;

    let page = Runbook::read("queue-corrupt.md")?;
    let (is_intact, refused) = scene.machine.try_run(&page.block("## 1.")?)?;
    ensure!(!is_intact, "{refused}");
    page.check_transcript("It changes nothing", &refused, &scene.machine)?;
    // the page may have been renewed
    check_output(&scene, &Runbook::read("queue-corrupt.md")?, "## 2.", "--yes", "It then reports")
}

#[test]
fn the_page_on_restore_shows_a_plan_and_verbose_output_has_requests_and_causes() -> Result<()> {
    let scene = archive_recording()?;
    check_output(&scene, &Runbook::read_page("restore.md")?, "For a second Milvus", "", "It prints")?;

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

/// Runs the command after the words `command`, and compares its standard output with the block after the words `output`.
fn check_output(scene: &Scene, page: &Runbook, command: &str, flags: &str, output: &str) -> Result<()> {
    let printed = scene.machine.run(&format!("{} {flags} 2>errors || (cat errors; false)", page.block(command)?))?;
    page.check_transcript(output, &printed, &scene.machine)
}
