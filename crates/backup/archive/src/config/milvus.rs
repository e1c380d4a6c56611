//! The section `milvus` of `eyrie.yaml`: where Milvus's objects and its queue are, and how to reach its API.

use std::path::PathBuf;

use eyrie_catalog::Period;
use eyrie_milvus_client::{MilvusSettings, Tls};
use eyrie_milvus_formats::ObjectRoot;
pub use eyrie_milvus_queues::QueueConfig;
use eyrie_object_storage::bucket::{BucketConfig, BucketUrl, SecretSource};
use reqwest::Url;
use serde::{Deserialize, Serialize};

use super::{check_pair, check_path, invalid};
use crate::Result;
use crate::limits::MAX_UNFLUSHED_MIN_MS;

/// The default of Milvus's `proxy.port`.
const PORT_DEFAULT: u16 = 19530;

/// The source of the objects.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub struct MilvusSection {
    /// Milvus's `etcd.rootPath`; default: all instances found, or `by-dev` if there is none yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub root: Option<String>,
    /// Milvus's bucket, without its `minio.rootPath`; for local storage, `file://` and `localStorage.path`.
    #[serde(deserialize_with = "read_bucket")]
    pub bucket: BucketConfig,
    /// Milvus's `minio.rootPath`; ignored for local storage.
    #[serde(default = "root_path")]
    pub root_path: String,
    /// A file with Milvus's settings. The archive keeps the settings without secrets. Default: `milvus.config`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub settings: Option<PathBuf>,
    /// Milvus's version, for a point in time at which Milvus was not running.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// Small objects are stored in packs while at least this many objects are waiting to be copied. 0: never.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pack_from: Option<usize>,
    /// Milvus's message queue, whose messages are archived. Default: only what Milvus has flushed is archived.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub queue: Option<QueueConfig>,
    /// The agent flushes a collection whose unflushed writes reach this age. Default: the agent never flushes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_unflushed: Option<Period>,
    /// Milvus's API, for flushes and for restores of collections: `HOST:PORT`, or with TLS `https://HOST:PORT`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<String>,
    /// A Milvus user, if Milvus's authentication is enabled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// The password of `user`: `!file /path` or `!env NAME`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub password: Option<SecretSource>,
    /// CA certificate of Milvus (PEM); default: the system's CA certificates.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca_file: Option<PathBuf>,
    /// Client certificate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cert_file: Option<PathBuf>,
    /// Private key of the client certificate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key_file: Option<PathBuf>,
    /// The name in Milvus's certificate, if it differs from the host of `address`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub server_name: Option<String>,
}

/// A parsed `milvus.address`.
#[derive(Debug, PartialEq, Eq)]
struct ApiAddress {
    host: String,
    port: u16,
    has_tls: bool,
}

fn root_path() -> String {
    "files".into()
}

impl MilvusSection {
    /// Where the objects are in the bucket.
    pub fn objects_at(&self) -> ObjectRoot {
        match &self.bucket.url {
            BucketUrl::File(path) => ObjectRoot::folder(&path.display().to_string()),
            _ => ObjectRoot::bucket(&self.root_path),
        }
    }

    /// A section with this bucket, and defaults otherwise.
    pub fn of_bucket(bucket: BucketConfig) -> Self {
        Self {
            root: None,
            bucket,
            root_path: root_path(),
            settings: None,
            version: None,
            pack_from: None,
            queue: None,
            max_unflushed: None,
            address: None,
            user: None,
            password: None,
            ca_file: None,
            cert_file: None,
            key_file: None,
            server_name: None,
        }
    }

    pub(super) fn check(&self) -> Result<()> {
        if self.max_unflushed.is_some_and(|limit| limit.millis() < MAX_UNFLUSHED_MIN_MS) {
            return Err(invalid("`milvus.max-unflushed` must be at least 10s: Milvus rejects more frequent flushes"));
        }
        if let Some(queue) = &self.queue {
            queue.check().map_err(|error| invalid(error.cause).context("`milvus.queue`"))?;
        }
        check_pair(["milvus.user", "milvus.password"], [self.user.is_some(), self.password.is_some()])?;
        check_pair(["milvus.cert-file", "milvus.key-file"], [self.cert_file.is_some(), self.key_file.is_some()])?;
        check_path("milvus.ca-file", self.ca_file.as_deref())?;
        check_path("milvus.cert-file", self.cert_file.as_deref())?;
        check_path("milvus.key-file", self.key_file.as_deref())?;

        if self.address.is_some() || self.max_unflushed.is_some() {
            self.api_address()?;
        }
        Ok(())
    }

    /// The settings of a connection to Milvus, with the password read.
    ///
    /// # Errors
    /// The password can't be read.
    pub fn connection(&self) -> Result<MilvusSettings> {
        let ApiAddress { host, port, has_tls } = self.api_address()?;
        let password = self.password.as_ref().map(SecretSource::resolve).transpose();
        let text = |path: &Option<PathBuf>| path.as_ref().map(|path| path.display().to_string());
        let identity = text(&self.cert_file).zip(text(&self.key_file));
        let tls = match identity {
            _ if !has_tls => Tls::Disabled,
            Some(_) => Tls::Mutual,
            None => Tls::Server,
        };

        Ok(MilvusSettings {
            address: host,
            port,
            user: self.user.clone(),
            password: password.map_err(|error| invalid(error.cause).context("`milvus.password`"))?,
            tls,
            ca: text(&self.ca_file),
            server_name: self.server_name.clone(),
            identity,
            rest: String::new(),
            management: String::new(),
        })
    }

    /// The host and the port of `address`, if that is set.
    pub fn host_and_port(&self) -> Option<(String, u16)> {
        self.api_address().ok().map(|address| (address.host, address.port))
    }

    /// Errors do not repeat the address, since it may contain a password.
    fn api_address(&self) -> Result<ApiAddress> {
        let Some(address) = self.address.as_deref().map(str::trim) else {
            return Err(invalid("`milvus.max-unflushed` needs `milvus.address`, such as milvus:19530"));
        };
        if address.contains('@') {
            return Err(invalid("`milvus.address` contains credentials; use `milvus.user` and `milvus.password`"));
        }
        let malformed = || invalid("`milvus.address` must be HOST:PORT, or with TLS https://HOST:PORT");
        let has_tls_settings = self.ca_file.is_some() || self.cert_file.is_some() || self.server_name.is_some();
        let (has_tls, rest) = match address.split_once("://") {
            None => (has_tls_settings, address),
            Some(("https", rest)) => (true, rest),
            Some(("http", rest)) if !has_tls_settings => (false, rest),
            Some(("http", _)) => {
                return Err(invalid("`milvus` has TLS settings, but its `address` begins with http://"));
            }
            Some(_) => return Err(malformed()),
        };

        // with a known scheme, the parser would drop the ports 80 and 443
        let url = Url::parse(&format!("milvus://{rest}")).map_err(|_| malformed())?;
        if !matches!(url.path(), "" | "/") || url.query().is_some() || url.fragment().is_some() {
            return Err(malformed());
        }
        let host = url.host_str().filter(|host| !host.is_empty()).ok_or_else(malformed)?;
        Ok(ApiAddress { host: host.to_owned(), port: url.port().unwrap_or(PORT_DEFAULT), has_tls })
    }
}

/// The agent may be another user than Milvus, and must be able to read what a repair has written for Milvus.
fn read_bucket<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<BucketConfig, D::Error> {
    let bucket: BucketConfig = Deserialize::deserialize(deserializer)?;
    Ok(BucketConfig { inherits_readers: matches!(bucket.url, BucketUrl::File(_)), ..bucket })
}

#[cfg(test)]
mod tests {
    use eyrie_test_support::assert_says;

    use super::*;
    use crate::config::Config;

    fn parse(settings: &str) -> Result<MilvusSection> {
        let text = format!("source: {{endpoints: [a]}}\narchive: 'memory:'\nmilvus: {{bucket: 'memory:', {settings}}}");
        Ok(Config::parse(&text)?.milvus.unwrap())
    }

    #[test]
    fn address_and_certificates_select_port_and_tls() {
        for (settings, expected) in [
            ("address: milvus", ("milvus", 19530, Tls::Disabled)),
            ("address: 'http://[fd00::1]:80/'", ("[fd00::1]", 80, Tls::Disabled)),
            ("address: 'https://milvus:443'", ("milvus", 443, Tls::Server)),
            ("address: 'milvus:1', ca-file: /ca", ("milvus", 1, Tls::Server)),
            ("address: 'milvus:1', cert-file: /cert, key-file: /key", ("milvus", 1, Tls::Mutual)),
        ] {
            let connection = parse(settings).unwrap().connection().unwrap();
            assert_eq!((connection.address.as_str(), connection.port, connection.tls), expected, "{settings}");
        }
    }

    #[test]
    fn invalid_settings_are_named_without_their_secrets() {
        assert_says!(parse("max-unflushed: 60s").unwrap_err(), "address_is_needed");
        assert_says!(parse("max-unflushed: 9s, address: milvus").unwrap_err(), "period_is_too_short", "10s");
        let login = parse("address: 'root:hunter2@milvus:19530'").unwrap_err().to_string();
        assert_says!(login, "address_has_credentials");
        assert!(!login.contains("hunter2"), "{login}");

        for (settings, expected) in [
            ("address: 'root:hunter2'", "HOST:PORT"),
            ("address: 'milvus:19530/db'", "HOST:PORT"),
            ("address: ''", "HOST:PORT"),
            ("address: 'http://milvus', ca-file: /ca", "http://"),
            ("address: milvus, user: root", "`milvus.password`"),
            ("address: milvus, user: root, password: hunter2", "!file"),
            ("address: milvus, key-file: /key", "`milvus.cert-file`"),
        ] {
            let message = parse(settings).unwrap_err().to_string();
            assert!(message.contains(expected) && !message.contains("hunter2"), "{settings}: {message}");
        }
    }
}
