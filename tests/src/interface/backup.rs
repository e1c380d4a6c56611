//! `backup` and `mirror`, on a store with the metadata of a real Milvus.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use eyrie_tests::files::copy_folder;
use eyrie_tests::store::Store;

use super::Observations;
use super::session::{STORE, Session, unpack};

const TAKEN: &str = "
    backup take --config {dir}/eyrie.yaml --output json
    backup list --config {dir}/eyrie.yaml --output json
    backup show --config {dir}/eyrie.yaml --output json
    backup verify --config {dir}/eyrie.yaml --output json
    backup verify --config {dir}/eyrie.yaml --sample 50% --output json
    backup verify --config {dir}/eyrie.yaml --read-data --no-record --output json
    backup expire --config {dir}/eyrie.yaml --dry-run --output json
    backup restore --config {dir}/eyrie.yaml --data-dir {dir}/back --to-bucket {dir}/back-objects --dry-run --output json
    backup restore --config {dir}/eyrie.yaml --data-dir {dir}/back --to-bucket {dir}/back-objects --output json
    backup restore --config {dir}/eyrie.yaml --data-dir {dir}/back --to-bucket {dir}/back-objects --output json
    backup restore --config {dir}/eyrie.yaml --to etcd-snapshot {dir}/back.db
    backup drill --config {dir}/eyrie.yaml --output json
    backup drill --config {dir}/eyrie.yaml --command false --output json
";

const WRONG: &str = "
    backup
    backup no-such-command
    backup list
    backup list --no-such-flag
    backup list --config {dir}/missing.yaml
    backup list --archive {dir}/missing --output json
    backup show --archive {dir}/missing
    backup verify --archive {dir}/missing
    backup expire --archive {dir}/missing
    backup take --archive {dir}/other
    backup restore --config {dir}/eyrie.yaml
    backup restore --config {dir}/eyrie.yaml --at 999999 --data-dir {dir}/never --metadata-only --output json
    backup keygen {dir}/key
    agent
    agent --config {dir}/missing.yaml
";

const MIRROR: &str = "
    mirror {dir}/from {dir}/to --dry-run --output json
    mirror {dir}/from {dir}/to --limit-rate 1M --output json
    mirror {dir}/to {dir}/empty --remove --output json
    mirror {dir}/from {dir}/from/below --output json
    mirror {dir}/from
    mirror {dir}/from {dir}/to --no-such-flag
    mirror {dir}/missing {dir}/to --output json
";

/// Archives, checks, damages, repairs, restores and mirrors.
pub(crate) fn observe() -> Result<Observations> {
    let mut session = Session::new("backup")?;
    let store = source(&session)?;
    settings(&session, "eyrie.yaml", "")?;
    session.run("backup take --config {dir}/eyrie.yaml --output json")?;
    session.prepare("ctl put since 1")?;
    session.follow("backup tail --config {dir}/eyrie.yaml --output json", |printed| {
        printed.contains("tail_cut")
            && printed.rsplit("tail_cut").next().is_some_and(|last| last.contains("recoverable"))
    })?;
    session.prepare("ctl put since 2")?;
    session.run_all(TAKEN)?;
    retention(&mut session)?;
    encrypted(&mut session)?;
    damaged(&mut session)?;
    session.run_all(WRONG)?;
    drop(store);
    session.run("backup take --config {dir}/eyrie.yaml --etcd http://127.0.0.1:32599")?;
    mirror(&mut session)?;
    Ok(session.seen)
}

/// A store with the metadata of the Milvus of the first release, and its objects in `objects`.
pub(super) fn source(session: &Session) -> Result<Store> {
    unpack(session.dir())?;
    copy_folder(&session.dir().join("released/archive/objects"), &session.dir().join("objects"))?;
    session.store(&session.dir().join("released/store"), &[])
}

/// Writes an `eyrie.yaml` for that store with its own archive, and more sections.
pub(super) fn settings(session: &Session, name: &str, more: &str) -> Result<()> {
    let text = format!(
        "source: {{endpoints: ['http://127.0.0.1:{STORE}']}}\narchive: {{url: {{dir}}/archive, retry: {{attempts: 1}}}}\nstate: {{dir}}/state\n\
         milvus: {{bucket: {{dir}}/objects}}\n{more}"
    );
    Ok(std::fs::write(session.dir().join(name), session.fill(&text))?)
}

/// Retention deletes what is older than seconds.
fn retention(session: &mut Session) -> Result<()> {
    let policy = "retention: {fulls: [{every: 1s, keep: 1s}], keep-last: 1, tail: 1m, min-age: 1s, superseded: 1s}\n";
    settings(session, "short.yaml", policy)?;
    session.run_all(
        "backup take --config {dir}/short.yaml
         backup verify --config {dir}/short.yaml --read-data
         backup expire --config {dir}/short.yaml --dry-run --all --output json
         backup expire --config {dir}/short.yaml --output json",
    )
}

/// An archive that only the owner of a key can read.
fn encrypted(session: &mut Session) -> Result<()> {
    let made = session.run("backup keygen {dir}/key")?.out;
    session.name("recipient", made.split_whitespace().next().context("a public key")?);
    session.run_all(
        "backup take --etcd http://127.0.0.1:32379 --archive {dir}/encrypted --recipient {recipient} --output json
         backup list --archive {dir}/encrypted --output json
         backup show --archive {dir}/encrypted --output json
         backup show --archive {dir}/encrypted --identity {dir}/key --output json",
    )
}

/// One object and one full snapshot are overwritten.
fn damaged(session: &mut Session) -> Result<()> {
    for folder in ["archive/objects/insert_log", "archive/full"] {
        std::fs::write(newest(&session.dir().join(folder))?, "damage")?;
    }
    session.run_all(
        "backup verify --config {dir}/eyrie.yaml --read-data --output json
         backup verify --config {dir}/eyrie.yaml --repair --output json
         backup list --config {dir}/eyrie.yaml --output json",
    )
}

/// The last file below a folder, by name.
pub(super) fn newest(folder: &Path) -> Result<PathBuf> {
    let mut entries: Vec<PathBuf> = std::fs::read_dir(folder)?.map(|entry| Ok(entry?.path())).collect::<Result<_>>()?;
    entries.sort();
    let last = entries.pop().with_context(|| format!("{} is empty", folder.display()))?;
    if last.is_dir() { newest(&last) } else { Ok(last) }
}

fn mirror(session: &mut Session) -> Result<()> {
    for folder in ["from", "to", "empty"] {
        std::fs::create_dir(session.dir().join(folder))?;
    }
    std::fs::write(session.dir().join("to/extra"), "1")?;
    std::fs::write(session.dir().join("empty/extra"), "1")?;
    std::fs::write(session.dir().join("empty/only"), "1")?;
    for name in ["a", "b", "c"] {
        std::fs::write(session.dir().join("from").join(name), vec![b'x'; 1 << 20])?;
    }
    session.run_all(MIRROR)?;
    session.follow("mirror {dir}/from {dir}/to --watch --every 1 --output json", |out| out.contains("round")).map(drop)
}
