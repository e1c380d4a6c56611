//! Starts a real Milvus, and uses its REST API as an application would.

use std::ops::Range;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use rustix::process::{Pid, PidfdFlags, PidfdGetfdFlags, pidfd_getfd, pidfd_open};
use serde_json::{Value, json};

use crate::terminal::Terminal;

pub(crate) const COLLECTION: &str = "birds";
/// The folder with Milvus's objects and its queue.
pub(crate) const DATA: &str = "milvus";

const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
const SPECIES: [&str; 5] = ["eagle", "falcon", "kestrel", "osprey", "owl"];
/// The parts of Milvus that have a port, apart from the proxy.
const ROLES: [&str; 7] =
    ["rootCoord", "queryCoord", "dataCoord", "queryNode", "dataNode", "indexNode", "streamingNode"];

/// An installation of Milvus that can run on this machine.
pub(crate) struct Milvus {
    home: PathBuf,
}

/// The ports of a configured Milvus.
pub(crate) struct Api {
    pub(crate) port: u16,
    management_port: u16,
    store_port: u16,
    http: ureq::Agent,
}

#[derive(Debug, PartialEq)]
struct Row {
    id: i64,
    name: String,
    vector: Vec<f32>,
}

impl Milvus {
    /// Fails if the program does not even print its usage, for example because a library is missing.
    pub(crate) fn find(home: &Path) -> Result<Self> {
        let home = std::path::absolute(home)?;
        let program = home.join("bin/milvus");
        let mut command = Command::new(&program);
        let output = command.env("LD_LIBRARY_PATH", home.join("lib")).stdin(Stdio::null()).output();
        let output = output.with_context(|| format!("cannot start {}", program.display()))?;

        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        let first_line = text.lines().next().unwrap_or_default();
        ensure!(text.contains("milvus run"), "{} has ended with {}. {first_line}", program.display(), output.status);
        Ok(Self { home })
    }

    /// Writes `configs/` for the store on this port.
    pub(crate) fn configure(&self, terminal: &mut Terminal, store_port: u16) -> Result<Api> {
        std::os::unix::fs::symlink(self.home.join("bin"), terminal.path("bin"))?;
        std::fs::create_dir(terminal.path("configs"))?;
        for name in ["configs/milvus.yaml", "configs/glog.conf"] {
            if self.home.join(name).exists() {
                std::fs::copy(self.home.join(name), terminal.path(name)).with_context(|| format!("copy {name}"))?;
            }
        }
        // Milvus 2.3.5 comes without a milvus.yaml, and reads no user.yaml.
        let file =
            if terminal.path("configs/milvus.yaml").exists() { "configs/user.yaml" } else { "configs/milvus.yaml" };

        let port = terminal.choose_port()?;
        let management_port = terminal.choose_port()?;
        let data = terminal.path(DATA);
        let mut settings = json!({
            "etcd": {"endpoints": format!("127.0.0.1:{store_port}"), "use": {"embed": false}},
            "common": {"storageType": "local"},
            "localStorage": {"path": data.join("objects")},
            // The report of a restore asks for the second setting.
            "mq": {"type": "rocksmq", "enablePursuitMode": false},
            "rocksmq": {"path": data.join("queue")},
            "metrics": {"port": management_port},
            "proxy": {"ip": "127.0.0.1", "port": port, "internalPort": terminal.choose_port()?},
        });
        for role in ROLES {
            settings[role] = json!({"ip": "127.0.0.1", "port": terminal.choose_port()?});
        }
        std::fs::write(terminal.path(file), yaml_serde::to_string(&settings)?)?;

        let http = ureq::Agent::config_builder().proxy(None).timeout_global(Some(REQUEST_TIMEOUT)).build().into();
        Ok(Api { port, management_port, store_port, http })
    }

    /// Starts Milvus, and waits until it serves.
    pub(crate) fn start(&self, terminal: &mut Terminal, api: &Api) -> Result<()> {
        let variables = [
            ("MILVUSCONF", terminal.path("configs").display().to_string()),
            ("LD_LIBRARY_PATH", self.home.join("lib").display().to_string()),
            ("METRICS_PORT", api.management_port.to_string()),
            // A Milvus that cannot read its files would use the default port, where the user may have an etcd.
            ("ETCD_ENDPOINTS", format!("127.0.0.1:{}", api.store_port)),
            ("DEPLOY_MODE", "STANDALONE".to_owned()),
        ];
        let id = terminal.start("milvus run standalone", "milvus.log", &variables)?;
        terminal.wait_for("Milvus", |_| api.manage("collection/existence", Method::Get, &json!({})))?;

        if let Err(error) = restrict_to_loopback(id) {
            terminal.remark(&format!("Other machines can reach this Milvus, which has no password ({error})."))?;
        }
        Ok(())
    }
}

#[derive(Clone, Copy)]
enum Method {
    Get,
    Post,
}

impl Api {
    /// Creates the collection with an index, and loads it.
    pub(crate) fn create_collection(&self) -> Result<()> {
        let int64 = 5;
        let text = 21;
        let float_vector = 101;
        let fields = json!([
            {"name": "id", "data_type": int64, "is_primary_key": true},
            {"name": "name", "data_type": text, "type_params": [{"key": "max_length", "value": "64"}]},
            {"name": "vector", "data_type": float_vector, "type_params": [{"key": "dim", "value": "4"}]},
        ]);
        self.manage("collection", Method::Post, &json!({"schema": {"name": COLLECTION, "fields": fields}}))?;

        let index = json!([{"key": "index_type", "value": "FLAT"}, {"key": "metric_type", "value": "L2"}]);
        self.manage("index", Method::Post, &json!({"field_name": "vector", "extra_params": index}))?;
        self.manage("collection/load", Method::Post, &json!({})).map(drop)
    }

    pub(crate) fn insert(&self, ids: Range<i64>) -> Result<()> {
        let rows = ids.map(Row::new).map(|row| json!({"id": row.id, "name": row.name, "vector": row.vector}));
        self.write("insert", &json!({"collectionName": COLLECTION, "data": rows.collect::<Value>()}))
    }

    pub(crate) fn delete(&self, filter: &str) -> Result<()> {
        self.write("delete", &json!({"collectionName": COLLECTION, "filter": filter}))
    }

    /// Makes Milvus write its rows to objects, and waits for that.
    pub(crate) fn flush(&self, terminal: &mut Terminal, count: i64) -> Result<()> {
        self.manage("persist", Method::Post, &json!({"collection_names": [COLLECTION]}))?;
        terminal.wait_for("the flush", |_| {
            let flushed = self.count_flushed()?;
            ensure!(flushed == count, "{flushed} of {count} rows are flushed");
            Ok(())
        })
    }

    /// The number of rows in flushed segments, with deleted ones.
    pub(crate) fn count_flushed(&self) -> Result<i64> {
        let flushed = 4;
        let response = self.manage("persist/segment-info", Method::Get, &json!({"collectionName": COLLECTION}))?;
        let segments = response["infos"].as_array().into_iter().flatten();
        Ok(segments
            .filter(|segment| segment["state"] == flushed)
            .filter_map(|segment| segment["num_rows"].as_i64())
            .sum())
    }

    /// Waits until the collection is loaded. Its first response must have exactly these rows, each once and with all its values.
    pub(crate) fn confirm(&self, terminal: &mut Terminal, ids: Range<i64>) -> Result<()> {
        let rows = terminal.wait_for("the collection", |_| self.read_rows())?;
        let expected: Vec<Row> = ids.map(Row::new).collect();
        ensure!(rows.len() == expected.len(), "Milvus has {} rows instead of {}", rows.len(), expected.len());
        for (row, expected) in rows.iter().zip(&expected) {
            ensure!(row == expected, "Milvus has {row:?} instead of {expected:?}");
        }

        // A query returns a primary key only once, but a count includes duplicates.
        let count = &self.query("", &["count(*)"])?[0]["Field"]["Scalars"]["Data"]["LongData"]["data"][0];
        ensure!(*count == expected.len(), "Milvus counts {count} rows instead of {}", expected.len());
        Ok(())
    }

    /// All rows, ordered by ID.
    fn read_rows(&self) -> Result<Vec<Row>> {
        let columns = self.query("id >= 0", &["id", "name", "vector"])?;
        let column = |name: &str, path: &str| {
            let column = columns.as_array().into_iter().flatten().find(|column| column["field_name"] == name);
            column.and_then(|column| column["Field"].pointer(path)).cloned().unwrap_or(json!([]))
        };
        let ids: Vec<i64> = serde_json::from_value(column("id", "/Scalars/Data/LongData/data"))?;
        let names: Vec<String> = serde_json::from_value(column("name", "/Scalars/Data/StringData/data"))?;
        let vectors: Vec<f32> = serde_json::from_value(column("vector", "/Vectors/Data/FloatVector/data"))?;

        let values = ids.into_iter().zip(names).zip(vectors.chunks(4));
        let mut rows: Vec<Row> = values.map(|((id, name), vector)| Row { id, name, vector: vector.to_vec() }).collect();
        rows.sort_by_key(|row| row.id);
        Ok(rows)
    }

    /// Returns the columns. Unlike `/v1/vector/query`, this route sees every acknowledged write.
    fn query(&self, filter: &str, fields: &[&str]) -> Result<Value> {
        Ok(self.manage("query", Method::Post, &json!({"expr": filter, "output_fields": fields}))?["fields_data"].take())
    }

    fn write(&self, route: &str, request: &Value) -> Result<()> {
        let response = self.call(&format!("{}/v1/vector/{route}", self.port), Method::Post, request)?;
        ensure!(response["code"] == 200, "Milvus has refused `{route}`: {response}");
        Ok(())
    }

    /// Calls a route for the collection.
    fn manage(&self, route: &str, method: Method, request: &Value) -> Result<Value> {
        let mut request = request.clone();
        request["collection_name"] = COLLECTION.into();
        let response = self.call(&format!("{}/api/v1/{route}", self.management_port), method, &request)?;
        let status = response.get("status").unwrap_or(&response);
        ensure!(status["error_code"].is_null() && status["code"].is_null(), "Milvus has refused `{route}`: {status}");
        Ok(response)
    }

    fn call(&self, port_and_path: &str, method: Method, request: &Value) -> Result<Value> {
        let url = format!("http://127.0.0.1:{port_and_path}");
        let builder = match method {
            Method::Get => self.http.get(&url).force_send_body(),
            Method::Post => self.http.post(&url),
        };
        let mut response = builder.content_type("application/json").send(request.to_string()).context(url)?;
        Ok(serde_json::from_str(&response.body_mut().read_to_string()?)?)
    }
}

impl Row {
    fn new(id: i64) -> Self {
        let name = format!("{} {id}", SPECIES[id as usize % SPECIES.len()]);
        Self { id, name, vector: [1, 7, 13, 29].map(|factor| (id * factor % 1009) as f32 / 8.0).to_vec() }
    }
}

/// Milvus listens on all interfaces, whatever its settings say. Its parent may bind its sockets to the loopback device.
fn restrict_to_loopback(id: u32) -> Result<()> {
    let process = pidfd_open(Pid::from_raw(id.try_into()?).context("a process ID")?, PidfdFlags::empty())?;
    for entry in std::fs::read_dir(format!("/proc/{id}/fd"))? {
        let number = entry?.file_name().to_string_lossy().parse()?;
        let file: OwnedFd = match pidfd_getfd(&process, number, PidfdGetfdFlags::empty()) {
            // Milvus has closed it since.
            Err(rustix::io::Errno::BADF) => continue,
            file => file?,
        };
        let socket = socket2::Socket::from(file);
        if socket.is_listener().unwrap_or(false) {
            socket.bind_device(Some(b"lo"))?;
        }
    }
    Ok(())
}
