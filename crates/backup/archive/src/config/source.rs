//! How to connect to the source's etcd.

use std::path::PathBuf;

use eyrie_api::client::{Address, Config, User};
use eyrie_tls::{Tls, TlsFiles};

use super::invalid;
use crate::limits::MESSAGE_LEN_MAX;
use crate::{Error, ErrorKind, Result};

/// Connection settings of an etcd cluster.
#[derive(Debug, Clone, Default)]
pub struct SourceConfig {
    /// Client URLs; at least one.
    pub endpoints: Vec<String>,
    /// CA certificates of the servers; empty: the system's.
    pub ca_file: String,
    /// Client certificate.
    pub cert_file: String,
    /// Private key of the client certificate.
    pub key_file: String,
    /// Skips verification of server certificates.
    pub insecure_skip_verify: bool,
    /// User to authenticate as.
    pub user: Option<User>,
    /// Directory for the temporary file of a full snapshot; empty: the system's temporary directory.
    pub temp_dir: PathBuf,
}

impl super::Config {
    /// The source's client configuration, with the password read.
    ///
    /// # Errors
    /// The secret can't be read.
    pub fn source(&self) -> Result<SourceConfig> {
        let section = &self.source;
        let text = |path: &Option<PathBuf>| path.as_ref().map(|path| path.display().to_string()).unwrap_or_default();
        let user = match (&section.user, &section.password) {
            (Some(name), Some(secret)) => Some(User {
                name: name.clone(),
                password: secret.resolve().map_err(|error| invalid(error.cause))?.reveal().to_owned(),
            }),
            _ => None,
        };
        Ok(SourceConfig {
            endpoints: section.endpoints.clone(),
            ca_file: text(&section.ca_file),
            cert_file: text(&section.cert_file),
            key_file: text(&section.key_file),
            insecure_skip_verify: section.insecure_skip_verify,
            user,
            temp_dir: section.temp_dir.clone().unwrap_or_default(),
        })
    }
}

impl SourceConfig {
    /// The settings of a client, with the certificates read.
    ///
    /// # Errors
    /// Invalid files or endpoints.
    pub fn client(&self) -> Result<Config> {
        if self.endpoints.is_empty() {
            return Err(unusable_settings("no endpoints are set")
                .advise("set `endpoints` in the section `source`, or pass --etcd URL"));
        }
        let files = TlsFiles {
            cacert: self.ca_file.clone(),
            cert: self.cert_file.clone(),
            key: self.key_file.clone(),
            insecure_transport: true,
            insecure_skip_verify: self.insecure_skip_verify,
        };
        let tls = Tls::read(&files).map_err(|error| unusable_settings(error.to_string()).caused_by(error))?;
        let mut client = Config::new(self.endpoints.iter().map(Address::new).collect(), tls);
        client.user = self.user.clone();
        client.reply_bytes_max = MESSAGE_LEN_MAX;
        Ok(client)
    }
}

/// The source can't be used as configured.
pub fn unusable_settings(cause: impl Into<String>) -> Error {
    Error::new(ErrorKind::SourceConfig, cause).context("cannot use the source as configured")
}
