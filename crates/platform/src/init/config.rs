//! Translates Milvus's settings into `eyrie.yaml`.

use std::path::Path;

use serde_yaml_ng::value::{Tag, TaggedValue};
use serde_yaml_ng::{Mapping, Value};

use super::{AgentFiles, Layout, Milvus, Secrets, to_yaml};
use crate::settings::{Bucket, MilvusSettings, Pulsar, PulsarLogin, Queue, Storage};

/// The name of the secret with the archive's private key.
pub const IDENTITY: &str = "identity";
/// The name of the copy of Milvus's settings. It has no secrets, but travels with them.
const SETTINGS: &str = "milvus-settings.yaml";
/// After the nightly verification.
const DRILL_SCHEDULE: &str = "40 4 * * *";
const HEADER: &str = "# Written by `eyrie backup init`, which keeps your changes unless it is run with --replace.\n";

/// The section `archive`, and the secrets that it refers to.
#[derive(Clone)]
pub struct Archive {
    /// The section.
    pub section: Value,
    /// Its secrets.
    pub secrets: Secrets,
}

/// The archive's keys.
#[derive(Clone, Default)]
pub struct Keys {
    /// The public keys.
    pub recipients: Vec<String>,
    /// The text of a key file that decrypts the archive. Without it, there are no drills.
    pub identity: Option<String>,
}

/// The files of an agent for this Milvus.
pub fn agent_files(milvus: &Milvus, layout: &Layout, archive: &Archive, keys: &Keys) -> AgentFiles {
    let mut files = SecretFiles { folder: &layout.secrets, secrets: archive.secrets.clone() };
    let has_queue = milvus.queue_obstacle.is_none();
    let (source, section) = match &layout.milvus_config {
        Some(path) => {
            let mut section = mapping([("config", path_value(path))]);
            if !has_queue {
                section["queue"] = Value::Null;
            }
            (Value::Null, section)
        }
        None => {
            let source = source_section(&milvus.settings, &mut files);
            let mut section = milvus_section(&milvus.settings, milvus.host.as_deref(), has_queue, &mut files);
            files.add(SETTINGS, &milvus.settings.effective.to_yaml_with_marks());
            section["settings"] = path_value(&layout.secrets.join(SETTINGS));
            if let Some(version) = &milvus.version {
                section["version"] = version.as_str().into();
            }
            (source, section)
        }
    };

    let identity = keys.identity.as_ref().map(|key| files.add(IDENTITY, key));
    let agent = mapping([
        ("listen", layout.listen.into()),
        ("drill", optional(identity.as_ref().map(|_| DRILL_SCHEDULE))),
        ("drill-identity", optional(identity)),
    ]);
    let config = mapping([
        ("source", source),
        ("milvus", section),
        ("archive", archive.section.clone()),
        ("recipients", keys.recipients.clone().into()),
        ("state", path_value(&layout.state)),
        ("agent", agent),
    ]);
    AgentFiles { config: format!("{HEADER}{}", to_yaml(&config)), secrets: files.secrets }
}

/// Adds what `config` leaves out of the sections `source` and `milvus`, for a Milvus on the same machine. Returns the
/// secrets, which `config` then names as files in `folder`.
pub fn fill_in(config: &mut Value, settings: &MilvusSettings, folder: &Path) -> Secrets {
    let mut files = SecretFiles { folder, secrets: Secrets::new() };
    let source = source_section(settings, &mut files);
    let milvus = milvus_section(settings, Some("127.0.0.1"), true, &mut files);
    add_missing(config, mapping([("source", source), ("milvus", milvus)]));
    files.secrets
}

/// Whether Milvus's bucket is reached through the S3 protocol. With keys, Google's is.
pub fn speaks_s3(bucket: &Bucket) -> bool {
    scheme(bucket) == "s3"
}

struct SecretFiles<'a> {
    folder: &'a Path,
    secrets: Secrets,
}

impl SecretFiles<'_> {
    /// Returns the reference to it.
    fn add(&mut self, name: &str, secret: &str) -> Value {
        self.secrets.insert(name.to_owned(), secret.to_owned());
        file_reference(&self.folder.join(name))
    }
}

fn source_section(settings: &MilvusSettings, files: &mut SecretFiles<'_>) -> Value {
    let (tls, login) = (settings.etcd.tls.as_ref(), settings.etcd.login.as_ref());
    let file = |path: Option<&String>| optional(path.filter(|path| !path.is_empty()).cloned());
    mapping([
        ("endpoints", settings.etcd.endpoints.clone().into()),
        ("ca-file", file(tls.map(|tls| &tls.ca_file))),
        ("cert-file", file(tls.map(|tls| &tls.cert_file))),
        ("key-file", file(tls.map(|tls| &tls.key_file))),
        ("user", optional(login.map(|login| login.name.as_str()))),
        ("password", optional(login.map(|login| files.add("etcd-password", login.secret.expose())))),
    ])
}

fn milvus_section(
    settings: &MilvusSettings,
    host: Option<&str>,
    has_queue: bool,
    files: &mut SecretFiles<'_>,
) -> Value {
    let (bucket, root_path) = match &settings.storage {
        Storage::Local { path } => (mapping([("url", path.as_str().into())]), Value::Null),
        Storage::Bucket(bucket) => (bucket_section(bucket, files), Value::from(bucket.root_path.as_str())),
    };
    let queue = match &settings.queue {
        _ if !has_queue => Value::Null,
        Queue::Rocksmq { path } => mapping([("type", "rocksmq".into()), ("path", path.as_str().into())]),
        Queue::Kafka { brokers } => mapping([("type", "kafka".into()), ("brokers", brokers.clone().into())]),
        Queue::Woodpecker => mapping([("type", "woodpecker".into())]),
        Queue::LocalWoodpecker { path } => mapping([("type", "woodpecker".into()), ("path", path.as_str().into())]),
        Queue::Pulsar(pulsar) => pulsar_section(pulsar, files),
        Queue::Other(_) => Value::Null,
    };
    let scheme = if settings.uses_tls { "https://" } else { "" };

    mapping([
        ("root", settings.etcd.root_path.as_str().into()),
        ("bucket", bucket),
        ("root-path", root_path),
        ("queue", queue),
        ("address", optional(host.map(|host| format!("{scheme}{host}:{}", settings.port)))),
    ])
}

fn pulsar_section(pulsar: &Pulsar, files: &mut SecretFiles<'_>) -> Value {
    let mut tls = optional(pulsar.uses_tls.then(Mapping::new));
    let token = match &pulsar.login {
        PulsarLogin::None => Value::Null,
        PulsarLogin::Token(token) => files.add("pulsar-token", token.expose()),
        PulsarLogin::TokenFile(path) => file_reference(Path::new(path)),
        PulsarLogin::Certificate { cert_file, key_file } => {
            tls = mapping([("cert-file", cert_file.as_str().into()), ("key-file", key_file.as_str().into())]);
            Value::Null
        }
    };
    mapping([
        ("type", "pulsar".into()),
        ("brokers", pulsar.brokers.clone().into()),
        ("namespace", pulsar.namespace.as_str().into()),
        ("admin", optional(pulsar.admin.as_deref())),
        ("tls", tls),
        ("token", token),
    ])
}

fn bucket_section(bucket: &Bucket, files: &mut SecretFiles<'_>) -> Value {
    let is_s3 = speaks_s3(bucket);
    // Google's own API takes a service account, not these keys.
    let keys = bucket.keys.as_ref().filter(|_| scheme(bucket) != "gs");
    mapping([
        ("url", format!("{}://{}", scheme(bucket), bucket.name).into()),
        ("endpoint", optional(is_s3.then_some(bucket.endpoint.as_str()))),
        ("region", optional(bucket.region.as_deref().filter(|_| is_s3))),
        ("path-style", optional((is_s3 && bucket.uses_virtual_host).then_some(false))),
        ("access-key", optional(keys.map(|keys| files.add("milvus-access-key", &keys.name)))),
        ("secret-key", optional(keys.map(|keys| files.add("milvus-secret-key", keys.secret.expose())))),
    ])
}

fn scheme(bucket: &Bucket) -> &'static str {
    match bucket.provider.as_str() {
        "azure" => "az",
        "gcpnative" => "gs",
        "gcp" if bucket.keys.is_none() => "gs",
        _ => "s3",
    }
}

/// A key that is present stays, also as null. A queue is taken as a whole, since its keys depend on its type.
fn add_missing(given: &mut Value, defaults: Value) {
    let (Value::Mapping(given), Value::Mapping(defaults)) = (given, defaults) else { return };
    for (key, default) in defaults {
        match given.get_mut(&key) {
            Some(_) if key == "queue" => {}
            Some(value) => add_missing(value, default),
            None => drop(given.insert(key, default)),
        }
    }
}

/// Keeps the order, and leaves out what is null.
fn mapping<const N: usize>(entries: [(&str, Value); N]) -> Value {
    let present = entries.into_iter().filter(|(_, value)| !value.is_null());
    Value::Mapping(present.map(|(key, value)| (Value::from(key), value)).collect::<Mapping>())
}

fn optional(value: Option<impl Into<Value>>) -> Value {
    value.map_or(Value::Null, Into::into)
}

fn file_reference(path: &Path) -> Value {
    Value::Tagged(Box::new(TaggedValue { tag: Tag::new("file"), value: path_value(path) }))
}

fn path_value(path: &Path) -> Value {
    Value::from(path.display().to_string())
}
