//! What an archive says about its Milvus and its backup, so that a restore needs no setting from memory.

use std::path::{Path, PathBuf};

use bytes::Bytes;
use eyrie_catalog::names::Encoding;
use eyrie_catalog::record::{Inline, StoredSetup};
use eyrie_catalog::{Catalog, Sha256, TimelineId, UnixMillis};
use eyrie_milvus_queues::QueueConfig;
use eyrie_milvus_settings::{EffectiveSettings, read_settings};
use eyrie_object_storage::bucket::{BucketConfig, SecretSource};
use eyrie_object_storage::crypto::{Compress, Recipients, open, seal};
use serde::{Deserialize, Serialize};

use super::Archive;
use super::installation::{Installation, probe_login};
use super::secrets::{AskSecret, apply_variables, list_secrets, strip_addresses};
use crate::config::{Config, SourceSection};
use crate::limits::{SETUP_LEN_MAX, SETUP_STORED_LEN_MAX};
use crate::local_store::{LocalStore, StoreKind};
use crate::{Error, ErrorKind, Result, content};

/// The setting with which Milvus asks its clients for a login.
pub const AUTHORIZATION: &str = "common.security.authorizationEnabled";

/// The variables that stand for secrets which the configuration took from Milvus's own.
const ACCESS_KEY: &str = "EYRIE_MILVUS_ACCESS_KEY";
const SECRET_KEY: &str = "EYRIE_MILVUS_SECRET_KEY";
const ETCD_PASSWORD: &str = "EYRIE_ETCD_PASSWORD";
const KAFKA_PASSWORD: &str = "EYRIE_KAFKA_PASSWORD";
const PULSAR_TOKEN: &str = "EYRIE_PULSAR_TOKEN";

/// The settings of a Milvus and of its backup, without secrets.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Setup {
    /// Milvus's settings; empty if the backup does not know them.
    pub milvus: EffectiveSettings,
    /// The backup's `eyrie.yaml`.
    pub backup: String,
    /// What the backup has observed at the time of the snapshot.
    #[serde(default, skip_serializing_if = "Installation::is_unknown")]
    pub installation: Installation,
}

impl Setup {
    /// Reads the present settings. `None` without a Milvus.
    ///
    /// # Errors
    /// Milvus's settings cannot be read.
    pub fn read(config: &Config) -> Result<Option<Self>> {
        let Some(section) = &config.milvus else { return Ok(None) };
        let milvus = section.settings.as_deref().map(read_settings).transpose();
        let milvus =
            milvus.map_err(|error| Error::new(ErrorKind::Config, error.what()).context("`milvus.settings`"))?;
        let milvus = milvus.map(|settings| settings.effective).unwrap_or_default();

        let mut config = without_secrets(config.clone());
        strip_addresses(&mut config);
        // a file with public keys is lost with its machine
        if let Ok(recipients) = Recipients::parse(config.recipients.iter().map(String::as_str)) {
            config.recipients = recipients.texts();
        }
        Ok(Some(Self { milvus, backup: write_config(&config)?, installation: Installation::default() }))
    }

    /// The hash of its JSON, by which a change is noticed.
    pub fn hash(&self) -> Sha256 {
        Sha256::of(&self.to_json())
    }

    /// Adds the installation, then compresses and encrypts all for a record. The installation does not count as a change of
    /// the settings: a store that is being lost must not cause a snapshot that no longer describes it.
    ///
    /// # Errors
    /// It can't be compressed or encrypted.
    pub async fn seal(mut self, config: &Config, to: &Recipients) -> Result<StoredSetup> {
        let settings_sha256 = self.hash();
        let asks_for_login = probe_login(config).await;
        let config = config.clone();
        let embedded_dir = self.embedded_dir();
        self.installation =
            tokio::task::spawn_blocking(move || Installation::observe(&config, embedded_dir.as_deref())).await?;
        self.installation.asks_for_login = asks_for_login;
        let settings_sha256 = (!self.installation.is_unknown()).then_some(settings_sha256);

        let plain = futures::stream::iter([Ok::<_, Error>(self.to_json())]);
        let sealed = seal(plain, to, Compress::IfItPays, None).await?;
        let Encoding { zstd, age } = sealed.encoding;
        let stored = content::joined(sealed.bytes).await?;
        if stored.len() > SETUP_STORED_LEN_MAX {
            return Err(Error::new(ErrorKind::Config, "Milvus's settings are too large for the archive"));
        }
        Ok(StoredSetup { sha256: self.hash(), settings_sha256, zstd, age, content: Inline::new(&stored) })
    }

    /// The store's program and data directory, if the store ran on the machine of the backup.
    pub fn local_store(&self) -> Option<LocalStore> {
        let observed = self.installation.store.clone();
        if !self.is_embedded() {
            return observed;
        }
        let data_dir = observed.map(|store| store.data_dir).or_else(|| self.embedded_dir())?;
        Some(LocalStore { kind: StoreKind::Embedded, data_dir })
    }

    /// Whether the store was the etcd inside Milvus. A variable of Milvus may have overridden its files.
    pub fn is_embedded(&self) -> bool {
        match self.installation.store.as_ref().map(|store| store.kind) {
            Some(StoreKind::Embedded) => true,
            Some(StoreKind::Eyrie) => false,
            Some(StoreKind::Etcd) | None => self.is_on("etcd.use.embed"),
        }
    }

    /// Whether Milvus asked its clients for a login. If it did not answer, a login in the backup's configuration says so.
    pub fn asks_for_login(&self) -> bool {
        let has_login = || self.config().is_ok_and(|config| config.milvus.is_some_and(|milvus| milvus.user.is_some()));
        self.installation.asks_for_login.unwrap_or_else(|| self.is_on(AUTHORIZATION) || has_login())
    }

    fn is_on(&self, name: &str) -> bool {
        matches!(self.milvus.get(name), Some("1" | "t" | "T" | "true" | "True" | "TRUE"))
    }

    fn embedded_dir(&self) -> Option<PathBuf> {
        let dir = Path::new(self.milvus.get("etcd.data.dir")?);
        (self.is_embedded() && dir.is_absolute()).then(|| dir.to_owned())
    }

    /// The configuration of the backup, as it was.
    ///
    /// # Errors
    /// A newer version has written it.
    pub fn config(&self) -> Result<Config> {
        // releases up to 0.4.0 had the setting `archive.format`
        let without_format = || {
            eyrie_text::yaml::node(&self.backup).ok()?;
            let mut settings: yaml_serde::Value = yaml_serde::from_str(&self.backup).ok()?;
            settings.get_mut("archive")?.as_mapping_mut()?.remove("format")?;
            yaml_serde::to_string(&settings).ok()
        };
        Config::parse(without_format().as_ref().unwrap_or(&self.backup))
            .map_err(|error| error.context("the configuration in the archive"))
    }

    /// A configuration for a restore to where Milvus was, with the archive and the pin of `given`. Its secrets come from
    /// fixed variables, from the archive's own credentials, or from `ask`.
    ///
    /// # Errors
    /// As [`Setup::config`], or secrets are missing. The error names all of them.
    pub fn config_for_restore(&self, given: &Config, ask: AskSecret<'_>) -> Result<Config> {
        let stored = self.config()?;
        let archive = &given.archive;
        let state = given.state.clone();
        let source = SourceSection { endpoints: stored.source.endpoints, ..SourceSection::default() };
        let mut config = Config { source, milvus: stored.milvus, archive: archive.clone(), state, ..Config::default() }
            .for_caller(&given.caller);
        let Some(section) = &mut config.milvus else { return Ok(config) };
        (section.user, section.password, section.cert_file, section.key_file) = (None, None, None, None);

        let variable = |name: &str| SecretSource::Env(name.to_owned());
        let bucket = &mut section.bucket;
        let is_beside_archive = is_on_server_of(archive, bucket) && std::env::var_os(ACCESS_KEY).is_none();
        (bucket.access_key, bucket.secret_key, bucket.session_token) = match bucket.endpoint {
            _ if is_beside_archive => {
                (archive.access_key.clone(), archive.secret_key.clone(), archive.session_token.clone())
            }
            None if bucket.access_key.is_none() => (None, None, None),
            _ => (Some(variable(ACCESS_KEY)), Some(variable(SECRET_KEY)), None),
        };
        if let Some((secret, name)) = section.queue.as_mut().and_then(find_queue_secret) {
            *secret = variable(name);
        }

        let mut missing = Vec::new();
        for mut slot in list_secrets(&mut config) {
            let name = slot.variable();
            if *slot.source == variable(&name) && std::env::var_os(&name).is_none() && !slot.fill(ask) {
                missing.push((name, slot.title));
            }
        }
        if missing.is_empty() { Ok(config) } else { Err(refuse_missing(missing, self.config()?)) }
    }

    fn to_json(&self) -> Bytes {
        serde_json::to_vec(self).expect("texts can be written").into()
    }
}

impl Archive {
    /// The settings that were in force in a timeline at a time; `None` if the archive has none.
    ///
    /// # Errors
    /// They cannot be decrypted, or are damaged. If no given key opens them, the bucket may fail to deliver the key rings.
    pub async fn read_setup(
        &self,
        catalog: &Catalog,
        timeline: TimelineId,
        at_ms: UnixMillis,
    ) -> Result<Option<Setup>> {
        self.ensure_pin_checked().await;
        let fulls = catalog.required_timeline(timeline)?.fulls.values();
        let mut described = fulls.filter_map(|full| Some((full.taken.taken_at_ms, full.taken.setup.as_ref()?)));
        let first = described.next();
        let Some((_, stored)) = described.rfind(|(taken_ms, _)| *taken_ms <= at_ms).or(first) else { return Ok(None) };

        let content = futures::stream::iter([Ok::<_, Error>(Bytes::copy_from_slice(stored.content.bytes()))]);
        let encoding = Encoding { zstd: stored.zstd, age: stored.age };
        let text = content::joined(open(content, encoding, &self.identities, SETUP_LEN_MAX).await?).await?;
        let setup = if Sha256::of(&text) == stored.sha256 { serde_json::from_slice(&text).ok() } else { None };
        setup.map(Some).ok_or_else(|| Error::new(ErrorKind::Damaged, "the settings in the archive are damaged"))
    }

    /// The backup's configuration at the time of the newest full snapshot; `None` if the archive has none.
    ///
    /// # Errors
    /// As [`Archive::read_setup`] and [`Setup::config`].
    pub async fn read_newest_config(&self, catalog: &Catalog) -> Result<Option<Config>> {
        let setup = self.read_setup(catalog, catalog.current().id, UnixMillis(i64::MAX)).await?;
        setup.map(|setup| setup.config()).transpose()
    }
}

/// Whether the credentials of the archive, or those in the variables of the cloud, are meant for the server of a bucket.
fn is_on_server_of(archive: &BucketConfig, bucket: &BucketConfig) -> bool {
    let mut own = BucketConfig { endpoint: archive.endpoint.clone(), ..BucketConfig::new(bucket.url.clone()) };
    apply_variables(&mut own, |name| std::env::var(name).ok());
    own.endpoint.as_deref().map(normalize_endpoint) == bucket.endpoint.as_deref().map(normalize_endpoint)
}

/// The form in which the addresses of object stores are compared.
pub fn normalize_endpoint(endpoint: &str) -> String {
    endpoint.trim_end_matches('/').replace("://localhost:", "://127.0.0.1:")
}

/// Names the variables and titles of the secrets that a restore needs, and those that the agent needs after it.
fn refuse_missing(missing: Vec<(String, String)>, mut archived: Config) -> Error {
    let (variables, titles): (Vec<String>, Vec<String>) = missing.into_iter().unzip();
    let mut next = format!(
        "set {} in the environment. In a terminal and without --yes, this command asks for the secrets instead. If \
         the server is lost too, first start an empty one at the same address",
        variables.join(" and ")
    );

    // the agent gets these from the restore
    archived.archive = BucketConfig::default();
    archived.agent.drill_identity = None;
    archived.console.identity = None;
    if let Some(section) = &mut archived.milvus {
        section.bucket = BucketConfig::default();
        section.queue = None;
    }
    let mut further = list_secrets(&mut archived);
    further.retain(|slot| std::env::var_os(slot.variable()).is_none());
    if !further.is_empty() {
        let named: Vec<String> = further.iter().map(|slot| format!("{} ({})", slot.variable(), slot.title)).collect();
        next = format!("{next}. The agent will also need {}", named.join(", "));
    }
    Error::new(
        ErrorKind::Request,
        format!("the restore needs these secrets, which the archive does not store: {}", titles.join("; ")),
    )
    .advise(next)
}

/// Writes a configuration as the text of its file.
///
/// # Errors
/// It can't be expressed in YAML.
pub fn write_config(config: &Config) -> Result<String> {
    yaml_serde::to_string(config).map_err(|cause| Error::new(ErrorKind::Internal, cause.to_string()).caused_by(cause))
}

/// References to files and variables stay. Receivers of notices and commands are left out, since they can contain secrets.
pub fn without_secrets(mut config: Config) -> Config {
    let withhold = |secret: &mut Option<SecretSource>, variable: &str| {
        if let Some(SecretSource::Given(_)) = secret {
            *secret = Some(SecretSource::Env(variable.to_owned()));
        }
    };
    withhold(&mut config.source.password, ETCD_PASSWORD);
    withhold(&mut config.archive.access_key, "AWS_ACCESS_KEY_ID");
    withhold(&mut config.archive.secret_key, "AWS_SECRET_ACCESS_KEY");
    withhold(&mut config.archive.session_token, "AWS_SESSION_TOKEN");
    if let Some(section) = &mut config.milvus {
        withhold(&mut section.bucket.access_key, ACCESS_KEY);
        withhold(&mut section.bucket.secret_key, SECRET_KEY);
        withhold(&mut section.bucket.session_token, "EYRIE_MILVUS_SESSION_TOKEN");
        if let Some((secret @ SecretSource::Given(_), name)) = section.queue.as_mut().and_then(find_queue_secret) {
            *secret = SecretSource::Env(name.to_owned());
        }
    }

    config.agent.notify.retain(|target| target.webhook_from.is_some());
    config.agent.heartbeat = None;
    config.agent.drill_command = None;
    config
}

/// The secret of a queue's login, and the variable that stands for it.
pub fn find_queue_secret(queue: &mut QueueConfig) -> Option<(&mut SecretSource, &'static str)> {
    let name = match queue {
        QueueConfig::Kafka(_) => KAFKA_PASSWORD,
        QueueConfig::Pulsar(_) => PULSAR_TOKEN,
        QueueConfig::RocksMq { .. } | QueueConfig::Woodpecker | QueueConfig::LocalWoodpecker { .. } => return None,
    };
    Some((queue.secret_mut()?, name))
}

/// Replaces the files with secrets that this machine lacks by what a restore from only the archive uses. Returns the secrets
/// that are still missing.
pub fn replace_lost_secrets(config: &mut Config, key_file: Option<&Path>) -> Vec<SecretSource> {
    let replace = |secret: &mut Option<SecretSource>, by: Option<SecretSource>| {
        if by.is_some() && matches!(secret, Some(SecretSource::File(path)) if !path.exists()) {
            *secret = by;
        }
    };
    let variable = |name: &str| Some(SecretSource::Env(name.to_owned()));
    let key = || key_file.map(|path| SecretSource::File(path.to_owned()));
    let Config { archive, milvus, source, agent, console, .. } = config;
    replace(&mut archive.access_key, variable("AWS_ACCESS_KEY_ID"));
    replace(&mut archive.secret_key, variable("AWS_SECRET_ACCESS_KEY"));
    replace(&mut agent.drill_identity, key());
    replace(&mut console.identity, key());

    let mut all = vec![&archive.access_key, &archive.secret_key, &archive.session_token, &source.password];
    all.extend([&agent.drill_identity, &console.identity, &console.read_token, &console.admin_token]);
    let queue_secret;
    if let Some(section) = milvus {
        queue_secret = section.queue.as_mut().and_then(find_queue_secret).map(|(secret, name)| {
            if matches!(secret, SecretSource::File(path) if !path.exists()) {
                *secret = SecretSource::Env(name.to_owned());
            }
            secret.clone()
        });
        let bucket = &mut section.bucket;
        let is_beside_archive = bucket.endpoint == archive.endpoint && std::env::var_os(ACCESS_KEY).is_none();
        replace(
            &mut bucket.access_key,
            if is_beside_archive { archive.access_key.clone() } else { variable(ACCESS_KEY) },
        );
        replace(
            &mut bucket.secret_key,
            if is_beside_archive { archive.secret_key.clone() } else { variable(SECRET_KEY) },
        );
        all.extend([&bucket.access_key, &bucket.secret_key, &bucket.session_token, &section.password, &queue_secret]);
    }

    let is_missing = |secret: &&SecretSource| match secret {
        SecretSource::File(path) => !path.exists(),
        SecretSource::Env(name) => std::env::var_os(name).is_none(),
        SecretSource::Given(_) => false,
    };
    all.into_iter().flatten().filter(is_missing).cloned().collect()
}

#[cfg(test)]
mod tests {
    use eyrie_object_storage::bucket::Secret;

    use super::*;

    #[test]
    fn archived_settings_that_chose_a_format_are_read() {
        let text = "source: {endpoints: [a], user: root, password: !env P}\narchive: {url: 'memory:', region: '0012'}";
        let backup = text.replace("region", "format: 2, region");
        assert!(Config::parse(&backup).unwrap_err().to_string().contains("`format`"));
        assert_eq!(Setup { backup, ..Setup::default() }.config().unwrap(), Config::parse(text).unwrap());
    }

    #[test]
    fn what_milvus_does_about_logins_counts_more_than_its_files_and_in_doubt_it_asks() {
        let asks = |observed, setting, login: &str| {
            let backup = format!("source: {{endpoints: [a]}}\narchive: /a\nmilvus: {{bucket: /b, address: m{login}}}");
            let mut setup = Setup { backup, ..Setup::default() };
            setup.installation.asks_for_login = observed;
            setup.milvus.set(AUTHORIZATION, setting);
            setup.asks_for_login()
        };
        let login = ", user: root, password: !env P";
        assert!(asks(Some(true), "false", "") && asks(None, "false", login) && asks(None, "true", ""));
        assert!(!asks(Some(false), "false", login) && !asks(None, "false", ""));
    }

    #[test]
    fn no_secret_in_an_address_is_archived() {
        let config = Config::parse(
            "source: {endpoints: [a]}\n\
             milvus: {bucket: {url: 'az://b', endpoint: 'https://blob/?sv=1&sig=canary@canary'}}\n\
             archive: {url: 's3://a/b?token=canary', endpoint: 'https://key:can/ary?canary@minio:9000'}\n\
             agent: {notify: [{webhook-from: !file 'https://chat/canary'}]}",
        );
        let mut config = config.unwrap();
        config.source.endpoints = vec!["root:canary@etcd:2379".into()];

        let setup = Setup::read(&config).unwrap().unwrap();
        assert!(!setup.backup.contains("canary") && setup.backup.contains("https://minio:9000"), "{}", setup.backup);
        assert_eq!(setup.config().unwrap().source.endpoints, ["etcd:2379"]);
    }

    #[test]
    fn missing_secrets_are_asked_for_or_named_at_once() {
        let backup = "source: {endpoints: [a], user: root, password: !file /lost/etcd}\narchive: /archive\n\
                      milvus:\n  bucket: {url: 's3://b', endpoint: 'http://minio:9000'}\n  \
                      queue: {type: kafka, brokers: ['k:9092'], sasl: {username: u, password: !file /lost/kafka}}";
        let setup = Setup { backup: backup.to_owned(), ..Setup::default() };

        let given = Config { state: Some("/pins".into()), ..Config::default() };
        let refusal = setup.config_for_restore(&given, &|_| None).unwrap_err();
        for variable in [ACCESS_KEY, SECRET_KEY, KAFKA_PASSWORD, ETCD_PASSWORD] {
            assert!(refusal.next_step(eyrie_text::ArchiveFlags::NONE).contains(variable), "{refusal}");
        }
        let config = setup.config_for_restore(&given, &|_| Some(Secret::new("typed"))).unwrap();
        assert_eq!(config.state, given.state);
        assert_eq!(config.milvus.unwrap().bucket.secret_key, Some(SecretSource::Given(Secret::new("typed"))));
    }

    #[test]
    fn settings_without_an_installation_keep_their_hash_and_show_an_embedded_store() {
        let text =
            r#"{"milvus":{"values":{"etcd.data.dir":"/etcd","etcd.use.embed":"true"},"secrets":[]},"backup":""}"#;
        let setup: Setup = serde_json::from_str(text).unwrap();

        assert_eq!(setup.hash(), Sha256::of(text.as_bytes()));
        assert_eq!(setup.local_store(), Some(LocalStore { kind: StoreKind::Embedded, data_dir: "/etcd".into() }));
    }
}
