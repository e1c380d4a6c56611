//! Why TLS cannot be set up.

use std::io;
use std::path::PathBuf;

use eyrie_text::Flaw;
use eyrie_tls::TlsFileError;
use rustls::pki_types::pem;
use rustls::server::VerifierBuilderError;
use x509_parser::error::X509Error;
use x509_parser::nom;

/// A file or a setting of TLS that cannot be used. Every error about a file names it.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    #[error("cannot read {}: {source}{}", .file.display(), advise_reading(.source))]
    Unreadable { file: PathBuf, source: io::Error },
    #[error("{} cannot be used: {source}", .file.display())]
    NotText { file: PathBuf, source: Flaw },
    #[error("{} is not in PEM format: {source}", .file.display())]
    NotPem { file: PathBuf, source: pem::Error },
    #[error("{} does not contain an unencrypted private key in PEM format (-----BEGIN PRIVATE KEY-----)", .file.display())]
    NoKey { file: PathBuf, source: pem::Error },
    #[error(
        "unsupported key in {} ({source}); supported are RSA with at least 2048 bits, ECDSA P-256 and P-384, and Ed25519",
        .file.display()
    )]
    UnsupportedKey { file: PathBuf, source: rustls::Error },
    #[error(
        "{} is not the key of the certificate in {}: the private key does not match the public key. Use the key that \
         belongs to the certificate",
        .key.display(), .cert.display()
    )]
    KeyMismatch { key: PathBuf, cert: PathBuf },
    #[error("{} does not contain a certificate in PEM format (-----BEGIN CERTIFICATE-----)", .file.display())]
    NoCertificate { file: PathBuf },
    #[error("cannot read {}: {why:?}", .file.display())]
    InvalidCertificate { file: PathBuf, why: rustls::CertificateError },
    #[error("{} contains an invalid certificate: {source}", .file.display())]
    InvalidCa { file: PathBuf, source: rustls::Error },
    #[error(
        "cannot verify client certificates: this system has no CA certificates. Set --trusted-ca-file \
         (--peer-trusted-ca-file)"
    )]
    NoSystemCa,
    #[error(
        "{} is not a certificate revocation list in PEM (-----BEGIN X509 CRL-----) or DER format: {source}",
        .file.display()
    )]
    InvalidRevocationList { file: PathBuf, source: nom::Err<X509Error> },
    #[error("cannot verify client certificates: {0}")]
    Verifier(#[from] VerifierBuilderError),
    #[error("TLS for {side} requires a certificate and its key")]
    NoKeyPair { side: &'static str },
    #[error("the configured TLS versions and cipher suites do not match: {0}")]
    VersionMismatch(#[source] rustls::Error),
    #[error("unexpected TLS cipher suite {0:?}")]
    UnknownSuite(String),
    #[error(
        "--cipher-suites contains no supported suite for TLS 1.2, and --tls-max-version excludes TLS 1.3; add at least \
         one of {}",
        .offered.join(", ")
    )]
    NoSuite { offered: Vec<&'static str> },
    #[error(transparent)]
    Client(#[from] TlsFileError),
    #[error(transparent)]
    DataDir(eyrie_disk::Error),
    #[error(
        "--auto-tls stores its certificate in the data directory, but {} is not a data directory of Eyrie",
        .dir.display()
    )]
    ForeignDataDir { dir: PathBuf },
    #[error("--self-signed-cert-validity is 0: a certificate must be valid for at least 1 year")]
    NoValidity,
    #[error("cannot create a certificate: {0}")]
    Generate(#[from] rcgen::Error),
    #[error(
        "cannot write {} for the automatic certificate: {source}. No data is lost. Check the disk and the permissions of \
         the data directory, then start this member again",
        .file.display()
    )]
    Unwritable { file: PathBuf, source: io::Error },
}

fn advise_reading(error: &io::Error) -> &'static str {
    match error.kind() {
        io::ErrorKind::PermissionDenied => "; the user that runs this process needs read permission (check with ls -l)",
        io::ErrorKind::NotFound => "; check the path",
        _ => "",
    }
}
