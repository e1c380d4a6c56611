//! Milvus's own settings: where its metadata, objects and message queue are.

mod effective;
mod layers;
mod resolve;
#[cfg(test)]
mod tests;

use std::path::Path;

pub use effective::EffectiveSettings;
pub use layers::Layers;

use crate::{Error, ErrorKind, Result};

/// The files that Milvus reads from its configuration folder. Later ones take precedence.
pub const FILES: [&str; 3] = ["milvus.yaml", "default.yaml", "user.yaml"];

/// What a backup needs to know of a Milvus. Addresses and paths are as Milvus sees them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MilvusSettings {
    /// One process or several.
    pub mode: Mode,
    /// The metadata store.
    pub etcd: Etcd,
    /// Where the objects are.
    pub storage: Storage,
    /// The message queue.
    pub queue: Queue,
    /// The beginning of the names of its topics.
    pub topic_prefix: String,
    /// The port for clients.
    pub port: u16,
    /// The port of `/healthz`.
    pub health_port: u16,
    /// Whether clients must log in.
    pub requires_login: bool,
    /// Whether clients must use TLS.
    pub uses_tls: bool,
    /// All settings, for the archive.
    pub effective: EffectiveSettings,
}

/// How Milvus is deployed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    /// All roles in one process.
    Standalone,
    /// A process for each role.
    Cluster,
}

/// Milvus's metadata store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Etcd {
    /// Client URLs, with their scheme.
    pub endpoints: Vec<String>,
    /// `etcd.rootPath`.
    pub root_path: String,
    /// The data directory, if etcd runs inside Milvus.
    pub embedded_dir: Option<String>,
    /// The files for TLS, if it is used.
    pub tls: Option<EtcdTls>,
    /// User and password, if they are used.
    pub login: Option<Login>,
}

/// Paths of the files with which Milvus connects to etcd.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EtcdTls {
    /// The CA's certificate.
    pub ca_file: String,
    /// The client's certificate.
    pub cert_file: String,
    /// The client's private key.
    pub key_file: String,
}

/// A user name with its password, or an access key with its secret key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Login {
    /// The user, or the access key.
    pub name: String,
    /// The password, or the secret key.
    pub secret: Secret,
}

/// A value that `Debug` does not print.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(String);

impl Secret {
    /// Wraps a value, and hides it in all later output.
    pub fn new(value: &str) -> Self {
        eyrie_text::remember_secret(value);
        Self(value.to_owned())
    }

    /// The value.
    pub fn expose(&self) -> &str {
        &self.0
    }
}

impl std::fmt::Debug for Secret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("***")
    }
}

/// Where Milvus stores its objects.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Storage {
    /// A folder.
    Local {
        /// `localStorage.path`.
        path: String,
    },
    /// A bucket.
    Bucket(Bucket),
}

/// Milvus's bucket.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Bucket {
    /// The server's URL, with scheme and port.
    pub endpoint: String,
    /// `minio.bucketName`.
    pub name: String,
    /// `minio.rootPath`.
    pub root_path: String,
    /// `minio.region`.
    pub region: Option<String>,
    /// `minio.cloudProvider`.
    pub provider: String,
    /// The keys; none with `minio.useIAM`.
    pub keys: Option<Login>,
    /// Whether the bucket's name is a part of the host name.
    pub uses_virtual_host: bool,
}

/// Milvus's message queue.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Queue {
    /// `RocksDB`'s files in a folder.
    Rocksmq {
        /// `rocksmq.path`.
        path: String,
    },
    /// Kafka.
    Kafka {
        /// Hosts with their ports.
        brokers: Vec<String>,
    },
    /// Pulsar.
    Pulsar(Pulsar),
    /// Woodpecker, in Milvus's bucket.
    Woodpecker,
    /// Woodpecker, in a folder.
    LocalWoodpecker {
        /// The folder with its logs.
        path: String,
    },
    /// Another `mq.type`, or another storage of Woodpecker.
    Other(String),
}

/// How Milvus reaches Pulsar.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Pulsar {
    /// Hosts with their ports.
    pub brokers: Vec<String>,
    /// Whether they expect TLS.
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
    /// It does not.
    None,
    /// With this token.
    Token(Secret),
    /// With the token in this file.
    TokenFile(String),
    /// With a certificate.
    Certificate {
        /// The client's certificate.
        cert_file: String,
        /// Its private key.
        key_file: String,
    },
}

impl Queue {
    /// The files of its login.
    pub(crate) fn list_files(&self) -> Vec<&str> {
        match self {
            Self::Pulsar(Pulsar { login: PulsarLogin::TokenFile(path), .. }) => vec![path],
            Self::Pulsar(Pulsar { login: PulsarLogin::Certificate { cert_file, key_file }, .. }) => {
                vec![cert_file, key_file]
            }
            _ => Vec::new(),
        }
    }

    /// Its folder, if it is on Milvus's volume.
    pub(crate) fn folder(&self) -> Option<&str> {
        match self {
            Self::Rocksmq { path } | Self::LocalWoodpecker { path } => Some(path),
            Self::Kafka { .. } | Self::Pulsar(_) | Self::Woodpecker | Self::Other(_) => None,
        }
    }
}

/// Reads the settings of a standalone Milvus from a file, and from those of [`FILES`] beside it that Milvus reads too.
/// The environment of that Milvus is unknown.
///
/// # Errors
/// A file cannot be read, or a setting is invalid.
pub fn read_settings(path: &Path) -> Result<MilvusSettings> {
    let is_standard = FILES.iter().any(|name| path.ends_with(name));
    let mut paths = if is_standard { Vec::new() } else { vec![path.to_owned()] };
    let beside = FILES.iter().skip(usize::from(!is_standard)).map(|name| path.with_file_name(name));
    paths.extend(beside.filter(|other| other == path || other.exists()));

    let mut layers = Layers::default();
    for path in paths {
        layers.add_yaml(&path.display().to_string(), &read_file(&path)?)?;
    }
    layers.resolve(Mode::Standalone)
}

/// The release in the tag of an image, without its `v`: `2.5.4` of `milvusdb/milvus:v2.5.4-gpu`.
pub fn version_of_image(image: &str) -> Option<String> {
    let name = image.split('@').next()?.rsplit('/').next()?;
    let tag = name.split_once(':')?.1.trim_start_matches('v');
    let version: String = tag.chars().take_while(|letter| letter.is_ascii_digit() || *letter == '.').collect();
    version.contains('.').then_some(version)
}

pub(crate) fn read_file(path: &Path) -> Result<String> {
    std::fs::read_to_string(path).map_err(|error| {
        Error::new(ErrorKind::NotFound, format!("cannot read {}: {error}", path.display()))
            .advise("check the path and its permissions")
    })
}
