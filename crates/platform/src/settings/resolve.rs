//! Interprets merged settings. The defaults are those of the `milvus.yaml` in Milvus's image.

use std::path::{Path, PathBuf};

use super::{Bucket, Etcd, EtcdTls, Layers, Login, MilvusSettings, Mode, Pulsar, PulsarLogin, Queue, Secret, Storage};
use crate::{Error, ErrorKind, Result};

impl Layers {
    /// Interprets the settings.
    ///
    /// # Errors
    /// A port is invalid, or the metadata is not in etcd.
    pub fn resolve(&self, mode: Mode) -> Result<MilvusSettings> {
        let store = self.text_or("metastore.type", "etcd");
        if store != "etcd" {
            let cause =
                format!("this Milvus keeps its metadata in {store} (metastore.type), and Eyrie backs up only etcd");
            return Err(Error::new(ErrorKind::Unsupported, cause).advise("use `eyrie milvus-backup` for it"));
        }

        let prefix = self.set("msgChannel.chanNamePrefix.cluster").or(self.set("common.chanNamePrefix.cluster"));
        Ok(MilvusSettings {
            mode,
            etcd: self.etcd(),
            storage: self.storage()?,
            queue: self.queue(mode),
            topic_prefix: prefix.unwrap_or("by-dev").to_owned(),
            port: self.port("proxy.port", 19530)?,
            health_port: self.port("METRICS_PORT", 9091)?,
            requires_login: self.is_on("common.security.authorizationEnabled"),
            uses_tls: self.text_or("common.security.tlsMode", "0") != "0",
            effective: self.effective(),
        })
    }

    fn etcd(&self) -> Etcd {
        let tls = self.is_on("etcd.ssl.enabled").then(|| EtcdTls {
            ca_file: self.text_or("etcd.ssl.tlsCACert", ""),
            cert_file: self.text_or("etcd.ssl.tlsCert", ""),
            key_file: self.text_or("etcd.ssl.tlsKey", ""),
        });
        let scheme = if tls.is_some() { "https" } else { "http" };
        let with_scheme =
            |address: String| if address.contains("://") { address } else { format!("{scheme}://{address}") };
        let addresses = eyrie_text::list(&self.text_or("etcd.endpoints", "localhost:2379"));

        Etcd {
            endpoints: addresses.into_iter().map(with_scheme).collect(),
            root_path: self.text_or("etcd.rootPath", "by-dev"),
            embedded_dir: self.is_on("etcd.use.embed").then(|| self.text_or("etcd.data.dir", "default.etcd")),
            tls,
            login: self.is_on("etcd.auth.enabled").then(|| Login {
                name: self.text_or("etcd.auth.userName", ""),
                secret: Secret::new(&self.text_or("etcd.auth.password", "")),
            }),
        }
    }

    fn storage(&self) -> Result<Storage> {
        if self.set("common.storageType") == Some("local") {
            return Ok(Storage::Local { path: self.text_or("localStorage.path", "/var/lib/milvus/data/") });
        }

        let address = self.text_or("minio.address", "localhost");
        let address =
            if address.contains(':') { address } else { format!("{address}:{}", self.port("minio.port", 9000)?) };
        let scheme = if self.is_on("minio.useSSL") { "https" } else { "http" };
        let keys = (!self.is_on("minio.useIAM")).then(|| Login {
            name: self.text_or("minio.accessKeyID", "minioadmin"),
            secret: Secret::new(&self.text_or("minio.secretAccessKey", "minioadmin")),
        });

        Ok(Storage::Bucket(Bucket {
            endpoint: format!("{scheme}://{address}"),
            name: self.text_or("minio.bucketName", "a-bucket"),
            // an empty root path is valid
            root_path: self.get("minio.rootPath").unwrap_or("files").to_owned(),
            region: self.set("minio.region").map(str::to_owned),
            provider: self.text_or("minio.cloudProvider", "aws"),
            keys,
            uses_virtual_host: self.is_on("minio.useVirtualHost"),
        }))
    }

    fn queue(&self, mode: Mode) -> Queue {
        let kind = match self.set("mq.type").unwrap_or("default") {
            "default" if mode == Mode::Standalone && self.get("rocksmq.path") != Some("") => "rocksmq",
            "default" if self.set("pulsar.address").is_none() && self.set("kafka.brokerList").is_some() => "kafka",
            "default" => "pulsar",
            named => named,
        };
        match kind {
            "rocksmq" => Queue::Rocksmq { path: self.text_or("rocksmq.path", "/var/lib/milvus/rdb_data") },
            "kafka" => Queue::Kafka { brokers: eyrie_text::list(&self.text_or("kafka.brokerList", "")) },
            "pulsar" => self.pulsar(),
            "woodpecker" => self.woodpecker(),
            other => Queue::Other(other.to_owned()),
        }
    }

    fn pulsar(&self) -> Queue {
        let Some(login) = self.pulsar_login() else {
            return Queue::Other(format!("Pulsar with the login `{}`", self.text_or("pulsar.authPlugin", "")));
        };
        let address = self.text_or("pulsar.address", "localhost");
        let (scheme, hosts) = address.split_once("://").unwrap_or(("pulsar", &address));
        let with_port = |host: String| {
            if host.contains(':') { host } else { format!("{host}:{}", self.text_or("pulsar.port", "6650")) }
        };
        let brokers: Vec<String> = eyrie_text::list(hosts.trim_end_matches('/')).into_iter().map(with_port).collect();
        let first_host = brokers.first().and_then(|broker| broker.rsplit_once(':')).map_or("", |(host, _)| host);

        // Milvus always uses plain HTTP for the administration, but a token that travels in TLS must stay there.
        let uses_tls = scheme.ends_with("+ssl");
        let web_scheme = if uses_tls { "https" } else { "http" };
        let web_port = self.text_or("pulsar.webport", "80");
        Queue::Pulsar(Pulsar {
            admin: (!uses_tls || web_port != "80").then(|| format!("{web_scheme}://{first_host}:{web_port}")),
            namespace: format!(
                "{}/{}",
                self.text_or("pulsar.tenant", "public"),
                self.text_or("pulsar.namespace", "default")
            ),
            brokers,
            uses_tls,
            login,
        })
    }

    /// `None` for a plugin that Eyrie does not have.
    fn pulsar_login(&self) -> Option<PulsarLogin> {
        let parameters = self.text_or("pulsar.authParams", "");
        let parameter = |name: &str| {
            parameters
                .split(',')
                .find_map(|pair| pair.split_once(':').filter(|(key, _)| *key == name))
                .map(|(_, value)| value)
        };
        match self.set("pulsar.authPlugin") {
            None => Some(PulsarLogin::None),
            Some("token" | "org.apache.pulsar.client.impl.auth.AuthenticationToken") => match parameter("token") {
                Some(token) => Some(PulsarLogin::Token(Secret::new(token))),
                None => Some(PulsarLogin::TokenFile(parameter("file")?.to_owned())),
            },
            Some("tls" | "org.apache.pulsar.client.impl.auth.AuthenticationTls") => Some(PulsarLogin::Certificate {
                cert_file: parameter("tlsCertFile")?.to_owned(),
                key_file: parameter("tlsKeyFile")?.to_owned(),
            }),
            Some(_) => None,
        }
    }

    fn woodpecker(&self) -> Queue {
        match self.set("woodpecker.storage.type").unwrap_or("minio") {
            "minio" | "default" => Queue::Woodpecker,
            "local" => {
                let below_storage = || format!("{}/wp", self.text_or("localStorage.path", "/var/lib/milvus/data/"));
                let root = self.set("woodpecker.storage.rootPath").filter(|root| *root != "default");
                let root = root.map_or_else(below_storage, str::to_owned);
                let path = format!("{root}/{}/wp", self.get("minio.rootPath").unwrap_or("files"));
                let path: PathBuf = Path::new(&path).components().collect();
                Queue::LocalWoodpecker { path: path.display().to_string() }
            }
            other => Queue::Other(format!("Woodpecker in its mode `{other}`")),
        }
    }

    /// The value of a setting, unless it is empty.
    fn set(&self, name: &str) -> Option<&str> {
        self.get(name).filter(|value| !value.is_empty())
    }

    fn text_or(&self, name: &str, default: &str) -> String {
        self.set(name).unwrap_or(default).to_owned()
    }

    /// Whether a setting is true for Go's `ParseBool`.
    fn is_on(&self, name: &str) -> bool {
        matches!(self.get(name), Some("1" | "t" | "T" | "true" | "True" | "TRUE"))
    }

    fn port(&self, name: &str, default: u16) -> Result<u16> {
        let Some(text) = self.set(name) else { return Ok(default) };
        text.parse().map_err(|_| {
            Error::new(ErrorKind::Unsupported, format!("Milvus's setting {name} is {text:?}, which is not a port"))
                .advise("correct it in Milvus's configuration")
        })
    }
}
