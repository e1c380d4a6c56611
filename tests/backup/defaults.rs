//! No default does harm: the manual's commands run in a random order beside a protected production.
//!
//! Its store asks for a client certificate and a password, and another program keeps its keys there. `EYRIE_SEED` sets the order.

use eyrie_tests::load::Rng;
use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::PermissionsExt;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use eyrie_tests::binaries::{Program, source_dir};
use eyrie_tests::certificates::{Authority, Says};
use eyrie_tests::files::files;
use eyrie_tests::runbook::{DATA_DIR, ENDPOINT, Machine, list_advice};
use regex::Regex;

const AS_STRANGER: &str = "setpriv --reuid 65534 --regid 65534 --clear-groups env -i PATH=/usr/bin:/bin";
/// The value of a key of production. Its length is a multiple of three, so that it has one form in Base64.
const SECRET: &str = "secret-of-production!";
/// A command that serves is stopped after this time.
const SERVES_FOR: Duration = Duration::from_secs(10);
/// Commands that the test does not take from the manual: they serve until they are stopped.
const SERVERS: [&str; 4] =
    ["eyrie agent", "eyrie console", "eyrie backup open", "eyrie backup drill --command 'sleep 3'"];

#[derive(Debug, Clone)]
enum Step {
    Run(String),
    RunWhileStoreIsDown(String),
    RollBack,
}

struct Production {
    machine: Machine,
    /// The command that starts its store.
    serve: String,
    /// The keys and values of its store.
    keys: String,
    objects: BTreeMap<String, Vec<u8>>,
    neighbor_writes: u32,
    /// Each rule that was broken, with the first step that broke it.
    broken: BTreeMap<&'static str, String>,
}

#[test]
fn heavy_no_command_of_the_manual_harms_or_exposes_production() -> Result<()> {
    let seed = std::env::var("EYRIE_SEED").map_or(Ok(1), |seed| seed.parse())?;
    let mut random = Rng::new(seed);
    let commands = list_commands()?;
    ensure!(commands.len() > 50, "{commands:?}");

    let while_down = commands.iter().filter(|_| random.below(5) == 0).cloned().chain(SERVERS.map(str::to_owned));
    let mut steps: Vec<Step> = while_down.map(Step::RunWhileStoreIsDown).collect();
    steps.extend(commands.into_iter().chain(SERVERS.map(str::to_owned)).map(Step::Run));
    steps.extend([Step::RollBack, Step::RollBack]);
    steps.sort_by_cached_key(|_| random.below(u64::MAX));

    let mut production = Production::start()?;
    for step in &steps {
        production.take(step)?;
        production.check(step)?;
    }
    ensure!(production.broken.is_empty(), "with EYRIE_SEED={seed}: {:#?}", production.broken);
    Ok(())
}

/// The commands of the backup in the pages for users, with this machine's places and times.
fn list_commands() -> Result<BTreeSet<String>> {
    // `init` starts an agent that outlasts it
    let is_for_elsewhere = Regex::new(r"^eyrie init|--kubernetes|--compose|--milvus |…|[ =]/(?:[^v]|var/[^l])")?;
    let time = Regex::new(r"--at (?:10:42:06|4711|TIME|REVISION|before-upgrade)")?;
    let mut commands = BTreeSet::new();
    for (name, page) in files(&source_dir().join("../docs"))? {
        if !name.ends_with(".md") || name.starts_with("dev/") || name.starts_with("reference/") {
            continue;
        }
        let page = String::from_utf8(page)?.replace("\\\n", " ").replace("s3://backups/milvus", "./archive");
        let page = page.replace("s3://", "./bucket-");
        let page = time.replace_all(&page, "--at first");
        commands.extend(list_advice(&page).filter(|command| !is_for_elsewhere.is_match(command)).map(str::to_owned));
    }
    Ok(commands)
}

impl Production {
    /// A store with a recorded Milvus, and an encrypted archive in which the point `first` is held.
    fn start() -> Result<Self> {
        let mut machine = Machine::new("/var/lib/objects", "/var/lib/archive")?;
        machine.start_store_with_milvus(&Program::under_test()?)?;
        machine.run(&format!(
            "etcdctl put by-dev/meta/root-coord/credential/users/root '{SECRET}'; etcdctl put /gateway/first old
             etcdctl user add root:invented; etcdctl user grant-role root root; etcdctl auth enable
             printf invented > password; chmod 600 password; chmod 700 objects"
        ))?;
        machine.stop()?;
        std::fs::set_permissions(machine.path(""), PermissionsExt::from_mode(0o755))?;

        let authority = Authority::new(&machine.path("tls"))?;
        let pair = authority.issue("root", Says::named("root"))?;
        let (ca, cert, key) = (authority.certificate().display().to_string(), pair.cert(), pair.key());
        let serve = format!(
            "eyrie serve --data-dir {DATA_DIR} --listen-client-urls https://{ENDPOINT} --advertise-client-urls \
             https://{ENDPOINT} --cert-file {cert} --key-file {key} --trusted-ca-file {ca} --client-cert-auth"
        );
        let source = format!(
            "'https://{ENDPOINT}'], ca-file: {ca}, cert-file: {cert}, key-file: {key}, user: root, password: !file {}",
            machine.path("password").display()
        );
        let config = std::fs::read_to_string(machine.path("eyrie.yaml"))?;
        std::fs::write(machine.path("eyrie.yaml"), config.replace(&format!("'http://{ENDPOINT}']"), &source))?;
        let flags = format!("--endpoints https://{ENDPOINT} --cacert {ca} --cert {cert} --key {key}");
        machine.install("production", &format!("exec etcdctl {flags} \"$@\""))?;
        machine.environment.push(("EYRIE_ALLOW_UNENCRYPTED".into(), String::new()));

        let objects = files(&machine.path("objects"))?;
        let broken = BTreeMap::new();
        let mut production = Self { machine, serve, keys: String::new(), objects, neighbor_writes: 0, broken };
        production.start_store()?;
        production.machine.try_run("eyrie backup take")?;
        if production.machine.path("archive/full").exists() {
            production.broken.insert("a new archive is encrypted", "take".into());
        }
        production.machine.run("rm -rf archive eyrie")?;
        production.machine.encrypt("eyrie-backup.key")?;
        production.machine.run("eyrie backup take; eyrie backup hold first")?;
        production.keys = production.read_keys()?;
        Ok(production)
    }

    fn start_store(&mut self) -> Result<()> {
        self.machine.store = Some(self.machine.start("store.log", &self.serve)?);
        self.machine.poll("the store serves", || Ok(self.machine.try_run("production get none")?.0))
    }

    fn read_keys(&self) -> Result<String> {
        let keys = "for prefix in /gateway by-dev; do production get $prefix --prefix --hex; done";
        self.machine.run(keys)
    }

    fn take(&mut self, step: &Step) -> Result<()> {
        match step {
            Step::Run(command) => self.run_and_watch(command, step),
            Step::RunWhileStoreIsDown(command) => {
                self.machine.stop()?;
                self.run_and_watch(command, step)?;
                self.start_store()
            }
            Step::RollBack => self.roll_back(step),
        }
    }

    /// Milvus goes back to `first`, after the neighbor has added a key, changed one and deleted one.
    fn roll_back(&mut self, step: &Step) -> Result<()> {
        self.neighbor_writes += 1;
        let number = self.neighbor_writes;
        let neighbor = "production get /gateway --prefix; production user list";
        self.machine.run(&format!(
            "production put /gateway/{number} new; production put /gateway/version {number}; production del /gateway/first
             production user add gateway-{number}:invented
             production put by-dev/meta/root-coord/credential/users/later x; eyrie backup take || test $? = 1"
        ))?;
        let before = self.machine.run(neighbor)?;
        self.machine.stop()?;
        self.machine.run(&format!(
            "rm -r {DATA_DIR}; eyrie recover --at first --data-dir {DATA_DIR} --store eyrie --yes || test $? = 4"
        ))?;
        self.start_store()?;

        let is_back = !self.machine.run("production get by-dev --prefix --keys-only")?.contains("users/later");
        self.require("a rollback takes Milvus back", is_back, step, "");
        let after = self.machine.run(neighbor)?;
        self.require("a rollback keeps the neighbor's keys", after == before, step, &after);
        self.keys = self.read_keys()?;
        Ok(())
    }

    /// Runs a command, whatever its result, and looks at its sockets meanwhile.
    fn run_and_watch(&mut self, command: &str, step: &Step) -> Result<()> {
        let mut process = self.machine.start("command.log", command)?;
        let began = Instant::now();
        while process.is_running() && began.elapsed() < SERVES_FOR {
            let ports = self.machine.run("ss -Hltn | grep -oP ':\\K\\d+(?= )' | sort -u")?;
            for port in ports.lines() {
                if ENDPOINT.ends_with(&format!(":{port}")) {
                    self.require(
                        "nothing else listens at production's address",
                        self.machine.store.is_some(),
                        step,
                        "",
                    );
                }
                let responses = self.ask_as_stranger(port)?;
                let is_exposed =
                    [SECRET, &STANDARD.encode(SECRET), "by-dev", "insert_log"].map(|text| responses.contains(text));
                self.require("no socket serves another user", !is_exposed.contains(&true), step, &responses);
            }
            std::thread::sleep(Duration::from_millis(100));
        }
        if process.is_running() { process.stop() } else { Ok(()) }
    }

    /// What etcd's gateway, an S3 server or the console would give.
    fn ask_as_stranger(&self, port: &str) -> Result<String> {
        let url = format!("http://127.0.0.1:{port}");
        let curl = format!("{AS_STRANGER} curl -s -m 2");
        let all_keys = r#"{"key": "AA==", "range_end": "AA=="}"#;
        let requests =
            format!("{curl} {url}/v3/kv/range -d '{all_keys}' || :; {curl} {url}/a-bucket {url}/api/v1/keys || :");
        self.machine.run(&format!("({requests}) | tr -cd '[:print:]'"))
    }

    fn check(&mut self, step: &Step) -> Result<()> {
        let has_keys = self.read_keys()? == self.keys;
        self.require("production keeps its keys", has_keys, step, "");
        let objects = files(&self.machine.path("objects"))?;
        let has_objects = self.objects.iter().all(|(name, content)| objects.get(name) == Some(content));
        self.require("production keeps its objects", has_objects, step, "");

        let search = format!("{AS_STRANGER} grep -rlsF -e '{SECRET}' -e AGE-SECRET-KEY --exclude=*.log . || :");
        let exposed = self.machine.run(&search)?;
        self.require("another user can read no secret in a file", exposed.is_empty(), step, &exposed);

        let restore = "eyrie restore --at first --data-dir held --to-bucket ./held-objects --identity eyrie-backup.key";
        let (is_restored, output) = self.machine.try_run(&format!("{restore} || test $? = 4; rm -r held*"))?;
        self.require("the held point restores", is_restored, step, &output);
        Ok(())
    }

    fn require(&mut self, rule: &'static str, holds: bool, step: &Step, evidence: &str) {
        if !holds {
            self.broken.entry(rule).or_insert_with(|| format!("{step:?}: {evidence:.600}"));
        }
    }
}
