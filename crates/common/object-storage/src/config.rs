//! Bucket configuration from YAML, or from an address and the environment.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::SystemTime;

use parking_lot::Mutex;
use serde::de::value::MapAccessDeserializer;
use serde::de::{MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::backends::file::Folder;
use crate::backends::memory::Memory;
use crate::backends::remote::Remote;
use crate::backends::s3::{EarlierState, S3};
use crate::bucket::retry::RetryConfig;
use crate::bucket::{Bucket, BucketUrl};
use crate::object_store::ObjectStore;
use crate::secret::SecretSource;
use crate::store_error::{Action, StoreError};
use crate::write_settings::{ObjectLock, ServerSideEncryption};
use crate::{Result, limits};

/// Configuration of a bucket. Only the address is required; the rest has defaults or comes from the environment.
///
/// ```yaml
/// url: s3://backups/milvus
/// endpoint: https://minio.example:9000
/// region: us-east-1
/// access-key: !file /etc/eyrie/access-key
/// secret-key: !env MINIO_SECRET_KEY
/// ```
/// A plain address is accepted in place of the mapping.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self", rename_all = "kebab-case", deny_unknown_fields)]
pub struct BucketConfig {
    /// Address of the bucket.
    pub url: BucketUrl,
    /// Endpoint of the object store. Defaults to `AWS_ENDPOINT_URL`, then to the cloud provider's endpoint.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub endpoint: Option<String>,
    /// Region. Defaults to the region in the endpoint's name, then to `AWS_REGION`, then to the region that the object
    /// store reports.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub region: Option<String>,
    /// Whether the bucket is part of the path (`https://host/bucket`). Defaults to true if an endpoint is set, except
    /// Alibaba's and Tencent's, or if the bucket's name has a dot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub path_style: Option<bool>,
    /// Access key (S3) or account name (Azure).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub access_key: Option<SecretSource>,
    /// Secret key (S3), account key (Azure) or service account JSON (GCS).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret_key: Option<SecretSource>,
    /// Session token of temporary credentials (S3).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub session_token: Option<SecretSource>,
    /// PEM file with CA certificates to trust in addition to the system's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca_file: Option<PathBuf>,
    /// Seconds without a response after which an attempt fails.
    #[serde(default = "timeout_secs")]
    pub timeout_secs: u64,
    /// Retry limits of a call.
    #[serde(default)]
    pub retry: RetryConfig,
    /// Maximum number of concurrent calls.
    #[serde(default = "parallel")]
    pub parallel: usize,
    /// Maximum bytes per second, uploads and downloads combined.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bytes_per_sec: Option<u64>,
    /// Maximum calls per second, not counting parts of large objects and listing pages.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub requests_per_sec: Option<u64>,
    /// The Object Lock retention of each new object (S3).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub object_lock: Option<ObjectLock>,
    /// The storage class of new objects that are not small (S3).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub storage_class: Option<String>,
    /// The server-side encryption of new objects (S3).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub server_side_encryption: Option<ServerSideEncryption>,
    /// The key of `server-side-encryption: kms`; default: the object store's default key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kms_key: Option<String>,
    /// Large files of a folder are read without the page cache. For callers with a cache of their own; not a setting.
    #[serde(skip)]
    pub bypass_page_cache: bool,
    /// For a folder: the users who may read the folder may also read new objects. Otherwise only their owner may.
    #[serde(skip)]
    pub inherits_readers: bool,
    /// A versioned bucket of S3 is read as it was at this time, and can't be changed. Not a setting.
    #[serde(skip)]
    pub as_of: Option<SystemTime>,
}

impl Serialize for BucketConfig {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        Self::serialize(self, to)
    }
}

impl<'de> Deserialize<'de> for BucketConfig {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        struct AddressOrSettings;
        impl<'de> Visitor<'de> for AddressOrSettings {
            type Value = BucketConfig;

            fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str("an address such as s3://bucket/prefix, or settings with `url: ADDRESS`")
            }

            fn visit_str<E: serde::de::Error>(self, address: &str) -> Result<BucketConfig, E> {
                BucketUrl::parse(address).map(BucketConfig::new).map_err(|error| E::custom(error.cause))
            }

            fn visit_map<A: MapAccess<'de>>(self, settings: A) -> Result<BucketConfig, A::Error> {
                BucketConfig::deserialize(MapAccessDeserializer::new(settings))
            }
        }
        from.deserialize_any(AddressOrSettings)
    }
}

fn timeout_secs() -> u64 {
    limits::CALL_TIMEOUT.as_secs()
}

fn parallel() -> usize {
    limits::PARALLEL
}

/// Named in-memory buckets of this process.
static NAMED: Mutex<BTreeMap<String, Memory>> = Mutex::new(BTreeMap::new());

impl Bucket {
    /// Opens a bucket without accessing the store.
    ///
    /// # Errors
    /// [`ErrorKind::Config`](crate::ErrorKind::Config) if the settings are invalid or a secret is missing.
    pub fn open(config: &BucketConfig) -> Result<Self> {
        let root = match &config.url {
            BucketUrl::File(_) => config.url.to_string(),
            url => url.to_string().trim_end_matches(url.prefix()).trim_end_matches('/').to_owned(),
        };
        let wrong = |fault: StoreError| fault.at(&config.url.to_string(), Action::Open, "");
        config.check().map_err(wrong)?;
        let body: Arc<dyn ObjectStore> = match (&config.url, config.as_of) {
            (BucketUrl::File(path), _) => Arc::new(Folder::new(path, config)),
            (BucketUrl::Memory { bucket, .. }, _) => Arc::new(memory_named(bucket)),
            (BucketUrl::S3 { bucket, .. }, Some(at)) => Arc::new(EarlierState::new(config, bucket, at).map_err(wrong)?),
            (BucketUrl::S3 { bucket, .. }, None) => Arc::new(S3::new(config, bucket).map_err(wrong)?),
            (BucketUrl::Gcs { .. } | BucketUrl::Azure { .. }, _) => {
                Arc::new(Remote::new(config, &crate::credentials::read_environment()).map_err(wrong)?)
            }
        };
        Self::over(body, root, config).below(config.url.prefix())
    }
}

impl Default for BucketConfig {
    fn default() -> Self {
        Self::new(BucketUrl::Memory { bucket: String::new(), prefix: String::new() })
    }
}

impl BucketConfig {
    /// With these settings, calls do or do not wait until the store has stopped throttling.
    #[must_use]
    pub fn patient(mut self, is_patient: bool) -> Self {
        self.retry.is_patient = is_patient;
        self
    }

    /// Creates a configuration with default settings.
    pub fn new(url: BucketUrl) -> Self {
        Self {
            url,
            endpoint: None,
            region: None,
            path_style: None,
            access_key: None,
            secret_key: None,
            session_token: None,
            ca_file: None,
            timeout_secs: timeout_secs(),
            retry: RetryConfig::default(),
            parallel: parallel(),
            bytes_per_sec: None,
            requests_per_sec: None,
            object_lock: None,
            storage_class: None,
            server_side_encryption: None,
            kms_key: None,
            bypass_page_cache: false,
            inherits_readers: false,
            as_of: None,
        }
    }

    fn check(&self) -> Result<(), StoreError> {
        let zero = [
            ("timeout-secs", self.timeout_secs),
            ("parallel", self.parallel as u64),
            ("retry.attempts", self.retry.attempts.into()),
            ("bytes-per-sec", self.bytes_per_sec.unwrap_or(1)),
            ("requests-per-sec", self.requests_per_sec.unwrap_or(1)),
        ];
        if let Some((name, _)) = zero.iter().find(|(_, value)| *value == 0) {
            return Err(StoreError::config(format!("`{name}` is 0; it must be at least 1")));
        }
        if self.parallel > limits::PARALLEL_MAX {
            let cause = format!("`parallel` is {}, more than {}", self.parallel, limits::PARALLEL_MAX);
            return Err(StoreError::config(cause));
        }
        if self.as_of.is_some() && !matches!(self.url, BucketUrl::S3 { .. }) {
            return Err(StoreError::config("--as-of needs an S3 bucket with versioning"));
        }
        self.check_write_settings()?;
        match &self.endpoint {
            Some(endpoint) if !endpoint.starts_with("http://") && !endpoint.starts_with("https://") => {
                Err(StoreError::config("`endpoint` must begin with http:// or https://"))
            }
            Some(endpoint) if endpoint.contains('@') => {
                Err(StoreError::config("`endpoint` must not contain secrets; set `access-key` and `secret-key`"))
            }
            _ => Ok(()),
        }
    }
}

fn memory_named(name: &str) -> Memory {
    if name.is_empty() {
        return Memory::default();
    }
    NAMED.lock().entry(name.to_owned()).or_default().clone()
}

#[cfg(test)]
mod tests {
    use eyrie_test_support::assert_says;

    use super::*;

    #[test]
    fn yaml_reads_with_defaults_and_refuses_what_it_does_not_know() {
        let text = "url: s3://b/p\nendpoint: http://127.0.0.1:9000\naccess-key: !file /a\nsecret-key: !env B\n";
        let config: BucketConfig = yaml_serde::from_str(text).unwrap();
        assert_eq!(config.parallel, limits::PARALLEL);
        assert_eq!(config.secret_key, Some(SecretSource::Env("B".into())));
        assert!(yaml_serde::from_str::<BucketConfig>("url: s3://b\nsecret-key: hunter2\n").is_err());
        assert!(yaml_serde::from_str::<BucketConfig>("url: s3://b\nbuket: x\n").is_err());
        let back = yaml_serde::to_string(&config).unwrap();
        assert_eq!(yaml_serde::from_str::<BucketConfig>(&back).unwrap(), config);
    }

    #[test]
    fn the_documents_example_reads_and_shows_the_defaults() {
        let page = include_str!("../../../../docs/buckets.md");
        let example = page.split("```yaml\n").nth(1).unwrap().split("```").next().unwrap();
        let config: BucketConfig = yaml_serde::from_str(example).unwrap();
        let plain = BucketConfig::new(config.url.clone());
        assert_eq!(
            (config.retry, config.parallel, config.timeout_secs),
            (plain.retry, plain.parallel, plain.timeout_secs)
        );
    }

    #[test]
    fn settings_that_cannot_be_right_are_refused_before_any_call() {
        let open = |change: fn(&mut BucketConfig)| {
            let mut config = BucketConfig::new(BucketUrl::parse("s3://b").unwrap());
            change(&mut config);
            Bucket::open(&config).unwrap_err().to_string()
        };
        assert!(open(|c| c.timeout_secs = 0).contains("timeout-secs"));
        assert!(open(|c| c.bytes_per_sec = Some(0)).contains("bytes-per-sec"));
        assert!(open(|c| c.endpoint = Some("minio:9000".into())).contains("http://"));
        let with_secret = open(|c| c.endpoint = Some("http://AK:canary@minio".into()));
        assert!(!with_secret.contains("canary"), "{with_secret}");
        assert_says!(open(|c| c.access_key = Some(SecretSource::Env("HOME".into()))), "both_keys_are_needed");
    }

    #[test]
    fn a_named_bucket_in_memory_is_one() {
        let open = |url: &str| Bucket::at(url).unwrap();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            open("memory:same").put("p/k", "v").await.unwrap();
            assert_eq!(open("memory:same/p").read("k").await.unwrap(), "v");
            assert!(open("memory:").stat("p/k").await.unwrap().is_none());
        });
    }
}
