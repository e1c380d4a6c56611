//! All configuration keys, with their names in both versions of milvus-backup's format, defaults and environment
//! variables.

/// A configuration key.
pub(super) struct Key {
    /// Name in v2; also the name used internally.
    pub(super) name: &'static str,
    /// Default value; `None` leaves the key unset.
    pub(super) default: Option<&'static str>,
    /// Name in v1; empty if v1 has no such key.
    pub(super) v1: &'static str,
    /// Environment variable in v1.
    pub(super) v1_env: &'static str,
    /// Environment variable in v2, which has variables for secrets only.
    pub(super) v2_env: &'static str,
}

const fn key(
    name: &'static str,
    default: Option<&'static str>,
    v1: &'static str,
    v1_env: &'static str,
    v2_env: &'static str,
) -> Key {
    Key { name, default, v1, v1_env, v2_env }
}

/// All configuration keys.
#[rustfmt::skip]
pub(super) const KEYS: &[Key] = &[
    key("log.level", Some("info"), "log.level", "", ""),
    key("log.console", Some("true"), "log.console", "", ""),
    key("log.file.path", None, "log.file.filename", "", ""),
    key("log.file.maxSizeMiB", None, "log.file.maxSize", "", ""),
    key("log.file.maxDays", None, "log.file.maxDays", "", ""),
    key("log.file.maxBackups", None, "log.file.maxBackups", "", ""),
    key("server.debugMode", None, "http.debugMode", "", ""),
    key("server.swaggerBasePath", None, "http.swaggerBasePath", "", ""),
    key("zillizCloud.endpoint", None, "cloud.address", "", ""),
    key("zillizCloud.apiKey", None, "cloud.apikey", "", "ZILLIZ_CLOUD_API_KEY"),

    key("milvus.user", None, "milvus.user", "MILVUS_USER", "MILVUS_USER"),
    key("milvus.password", None, "milvus.password", "MILVUS_PASSWORD", "MILVUS_PASSWORD"),
    key("milvus.grpc.address", Some("localhost"), "milvus.address", "MILVUS_ADDRESS", ""),
    key("milvus.grpc.port", Some("19530"), "milvus.port", "MILVUS_PORT", ""),
    key("milvus.grpc.tlsMode", Some("disabled"), "milvus.tlsMode", "MILVUS_TLS_MODE", ""),
    key("milvus.grpc.caCertPath", None, "milvus.caCertPath", "MILVUS_CA_CERT_PATH", ""),
    key("milvus.grpc.serverName", None, "milvus.serverName", "MILVUS_SERVER_NAME", ""),
    key("milvus.grpc.mtlsCertPath", None, "milvus.mtlsCertPath", "MILVUS_MTLS_CERT_PATH", ""),
    key("milvus.grpc.mtlsKeyPath", None, "milvus.mtlsKeyPath", "MILVUS_MTLS_KEY_PATH", ""),
    key("milvus.rest.endpoint", None, "", "", ""),
    key("milvus.management.endpoint", Some("http://localhost:9091"), "backup.gcPause.address", "BACKUP_GC_PAUSE_ADDRESS", ""),
    key("milvus.replicate.rpcChannelName", None, "milvus.rpcChannelName", "MILVUS_RPC_CHANNEL_NAME", ""),
    key("milvus.etcd.endpoints", None, "milvus.etcd.endpoints", "", ""),
    key("milvus.etcd.rootPath", Some("by-dev"), "milvus.etcd.rootPath", "", ""),

    key("milvus.storage.provider", Some("minio"), "minio.storageType", "MINIO_STORAGE_TYPE", ""),
    key("milvus.storage.address", Some("localhost"), "minio.address", "MINIO_ADDRESS", ""),
    key("milvus.storage.port", Some("9000"), "minio.port", "MINIO_PORT", ""),
    key("milvus.storage.milvusAddress", None, "", "", ""),
    key("milvus.storage.milvusPort", None, "", "", ""),
    key("milvus.storage.region", None, "minio.region", "MINIO_REGION", ""),
    key("milvus.storage.useSSL", Some("false"), "minio.useSSL", "MINIO_USE_SSL", ""),
    key("milvus.storage.caCertPath", None, "", "", ""),
    key("milvus.storage.sourceSASToken", None, "", "", "MILVUS_STORAGE_SOURCE_SAS_TOKEN"),
    key("milvus.storage.accountName", None, "", "", "MILVUS_STORAGE_ACCOUNT_NAME"),
    key("milvus.storage.bucketName", Some("a-bucket"), "minio.bucketName", "MINIO_BUCKET_NAME", ""),
    key("milvus.storage.rootPath", Some("files"), "minio.rootPath", "MINIO_ROOT_PATH", ""),
    key("milvus.storage.localPath", None, "", "", ""),
    key("milvus.storage.auth.type", Some("static"), "", "", ""),
    key("milvus.storage.auth.accessKeyID", Some("minioadmin"), "minio.accessKeyID", "MINIO_ACCESS_KEY", "MILVUS_STORAGE_AUTH_ACCESS_KEY_ID"),
    key("milvus.storage.auth.secretAccessKey", Some("minioadmin"), "minio.secretAccessKey", "MINIO_SECRET_KEY", "MILVUS_STORAGE_AUTH_SECRET_ACCESS_KEY"),
    key("milvus.storage.auth.sessionToken", None, "minio.token", "MINIO_TOKEN", "MILVUS_STORAGE_AUTH_SESSION_TOKEN"),
    key("milvus.storage.auth.accountKey", None, "", "", "MILVUS_STORAGE_AUTH_ACCOUNT_KEY"),
    key("milvus.storage.auth.credentialsFile", None, "minio.gcpCredentialJSON", "GCP_KEY_JSON", "MILVUS_STORAGE_AUTH_CREDENTIALS_FILE"),
    key("milvus.storage.auth.endpoint", None, "minio.iamEndpoint", "MINIO_IAM_ENDPOINT", ""),

    // Unset keys inherit from milvus.storage, except rootPath and sourceSASToken.
    key("backup.storage.provider", None, "minio.backupStorageType", "MINIO_BACKUP_STORAGE_TYPE", ""),
    key("backup.storage.address", None, "minio.backupAddress", "MINIO_BACKUP_ADDRESS", ""),
    key("backup.storage.port", None, "minio.backupPort", "MINIO_BACKUP_PORT", ""),
    key("backup.storage.milvusAddress", None, "", "", ""),
    key("backup.storage.milvusPort", None, "", "", ""),
    key("backup.storage.region", None, "minio.backupRegion", "MINIO_BACKUP_REGION", ""),
    key("backup.storage.useSSL", None, "minio.backupUseSSL", "MINIO_BACKUP_USE_SSL", ""),
    key("backup.storage.caCertPath", None, "", "", ""),
    key("backup.storage.sourceSASToken", None, "", "", "BACKUP_STORAGE_SOURCE_SAS_TOKEN"),
    key("backup.storage.accountName", None, "", "", "BACKUP_STORAGE_ACCOUNT_NAME"),
    key("backup.storage.bucketName", None, "minio.backupBucketName", "MINIO_BACKUP_BUCKET_NAME", ""),
    key("backup.storage.rootPath", Some("backup"), "minio.backupRootPath", "MINIO_BACKUP_ROOT_PATH", ""),
    key("backup.storage.auth.type", None, "", "", ""),
    key("backup.storage.auth.accessKeyID", None, "minio.backupAccessKeyID", "MINIO_BACKUP_ACCESS_KEY", "BACKUP_STORAGE_AUTH_ACCESS_KEY_ID"),
    key("backup.storage.auth.secretAccessKey", None, "minio.backupSecretAccessKey", "MINIO_BACKUP_SECRET_KEY", "BACKUP_STORAGE_AUTH_SECRET_ACCESS_KEY"),
    key("backup.storage.auth.sessionToken", None, "minio.backupToken", "MINIO_BACKUP_TOKEN", "BACKUP_STORAGE_AUTH_SESSION_TOKEN"),
    key("backup.storage.auth.accountKey", None, "", "", "BACKUP_STORAGE_AUTH_ACCOUNT_KEY"),
    key("backup.storage.auth.credentialsFile", None, "minio.backupGcpCredentialJSON", "BACKUP_GCP_KEY_JSON", "BACKUP_STORAGE_AUTH_CREDENTIALS_FILE"),
    key("backup.storage.auth.endpoint", None, "minio.backupIamEndpoint", "MINIO_BACKUP_IAM_ENDPOINT", ""),

    key("backup.concurrency.collections", Some("4"), "backup.parallelism.backupCollection", "BACKUP_PARALLELISM_BACKUP_COLLECTION", ""),
    key("backup.concurrency.segments", Some("1024"), "backup.parallelism.backupSegment", "BACKUP_PARALLELISM_BACKUP_SEGMENT", ""),
    key("backup.pauseGC", Some("true"), "backup.gcPause.enable", "BACKUP_GC_PAUSE_ENABLE", ""),
    key("restore.concurrency.collections", Some("2"), "backup.parallelism.restoreCollection", "BACKUP_PARALLELISM_RESTORE_COLLECTION", ""),
    key("restore.concurrency.importJobs", Some("768"), "backup.parallelism.importJob", "BACKUP_PARALLELISM_IMPORT_JOB", ""),
    key("restore.maxSegmentsPerImportJob", Some("256"), "", "", ""),
    key("restore.keepTempFiles", Some("false"), "backup.keepTempFiles", "BACKUP_KEEP_TEMP_FILES", ""),
    key("transfer.mode", Some("auto"), "", "", ""),
    key("transfer.concurrency", Some("128"), "backup.parallelism.copydata", "BACKUP_PARALLELISM_COPYDATA", ""),
    key("transfer.multipartCopyThresholdMiB", Some("500"), "minio.multipartCopyThresholdMiB", "", ""),

    // Eyrie's own keys, identical in v1 and v2; milvus-backup ignores them.
    key("eyrie.rateLimitMiB", None, "eyrie.rateLimitMiB", "", ""),
    key("eyrie.requestsPerSecond", None, "eyrie.requestsPerSecond", "", ""),
    key("eyrie.storage.caCertPath", None, "eyrie.storage.caCertPath", "", ""),
    key("eyrie.etcd.user", None, "eyrie.etcd.user", "", ""),
    key("eyrie.etcd.password", None, "eyrie.etcd.password", "EYRIE_ETCD_PASSWORD", "EYRIE_ETCD_PASSWORD"),
    key("eyrie.etcd.caCertPath", None, "eyrie.etcd.caCertPath", "", ""),
    key("eyrie.etcd.certPath", None, "eyrie.etcd.certPath", "", ""),
    key("eyrie.etcd.keyPath", None, "eyrie.etcd.keyPath", "", ""),
    key("eyrie.recipients", None, "eyrie.recipients", "", ""),
    key("eyrie.identity", None, "eyrie.identity", "EYRIE_IDENTITY", "EYRIE_IDENTITY"),
];

/// v1 aliases, with the v2 name.
pub(super) const V1_ALSO: &[(&str, &str)] = &[
    ("storage.storageType", "milvus.storage.provider"),
    ("minio.cloudProvider", "milvus.storage.provider"),
    ("storage.backupStorageType", "backup.storage.provider"),
    ("minio.backupCloudProvider", "backup.storage.provider"),
];

/// v1 booleans that v2 replaced with an authentication type: v1 key, environment variable, v2 key.
pub(super) const USE_IAM: &[(&str, &str, &str)] = &[
    ("minio.useIAM", "MINIO_USE_IAM", "milvus.storage.auth.type"),
    ("minio.backupUseIAM", "MINIO_BACKUP_USE_IAM", "backup.storage.auth.type"),
];

/// The v1 boolean that v2 replaced with `transfer.mode`.
pub(super) const CROSS_STORAGE: &str = "minio.crossStorage";

/// v1 keys of milvus-backup's server that have no v2 equivalent, and no effect here.
pub(super) const V1_WITHOUT_EFFECT: &[&str] = &["http.enabled", "http.simpleResponse"];

/// Keys of v2 for what is always done here: a restore keeps journals, and writes them as it progresses.
pub(super) const ALWAYS_ON: &[&str] = &["restore.persistence.enabled", "restore.persistence.saveOnProgress"];

/// Sections of v2 that have no effect here: the journals of a restore are stored with its backup, and have no secrets.
pub(super) const SECTIONS_WITHOUT_EFFECT: &[&str] = &["restore.persistence.storage", "restore.persistence.encryption"];

/// The beginnings of the v2 keys that have no effect here.
pub(super) const WITHOUT_EFFECT: &[&str] = &[
    "log.",
    "server.",
    "zillizCloud.",
    "milvus.replicate.",
    "milvus.storage.auth.endpoint",
    "backup.storage.auth.endpoint",
    "backup.concurrency.segments",
    "transfer.multipartCopyThresholdMiB",
];

/// Keys that no release of milvus-backup accepts but whose intent is clear: typed key, v1 name, v2 name.
pub(super) const MEANT: &[(&str, &str, &str)] = &[
    ("backup.storageType", "minio.backupStorageType", "backup.storage.provider"),
    ("backup.path", "minio.backupRootPath", "backup.storage.rootPath"),
];

/// Keys of old releases that no longer have an effect.
pub(super) const OUTDATED: &[&str] =
    &["backup.maxSegmentGroupSize", "backup.copydata.parallelism", "backup.parallelism"];
