//! A real Milvus for benchmarks: 2.3, or the one in `EYRIE_MILVUS_HOME`.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Result, bail};
use eyrie_test_support::milvus_server::MilvusProgram;
use eyrie_test_support::ports::free_address;
use eyrie_test_support::process::Process;

use crate::shell;

/// Fills a collection without flushing or indexing it. Arguments: address, first key, number of rows.
const FILL: &str = "\
import sys
import numpy as np
from pymilvus import Collection, CollectionSchema, DataType, FieldSchema, connections, utility
address, first, rows = sys.argv[1], int(sys.argv[2]), int(sys.argv[3])
host, port = address.split(':')
connections.connect('default', host=host, port=port, timeout=60)
fields = [FieldSchema('id', DataType.INT64, is_primary=True), FieldSchema('vector', DataType.FLOAT_VECTOR, dim=128)]
collection = Collection('bench', CollectionSchema(fields), shards_num=1)
for start in range(first, first + rows, 10000):
    keys = range(start, min(start + 10000, first + rows))
    collection.insert([list(keys), np.random.default_rng(start).random((len(keys), 128), dtype=np.float32)])
collection.flush(timeout=600)
";

/// A Milvus server on free ports. It is killed on drop, because this version ignores termination requests.
pub(super) struct Milvus {
    _process: Process,
    python: PathBuf,
    pub(super) objects: PathBuf,
    pub(super) port: u16,
    log: PathBuf,
}

impl Milvus {
    /// Starts it on local storage in `dir`, unless `variables` override that.
    pub(super) fn start(dir: &Path, etcd: SocketAddr, variables: &[(&str, &str)]) -> Result<Milvus> {
        let python = eyrie_test_support::peers::milvus()?.join("bin/python");
        let objects = dir.join("objects");
        let log = dir.join("milvus.log");
        let ports = (0..9).map(|_| Ok(free_address()?.port())).collect::<Result<Vec<_>>>()?;
        let settings = config(dir, &etcd.to_string(), &objects, &ports);
        let program = MilvusProgram::configure(dir, &settings, &format!("streamingNode: {{ port: {} }}\n", ports[7]))?;

        let mut command = Command::new(program.path);
        command.env_remove("MALLOC_CONF"); // meant for the compiler
        command.args(["run", "standalone"]).current_dir(dir).envs(program.variables);
        command.env("DEPLOY_MODE", "STANDALONE").env("METRICS_PORT", ports[8].to_string());
        let mut process = Process::spawn_with_log(command.envs(variables.iter().copied()), &log)?;

        let url = format!("http://127.0.0.1:{}/healthz", ports[8]);
        let ask = || shell::output("curl", &["-sS", "--fail", "--noproxy", "*", &url]);
        if !process.await_start(|| ask().is_ok_and(|said| said.starts_with("OK"))) {
            bail!("Milvus does not get healthy; its log is {}", log.display());
        }
        Ok(Milvus { _process: process, python, objects, port: ports[0], log })
    }

    pub(super) fn fill(&self, first: u64, rows: u64) -> Result<()> {
        self.python(FILL, &[first.to_string(), rows.to_string()]).map(drop)
    }

    /// Runs a script with Milvus's address and these arguments, and returns its output.
    pub(super) fn python(&self, script: &str, args: &[String]) -> Result<String> {
        let mut command = Command::new(&self.python);
        command.args(["-W", "ignore", "-c", script, &format!("127.0.0.1:{}", self.port)]);
        let output = command.args(args).stdin(Stdio::null()).output()?;
        if !output.status.success() {
            let said = String::from_utf8_lossy(&output.stderr);
            bail!("Milvus's client failed: {}\nMilvus's log is {}", said.trim_end(), self.log.display());
        }
        Ok(String::from_utf8(output.stdout)?)
    }
}

/// The settings that differ from the server's defaults.
fn config(dir: &Path, etcd: &str, objects: &Path, ports: &[u16]) -> String {
    let dir = dir.display();
    let objects = objects.display();
    let [proxy, internal, root, query, query_node, data, data_node, index, _] = ports else { return String::new() };
    format!(
        "etcd: {{ endpoints: '{etcd}', rootPath: bench, use: {{ embed: false }} }}\n\
         localStorage: {{ path: {objects} }}\n\
         rocksmq: {{ path: {dir}/rocksmq }}\n\
         mq: {{ type: rocksmq }}\n\
         proxy: {{ port: {proxy}, internalPort: {internal} }}\n\
         rootCoord: {{ port: {root} }}\n\
         queryCoord: {{ port: {query} }}\n\
         queryNode: {{ port: {query_node} }}\n\
         dataCoord: {{ port: {data} }}\n\
         dataNode: {{ port: {data_node} }}\n\
         indexNode: {{ port: {index} }}\n\
         log: {{ level: warn, stdout: true }}\n\
         common: {{ storageType: local }}\n"
    )
}
