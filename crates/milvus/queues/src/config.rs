//! The setting `milvus.queue`, and the address of a queue in a flag.

use std::fmt;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use eyrie_milvus_formats::QueueKind;
use eyrie_object_storage::bucket::SecretSource;
use serde::{Deserialize, Serialize};

use crate::{BrokerTls, Error, KafkaConfig, KafkaSasl, PulsarConfig, Result};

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
    /// Apache Pulsar.
    Pulsar(PulsarConfig),
    /// Woodpecker, in Milvus's bucket.
    Woodpecker,
    /// Woodpecker with `woodpecker.storage.type: local`, on Milvus's volume.
    LocalWoodpecker {
        /// The folder with the logs: `<woodpecker.storage.rootPath>/<minio.rootPath>/wp`.
        path: PathBuf,
    },
}

impl QueueConfig {
    /// The kind of queue.
    pub fn kind(&self) -> QueueKind {
        match self {
            Self::RocksMq { .. } => QueueKind::RocksMq,
            Self::Kafka(_) => QueueKind::Kafka,
            Self::Pulsar(_) => QueueKind::Pulsar,
            Self::Woodpecker | Self::LocalWoodpecker { .. } => QueueKind::Woodpecker,
        }
    }

    /// The name of its type in a row log.
    pub fn type_name(&self) -> &'static str {
        match self {
            Self::LocalWoodpecker { .. } => LOCAL_WOODPECKER,
            Self::RocksMq { .. } | Self::Kafka(_) | Self::Pulsar(_) | Self::Woodpecker => self.kind().setting(),
        }
    }

    /// The queue's folder, if it is on Milvus's volume. Only such a queue can be moved aside.
    pub fn folder(&self) -> Option<&Path> {
        match self {
            Self::RocksMq { path } | Self::LocalWoodpecker { path } => Some(path),
            Self::Kafka(_) | Self::Pulsar(_) | Self::Woodpecker => None,
        }
    }

    /// All its folders on Milvus's volume.
    pub fn list_folders(&self) -> Vec<PathBuf> {
        match self {
            Self::RocksMq { path } => {
                vec![path.clone(), crate::rocksmq::folder::metadata_path(path.components().as_path())]
            }
            Self::LocalWoodpecker { path } => vec![path.clone()],
            Self::Kafka(_) | Self::Pulsar(_) | Self::Woodpecker => Vec::new(),
        }
    }

    /// What restores have moved aside of it.
    pub fn moved_aside(&self) -> Vec<Self> {
        let at = |path| match self {
            Self::RocksMq { .. } => Some(Self::RocksMq { path }),
            Self::LocalWoodpecker { .. } => Some(Self::LocalWoodpecker { path }),
            Self::Kafka(_) | Self::Pulsar(_) | Self::Woodpecker => None,
        };
        self.folder().into_iter().flat_map(crate::files::list_moved_aside).filter_map(at).collect()
    }

    /// The password or the token of its login.
    pub fn secret_mut(&mut self) -> Option<&mut SecretSource> {
        match self {
            Self::Kafka(kafka) => kafka.sasl.as_mut().map(|sasl| &mut sasl.password),
            Self::Pulsar(pulsar) => pulsar.token.as_mut(),
            Self::RocksMq { .. } | Self::Woodpecker | Self::LocalWoodpecker { .. } => None,
        }
    }

    /// This queue as Milvus 2.6.3 finds it, if that is elsewhere: it ignores `pulsar.tenant` and `pulsar.namespace`.
    pub fn without_namespace(&self) -> Option<Self> {
        match self {
            Self::Pulsar(pulsar) if pulsar.namespace != PulsarConfig::DEFAULT_NAMESPACE => {
                Some(Self::Pulsar(PulsarConfig { namespace: PulsarConfig::DEFAULT_NAMESPACE.into(), ..pulsar.clone() }))
            }
            Self::RocksMq { .. }
            | Self::Kafka(_)
            | Self::Pulsar(_)
            | Self::Woodpecker
            | Self::LocalWoodpecker { .. } => None,
        }
    }

    /// The settings beside `mq.type` that make a Milvus use it, by their names in `milvus.yaml`. `objects_root` is its
    /// `minio.rootPath`. Woodpecker on a volume gets no `rootPath` if none leads to its folder.
    pub fn list_milvus_settings(&self, objects_root: &str) -> Vec<(&'static str, String)> {
        match self {
            Self::RocksMq { path } => vec![("rocksmq.path", path.display().to_string())],
            Self::Kafka(kafka) => vec![("kafka.brokerList", kafka.brokers.join(","))],
            Self::Pulsar(pulsar) => {
                let (tenant, namespace) = pulsar.namespace.split_once('/').unwrap_or_default();
                let address = ("pulsar.address", pulsar.service_url());
                vec![address, ("pulsar.tenant", tenant.to_owned()), ("pulsar.namespace", namespace.to_owned())]
            }
            Self::Woodpecker => vec![("woodpecker.storage.type", "minio".into())],
            Self::LocalWoodpecker { path } => {
                let below = Path::new(objects_root.trim_matches('/')).join("wp");
                let root = if path.ends_with(&below) { path.ancestors().nth(below.components().count()) } else { None };
                let root = root.map(|root| ("woodpecker.storage.rootPath", root.display().to_string()));
                [("woodpecker.storage.type", "local".into())].into_iter().chain(root).collect()
            }
        }
    }

    /// The command of a broker's own tools that deletes a topic; `None` for other queues.
    pub fn describe_deletion(&self, topic: &str) -> Option<String> {
        match self {
            Self::Kafka(kafka) => {
                Some(format!("kafka-topics.sh --bootstrap-server {} --delete --topic {topic}", kafka.brokers.join(",")))
            }
            Self::Pulsar(pulsar) => Some(format!("pulsar-admin topics delete {}", pulsar.name_topic(topic))),
            Self::RocksMq { .. } | Self::Woodpecker | Self::LocalWoodpecker { .. } => None,
        }
    }

    /// The command of a broker's own tools that lets it keep messages for a week; `None` for other queues.
    pub fn describe_longer_retention(&self) -> Option<String> {
        match self {
            Self::Kafka(kafka) => Some(format!(
                "kafka-configs.sh --bootstrap-server {} --alter --topic NAME --add-config retention.ms=604800000,retention.bytes=-1",
                kafka.brokers.join(",")
            )),
            Self::Pulsar(pulsar) => Some(pulsar.retention_command()),
            Self::RocksMq { .. } | Self::Woodpecker | Self::LocalWoodpecker { .. } => None,
        }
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
            Self::Pulsar(pulsar) => pulsar.check(),
            Self::RocksMq { .. } | Self::Woodpecker | Self::LocalWoodpecker { .. } => Ok(()),
        }
    }
}

/// The kind of queue that [`QueueConfig::type_name`] names.
pub fn kind_of_type(name: &str) -> Option<QueueKind> {
    if name == LOCAL_WOODPECKER { Some(QueueKind::Woodpecker) } else { QueueKind::from_setting(name) }
}

/// Formats the address, which has no secrets.
impl fmt::Display for QueueConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::RocksMq { path } => write!(f, "rocksmq://{}", path.display()),
            Self::Kafka(kafka) => write!(f, "kafka://{}", kafka.brokers.join(",")),
            Self::Pulsar(pulsar) => pulsar.fmt(f),
            Self::Woodpecker => f.write_str("woodpecker"),
            Self::LocalWoodpecker { path } => write!(f, "woodpecker://{}", path.display()),
        }
    }
}

/// Parses and checks an address. A broker is then reached without a login.
impl FromStr for QueueConfig {
    type Err = Error;

    fn from_str(address: &str) -> Result<Self> {
        let config = match address.split_once("://") {
            Some(("rocksmq", path)) => Self::RocksMq { path: path.into() },
            Some(("kafka", brokers)) => {
                let brokers = brokers.split(',').map(str::to_owned).collect();
                Self::Kafka(KafkaConfig { brokers, tls: None, sasl: None })
            }
            Some(("pulsar", address)) => Self::Pulsar(PulsarConfig::parse(address, false)),
            Some(("pulsar+ssl", address)) => Self::Pulsar(PulsarConfig::parse(address, true)),
            Some(("woodpecker", path)) => Self::LocalWoodpecker { path: path.into() },
            None if address == "woodpecker" => Self::Woodpecker,
            _ => {
                let forms = "rocksmq:///PATH, kafka://HOST:PORT,HOST:PORT, pulsar://HOST:PORT[/TENANT/NAMESPACE], \
                             woodpecker or woodpecker:///PATH";
                return Err(Error::config(format!("the queue's address must be one of {forms}")));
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
    r#type: QueueKind,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    path: Option<PathBuf>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    brokers: Option<Vec<String>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    namespace: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    admin: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    tls: Option<BrokerTls>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    sasl: Option<KafkaSasl>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    token: Option<SecretSource>,
}

impl TryFrom<Settings> for QueueConfig {
    type Error = &'static str;

    fn try_from(settings: Settings) -> Result<Self, &'static str> {
        let Settings { r#type, path, brokers, namespace, admin, tls, sasl, token } = settings;
        let has_pulsar_settings = namespace.is_some() || admin.is_some() || token.is_some();
        let has_broker_settings = brokers.is_some() || tls.is_some() || sasl.is_some() || has_pulsar_settings;

        match (r#type, path, brokers) {
            (QueueKind::RocksMq, Some(path), _) if !has_broker_settings => Ok(Self::RocksMq { path }),
            (QueueKind::RocksMq, ..) => Err("a queue of type rocksmq needs `path`, and has no other settings"),
            (QueueKind::Kafka, None, Some(brokers)) if !has_pulsar_settings => {
                Ok(Self::Kafka(KafkaConfig { brokers, tls, sasl }))
            }
            (QueueKind::Kafka, ..) => Err("a queue of type kafka needs `brokers`, and may have `tls` and `sasl`"),
            (QueueKind::Pulsar, None, Some(brokers)) if sasl.is_none() => {
                let namespace = namespace.unwrap_or_else(|| PulsarConfig::DEFAULT_NAMESPACE.to_owned());
                Ok(Self::Pulsar(PulsarConfig { brokers, namespace, admin, tls, token }))
            }
            (QueueKind::Pulsar, ..) => {
                Err("a queue of type pulsar needs `brokers`, and may have `namespace`, `admin`, `tls` and `token`")
            }
            (QueueKind::Woodpecker, None, _) if !has_broker_settings => Ok(Self::Woodpecker),
            (QueueKind::Woodpecker, Some(path), _) if !has_broker_settings => Ok(Self::LocalWoodpecker { path }),
            (QueueKind::Woodpecker, ..) => Err("a queue of type woodpecker has no other settings than `path`"),
        }
    }
}

impl From<QueueConfig> for Settings {
    fn from(config: QueueConfig) -> Self {
        let plain = Self {
            r#type: config.kind(),
            path: None,
            brokers: None,
            namespace: None,
            admin: None,
            tls: None,
            sasl: None,
            token: None,
        };
        match config {
            QueueConfig::RocksMq { path } | QueueConfig::LocalWoodpecker { path } => Self { path: Some(path), ..plain },
            QueueConfig::Kafka(KafkaConfig { brokers, tls, sasl }) => {
                Self { brokers: Some(brokers), tls, sasl, ..plain }
            }
            QueueConfig::Pulsar(PulsarConfig { brokers, namespace, admin, tls, token }) => {
                Self { brokers: Some(brokers), namespace: Some(namespace), admin, tls, token, ..plain }
            }
            QueueConfig::Woodpecker => plain,
        }
    }
}
