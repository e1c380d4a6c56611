//! The commands that version 0.2.0 added to `backup`, and the agent's metrics of a replica.

use std::fs;

use anyhow::{Context, Result, ensure};
use eyrie_tests::binaries::source_dir;
use eyrie_tests::files::unpack;
use eyrie_tests::place::wait_until;

use super::backup::{newest, settings, source};
use super::session::{LIMIT, Running, Session};
use super::{Observations, is_at_least};

/// The port of the agent.
const AGENT: u16 = 32800;

const READING: &str = "
    backup check --config {dir}/eyrie.yaml --output json
    backup check --archive {dir}/missing --output json
    backup usage --config {dir}/eyrie.yaml --output json
    backup usage --config {dir}/eyrie.yaml --all --output json
    backup ls --config {dir}/eyrie.yaml --output json
    backup get {object} --to {dir}/object --config {dir}/eyrie.yaml --output json
    backup get missing --to {dir}/never --config {dir}/eyrie.yaml --output json
    backup export --config {dir}/eyrie.yaml --to {dir}/exported --name one --dry-run --output json
    backup export --config {dir}/eyrie.yaml --to {dir}/exported --name one --output json
    backup export --config {dir}/eyrie.yaml --to {dir}/exported --name two --collection missing --output json
";

const HOLDS: &str = "
    backup hold first --config {dir}/eyrie.yaml --output json
    backup list --config {dir}/eyrie.yaml --output json
    backup ls --config {dir}/eyrie.yaml --at first --output json
    backup release first --config {dir}/eyrie.yaml --output json
    backup release missing --config {dir}/eyrie.yaml --output json
";

const REPLICAS: &str = "
    backup copy --config {dir}/replica.yaml --output json
    backup list --config {dir}/replica.yaml --replica far --output json
    backup verify --config {dir}/replica.yaml --replica far --read-data --output json
    backup check --config {dir}/replica.yaml --output json
    backup list --config {dir}/replica.yaml --replica missing
    backup copy --archive {dir}/released/archive --to {dir}/copy --output json
";

/// While Milvus's bucket is missing one object.
const HEALING: &str = "
    backup heal --config {dir}/eyrie.yaml --dry-run --output json
    backup heal --config {dir}/eyrie.yaml --output json
    backup heal --config {dir}/eyrie.yaml --read-data --output json
";

const KEYS: &str = "
    backup take --etcd http://127.0.0.1:32379 --archive {dir}/encrypted --recipient {one}
    backup keys add {two} --archive {dir}/encrypted --identity {dir}/one --output json
    backup keys rotate --from {one} --to {three} --archive {dir}/encrypted --identity {dir}/one --output json
    backup keys remove {two} --archive {dir}/encrypted --output json
    backup keys remove {three} --archive {dir}/encrypted --output json
    backup keys list --archive {dir}/encrypted --output json
";

/// The archive of the first release has format 1.
const MIGRATION: &str = "
    backup migrate --archive {dir}/released/archive --dry-run --output json
    backup migrate --archive {dir}/released/archive --output json
    backup forget --archive {dir}/released/archive --at {first} --dry-run --output json
    backup forget --archive {dir}/released/archive --at {first} --output json
    backup forget --archive {dir}/released/archive --timeline 9 --output json
";

/// After the loss of the catalog.
const REBUILDING: &str = "
    backup rebuild --config {dir}/eyrie.yaml --dry-run --output json
    backup rebuild --config {dir}/eyrie.yaml --output json
";

const WRONG: &str = "
    backup init --no-such-flag
    backup init --from {dir}/missing.yaml --archive {dir}/never
    backup recover --no-such-flag
    backup hold --config {dir}/eyrie.yaml
    backup forget --config {dir}/eyrie.yaml
    backup keys add no-key --archive {dir}/encrypted
";

const SINCE_RELEASE_4: &str = "
    backup recover --config {dir}/eyrie.yaml --dry-run --output json
    backup acknowledge --config {dir}/eyrie.yaml --output json
    backup undo --config {dir}/eyrie.yaml --collection birds --from 10:42:07 --to 10:42:09 --dry-run --output json
    backup undo --config {dir}/eyrie.yaml --collection birds --from no-time --to 10:42:09
";

/// On the fixture of archive format 3, which has objects with a BLAKE3 hash.
const SINCE_RELEASE_5: &str = "
    backup ls --archive {dir}/format-3/archive --identity {dir}/format-3/key --output json
    backup verify --archive {dir}/format-3/archive --identity {dir}/format-3/key --read-data --output json
    backup migrate --archive {dir}/format-3/archive --dry-run --output json
";

/// Uses each of these commands on a store with the metadata of a real Milvus.
pub(crate) fn observe() -> Result<Observations> {
    let mut session = Session::new("upkeep")?;
    let _store = source(&session)?;
    settings(&session, "eyrie.yaml", "")?;
    let more =
        format!("replicas: [{{name: far, archive: {{dir}}/far, every: 1s}}]\nagent: {{listen: '127.0.0.1:{AGENT}'}}\n");
    settings(&session, "replica.yaml", &more)?;
    session.prepare("backup take --config {dir}/eyrie.yaml")?;

    let objects = session.dir().join("objects");
    let object = newest(&objects.join("insert_log"))?;
    session.name("object", object.strip_prefix(&objects)?.display());
    [READING, HOLDS, REPLICAS].into_iter().try_for_each(|lines| session.run_all(lines))?;
    fs::remove_file(object)?;
    session.run_all(HEALING)?;

    change_keys(&mut session)?;
    session.name_first_revision()?;
    session.run_all(MIGRATION)?;
    session.run_all(WRONG)?;
    if is_at_least(4) {
        session.run_all(SINCE_RELEASE_4)?;
        session.run_with("backup list", "", &[("EYRIE_CONFIG", "{dir}/eyrie.yaml")])?;
    }
    if is_at_least(5) {
        let folder = session.dir().join("format-3");
        fs::create_dir(&folder)?;
        unpack(&source_dir().join("released/archive-3.tar.zst"), &folder)?;
        session.run_all(SINCE_RELEASE_5)?;
    }
    watch_replica(&mut session)?;

    // as on another machine, which has no pin file
    for folder in ["archive/catalog", "state"] {
        fs::remove_dir_all(session.dir().join(folder))?;
    }
    session.run_all(REBUILDING)?;
    Ok(session.seen)
}

fn change_keys(session: &mut Session) -> Result<()> {
    for name in ["one", "two", "three"] {
        let made = session.run(&format!("backup keygen {{dir}}/{name}"))?.out;
        session.name(name, made.split_whitespace().next().context("a public key")?);
    }
    session.run_all(KEYS)
}

/// Notes only the metrics of replicas. The area `agent` has the others.
fn watch_replica(session: &mut Session) -> Result<()> {
    let agent = Running::start(session.command("agent --config {dir}/replica.yaml"), session.dir().join("agent"))?;
    let mut page = String::new();
    let has_copied = wait_until(LIMIT, || {
        page = session.ask(AGENT, "GET /metrics", &[]).map(|(_, page)| page).unwrap_or_default();
        page.lines().any(|line| line.starts_with("eyrie_backup_replica_lag_seconds{"))
    });
    ensure!(has_copied, "the agent shows no replica:\n{page}\n{}", agent.errors());

    let lines: Vec<&str> = page.lines().filter(|line| line.contains("eyrie_backup_replica_")).collect();
    session.metrics(&lines.join("\n"), true);
    agent.stop().map(drop)
}
