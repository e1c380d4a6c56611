//! How to reach a Milvus.

use eyrie_object_storage::bucket::Secret;

/// Connection to Milvus.
#[derive(Debug, Clone)]
pub struct MilvusSettings {
    /// Hostname or IP address.
    pub address: String,
    /// gRPC port.
    pub port: u16,
    /// User name, if authentication is enabled.
    pub user: Option<String>,
    pub password: Option<Secret>,
    /// TLS mode.
    pub tls: Tls,
    /// CA certificates for Milvus's server certificate (PEM).
    pub ca: Option<String>,
    /// Expected name in Milvus's certificate, if it differs from the address.
    pub server_name: Option<String>,
    /// Client certificate and private key.
    pub identity: Option<(String, String)>,
    /// Base URL of the REST API, which Milvus 2.4 and newer use for imports.
    pub rest: String,
    /// Base URL of the management API, which pauses garbage collection and shows hidden fields.
    pub management: String,
}

/// TLS mode of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Tls {
    /// No TLS.
    Disabled,
    /// The server presents a certificate.
    Server,
    /// Server and client present certificates.
    Mutual,
}

impl Tls {
    /// The URL of a server in this mode. An IPv6 address gets brackets.
    pub fn url(self, host: &str, port: u16) -> String {
        let scheme = if self == Tls::Disabled { "http" } else { "https" };
        let host = if host.contains(':') && !host.starts_with('[') { format!("[{host}]") } else { host.to_owned() };
        format!("{scheme}://{host}:{port}")
    }
}
