//! Every machine and every copy has the agent's verdict, and every alarm reaches its receiver.

use eyrie_tests::files::copy_folder;
use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::path::Path;
use std::process::Command;
use std::sync::mpsc::{Receiver, sync_channel};
use std::time::Duration;

use anyhow::{Result, ensure};
use eyrie_test_support::process::Process;
use eyrie_tests::backup::has_finding;
use eyrie_tests::place::wait_until;
use eyrie_tests::ports;
use eyrie_tests::small_milvus::{SmallMilvus, log_name};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

const TIMEOUT: Duration = Duration::from_secs(90);
const RECEIVER: &str = "notify: [{command: [sh, -c, 'test ! -e receiver-down && awk 1 >> notices']}]";
const CHECKS_BUCKET: &str = "bucket: '*/3 * * * * *'";

/// A Milvus with one flushed segment, a replica, and an agent.
struct World {
    agent: Option<Process>,
    milvus: SmallMilvus,
    port: u16,
}

#[test]
fn the_verdict_fails_until_a_restore_was_tested_and_each_risk_is_accepted() -> Result<()> {
    let world = World::start(RECEIVER)?;
    let status = world
        .await_status("", |status| status["answers"]["agent"] == "yes" && status["answers"]["history"] == "yes")?;
    ensure!(has_finding(&status, "untested") && status["ok"] == false, "{status:#}");
    world.milvus.backup_ok("check")?;

    world.milvus.backup_ok("drill")?;
    for risk in ["unflushed-rows", "no-address", "shared-place"] {
        let status = world.milvus.backup("status")?;
        ensure!(status.code == 1 && status.text.contains(risk), "{status:?}");
        ensure!(status.stdout.starts_with("Milvus is protected against mistakes, but not against"), "{status:?}");
        ensure!(super::replicas::status(world.port)["healthy"] == false);
        world.milvus.backup_ok(&format!("acknowledge --risk {risk}"))?;
    }
    world.milvus.backup_ok("status")?;
    ensure!(wait_until(TIMEOUT, || super::replicas::status(world.port)["healthy"] == true));
    Ok(())
}

#[test]
fn a_finding_of_the_agent_reaches_every_copy_and_outlasts_a_restart_on_another_machine() -> Result<()> {
    let mut world = World::start_protected(&format!("{CHECKS_BUCKET}, {RECEIVER}"))?;
    let rows = world.lose_object()?;
    world.await_notices(&["bucket-damaged"])?;

    world.stop()?;
    fs::remove_dir_all(world.milvus.path("state"))?;
    world.configure(&format!("bucket: '0 0 1 1 *', {RECEIVER}"))?;
    world.start_agent()?;
    let status = world.await_status("--archive ./archive", |status| !has_finding(status, "stopped"))?;
    ensure!(has_finding(&status, "bucket_damaged"), "{status:#}");
    world.await_notices(&["bucket-damaged", "agent-stopped", "bucket-damaged", "alarm-ended"])?;

    world.milvus.write_object(&log_name(1, 1000), rows)?;
    world.agent = None;
    world.start_agent()?;
    world.await_status("--archive ./replica", |status| status["ok"] == true).map(drop)
}

#[test]
fn an_alarm_and_its_end_wait_for_their_receiver_across_a_kill() -> Result<()> {
    let mut world = World::start_protected(&format!("{CHECKS_BUCKET}, {RECEIVER}"))?;
    fs::write(world.milvus.path("receiver-down"), "")?;
    let rows = world.lose_object()?;
    world.milvus.write_object(&log_name(1, 1000), rows)?;
    let has_ended =
        || fs::read_to_string(world.milvus.path("log")).is_ok_and(|log| log.contains("bucket_damaged ended"));
    ensure!(wait_until(TIMEOUT, has_ended));

    world.agent = None;
    fs::remove_file(world.milvus.path("receiver-down"))?;
    world.start_agent()?;
    world.await_notices(&["bucket-damaged", "alarm-ended"])
}

#[test]
fn an_earlier_check_on_this_machine_closes_no_finding_of_another() -> Result<()> {
    let mut world = World::start_protected(&format!("{CHECKS_BUCKET}, {RECEIVER}"))?;
    ensure!(wait_until(TIMEOUT, || super::replicas::status(world.port)["jobs"]["bucket"]["result"] == "ok"));
    world.stop()?;
    fs::rename(world.milvus.path("state"), world.milvus.path("first-state"))?;
    world.start_agent()?;
    world.lose_object()?;
    world.stop()?;

    fs::remove_dir_all(world.milvus.path("state"))?;
    fs::rename(world.milvus.path("first-state"), world.milvus.path("state"))?;
    world.configure(&format!("bucket: '0 0 1 1 *', {RECEIVER}"))?;
    world.start_agent()?;
    let status = world.await_status("--archive ./archive", |status| !has_finding(status, "stopped"))?;
    ensure!(has_finding(&status, "bucket_damaged"), "{status:#}");
    Ok(())
}

#[test]
fn a_refused_notice_holds_up_no_other_alarm() -> Result<()> {
    let receiver = "notify: [{command: [sh, -c, 'grep critical >> notices']}]";
    let mut world = World::start_protected(&format!("{CHECKS_BUCKET}, {receiver}"))?;
    world.stop()?;
    world.start_agent()?;
    world.lose_object()?;
    world.await_notices(&["bucket-damaged"])
}

#[test]
fn a_replica_that_no_copy_can_continue_fails_the_check() -> Result<()> {
    let milvus = SmallMilvus::start()?;
    milvus.configure(&format!("replicas: [{{name: near, archive: {}}}]", milvus.path("replica").display()))?;
    let take = |segment| milvus.flush(segment).and_then(|()| milvus.backup_ok("take --accept-damage"));
    take(1)?;
    copy_folder(&milvus.path("archive"), &milvus.path("earlier"))?;
    take(2)?;
    milvus.backup_ok("copy")?;
    milvus.backup_ok("check")?;

    fs::remove_dir_all(milvus.path("archive"))?;
    fs::rename(milvus.path("earlier"), milvus.path("archive"))?;
    take(3)?;
    take(4)?;
    ensure!(milvus.backup("copy")?.code != 0);
    let check = milvus.backup("check")?;
    ensure!(check.code == 1 && check.text.contains("rolled back"), "{check:?}");
    Ok(())
}

#[test]
fn the_heartbeat_is_sent_only_while_all_is_well() -> Result<()> {
    let (url, requests) = listen()?;
    let world = World::start(&format!("heartbeat: '{url}/ping/abc'"))?;
    world.await_status("", |status| status["answers"]["agent"] == "yes" && status["answers"]["restore"] == "yes")?;
    ensure!(requests.recv_timeout(Duration::from_secs(3)).is_err(), "a heartbeat of an untested backup");

    world.complete_setup()?;
    ensure!(requests.recv_timeout(TIMEOUT)?.starts_with("GET /ping/abc "));
    Ok(())
}

#[test]
fn an_audit_of_any_copy_has_each_drill_and_the_time_without_a_backup() -> Result<()> {
    let mut world = World::start_protected(RECEIVER)?;
    ensure!(world.milvus.backup("drill --command false")?.code == 1);
    world.milvus.backup_ok("drill --command true")?;
    world.stop()?;
    world.milvus.flush(2)?;
    std::thread::sleep(Duration::from_secs(8));
    world.start_agent()?;

    for copy in ["./archive", "./replica"] {
        let status = world.await_status(&format!("--archive {copy} --since 90d"), |status| status["ok"] == true)?;
        let audit = &status["audit"];
        let results = [0, 1, 2].map(|position| audit["drills"][position]["result"].clone());
        ensure!(results == ["succeeded", "failed", "succeeded"], "{audit:#}");
        let mut losses = audit["losses"].as_array().into_iter().flatten();
        ensure!(losses.any(|loss| loss["secs"].as_u64() >= Some(8)), "{audit:#}");
    }
    Ok(())
}

#[test]
#[ignore = "writes a fixture into EYRIE_WRITE"]
fn write_an_archive_of_format_4() -> Result<()> {
    let mut world = World::start_protected(&format!("{CHECKS_BUCKET}, {RECEIVER}"))?;
    world.lose_object()?;
    world.stop()?;
    world.milvus.backup_ok("copy")?;
    let file = Path::new(&std::env::var("EYRIE_WRITE")?).join("archive-4.tar.zst");
    let mut tar = Command::new("tar");
    ensure!(
        tar.arg("-caf").arg(file).args(["archive", "replica"]).current_dir(world.milvus.path("")).status()?.success()
    );
    Ok(())
}

impl World {
    fn start(settings: &str) -> Result<Self> {
        let milvus = SmallMilvus::start()?;
        milvus.flush(1)?;
        let mut world = Self { agent: None, milvus, port: ports::free()? };
        world.configure(settings)?;
        world.start_agent()?;
        world.await_status("", |status| status["answers"]["restore"] == "yes")?;
        Ok(world)
    }

    fn start_protected(settings: &str) -> Result<Self> {
        let world = Self::start(settings)?;
        world.complete_setup()?;
        world.await_status("--archive ./replica", |status| status["ok"] == true)?;
        Ok(world)
    }

    fn complete_setup(&self) -> Result<()> {
        self.milvus.backup_ok("drill")?;
        self.milvus.backup_ok("acknowledge --risk unflushed-rows,no-address,shared-place").map(drop)
    }

    fn configure(&self, settings: &str) -> Result<()> {
        let replica = self.milvus.path("replica");
        self.milvus.configure(&format!(
            "agent: {{listen: '127.0.0.1:{}', {settings}}}\nconsole: {{enabled: false}}\n\
             replicas: [{{name: near, every: 1s, archive: {}}}]",
            self.port,
            replica.display()
        ))
    }

    fn start_agent(&mut self) -> Result<()> {
        let mut command = self.milvus.eyrie.agent(&["--config", "eyrie.yaml"])?;
        self.agent =
            Some(Process::spawn_with_log(command.current_dir(self.milvus.path("")), &self.milvus.path("log"))?);
        Ok(())
    }

    fn stop(&mut self) -> Result<()> {
        let Some(mut agent) = self.agent.take() else { return Ok(()) };
        kill_process(Pid::from_child(&agent), Signal::TERM)?;
        ensure!(wait_until(TIMEOUT, || agent.try_wait().is_ok_and(|ended| ended.is_some())), "the agent does not end");
        Ok(())
    }

    /// Deletes a file of Milvus's bucket, and waits until both copies say so. Returns its content.
    fn lose_object(&self) -> Result<Vec<u8>> {
        let path = self.milvus.path("bucket").join(log_name(1, 1000));
        let rows = fs::read(&path)?;
        fs::remove_file(path)?;
        for copy in ["./archive", "./replica"] {
            let status =
                self.await_status(&format!("--archive {copy}"), |status| has_finding(status, "bucket_damaged"))?;
            ensure!(status["answers"]["milvus"] == "no", "{status:#}");
        }
        Ok(rows)
    }

    /// With flags, `status` runs as on another machine: without the configuration and the agent's state.
    fn await_status(&self, flags: &str, is_wanted: impl Fn(&Value) -> bool) -> Result<Value> {
        let elsewhere = tempfile::tempdir()?;
        let flags = flags.replace("./", &self.milvus.path("").display().to_string());
        let words: Vec<&str> = ["status", "-w", "json"].into_iter().chain(flags.split_whitespace()).collect();
        let mut status = Value::Null;
        let is_reached = wait_until(TIMEOUT, || {
            let read = || {
                if flags.is_empty() {
                    return Ok(serde_json::from_str(&self.milvus.backup("status -w json")?.stdout)?);
                }
                let mut command = self.milvus.eyrie.command(&words)?;
                command.current_dir(elsewhere.path()).env("XDG_STATE_HOME", elsewhere.path());
                anyhow::Ok(serde_json::from_slice(&command.output()?.stdout)?)
            };
            status = read().unwrap_or_default();
            status.is_object() && is_wanted(&status)
        });
        ensure!(is_reached, "status {flags}: {status:#}\n{}", fs::read_to_string(self.milvus.path("log"))?);
        Ok(status)
    }

    fn await_notices(&self, expected: &[&str]) -> Result<()> {
        let read = || fs::read_to_string(self.milvus.path("notices")).unwrap_or_default();
        let list_events = || -> Vec<Value> {
            read().lines().map(|line| serde_json::from_str::<Value>(line).unwrap_or_default()["event"].take()).collect()
        };
        ensure!(wait_until(TIMEOUT, || list_events() == expected), "instead of {expected:?}:\n{}", read());
        Ok(())
    }
}

/// The address of a server that accepts every request, and the first line of each.
fn listen() -> Result<(String, Receiver<String>)> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let url = format!("http://{}", listener.local_addr()?);
    let (sender, requests) = sync_channel(1);
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let lines = BufReader::new(&stream).lines().map_while(Result::ok);
            let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
            let _ = stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n");
            let _ = sender.send(head.join("\n"));
        }
    });
    Ok((url, requests))
}
