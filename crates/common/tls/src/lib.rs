//! TLS for clients of etcd, Milvus, brokers and buckets. A certificate that works with etcd must work here.

mod certificate;
mod client;

pub use self::certificate::{CertificateNames, CertificateUsage, is_trusted_by_go};
pub use self::client::{HandshakeError, Tls, TlsFileError, TlsFiles, identity};
