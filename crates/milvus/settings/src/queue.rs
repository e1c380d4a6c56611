//! Which message queue Milvus uses, and how it logs in there.

use std::path::{Path, PathBuf};

use super::storage::LOCAL_PATH;
use super::{Layers, Login, Mode, Secret, TlsFiles};

pub(super) const ROCKSMQ_PATH: &str = "/var/lib/milvus/rdb_data";

/// Milvus's message queue.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Queue {
    /// `RocksDB`'s files in a folder.
    Rocksmq {
        /// `rocksmq.path`.
        path: String,
    },
    Kafka(Kafka),
    Pulsar(Pulsar),
    /// Woodpecker, in Milvus's bucket. If it runs as a service, its keys name its servers.
    Woodpecker,
    /// Woodpecker, in a folder.
    LocalWoodpecker {
        /// The folder with its logs.
        path: String,
    },
    /// A queue that Eyrie cannot read, in words for the user.
    Other(String),
}

/// How Milvus reaches Kafka.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Kafka {
    /// Hosts with their ports.
    pub brokers: Vec<String>,
    /// Present if they expect TLS.
    pub tls: Option<TlsFiles>,
    /// The mechanism and the login, if they expect one.
    pub sasl: Option<(String, Login)>,
}

/// How Milvus reaches Pulsar.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Pulsar {
    /// Hosts with their ports.
    pub brokers: Vec<String>,
    /// Whether the brokers expect TLS.
    pub uses_tls: bool,
    /// `tenant/namespace`.
    pub namespace: String,
    /// The URL of its administration, if Milvus's settings show it.
    pub admin: Option<String>,
    /// `pulsar.authPlugin` and `pulsar.authParams`.
    pub login: PulsarLogin,
}

/// How Milvus logs in to Pulsar.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PulsarLogin {
    /// The broker does not.
    None,
    Token(Secret),
    TokenFile(String),
    Certificate {
        /// The client's certificate.
        cert_file: String,
        /// The certificate's private key.
        key_file: String,
    },
}

impl Queue {
    /// The files of its login, each with a name for a copy.
    pub fn list_files(&mut self) -> Vec<(String, &mut String)> {
        match self {
            Self::Kafka(Kafka { tls: Some(tls), .. }) => tls.list_files("kafka"),
            Self::Pulsar(Pulsar { login: PulsarLogin::TokenFile(path), .. }) => vec![("pulsar-token.txt".into(), path)],
            Self::Pulsar(Pulsar { login: PulsarLogin::Certificate { cert_file, key_file }, .. }) => {
                vec![("pulsar-cert.pem".into(), cert_file), ("pulsar-key.pem".into(), key_file)]
            }
            _ => Vec::new(),
        }
    }
}

impl Layers {
    pub(super) fn resolve_queue(&self, mode: Mode) -> Queue {
        match self.choose_queue(mode) {
            "rocksmq" => Queue::Rocksmq { path: self.get_or("rocksmq.path", ROCKSMQ_PATH) },
            "kafka" => self.resolve_kafka(),
            "pulsar" => self.resolve_pulsar(),
            "woodpecker" => self.resolve_woodpecker(),
            other => Queue::Other(other.to_owned()),
        }
    }

    /// Without a named one, Milvus takes the first that has an address.
    fn choose_queue(&self, mode: Mode) -> &str {
        // for `messageQueue`, the start script of the operator removes the addresses of the others
        let mut named = ["mq.type", "messageQueue"].into_iter().filter_map(|name| self.get_filled(name));
        let has = |name: &str| self.get_filled(name).is_some();
        match named.find(|kind| *kind != "default") {
            Some(kind) => kind,
            None if mode == Mode::Standalone && has("rocksmq.path") => "rocksmq",
            None if has("pulsar.address") => "pulsar",
            None if has("kafka.brokerList") => "kafka",
            // the address must be in a variable that is not known here
            None if mode == Mode::Standalone => "rocksmq",
            None => "pulsar",
        }
    }

    fn resolve_kafka(&self) -> Queue {
        // the options of the consumer override the common settings
        let option = |option: &str, common: &str| {
            self.get_filled(&format!("kafka.consumer.{option}")).or_else(|| self.get_filled(common))
        };
        let of_tls = |name: &str, common: &str| {
            let common = if self.is_on("kafka.ssl.enabled") { self.get_path(common) } else { None };
            self.get_path(&format!("kafka.consumer.ssl.{name}")).or(common)
        };
        let protocol = option("security.protocol", "kafka.securityProtocol").unwrap_or_default().to_uppercase();

        let tls = protocol.ends_with("SSL").then(|| TlsFiles {
            ca_file: of_tls("ca.location", "kafka.ssl.tlsCaCert"),
            cert_file: of_tls("certificate.location", "kafka.ssl.tlsCert"),
            key_file: of_tls("key.location", "kafka.ssl.tlsKey"),
        });
        let has_key = tls.as_ref().is_some_and(|tls| tls.key_file.is_some());
        if has_key && of_tls("key.password", "kafka.ssl.tlsKeyPassword").is_some() {
            return Queue::Other("Kafka with a password-protected private key (kafka.ssl.tlsKeyPassword)".to_owned());
        }

        let mechanism = self.get_filled("kafka.consumer.sasl.mechanism");
        let mechanism =
            mechanism.or(option("sasl.mechanisms", "kafka.saslMechanisms")).unwrap_or("PLAIN").to_uppercase();
        let uses_sasl = protocol.starts_with("SASL");
        if uses_sasl && !["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"].contains(&mechanism.as_str()) {
            return Queue::Other(format!("Kafka with the SASL mechanism `{mechanism}`"));
        }
        let login = || Login {
            name: option("sasl.username", "kafka.saslUsername").unwrap_or_default().to_owned(),
            secret: Secret::new(option("sasl.password", "kafka.saslPassword").unwrap_or_default()),
        };

        let with_port = |host: String| if host.contains(':') { host } else { format!("{host}:9092") };
        let without_scheme = |broker: String| broker.rsplit("://").next().unwrap_or_default().to_owned();
        let listed = eyrie_text::list(&self.get_or("kafka.brokerList", "localhost:9092"));
        let brokers = listed.into_iter().map(without_scheme).map(with_port).collect();
        Queue::Kafka(Kafka { brokers, tls, sasl: uses_sasl.then(|| (mechanism, login())) })
    }

    fn resolve_pulsar(&self) -> Queue {
        let Some(login) = self.resolve_pulsar_login() else {
            return Queue::Other(format!(
                "Pulsar with the authentication plugin `{}`",
                self.get_or("pulsar.authPlugin", "")
            ));
        };
        let address = self.get_or("pulsar.address", "localhost");
        let (scheme, hosts) = address.split_once("://").unwrap_or(("pulsar", &address));
        let with_port = |host: String| {
            if host.contains(':') { host } else { format!("{host}:{}", self.get_or("pulsar.port", "6650")) }
        };
        let brokers: Vec<String> = eyrie_text::list(hosts.trim_end_matches('/')).into_iter().map(with_port).collect();
        let first_host = brokers.first().and_then(|broker| broker.rsplit_once(':')).map_or("", |(host, _)| host);

        // Milvus always uses plain HTTP for the administration, but a token that travels in TLS must stay there.
        let uses_tls = scheme.ends_with("+ssl");
        let web_scheme = if uses_tls { "https" } else { "http" };
        let web_port = self.get_or("pulsar.webport", "80");
        Queue::Pulsar(Pulsar {
            admin: (!uses_tls || web_port != "80").then(|| format!("{web_scheme}://{first_host}:{web_port}")),
            namespace: format!(
                "{}/{}",
                self.get_or("pulsar.tenant", "public"),
                self.get_or("pulsar.namespace", "default")
            ),
            brokers,
            uses_tls,
            login,
        })
    }

    /// `None` for a plugin that Eyrie does not have.
    fn resolve_pulsar_login(&self) -> Option<PulsarLogin> {
        let parameters = self.get_or("pulsar.authParams", "");
        let parameter = |name: &str| {
            parameters
                .split(',')
                .find_map(|pair| pair.split_once(':').filter(|(key, _)| *key == name))
                .map(|(_, value)| value)
        };
        match self.get_filled("pulsar.authPlugin") {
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

    fn resolve_woodpecker(&self) -> Queue {
        if let Some(store) = self.get_filled("woodpecker.meta.type").filter(|store| *store != "etcd") {
            return Queue::Other(format!("Woodpecker with its metadata in `{store}`"));
        }
        match self.get_filled("woodpecker.storage.type").unwrap_or("minio") {
            "minio" | "default" => Queue::Woodpecker,
            "service" if self.get("common.storageType") == Some("local") => {
                Queue::Other("Woodpecker in the mode `service` with local storage".to_owned())
            }
            "service" => Queue::Woodpecker,
            "local" => {
                let below_storage = || format!("{}/wp", self.get_or("localStorage.path", LOCAL_PATH));
                let root = self.get_filled("woodpecker.storage.rootPath").filter(|root| *root != "default");
                let root = root.map_or_else(below_storage, str::to_owned);
                let path = format!("{root}/{}/wp", self.get("minio.rootPath").unwrap_or_default());
                let path: PathBuf = Path::new(&path).components().collect();
                Queue::LocalWoodpecker { path: path.display().to_string() }
            }
            other => Queue::Other(format!("Woodpecker in the mode `{other}`")),
        }
    }
}
