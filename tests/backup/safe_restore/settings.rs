//! The archive's address, its login and the private key are enough for a restore.

use anyhow::{Context, Result, ensure};
use eyrie_test_support::{assert_says, phrase, says};
use eyrie_tests::binaries::Program;
use eyrie_tests::moto::Moto;
use eyrie_tests::recorded_milvus::read_live_files;
use eyrie_tests::runbook::{DATA_DIR, Machine, RESTORED, find_store_command};

const MILVUS_SETTINGS: &str = "\
common: {security: {authorizationEnabled: true, defaultRootPassword: canary}}
dataCoord: {segment: {maxSize: 77}}
";

#[test]
fn an_empty_machine_gets_its_data_and_its_settings_without_their_secrets() -> Result<()> {
    let mut machine = start()?;
    let objects = read_live_files(&machine.path("objects"))?;
    machine.run("eyrie backup take")?;
    ensure!(!machine.try_run("grep -r 'maxSize' archive")?.0, "the settings are not encrypted");
    machine.stop()?;
    machine.run(&format!("rm -r {DATA_DIR} objects eyrie eyrie.yaml milvus.yaml"))?;

    let (is_restored, refusal) = machine.try_run("eyrie restore --archive ./archive")?;
    ensure!(!is_restored && refusal.contains("--data-dir") && refusal.contains("--to-bucket"), "{refusal}");
    let report = machine.run_expecting("eyrie recover --archive ./archive --yes", RESTORED)?;
    assert_says!(report, "key_is_found", "eyrie-backup.key");
    ensure!(report.contains("common.security.authorizationEnabled: true"), "{report}");
    ensure!(read_live_files(&machine.path("objects"))? == objects, "the objects differ");

    let written = machine.run("cat eyrie-store/data-settings-*/user.yaml")?;
    ensure!(
        written.contains("77") && written.contains("defaultRootPassword") && !written.contains("canary"),
        "{written}"
    );
    ensure!(report.lines().count() <= 40, "{report}");

    let store = find_store_command(&report)?;
    ensure!(store.starts_with("eyrie serve") && store.contains("/eyrie-store/data "), "{report}");
    machine.start_store(store)?;
    machine.run("EYRIE_CONFIG= eyrie backup take").map(drop)
}

#[test]
fn the_unit_of_a_recovered_machine_starts_the_agent_without_variables() -> Result<()> {
    let mut machine = start()?;
    let server = Moto::start(&machine.path(""), &machine.place, 19900)?;
    machine.environment.extend(server.environment());
    machine.run("eyrie backup take")?;
    // a restore creates the bucket
    machine.run("eyrie restore --objects-only --to-bucket s3://backups; eyrie mirror archive s3://backups/milvus")?;
    machine.stop()?;
    machine.run(&format!("rm -r {DATA_DIR} objects archive eyrie eyrie.yaml milvus.yaml"))?;

    let report = machine.run_expecting("eyrie recover --archive s3://backups/milvus --yes", "systemctl enable")?;
    machine.start_store(find_store_command(&report)?)?;
    let command =
        machine.run("cp eyrie-backup/eyrie.yaml .; sed -n s/^ExecStart=//p eyrie-backup/eyrie-agent.service")?;
    machine.backup = Some(machine.start("backup.log", &format!("env -i {command}"))?);
    machine.wait_for_timeline(2)
}

#[test]
fn an_embedded_etcd_gets_its_directory_and_the_plan_is_printed_once() -> Result<()> {
    let mut machine = start_on(&Program::upstream()?)?;
    machine.run("echo 'etcd: {use: {embed: true}}' >> milvus.yaml; eyrie backup take")?;
    machine.stop()?;
    machine.run(&format!("rm -r {DATA_DIR} objects eyrie eyrie.yaml milvus.yaml"))?;

    let on_terminal = "echo y | TERM=dumb script -qec 'eyrie recover --archive ./archive' /dev/null";
    let output = machine.run_expecting(on_terminal, RESTORED)?;
    ensure!(machine.path("eyrie-store/data/member/snap/db").exists(), "{output}");
    ensure!(!says!(output, "start_the_store") && !output.contains("FIRST"), "{output}");
    assert_says!(output, "restore_heading");
    ensure!(
        output.matches(&phrase!("restore_heading")).count() == 1
            && output.matches(&phrase!("not_restored_heading")).count() <= 1,
        "{output}"
    );
    ensure!(output.lines().count() <= 40, "{output}");
    Ok(())
}

#[test]
fn heavy_an_empty_machine_gets_the_owners_of_the_lost_one() -> Result<()> {
    let mut machine = start()?;
    machine.run(&format!("chown -R 4711 objects; chown -R 4712 {DATA_DIR}; eyrie backup take"))?;
    machine.stop()?;
    machine.run("rm -r eyrie-store objects eyrie eyrie.yaml milvus.yaml")?;

    assert_says!(machine.run("eyrie recover --archive ./archive --yes")?, "start_as_owner", 4712);
    let others =
        machine.run(&format!("find objects eyrie-store/*/user.yaml ! -uid 4711; find {DATA_DIR} ! -uid 4712"))?;
    ensure!(others.is_empty(), "{others}");
    Ok(())
}

#[test]
fn the_settings_name_the_targets_of_each_restore() -> Result<()> {
    let mut machine = start()?;
    machine.run("eyrie backup take")?;
    let server = Moto::start(&machine.path(""), &machine.place, 19900)?;
    machine.environment.extend(server.environment());

    // beside the running original, the restored Milvus is a copy
    let report = machine.run("eyrie restore --data-dir clone --to-bucket s3://clone; cat clone-settings-*/*")?;
    for of_production in [eyrie_tests::runbook::ENDPOINT, "--keep-queue", "archive:", "eyrie agent"] {
        let (_, steps) = report.split_once("Next:").context("the steps")?;
        ensure!(!steps.contains(of_production), "{of_production}: {report}");
    }
    machine.stop()?;

    for bucket in ["first", "second"] {
        let report = machine.run(&format!("rm -rf copy; eyrie restore --data-dir copy --to-bucket s3://{bucket}"))?;
        let file =
            report.split_whitespace().find(|word| word.ends_with("/user.yaml")).with_context(|| report.clone())?;
        let written =
            std::fs::read_to_string(file)? + &std::fs::read_to_string(file.replace("user.yaml", "eyrie.yaml"))?;
        let expected = [&format!("bucketName: {bucket}"), "port: '19900'", "endpoint: http://127.0.0.1:19900"];
        ensure!(expected.iter().all(|line| written.contains(line)), "{written}");
    }
    Ok(())
}

#[test]
fn changed_settings_are_archived_while_the_backup_runs() -> Result<()> {
    let mut machine = start()?;
    machine.start_backup()?;
    machine.run("sed -i s/77/88/ milvus.yaml")?;
    machine.poll("a restore has the new settings", || {
        let restore = "rm -rf new*; sleep 3; eyrie restore --metadata-only --data-dir new >/dev/null";
        Ok(machine.run(&format!("{restore}; cat new-settings-*/user.yaml"))?.contains("'88'"))
    })?;

    let log = machine.backup.as_ref().context("the backup")?.output();
    assert_says!(log, "caught_up");
    ensure!(log.matches(&phrase!("caught_up")).count() == 1 && log.lines().count() < 8, "{log}");
    Ok(())
}

#[test]
fn commands_say_which_configuration_they_have_found() -> Result<()> {
    let machine = start()?;
    assert_says!(machine.run("eyrie backup take")?, "configuration_is_found");
    ensure!(!machine.try_run("EYRIE_CONFIG= eyrie backup list")?.0);
    ensure!(
        !machine.try_run("eyrie backup take --etcd 127.0.0.1:2379")?.0,
        "another store could get into that archive"
    );

    let of_init = "mkdir eyrie-backup; mv eyrie.yaml eyrie-backup; EYRIE_CONFIG= eyrie backup list";
    assert_says!(machine.run(of_init)?, "configuration_is_named", "eyrie-backup/eyrie.yaml");
    let help = machine.run("eyrie restore -h")?;
    ensure!(help.lines().count() <= 45, "{help}");
    Ok(())
}

/// A recorded Milvus with its settings, and the configuration of an encrypted archive.
fn start() -> Result<Machine> {
    start_on(&Program::under_test()?)
}

fn start_on(store: &Program) -> Result<Machine> {
    let mut machine = Machine::new("/var/lib/objects", "/var/lib/archive")?;
    machine.start_store_with_milvus(store)?;

    std::fs::write(machine.path("milvus.yaml"), MILVUS_SETTINGS)?;
    machine.add_milvus_settings(&format!("settings: {}", machine.path("milvus.yaml").display()))?;
    machine.encrypt("eyrie-backup.key")?;
    Ok(machine)
}
