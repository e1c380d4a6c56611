//! The agent of the newest release runs beside the present commands, and is then replaced by the present agent.

use std::fs;
use std::process::Command;
use std::time::Duration;

use anyhow::{Result, ensure};
use eyrie_test_support::process::Process;
use eyrie_tests::binaries::Program;
use eyrie_tests::place::wait_until;
use eyrie_tests::small_milvus::SmallMilvus;

use crate::backup::replicas::{Agent, agent_settings, keygen, restore};
use crate::released::stored_data::archive_formats::list;

const LIMIT: Duration = Duration::from_secs(120);
/// Commands that write to the archive or to its replica.
const WRITERS: [&str; 3] = ["hold kept", "verify --read-data --record", "copy"];

#[test]
fn an_archive_of_format_2_is_migrated_only_after_its_earlier_agent_has_stopped() -> Result<()> {
    upgrade(2)
}

#[test]
fn an_archive_of_format_3_is_migrated_only_after_its_earlier_agent_has_stopped() -> Result<()> {
    upgrade(3)
}

fn upgrade(format: u32) -> Result<()> {
    let (milvus, earlier) = start_earlier_agent(format)?;
    for line in WRITERS.into_iter().chain(["migrate"]) {
        let refusal = milvus.backup(line)?;
        ensure!(refusal.text.contains("upgrade or stop the running backup"), "{line}: {refusal:?}");
        // The verdict of `verify` holds without its record.
        ensure!((refusal.code == 0) == line.starts_with("verify"), "{line}: {refusal:?}");
    }
    ensure!(milvus.backup("tail")?.code != 0);
    replace_agent(&milvus, earlier, format)
}

/// Returns when that agent has the first segment in its archive and its replica.
fn start_earlier_agent(format: u32) -> Result<(SmallMilvus, Process)> {
    let milvus = SmallMilvus::start()?;
    let replica = format!("replicas: [{{name: near, every: 1s, archive: {}}}]", milvus.path("replica").display());
    let settings = format!("recipients: [{}]\n{replica}\n{}", keygen(&milvus)?, agent_settings()?.1);
    milvus.configure_archive(&format!("{{url: {}, format: {format}}}", milvus.path("archive").display()), &settings)?;
    fs::rename(milvus.path("eyrie.yaml"), milvus.path("earlier.yaml"))?;
    milvus.configure(&settings)?;
    milvus.flush(1)?;

    let mut command = Command::new(&Program::earlier()?.serve[0]);
    command.args(["agent", "--config", "earlier.yaml"]).current_dir(milvus.path(""));
    command.env_remove("STATE_DIRECTORY").env("XDG_STATE_HOME", milvus.path("state"));
    let agent = Process::spawn_with_log(&mut command, &milvus.path("agent.log"))?;
    wait_for_backup(&milvus, format)?;
    Ok((milvus, agent))
}

fn replace_agent(milvus: &SmallMilvus, mut earlier: Process, format: u32) -> Result<()> {
    milvus.flush(2)?;
    wait_for_backup(milvus, format)?;
    earlier.end();

    milvus.flush(3)?;
    let _agent = Agent::start(milvus)?;
    wait_for_backup(milvus, 4)?;
    ensure!(list(milvus, "")["timelines"].as_array().is_some_and(|timelines| timelines.len() == 1));
    milvus.backup_ok("verify --read-data")?;
    restore(milvus, "--identity key --at latest", &[1, 2, 3])?;
    restore(milvus, "--identity key --at latest --replica near", &[1, 2, 3])
}

/// Waits until the archive and its replica have this format, and can restore the store's revision.
fn wait_for_backup(milvus: &SmallMilvus, format: u32) -> Result<()> {
    let revision = milvus.store.revision()?;
    let is_current = |flags: &&str| {
        let list = list(milvus, flags);
        list["format"] == format && list["protection"]["restorable"]["revision"] == revision
    };
    let has_all = wait_until(LIMIT, || ["", "--replica near"].iter().all(is_current));
    ensure!(has_all, "{}", fs::read_to_string(milvus.path("agent.log"))?);
    Ok(())
}
