//! Settings of Milvus's object storage and of the backup storage, which inherits from it.

use std::path::{Component, Path, PathBuf};

use eyrie_milvus_formats::local_storage::{list_subfolders, may_be_nested};
use eyrie_object_storage::bucket::{Bucket, BucketConfig, BucketUrl, Secret, SecretSource};

use super::typed_values::Get;
use crate::{Error, ErrorKind, Result};

/// The default of `milvus.storage.rootPath`, which is meant for a bucket.
const DEFAULT_ROOT: &str = "files";

/// Storage types.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Provider {
    /// A local directory.
    Local,
    /// S3-compatible with path-style addressing: MinIO, AWS and others.
    S3,
    /// S3-compatible with virtual-hosted-style addressing: Aliyun, Tencent, Huawei.
    S3VirtualHost,
    /// Google Cloud Storage's native API.
    Gcs,
    /// Azure Blob Storage.
    Azure,
}

/// An object storage location.
#[derive(Debug, Clone)]
pub struct StorageSettings {
    /// Storage type.
    pub provider: Provider,
    /// Provider name in the configuration, such as `minio`, `aws` or `gcpnative`.
    pub kind: String,
    /// Endpoint for Milvus, if it differs from the one that this process uses.
    pub seen_by_milvus: Option<String>,
    /// Bucket without the root path; for a directory, the root path itself.
    pub config: BucketConfig,
    /// Root path in the bucket; empty for a directory.
    pub root: String,
    /// Bucket name as Milvus knows it; empty for a directory.
    pub bucket_name: String,
    /// Milvus's local storage, if Milvus knows it by another path. It then sees no other directory of this host.
    pub volume: Option<Volume>,
    /// The SAS token with which Milvus reads this storage when it copies a snapshot to another Azure account.
    pub source_token: Option<Secret>,
}

/// A directory that Milvus sees under another path, as in a container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Volume {
    /// The volume's path on this host: `milvus.storage.rootPath`.
    on_host: PathBuf,
    /// The volume's path for Milvus: `milvus.storage.localPath`.
    in_milvus: PathBuf,
}

impl StorageSettings {
    /// The location of a directory.
    pub(crate) fn local(kind: String, config: BucketConfig, volume: Option<Volume>) -> Self {
        let provider = Provider::Local;
        Self {
            provider,
            kind,
            seen_by_milvus: None,
            config,
            root: String::new(),
            bucket_name: String::new(),
            volume,
            source_token: None,
        }
    }

    /// The location of a bucket of `eyrie.yaml`. `root` is ignored for a directory, which Milvus sees at `local_path`.
    pub(crate) fn of_bucket(bucket: &BucketConfig, root: &str, local_path: Option<&Path>) -> Result<StorageSettings> {
        let config = BucketConfig { url: bucket.url.absolute(), ..bucket.clone() };
        let mut settings = StorageSettings::local(String::new(), config, None);
        if let BucketUrl::File(on_host) = &settings.config.url {
            settings.volume = local_path.map(|path| Volume { on_host: on_host.clone(), in_milvus: path.to_owned() });
            return Ok(settings);
        }

        // Milvus needs keys from the top of the bucket, so a folder in the address belongs to the root.
        let address = bucket.url.to_string();
        let (scheme, rest) = address.split_once("://").unwrap_or(("s3", &address));
        settings.bucket_name = rest.split('/').next().unwrap_or_default().to_owned();
        settings.config.url = BucketUrl::parse(&format!("{scheme}://{}", settings.bucket_name))?;
        settings.root = root_in_bucket(&format!("{}/{root}", bucket.url.prefix()));
        settings.provider = match scheme {
            "gs" => Provider::Gcs,
            "az" => Provider::Azure,
            _ => Provider::S3,
        };
        Ok(settings)
    }

    /// The location of a folder below the root path.
    pub(super) fn below(&self, folder: &str) -> StorageSettings {
        let mut below = self.clone();
        match &mut below.config.url {
            BucketUrl::File(path) => path.push(folder),
            _ => below.root = root_in_bucket(&format!("{}/{folder}", self.root)),
        }
        below
    }

    /// Opens the bucket at its root path.
    ///
    /// # Errors
    /// As [`Bucket::open`].
    pub fn open(&self) -> eyrie_object_storage::Result<Bucket> {
        let bucket = Bucket::open(&self.config)?.below(&self.root)?;
        let Some(folder) = bucket.local_folder() else { return Ok(bucket) };

        let in_milvus = self.volume.as_ref().map_or(&folder, |volume| &volume.in_milvus);
        Ok(bucket.with_subfolders(list_subfolders(&in_milvus.to_string_lossy()), may_be_nested))
    }

    /// This storage with another bucket or root path; an empty argument keeps the current value.
    ///
    /// # Errors
    /// The bucket name is invalid.
    pub fn moved_to(&self, bucket: &str, root: &str) -> Result<StorageSettings> {
        let wrong = |what: String| Error::new(ErrorKind::Request, what);
        let mut moved = self.clone();
        match &self.config.url {
            BucketUrl::File(_) if !bucket.is_empty() => {
                return Err(wrong("a local backup storage has no bucket name".to_owned()));
            }
            BucketUrl::File(_) if !root.is_empty() => {
                let path = std::path::absolute(root).map_err(|error| wrong(error.to_string()).caused_by(error))?;
                moved.config.url = BucketUrl::File(path);
            }
            _ => {}
        }
        if !bucket.is_empty() {
            let url = self.config.url.to_string();
            let scheme = url.split_once("://").map_or("s3", |(scheme, _)| scheme);
            moved.config.url = BucketUrl::parse(&format!("{scheme}://{bucket}")).map_err(|error| wrong(error.cause))?;
            moved.bucket_name = bucket.to_owned();
        }
        if !root.is_empty() && self.provider != Provider::Local {
            moved.root = root_in_bucket(root);
        }
        Ok(moved)
    }

    /// Whether both locations are in the same bucket, or both local directories that Milvus sees, so that Milvus can
    /// read backups in place.
    pub fn is_one_with(&self, other: &StorageSettings) -> bool {
        let a = &self.config;
        let b = &other.config;
        match (&a.url, &b.url) {
            (BucketUrl::File(a), BucketUrl::File(b)) => {
                self.path_in_milvus(a).is_some() && other.path_in_milvus(b).is_some()
            }
            _ => a.url == b.url && a.endpoint == b.endpoint,
        }
    }

    /// Converts a key relative to the root into the path that Milvus expects: an absolute path, or the full key in the
    /// bucket.
    pub fn for_milvus(&self, key: &str) -> String {
        match &self.config.url {
            BucketUrl::File(path) => {
                format!("{}/{key}", self.path_in_milvus(path).as_ref().unwrap_or(path).display())
            }
            _ if self.root.is_empty() => key.to_owned(),
            _ => format!("{}/{key}", self.root),
        }
    }

    /// Milvus's path for a directory of this host; `None` if it is outside of Milvus's volume.
    fn path_in_milvus(&self, path: &Path) -> Option<PathBuf> {
        let Some(volume) = &self.volume else { return Some(path.to_owned()) };
        let below = path.strip_prefix(&volume.on_host).ok()?;
        let is_inside = below.components().all(|part| part != Component::ParentDir);
        is_inside.then(|| volume.in_milvus.components().chain(below.components()).collect())
    }
}

/// A configuration section of a storage, and the section that it inherits unset values from.
struct Section<'s> {
    get: &'s Get<'s>,
    name: &'s str,
    inherits: Option<&'s str>,
}

impl Section<'_> {
    /// The full name of a key.
    fn at(&self, key: &str) -> String {
        format!("{}.{key}", self.name)
    }

    /// A value of this section itself.
    fn own(&self, key: &str) -> Option<String> {
        self.get.text(&self.at(key))
    }

    /// A value of this section, or else the inherited one.
    fn text(&self, key: &str) -> Option<String> {
        let inherited = || {
            let from = self.inherits?;
            if key == "rootPath" {
                return None;
            }
            self.get.text(&format!("{from}.{key}"))
        };
        self.own(key).or_else(inherited)
    }

    fn secret(&self, key: &str) -> Option<SecretSource> {
        self.text(key).map(|value| SecretSource::Given(Secret::new(value)))
    }

    fn wrong(&self, key: &str, why: String) -> Error {
        self.get.wrong(&self.at(key), why)
    }
}

/// Reads the section of a storage, whose unset values come from the section `inherits`.
pub(super) fn storage(get: &Get<'_>, name: &str, inherits: Option<&str>) -> Result<StorageSettings> {
    let section = Section { get, name, inherits };
    let kind = section.text("provider").unwrap_or_default().to_ascii_lowercase();
    let provider = provider(&section, &kind)?;
    // Instance credentials are specific to a cloud: never use those of another provider.
    let own_keys = inherits.is_some() && section.own("auth.accessKeyID").is_some();
    let inherited = || if own_keys { None } else { section.text("auth.type") };
    let auth = section.own("auth.type").or_else(inherited).unwrap_or_default().to_ascii_lowercase();
    let by_machine = matches!(auth.as_str(), "iam" | "default");
    let provider = match provider {
        Provider::S3 if kind == "gcp" && (by_machine || auth == "service_account") => Provider::Gcs,
        Provider::S3VirtualHost if by_machine => {
            let own = section.at("auth.type");
            let key = if get.text(&own).is_some() { own } else { "milvus.storage.auth.type".to_owned() };
            let why = format!(
                "IAM is not supported for `{kind}`; use accessKeyID and secretAccessKey instead, with sessionToken if \
                 they are temporary"
            );
            return Err(get.wrong(&key, why));
        }
        other => other,
    };
    if provider == Provider::Local {
        return directory(&section, kind);
    }
    let bucket_name = section.text("bucketName").unwrap_or_default();
    let url = match provider {
        Provider::Gcs => format!("gs://{bucket_name}"),
        Provider::Azure => format!("az://{bucket_name}"),
        _ => format!("s3://{bucket_name}"),
    };
    let url = BucketUrl::parse(&url).map_err(|error| section.wrong("bucketName", error.cause))?;
    let mut config = BucketConfig::new(url);
    config.region = section.text("region");
    let ca_file = section.own("caCertPath").or(get.text("eyrie.storage.caCertPath")).or(section.text("caCertPath"));
    config.ca_file = ca_file.map(PathBuf::from);
    let seen_by_milvus = set_endpoint(&section, provider, &mut config)?;
    set_credentials(&section, provider, &kind, by_machine, &mut config);
    let root = root_in_bucket(&section.text("rootPath").unwrap_or_default());
    let source_token = section.own("sourceSASToken").filter(|_| provider == Provider::Azure).map(Secret::new);
    Ok(StorageSettings { provider, kind, seen_by_milvus, config, root, bucket_name, volume: None, source_token })
}

fn provider(section: &Section<'_>, kind: &str) -> Result<Provider> {
    Ok(match kind {
        "local" => Provider::Local,
        "minio" | "s3" | "aws" | "gcp" => Provider::S3,
        "ali" | "aliyun" | "alibaba" | "alicloud" | "tc" | "tencent" | "hwc" => Provider::S3VirtualHost,
        "gcpnative" => Provider::Gcs,
        "azure" => Provider::Azure,
        other => {
            let why = format!(
                "`{other}` is not a supported provider; use local, minio, s3, aws, gcp, gcpnative, azure, ali, tc or \
                 hwc"
            );
            return Err(section.wrong("provider", why));
        }
    })
}

fn directory(section: &Section<'_>, kind: String) -> Result<StorageSettings> {
    let absolute = |key: &str, path: &str| {
        eyrie_text::path(path).map_err(|why| section.wrong(key, why.to_string()))?;
        std::path::absolute(path).map_err(|error| section.wrong(key, error.to_string()))
    };
    let root = section.text("rootPath").unwrap_or_default();
    let in_milvus = section.own("localPath").map(|path| absolute("localPath", &path)).transpose()?;
    let on_host = match &in_milvus {
        // `localPath` is the only directory that was given.
        Some(path) if root.is_empty() || root == DEFAULT_ROOT => path.clone(),
        _ => absolute("rootPath", &root)?,
    };

    let in_milvus = in_milvus.filter(|path| *path != on_host);
    let volume = in_milvus.map(|in_milvus| Volume { on_host: on_host.clone(), in_milvus });
    Ok(StorageSettings::local(kind, BucketConfig::new(BucketUrl::File(on_host)), volume))
}

/// Sets the endpoint of a bucket, if it does not follow from the provider; returns the endpoint for Milvus, if that
/// differs.
fn set_endpoint(section: &Section<'_>, provider: Provider, config: &mut BucketConfig) -> Result<Option<String>> {
    let address = section.text("address").unwrap_or_default();
    let port: u16 = match section.text("port") {
        Some(port) => {
            let number = eyrie_text::integer(&port).and_then(|number| u16::try_from(number).ok());
            number.ok_or_else(|| section.wrong("port", format!("`{port}` is not a valid port")))?
        }
        None => 9000,
    };
    let secure = match section.text("useSSL") {
        None => false,
        Some(value) => eyrie_text::truth(&value)
            .ok_or_else(|| section.wrong("useSSL", format!("`{value}` is neither true nor false")))?,
    };
    // A different store has a different endpoint for Milvus, too.
    let other_store = section.inherits.is_some() && section.own("address").is_some();
    let seen_by_milvus = if other_store { section.own("milvusAddress") } else { section.text("milvusAddress") };
    let seen_by_milvus = seen_by_milvus.map(|address| {
        let port =
            section.text("milvusPort").and_then(|port| u16::try_from(eyrie_text::integer(&port)?).ok()).unwrap_or(port);
        endpoint(&address, port, secure)
    });
    // For cloud providers, the endpoint follows from bucket and region.
    let own = match provider {
        Provider::S3 => address.is_empty() || address.ends_with("amazonaws.com"),
        // The sample file has MinIO's address here, which is ignored; any other address is an emulator.
        Provider::Gcs => {
            address.is_empty() || address.ends_with("googleapis.com") || (address == "localhost" && port == 9000)
        }
        Provider::Azure => true,
        _ => address.is_empty(),
    };
    if !own {
        config.endpoint = Some(endpoint(&address, port, secure));
        config.path_style = (provider != Provider::Gcs).then_some(provider != Provider::S3VirtualHost);
    }
    Ok(seen_by_milvus)
}

fn set_credentials(section: &Section<'_>, provider: Provider, kind: &str, by_machine: bool, config: &mut BucketConfig) {
    match provider {
        Provider::Gcs => {
            // Sample files for `gcp` name a file that does not exist; milvus-backup ignores it with IAM, too.
            let file = if !(by_machine && kind == "gcp") { section.text("auth.credentialsFile") } else { None };
            config.secret_key = file.map(|file| SecretSource::File(PathBuf::from(file)));
        }
        Provider::Azure => {
            config.access_key = section.secret("accountName").or_else(|| section.secret("auth.accessKeyID"));
            if !by_machine {
                config.secret_key =
                    section.secret("auth.accountKey").or_else(|| section.secret("auth.secretAccessKey"));
            }
        }
        _ if by_machine => {}
        _ => {
            config.access_key = section.secret("auth.accessKeyID");
            config.secret_key = section.secret("auth.secretAccessKey");
            config.session_token = section.secret("auth.sessionToken");
        }
    }
}

fn root_in_bucket(root: &str) -> String {
    root.split('/').filter(|part| !part.is_empty() && *part != ".").collect::<Vec<_>>().join("/")
}

fn endpoint(address: &str, port: u16, secure: bool) -> String {
    if address.contains("://") {
        return address.trim_end_matches('/').to_owned();
    }
    let address = in_url(address);
    let scheme = if secure { "https" } else { "http" };
    let usual = if secure { 443 } else { 80 };
    if port == usual { format!("{scheme}://{address}") } else { format!("{scheme}://{address}:{port}") }
}

/// Formats a host for a URL: an IPv6 address in brackets. Host and port are separate settings, so this is unambiguous.
pub(super) fn in_url(host: &str) -> String {
    if host.parse::<std::net::Ipv6Addr>().is_ok() { format!("[{host}]") } else { host.to_owned() }
}
