//! The settings with which the restored Milvus and its backup start: those in the archive, adapted to the targets.

use std::path::{Path, PathBuf};

use eyrie_archive::config::Config;
use eyrie_archive::secrets::with_endpoint;
use eyrie_archive::setup::{AUTHORIZATION, Setup, replace_lost_secrets, without_secrets, write_config};
use eyrie_archive::{Error, Result};
use eyrie_catalog::Sha256;
use eyrie_disk::atomic;
use eyrie_disk::datadir::DataDirFormat;
use eyrie_milvus_formats::{Description, Release, ReleaseFault};
use eyrie_milvus_queues::QueueConfig;
use eyrie_milvus_settings::EffectiveSettings;
use eyrie_object_storage::bucket::{BucketConfig, BucketUrl, SecretSource};
use eyrie_object_storage::owner::Owner;
use serde::Serialize;

use super::agent::PlannedAgent;
use super::copy_settings::{self, ENDPOINTS};
use super::owners::Owners;
use super::plan::RestorePlan;
use super::request::Request;
use super::targets::MetadataTarget;

/// The file that overrides Milvus's own `milvus.yaml`, in the same folder.
const MILVUS_FILE: &str = "user.yaml";
const BACKUP_FILE: &str = "eyrie.yaml";
/// The settings that decide whether Milvus finds its data, and who may read it.
const ESSENTIAL: [&str; 21] = [
    "etcd.rootPath",
    "etcd.data.dir",
    "msgChannel.chanNamePrefix.cluster",
    "common.storageType",
    "minio.address",
    "minio.port",
    "minio.bucketName",
    "minio.rootPath",
    "localStorage.path",
    "mq.type",
    PURSUIT_MODE,
    "rocksmq.path",
    "kafka.brokerList",
    "pulsar.address",
    "pulsar.tenant",
    "pulsar.namespace",
    WOODPECKER_PREFIX,
    WOODPECKER_STORAGE,
    "woodpecker.client.quorum.quorumBufferPools",
    "woodpecker.storage.rootPath",
    AUTHORIZATION,
];

/// The values of `mq.type` that are also the beginning of a queue's own settings.
const QUEUES: [&str; 4] = ["rocksmq", "kafka", "pulsar", "woodpecker"];
/// While a reader of the queue is in this mode, it passes on nothing until it has caught up. Without the mode, by
/// Milvus's source, two new readers can be merged wrongly only until one of them has its first time tick.
const PURSUIT_MODE: &str = "mq.enablePursuitMode";
const WOODPECKER_PREFIX: &str = "woodpecker.meta.prefix";
const WOODPECKER_STORAGE: &str = "woodpecker.storage.type";
/// Whether Milvus runs an etcd inside itself.
const EMBED: &str = "etcd.use.embed";
/// Milvus's default `minio.rootPath`.
const OBJECTS_ROOT: &str = "files";

/// The settings of a restored Milvus.
#[derive(Debug, Clone, Serialize)]
pub struct RestoredSettings {
    /// The release that wrote the data.
    pub version: String,
    /// Milvus's essential settings, by their names.
    pub essential: Vec<(String, String)>,
    /// The names of the essential settings that the archived Milvus did not have with this value.
    #[serde(skip)]
    pub(super) changed: Vec<String>,
    /// The settings whose secret values must be filled in.
    pub secrets: Vec<String>,
    /// Whether the archive has Milvus's own settings. Otherwise these are only what the keys show.
    pub is_complete: bool,
    /// The file with all of Milvus's settings.
    pub milvus_file: Option<PathBuf>,
    /// The configuration of the backup, if the archive has it.
    pub backup_file: Option<PathBuf>,
    /// The secrets that the backup's configuration names, and that this machine lacks.
    #[serde(skip)]
    pub(super) missing_secrets: Vec<SecretSource>,
    /// What is wrong with the place of the rebuilt queue, if Milvus cannot be set to it.
    #[serde(skip)]
    pub(super) misplaced_queue: Option<String>,
    /// Where the store of a copy must listen.
    #[serde(skip)]
    pub(super) address_of_copy: Option<String>,
    #[serde(skip)]
    pub(super) store: RestoredStore,
    #[serde(skip)]
    pub(super) owners: Owners,
    /// The agent whose configuration `backup_file` is, if the restore installs one.
    #[serde(skip)]
    pub(super) agent: Option<PlannedAgent>,
    #[serde(skip)]
    files: Vec<(PathBuf, String)>,
}

/// What serves the restored metadata.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RestoredStore {
    /// A process of its own.
    Separate,
    /// The etcd inside Milvus, on its former directory.
    Embedded,
    /// Like `Embedded`, but on another directory.
    EmbeddedElsewhere,
}

/// Where the restore puts Milvus's data.
pub(super) struct Places<'a> {
    pub(super) request: &'a Request,
    /// Whether the restore reads a replica.
    pub(super) is_replica: bool,
    /// Whether the original still runs.
    pub(super) is_copy: bool,
    pub(super) plan: &'a RestorePlan,
    pub(super) queue: Option<&'a QueueConfig>,
}

impl RestoredSettings {
    /// `None` unless one Milvus gets its metadata.
    pub(super) fn plan(setup: Option<Setup>, places: &Places<'_>) -> Option<Self> {
        let ([milvus], Some(target)) = (&places.plan.milvus[..], &places.request.metadata) else { return None };
        let config = setup.as_ref().and_then(|setup| setup.config().ok());
        let setup = setup.unwrap_or_default();
        let mut settings = setup.milvus.clone();
        let is_complete = !settings.values.is_empty();
        if setup.asks_for_login() {
            settings.set(AUTHORIZATION, "true");
        }
        places.adapt_milvus(&mut settings, milvus);
        let archived_server = config.as_ref().and_then(|config| config.milvus.as_ref()?.bucket.endpoint.clone());
        places.adapt_server(&mut settings, archived_server.as_deref());
        let last_data_dir = places.request.invocation.last_data_dir.as_deref();
        let store = adapt_embedded_store(&mut settings, &setup, target, last_data_dir);
        if places.is_copy {
            let home = beside_metadata(target, "milvus");
            copy_settings::separate(&mut settings, &setup.milvus, (target, &home), places.queue.is_some());
        }

        let version = adapt_to_release(&mut settings, milvus, config.as_ref());
        let secrets: Vec<String> = settings.secrets.iter().cloned().collect();
        let text = write_milvus(&settings, &version);
        let mut config = config.filter(|_| !places.is_copy).map(|config| places.adapt_backup(config));
        let key_file = places.request.invocation.key_file.as_deref();
        let missing_secrets = config.as_mut().map(|config| replace_lost_secrets(config, key_file)).unwrap_or_default();

        let folder = settings_folder(target, &format!("{text}{config:?}"));
        let milvus_file = folder.join(MILVUS_FILE);
        let backup_file = folder.join(BACKUP_FILE);
        if let Some(section) = config.as_mut().and_then(|config| config.milvus.as_mut()) {
            section.settings = Some(milvus_file.clone());
        }
        let mut files = vec![(milvus_file.clone(), text)];
        let agent = places.plan_agent(&folder, &milvus_file);
        if agent.is_none() {
            files.extend(config.and_then(|config| write_config(&config).ok()).map(|text| (backup_file.clone(), text)));
        }

        let mut essential = list_essential(&settings);
        if setup.is_embedded() {
            essential.insert(0, (EMBED.to_owned(), (store != RestoredStore::Separate).to_string()));
        }

        essential.extend(settings.get(ENDPOINTS).filter(|_| places.is_copy).map(|at| (ENDPOINTS.into(), at.into())));
        let changed = essential.iter().filter(|(name, value)| setup.milvus.get(name) != Some(value));

        Some(Self {
            version,
            changed: changed.map(|(name, _)| name.clone()).collect(),
            essential,
            misplaced_queue: places.queue.and_then(|queue| describe_misplaced(queue, &settings)),
            secrets,
            is_complete,
            missing_secrets,
            backup_file: agent.as_ref().map(|agent| agent.folder.config()).or((files.len() > 1).then_some(backup_file)),
            milvus_file: Some(milvus_file),
            address_of_copy: copy_settings::find_store_address(&settings),
            store,
            owners: Owners::choose(places.request, places.plan, places.queue, &setup.installation),
            agent,
            files,
        })
    }

    /// Files that exist stay: the user may have filled in their secrets.
    pub(super) fn write(&self) -> Result<()> {
        for (path, text) in self.files.iter().filter(|(path, _)| !path.exists()) {
            let written =
                atomic::create_dir(atomic::parent_of(path)).and_then(|()| atomic::write(path, text.as_bytes()));
            written.map_err(|cause| Error::local("write", path, cause))?;
        }

        if let (Some(owner), Some(file)) = (self.milvus_owner(), &self.milvus_file) {
            // The folder stays root's, since root may run the backup's configuration in it. On a volume without owners,
            // the data causes a warning.
            let _ = owner.give_file_in(atomic::parent_of(file), MILVUS_FILE);
        }
        self.agent.iter().try_for_each(PlannedAgent::install)
    }

    /// The essential settings that this Milvus reads.
    pub(super) fn list_used(&self) -> impl Iterator<Item = &(String, String)> {
        self.essential.iter().filter(|(name, _)| is_used(name, &self.essential))
    }

    /// The names of the secrets that this Milvus reads.
    pub(super) fn list_used_secrets(&self) -> Vec<&str> {
        self.secrets.iter().map(String::as_str).filter(|name| is_used(name, &self.essential)).collect()
    }

    /// The user that gets Milvus's files from root.
    pub(super) fn milvus_owner(&self) -> Option<Owner> {
        match self.store {
            RestoredStore::Separate => self.owners.milvus(),
            RestoredStore::Embedded | RestoredStore::EmbeddedElsewhere => self.owners.milvus().or(self.owners.store()),
        }
    }
}

/// Whether this process may create entries in a folder, or create the folder.
pub fn can_create_in(folder: &Path) -> bool {
    let nearest = folder.ancestors().find(|above| above.exists());
    nearest.is_some_and(|nearest| rustix::fs::access(nearest, rustix::fs::Access::WRITE_OK).is_ok())
}

impl Places<'_> {
    /// As with `init`, the agent's folder is in the working directory, where other commands find it.
    fn plan_agent(&self, settings_folder: &Path, milvus_file: &Path) -> Option<PlannedAgent> {
        let request = self.request.invocation.agent.as_ref().filter(|_| !self.is_copy)?;
        let working_dir = std::env::current_dir().ok().filter(|dir| can_create_in(dir));
        request.plan(working_dir.as_deref().unwrap_or(settings_folder), milvus_file).ok()
    }

    fn adapt_milvus(&self, settings: &mut EffectiveSettings, milvus: &Description) {
        settings.set("etcd.rootPath", self.root().unwrap_or(&milvus.root));
        if let Some(prefix) = milvus.channel_prefix() {
            settings.set("msgChannel.chanNamePrefix.cluster", prefix);
        }

        match self.bucket() {
            Some((BucketUrl::File(path), _)) => {
                settings.set("common.storageType", "local");
                let other = self.plan.objects.as_ref().and_then(|objects| objects.local_path.clone());
                settings.set("localStorage.path", &other.unwrap_or_else(|| path.display().to_string()));
            }
            Some((url, prefix)) => {
                if settings.get("common.storageType") == Some("local") {
                    settings.set("common.storageType", "remote");
                }
                let address = url.to_string();
                let below_scheme = address.split_once("://").map_or("", |(_, rest)| rest);
                let (name, folder) = below_scheme.split_once('/').unwrap_or((below_scheme, ""));
                settings.set("minio.bucketName", name);
                settings.set("minio.rootPath", format!("{}/{prefix}", folder.trim_matches('/')).trim_matches('/'));
            }
            None => {}
        }

        if let Some(kind) = self.queue.map(QueueConfig::kind).or(milvus.queue) {
            settings.set("mq.type", kind.setting());
        }
        let is_service = settings.get(WOODPECKER_STORAGE) == Some("service")
            || self.plan.rows.as_ref().is_some_and(|rows| rows.is_service);
        let objects_root = settings.get("minio.rootPath").unwrap_or(OBJECTS_ROOT).to_owned();
        for (name, value) in self.queue.into_iter().flat_map(|queue| queue.list_milvus_settings(&objects_root)) {
            settings.set(name, &value);
        }

        // a log that is rebuilt in the bucket also serves a Woodpecker service
        if is_service && self.queue == Some(&QueueConfig::Woodpecker) {
            settings.set(WOODPECKER_STORAGE, "service");
        }
        if let Some(prefix) = &milvus.woodpecker_prefix {
            settings.set(WOODPECKER_PREFIX, prefix);
        }
    }

    /// Milvus may know the server by another name than the backup did, so that name stays unless the server is another.
    fn adapt_server(&self, settings: &mut EffectiveSettings, archived: Option<&str>) {
        let Some((scheme, rest)) = self.other_server(archived).and_then(|server| server.split_once("://")) else {
            return;
        };
        let is_secure = scheme == "https";
        let authority = rest.split('/').next().unwrap_or(rest);
        let with_port = authority.rsplit_once(':').filter(|(_, port)| port.parse::<u16>().is_ok());
        let (host, port) = with_port.unwrap_or((authority, if is_secure { "443" } else { "80" }));

        settings.set("minio.address", host);
        settings.set("minio.port", port);
        settings.set("minio.useSSL", &is_secure.to_string());
    }

    /// The S3 server of the restored objects, unless it is the one that the backup has read.
    fn other_server(&self, archived: Option<&str>) -> Option<&str> {
        let objects = self.plan.objects.as_ref().filter(|objects| objects.to.starts_with("s3://"))?;
        let server = objects.server.trim_end_matches('/');
        let is_same = archived.is_some_and(|archived| archived.trim_end_matches('/') == server);
        (!server.is_empty() && !is_same).then_some(server)
    }

    fn adapt_backup(&self, mut config: Config) -> Config {
        if let Some(archive) = &self.request.invocation.archive {
            config = config.continue_in(&with_endpoint(archive), self.is_replica);
            if archive.url != config.archive.url {
                config.archive = archive.clone();
            }
        }
        if let Some(section) = &mut config.milvus {
            section.root = self.root().map(str::to_owned).or(section.root.take());
            section.queue = self.queue.cloned().or(section.queue.take());
            if let Some((url, prefix)) = self.bucket() {
                let is_same_type = std::mem::discriminant(&url) == std::mem::discriminant(&section.bucket.url);
                section.bucket =
                    if is_same_type { BucketConfig { url, ..section.bucket.clone() } } else { BucketConfig::new(url) };
                if let Some(server) = self.other_server(section.bucket.endpoint.as_deref()) {
                    section.bucket.endpoint = Some(server.to_owned());
                }
                prefix.trim_end_matches('/').clone_into(&mut section.root_path);
            }
        }
        without_secrets(config)
    }

    fn root(&self) -> Option<&str> {
        self.plan.changes.first()?.to_root.as_deref()
    }

    /// The bucket with the prefix of the objects.
    fn bucket(&self) -> Option<(BucketUrl, &str)> {
        let objects = self.plan.objects.as_ref()?;
        Some((BucketUrl::parse(&objects.to).ok()?.absolute(), &objects.prefix))
    }
}

/// Avoids the known faults of Milvus's release, and returns that release.
fn adapt_to_release(settings: &mut EffectiveSettings, milvus: &Description, config: Option<&Config>) -> String {
    let stated = config.and_then(|config| config.milvus.as_ref()?.version.clone());
    let version = stated.filter(|_| milvus.versions.is_empty()).unwrap_or_else(|| milvus.version());
    let versions = if milvus.versions.is_empty() { std::slice::from_ref(&version) } else { &milvus.versions[..] };
    let mut known = versions.iter().filter(|one| one.parse::<Release>().is_ok());
    if known.any(|one| ReleaseFault::MergesNewReaders.may_affect_version(one)) {
        settings.set(PURSUIT_MODE, "false");
    }
    version
}

/// Leaves out those of other queues than Milvus's.
fn list_essential(settings: &EffectiveSettings) -> Vec<(String, String)> {
    let used = settings.get("mq.type").filter(|used| QUEUES.contains(used));
    let is_needed = |name: &&&str| {
        let queue = QUEUES.into_iter().find(|queue| name.starts_with(queue));
        queue.is_none_or(|queue| used.unwrap_or("rocksmq") == queue)
    };
    let has_default_prefix = settings.get(WOODPECKER_PREFIX) == Some("woodpecker");
    let pairs = ESSENTIAL.iter().filter(is_needed).filter(|name| **name != WOODPECKER_PREFIX || !has_default_prefix);
    pairs.filter_map(|name| Some(((*name).to_owned(), settings.get(name)?.to_owned()))).collect()
}

/// With local storage, only Woodpecker reads the settings of MinIO. On a volume, it reads only the root path.
fn is_used(name: &str, essential: &[(String, String)]) -> bool {
    let has = |key: &str, value: &str| essential.iter().any(|(known, set)| known == key && set == value);
    if !name.starts_with("minio.") || !has("common.storageType", "local") {
        return true;
    }

    let has_other_queue = ["rocksmq", "kafka", "pulsar"].into_iter().any(|queue| has("mq.type", queue));
    !has_other_queue && (name == "minio.rootPath" || !has(WOODPECKER_STORAGE, "local"))
}

/// Milvus adds two folders to the one in its settings. On an empty Woodpecker, it starts without a word.
fn describe_misplaced(queue: &QueueConfig, settings: &EffectiveSettings) -> Option<String> {
    let QueueConfig::LocalWoodpecker { path } = queue else { return None };
    let objects_root = settings.get("minio.rootPath").unwrap_or(OBJECTS_ROOT);
    let has_root = queue.list_milvus_settings(objects_root).iter().any(|(name, _)| name.ends_with("rootPath"));
    (!has_root).then(|| {
        format!(
            "FIRST move or mount {} at <woodpecker.storage.rootPath>/{objects_root}/wp. Otherwise Milvus starts without the \
             unflushed writes.",
            path.display()
        )
    })
}

/// The etcd inside Milvus must start on the restored directory. It cannot serve one of Eyrie, or a cluster.
fn adapt_embedded_store(
    settings: &mut EffectiveSettings,
    setup: &Setup,
    target: &MetadataTarget,
    last_data_dir: Option<&Path>,
) -> RestoredStore {
    let can_embed = match target {
        MetadataTarget::Members(to) => to.format == DataDirFormat::Etcd && to.initial_members.len() == 1,
        MetadataTarget::Snapshot(_) => true,
    };
    let is_embedded = setup.is_embedded() && can_embed;
    if setup.is_embedded() || settings.get(EMBED).is_some() {
        settings.set(EMBED, &is_embedded.to_string());
    }
    if !is_embedded {
        settings.values.retain(|name, _| !name.eq_ignore_ascii_case("etcd.data.dir"));
        return RestoredStore::Separate;
    }

    let MetadataTarget::Members(to) = target else { return RestoredStore::EmbeddedElsewhere };
    let dir = to.write.first().and_then(|member| std::path::absolute(&member.data_dir).ok()).unwrap_or_default();
    settings.set("etcd.data.dir", &dir.display().to_string());
    let former = last_data_dir.map(Path::to_owned).or(setup.local_store().map(|store| store.data_dir));
    if former == Some(dir) { RestoredStore::Embedded } else { RestoredStore::EmbeddedElsewhere }
}

/// A folder with a name of its own for each content, since files that exist stay.
fn settings_folder(target: &MetadataTarget, content: &str) -> PathBuf {
    beside_metadata(target, &format!("settings-{}", &Sha256::of(content.as_bytes()).to_string()[..8]))
}

fn beside_metadata(target: &MetadataTarget, suffix: &str) -> PathBuf {
    let path = match target {
        MetadataTarget::Snapshot(file) => Some(file),
        MetadataTarget::Members(to) => to.folder.as_ref().or(to.write.first().map(|member| &member.data_dir)),
    };
    let path = path.and_then(|path| std::path::absolute(path).ok()).unwrap_or_default();
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    atomic::parent_of(&path).join(format!("{name}-{suffix}"))
}

fn write_milvus(settings: &EffectiveSettings, version: &str) -> String {
    let comment = |line: &str| format!("# {}\n", eyrie_text::printable(line));
    let mut text =
        comment(&format!("The settings of the restored Milvus {version}. Link this file beside its milvus.yaml."));
    text.extend(
        settings.secrets.iter().map(|name| comment(&format!("If you had set this secret, add it below: {name}"))),
    );
    text + &settings.to_yaml()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn local_storage_hides_the_settings_of_minio_that_no_queue_reads() {
        for (storage, queue, log_storage, expected) in [
            ("remote", "rocksmq", "local", [true, true]),
            ("local", "rocksmq", "minio", [false, false]),
            ("local", "woodpecker", "local", [false, true]),
            ("local", "woodpecker", "minio", [true, true]),
        ] {
            let essential = [("common.storageType", storage), ("mq.type", queue), (WOODPECKER_STORAGE, log_storage)];
            let essential = essential.map(|(name, value)| (name.to_owned(), value.to_owned()));

            assert_eq!(["minio.address", "minio.rootPath"].map(|name| is_used(name, &essential)), expected);
            assert!(is_used("localStorage.path", &essential));
        }
    }
}
