//! Milvus's own settings: where its metadata, objects and message queue are.

mod effective;
mod error;
mod layers;
mod overrides;
mod queue;
mod resolve;
mod storage;
mod table;
#[cfg(test)]
mod tests;
mod yaml;

use std::collections::BTreeMap;
use std::path::Path;

pub use effective::EffectiveSettings;
pub use error::{Error, ErrorKind, Result};
pub use layers::{Layers, normalize};
pub use overrides::Overrides;
pub use queue::{Kafka, Pulsar, PulsarLogin, Queue};
pub use storage::{Bucket, BucketAccess, Storage};
pub use table::FOLLOWED;

/// The files that Milvus reads from its configuration folder. Later ones take precedence.
/// Milvus 2.3.5 reads no `user.yaml`.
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
    /// Where Woodpecker has its keys below the root, since Milvus 3.0.
    pub woodpecker_prefix: String,
    /// The port for clients.
    pub port: u16,
    /// The port of `/healthz`.
    pub health_port: u16,
    /// Whether clients must log in.
    pub requires_login: bool,
    /// The password that the user `root` got at the first start.
    pub first_root_password: Secret,
    /// Present if clients must use TLS.
    pub tls: Option<ServerTls>,
    /// The variables through which Milvus reaches its bucket: proxies, and its identity.
    pub variables: BTreeMap<String, String>,
    /// The settings of its connections that have a value, and that Eyrie does not follow.
    pub not_understood: Vec<String>,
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
    /// `etcd.metaSubPath`.
    pub meta_path: String,
    /// The data directory, if etcd runs inside Milvus.
    pub embedded_dir: Option<String>,
    /// The files for TLS, if it is used.
    pub tls: Option<TlsFiles>,
    /// User and password, if they are used.
    pub login: Option<Login>,
}

/// Paths of the files with which Milvus connects to a server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TlsFiles {
    /// The CA's certificate.
    pub ca_file: Option<String>,
    /// The client's certificate.
    pub cert_file: Option<String>,
    /// The client's private key.
    pub key_file: Option<String>,
}

/// Paths of the files with which Milvus serves its clients.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServerTls {
    /// The CA's certificate. The file need not exist.
    pub ca_file: String,
    /// Milvus's certificate.
    pub cert_file: String,
    /// The client's private key, if clients need a certificate too.
    pub key_file: Option<String>,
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

impl MilvusSettings {
    /// The folders in which Milvus has its queue and its objects.
    pub fn list_data_paths(&self) -> Vec<String> {
        let mut paths = match &self.queue {
            Queue::Rocksmq { path } => vec![path.clone(), format!("{}_meta_kv", path.trim_end_matches('/'))],
            Queue::LocalWoodpecker { path } => vec![path.clone()],
            Queue::Kafka(_) | Queue::Pulsar(_) | Queue::Woodpecker | Queue::Other(_) => Vec::new(),
        };
        if let Storage::Local { path } = &self.storage {
            paths.push(path.clone());
        }
        paths
    }
}

impl TlsFiles {
    /// The configuration's paths, each with a name for a copy.
    pub fn list_files(&mut self, peer: &str) -> Vec<(String, &mut String)> {
        let all = [("ca", &mut self.ca_file), ("cert", &mut self.cert_file), ("key", &mut self.key_file)];
        all.into_iter().filter_map(|(role, path)| Some((format!("{peer}-{role}.pem"), path.as_mut()?))).collect()
    }
}

/// Reads the settings of a standalone Milvus from a file, and from those of [`FILES`] beside it that Milvus reads too.
/// The environment of that Milvus is unknown.
///
/// # Errors
/// A file cannot be read, or a setting is invalid.
pub fn read_settings(path: &Path) -> Result<MilvusSettings> {
    read_layers(path)?.resolve(Mode::Standalone)
}

/// The files of [`read_settings`]. One with another name takes the place of `milvus.yaml`.
///
/// # Errors
/// A file cannot be read.
pub fn read_layers(path: &Path) -> Result<Layers> {
    let is_standard = FILES.iter().any(|name| path.ends_with(name));
    let mut layers = Layers::default();
    for name in FILES {
        let file = if name == FILES[0] && !is_standard { path.to_owned() } else { path.with_file_name(name) };
        if file == path || file.exists() {
            layers.add_file(name, &file.display().to_string(), &read_file(&file)?)?;
        }
    }
    Ok(layers)
}

/// The text of a file of settings.
///
/// # Errors
/// It cannot be read.
pub fn read_file(path: &Path) -> Result<String> {
    match eyrie_text::read(path) {
        Ok(text) => Ok(text),
        // Milvus accepts an empty file
        Err(_) if is_blank(path) => Ok(String::new()),
        Err(error) => {
            Err(Error::new(ErrorKind::Unreadable, format!("cannot read {}: {error}", path.display())).caused_by(error))
        }
    }
}

fn is_blank(path: &Path) -> bool {
    let is_small = path.metadata().is_ok_and(|file| file.is_file() && file.len() <= eyrie_text::TEXT_BYTES_MAX);
    is_small && std::fs::read_to_string(path).is_ok_and(|text| text.trim_start_matches('\u{feff}').trim().is_empty())
}
