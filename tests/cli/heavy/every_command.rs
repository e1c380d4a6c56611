//! Every command of the program with real arguments, on a real store and a real Milvus: none may end in an error, and what is asked
//! for in JSON must be JSON. A command that the help names and this page does not fails the test.

use std::collections::BTreeSet;
use std::os::unix::process::ExitStatusExt;
use std::process::{Command, ExitStatus, Output};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use eyrie_test_support::says;
use eyrie_tests::backup::write_settings;
use eyrie_tests::binaries::Program;
use eyrie_tests::milvus::{Milvus, Storage};
use eyrie_tests::place::Place;
use eyrie_tests::store::Setup;
use eyrie_tests::surface;
use eyrie_tests::verdict::Verdict;
use rustix::process::{Pid, Signal, kill_process};

/// How long a command may take.
const LIMIT: Duration = Duration::from_secs(240);
/// How long a command that goes on is left alone before Ctrl-C.
const GOES_ON: Duration = Duration::from_secs(2);

/// In this order, each line: what is expected, and the command. `json` adds `-w json`; `text` has no JSON, as with etcdctl;
/// `goes-on` ends with Ctrl-C; `finds` may find something. Behind `<` stands what is typed into it.
const COMMANDS: &str = "\
json     ctl put a 1
json     ctl get a
json     ctl get a --stream
json     ctl txn < value(\"a\") = \"1\"\\n\\nput b 2\\n\\n\\n\\n
json     ctl del b
text     ctl compaction 2
text     ctl defrag
json     ctl alarm list
json     ctl alarm disarm
json     ctl endpoint health
json     ctl endpoint status
json     ctl endpoint hashkv
json     ctl member list
json     ctl member list --consistency s
json     ctl member add learner --learner --peer-urls=http://127.0.0.1:1
json     ctl member update LEARNER --peer-urls=http://127.0.0.1:2
fails    ctl member promote LEARNER
json     ctl member remove LEARNER
fails    ctl move-leader 1234
json     ctl lease grant 600
json     ctl lease list
json     ctl lease timetolive LEASE --keys
json     ctl lease keep-alive --once LEASE
json     ctl lease revoke LEASE
text     ctl lock door echo locked
goes-on  ctl elect chair me
goes-on  ctl watch a
goes-on  ctl make-mirror 127.0.0.1:12379
text     ctl completion bash
text     ctl completion powershell
text     ctl options
text     ctl version
text     ctl check datascale --load s
goes-on  ctl check perf --load s
json     ctl downgrade validate 3.6
fails    ctl downgrade enable 3.4
json     ctl downgrade enable 3.6
json     ctl downgrade cancel
text     ctl snapshot save {dir}/s.db
json     ctl snapshot status {dir}/s.db
text     ctl snapshot restore {dir}/s.db --data-dir {dir}/restored-by-ctl
json     ctl role add keeper
json     ctl role grant-permission keeper readwrite a
json     ctl role get keeper
json     ctl role list
json     ctl role revoke-permission keeper a
json     ctl user add root:birds
json     ctl user add warden:birds
json     ctl user grant-role root root
json     ctl user grant-role warden keeper
json     ctl user get warden
json     ctl user list
json     ctl user passwd warden --interactive=false < nests\\n
json     ctl user revoke-role warden keeper
json     ctl user delete warden
json     ctl role delete keeper
text     ctl auth enable
json     ctl auth status --user root:birds
text     ctl auth disable --user root:birds
json     utl snapshot status {dir}/s.db
text     utl snapshot restore {dir}/s.db --data-dir {dir}/restored
json     utl hashkv {dir}/s.db
text     utl defrag --data-dir {dir}/restored
fails    utl backup --data-dir {dir}/restored --backup-dir {dir}/copied
json     utl rescue {dir}/restored --to {dir}/rescued
text     utl migrate --data-dir {dir}/etcd/data --target-version 3.6
text     utl migrate --from {dir}/etcd/data --data-dir {dir}/adopted
text     utl completion bash
text     utl version
text     version
text     backup keygen {dir}/key
json     backup take --config {dir}/eyrie.yaml
json     backup check --config {dir}/eyrie.yaml --max-age 1h
finds    backup status --config {dir}/eyrie.yaml --max-age 1h
finds    status --config {dir}/eyrie.yaml --max-age 1h
goes-on  backup tail --config {dir}/eyrie.yaml --take-over
json     backup acknowledge --config {dir}/eyrie.yaml
json     backup list --config {dir}/eyrie.yaml
json     backup show --config {dir}/eyrie.yaml
json     backup history --config {dir}/eyrie.yaml --key a
json     backup diff --config {dir}/eyrie.yaml --to live
goes-on  backup open --config {dir}/eyrie.yaml --listen-etcd 127.0.0.1:0
json     backup verify --config {dir}/eyrie.yaml
json     backup heal --config {dir}/eyrie.yaml
refuses  backup undo --config {dir}/eyrie.yaml --collection absent --from 2026-01-01T00:00:00Z --to 2026-01-01T00:00:01Z
json     backup usage --config {dir}/eyrie.yaml
json     backup copy --config {dir}/eyrie.yaml --to {dir}/replica
json     backup keys list --config {dir}/eyrie.yaml
json     backup hold first --config {dir}/eyrie.yaml
json     backup ls --config {dir}/eyrie.yaml --at first
json     backup release first --config {dir}/eyrie.yaml
json     backup migrate --config {dir}/eyrie.yaml
json     backup expire --config {dir}/eyrie.yaml
json     backup restore --config {dir}/eyrie.yaml --at latest --data-dir {dir}/back --to-bucket {dir}/objects-back
json     backup export --config {dir}/eyrie.yaml --to {dir}/exported --name aviary --database aviary
json     history --config {dir}/eyrie.yaml --key a
refuses  undo --config {dir}/eyrie.yaml --collection absent --from 2026-01-01T00:00:00Z --to 2026-01-01T00:00:01Z
json     restore --config {dir}/eyrie.yaml --at latest --data-dir {dir}/again --to-bucket {dir}/objects-again
json     backup drill --config {dir}/eyrie.yaml
goes-on  agent --config {dir}/eyrie.yaml
goes-on  console --config {dir}/eyrie.yaml
text     completion zsh
json     mirror {dir}/archive {dir}/mirrored
finds    doctor
goes-on  up --data {dir}/up --port 32379
goes-on  serve --data-dir {dir}/served --listen-client-urls http://127.0.0.1:13379 --advertise-client-urls http://127.0.0.1:13379 --listen-peer-urls http://127.0.0.1:13380
json     milvus-backup check
json     milvus-backup config show
text     milvus-backup config migrate
text     milvus-backup config migrate -o {dir}/new.yaml
json     milvus-backup create -n first
json     milvus-backup list
json     milvus-backup get -n first
json     milvus-backup verify -n first
json     milvus-backup restore -n first -s _r --rebuild_index
fails    milvus-backup restore resume --id none
fails    milvus-backup restore cleanup --id none
fails    milvus-backup restore secondary -n first --source_cluster_id a --target_cluster_id b
json     milvus-backup move --to-config {dir}/backup.yaml -s _m
json     milvus-backup salvage list --bucket file://{dir}/milvus/objects
text     milvus-backup salvage schema --bucket file://{dir}/milvus/objects --collection COLLECTION
json     milvus-backup delete -n first
goes-on  milvus-backup server -p 8081
";

/// Commands that other tests run, for they need more than one Milvus (`salvage.rs`), a known history (`holds.rs`,
/// `keys.rs`), a lost catalog (`keys.rs`) or an agent that keeps running (`init.rs`, `pods.rs`).
const ELSEWHERE: [&str; 11] = [
    "init",
    "recover",
    "backup rebuild",
    "backup init",
    "backup recover",
    "backup keys add",
    "backup keys remove",
    "backup keys rotate",
    "milvus-backup salvage restore",
    "backup forget",
    "backup get",
];

#[test]
fn every_command_works_with_real_arguments() -> Verdict {
    Ok(all()?)
}

/// Where the commands run.
struct World {
    place: Place,
    dir: tempfile::TempDir,
    eyrie: std::ffi::OsString,
}

impl World {
    fn command(&self, words: &[&str]) -> Command {
        let mut command = self.place.command(&self.eyrie);
        command.args(words).current_dir(self.dir.path()).env("XDG_STATE_HOME", self.dir.path().join("state"));
        command.env("TMPDIR", self.dir.path());
        command
    }

    /// Runs a command with this input, and ends it by Ctrl-C where it goes on.
    fn run(&self, words: &[&str], input: &str, goes_on: bool) -> Result<Output> {
        let out = self.dir.path().join("out");
        let err = self.dir.path().join("err");
        std::fs::write(self.dir.path().join("in"), input)?;
        let mut command = self.command(words);
        command.stdin(std::fs::File::open(self.dir.path().join("in"))?);
        let mut child = command.stdout(std::fs::File::create(&out)?).stderr(std::fs::File::create(&err)?).spawn()?;
        let began = Instant::now();
        let mut is_asked = false;
        let status = loop {
            if let Some(status) = child.try_wait()? {
                break status;
            }
            if goes_on && !is_asked && began.elapsed() > GOES_ON {
                kill_process(Pid::from_raw(child.id() as i32).context("pid")?, Signal::INT)?;
                is_asked = true;
            }
            if began.elapsed() > LIMIT {
                child.kill()?;
                child.wait()?;
                bail!("it does not end: {}", std::fs::read_to_string(&err)?);
            }
            std::thread::sleep(Duration::from_millis(5));
        };
        ensure!(!goes_on || is_asked, "it ended by itself with {status}: {}", std::fs::read_to_string(&err)?);
        Ok(Output { status, stdout: std::fs::read(out)?, stderr: std::fs::read(err)? })
    }
}

fn all() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let place = Place::apart()?;
    let program = Program::under_test()?;
    let mut setup = Setup::new(&program, dir.path())?;
    (setup.place, setup.client_port) = (place.clone(), 2379);
    let _store = setup.start()?;
    let mut second = Setup::new(&program, &dir.path().join("second"))?;
    std::fs::create_dir_all(dir.path().join("second"))?;
    (second.place, second.client_port) = (place.clone(), 12379);
    let _second = second.start()?;
    std::fs::create_dir_all(dir.path().join("etcd"))?;
    let mut upstream = Setup::new(&Program::etcd(eyrie_tests::peers::ETCD_RELEASES[1])?, &dir.path().join("etcd"))?;
    upstream.place = place.clone();
    let mut upstream = upstream.start()?;
    upstream.etcdctl_ok(&["put", "a", "1"])?;
    upstream.stop()?;
    let milvus = Milvus::start_on(&dir.path().join("milvus"), &place, &setup.endpoint(), Storage::Folder)?;
    milvus.python("logical_session.py", &["fill"])?;
    write_settings(dir.path())?;
    let world = World { place, eyrie: program.serve[0].clone(), dir };

    let mut wrong = Vec::new();
    let mut known: BTreeSet<&str> = ELSEWHERE.into();
    let mut learner = String::new();
    let mut lease = String::new();
    let mut collection = String::new();
    for line in COMMANDS.lines() {
        let (expected, line) = line.split_once(' ').context("a line of COMMANDS")?;
        let (line, input) = line.split_once(" < ").unwrap_or((line, ""));
        known.insert(line.trim());
        let dir = world.dir.path().display().to_string();
        let filled = line.trim().replace("{dir}", &dir).replace("LEARNER", &learner).replace("LEASE", &lease);
        let filled = filled.replace("COLLECTION", &collection);
        let mut words: Vec<&str> = filled.split(' ').collect();
        if words[0] == "milvus-backup" && words[1] != "server" {
            words.extend(["--config", "backup.yaml"]);
        }
        if matches!(expected, "json" | "finds") {
            words.extend(["-w", "json"]);
        }
        let out = match world.run(&words, &input.replace("\\n", "\n"), expected == "goes-on") {
            Ok(out) => out,
            Err(error) => {
                wrong.push(format!("{filled}: {error}"));
                continue;
            }
        };
        let said = String::from_utf8_lossy(&out.stdout);
        let told = String::from_utf8_lossy(&out.stderr);
        if !is_expected(expected, out.status, &said, &told) || told.contains("panicked") {
            wrong.push(format!("{filled}: {}\n{said}{told}", out.status));
        }
        let number = |name: &str| -> Option<String> {
            let value: serde_json::Value = serde_json::from_str(&said).ok()?;
            let number = value.get(name).or_else(|| value["member"].get(name))?.as_u64()?;
            Some(format!("{number:x}"))
        };
        if line.contains("member add") {
            learner = number("ID").unwrap_or_default();
        } else if line.contains("lease grant") {
            lease = number("ID").unwrap_or_default();
        } else if line.contains("salvage list") {
            let id = said.split("\"collection\":").nth(1).and_then(|rest| rest.split([',', '}']).next());
            collection = id.unwrap_or_default().trim().to_owned();
        }
    }
    ensure!(wrong.is_empty(), "{} commands are wrong:\n{}", wrong.len(), wrong.join("\n"));

    all_are_run(&world, &known)
}

/// Whether a command ended as the line of `COMMANDS` says.
fn is_expected(expected: &str, status: ExitStatus, said: &str, told: &str) -> bool {
    match expected {
        "json" => status.success() && is_json(said),
        // Advice for this store, which makes the exit code 1.
        "finds" => matches!(status.code(), Some(0 | 1)) && is_json(said),
        "text" => status.success(),
        // It needs more members, or is a difference that is meant; that it says so is enough.
        "fails" => status.code() == Some(1) && told.contains("rror"),
        // It needs a running backup with a row log, which `rows::undo` has.
        "refuses" => status.code() == Some(2) && says!(told, "nothing_changed"),
        // As upstream, the store and its client end by the signal.
        _ => status.success() || status.signal() == Some(Signal::INT.as_raw()),
    }
}

/// Every command that the help names is in `known`.
fn all_are_run(world: &World, known: &BTreeSet<&str>) -> Result<()> {
    let surface = surface::of(&|| world.command(&[]))?;
    let named = surface::leaves(&surface);
    ensure!(named.len() > 80, "the help names only {named:?}");
    let is_known =
        |name: &str| known.iter().any(|line| line.strip_prefix(name).is_some_and(|rest| !rest.starts_with('-')));
    let missing: Vec<&str> = named.into_iter().filter(|name| !is_known(name)).collect();
    ensure!(missing.is_empty(), "no test runs {missing:?}");
    Ok(())
}

/// One value, or one in each line.
fn is_json(text: &str) -> bool {
    let values: Result<Vec<serde_json::Value>, _> = serde_json::Deserializer::from_str(text).into_iter().collect();
    values.is_ok_and(|values| !values.is_empty())
}
