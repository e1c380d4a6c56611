//! A real Milvus on a store, in the store's network namespace.
//!
//! It is 2.3.5, or the one in `EYRIE_MILVUS_HOME`, with its own `milvus.yaml`. With `EYRIE_MILVUS_CLUSTER=1`, each role of a
//! Milvus 2.6 or later is a process of its own, and the queue is Woodpecker. With `EYRIE_MILVUS_STORAGE_VERSION=3`, a
//! Milvus 3.0 or later writes segments with a manifest.
//!
//! Its session lease is shortened to 5 s, so that a restart of Milvus does not wait half a minute for the sessions of the dead
//! process; it is killed, not asked to end, since 2.3.5 does not end when asked.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use eyrie_test_support::milvus_server::MilvusProgram;
use serde_json::Value;

use crate::binaries::source_dir;
use crate::minio::Minio;
use crate::peers;
use crate::place::{Place, wait_until};
use crate::store::bounded;

/// The TTL of its session leases.
pub const SESSION_TTL_SECS: i64 = 5;

/// Ports within the namespace, where nobody else is, begin here; the proxy has the usual 19530.
const PORTS: u16 = 19500;
/// So far away are the ports of a second one.
const PORTS_STEP: u16 = 100;
/// How long Milvus may take until it says that it is healthy.
const START_LIMIT: Duration = Duration::from_secs(120);
/// How long one session of the Python script may take.
const SESSION_LIMIT: Duration = Duration::from_secs(240);

/// The roles of a cluster beside its proxy.
const ROLES: [&str; 4] = ["mixcoord", "streamingnode", "datanode", "querynode"];

/// Port of the S3 server, in the same namespace.
const S3_PORT: u16 = 19900;
const _: () = assert!(PORTS + 2 * PORTS_STEP <= S3_PORT && S3_PORT < crate::ports::FIRST);

/// Where Milvus keeps its objects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Storage {
    /// In the folder `objects` beside its other files.
    Folder,
    /// In the bucket `a-bucket`, below `files`, of a MinIO on port 19900; and who calls Milvus has to log in.
    S3,
    /// In this bucket, below `files`, of an S3 server that runs already, on this port.
    At(u16, &'static str),
}

/// A running Milvus; killed when dropped.
pub struct Milvus {
    dir: PathBuf,
    place: Place,
    child: Child,
    /// The first of its ports.
    ports: u16,
    _s3: Option<Minio>,
}

impl Milvus {
    /// Starts Milvus with its files in `dir`, on the store at `endpoint` (or several with commas between them), and waits until it
    /// is healthy.
    pub fn start(dir: &Path, place: &Place, endpoint: &str) -> Result<Milvus> {
        Milvus::start_on(dir, place, endpoint, Storage::Folder)
    }

    /// The same, with its objects wherever they are wanted; an S3 server is started with it.
    pub fn start_on(dir: &Path, place: &Place, endpoint: &str, storage: Storage) -> Result<Milvus> {
        Milvus::start_at(dir, place, endpoint, storage, PORTS)
    }

    /// The same, with settings that override its configuration, as variables such as `DATANODE_SEGMENT_SYNCPERIOD=2`.
    pub fn start_tuned(
        dir: &Path,
        place: &Place,
        endpoint: &str,
        bucket: Storage,
        variables: &[&str],
    ) -> Result<Milvus> {
        let exports: String = variables.iter().map(|variable| format!("export {variable}; ")).collect();
        Milvus::run(dir, place, &(exports + &configure(dir, endpoint, bucket, PORTS)?), PORTS, None)
    }

    /// A second Milvus beside another one, with another root in the same store: its proxy has the port 19630.
    pub fn start_beside(dir: &Path, place: &Place, endpoint: &str) -> Result<Milvus> {
        Milvus::start_at(dir, place, endpoint, Storage::Folder, PORTS + PORTS_STEP)
    }

    /// A second Milvus with the variables in a file, which must name its store and its bucket. Its proxy has the port 19630.
    pub fn start_with(dir: &Path, place: &Place, variables: &Path) -> Result<Milvus> {
        let line = format!("set -a; . {}; {}", variables.display(), Milvus::command_line(dir)?);
        Milvus::run(dir, place, &line, PORTS + PORTS_STEP, None)
    }

    /// The shell command that runs a second Milvus, whose store and bucket come from its environment.
    pub fn command_line(dir: &Path) -> Result<String> {
        configure(dir, "127.0.0.1:1", Storage::Folder, PORTS + PORTS_STEP)
    }

    /// The same in one process, also beside a cluster. Only that can use the rocksmq that replaces a Kafka in a drill.
    pub fn standalone_command_line(dir: &Path) -> Result<String> {
        let ports = PORTS + PORTS_STEP;
        Ok(run_standalone(dir, &write_settings(dir, "127.0.0.1:1", Storage::Folder, ports)?, ports))
    }

    fn start_at(dir: &Path, place: &Place, endpoint: &str, storage: Storage, ports: u16) -> Result<Milvus> {
        let line = configure(dir, endpoint, storage, ports)?;
        let s3 = (storage == Storage::S3).then(|| Minio::start_on(dir, place, S3_PORT)).transpose()?;
        Milvus::run(dir, place, &line, ports, s3)
    }

    fn run(dir: &Path, place: &Place, line: &str, ports: u16, s3: Option<Minio>) -> Result<Milvus> {
        let log = File::options().create(true).append(true).open(dir.join("log"))?;
        let mut c = place.command("sh");
        c.args(["-c", line]).env("METRICS_PORT", (ports + 39).to_string());
        let child = c.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).spawn().context("start milvus")?;
        let mut milvus = Milvus { dir: dir.to_path_buf(), place: place.clone(), child, ports, _s3: s3 };
        milvus.wait_healthy()?;
        Ok(milvus)
    }

    /// Whether the process lives.
    pub fn is_running(&mut self) -> bool {
        matches!(self.child.try_wait(), Ok(None))
    }

    /// Kills it.
    pub fn kill9(&mut self) -> Result<()> {
        let proxy = self.child.id();
        let roles = std::fs::read_to_string(format!("/proc/{proxy}/task/{proxy}/children")).unwrap_or_default();
        self.child.kill()?;
        self.child.wait()?;

        // The other roles of a cluster end a little later, and keep their ports until their last thread has.
        let has_ended = |role: &str| std::fs::read_dir(format!("/proc/{role}/task")).map_or(0, Iterator::count) <= 1;
        ensure!(wait_until(START_LIMIT, || roles.split_whitespace().all(has_ended)), "a role of Milvus does not end");
        Ok(())
    }

    /// Runs one session of `milvus_session.py`; its last line, the digest of the collection.
    pub fn session(&self, what: &str, collection: &str) -> Result<String> {
        let digest = self.python("milvus_session.py", &[what, collection])?;
        ensure!(digest.contains("\"wrong\": 0"), "rows with other content than was inserted: {digest}");
        Ok(digest)
    }

    /// Runs a list of steps of `milvus_prices.py`, and returns what they have noted.
    pub fn run_steps(&self, steps: &Value) -> Result<Value> {
        let steps: Vec<String> = steps.as_array().context("a list of steps")?.iter().map(Value::to_string).collect();
        let printed = self.python("milvus_prices.py", &steps.iter().map(String::as_str).collect::<Vec<_>>())?;
        Ok(serde_json::from_str(&printed)?)
    }

    /// Runs a script of `tests/python` with the address of this Milvus and these arguments; the last line that it prints.
    pub fn python(&self, script: &str, args: &[&str]) -> Result<String> {
        let mut c = self.script(script, args)?;
        c.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let out = bounded(&mut c, SESSION_LIMIT)?;
        let said = String::from_utf8_lossy(&out.stdout);
        let wrong = String::from_utf8_lossy(&out.stderr);
        ensure!(
            out.status.success(),
            "`{script} {args:?}` failed: {}\n{said}\n{}\nmilvus log:\n{}",
            out.status,
            tail(&wrong, 15),
            self.log_tail()
        );
        Ok(said.lines().last().unwrap_or_default().to_owned())
    }

    /// The command that runs such a script.
    pub fn script(&self, script: &str, args: &[&str]) -> Result<Command> {
        let mut c = self.place.command(peers::milvus_python()?);
        // The scripts import each other, and the source tree stays as it is.
        c.args(["-B", "-W", "ignore"]).arg(source_dir().join("python").join(script));
        c.arg(format!("127.0.0.1:{}", self.ports + 30)).args(args);
        Ok(c)
    }

    fn wait_healthy(&mut self) -> Result<()> {
        let ready = wait_until(START_LIMIT, || !self.is_running() || self.is_healthy());
        if !ready || !self.is_running() {
            bail!("milvus does not get healthy; its log:\n{}", self.log_tail());
        }
        Ok(())
    }

    /// A process calls itself healthy while the roles that it has started so far are, so the answer must name the last.
    fn is_healthy(&self) -> bool {
        let has_healthy = |(role, port): (&str, u16)| {
            let mut curl = self.place.command("curl");
            curl.args(["-sf", "-m", "5", "-H", "Content-Type: application/json"]);
            let output = curl.arg(format!("http://127.0.0.1:{port}/healthz")).stdin(Stdio::null()).output();
            output.is_ok_and(|output| String::from_utf8_lossy(&output.stdout).to_lowercase().contains(role))
        };
        let others = ROLES.into_iter().zip(self.ports + 40..).filter(|_| is_cluster());
        others.chain([("proxy", self.ports + 39)]).all(has_healthy)
    }

    /// The last warnings of its log about its sessions, shortened, and then the end of the log.
    pub fn session_log(&self) -> String {
        let log = std::fs::read(self.dir.join("log")).unwrap_or_default();
        let log = String::from_utf8_lossy(&log);
        let warnings = log.lines().filter(|line| line.contains("[WARN] [sessionutil/"));
        let warnings: String = warnings.map(|line| line.chars().take(300).collect::<String>() + "\n").collect();
        tail(&warnings, 30) + "\n" + &self.log_tail()
    }

    /// The last lines of its log, shortened.
    pub fn log_tail(&self) -> String {
        let log = std::fs::read(self.dir.join("log")).unwrap_or_default();
        let log = String::from_utf8_lossy(&log);
        tail(&log, 12).lines().map(|line| line.chars().take(400).collect::<String>() + "\n").collect()
    }
}

impl Drop for Milvus {
    fn drop(&mut self) {
        let _ = self.kill9();
    }
}

/// Writes the configuration, and returns the shell command that runs Milvus with it.
fn configure(dir: &Path, endpoint: &str, storage: Storage, ports: u16) -> Result<String> {
    let run = write_settings(dir, endpoint, storage, ports)?;
    Ok(if is_cluster() { run_cluster(dir, &run, ports) } else { run_standalone(dir, &run, ports) })
}

/// Returns the beginning of a command that runs one role with these settings.
fn write_settings(dir: &Path, endpoint: &str, storage: Storage, ports: u16) -> Result<String> {
    let program = MilvusProgram::configure(dir, &config(dir, endpoint, storage, ports), &newer_config(storage, ports))?;
    let variables = program.variables.map(|(name, path)| format!("{name}='{}'", path.display())).join(" ");
    // as the report of a restore asks of 2.3.5
    let pursuit = if peers::milvus_home().is_none() { "MQ_ENABLEPURSUITMODE=false" } else { "" };
    Ok(format!("env -u MALLOC_CONF {pursuit} {variables} '{}' run", program.path.display()))
}

fn run_standalone(dir: &Path, run: &str, ports: u16) -> String {
    format!("cd '{}' && export DEPLOY_MODE=STANDALONE && exec {run} standalone {}", dir.display(), alias_flag(ports))
}

/// The other roles end with the proxy, which replaces the shell.
fn run_cluster(dir: &Path, run: &str, ports: u16) -> String {
    let alias = alias_flag(ports);
    let start = |(role, port)| format!("METRICS_PORT={port} setpriv --pdeathsig KILL {run} {role} {alias} & ");
    let others: String = ROLES.into_iter().zip(ports + 40..).map(start).collect();
    format!("cd '{}' || exit; {others}exec {run} proxy {alias}", dir.display())
}

/// Milvus locks a file that is named after its role and its alias.
fn alias_flag(ports: u16) -> String {
    format!("-alias test{}-{ports}", std::process::id())
}

/// Whether each role of Milvus is a process of its own.
pub fn is_cluster() -> bool {
    peers::milvus_home().is_some() && std::env::var_os("EYRIE_MILVUS_CLUSTER").is_some_and(|value| value == "1")
}

/// The setting `milvus.queue` of a backup, for a Milvus with its files and objects in `dir`.
pub fn queue_setting(dir: &Path) -> String {
    let (kind, folder) = if is_cluster() { ("woodpecker", "objects/wp/files/wp") } else { ("rocksmq", "rocksmq") };
    format!("type: {kind}, path: {}", dir.join(folder).display())
}

/// Whether the release has Woodpecker, as those from 2.6 on do.
pub fn has_woodpecker() -> bool {
    let settings = peers::milvus_home().and_then(|home| std::fs::read_to_string(home.join("configs/milvus.yaml")).ok());
    settings.is_some_and(|settings| settings.contains("\nwoodpecker:"))
}

/// Further settings for releases after 2.3. They allow one flush in ten seconds, and tests flush more often.
fn newer_config(storage: Storage, ports: u16) -> String {
    let woodpecker = if storage == Storage::Folder { "local" } else { "minio" };
    format!(
        "streamingNode: {{ port: {} }}
woodpecker: {{ storage: {{ type: {woodpecker} }} }}
quotaAndLimits: {{ flushRate: {{ collection: {{ max: -1 }} }} }}
",
        ports + 37
    )
}

/// All that differs from the server's own configuration.
fn config(dir: &Path, endpoint: &str, storage: Storage, ports: u16) -> String {
    let dir = dir.display();
    let login = storage == Storage::S3;
    let (kind, minio) = match storage {
        Storage::Folder => ("local", String::new()),
        Storage::S3 => (
            "remote",
            format!(
                "minio: {{ address: 127.0.0.1, port: {S3_PORT}, bucketName: a-bucket, rootPath: files, accessKeyID: minioadmin, \
                 secretAccessKey: minioadmin }}\n"
            ),
        ),
        Storage::At(port, bucket) => (
            "remote",
            format!(
                "minio: {{ address: 127.0.0.1, port: {port}, bucketName: {bucket}, rootPath: files, accessKeyID: minioadmin, \
                 secretAccessKey: minioadmin }}\n"
            ),
        ),
    };
    let root = if ports == PORTS { "by-dev" } else { "by-other" };
    let queue = if is_cluster() { "woodpecker" } else { "rocksmq" };
    let manifests = if peers::has_storage_version_3() { "  storage: { useLoonFFI: true }\n" } else { "" };
    let port = |of: u16| ports + of;
    let [internal, proxy, root_coord, query_coord, query_node] = [29, 30, 31, 32, 33].map(port);
    let [data_coord, data_node, index_node] = [34, 35, 36].map(port);
    format!(
        "etcd:
  endpoints: {endpoint}
  rootPath: {root}
  use: {{ embed: false }}
localStorage: {{ path: {dir}/objects }}
rocksmq: {{ path: {dir}/rocksmq }}
mq: {{ type: {queue} }}
proxy: {{ port: {proxy}, internalPort: {internal} }}
rootCoord: {{ port: {root_coord} }}
queryCoord: {{ port: {query_coord} }}
queryNode: {{ port: {query_node} }}
dataCoord: {{ port: {data_coord} }}
dataNode: {{ port: {data_node} }}
indexNode: {{ port: {index_node} }}
log: {{ level: info, stdout: true }}
common:
  storageType: {kind}
  session: {{ ttl: {SESSION_TTL_SECS}, retryTimes: 30 }}
  security: {{ authorizationEnabled: {login} }}
{manifests}{minio}"
    )
}

fn tail(text: &str, lines: usize) -> String {
    let all: Vec<&str> = text.lines().collect();
    all[all.len().saturating_sub(lines)..].join("\n")
}
