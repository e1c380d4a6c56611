//! Restores into data directories in etcd's own format, on which the real etcd and the one inside Milvus start.

use std::path::Path;
use std::process::{Command, Output};
use std::time::Duration;

use anyhow::{Result, ensure};
use eyrie_tests::backup::{Backup, write_settings};
use eyrie_tests::binaries::Program;
use eyrie_tests::cluster::Cluster;
use eyrie_tests::milvus::{Milvus, Storage};
use eyrie_tests::place::Place;
use eyrie_tests::small_milvus::SmallMilvus;
use eyrie_tests::store::{Setup, Store};

const REFUSAL_LIMIT: Duration = Duration::from_secs(30);

#[test]
fn etcd_serves_a_restored_snapshot_with_history_leases_and_users() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let source = Setup::new(&Program::under_test()?, dir.path())?.start()?;
    let lease = source.etcdctl_ok(&["lease", "grant", "3600"])?.split(' ').nth(1).unwrap_or_default().to_owned();
    for words in [&["put", "a", "1"][..], &["put", "a", "2"], &["put", "b", "1", "--lease", &lease], &["del", "a"]] {
        source.etcdctl_ok(words)?;
    }
    source.etcdctl_ok(&["user", "add", "reader", "--no-password"])?;
    let snapshot = save(&source, dir.path())?;

    let setup = etcd_in(dir.path(), "same")?;
    ensure!(restore(&setup, &snapshot).output()?.status.success());
    let mut etcd = setup.start()?;
    for words in [&["get", "a", "--rev=3"][..], &["get", "", "--prefix"], &["lease", "list"], &["user", "list"]] {
        ensure!(etcd.etcdctl_ok(words)? == source.etcdctl_ok(words)?, "{words:?} differs");
    }
    etcd.etcdctl_ok(&["put", "later", "1"])?;
    etcd.restart()?;
    ensure!(etcd.revision()? == source.revision()? + 1);

    let setup = etcd_in(dir.path(), "bumped")?;
    ensure!(restore(&setup, &snapshot).args(["--bump-revision=1000", "--mark-compacted"]).output()?.status.success());
    let mut etcd = setup.start()?;
    etcd.restart()?;
    ensure!(etcd.revision()? == source.revision()? + 1000);
    ensure!(!etcd.etcdctl(&["get", "a", "--rev=3"])?.status.success(), "the history is not compacted");
    ensure!(etcd.etcdctl_ok(&["get", "", "--prefix"])? == "b\n1\n");
    Ok(())
}

#[test]
fn a_backup_is_restored_for_each_member_of_an_etcd_cluster() -> Result<()> {
    let milvus = SmallMilvus::start()?;
    milvus.flush(1)?;
    milvus.backup_ok("take")?;
    let upstream = Program::upstream()?;
    let mut setups = Cluster::setups(&upstream, &milvus.path("members"), 3, &[])?;
    for setup in &mut setups {
        setup.data = milvus.path("new").join(&setup.name);
    }

    let line = "restore --metadata-only --verbatim --data-dir new --data-dir-format etcd --initial-cluster";
    let line = format!("{line} {}", setups[0].initial_cluster);
    let report = milvus.backup_ok(&line)?;
    ensure!(report.contains("etcd --name m2 ") && !report.contains("eyrie serve --name"), "{report}");
    let cluster = Cluster::of(&upstream, &setups)?;
    let keys = ["get", "", "--prefix"];
    ensure!(cluster.etcdctl_ok(2, &keys)? == milvus.store.etcdctl_ok(&keys)?);
    ensure!(cluster.members[1].revision()? > 1_000_000_000);
    cluster.etcdctl_ok(0, &["put", "later", "1"])?;
    cluster.agree(&[0, 1, 2])?;

    let again = milvus.backup(&line)?;
    ensure!(again.code == 2 && again.text.contains("is an etcd data directory"), "{again:?}");
    let with_log = milvus.backup("restore --metadata-only --data-dir other --wal-dir log --data-dir-format etcd")?;
    ensure!(with_log.code == 2 && with_log.text.contains("omit --wal-dir"), "{with_log:?}");
    Ok(())
}

#[test]
fn heavy_no_server_starts_empty_on_an_interrupted_restore() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let source = Setup::new(&Program::under_test()?, dir.path())?.start()?;
    source.etcdctl_ok(&["put", "a", "1"])?;
    let snapshot = save(&source, dir.path())?;

    let mut refusals = 0;
    for nth in 1.. {
        let setup = etcd_in(dir.path(), &format!("killed-{nth}"))?;
        if killed_at(nth, &setup.data, &restore(&setup, &snapshot))?.status.success() {
            break;
        }

        let database = setup.data.join("member/snap/db");
        if setup.data.join("unfinished-restore").exists() && !database.exists() {
            ensure!(setup.data.join("member").is_file(), "etcd would start after call {nth}");
            let (_, log) = Setup { program: Program::under_test()?, ..setup.clone() }.run_to_end(REFUSAL_LIMIT)?;
            ensure!(log.contains("interrupted restore"), "after call {nth}: {log}");
            refusals += 1;
        }
        ensure!(database.exists() || restore(&setup, &snapshot).output()?.status.success(), "after call {nth}");
        let mut migrate = Command::new(&Program::under_test()?.serve[0]);
        migrate
            .args(["utl", "migrate", "--from"])
            .arg(&setup.data)
            .arg("--data-dir")
            .arg(setup.data.with_extension("copy"));
        ensure!(String::from_utf8(migrate.output()?.stdout)?.contains("revision 2, 1 key,"), "after call {nth}");
    }
    ensure!(refusals > 10, "only {refusals} calls were interrupted");
    Ok(())
}

#[test]
fn milvus_starts_on_a_directory_restored_for_its_embedded_etcd() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let place = Place::apart()?;
    let home = dir.path().join("milvus");
    let data = home.join("etcd").display().to_string();
    let variables = ["ETCD_USE_EMBED=true", &format!("ETCD_DATA_DIR={data}")];
    let start = || Milvus::start_tuned(&home, &place, "127.0.0.1:2379", Storage::Folder, &variables);

    let milvus = start()?;
    let before = milvus.session("small", "birds")?;
    ensure!(home.join("etcd/member/snap/db").exists(), "Milvus does not use its embedded etcd");
    write_settings(dir.path())?;
    let config = dir.path().join("eyrie.yaml").display().to_string();
    let eyrie = Backup::new(dir.path(), &place);
    eyrie.run(&["take", "--config", &config])?;
    drop(milvus);
    std::fs::remove_dir_all(&home)?;

    eyrie.run(&["restore", "--config", &config, "--data-dir", &data, "--data-dir-format", "etcd"])?;
    let milvus = start()?;
    ensure!(milvus.session("digest", "birds")? == before);
    Ok(())
}

/// Saves a snapshot in `dir`.
pub(crate) fn save(store: &Store, dir: &Path) -> Result<String> {
    let file = dir.join("snapshot.db").display().to_string();
    store.etcdctl_ok(&["snapshot", "save", &file])?;
    Ok(file)
}

/// The command that restores a snapshot for this etcd.
pub(crate) fn restore(etcd: &Setup, snapshot: &str) -> Command {
    let program = Program::under_test().expect("the program was built");
    let mut command = Command::new(&program.utl[0]);
    command.args(&program.utl[1..]).args(["snapshot", "restore", snapshot, "--data-dir-format", "etcd"]);
    command.args(["--name", &etcd.name, "--initial-cluster", &etcd.initial_cluster]);
    command.args(["--initial-advertise-peer-urls", &etcd.peer_url]).arg("--data-dir").arg(&etcd.data);
    command
}

/// Runs a command, and kills it before its `nth` system call that changes files in `folder`.
fn killed_at(nth: u32, folder: &Path, command: &Command) -> Result<Output> {
    let mut tracer = Command::new(env!("CARGO_BIN_EXE_fault-at"));
    tracer.args(["kill", &nth.to_string()]).arg(folder).arg(folder.with_extension("report")).arg("--");
    Ok(tracer.arg(command.get_program()).args(command.get_args()).output()?)
}

fn etcd_in(dir: &Path, name: &str) -> Result<Setup> {
    std::fs::create_dir(dir.join(name))?;
    Setup::new(&Program::upstream()?, &dir.join(name))
}
