//! What an archive says about its Milvus and its backup, so that a restore needs no setting from memory.

use std::path::Path;

use bytes::Bytes;
use eyrie_archive::names::Encoding;
use eyrie_archive::record::{Inline, StoredSetup};
use eyrie_archive::{Catalog, Sha256, TimelineId, UnixMillis};
use eyrie_message_queue::QueueConfig;
use eyrie_object_storage::bucket::{BucketConfig, SecretSource};
use eyrie_object_storage::crypto::{Compress, Recipients, open, seal};
use eyrie_platform::settings::{EffectiveSettings, read_settings};
use serde::{Deserialize, Serialize};

use super::{Archive, download};
use crate::config::{Config, SourceSection};
use crate::limits::{SETUP_LEN_MAX, SETUP_STORED_LEN_MAX};
use crate::{Error, ErrorKind, Result};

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
}

impl Setup {
    /// Reads the present settings. `None` without a Milvus.
    ///
    /// # Errors
    /// Milvus's settings cannot be read.
    pub(crate) fn read(config: &Config) -> Result<Option<Self>> {
        let Some(section) = &config.milvus else { return Ok(None) };
        let milvus = section.settings.as_deref().map(read_settings).transpose();
        let milvus =
            milvus.map_err(|error| Error::new(ErrorKind::Config, error.cause()).context("`milvus.settings`"))?;
        let backup = write_config(&without_secrets(config.clone()))?;
        Ok(Some(Self { milvus: milvus.map(|settings| settings.effective).unwrap_or_default(), backup }))
    }

    pub(crate) fn hash(&self) -> Sha256 {
        Sha256::of(&self.to_json())
    }

    /// Compresses and encrypts it for a record.
    pub(crate) async fn seal(&self, to: &Recipients) -> Result<StoredSetup> {
        let sealed = seal(futures::stream::iter([Ok::<_, Error>(self.to_json())]), to, Compress::IfItPays).await?;
        let (Encoding { zstd, age }, stored) = (sealed.encoding, download::joined(sealed.bytes).await?);
        if stored.len() > SETUP_STORED_LEN_MAX {
            return Err(Error::new(ErrorKind::Config, "Milvus's settings are too large for the archive"));
        }
        Ok(StoredSetup { sha256: self.hash(), zstd, age, content: Inline::new(&stored) })
    }

    /// The configuration of the backup, as it was.
    ///
    /// # Errors
    /// A newer version has written it.
    pub fn config(&self) -> Result<Config> {
        Config::parse(&self.backup).map_err(|error| error.context("the configuration in the archive"))
    }

    /// A configuration for a restore from `archive` to where Milvus was. Whoever can write to an archive could name any file
    /// or variable in it, so its secrets are only taken from fixed variables, or from the archive's own login.
    ///
    /// # Errors
    /// As [`Setup::config`], or these variables are needed and not set.
    pub fn config_for_restore(&self, archive: &BucketConfig) -> Result<Config> {
        let stored = self.config()?;
        let source = SourceSection { endpoints: stored.source.endpoints, ..SourceSection::default() };
        let mut config = Config { source, milvus: stored.milvus, ..Config::of_archive(archive.clone()) };
        let Some(section) = &mut config.milvus else { return Ok(config) };
        (section.user, section.password, section.cert_file, section.key_file) = (None, None, None, None);

        let mut needed = Vec::new();
        let mut variable = |name: &'static str| {
            needed.push(name);
            SecretSource::Env(name.to_owned())
        };
        let bucket = &mut section.bucket;
        let own_endpoint = archive.endpoint.clone().or_else(|| std::env::var("AWS_ENDPOINT_URL").ok());
        let is_beside_archive = bucket.endpoint == own_endpoint && std::env::var_os(ACCESS_KEY).is_none();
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

        needed.retain(|name| std::env::var_os(name).is_none());
        if needed.is_empty() {
            return Ok(config);
        }
        let server = section.bucket.endpoint.as_ref().map(|server| format!(" on {server}")).unwrap_or_default();
        let bucket = format!("Milvus's bucket {}{server}", section.bucket.url);
        let next =
            format!("set the variables {}; if that server is lost too, first start an empty one", needed.join(" and "));
        Err(Error::new(ErrorKind::Request, format!("the archive does not have the login of {bucket} or of its queue"))
            .advise(next))
    }

    fn to_json(&self) -> Bytes {
        serde_json::to_vec(self).expect("texts can be written").into()
    }
}

impl Archive {
    /// The settings that were in force in a timeline at a time; `None` if the archive has none.
    ///
    /// # Errors
    /// They cannot be decrypted, or are damaged.
    pub async fn read_setup(
        &self,
        catalog: &Catalog,
        timeline: TimelineId,
        at_ms: UnixMillis,
    ) -> Result<Option<Setup>> {
        let fulls = catalog.required_timeline(timeline)?.fulls.values();
        let mut described = fulls.filter_map(|full| Some((full.taken.taken_at_ms, full.taken.setup.as_ref()?)));
        let first = described.next();
        let Some((_, stored)) = described.rfind(|(taken_ms, _)| *taken_ms <= at_ms).or(first) else { return Ok(None) };

        let content = futures::stream::iter([Ok::<_, Error>(Bytes::copy_from_slice(stored.content.bytes()))]);
        let encoding = Encoding { zstd: stored.zstd, age: stored.age };
        let text = download::joined(open(content, encoding, &self.identities, SETUP_LEN_MAX).await?).await?;
        let setup = serde_json::from_slice(&text).ok().filter(|_| Sha256::of(&text) == stored.sha256);
        setup.map(Some).ok_or_else(|| Error::new(ErrorKind::Damaged, "the settings in the archive are damaged"))
    }
}

/// Writes a configuration as the text of its file.
pub(crate) fn write_config(config: &Config) -> Result<String> {
    yaml_serde::to_string(config).map_err(|cause| Error::new(ErrorKind::Internal, cause.to_string()))
}

/// References to files and variables stay. Receivers of notices and commands are left out, since they can contain secrets.
pub(crate) fn without_secrets(mut config: Config) -> Config {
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
    config.agent.drill_command = None;
    config
}

/// The secret of a queue's login, and the variable that stands for it.
pub(crate) fn find_queue_secret(queue: &mut QueueConfig) -> Option<(&mut SecretSource, &'static str)> {
    let name = match queue {
        QueueConfig::Kafka(_) => KAFKA_PASSWORD,
        QueueConfig::Pulsar(_) => PULSAR_TOKEN,
        QueueConfig::RocksMq { .. } | QueueConfig::Woodpecker | QueueConfig::LocalWoodpecker { .. } => return None,
    };
    Some((queue.secret_mut()?, name))
}

/// Replaces the files with secrets that this machine lacks by what a restore from only the archive uses. Returns the secrets
/// that are still missing.
pub(crate) fn replace_lost_secrets(config: &mut Config, key_file: Option<&Path>) -> Vec<SecretSource> {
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
