//! Sources of every release of etcd that is read: 3.5 by upstream's own server, 3.6 and 3.7 by files in their format. An etcd 3.5
//! does not look at the storage version, so it serves and sends a database of theirs unchanged.

use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use eyrie_tests::backup::Backup;
use eyrie_tests::binaries::Program;
use eyrie_tests::etcd_files::{Database, Log};
use eyrie_tests::place::Place;
use eyrie_tests::store::{Setup, Store, bounded};
use eyrie_tests::verdict::Verdict;
use serde_json::Value;

const LIMIT: Duration = Duration::from_secs(60);

#[test]
fn snapshots_and_data_directories_of_every_release_are_served_with_upstreams_digest() -> Verdict {
    Ok(moved()?)
}

#[test]
fn a_running_etcd_of_every_release_is_backed_up_and_restored() -> Verdict {
    Ok(backed_up()?)
}

#[test]
fn later_releases_are_rejected_by_name_by_every_command() -> Verdict {
    Ok(rejected()?)
}

#[test]
fn a_data_directory_is_changed_for_another_release_as_upstream_does() -> Verdict {
    Ok(converted()?)
}

/// One store, as 3.5, 3.6 and 3.7 keep it.
fn releases() -> [(&'static str, Database); 3] {
    [("3.5", Database::etcd_3_5()), ("3.6", Database::later("3.6.0")), ("3.7", Database::later("3.7.0"))]
}

/// The same, with a cluster version that etcd 3.5 serves.
fn served_by_3_5(mut database: Database) -> Database {
    database.set("cluster", b"clusterVersion", b"3.5.0");
    database
}

fn moved() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let ours = Program::under_test()?;
    let mut log = Log::applied();
    log.put("key-01", "after the database");
    log.put("new", "value");
    // what the content is worth: as upstream serves it
    let old = Setup::new(&Program::old_upstream()?, &made(dir.path(), "upstream")?)?;
    Database::etcd_3_5().data_dir(&old.data, &Log::applied())?;
    let snapshot = hash(&old.start()?)?;
    std::fs::remove_dir_all(&old.data)?;
    Database::etcd_3_5().data_dir(&old.data, &log)?;
    let whole = hash(&old.start()?)?;
    for (release, database) in releases() {
        let dir = made(dir.path(), release)?;
        let saved = dir.join("saved.db");
        std::fs::write(&saved, database.snapshot())?;
        let digest: Value = serde_json::from_str(&ok(&ours, &["hashkv", text(&saved)?, "-w", "json"])?)?;
        ensure!(digest["hash"] == snapshot["hash"], "{release}: hashkv says {digest}, upstream {snapshot}");
        let status: Value = serde_json::from_str(&ok(&ours, &["snapshot", "status", text(&saved)?, "-w", "json"])?)?;
        let version = if release == "3.5" { String::new() } else { format!("{release}.0") };
        ensure!(status["version"] == version, "{release}: {status}");

        let restored = Setup { data: dir.join("restored"), ..Setup::new(&ours, &dir)? };
        ok(&ours, &["snapshot", "restore", text(&saved)?, "--data-dir", text(&restored.data)?])?;
        let served = hash(&restored.start()?)?;
        ensure!(served == snapshot, "{release} restored: {served}, upstream {snapshot}");

        let from = dir.join("etcd");
        database.data_dir(&from, &log)?;
        let adopted = Setup { data: dir.join("adopted"), ..Setup::new(&ours, &dir)? };
        ok(&ours, &["migrate", "--from", text(&from)?, "--data-dir", text(&adopted.data)?])?;
        let store = adopted.start()?;
        let served = hash(&store)?;
        ensure!(served == whole, "{release} adopted: {served}, upstream {whole}");
        ensure!(store.etcdctl_ok(&["get", "new"])? == "new\nvalue\n");
        // what it saves is what etcd 3.5 serves
        let again = dir.join("again.db");
        store.etcdctl_ok(&["snapshot", "save", text(&again)?])?;
        let upstream = Program::old_upstream()?;
        let back = Setup { data: dir.join("back"), ..Setup::new(&upstream, &dir)? };
        ok(&upstream, &["snapshot", "restore", text(&again)?, "--data-dir", text(&back.data)?])?;
        ensure!(hash(&back.start()?)? == whole, "{release}: upstream serves another content afterwards");
    }
    Ok(())
}

fn backed_up() -> Result<()> {
    for (release, database) in releases() {
        let dir = tempfile::tempdir()?;
        let setup = Setup::new(&Program::old_upstream()?, dir.path())?;
        served_by_3_5(database).data_dir(&setup.data, &Log::applied())?;
        let store = setup.start()?;
        let eyrie = Backup::new(dir.path(), &Place::Host);
        let archive = format!("file://{}", dir.path().join("archive").display());
        let etcd = format!("http://{}", store.endpoint());
        let from = ["--archive", &archive, "--etcd", &etcd];
        eyrie.run(&[&["take"], &from[..]].concat()).with_context(|| format!("take from {release}"))?;
        let mut tail = eyrie.tail(&[&["tail"], &from[..]].concat())?;
        let put: Value = serde_json::from_str(&store.etcdctl_ok(&["put", "followed", "1", "-w", "json"])?)?;
        let revision = put["header"]["revision"].as_i64().context("a revision")?;
        tail.wait("recoverable", |news| news["revision"].as_i64() >= Some(revision))?;
        tail.stop()?;
        let keys = keys(&store)?;
        drop(store);

        let ours = Program::under_test()?;
        let restored = Setup { data: dir.path().join("restored"), ..Setup::new(&ours, dir.path())? };
        eyrie.run(&["restore", "--archive", &archive, "--data-dir", text(&restored.data)?])?;
        ensure!(self::keys(&restored.start()?)? == keys, "{release}: other keys came back");
        // and as a file, for every etcd since 3.5
        let file = dir.path().join("file.db");
        eyrie.run(&["restore", "--archive", &archive, "--to", "etcd-snapshot", text(&file)?])?;
        let status: Value = serde_json::from_str(&ok(&ours, &["snapshot", "status", text(&file)?, "-w", "json"])?)?;
        ensure!(status["version"] == "", "{status}");
    }
    Ok(())
}

fn rejected() -> Result<()> {
    let ours = Program::under_test()?;
    for (version, named) in [
        ("3.8.0", "written by etcd 3.8; Eyrie reads 3.5 to 3.7"),
        ("4.0.0", "written by etcd 4.0; Eyrie reads 3.5 to 3.7"),
        ("garbage", "the storage version \"garbage\", which is not a version"),
    ] {
        let dir = tempfile::tempdir()?;
        let database = Database::later(version);
        let saved = dir.path().join("saved.db");
        let from = dir.path().join("etcd");
        let data = dir.path().join("data");
        std::fs::write(&saved, database.snapshot())?;
        database.data_dir(&from, &Log::applied())?;
        let saved = text(&saved)?;
        let from = text(&from)?;
        let data = text(&data)?;
        let says = |what: &str, out: Output| -> Result<()> {
            let why = String::from_utf8_lossy(&out.stderr).into_owned();
            ensure!(!out.status.success() && why.contains(named), "{what} of {version}: {}\n{why}", out.status);
            ensure!(!why.contains("damaged"), "{what} of {version}: {why}");
            Ok(())
        };
        for command in [
            &["snapshot", "status", saved][..],
            &["snapshot", "restore", saved, "--data-dir", data],
            &["hashkv", saved],
            &["migrate", "--from", from, "--data-dir", data],
        ] {
            says(&command.join(" "), utl(&ours, command)?)?;
            ensure!(!Path::new(data).exists(), "{command:?} wrote something");
        }
        let live = Setup::new(&Program::old_upstream()?, dir.path())?;
        served_by_3_5(database).data_dir(&live.data, &Log::applied())?;
        let store = live.start()?;
        let eyrie = Backup::new(dir.path(), &Place::Host);
        let archive = format!("file://{}", dir.path().join("archive").display());
        for what in ["take", "tail"] {
            let etcd = format!("http://{}", store.endpoint());
            let mut command = eyrie.command(&[what, "--archive", &archive, "--etcd", &etcd])?;
            says(what, bounded(command.stdout(Stdio::piped()).stderr(Stdio::piped()), LIMIT)?)?;
        }
    }
    Ok(())
}

fn converted() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let ours = Program::under_test()?;
    let etcd = dir.path().join("etcd");
    served_by_3_5(Database::later("3.7.0")).data_dir(&etcd, &Log::applied())?;
    let version = || -> Result<Value> {
        let file = etcd.join("member/snap/db");
        let status: Value = serde_json::from_str(&ok(&ours, &["snapshot", "status", text(&file)?, "-w", "json"])?)?;
        Ok(status["version"].clone())
    };
    let to = |target: &str, more: &[&str]| -> Result<Output> {
        utl(&ours, &[&["migrate", "--data-dir", text(&etcd)?, "--target-version", target], more].concat())
    };
    let upstream = Program::old_upstream()?;
    for (target, stored) in [("3.6", "3.6.0"), ("3.5", ""), ("3.7", "3.7.0"), ("3.7", "3.7.0"), ("3.5", "")] {
        let out = to(target, &[])?;
        ensure!(out.status.success(), "to {target}: {}", String::from_utf8_lossy(&out.stderr));
        ensure!(version()? == stored, "to {target}: {} is stored", version()?);
        // upstream checks the whole file
        let file = etcd.join("member/snap/db");
        ok(&upstream, &["snapshot", "status", text(&file)?])?;
    }
    let refused = |target: &str, code: i32, words: &str| -> Result<()> {
        let out = to(target, &[])?;
        let why = String::from_utf8_lossy(&out.stderr).into_owned();
        ensure!(out.status.code() == Some(code) && why.contains(words), "to {target}: {}\n{why}", out.status);
        Ok(())
    };
    refused("3.6.0", 128, r#"wrong target version format, expected "X.Y", got "3.6.0""#)?;
    refused("3", 128, r#"wrong target version format, expected "X.Y", got "3""#)?;
    refused("3.x", 128, "failed to parse target version")?;
    refused("3.4", 128, r#"target version "3.4" not supported. Minimal "3.5""#)?;
    refused("3.8", 1, r#"version "3.8.0" is not supported"#)?;
    refused("4.0", 1, "changing major storage version is not supported")?;

    let live = Setup { data: etcd.clone(), ..Setup::new(&upstream, dir.path())? };
    let mut store = live.start()?;
    ensure!(store.etcdctl_ok(&["get", "key-02"])?.contains("value"));
    refused("3.6", 1, "is locked: an etcd is running")?;
    store.stop()?;

    // entries of a later release stand in the way down, until it is forced
    let mut log = Log::applied();
    log.cluster_version("3.6.0");
    served_by_3_5(Database::later("3.6.0")).data_dir(&etcd, &log)?;
    refused("3.5", 1, "cannot downgrade storage, WAL contains newer entries")?;
    ensure!(version()? == "3.6.0");
    ensure!(to("3.5", &["--force"])?.status.success() && version()? == "", "not forced");
    Ok(())
}

fn hash(store: &Store) -> Result<Value> {
    let answer: Value = serde_json::from_str(&store.etcdctl_ok(&["endpoint", "hashkv", "-w", "json"])?)?;
    let answer = &answer[0]["HashKV"];
    Ok(serde_json::json!({"hash": answer["hash"], "compact_revision": answer["compact_revision"]}))
}

fn keys(store: &Store) -> Result<Value> {
    let answer: Value = serde_json::from_str(&store.etcdctl_ok(&["get", "", "--prefix", "-w", "json"])?)?;
    Ok(answer["kvs"].clone())
}

fn utl(program: &Program, args: &[&str]) -> Result<Output> {
    let mut command = Command::new(&program.utl[0]);
    command.args(&program.utl[1..]).args(args);
    bounded(command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()), LIMIT)
}

fn ok(program: &Program, args: &[&str]) -> Result<String> {
    let out = utl(program, args)?;
    ensure!(out.status.success(), "{args:?}: {}\n{}", out.status, String::from_utf8_lossy(&out.stderr));
    Ok(String::from_utf8(out.stdout)?)
}

fn made(dir: &Path, name: &str) -> Result<PathBuf> {
    let dir = dir.join(name);
    std::fs::create_dir(&dir)?;
    Ok(dir)
}

fn text(path: &Path) -> Result<&str> {
    path.to_str().context("a plain path")
}
