//! Translates Milvus's settings into `eyrie.yaml`.

use std::path::Path;

use yaml_serde::value::{Tag, TaggedValue};
use yaml_serde::{Mapping, Value};

use super::milvus::SERVER_CERTIFICATES;
use super::{AgentFiles, Layout, Milvus, Secrets, parse_config, to_yaml};
use eyrie_milvus_settings::{
    Bucket, BucketAccess, Kafka, Login, MilvusSettings, Pulsar, PulsarLogin, Queue, Secret, Storage, TlsFiles,
};

/// The name of the secret with the archive's private key.
pub const IDENTITY: &str = "identity";
/// The name of the copy of Milvus's settings. It has no secrets, but travels with them.
const SETTINGS: &str = "milvus-settings.yaml";
/// After the nightly verification.
const DRILL_SCHEDULE: &str = "40 4 * * *";
/// The bound on unflushed writes where the queue is not archived.
const MAX_UNFLUSHED: &str = "60s";
const MILVUS_PASSWORD: &str = "milvus-password";
/// The beginning of the names of the secrets with the addresses of `--notify`.
const WEBHOOK: &str = "notify-";
const HEARTBEAT: &str = "heartbeat";
pub(super) const HEADER: &str = "# Written by `eyrie backup init`, which keeps your changes.\n";

/// The section `archive`, and the secrets that it refers to.
#[derive(Clone)]
pub struct Archive {
    pub section: Value,
    pub secrets: Secrets,
    /// Whether the configuration names no retention policy, so that the archive keeps the one that it has, or none.
    pub keeps_policy: bool,
}

/// The archive's keys.
#[derive(Clone, Default)]
pub struct Keys {
    /// The public keys.
    pub recipients: Vec<String>,
    /// The text of a key file that decrypts the archive. Without it, there are no drills.
    pub identity: Option<String>,
}

/// What Milvus's settings do not say.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Access {
    /// A user of Milvus.
    pub login: Option<Login>,
    /// The name in Milvus's certificate.
    pub server_name: Option<String>,
    /// The webhooks that get notices.
    pub webhooks: Vec<Secret>,
    /// The address that gets the heartbeat.
    pub heartbeat: Option<Secret>,
}

impl Access {
    /// The login and the webhooks that an earlier run has installed, unless the user has deleted them.
    pub fn of(installed: &AgentFiles) -> Self {
        let config = parse_config(&super::Record::of(&installed.secrets).written);
        let without_comments = to_yaml(&parse_config(&installed.config));
        let read_used =
            |name: &str| installed.secrets.get(name).filter(|_| without_comments.contains(&format!("/{name}\n")));
        let login = config["milvus"]["user"].as_str().zip(read_used(MILVUS_PASSWORD));
        let count = config["agent"]["notify"].as_sequence().map_or(0, Vec::len);
        let webhooks = (1..=count).filter_map(|number| read_used(&format!("{WEBHOOK}{number}")));
        Self {
            login: login.map(|(name, password)| Login { name: name.to_owned(), secret: Secret::new(password) }),
            server_name: None,
            webhooks: webhooks.map(|address| Secret::new(address)).collect(),
            heartbeat: read_used(HEARTBEAT).map(|address| Secret::new(address)),
        }
    }
}

/// The retention policy that a new archive gets.
pub fn first_policy() -> Value {
    mapping([("tail", "7d".into())])
}

/// The files of an agent for this Milvus.
pub fn agent_files(milvus: &Milvus, layout: &Layout, archive: &Archive, keys: &Keys, access: &Access) -> AgentFiles {
    let mut files = SecretFiles { folder: &layout.secrets, secrets: archive.secrets.clone() };
    files.secrets.extend(milvus.copies.clone());
    let has_queue = milvus.queue_obstacle.is_none();
    let (source, mut section) = if let Some(path) = &layout.milvus_config {
        (Value::Null, referring_section(path, &milvus.settings, has_queue))
    } else {
        let source = source_section(&milvus.settings, &mut files);
        let mut section = milvus_section(&milvus.settings, milvus.host.as_deref(), has_queue, &mut files);
        files.add(SETTINGS, &milvus.settings.effective.to_yaml_with_marks());
        let version = optional(milvus.version.as_deref());
        add_missing(
            &mut section,
            mapping([("settings", path_value(&layout.secrets.join(SETTINGS))), ("version", version)]),
        );
        (source, section)
    };
    add_missing(&mut section, api_settings(milvus, access, &mut files));

    let mut add_webhook = |(at, address): (usize, &Secret)| {
        mapping([("webhook-from", files.add(&format!("{WEBHOOK}{}", at + 1), address.expose()))])
    };
    let notify: Vec<Value> = access.webhooks.iter().enumerate().map(&mut add_webhook).collect();
    let heartbeat = access.heartbeat.as_ref().map(|address| files.add(HEARTBEAT, address.expose()));
    let identity = keys.identity.as_ref().map(|key| files.add(IDENTITY, key));
    let agent = mapping([
        ("listen", layout.listen.as_str().into()),
        ("drill", optional(identity.as_ref().map(|_| DRILL_SCHEDULE))),
        ("drill-identity", optional(identity)),
        ("notify", optional((!notify.is_empty()).then_some(notify))),
        ("heartbeat-from", optional(heartbeat)),
    ]);
    let config = mapping([
        ("source", source),
        ("milvus", section),
        ("archive", archive.section.clone()),
        ("recipients", keys.recipients.clone().into()),
        ("retention", optional((!archive.keeps_policy).then(first_policy))),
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
    let mut milvus = milvus_section(settings, Some("127.0.0.1"), true, &mut files);
    if let (Some(section), false) = (milvus.as_mapping_mut(), has_root_path(settings)) {
        // `milvus.root-path` has a default of its own, on which released configurations rely
        section.remove("root-path");
    }
    add_missing(config, mapping([("source", source), ("milvus", milvus)]));
    files.secrets
}

/// The sections `source` and `milvus` for these settings, without their secrets.
pub(super) fn describe_milvus(settings: &MilvusSettings) -> Value {
    let mut files = SecretFiles { folder: Path::new(""), secrets: Secrets::new() };
    let source = source_section(settings, &mut files);
    mapping([("source", source), ("milvus", milvus_section(settings, None, true, &mut files))])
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
    let login = settings.etcd.login.as_ref();
    let mut section = mapping([
        ("endpoints", settings.etcd.endpoints.clone().into()),
        ("user", optional(login.map(|login| login.name.as_str()))),
        ("password", optional(login.map(|login| files.add("etcd-password", login.secret.expose())))),
    ]);
    add_missing(&mut section, optional(settings.etcd.tls.as_ref().map(tls_settings)));
    section
}

fn tls_settings(tls: &TlsFiles) -> Value {
    mapping([
        ("ca-file", optional(tls.ca_file.as_deref())),
        ("cert-file", optional(tls.cert_file.as_deref())),
        ("key-file", optional(tls.key_file.as_deref())),
    ])
}

/// The section `milvus` of a configuration that follows Milvus's own file.
fn referring_section(path: &Path, settings: &MilvusSettings, has_queue: bool) -> Value {
    let mut section =
        mapping([("config", path_value(path)), ("root-path", optional((!has_root_path(settings)).then_some("")))]);
    if !has_queue {
        section["queue"] = Value::Null;
    }
    section
}

fn has_root_path(settings: &MilvusSettings) -> bool {
    !matches!(settings.storage, Storage::Bucket(Bucket { has_root_path: false, .. }))
}

/// The keys of the section `milvus` that concern its API.
fn api_settings(milvus: &Milvus, access: &Access, files: &mut SecretFiles<'_>) -> Value {
    let trusted = milvus.server_certificates().map(|_| path_value(&files.folder.join(SERVER_CERTIFICATES)));
    let identity =
        milvus.settings.tls.as_ref().and_then(|tls| Some((tls.cert_file.as_str(), tls.key_file.as_deref()?)));
    let needs_flushes = milvus.queue_obstacle.is_some() && milvus.host.is_some();
    let login = access.login.as_ref();
    mapping([
        ("max-unflushed", optional(needs_flushes.then_some(MAX_UNFLUSHED))),
        ("user", optional(login.map(|login| login.name.as_str()))),
        ("password", optional(login.map(|login| files.add(MILVUS_PASSWORD, login.secret.expose())))),
        ("ca-file", optional(trusted)),
        ("cert-file", optional(identity.map(|(certificate, _)| certificate))),
        ("key-file", optional(identity.map(|(_, key)| key))),
        ("server-name", optional(access.server_name.as_deref())),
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
        Queue::Kafka(kafka) => kafka_section(kafka, files),
        Queue::Woodpecker => mapping([("type", "woodpecker".into())]),
        Queue::LocalWoodpecker { path } => mapping([("type", "woodpecker".into()), ("path", path.as_str().into())]),
        Queue::Pulsar(pulsar) => pulsar_section(pulsar, files),
        Queue::Other(_) => Value::Null,
    };
    let scheme = if settings.tls.is_some() { "https://" } else { "" };

    mapping([
        ("root", settings.etcd.root_path.as_str().into()),
        ("bucket", bucket),
        ("root-path", root_path),
        ("queue", queue),
        ("address", optional(host.map(|host| format!("{scheme}{host}:{}", settings.port)))),
    ])
}

fn kafka_section(kafka: &Kafka, files: &mut SecretFiles<'_>) -> Value {
    let sasl = kafka.sasl.as_ref().map(|(mechanism, login)| {
        mapping([
            ("mechanism", mechanism.as_str().into()),
            ("username", login.name.as_str().into()),
            ("password", files.add("kafka-password", login.secret.expose())),
        ])
    });
    mapping([
        ("type", "kafka".into()),
        ("brokers", kafka.brokers.clone().into()),
        ("tls", optional(kafka.tls.as_ref().map(tls_settings))),
        ("sasl", optional(sasl)),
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
    let (scheme, name, secret) = match &bucket.access {
        BucketAccess::S3(keys) => ("s3", keys.as_ref().map(|keys| &keys.name), keys.as_ref().map(|keys| &keys.secret)),
        BucketAccess::Google(account) => ("gs", None, account.as_ref()),
        BucketAccess::Azure { account, key } => ("az", Some(account), key.as_ref()),
    };
    let is_s3 = scheme == "s3";
    let is_default_server = scheme == "gs" && bucket.endpoint.contains("://storage.googleapis.com");
    mapping([
        ("url", format!("{scheme}://{}", bucket.name).into()),
        ("endpoint", optional((!is_default_server).then_some(bucket.endpoint.as_str()))),
        ("region", optional(bucket.region.as_deref().filter(|_| is_s3))),
        ("path-style", optional((is_s3 && bucket.uses_virtual_host).then_some(false))),
        ("access-key", optional(name.map(|name| files.add("milvus-access-key", name)))),
        ("secret-key", optional(secret.map(|secret| files.add("milvus-secret-key", secret.expose())))),
        ("ca-file", optional(bucket.ca_file.as_deref())),
    ])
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
