//! Reads `eyrie.yaml`, which may refer to Milvus's own configuration with `milvus.config`.

use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use eyrie_archive::config::{Config, QueueConfig};
use eyrie_archive::{Error, ErrorKind, Result};
use eyrie_deployment::init::Secrets;
use eyrie_deployment::init::config::fill_in;
use eyrie_milvus_settings::read_settings;
use eyrie_object_storage::bucket::{Secret, SecretSource};
use yaml_serde::Value;

/// The variable that names the configuration.
const VARIABLE: &str = "EYRIE_CONFIG";
/// The variable that lets a new archive be unencrypted.
const ALLOW_UNENCRYPTED: &str = "EYRIE_ALLOW_UNENCRYPTED";
/// Where `backup init --from` writes it, in its working directory.
pub(crate) const HOST_CONFIG: &str = "eyrie-backup/eyrie.yaml";
/// Marks the secrets of Milvus's configuration while the text is parsed. No such folder is read.
const MILVUS_SECRETS: &str = "/milvus.config";

/// The configuration of a command that names none: that of `EYRIE_CONFIG`, or the one that `backup init` has written
/// here or for a container. Says once which it is.
pub(crate) fn find() -> Option<&'static PathBuf> {
    static FOUND: OnceLock<Option<PathBuf>> = OnceLock::new();
    FOUND.get_or_init(|| locate().inspect(|path| eprintln!("Using the configuration {}", path.display()))).as_ref()
}

/// Like `find`, but without a message.
pub(crate) fn locate() -> Option<PathBuf> {
    let of_init =
        || [HOST_CONFIG, eyrie_deployment::AGENT_CONFIG].map(PathBuf::from).into_iter().find(|path| path.exists());
    read_variable().or_else(of_init)
}

/// The configuration that `EYRIE_CONFIG` names.
pub(crate) fn read_variable() -> Option<PathBuf> {
    std::env::var_os(VARIABLE).filter(|path| !path.is_empty()).map(PathBuf::from)
}

/// Makes a backup refuse to create an archive without encryption, unless the user has chosen that. The variable never
/// ends the encryption of an archive.
pub(crate) fn for_writer(config: Config) -> Config {
    let is_chosen = std::env::var_os(ALLOW_UNENCRYPTED).is_some_and(|value| value == "true");
    Config { requires_choice_of_encryption: !is_chosen, ..config }
}

/// The file of `--config`, or else the one that [`find`] finds.
pub(crate) fn named_or_found(named: Option<&PathBuf>) -> Result<PathBuf> {
    named.cloned().or_else(|| find().cloned()).ok_or_else(|| {
        Error::new(ErrorKind::Request, "no configuration was given or found")
            .advise(format!("add --config FILE, or set {VARIABLE}"))
    })
}

/// Reads a file.
pub(crate) fn read(path: &Path) -> Result<Config> {
    let text = eyrie_text::read(path).map_err(|error| invalid(error.to_string()).caused_by(error));
    let config = text.and_then(|text| parse(&text)).map_err(|error| error.context(path.display()))?;
    config.apply_temp_dir();
    Ok(config)
}

/// Parses the text of a file.
pub(crate) fn parse(text: &str) -> Result<Config> {
    // the strict parser words all errors, and limits the cost of the next one
    let value = eyrie_text::yaml::node(text).ok().and_then(|_| yaml_serde::from_str::<Value>(text).ok());
    let Some(mut value) = value else { return Config::parse(text) };
    let section = value.get_mut("milvus").and_then(Value::as_mapping_mut);
    let Some(reference) = section.and_then(|section| section.remove("config")) else { return Config::parse(text) };

    let Some(path) = reference.as_str().map(Path::new).filter(|path| path.is_absolute()) else {
        return Err(invalid("`milvus.config` must be the absolute path of Milvus's milvus.yaml"));
    };
    let settings = read_settings(path).map_err(|error| {
        invalid(error.what()).context("`milvus.config`").advise(
            "correct that file or its path. To read the archive without that file, pass --archive ADDRESS instead of \
             --config",
        )
    })?;
    let secrets = fill_in(&mut value, &settings, Path::new(MILVUS_SECRETS));

    let text = yaml_serde::to_string(&value).map_err(|error| invalid(error.to_string()).caused_by(error))?;
    let mut config = Config::parse_generated(&text)?;
    give_secrets(&mut config, Path::new(MILVUS_SECRETS), &secrets);
    if let Some(section) = &mut config.milvus {
        section.settings.get_or_insert_with(|| path.to_owned());
    }
    Ok(config)
}

/// Replaces the references to files in `folder` by their content, for all connections.
pub(crate) fn give_secrets(config: &mut Config, folder: &Path, secrets: &Secrets) {
    let mut buckets = vec![&mut config.archive];
    let mut all: Vec<&mut SecretSource> = config.source.password.iter_mut().collect();
    if let Some(milvus) = &mut config.milvus {
        buckets.push(&mut milvus.bucket);
        all.extend(milvus.password.iter_mut().chain(milvus.queue.as_mut().and_then(QueueConfig::secret_mut)));
    }
    let keys = buckets.into_iter().flat_map(|one| [&mut one.access_key, &mut one.secret_key, &mut one.session_token]);
    all.extend(keys.flatten().chain(config.agent.notify.iter_mut().filter_map(|target| target.webhook_from.as_mut())));
    all.extend(config.agent.heartbeat_from.as_mut());

    for source in all {
        let is_meant = |name: &str| *source == SecretSource::File(folder.join(name));
        if let Some((_, secret)) = secrets.iter().find(|(name, _)| is_meant(name)) {
            *source = SecretSource::Given(Secret::new(secret.as_str()));
        }
    }
}

fn invalid(cause: impl Into<String>) -> Error {
    Error::new(ErrorKind::Config, cause)
}

#[cfg(test)]
mod tests {
    use eyrie_test_support::assert_says;

    use super::*;

    const MILVUS: &str =
        "etcd: {endpoints: [a:2379], rootPath: birds}\nminio: {address: minio, secretAccessKey: hunter2}";

    fn parse_beside_milvus(further: &str) -> Result<Config> {
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("milvus.yaml"), MILVUS).unwrap();
        std::fs::write(folder.path().join("user.yaml"), "minio: {bucketName: nest}").unwrap();
        parse(&format!("archive: 'memory:'\nmilvus:\n  config: {}/milvus.yaml\n{further}", folder.path().display()))
    }

    #[test]
    fn milvus_configuration_fills_in_source_bucket_and_queue() {
        let config = parse_beside_milvus("").unwrap();
        let milvus = config.milvus.unwrap();

        assert_eq!(config.source.endpoints, ["http://a:2379"]);
        assert_eq!((milvus.root.as_deref(), milvus.bucket.url.to_string().as_str()), (Some("birds"), "s3://nest"));
        assert_eq!(milvus.bucket.secret_key.unwrap().resolve().unwrap().reveal(), "hunter2");
        assert_eq!(milvus.queue, Some(QueueConfig::RocksMq { path: "/var/lib/milvus/rdb_data".into() }));
    }

    #[test]
    fn own_settings_take_precedence() {
        let own =
            "  queue: null\n  bucket: {endpoint: 'http://other:1', secret-key: !env KEY}\nsource: {endpoints: [b]}";
        let config = parse_beside_milvus(own).unwrap();
        let milvus = config.milvus.unwrap();

        assert_eq!((config.source.endpoints, milvus.queue), (vec!["b".to_owned()], None));
        assert_eq!(milvus.bucket.endpoint.as_deref(), Some("http://other:1"));
        assert_eq!(milvus.bucket.secret_key, Some(SecretSource::Env("KEY".into())));
        assert_eq!(milvus.bucket.url.to_string(), "s3://nest");
    }

    #[test]
    fn wrong_references_and_keys_are_named() {
        let why = |text: &str| parse(text).unwrap_err().to_string();
        assert_says!(why("archive: 'memory:'\nmilvus: {config: milvus.yaml}"), "path_must_be_absolute");
        assert!(why("archive: 'memory:'\nmilvus: {config: /nowhere/milvus.yaml}").contains("--archive"));
        assert!(parse_beside_milvus("  rot: x").unwrap_err().to_string().contains("`root`"));
    }
}
