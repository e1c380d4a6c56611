//! `milvus.max-unflushed` and `backup take --flush`, with a stand-in for Milvus's API. The tests write Milvus's keys.

mod real_milvus;

use std::collections::BTreeMap;
use std::fs;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use eyrie_test_support::process::Process;
use eyrie_test_support::{assert_says, says};
use eyrie_tests::backup::value;
use eyrie_tests::fake_milvus::{Collection, FakeMilvus, State};
use eyrie_tests::place::{Place, wait_until};
use eyrie_tests::ports;
use eyrie_tests::small_milvus::{FLUSHED, GROWING, Message, SmallMilvus, collection, log_name};
use serde_json::Value;

const TIMEOUT: Duration = Duration::from_secs(90);
const CLOCK_MS: u64 = 1_800_000_000_000;
const RECIPIENT: &str = "age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p";

/// A Milvus whose collection `birds` has had a growing segment for 70 s, and whose collection `idle` has none.
struct World {
    milvus: SmallMilvus,
    api: FakeMilvus,
    api_port: u16,
    agent_port: u16,
}

#[test]
fn take_waits_for_the_rate_limit_and_for_every_checkpoint() -> Result<()> {
    let world = World::start("")?;
    world.api.state().rate_limited = 3;
    let mut take = world.spawn("backup", &["take", "--flush"])?;
    world.until("the flush", || world.api.state().flushed == ["birds"])?;
    world.milvus.flush(3)?;
    world.set_checkpoint(1, CLOCK_MS)?;

    std::thread::sleep(Duration::from_secs(3));
    ensure!(take.try_wait()?.is_none(), "`idle` may still have deletes:\n{}", world.log());
    world.milvus.flush(4)?;
    world.set_checkpoint(2, CLOCK_MS + 10_000)?;
    let revision = world.milvus.store.revision()?;

    ensure!(world.exit_code(&mut take)? == 0, "{}", world.log());
    assert_says!(world.log(), "collections_flushed", 1, 2);
    ensure!(world.api.state().flushed == ["birds"]);
    let check: Value = serde_json::from_str(&world.milvus.backup("check -w json")?.stdout)?;
    ensure!(check["restorable"]["revision"] == revision, "{check}");
    Ok(())
}

#[test]
fn take_fails_if_the_flushed_objects_do_not_reach_the_archive() -> Result<()> {
    let world = World::start("")?;
    let mut take = world.spawn("backup", &["take", "--flush"])?;
    world.until("the flush", || world.api.state().flushed == ["birds"])?;
    world.milvus.put_segment(4, FLUSHED)?;
    world.set_checkpoint(1, CLOCK_MS)?;
    world.set_checkpoint(2, CLOCK_MS + 10_000)?;

    ensure!(world.exit_code(&mut take)? == 1, "{}", world.log());
    assert_says!(world.log(), "may_lack_inserts");
    ensure!(world.log().contains(&log_name(4, 1000)), "{}", world.log());
    Ok(())
}

#[test]
fn take_without_milvus_archives_the_rest_and_fails() -> Result<()> {
    let world = World::start("")?;
    let closed = format!("127.0.0.1:{}", ports::free()?);
    let take = world.milvus.backup(&format!("take --flush --milvus-address {closed} -w json"))?;
    let done: Value = serde_json::from_str(take.stdout.lines().last().unwrap_or_default())?;
    ensure!(take.code == 1 && done["verdict"]["state"] == "complete", "{take:?}");
    ensure!(done["flush"]["problem"]["what"].to_string().contains(&closed), "{done}");

    world.milvus.configure("")?;
    let take = world.milvus.backup("take --flush")?;
    ensure!(take.code == 2 && take.text.contains("--milvus-address"), "{take:?}");
    Ok(())
}

#[test]
fn another_milvus_is_not_flushed_and_is_an_alarm_until_that_ends() -> Result<()> {
    let world = World::start(&format!("recipients: [{RECIPIENT}]"))?;
    world.api.state().collections = list_collections(101);
    let _agent = world.spawn("agent", &[])?;
    world.until("the alarm", || says!(world.log(), "alarm_began", "flush_failed"))?;
    let health = world.page("status");
    ensure!(health.contains("flush_failed"), "{health}");
    assert_says!(health, "cannot_be_flushed", 1, 2);
    assert_says!(health, "set_the_address", "milvus.address");
    ensure!(world.api.state().flushed.is_empty(), "{health}");

    world.api.state().collections = list_collections(1);
    world.until("the end of the alarm", || says!(world.log(), "alarm_ended", "flush_failed"))?;
    world.until("the flush", || value(&world.page("metrics"), "eyrie_backup_flushes_total") >= Some(1.0))?;
    ensure!(world.api.state().flushed == ["birds"]);
    ensure!(value(&world.page("metrics"), "eyrie_backup_flushes_total") == Some(1.0));
    Ok(())
}

#[test]
fn doctor_explains_both_ways_while_writes_are_unflushed() -> Result<()> {
    let world = World::start("")?;
    let doctor = || -> Result<String> {
        let mut command = world.milvus.eyrie.program("doctor", &["--endpoints", &world.milvus.store.endpoint()])?;
        Ok(String::from_utf8(command.output()?.stdout)?)
    };
    let text = doctor()?;
    assert_says!(text, "age_in_seconds", 70);
    ensure!(text.contains("syncPeriod") && text.contains("max-unflushed"), "{text}");

    world.milvus.flush(3)?;
    ensure!(!doctor()?.contains("syncPeriod"));
    Ok(())
}

impl World {
    fn start(more_settings: &str) -> Result<Self> {
        let state = State {
            version: "v2.6.22",
            collections: list_collections(1),
            // Milvus saves its clock ahead
            flush_timestamp: Some((CLOCK_MS - 2000) << 18),
            ..State::default()
        };
        let api_port = ports::free()?;
        let api = FakeMilvus::start(&Place::Host, api_port, state)?;

        let world = Self { milvus: SmallMilvus::start()?, api, api_port, agent_port: ports::free()? };
        world.configure(more_settings)?;
        world.milvus.flush(3)?;
        world.milvus.put_segment(3, GROWING)?;
        world.milvus.put(&[collection(2, "idle")])?;
        world.set_checkpoint(1, CLOCK_MS - 70_000)?;
        world.set_checkpoint(2, CLOCK_MS - 50_000)?;
        let clock = (CLOCK_MS * 1_000_000).to_be_bytes();
        world.milvus.put_keys(&[("by-dev/kv/gid/timestamp".into(), clock.into())])?;
        Ok(world)
    }

    fn configure(&self, more: &str) -> Result<()> {
        let Self { api_port, agent_port, .. } = self;
        self.milvus
            .configure(&format!("agent: {{listen: '127.0.0.1:{agent_port}'}}\nconsole: {{enabled: false}}\n{more}"))?;
        let path = self.milvus.path("eyrie.yaml");
        let flushes = format!("milvus: {{ max-unflushed: 30s, address: '127.0.0.1:{api_port}',");
        Ok(fs::write(&path, fs::read_to_string(&path)?.replace("milvus: {", &flushes))?)
    }

    fn set_checkpoint(&self, collection: u64, at_ms: u64) -> Result<()> {
        let channel = format!("by-dev-rootcoord-dml_0_{collection}v0");
        let position = Message::default().bytes(1, channel.as_str()).number(4, at_ms << 18);
        self.milvus.put(&[(format!("datacoord-meta/channel-cp/{channel}"), position.0)])
    }

    fn spawn(&self, program: &str, words: &[&str]) -> Result<Process> {
        let log = fs::File::create(self.milvus.path("log"))?;
        let mut command = self.milvus.eyrie.program(program, words)?;
        command.args(["--config", "eyrie.yaml"]).current_dir(self.milvus.path(""));
        Ok(Process::from(command.stdout(log.try_clone()?).stderr(log).spawn()?))
    }

    fn exit_code(&self, process: &mut Process) -> Result<i32> {
        self.until("the exit", || matches!(process.try_wait(), Ok(Some(_))))?;
        process.wait()?.code().context("an exit code")
    }

    fn page(&self, name: &str) -> String {
        Place::Host.get(&format!("http://127.0.0.1:{}/{name}", self.agent_port)).unwrap_or_default()
    }

    fn log(&self) -> String {
        fs::read_to_string(self.milvus.path("log")).unwrap_or_default()
    }

    fn until(&self, what: &str, is_reached: impl FnMut() -> bool) -> Result<()> {
        ensure!(wait_until(TIMEOUT, is_reached), "{what}: not within {TIMEOUT:?}\n{}", self.log());
        Ok(())
    }
}

/// The collections `birds` and `idle`, with IDs from `first_id` on.
fn list_collections(first_id: i64) -> BTreeMap<String, Collection> {
    let collections = (first_id..).map(|id| Collection { id, ..Collection::default() });
    ["birds", "idle"].map(str::to_owned).into_iter().zip(collections).collect()
}
