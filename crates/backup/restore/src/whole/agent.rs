//! The agent of a machine that has lost its own: the folder that `init --from` writes, from the archived configuration.

use std::fmt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use eyrie_archive::config::Config;
use eyrie_archive::secrets::{AskSecret, apply_variables, list_secrets, with_endpoint};
use eyrie_archive::setup::{Setup, without_secrets, write_config};
use eyrie_archive::{Error, ErrorKind, Result};
use eyrie_deployment::init::{AgentFiles, AgentFolder, Secrets};
use eyrie_milvus_queues::QueueConfig;
use eyrie_object_storage::bucket::{BucketConfig, SecretSource};

/// Asks a restore to install an agent.
#[derive(Debug, Clone)]
pub struct AgentRequest {
    /// The agent's configuration, with the values of its secrets.
    config: Config,
    /// `eyrie`.
    program: PathBuf,
    /// Whether the agent's archive has been a replica so far.
    promotes_replica: bool,
}

/// The files of that agent.
#[derive(Clone)]
pub(super) struct PlannedAgent {
    pub(super) folder: AgentFolder,
    /// The secrets and certificates that the user must still provide.
    pub(super) missing_files: Vec<PathBuf>,
    /// Whether anybody gets its alarms.
    pub(super) has_receivers: bool,
    /// Whether the agent's archive has been a replica so far.
    pub(super) promotes_replica: bool,
    files: AgentFiles,
    program: PathBuf,
}

impl AgentRequest {
    /// Completes the archived configuration with the credentials of `used`, which the recovery works with, and asks for the
    /// other secrets. A secret that stays missing is no error: the report names its file. `is_replica` says whether the
    /// archive of `used` is a replica.
    ///
    /// # Errors
    /// As [`Setup::config`].
    pub fn new(
        setup: &Setup,
        used: &Config,
        is_replica: bool,
        key_file: Option<&Path>,
        program: PathBuf,
        ask: AskSecret<'_>,
    ) -> Result<Self> {
        // The agent may run as root. Whoever can write to the archive must not choose its commands, or the files that it sends.
        let mut config = without_secrets(setup.config()?);
        for slot in list_secrets(&mut config) {
            *slot.source = SecretSource::Env(slot.variable());
        }

        let url = used.archive.url.absolute();
        config = config.continue_in(&with_endpoint(&used.archive), is_replica);
        if config.archive.url != url {
            config.archive = BucketConfig::new(url);
        }
        copy_access(&used.archive, &mut config.archive);
        if let (Some(section), Some(used)) = (&mut config.milvus, &used.milvus) {
            copy_access(&used.bucket, &mut section.bucket);
            section.bucket.url = used.bucket.url.absolute();
            section.root_path.clone_from(&used.root_path);
            section.queue = used.queue.clone().or(section.queue.take());
        }

        // a copy, so that the user can take the key's file off this machine
        let key = key_file.map(|path| SecretSource::File(path.to_owned()));
        let key = key.map(|file| file.resolve_keys().map_or(file, SecretSource::Given));
        for identity in config.agent.drill_identity.iter_mut().chain(&mut config.console.identity) {
            if let Some(key) = &key {
                identity.clone_from(key);
            }
        }

        for mut slot in list_secrets(&mut config).into_iter().filter(|slot| !slot.is_present()) {
            slot.fill(ask);
        }
        Ok(Self { config, program, promotes_replica: is_replica })
    }

    /// Chooses a folder in `parent` that has no other configuration or owner. `milvus_file` has Milvus's restored settings.
    pub(super) fn plan(&self, parent: &Path, milvus_file: &Path) -> Result<PlannedAgent> {
        self.plan_for_user(rustix::process::geteuid().as_raw(), parent, milvus_file)
    }

    fn plan_for_user(&self, user: u32, parent: &Path, milvus_file: &Path) -> Result<PlannedAgent> {
        let mut name = AgentFolder::NAME.to_owned();
        let mut number = 1;
        loop {
            let planned = self.plan_in(AgentFolder(parent.join(&name)), milvus_file)?;
            let file = planned.folder.config();
            let is_free =
                !file.exists() || std::fs::read_to_string(&file).is_ok_and(|text| text == planned.files.config);
            let is_foreign = planned.folder.0.symlink_metadata().is_ok_and(|entry| entry.uid() != user);
            if is_free && !is_foreign {
                return Ok(planned);
            }
            number += 1;
            name = format!("{}-{number}", AgentFolder::NAME);
        }
    }

    fn plan_in(&self, folder: AgentFolder, milvus_file: &Path) -> Result<PlannedAgent> {
        let mut config = self.config.clone();
        config.state = config.state.filter(|state| state.is_absolute() && state.is_dir()).or(Some(folder.state()));
        config.source.temp_dir.take_if(|dir| !dir.is_dir());
        config.agent.drill_scratch.take_if(|dir| !dir.is_dir());
        if let Some(section) = &mut config.milvus {
            section.settings = Some(milvus_file.to_owned());
        }

        let mut secrets = Secrets::new();
        let mut missing_files = list_other_files(&config);
        for slot in list_secrets(&mut config) {
            let file = folder.secrets().join(&slot.name);
            if let SecretSource::Given(secret) = &*slot.source {
                secrets.insert(slot.name.clone(), secret.reveal().to_owned());
            } else if slot.is_present() {
                continue;
            } else {
                missing_files.push(file.clone());
            }
            *slot.source = SecretSource::File(file);
        }
        missing_files.retain(|file| !file.exists());
        missing_files.sort();
        missing_files.dedup();

        Ok(PlannedAgent {
            folder,
            missing_files,
            has_receivers: !config.agent.notify.is_empty(),
            promotes_replica: self.promotes_replica,
            files: AgentFiles { config: write_config(&config)?, secrets },
            program: self.program.clone(),
        })
    }
}

impl PlannedAgent {
    pub(super) fn install(&self) -> Result<()> {
        self.folder.install(&self.program, &self.files).map_err(|error| Error::wrap(ErrorKind::Request, error))
    }
}

/// Leaves out the secrets.
impl fmt::Debug for PlannedAgent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PlannedAgent").field("folder", &self.folder).finish_non_exhaustive()
    }
}

/// Lets a process without variables reach a bucket as this process does.
fn copy_access(used: &BucketConfig, bucket: &mut BucketConfig) {
    let mut used = used.clone();
    apply_variables(&mut used, |name| std::env::var(name).ok());

    bucket.endpoint = used.endpoint;
    bucket.region = used.region.or(bucket.region.take());
    bucket.access_key = used.access_key;
    bucket.secret_key = used.secret_key;
    bucket.session_token = used.session_token;
}

/// The certificates, their keys and the further configuration that the agent reads.
fn list_other_files(config: &Config) -> Vec<PathBuf> {
    let Config { source, console, .. } = config;
    let mut files = vec![&source.ca_file, &source.cert_file, &source.key_file, &console.cert_file, &console.key_file];
    files.push(&config.archive.ca_file);
    files.extend(config.replicas.iter().map(|replica| &replica.archive.ca_file));
    if let Some(section) = &config.milvus {
        files.extend([&section.bucket.ca_file, &section.ca_file, &section.cert_file, &section.key_file]);
        let tls = section.queue.as_ref().and_then(|queue| match queue {
            QueueConfig::Kafka(kafka) => kafka.tls.as_ref(),
            QueueConfig::Pulsar(pulsar) => pulsar.tls.as_ref(),
            QueueConfig::RocksMq { .. } | QueueConfig::Woodpecker | QueueConfig::LocalWoodpecker { .. } => None,
        });
        files.extend(tls.into_iter().flat_map(|tls| [&tls.ca_file, &tls.cert_file, &tls.key_file]));
    }

    let logical = config.logical.iter().map(|logical| &logical.config);
    let recipients = config.recipients.iter().filter_map(|text| text.strip_prefix("file:")).map(PathBuf::from);
    files.into_iter().flatten().chain(logical).cloned().chain(recipients).collect()
}

#[cfg(test)]
mod tests {
    use eyrie_object_storage::bucket::{BucketUrl, Secret};
    use eyrie_test_support::phrase;

    use super::*;

    const ARCHIVED: &str = "\
source: {endpoints: [a], user: root, password: !env PATH}
milvus: {bucket: /lost/data, address: milvus, user: root, password: !file /lost/password, ca-file: /lost/ca}
archive: /lost/archive
agent: {drill-command: canary, notify: [{command: [canary]}, {webhook-from: !file /dev/null}]}
";

    fn plan(parent: &Path) -> PlannedAgent {
        request().plan(parent, Path::new("/user.yaml")).unwrap()
    }

    fn request() -> AgentRequest {
        let setup = Setup { backup: ARCHIVED.to_owned(), ..Setup::default() };
        let ask = |title: &str| title.ends_with(&phrase!("milvus_password_is_asked_for")).then(|| Secret::new("typed"));
        AgentRequest::new(&setup, &setup.config().unwrap(), false, None, "/bin/eyrie".into(), &ask).unwrap()
    }

    #[test]
    fn the_agent_needs_no_variable_and_gets_none_that_the_archive_names() {
        let dir = tempfile::tempdir().unwrap();
        let agent = plan(dir.path());

        assert!(!agent.files.config.contains("!env"), "{}", agent.files.config);
        assert_eq!(agent.files.secrets, Secrets::from([("milvus-password".to_owned(), "typed".to_owned())]));
        assert!(agent.missing_files.contains(&agent.folder.secrets().join("etcd-password")));
        assert!(agent.missing_files.contains(&PathBuf::from("/lost/ca")));
    }

    #[test]
    fn the_agent_gets_no_command_and_no_file_with_a_secret_that_the_archive_names() {
        let dir = tempfile::tempdir().unwrap();
        let config = plan(dir.path()).files.config;
        assert!(!config.contains("canary") && !config.contains("/dev/null"), "{config}");
    }

    #[test]
    fn a_replica_keeps_its_own_policy_and_an_archive_of_the_same_name_keeps_its_replicas() {
        let backup = "source: {endpoints: [a]}\narchive: {url: 's3://backups', endpoint: 'http://near'}\n\
                      retention: {tail: 1d}\nreplicas: [{name: far, archive: {url: 's3://backups', endpoint: 'http://far'}, \
                      retention: {tail: 30d}, append-only: true}]";
        let setup = Setup { backup: backup.to_owned(), ..Setup::default() };
        let archived = setup.config().unwrap();
        let recover_from = |url: &str, is_replica| {
            let used = Config { archive: BucketConfig::new(BucketUrl::parse(url).unwrap()), ..Config::default() };
            let config = AgentRequest::new(&setup, &used, is_replica, None, PathBuf::new(), &|_| None).unwrap().config;
            (config.retention, config.append_only, config.replicas.len())
        };

        assert_eq!(recover_from("s3://backups", false), (archived.retention.clone(), false, 1));
        assert_eq!(recover_from("s3://backups", true), (archived.replicas[0].retention.clone(), true, 0));
        assert_eq!(recover_from("/mounted/elsewhere", true), (None, true, 0));
        assert_eq!(recover_from("/mounted/elsewhere", false), (None, false, 1));

        // it has become the archive since
        let far = archived.clone().continue_in(&archived.replicas[0].archive, false);
        assert_eq!((&far.archive, far.append_only), (&archived.replicas[0].archive, true));
    }

    #[test]
    fn the_folder_of_another_user_gets_no_secrets() {
        let dir = tempfile::tempdir().unwrap();
        let foreign = dir.path().join(AgentFolder::NAME);
        std::fs::create_dir(&foreign).unwrap();
        assert_eq!(plan(dir.path()).folder.0, foreign);

        let stranger = foreign.metadata().unwrap().uid() + 1;
        assert_ne!(request().plan_for_user(stranger, dir.path(), Path::new("/user.yaml")).unwrap().folder.0, foreign);
    }

    #[test]
    fn a_second_run_uses_the_same_folder_but_replaces_no_other_configuration() {
        let dir = tempfile::tempdir().unwrap();
        let first = plan(dir.path());
        first.install().unwrap();
        assert_eq!(plan(dir.path()).folder, first.folder);

        std::fs::write(first.folder.config(), "another").unwrap();
        assert_eq!(plan(dir.path()).folder.0, dir.path().join("eyrie-backup-2"));
    }
}
