//! The store and Milvus's bucket. Writes go through gRPC: a process for each would cost more than the checks.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::rc::Rc;

use anyhow::{Context, Result, ensure};
use eyrie_api::pb::{self, auth_client::AuthClient, kv_client::KvClient, request_op};
use tokio::runtime::Runtime;
use tonic::Request;
use tonic::transport::{Channel, Endpoint};

use super::model::{Keys, Object, is_modeled};
use super::program::{Shell, http, poll};
use crate::binaries::Program;
use crate::place::Place;
use crate::store::{Setup, Store};

/// The password of every user.
pub(super) const PASSWORD: &str = "password-of-the-test";
/// The peer URL from which all stores of a history compute their IDs, so that these do not reveal a replacement.
const PEER_URL: &str = "http://localhost:2380";

pub(super) struct Source {
    pub(super) needs_login: bool,
    pub(super) users: BTreeSet<String>,
    shell: Rc<Shell>,
    setup: Setup,
    running: Option<(Store, Channel)>,
    runtime: Runtime,
}

impl Source {
    /// A source that does not run yet.
    pub(super) fn new(shell: Rc<Shell>, client_port: u16, peer_port: u16) -> Result<Self> {
        let setup = Setup {
            program: Program::under_test()?,
            data: PathBuf::new(),
            log: shell.dir.join("store.log"),
            place: Place::Host,
            host: "127.0.0.1".into(),
            client_port,
            peer_port,
            name: "default".into(),
            peer_url: PEER_URL.into(),
            initial_cluster: format!("default={PEER_URL}"),
            flags: vec!["--bcrypt-cost=4".into()],
            wrapper: Vec::new(),
        };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        Ok(Self { needs_login: false, users: BTreeSet::new(), shell, setup, running: None, runtime })
    }

    pub(super) fn endpoint(&self) -> String {
        self.setup.endpoint()
    }

    /// The beginning of an `eyrie ctl` command.
    pub(super) fn ctl(&self) -> String {
        let login = if self.needs_login { format!(" --user root:{PASSWORD}") } else { String::new() };
        format!("ctl --endpoints {}{login}", self.endpoint())
    }

    /// Kills the store.
    pub(super) fn kill(&mut self) {
        if self.running.take().is_some() {
            self.shell.record("kill -KILL $store");
        }
    }

    /// Starts the store on another data directory.
    pub(super) fn start_on(&mut self, data_dir: &str) -> Result<()> {
        self.setup.data = self.shell.dir.join(data_dir);
        self.start()
    }

    /// Starts the store on its data directory, and reads its users.
    pub(super) fn start(&mut self) -> Result<()> {
        self.kill();
        let words: Vec<String> = self.setup.command().get_args().map(|word| word.to_string_lossy().into()).collect();
        self.shell.record(format!("eyrie {} & store=$!; sleep 1", words.join(" ")));

        let store = self.setup.spawn()?;
        let is_healthy = || http("GET", self.setup.client_port, "/health").filter(|(status, _)| *status == 200);
        let health = poll(self.shell.timeout, || Ok(is_healthy()))?;
        ensure!(health.is_some(), "the store does not start:\n{}", store.log_tail(10));
        let endpoint = Endpoint::from_shared(format!("http://{}", self.endpoint()))?.timeout(self.shell.timeout);
        self.running = Some((store, self.runtime.block_on(endpoint.connect())?));

        self.needs_login = self.log_in().is_ok();
        let request = self.request(pb::AuthUserListRequest::default())?;
        self.users = self.runtime.block_on(self.auth()?.user_list(request))?.into_inner().users.into_iter().collect();
        Ok(())
    }

    /// The revision, and the keys that the model knows.
    pub(super) fn read(&self) -> Result<(i64, Keys)> {
        let all = pb::RangeRequest { key: vec![0].into(), range_end: vec![0].into(), ..Default::default() };
        let request = self.request(all)?;
        let response = self.runtime.block_on(self.kv()?.range(request))?.into_inner();
        let keys = response.kvs.iter().map(|pair| (String::from_utf8_lossy(&pair.key).into(), pair.value.to_vec()));
        let keys = keys.filter(|(key, _): &(String, _)| is_modeled(key));
        Ok((response.header.as_ref().context("a header")?.revision, keys.collect()))
    }

    /// Changes the keys from `before` to `after` in one revision, and returns that.
    pub(super) fn write(&self, before: &Keys, after: &Keys) -> Result<i64> {
        let mut lines = String::new();
        let mut requests = Vec::new();
        for key in before.keys().filter(|key| !after.contains_key(*key)) {
            lines += &format!("del {key}\n");
            let delete = pb::DeleteRangeRequest { key: key.clone().into_bytes().into(), ..Default::default() };
            requests.push(request_op::Request::RequestDeleteRange(delete));
        }
        for (key, value) in after.iter().filter(|(key, value)| before.get(*key) != Some(value)) {
            lines += &format!("put {key} \"{}\"\n", escape(value));
            let key = key.clone().into_bytes().into();
            let put = pb::PutRequest { key, value: value.clone().into(), ..Default::default() };
            requests.push(request_op::Request::RequestPut(put));
        }
        self.shell.record(format!("eyrie {} txn <<'END'\n\n{lines}\n\nEND", self.ctl()));

        let success = requests.into_iter().map(|request| pb::RequestOp { request: Some(request) }).collect();
        let request = self.request(pb::TxnRequest { success, ..Default::default() })?;
        let response = self.runtime.block_on(self.kv()?.txn(request))?.into_inner();
        Ok(response.header.context("a header")?.revision)
    }

    pub(super) fn compact(&self, revision: i64) -> Result<()> {
        self.shell.record(format!("eyrie {} compact {revision}", self.ctl()));
        let request = self.request(pb::CompactionRequest { revision, physical: true })?;
        match self.runtime.block_on(self.kv()?.compact(request)) {
            Err(status) if !status.message().contains("has been compacted") => Err(status.into()),
            _ => Ok(()),
        }
    }

    /// Adds a user. The first one is `root`, and enables authentication.
    pub(super) fn add_user(&mut self, name: &str) -> Result<()> {
        let name = if self.users.is_empty() { "root" } else { name };
        let mut commands = vec![format!("user add {name}:{PASSWORD}")];
        if name == "root" {
            commands.extend(["role add root", "user grant-role root root", "auth enable"].map(str::to_owned));
        }
        for command in commands {
            let outcome = self.shell.run(&format!("{} {command}", self.ctl()))?;
            ensure!(outcome.code == 0, "{}", outcome.summary);
        }

        self.needs_login |= name == "root";
        self.users.insert(name.to_owned());
        Ok(())
    }

    /// The bytes that the bucket has under the object's name.
    pub(super) fn read_object(&self, name: &str) -> Option<Vec<u8>> {
        std::fs::read(self.shell.dir.join("bucket").join(name)).ok()
    }

    /// Writes the first `len` bytes of an object, atomically as a bucket does.
    pub(super) fn write_object(&self, object: &Object, len: usize) -> Result<()> {
        let path = PathBuf::from("bucket").join(&object.name);
        let folder = path.parent().context("the folder of an object")?;
        let print = format!("printf '{}'", object.bytes()[..len].escape_ascii());
        self.shell.record(format!("mkdir -p {}; {print} > {}", folder.display(), path.display()));

        let upload = self.shell.dir.join("upload");
        std::fs::create_dir_all(self.shell.dir.join(folder))?;
        std::fs::write(&upload, &object.bytes()[..len])?;
        Ok(std::fs::rename(upload, self.shell.dir.join(path))?)
    }

    pub(super) fn delete_object(&self, name: &str) {
        if std::fs::remove_file(self.shell.dir.join("bucket").join(name)).is_ok() {
            self.shell.record(format!("rm bucket/{name}"));
        }
    }

    fn request<T>(&self, message: T) -> Result<Request<T>> {
        let mut request = Request::new(message);
        if self.needs_login {
            request.metadata_mut().insert("token", self.log_in()?.parse()?);
        }
        Ok(request)
    }

    fn log_in(&self) -> Result<String> {
        let login = pb::AuthenticateRequest { name: "root".into(), password: PASSWORD.into() };
        Ok(self.runtime.block_on(self.auth()?.authenticate(login))?.into_inner().token)
    }

    fn kv(&self) -> Result<KvClient<Channel>> {
        self.channel().map(KvClient::new)
    }

    fn auth(&self) -> Result<AuthClient<Channel>> {
        self.channel().map(AuthClient::new)
    }

    fn channel(&self) -> Result<Channel> {
        Ok(self.running.as_ref().context("the store does not run")?.1.clone())
    }
}

/// Escapes a value for a quoted string of `etcdctl txn`.
fn escape(value: &[u8]) -> String {
    let escape_byte = |byte: &u8| match byte {
        b'a'..=b'z' | b'0'..=b'9' | b'-' | b'_' | b'.' => char::from(*byte).to_string(),
        _ => format!("\\x{byte:02x}"),
    };
    value.iter().map(escape_byte).collect()
}
