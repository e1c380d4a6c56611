//! Each part of a Milvus in plain processes, with each way to be unreachable but intact: `recover` and `restore` name the
//! cause, and change nothing. Unless that part is the store, the store is really lost.
//!
//! `spare_machine` has the store that only the agent reaches, and `tests/pods/unreachable.py` the table for containers.

use std::collections::BTreeMap;
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use eyrie_test_support::assert_says;
use eyrie_tests::backup::run_concurrently;
use eyrie_tests::binaries::Program;
use eyrie_tests::files::files;
use eyrie_tests::minio::{CREDENTIAL, Minio};
use eyrie_tests::place::Place;
use eyrie_tests::ports;
use eyrie_tests::store::bounded;

use super::refusing_server::{
    AUTHENTICATION_ERROR, AUTHORIZATION_ERROR, start_denying_pulsar, start_denying_s3, start_hanging, start_untrusted,
};
use super::small_queue::SmallQueue;

const RESTORE: &str = "restore --data-dir new --into-existing";
const COMMANDS: [&str; 3] = ["recover --yes", RESTORE, "restore --data-dir new --metadata-only --move-queue-aside"];
const COMMAND_TIMEOUT: Duration = Duration::from_secs(240);
const PASSWORDS: [(&str, &str); 2] = [("RIGHT", CREDENTIAL), ("WRONG", "mistyped")];
/// The files of running processes, the commands' own state, and what the test writes.
const NOT_COMPARED: [&str; 5] = ["data", "server.log", "unused-queue", "state", "faulty.yaml"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Part {
    Store,
    Bucket,
    Queue,
    Archive,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    ClosedPort,
    Hanging,
    UntrustedCertificate,
    WrongPassword,
    NoPermission,
    UnreadableFolder,
}

/// The words by which a command must name a fault.
#[derive(Clone, Copy)]
enum Cause {
    /// The name of a snapshot.
    Ours(&'static str),
    /// The words of a library, a server or the system.
    Foreign(&'static str),
}

/// An archived Milvus that has stopped, with one write that only its queue has.
struct Cell<'a> {
    part: Part,
    fault: Fault,
    queue: SmallQueue,
    /// The server and the bucket of the part, if that is in S3.
    s3: Option<(&'a Minio, String)>,
}

const BUCKET_FAULTS: [(Fault, Cause); 6] = [
    (Fault::ClosedPort, Cause::Foreign("connection refused")),
    (Fault::Hanging, Cause::Ours("no_response_within")),
    (Fault::UntrustedCertificate, Cause::Foreign("UnknownIssuer")),
    (Fault::WrongPassword, Cause::Foreign("SignatureDoesNotMatch")),
    (Fault::NoPermission, Cause::Foreign("AccessDenied")),
    (Fault::UnreadableFolder, Cause::Foreign("Permission denied")),
];

#[test]
fn an_unreachable_store_is_not_lost() -> Result<()> {
    let faults = [
        (Fault::ClosedPort, Cause::Ours("nothing_may_be_lost")),
        (Fault::Hanging, Cause::Ours("no_response")),
        (Fault::UntrustedCertificate, Cause::Foreign("unknown authority")),
        (Fault::WrongPassword, Cause::Foreign("authentication failed")),
        (Fault::NoPermission, Cause::Foreign("permission denied")),
    ];
    check_row(Part::Store, faults)
}

#[test]
fn an_unreachable_bucket_is_not_lost() -> Result<()> {
    check_row(Part::Bucket, BUCKET_FAULTS)
}

#[test]
fn an_unreachable_archive_is_not_lost() -> Result<()> {
    check_row(Part::Archive, BUCKET_FAULTS)
}

#[test]
fn an_unreachable_queue_is_not_lost() -> Result<()> {
    let faults = [
        (Fault::ClosedPort, Cause::Foreign("connection refused")),
        (Fault::UntrustedCertificate, Cause::Foreign("UnknownIssuer")),
        (Fault::WrongPassword, Cause::Foreign("AuthenticationError")),
        (Fault::NoPermission, Cause::Foreign("AuthorizationError")),
        (Fault::UnreadableFolder, Cause::Foreign("Permission denied")),
    ];
    check_row(Part::Queue, faults)
}

#[test]
fn heavy_a_hanging_broker_is_not_lost() -> Result<()> {
    check_row(Part::Queue, [(Fault::Hanging, Cause::Ours("broker_did_not_respond"))])
}

/// Each fault comes with the words that name its cause.
fn check_row<const N: usize>(part: Part, faults: [(Fault, Cause); N]) -> Result<()> {
    let dir = tempfile::tempdir()?;
    let tls_port = ports::free()?;
    let _untrusted = start_untrusted(dir.path(), tls_port)?;
    let minio = match part {
        Part::Bucket | Part::Archive => Some(Minio::start_on(dir.path(), &Place::Host, ports::free()?)?),
        Part::Store | Part::Queue => None,
    };

    run_concurrently(faults, |(fault, cause)| {
        let checked = Cell::start(part, fault, minio.as_ref()).and_then(|cell| cell.check(tls_port, cause));
        checked.with_context(|| format!("{part:?}, {fault:?}"))
    })
}

impl<'a> Cell<'a> {
    fn start(part: Part, fault: Fault, minio: Option<&'a Minio>) -> Result<Self> {
        let mut queue = SmallQueue::start("")?;
        queue.milvus.eyrie.environment(PASSWORDS.map(|(name, value)| (name.to_owned(), value.to_owned())).into());
        queue.milvus.flush(7)?;
        queue.insert(3)?;

        let minio = minio.filter(|_| fault != Fault::UnreadableFolder);
        let mut cell = Self { part, fault, queue, s3: minio.map(|minio| (minio, format!("{fault:?}").to_lowercase())) };
        cell.write_config("eyrie.yaml", cell.move_to_s3()?.as_deref())?;
        cell.queue.take_ok()?;
        cell.queue.insert(4)?;

        if part == Part::Store {
            cell.queue.write_to("unused-queue")?;
            cell.enable_authentication()?;
        } else {
            cell.queue.lose_store()?;
        }
        Ok(cell)
    }

    fn check(mut self, tls_port: u16, cause: Cause) -> Result<()> {
        self.write_config("faulty.yaml", self.inject_fault(tls_port)?.as_deref())?;
        let before = self.read_everything()?;

        // a broker's topics cannot be moved aside
        let is_broker = self.part == Part::Queue && self.fault != Fault::UnreadableFolder;
        let mut lines = COMMANDS.to_vec();
        lines.retain(|line| !(is_broker && line.ends_with("--move-queue-aside")));
        if self.part == Part::Store && matches!(self.fault, Fault::WrongPassword | Fault::NoPermission) {
            lines.extend(["recover --yes --at latest", "restore --objects-only --into-existing"]);
        }

        for line in lines {
            self.set_folder_mode(0o000)?;
            let ended = self.run_unprivileged(line);
            self.set_folder_mode(0o700)?;

            let (code, text) = ended?;
            let after = self.read_everything()?;
            let changed = before.keys().chain(after.keys()).find(|name| before.get(*name) != after.get(*name));
            ensure!(changed.is_none(), "`{line}` has changed {changed:?}:\n{text}");
            ensure!(code == Some(2), "`{line}` ended with {code:?}:\n{text}");
            match cause {
                Cause::Ours(name) => assert_says!(text, name),
                Cause::Foreign(words) => ensure!(text.contains(words), "`{line}` does not say `{words}`:\n{text}"),
            }
        }

        // nothing but the fault was in the way
        if self.part == Part::Store {
            self.queue.milvus.lose_store()?;
        }
        self.queue.milvus.backup_ok(RESTORE).map(drop)
    }

    /// Returns the new settings of the part, if it belongs in S3.
    fn move_to_s3(&self) -> Result<Option<String>> {
        let Some((minio, bucket)) = &self.s3 else { return Ok(None) };
        minio.create_bucket(bucket)?;
        if self.part == Part::Bucket {
            let mut mirror = self.queue.milvus.eyrie.program("mirror", &[])?;
            mirror.arg(self.queue.milvus.path("bucket")).arg(format!("s3://{bucket}")).envs(minio.environment());
            let output = mirror.output()?;
            ensure!(output.status.success(), "{output:?}");
        }
        Ok(Some(describe_s3(bucket, &minio.endpoint(), "secret-key: !env RIGHT")))
    }

    fn enable_authentication(&self) -> Result<()> {
        let store = &self.queue.milvus.store;
        for user in ["root", "guest"] {
            store.etcdctl_ok(&["user", "add", &format!("{user}:{CREDENTIAL}")])?;
        }
        store.etcdctl_ok(&["user", "grant-role", "root", "root"])?;
        store.etcdctl_ok(&["auth", "enable"]).map(drop)
    }

    /// Starts the server that the fault needs, and returns the faulty settings of the part. A folder keeps its settings.
    fn inject_fault(&self, tls_port: u16) -> Result<Option<String>> {
        let fault = self.fault;
        let to_url = |port: u16| format!("http://127.0.0.1:{port}");
        let url = match (self.part, fault) {
            (_, Fault::UnreadableFolder) => return Ok(None),
            (_, Fault::ClosedPort) => to_url(ports::free()?),
            (_, Fault::Hanging) => to_url(start_hanging()?),
            (_, Fault::UntrustedCertificate) => format!("https://127.0.0.1:{tls_port}"),
            (Part::Store, _) => to_url(self.queue.milvus.store.setup.client_port),
            (Part::Queue, Fault::WrongPassword) => to_url(start_denying_pulsar(AUTHENTICATION_ERROR)?),
            (Part::Queue, Fault::NoPermission) => to_url(start_denying_pulsar(AUTHORIZATION_ERROR)?),
            (_, Fault::WrongPassword) => self.s3.as_ref().context("a server")?.0.endpoint(),
            (_, Fault::NoPermission) => to_url(start_denying_s3()?),
        };
        let (_, address) = url.split_once("://").context("a URL")?;
        let user = if fault == Fault::NoPermission { "guest" } else { "root" };
        let password = if fault == Fault::WrongPassword { "!env WRONG" } else { "!env RIGHT" };

        Ok(Some(match (self.part, fault) {
            (Part::Store, _) => format!("{{endpoints: ['{url}'], user: {user}, password: {password}}}"),
            (Part::Queue, Fault::WrongPassword | Fault::NoPermission) => {
                format!("{{type: pulsar, brokers: ['{address}'], admin: '{}'}}", to_url(start_denying_s3()?))
            }
            (Part::Queue, Fault::UntrustedCertificate) => format!("{{type: kafka, brokers: ['{address}'], tls: {{}}}}"),
            (Part::Queue, _) => format!("{{type: kafka, brokers: ['{address}']}}"),
            (Part::Bucket | Part::Archive, _) => {
                let timeout_secs = if fault == Fault::Hanging { 2 } else { 60 };
                let more = format!("secret-key: {password}, timeout-secs: {timeout_secs}, retry: {{attempts: 1}}");
                describe_s3(&self.s3.as_ref().context("a bucket")?.1, &url, &more)
            }
        }))
    }

    /// Writes a configuration in which the part has these settings.
    fn write_config(&self, file: &str, settings: Option<&str>) -> Result<()> {
        let milvus = &self.queue.milvus;
        let locate = |folder: &str| milvus.path(folder).display().to_string();
        let choose = |part: Part, usual: String| settings.filter(|_| part == self.part).map_or(usual, str::to_owned);

        let text = format!(
            "source: {}\nmilvus: {{bucket: {}, root-path: '', queue: {}}}\narchive: {}\n",
            choose(Part::Store, format!("{{endpoints: ['{}']}}", milvus.store.endpoint())),
            choose(Part::Bucket, locate("bucket")),
            choose(Part::Queue, format!("{{type: rocksmq, path: {}}}", locate("rdb_data"))),
            choose(Part::Archive, locate("archive")),
        );
        Ok(fs::write(milvus.path(file), text)?)
    }

    fn set_folder_mode(&self, mode: u32) -> Result<()> {
        let folder = match (self.fault, self.part) {
            (Fault::UnreadableFolder, Part::Bucket) => "bucket",
            (Fault::UnreadableFolder, Part::Queue) => "rdb_data",
            (Fault::UnreadableFolder, Part::Archive) => "archive",
            _ => return Ok(()),
        };
        Ok(fs::set_permissions(self.queue.milvus.path(folder), Permissions::from_mode(mode))?)
    }

    /// Runs `eyrie backup` with the faulty settings, so that permissions also apply to root. Returns exit code and errors.
    fn run_unprivileged(&self, line: &str) -> Result<(Option<i32>, String)> {
        let milvus = &self.queue.milvus;
        let mut command = Command::new("setpriv");
        if rustix::process::geteuid().is_root() {
            command.args(["--inh-caps=-all", "--bounding-set=-dac_override,-dac_read_search"]);
        }
        command.arg(&Program::under_test()?.serve[0]).arg("backup").args(line.split(' '));
        command.args(["--config", "faulty.yaml"]).current_dir(milvus.path(""));
        command.envs(PASSWORDS).env_remove("STATE_DIRECTORY").env("XDG_STATE_HOME", milvus.path("state"));

        let output =
            bounded(command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped()), COMMAND_TIMEOUT)?;
        Ok((output.status.code(), String::from_utf8(output.stderr)?))
    }

    /// The files of the installation, the hashes of its objects in S3, and the keys of a store that runs.
    fn read_everything(&self) -> Result<BTreeMap<String, Vec<u8>>> {
        let milvus = &self.queue.milvus;
        let mut all = BTreeMap::new();
        for entry in fs::read_dir(milvus.path(""))? {
            let name = entry?.file_name().to_string_lossy().into_owned();
            if NOT_COMPARED.contains(&name.as_str()) {
                continue;
            }

            let path = milvus.path(&name);
            if path.is_dir() {
                all.extend(files(&path)?.into_iter().map(|(file, content)| (format!("{name}/{file}"), content)));
                all.insert(name, Vec::new());
            } else {
                all.insert(name, fs::read(path)?);
            }
        }

        if let Some((minio, bucket)) = &self.s3 {
            all.extend(minio.etags(bucket)?.into_iter().map(|(name, tag)| (format!("S3: {name}"), tag.into_bytes())));
        }
        if self.part == Part::Store {
            let login = format!("--user=root:{CREDENTIAL}");
            let keys =
                milvus.store.etcdctl_ok(&["get", "--prefix", "", "--write-out=json", "--dial-timeout=60s", &login])?;
            all.insert("the keys".to_owned(), keys.into_bytes());
        }
        Ok(all)
    }
}

fn describe_s3(bucket: &str, endpoint: &str, more: &str) -> String {
    format!("{{url: 's3://{bucket}', endpoint: '{endpoint}', access-key: !env RIGHT, {more}}}")
}
