//! `eyrie init --from`, for a real Milvus with an embedded etcd and local storage.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::thread::JoinHandle;

use anyhow::{Context, Result, ensure};
use eyrie_test_support::{assert_says, says};
use eyrie_tests::binaries::Program;
use eyrie_tests::place::{Place, wait_until};
use eyrie_tests::store::{Setup, Store, bounded};

use super::machine::{LIMIT, Machine};

const INIT: &str = "init --from milvus/configs/milvus.yaml --archive archive";
const READ: &str = "--config eyrie-backup/eyrie.yaml --identity eyrie-backup.key";

#[test]
fn one_command_protects_a_real_milvus_with_an_embedded_etcd() -> Result<()> {
    let machine = Machine { place: Place::apart()?, dir: tempfile::tempdir()? };
    let milvus = machine.start_milvus()?;
    milvus.session("small", "birds")?;

    refuse_wrong_settings(&machine)?;
    let printed = machine.backup(INIT, 0)?;
    assert_says!(printed, "milvus_is_protected");
    assert_says!(printed, "drill_succeeded");
    assert_says!(printed, "same_disk");
    ensure!(printed.contains("eyrie-backup.key"), "{printed}");
    // with the agent's configuration and its copy of the key
    let shown = machine.backup("show", 0)?;
    ensure!(shown.contains("birds"), "{shown}");
    assert_says!(machine.backup("drill", 0)?, "drill_succeeded");

    let installed = || -> Result<_> {
        let config = machine.path("eyrie-backup/eyrie.yaml").metadata()?.modified()?;
        Ok((machine.agents(), config, std::fs::read(machine.path("eyrie-backup.key"))?))
    };
    let before = installed()?;
    assert_says!(machine.backup(INIT, 0)?, "last_drill_succeeded");
    ensure!(before.0.len() == 1 && installed()? == before, "the second run has changed something");

    milvus.python("milvus_session.py", &["unflushed", "birds"])?;
    let has_rows = || -> Result<()> {
        let history = machine.backup(&format!("history -v {READ}"), 0)?;
        ensure!(says!(history, "rows_inserted", 20), "{history}");
        Ok(())
    };
    wait_until(LIMIT, || has_rows().is_ok());
    has_rows()?;

    let logs = machine.path("milvus/objects/stats_log");
    let away = machine.path("milvus/away");
    std::fs::rename(&logs, &away)?;
    assert_says!(machine.backup(INIT, 1)?, "files_are_lost");
    std::fs::rename(&away, &logs)?;

    machine.end_agent()?;
    let refusal = machine.backup(INIT, 2)?;
    ensure!(refusal.contains("--continue-archive"), "{refusal}");
    assert_says!(machine.backup(&format!("{INIT} --continue-archive"), 0)?, "milvus_is_protected");

    machine.end_agent()?;
    ensure!(!says!(printed, "archive_is_not_encrypted"), "{printed}");
    continue_clear_archive(&machine)?;

    drop(milvus);
    assert_says!(machine.backup(INIT, 1)?, "etcd_does_not_respond");
    Ok(())
}

#[test]
fn a_pulsar_that_cannot_be_read_is_refused_until_a_setting_is_stated() -> Result<()> {
    let machine = Machine { place: Place::apart()?, dir: tempfile::tempdir()? };
    let milvus = machine.start_milvus()?;
    milvus.session("small", "birds")?;

    let file = machine.path("milvus/configs/user.yaml");
    let settings = std::fs::read_to_string(&file).unwrap_or_default().replace("mq: { type: rocksmq }", "");
    std::fs::write(file, settings + "\nmq: {type: pulsar}\npulsar: {address: 127.0.0.1}")?;
    let refusal = machine.backup(INIT, 2)?;
    assert_says!(refusal, "queue_is_unreadable", "127.0.0.1:6650", "connection refused");
    ensure!(refusal.contains("--no-queue") && machine.agents().is_empty(), "{refusal}");
    assert_says!(machine.backup(&format!("{INIT} --no-queue"), 0)?, "restore_can_lose_writes", "60s");

    keep_edits_and_overrides(&machine)?;
    follow_stored_queue(&machine)
}

#[test]
fn the_agent_of_another_milvus_at_the_same_address_is_no_protection() -> Result<()> {
    let place = Place::apart()?;
    let dir = tempfile::tempdir()?;
    let store = Setup { place: place.clone(), ..Setup::new(&Program::under_test()?, dir.path())? }.start()?;
    let first = create_empty_milvus(&store, &place, "first")?;
    let second = create_empty_milvus(&store, &place, "second")?;
    let init = format!("{INIT} --no-queue --continue-archive");

    // The archive of the first Milvus is recent enough to pass `check` and the drill.
    assert_says!(first.backup(&init, 0)?, "backup_works");
    first.end_agent()?;
    assert_says!(second.backup(&init, 0)?, "backup_works");
    let printed = first.backup(&init, 1)?;
    ensure!(!says!(printed, "backup_works"), "{printed}");
    assert_says!(printed, "set_another_address");

    let file = first.path("eyrie-backup/eyrie.yaml");
    std::fs::write(&file, std::fs::read_to_string(&file)?.replace("127.0.0.1:9180", "127.0.0.1:9181"))?;
    assert_says!(first.backup(&init, 0)?, "backup_works");

    // The agent keeps running at the address that it had at its start.
    std::fs::write(&file, std::fs::read_to_string(&file)?.replace("127.0.0.1:9181", "127.0.0.1:9180"))?;
    assert_says!(first.backup(&init, 1)?, "other_agent_responds");

    let status = place.get("http://127.0.0.1:9181/status").context("the agent does not respond")?;
    first.end_agent()?;
    second.end_agent()?;
    let imitation = imitate_agent_that_exits(&first, status)?;
    assert_says!(first.backup(&init, 1)?, "agent_has_stopped");
    imitation.join().expect("the imitation has panicked")
}

/// Starts a process that looks like the machine's agent. The process exits as soon as the port 9180 is asked for the
/// `status`, which is that of a healthy agent.
fn imitate_agent_that_exits(machine: &Machine, status: String) -> Result<JoinHandle<Result<()>>> {
    let listener = machine
        .place
        .runtime()?
        .block_on(async { tokio::spawn(async { TcpListener::bind("127.0.0.1:9180") }).await })??;
    let folder = machine.path("eyrie-backup");
    let mut process = start_imitation(&folder)?;

    Ok(std::thread::spawn(move || {
        let (mut connection, _) = listener.accept()?;
        BufReader::new(&connection).lines().find(|line| line.as_ref().map_or(true, String::is_empty));
        process.wait()?;
        write!(connection, "HTTP/1.0 200 OK\r\n\r\n{status}")?;
        Ok(())
    }))
}

/// Starts a process with the command line of an agent. The process runs until `wait` closes its input.
fn start_imitation(folder: &Path) -> Result<Child> {
    let mut shell = Command::new("sh");
    shell.args(["-c", "echo; read line", "eyrie", "agent", "--config", "eyrie.yaml"]);
    shell.current_dir(folder).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut process = shell.spawn()?;
    process.stdout.take().context("no output")?.read_exact(&mut [0])?;
    Ok(process)
}

/// The files and the key that a Milvus without collections leaves.
fn create_empty_milvus(store: &Store, place: &Place, root: &str) -> Result<Machine> {
    let machine = Machine { place: place.clone(), dir: tempfile::tempdir()? };
    let objects = machine.path("milvus/objects");
    std::fs::create_dir_all(&objects)?;
    std::fs::create_dir_all(machine.path("milvus/configs"))?;

    let settings = format!(
        "etcd: {{endpoints: '{}', rootPath: {root}}}\ncommon: {{storageType: local}}\nlocalStorage: {{path: {}}}\n",
        store.endpoint(),
        objects.display()
    );
    std::fs::write(machine.path("milvus/configs/milvus.yaml"), settings)?;
    store.etcdctl_ok(&["put", &format!("{root}/meta/session/id"), "1"])?;
    Ok(machine)
}

/// The files still name Pulsar, as after a switch of the queue in Milvus 2.6.14 or later.
fn follow_stored_queue(machine: &Machine) -> Result<()> {
    let mut put = machine.place.command(&Program::under_test()?.serve[0]);
    put.args(["ctl", "--endpoints=127.0.0.1:2379", "put", "by-dev/config/mqtype", "rocksmq"]);
    ensure!(bounded(&mut put, LIMIT)?.status.success(), "the key was not written");

    let printed = machine.backup(&format!("{INIT} --set mq.type"), 0)?;
    assert_says!(printed, "etcd_overrides_setting", "mq.type", "rocksmq");
    assert_says!(printed, "loss_of_few_seconds");
    Ok(())
}

fn keep_edits_and_overrides(machine: &Machine) -> Result<()> {
    let file = machine.path("eyrie-backup/eyrie.yaml");
    std::fs::write(&file, std::fs::read_to_string(&file)?.replace("max-unflushed: 60s", "max-unflushed: 90s"))?;
    assert_says!(machine.backup(&format!("{INIT} --replace --no-queue"), 0)?, "loss_of_period", "90s");

    assert_says!(machine.backup(&format!("{INIT} --replace --set mq.type=rocksmq"), 0)?, "loss_of_few_seconds");
    assert_says!(machine.backup(&format!("{INIT} --replace"), 0)?, "loss_of_few_seconds");
    assert_says!(machine.backup(&format!("{INIT} --notify http://127.0.0.1:9/hook"), 2)?, "notice_not_delivered");
    Ok(())
}

/// Continues an archive that was begun without a key, and follows the warning back to the encrypted archive.
fn continue_clear_archive(machine: &Machine) -> Result<()> {
    let objects = machine.path("milvus/objects");
    let config = format!(
        "source: {{endpoints: ['127.0.0.1:2379']}}\narchive: {}\nmilvus: {{bucket: {}}}",
        machine.path("clear").display(),
        objects.display()
    );
    std::fs::write(machine.path("clear.yaml"), config)?;
    machine.backup("take --config clear.yaml", 0)?;

    assert_says!(
        machine.backup("init --from milvus/configs/milvus.yaml --archive clear --replace --continue-archive", 0)?,
        "archive_is_not_encrypted"
    );
    machine.end_agent()?;
    let printed = machine.backup(&format!("{INIT} --replace --continue-archive"), 0)?;
    assert_says!(printed, "milvus_is_protected");
    ensure!(!says!(printed, "archive_is_not_encrypted"), "{printed}");
    machine.end_agent()
}

fn refuse_wrong_settings(machine: &Machine) -> Result<()> {
    let user = machine.path("milvus/configs/user.yaml");
    let own = std::fs::read_to_string(&user).ok();
    let settings = own.clone().map_or_else(|| std::fs::read_to_string(user.with_file_name("milvus.yaml")), Ok)?;
    let refuse = |right: &str, wrong: &str| {
        std::fs::write(&user, settings.replace(right, wrong))?;
        machine.backup(INIT, 2)
    };
    assert_says!(refuse("rootPath: by-dev", "rootPath: other")?, "no_milvus_at_root");
    let refusal = refuse("/rocksmq }", "/nowhere }")?;
    ensure!(refusal.contains("--no-queue"), "{refusal}");
    own.map_or_else(|| std::fs::remove_file(&user), |own| std::fs::write(&user, own))?;

    assert_says!(
        machine.backup("init --from milvus/configs/milvus.yaml --archive milvus/objects/archive", 2)?,
        "archive_overlaps"
    );
    ensure!(std::fs::read_dir(machine.dir.path())?.count() == 1, "a refused run has left files");
    Ok(())
}
