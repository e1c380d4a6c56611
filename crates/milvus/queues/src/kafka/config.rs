//! The settings of Kafka.

use eyrie_object_storage::bucket::SecretSource;
use serde::{Deserialize, Serialize};

use crate::network::check_addresses;
use crate::{BrokerTls, Error, Result};

/// How to connect to Kafka.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KafkaConfig {
    /// `host:port` of one or more brokers; Milvus's `kafka.brokerList`.
    pub brokers: Vec<String>,
    /// Present if the brokers expect TLS.
    pub tls: Option<BrokerTls>,
    /// Present if the brokers require authentication.
    pub sasl: Option<KafkaSasl>,
}

/// Credentials for Kafka.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct KafkaSasl {
    /// Milvus's `kafka.saslMechanisms`.
    #[serde(default)]
    pub mechanism: SaslMechanism,
    /// Milvus's `kafka.saslUsername`.
    pub username: String,
    /// Milvus's `kafka.saslPassword`. It is read again for each connection.
    pub password: SecretSource,
}

/// The SASL mechanism that authenticates the user.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum SaslMechanism {
    /// The password is sent as it is.
    #[default]
    #[serde(rename = "PLAIN", alias = "plain")]
    Plain,
    /// SCRAM with SHA-256.
    #[serde(rename = "SCRAM-SHA-256", alias = "scram-sha-256")]
    ScramSha256,
    /// SCRAM with SHA-512.
    #[serde(rename = "SCRAM-SHA-512", alias = "scram-sha-512")]
    ScramSha512,
}

impl KafkaConfig {
    pub(crate) fn check(&self) -> Result<()> {
        check_addresses("Kafka", &self.brokers, "kafka:9092")?;
        if self.sasl.as_ref().is_some_and(|sasl| sasl.username.is_empty()) {
            return Err(Error::config("Kafka's `sasl.username` is empty"));
        }
        self.tls.iter().try_for_each(BrokerTls::check)
    }
}

impl SaslMechanism {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Plain => "PLAIN",
            Self::ScramSha256 => "SCRAM-SHA-256",
            Self::ScramSha512 => "SCRAM-SHA-512",
        }
    }
}
