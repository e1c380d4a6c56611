//! The setting `milvus.queue`, and the address of a queue in a flag.

use std::fmt;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use eyrie_milvus::QueueKind;
use eyrie_object_storage::bucket::SecretSource;
use serde::{Deserialize, Serialize};

use crate::{Error, Result};

/// The type of a row log whose queue was Woodpecker on Milvus's volume.
pub const LOCAL_WOODPECKER: &str = "woodpecker-local";

/// Where Milvus's queue is.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "Settings", into = "Settings")]
pub enum QueueConfig {
    /// rocksmq, on Milvus's volume.
    RocksMq {
        /// The folder that Milvus knows as `rocksmq.path`.
        path: PathBuf,
    },
    /// Apache Kafka.
    Kafka(KafkaConfig),
    /// Woodpecker, in Milvus's bucket.
    Woodpecker,
    /// Woodpecker with `woodpecker.storage.type: local`, on Milvus's volume.
    LocalWoodpecker {
        /// The folder with the logs: `<woodpecker.storage.rootPath>/<minio.rootPath>/wp`.
        path: PathBuf,
    },
}

/// How to connect to Kafka.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KafkaConfig {
    /// `host:port` of one or more brokers; Milvus's `kafka.brokerList`.
    pub brokers: Vec<String>,
    /// Present if the brokers expect TLS.
    pub tls: Option<KafkaTls>,
    /// Present if the brokers expect a login.
    pub sasl: Option<KafkaSasl>,
}

/// Files for TLS; Milvus's `kafka.ssl`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct KafkaTls {
    /// CA certificates that are trusted in addition to those of the system.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca_file: Option<PathBuf>,
    /// The client's certificate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cert_file: Option<PathBuf>,
    /// The private key of that certificate, without a password.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key_file: Option<PathBuf>,
}

/// A login to Kafka.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct KafkaSasl {
    /// Milvus's `kafka.saslMechanisms`.
    #[serde(default)]
    pub mechanism: SaslMechanism,
    /// Milvus's `kafka.saslUsername`.
    pub username: String,
    /// Milvus's `kafka.saslPassword`. It is read again for each connection.
    pub password: SecretSource,
}

/// How a password is proved.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum SaslMechanism {
    /// The password is sent as it is.
    #[default]
    #[serde(rename = "PLAIN", alias = "plain")]
    Plain,
    /// SCRAM with SHA-256.
    #[serde(rename = "SCRAM-SHA-256", alias = "scram-sha-256")]
    ScramSha256,
    /// SCRAM with SHA-512.
    #[serde(rename = "SCRAM-SHA-512", alias = "scram-sha-512")]
    ScramSha512,
}

impl QueueConfig {
    /// The kind of queue.
    pub fn kind(&self) -> QueueKind {
        match self {
            Self::RocksMq { .. } => QueueKind::RocksMq,
            Self::Kafka(_) => QueueKind::Kafka,
            Self::Woodpecker | Self::LocalWoodpecker { .. } => QueueKind::Woodpecker,
        }
    }

    /// The name of its type in a row log.
    pub fn type_name(&self) -> &'static str {
        match self {
            Self::LocalWoodpecker { .. } => LOCAL_WOODPECKER,
            Self::RocksMq { .. } | Self::Kafka(_) | Self::Woodpecker => self.kind().setting(),
        }
    }

    /// Its folder, if it is on Milvus's volume. Only such a queue can be moved aside.
    pub fn folder(&self) -> Option<&Path> {
        match self {
            Self::RocksMq { path } | Self::LocalWoodpecker { path } => Some(path),
            Self::Kafka(_) | Self::Woodpecker => None,
        }
    }

    /// What restores have moved aside of it.
    pub fn moved_aside(&self) -> Vec<Self> {
        let at = |path| match self {
            Self::RocksMq { .. } => Some(Self::RocksMq { path }),
            Self::LocalWoodpecker { .. } => Some(Self::LocalWoodpecker { path }),
            Self::Kafka(_) | Self::Woodpecker => None,
        };
        self.folder().into_iter().flat_map(crate::files::list_moved_aside).filter_map(at).collect()
    }

    /// Checks the settings without reading a file or connecting.
    ///
    /// # Errors
    /// [`ErrorKind::Config`](crate::ErrorKind::Config) for the first invalid one.
    pub fn check(&self) -> Result<()> {
        match self {
            Self::RocksMq { path } if !path.is_absolute() || path.file_name().is_none() => Err(Error::config(
                "rocksmq needs the absolute path of its folder, such as rocksmq:///var/lib/milvus/rdb_data",
            )),
            Self::LocalWoodpecker { path } if !path.is_absolute() || path.file_name().is_none() => Err(Error::config(
                "Woodpecker on a volume needs the absolute path of the folder with its logs, such as \
                 woodpecker:///var/lib/milvus/data/wp/files/wp",
            )),
            Self::Kafka(kafka) => kafka.check(),
            Self::RocksMq { .. } | Self::Woodpecker | Self::LocalWoodpecker { .. } => Ok(()),
        }
    }
}

impl KafkaConfig {
    fn check(&self) -> Result<()> {
        // The address is not quoted, since it may contain a password.
        if self.brokers.is_empty() || !self.brokers.iter().all(|broker| is_host_and_port(broker)) {
            return Err(Error::config("Kafka needs one or more brokers, each as host:port, such as kafka:9092"));
        }
        if self.tls.as_ref().is_some_and(|tls| tls.cert_file.is_some() != tls.key_file.is_some()) {
            return Err(Error::config("Kafka's `tls` needs both `cert-file` and `key-file`, or neither"));
        }
        if self.sasl.as_ref().is_some_and(|sasl| sasl.username.is_empty()) {
            return Err(Error::config("Kafka's `sasl.username` is empty"));
        }
        Ok(())
    }
}

fn is_host_and_port(broker: &str) -> bool {
    let Some((host, port)) = broker.rsplit_once(':') else { return false };
    let is_host = !host.is_empty() && host.chars().all(|letter| letter.is_alphanumeric() || ".-_:[]".contains(letter));
    is_host && port.parse::<u16>().is_ok_and(|port| port > 0)
}

/// Formats the address, which has no secrets.
impl fmt::Display for QueueConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::RocksMq { path } => write!(f, "rocksmq://{}", path.display()),
            Self::Kafka(kafka) => write!(f, "kafka://{}", kafka.brokers.join(",")),
            Self::Woodpecker => f.write_str("woodpecker"),
            Self::LocalWoodpecker { path } => write!(f, "woodpecker://{}", path.display()),
        }
    }
}

/// Parses and checks an address. Kafka is then reached without TLS and SASL.
impl FromStr for QueueConfig {
    type Err = Error;

    fn from_str(address: &str) -> Result<Self> {
        let config = match address.split_once("://") {
            Some(("rocksmq", path)) => Self::RocksMq { path: path.into() },
            Some(("kafka", brokers)) => {
                let brokers = brokers.split(',').map(str::to_owned).collect();
                Self::Kafka(KafkaConfig { brokers, tls: None, sasl: None })
            }
            Some(("woodpecker", path)) => Self::LocalWoodpecker { path: path.into() },
            None if address == "woodpecker" => Self::Woodpecker,
            _ => {
                let forms = "rocksmq:///PATH, kafka://HOST:PORT,HOST:PORT, woodpecker or woodpecker:///PATH";
                return Err(Error::config(format!("a queue is {forms}")));
            }
        };
        config.check()?;
        Ok(config)
    }
}

/// The settings of all types. An enum with serde's `tag` would lose YAML's tags `!file` and `!env`.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Settings {
    r#type: QueueType,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    path: Option<PathBuf>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    brokers: Option<Vec<String>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    tls: Option<KafkaTls>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    sasl: Option<KafkaSasl>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum QueueType {
    RocksMq,
    Kafka,
    Woodpecker,
}

impl TryFrom<Settings> for QueueConfig {
    type Error = &'static str;

    fn try_from(settings: Settings) -> Result<Self, &'static str> {
        let Settings { r#type, path, brokers, tls, sasl } = settings;
        let has_kafka_settings = brokers.is_some() || tls.is_some() || sasl.is_some();

        match (r#type, path, brokers) {
            (QueueType::RocksMq, Some(path), _) if !has_kafka_settings => Ok(Self::RocksMq { path }),
            (QueueType::RocksMq, ..) => Err("a queue of type rocksmq needs `path`, and has no other settings"),
            (QueueType::Kafka, None, Some(brokers)) => Ok(Self::Kafka(KafkaConfig { brokers, tls, sasl })),
            (QueueType::Kafka, ..) => Err("a queue of type kafka needs `brokers`, and has no `path`"),
            (QueueType::Woodpecker, None, _) if !has_kafka_settings => Ok(Self::Woodpecker),
            (QueueType::Woodpecker, Some(path), _) if !has_kafka_settings => Ok(Self::LocalWoodpecker { path }),
            (QueueType::Woodpecker, ..) => Err("a queue of type woodpecker has no other settings than `path`"),
        }
    }
}

impl From<QueueConfig> for Settings {
    fn from(config: QueueConfig) -> Self {
        let plain = |r#type| Self { r#type, path: None, brokers: None, tls: None, sasl: None };
        match config {
            QueueConfig::RocksMq { path } => Self { path: Some(path), ..plain(QueueType::RocksMq) },
            QueueConfig::Kafka(KafkaConfig { brokers, tls, sasl }) => {
                Self { brokers: Some(brokers), tls, sasl, ..plain(QueueType::Kafka) }
            }
            QueueConfig::Woodpecker => plain(QueueType::Woodpecker),
            QueueConfig::LocalWoodpecker { path } => Self { path: Some(path), ..plain(QueueType::Woodpecker) },
        }
    }
}
