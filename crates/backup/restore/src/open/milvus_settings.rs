//! The settings with which a Milvus runs on an opened point in time, and shares nothing with the source.

use std::net::SocketAddr;
use std::path::PathBuf;

use eyrie_archive::Result;
use eyrie_archive::setup::AUTHORIZATION;
use eyrie_text::shell_word;
use serde_json::{Value, json};

use super::directory::MILVUS;
use super::{Access, Opened};
use crate::ports::free_ports;

/// Where an opened point in time is served.
#[derive(Debug, Clone)]
pub struct Addresses {
    /// The store.
    pub etcd: SocketAddr,
    /// The S3 endpoint.
    pub s3: SocketAddr,
    /// The certificate of the S3 endpoint, if it uses TLS.
    pub certificate: Option<PathBuf>,
}

/// Keys of `milvus.yaml` with their values.
#[derive(Debug, Clone, Default)]
pub struct MilvusSettings(Vec<(String, Value)>);

/// A host that never exists, so that a Milvus does not fall back on the source's queue.
const NO_BROKER: &str = "set-an-empty-broker.invalid";

/// The settings of Milvus's ports. Clients use only the first two: requests, and metrics.
const PORTS: [&str; 10] = [
    "proxy.port",
    "metrics.port",
    "proxy.internalPort",
    "rootCoord.port",
    "queryCoord.port",
    "queryNode.port",
    "dataCoord.port",
    "dataNode.port",
    "indexNode.port",
    "streamingNode.port",
];

impl Opened {
    /// The settings for the first Milvus instance; `None` if there is none, or if the archive has no objects.
    pub fn milvus_settings(&self, at: &Addresses, access: &Access) -> Option<MilvusSettings> {
        let milvus = self.state.milvus.first()?;
        let root_path = self.state.root_path.as_ref()?;
        let mut settings = MilvusSettings::default();
        settings.set("etcd.endpoints", at.etcd.to_string());
        settings.set("etcd.rootPath", &*milvus.root);
        settings.set("etcd.use.embed", false);
        settings.set("etcd.ssl.enabled", false);
        settings.set("common.storageType", "remote");
        settings.set("minio.address", at.s3.ip().to_string());
        settings.set("minio.port", at.s3.port());
        settings.set("minio.bucketName", &*access.bucket);
        settings.set("minio.rootPath", &**root_path);
        settings.set("minio.accessKeyID", &*access.access_key);
        settings.set("minio.secretAccessKey", &*access.secret_key);
        settings.set("minio.useSSL", at.certificate.is_some());
        settings.set("minio.useIAM", false);
        settings.set("minio.useVirtualHost", false);
        settings.set("minio.cloudProvider", "aws");
        settings.set("minio.requestTimeoutMs", 60_000);
        settings.set("localStorage.path", self.path().join(MILVUS).join("data").display().to_string());
        settings.set("rocksmq.path", self.directory.queue().display().to_string());
        settings.set("mq.type", &*milvus.queue);
        match milvus.queue.as_str() {
            "kafka" => settings.set("kafka.brokerList", NO_BROKER),
            "pulsar" => settings.set("pulsar.address", NO_BROKER),
            "woodpecker" => settings.set("woodpecker.storage.type", "minio"),
            _ => {}
        }
        if let Some(prefix) = &milvus.channel_prefix {
            settings.set("msgChannel.chanNamePrefix.cluster", &**prefix);
        }
        if let Some(prefix) = &milvus.woodpecker_prefix {
            settings.set("woodpecker.meta.prefix", &**prefix);
        }
        if let Some(certificate) = &at.certificate {
            settings.set("minio.ssl.tlsCACert", certificate.display().to_string());
        }
        if self.state.asks_for_login {
            settings.set(AUTHORIZATION, true);
        }
        if self.state.promoted_to.is_none() {
            // both would read and rewrite data that nobody asked for
            settings.set("dataCoord.enableGarbageCollection", false);
            settings.set("dataCoord.compaction.enableAutoCompaction", false);
        }
        Some(settings)
    }

    /// Writes `milvus.env` and `user.yaml` for Milvus, and `backup.yaml` for `milvus-backup`.
    ///
    /// # Errors
    /// The directory can't be written.
    pub fn write_settings(&self, settings: &MilvusSettings) -> Result<()> {
        let lines: String =
            settings.variables().map(|(name, value)| format!("{name}={}\n", shell_word(&value))).collect();
        self.directory.write("milvus.env", lines.as_bytes())?;
        let mut tree = json!({});
        for (key, value) in &settings.0 {
            *key.split('.').fold(&mut tree, |node, part| &mut node[part]) = value.clone();
        }
        // JSON is valid YAML
        self.directory.write("user.yaml", format!("{tree:#}\n").as_bytes())?;
        let mut minio = json!({"storageType": "minio", "backupRootPath": "moved-by-eyrie"});
        for key in ["address", "port", "bucketName", "rootPath", "accessKeyID", "secretAccessKey", "useSSL"] {
            minio[key] = tree["minio"][key].clone();
        }
        let backup = json!({"minio": minio, "backup": {"gcPause": {"enable": false}}});
        self.directory.write("backup.yaml", format!("{backup:#}\n").as_bytes())
    }
}

impl MilvusSettings {
    /// Sets ports that are free on this host, so that Milvus can run beside another: those between its roles, and
    /// optionally those `for_clients`, of which it returns the one for requests.
    ///
    /// # Errors
    /// No port is free.
    pub fn use_free_ports(&mut self, for_clients: bool) -> std::io::Result<u16> {
        let ports = free_ports::<{ PORTS.len() }>()?;
        PORTS.iter().zip(ports).skip(if for_clients { 0 } else { 2 }).for_each(|(key, port)| self.set(key, port));
        Ok(ports[0])
    }

    fn set(&mut self, key: &str, value: impl Into<Value>) {
        self.0.push((key.to_owned(), value.into()));
    }

    /// The settings as environment variables, which take precedence over Milvus's files: `minio.accessKeyID` is
    /// `MINIO_ACCESS_KEY_ID`.
    pub fn variables(&self) -> impl Iterator<Item = (String, String)> {
        self.0.iter().map(|(key, value)| {
            let mut name = String::new();
            for (letter, before) in key.chars().zip(".".chars().chain(key.chars())) {
                if letter.is_ascii_uppercase() && before.is_ascii_lowercase() {
                    name.push('_');
                }
                name.push(if letter == '.' { '_' } else { letter.to_ascii_uppercase() });
            }
            (name, value.as_str().map_or_else(|| value.to_string(), str::to_owned))
        })
    }
}
