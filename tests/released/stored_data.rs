//! What an earlier release wrote opens completely, and can be continued: a data directory, an archive, a logical backup and
//! the settings of both. `tests/released/` has a folder for each release, written by its program on a real Milvus.

pub(crate) mod archive_formats;
mod undo_journal;
mod upkeep;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use eyrie_tests::backup::{Backup, milvus_backup, write_settings};
use eyrie_tests::binaries::{Program, source_dir};
use eyrie_tests::milvus::{Milvus, Storage, queue_setting};
use eyrie_tests::place::Place;
use eyrie_tests::store::{Setup, Store};
use eyrie_tests::verdict::Verdict;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use self::upkeep::Upkeep;

/// How long one command may take.
const PATIENCE: Duration = Duration::from_secs(120);
/// The store's port within the namespace, where nobody else is.
const PORT: u16 = 2379;
/// The files of a release's folder.
const FILES: &str = "files.tar.zst";
/// Questions to the store whose answers stay as they are from release to release.
const QUESTIONS: [&[&str]; 5] = [
    &["get", "", "--prefix", "--write-out", "fields"],
    &["user", "get", "warden"],
    &["role", "get", "keeper"],
    &["lease", "list"],
    &["member", "list", "--write-out", "simple"],
];

/// What the release knew.
#[derive(Debug, Serialize, Deserialize)]
struct Known {
    /// The folder in which it all lay: the settings name it.
    dir: PathBuf,
    revision: i64,
    /// The store's answers, in the order of [`QUESTIONS`].
    answers: Vec<String>,
    /// Milvus's rows and search results at the time of the logical backup.
    rows: String,
    /// The same after further writes, which only the row log has. An archive with a row log is encrypted for `key`.
    unflushed_rows: Option<String>,
    /// From 0.4.0 on.
    upkeep: Option<Upkeep>,
}

impl Known {
    /// The flags with which a command reads the archive that was unpacked to `dir`.
    fn identity_flags(&self, dir: &Path) -> Vec<String> {
        self.unflushed_rows.iter().map(|_| format!("--identity={}", dir.join("key").display())).collect()
    }
}

#[test]
fn files_of_earlier_releases_open_and_continue() -> Verdict {
    Ok(releases(FILES)?.iter().try_for_each(|file| open(file).with_context(|| file.display().to_string()))?)
}

/// This file of each release that has it.
fn releases(file: &str) -> Result<Vec<PathBuf>> {
    let folders = std::fs::read_dir(source_dir().join("released"))?;
    let mut all: Vec<PathBuf> = folders.map(|entry| Ok(entry?.path().join(file))).collect::<Result<_>>()?;
    all.retain(|path| path.is_file());
    all.sort();
    ensure!(!all.is_empty(), "no release has {file}");
    Ok(all)
}

/// Unpacks a release below `root`, and corrects the paths in its settings. Returns its folder.
fn unpack(file: &Path, root: &Path) -> Result<(PathBuf, Known)> {
    eyrie_tests::files::unpack(file, root)?;
    let dir = root.join("released");
    let known: Known = serde_json::from_slice(&std::fs::read(dir.join("known.json"))?)?;
    for name in ["eyrie.yaml", "backup.yaml"] {
        let settings = std::fs::read_to_string(dir.join(name))?;
        std::fs::write(dir.join(name), settings.replace(text(&known.dir), text(&dir)))?;
    }
    Ok((dir, known))
}

fn open(file: &Path) -> Result<()> {
    let (root, place) = (tempfile::tempdir()?, Place::apart()?);
    let (dir, known) = unpack(file, root.path())?;
    let eyrie = Backup::new(root.path(), &place);
    let config = ["--config", text(&dir.join("eyrie.yaml"))].map(str::to_owned);
    let backup = |args: &[&str]| eyrie.run(&[&args[..1], &[&config[0], &config[1]], &args[1..]].concat());
    let identity = known.identity_flags(&dir);
    let restore = |args: &[&str]| {
        let flags = args.iter().copied().chain(identity.iter().map(String::as_str));
        backup(&["restore", "--at", "latest"].into_iter().chain(flags).collect::<Vec<_>>())
    };

    // the archive, as it was written
    known.upkeep.iter().try_for_each(|upkeep| upkeep.check_and_settle(&eyrie, &dir))?;
    ensure!(newest(&backup(&["list", "--output", "json"])?)? == (1, known.revision));
    backup(&["verify", "--read-data"])?;
    let objects = format!("file://{}", dir.join("milvus/objects").display());
    restore(&["--objects-only", "--to-bucket", &objects])?;

    // the data directory: what it has is what it had, and it takes more, also across a power cut
    let mut store = start(root.path(), &dir.join("store"), &place)?;
    ensure!(answers(&store)? == known.answers, "{:#?}\ninstead of\n{:#?}", answers(&store)?, known.answers);
    store.etcdctl_ok(&["put", "since", "then"])?;
    store.kill9()?;
    store.restart()?;
    ensure!(store.etcdctl_ok(&["get", "since", "--print-value-only"])?.trim() == "then");

    // the archive goes on where it ended
    backup(&["take"])?;
    let (timelines, revision) = newest(&backup(&["list", "--output", "json"])?)?;
    ensure!(timelines == 1 && revision > known.revision, "{timelines} timelines to revision {revision}");
    known.upkeep.iter().try_for_each(|upkeep| upkeep.continue_replica(&eyrie, &dir, revision))?;
    store.stop()?;

    // all of it comes back, the old and the new, and Milvus goes on there
    let home = root.path().join("milvus");
    let (data, objects) = (root.path().join("back"), format!("file://{}", home.join("objects").display()));
    let queue = format!("--to-queue=rocksmq://{}", home.join("rocksmq").display());
    let mut targets = vec!["--data-dir", text(&data), "--to-bucket", objects.as_str()];
    targets.extend(known.unflushed_rows.as_ref().map(|_| queue.as_str()));
    restore(&targets)?;
    let store = start(root.path(), &data, &place)?;
    ensure!(store.etcdctl_ok(&["get", "since", "--print-value-only"])?.trim() == "then");
    let milvus = Milvus::start_on(&home, &place, &store.endpoint(), Storage::Folder)?;
    let rows = milvus.session("digest", "birds")?;
    let expected = known.unflushed_rows.as_ref().unwrap_or(&known.rows);
    ensure!(rows == *expected, "{rows}\ninstead of\n{expected}");

    // the logical backup
    let config = dir.join("backup.yaml");
    for args in [&["verify", "-n", "first"][..], &["restore", "-n", "first", "-s", "_again", "--rebuild_index"]] {
        let (code, said, told) = milvus_backup(&place, root.path(), &config, args, PATIENCE)?;
        ensure!(code == 0, "{args:?}: {code}\n{said}{told}");
    }
    let again: Value = serde_json::from_str(&milvus.session("digest", "birds_again")?)?;
    let rows: Value = serde_json::from_str(&known.rows)?;
    ensure!(again["sha256"] == rows["sha256"] && again["rows"] == rows["rows"], "{again}\ninstead of\n{rows}");
    Ok(())
}

#[test]
#[ignore = "writes what a release has, whose program EYRIE_BIN names, to the new folder EYRIE_WRITE"]
fn write_what_a_release_has() -> Verdict {
    Ok(write()?)
}

fn write() -> Result<()> {
    let to = PathBuf::from(std::env::var_os("EYRIE_WRITE").context("EYRIE_WRITE names no folder")?);
    std::fs::create_dir_all(&to)?;
    let (root, place) = (tempfile::tempdir()?, Place::apart()?);
    let dir = root.path().join("released");
    std::fs::create_dir(&dir)?;
    let mut store = start(root.path(), &dir.join("store"), &place)?;
    for line in [
        "put temporary 1",
        "put lasting 1",
        "put lasting 2",
        "del temporary",
        "role add keeper",
        "role grant-permission keeper readwrite a z",
        "user add warden:birds",
        "user grant-role warden keeper",
        "lease grant 100000000",
    ] {
        store.etcdctl_ok(&line.split(' ').collect::<Vec<_>>())?;
    }
    let home = dir.join("milvus");
    let eyrie = Backup::new(root.path(), &place);
    write_encrypted_settings(&eyrie, &dir)?;
    let mut milvus = Milvus::start_on(&home, &place, &store.endpoint(), Storage::Folder)?;
    milvus.session("small", "birds")?;

    // a full snapshot, what followed it, and one more
    let config = dir.join("eyrie.yaml");
    let mut tail = eyrie.tail(&["tail", "--config", text(&config)])?;
    tail.wait("full_taken", |_| true)?;
    milvus.session("more", "birds")?;
    let first_revision = store.revision()?;
    let rows = milvus.session("digest", "birds")?;
    let args = ["create", "-n", "first"];
    let (code, said, told) = milvus_backup(&place, root.path(), &dir.join("backup.yaml"), &args, PATIENCE)?;
    ensure!(code == 0, "{code}\n{said}{told}");
    milvus.session("unflushed", "birds")?;
    milvus.session("thin", "birds")?;
    let unflushed_rows = Some(milvus.session("digest", "birds")?);
    milvus.kill9()?;
    // its sessions end with their leases; only the one that was granted above stays
    let has_one_lease = || store.etcdctl_ok(&["lease", "list"]).is_ok_and(|list| list.starts_with("found 1 leases"));
    ensure!(eyrie_tests::place::wait_until(PATIENCE, has_one_lease), "Milvus's leases do not expire");
    let revision = store.revision()?;
    tail.wait("recoverable", |news| news["revision"].as_i64() >= Some(revision))?;
    tail.stop()?;
    eyrie.run(&["take", "--config", text(&config)])?;
    let upkeep = Some(Upkeep::write(&eyrie, &dir, first_revision)?);
    let known = Known { dir: dir.clone(), revision, answers: answers(&store)?, rows, unflushed_rows, upkeep };
    store.stop()?;
    std::fs::write(dir.join("known.json"), serde_json::to_vec_pretty(&known)?)?;
    // the queue stays, so that the row log can continue
    for folder in ["configs", "objects"] {
        std::fs::remove_dir_all(home.join(folder))?;
    }
    std::fs::remove_file(home.join("log"))?;
    tar(&["-I", "zstd -19", "-cf", text(&to.join(FILES)), "-C", text(root.path()), "released"])
}

/// Settings for an encrypted archive with a row log and a replica, and their private key.
fn write_encrypted_settings(eyrie: &Backup, dir: &Path) -> Result<()> {
    write_settings(dir)?;
    let made = eyrie.run(&["keygen", text(&dir.join("key"))])?;
    let recipient = made.split_whitespace().next().context("a public key")?;
    let section = format!("milvus: {{ queue: {{{}}}, ", queue_setting(&dir.join("milvus")));
    let settings = std::fs::read_to_string(dir.join("eyrie.yaml"))?.replace("milvus: { ", &section);
    let replicas = format!("replicas: [{{name: far, archive: {}}}]", dir.join("replica").display());
    Ok(std::fs::write(dir.join("eyrie.yaml"), format!("{settings}recipients: [{recipient}]\n{replicas}\n"))?)
}

fn start(dir: &Path, data: &Path, place: &Place) -> Result<Store> {
    let mut setup = Setup::new(&Program::under_test()?, dir)?;
    (setup.place, setup.data, setup.client_port) = (place.clone(), data.to_path_buf(), PORT);
    setup.start()
}

/// Without the headers of answers, which name the term.
fn answers(store: &Store) -> Result<Vec<String>> {
    let ask = |question: &&[&str]| {
        let said = store.etcdctl_ok(question)?;
        let lines = said.lines().filter(|line| !line.starts_with("\"RaftTerm\""));
        Ok(lines.collect::<Vec<_>>().join("\n"))
    };
    QUESTIONS.iter().map(ask).collect()
}

/// How many timelines an archive has, and the last revision that can be restored.
fn newest(list: &str) -> Result<(usize, i64)> {
    let list: Value = serde_json::from_str(list)?;
    let timelines = list["timelines"].as_array().context("timelines")?;
    let stretches = timelines.last().and_then(|one| one["stretches"].as_array()).context("stretches")?;
    let last = stretches.last().and_then(|one| one["span"]["to"]["revision"].as_i64()).context("a revision")?;
    Ok((timelines.len(), last))
}

fn tar(args: &[&str]) -> Result<()> {
    let out = Command::new("tar").args(args).output().context("run tar")?;
    ensure!(out.status.success(), "tar {args:?}: {}", String::from_utf8_lossy(&out.stderr));
    Ok(())
}

fn text(path: &Path) -> &str {
    path.to_str().expect("temporary paths are text")
}
