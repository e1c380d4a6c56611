//! Validated settings, with inherited values resolved.

use std::path::{Path, PathBuf};

use eyrie_milvus_client::{MilvusSettings, Tls};
use eyrie_object_storage::bucket::{BucketConfig, Secret, SecretSource};
use eyrie_object_storage::crypto::Recipients;
use eyrie_object_storage::limits::PARALLEL_MAX;

use super::read::Values;
use super::storage::{self, StorageSettings, in_url};
use super::typed_values::Get;
use crate::Result;
use crate::limits::{IMPORTS_WAITING, STAGED_SEGMENTS_PER_IMPORT};

/// All settings.
#[derive(Debug, Clone)]
pub struct Settings {
    /// Connection to Milvus.
    pub milvus: MilvusSettings,
    /// Connection to Milvus's etcd.
    pub etcd: EtcdSettings,
    /// Milvus's object storage.
    pub storage: StorageSettings,
    pub backup: StorageSettings,
    /// Concurrency limits.
    pub concurrency: Concurrency,
    /// Whether Milvus's garbage collection is paused while binlogs are copied.
    pub pause_gc: bool,
    /// Maximum number of segments per import job.
    pub segments_per_import: usize,
    /// Whether temporary copies in Milvus's storage are kept after a restore.
    pub keep_temp_files: bool,
    /// Whether server-side copies are allowed.
    pub server_side_copy: bool,
    /// Bandwidth limit of the backup storage in bytes per second, including server-side copies.
    pub bytes_per_sec: Option<u64>,
    /// Request limit in requests per second, shared by both storages.
    pub requests_per_sec: Option<u64>,
    /// Recipients of new backups (`age1…`, `file:PATH`); if empty, backups are not encrypted.
    pub recipients: Vec<String>,
    /// Private key for encrypted backups.
    pub identity: Option<SecretSource>,
}

/// Connection to Milvus's etcd, which has metadata that Milvus's API does not return.
#[derive(Debug, Clone)]
pub struct EtcdSettings {
    /// Endpoints; if empty, etcd is not read.
    pub endpoints: Vec<String>,
    /// Key prefix of this Milvus instance.
    pub root: String,
    /// User name and password, if authentication is enabled.
    pub user: Option<(String, Secret)>,
    /// CA certificates for etcd's server certificate (PEM); `None` uses the system's.
    pub ca: Option<String>,
    /// Client certificate and private key.
    pub identity: Option<(String, String)>,
}

/// Concurrency limits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Concurrency {
    /// Collections backed up at the same time.
    pub backup_collections: usize,
    /// Collections restored at the same time.
    pub restore_collections: usize,
    /// Import jobs running in Milvus at the same time.
    pub import_jobs: usize,
    /// Objects copied at the same time.
    pub copies: usize,
}

impl Settings {
    pub(super) fn of(values: &Values) -> Result<Settings> {
        let get = Get(values);
        let storage = storage::storage(&get, "milvus.storage", None)?;
        // A directory has neither an endpoint nor credentials, so nothing is inherited from a bucket.
        let mut backup = storage::storage(&get, "backup.storage", Some("milvus.storage"))?;
        backup.volume.clone_from(&storage.volume);
        let milvus = milvus(&get)?;
        for key in PATHS {
            eyrie_text::path(&get.text(key).unwrap_or_default()).map_err(|why| get.wrong(key, why.to_string()))?;
        }
        let mut settings = Settings {
            milvus,
            etcd: etcd(&get)?,
            storage,
            backup,
            concurrency: Concurrency {
                backup_collections: get.at_least_one("backup.concurrency.collections")?,
                restore_collections: get.at_least_one("restore.concurrency.collections")?,
                import_jobs: get.at_least_one("restore.concurrency.importJobs")?,
                copies: get.at_least_one("transfer.concurrency")?.min(PARALLEL_MAX),
            },
            pause_gc: get.truth("backup.pauseGC")?,
            segments_per_import: get.at_least_one("restore.maxSegmentsPerImportJob")?,
            keep_temp_files: get.truth("restore.keepTempFiles")?,
            server_side_copy: get.text("transfer.mode").as_deref() != Some("streaming"),
            bytes_per_sec: get.limit("eyrie.rateLimitMiB", 1 << 20)?,
            requests_per_sec: get.limit("eyrie.requestsPerSecond", 1)?,
            recipients: get.list("eyrie.recipients"),
            identity: get.text("eyrie.identity").map(|path| SecretSource::File(PathBuf::from(path))),
        };
        Recipients::parse(settings.recipients.iter().map(String::as_str))
            .map_err(|error| get.wrong("eyrie.recipients", error.cause))?;
        for side in [&mut settings.storage, &mut settings.backup] {
            side.config.parallel = settings.concurrency.copies;
        }
        Ok(settings)
    }

    /// Settings for backups that lie in `folder` of Milvus's own storage. See [`StorageSettings::of_bucket`].
    pub(crate) fn for_staging(
        mut milvus: MilvusSettings,
        bucket: &BucketConfig,
        root: &str,
        local_path: Option<&Path>,
        folder: &str,
    ) -> Result<Settings> {
        milvus.rest = milvus.tls.url(&milvus.address, milvus.port);
        let storage = StorageSettings::of_bucket(bucket, root, local_path)?;
        let copies = bucket.parallel;
        Ok(Settings {
            milvus,
            etcd: EtcdSettings { endpoints: Vec::new(), root: String::new(), user: None, ca: None, identity: None },
            backup: storage.below(folder),
            storage,
            concurrency: Concurrency {
                backup_collections: 1,
                restore_collections: 1,
                import_jobs: IMPORTS_WAITING,
                copies,
            },
            pause_gc: false,
            segments_per_import: STAGED_SEGMENTS_PER_IMPORT,
            keep_temp_files: false,
            server_side_copy: true,
            bytes_per_sec: None,
            requests_per_sec: None,
            recipients: Vec::new(),
            identity: None,
        })
    }

    /// Loads the recipients of new backups.
    ///
    /// # Errors
    /// A recipients file has become unreadable or invalid since the settings were read.
    pub fn recipients(&self) -> Result<Recipients> {
        Ok(Recipients::parse(self.recipients.iter().map(String::as_str))?)
    }
}

/// Settings whose value is a file path.
const PATHS: [&str; 13] = [
    "milvus.grpc.caCertPath",
    "milvus.grpc.mtlsCertPath",
    "milvus.grpc.mtlsKeyPath",
    "milvus.storage.auth.credentialsFile",
    "backup.storage.auth.credentialsFile",
    "milvus.storage.caCertPath",
    "backup.storage.caCertPath",
    "milvus.storage.localPath",
    "eyrie.identity",
    "eyrie.storage.caCertPath",
    "eyrie.etcd.caCertPath",
    "eyrie.etcd.certPath",
    "eyrie.etcd.keyPath",
];

fn milvus(get: &Get<'_>) -> Result<MilvusSettings> {
    let user = get.text("milvus.user");
    let address = in_url(&get.text("milvus.grpc.address").unwrap_or_default());
    let port: u16 = get.number("milvus.grpc.port")?;
    let tls = match get.text("milvus.grpc.tlsMode").as_deref() {
        None | Some("disabled") => Tls::Disabled,
        Some("server") => Tls::Server,
        Some("mutual") => Tls::Mutual,
        Some(other) => {
            return Err(
                get.wrong("milvus.grpc.tlsMode", format!("`{other}` is not supported; use disabled, server or mutual"))
            );
        }
    };
    let identity = get.text("milvus.grpc.mtlsCertPath").zip(get.text("milvus.grpc.mtlsKeyPath"));
    if tls == Tls::Mutual && identity.is_none() {
        let why = "`mutual` requires milvus.grpc.mtlsCertPath and milvus.grpc.mtlsKeyPath";
        return Err(get.wrong("milvus.grpc.tlsMode", why.into()));
    }
    let rest = get.text("milvus.rest.endpoint").unwrap_or_else(|| tls.url(&address, port));
    let management = get.text("milvus.management.endpoint").unwrap_or_default();
    Ok(MilvusSettings {
        address,
        port,
        password: user.is_some().then(|| Secret::new(get.text("milvus.password").unwrap_or_default())),
        user,
        tls,
        ca: get.text("milvus.grpc.caCertPath"),
        server_name: get.text("milvus.grpc.serverName"),
        identity,
        rest: rest.trim_end_matches('/').to_owned(),
        management: management.trim_end_matches('/').to_owned(),
    })
}

fn etcd(get: &Get<'_>) -> Result<EtcdSettings> {
    let identity = match (get.text("eyrie.etcd.certPath"), get.text("eyrie.etcd.keyPath")) {
        (Some(cert), Some(key)) => Some((cert, key)),
        (None, None) => None,
        _ => {
            let why = "eyrie.etcd.certPath and eyrie.etcd.keyPath must be set together";
            return Err(get.wrong("eyrie.etcd.certPath", why.into()));
        }
    };
    let password = Secret::new(get.text("eyrie.etcd.password").unwrap_or_default());
    Ok(EtcdSettings {
        endpoints: get.list("milvus.etcd.endpoints"),
        root: get.text("milvus.etcd.rootPath").unwrap_or_default().trim_matches('/').to_owned(),
        user: get.text("eyrie.etcd.user").map(|user| (user, password)),
        ca: get.text("eyrie.etcd.caCertPath"),
        identity,
    })
}
