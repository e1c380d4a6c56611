//! The settings of Pulsar.

use std::fmt;

use eyrie_object_storage::bucket::SecretSource;

use crate::network::{check_addresses, host_of};
use crate::{BrokerTls, Error, Result};

/// How to connect to Pulsar.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PulsarConfig {
    /// `host:port` of one or more brokers or proxies; Milvus's `pulsar.address` and `pulsar.port`.
    pub brokers: Vec<String>,
    /// `tenant/namespace`; Milvus's `pulsar.tenant` and `pulsar.namespace`.
    pub namespace: String,
    /// The URL of the admin API, if it is not at Pulsar's default port of the first broker.
    pub admin: Option<String>,
    /// Present if the brokers expect TLS. A client certificate also authenticates the client.
    pub tls: Option<BrokerTls>,
    /// Present if the brokers expect a token. It is read again for each connection.
    pub token: Option<SecretSource>,
}

impl PulsarConfig {
    /// The namespace of a Milvus that names none.
    pub const DEFAULT_NAMESPACE: &str = "public/default";

    /// Parses `HOST:PORT,HOST:PORT/TENANT/NAMESPACE`, whose path may be missing.
    pub(crate) fn parse(address: &str, has_tls: bool) -> Self {
        let (brokers, namespace) = address.split_once('/').unwrap_or((address, ""));
        Self {
            brokers: brokers.split(',').map(str::to_owned).collect(),
            namespace: if namespace.is_empty() { Self::DEFAULT_NAMESPACE } else { namespace }.to_owned(),
            admin: None,
            tls: has_tls.then(BrokerTls::default),
            token: None,
        }
    }

    pub(crate) fn check(&self) -> Result<()> {
        check_addresses("Pulsar", &self.brokers, "pulsar:6650")?;
        let is_name = |name: &str| {
            !name.is_empty() && name.chars().all(|letter| letter.is_ascii_alphanumeric() || "-_.=:".contains(letter))
        };
        if !self.namespace.split_once('/').is_some_and(|(tenant, namespace)| is_name(tenant) && is_name(namespace)) {
            return Err(Error::config("Pulsar's namespace must be TENANT/NAMESPACE, such as public/default"));
        }
        let is_url = |url: &String| (url.starts_with("http://") || url.starts_with("https://")) && !url.contains('@');
        if !self.admin.iter().all(is_url) {
            return Err(Error::config(
                "Pulsar's `admin` must be a URL without credentials, such as http://pulsar:8080",
            ));
        }
        self.tls.iter().try_for_each(BrokerTls::check)
    }

    /// The URL that Pulsar's clients take.
    pub(crate) fn service_url(&self) -> String {
        format!("pulsar{}://{}", if self.tls.is_some() { "+ssl" } else { "" }, self.brokers.join(","))
    }

    /// The complete name of a channel's topic.
    pub(crate) fn name_topic(&self, channel: &str) -> String {
        format!("persistent://{}/{channel}", self.namespace)
    }

    /// The command that makes Pulsar keep messages as long as Milvus's chart does.
    pub(crate) fn retention_command(&self) -> String {
        format!("pulsar-admin namespaces set-retention {} --time 7d --size 8G", self.namespace)
    }

    pub(super) fn admin_url(&self) -> String {
        let host = self.brokers.first().map_or("", |broker| host_of(broker));
        match (&self.admin, &self.tls) {
            (Some(url), _) => url.trim_end_matches('/').to_owned(),
            (None, Some(_)) => format!("https://{host}:8443"),
            (None, None) => format!("http://{host}:8080"),
        }
    }
}

/// Formats the address, which has no secrets.
impl fmt::Display for PulsarConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.service_url())?;
        if self.namespace == Self::DEFAULT_NAMESPACE { Ok(()) } else { write!(f, "/{}", self.namespace) }
    }
}
