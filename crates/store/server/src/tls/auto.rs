//! `--auto-tls`: a self-signed certificate that the member generates. It encrypts connections, but does not
//! authenticate.

use std::fs::{DirBuilder, OpenOptions};
use std::io::Write;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::Path;
use std::time::Duration;

use eyrie_basics::UnixMillis;
use eyrie_disk::datadir::Kind;
use rcgen::{
    CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, KeyPair, KeyUsagePurpose,
    PKCS_ECDSA_P256_SHA256,
};

use crate::config::{Address, Config, TlsConfig, Url};
use crate::errors::TlsError;
use crate::tls::files;
use crate::tls::server::Side;
use crate::{log_info, log_warn};

const DAY_SECS: u64 = 86_400;

/// The settings with the certificate and key in `fixtures/client` or `fixtures/peer` of the data directory, which are
/// generated if missing.
///
/// # Errors
/// The files cannot be generated or written.
pub(super) fn generate(given: &TlsConfig, side: Side, urls: &[Url], config: &Config) -> Result<TlsConfig, TlsError> {
    // The start of the store handles other directories; do not add files to one that is not Eyrie's.
    let ours = [Kind::Absent, Kind::Empty, Kind::Unfinished];
    let kind = config.inspect_data_dir().map_err(TlsError::DataDir)?;
    if !ours.contains(&kind) && !matches!(kind, Kind::Eyrie { .. }) {
        return Err(TlsError::ForeignDataDir { dir: config.data_dir.clone() });
    }

    let folder = config.data_dir.join("fixtures").join(match side {
        Side::Clients => "client",
        Side::Peers => "peer",
    });
    let cert = folder.join("cert.pem");
    let key = folder.join("key.pem");
    if let Some(why) = unusable(&cert, &key) {
        if cert.exists() || key.exists() {
            log_warn!("replacing the automatic certificate", "cert-file" = cert.display().to_string(), "reason" = &why);
        }
        make(&cert, &key, &folder, urls, config.tls.self_signed_cert_validity_years)?;
    }
    Ok(TlsConfig { cert_file: Some(cert), key_file: Some(key), ..given.clone() })
}

/// Why an existing certificate or key cannot be used; etcd may have generated a key type that is not supported here.
fn unusable(cert: &Path, key: &Path) -> Option<String> {
    let pair = match files::key_pair(cert, key) {
        Ok(pair) => pair,
        Err(why) => return Some(why.to_string()),
    };
    let ends = files::parse(pair.cert.first()?)?.validity().not_after.timestamp();
    (ends <= now_secs() as i64).then(|| "it has expired".into())
}

fn make(cert: &Path, key: &Path, folder: &Path, urls: &[Url], years: u32) -> Result<(), TlsError> {
    if years == 0 {
        return Err(TlsError::NoValidity);
    }
    let hosts: Vec<String> = urls
        .iter()
        .filter_map(|url| match &url.address {
            Address::Tcp(host, _) if !host.is_empty() => Some(host.clone()),
            _ => None,
        })
        .collect();
    let mut params = CertificateParams::new(hosts)?;
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::OrganizationName, "etcd");
    params.key_usages = vec![KeyUsagePurpose::KeyEncipherment, KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    let today = now_secs() / DAY_SECS;
    let beginning_of = |day: u64| rcgen::date_time_ymd(1970, 1, 1) + Duration::from_secs(day * DAY_SECS);
    params.not_before = beginning_of(today);
    // Limited, since certificates support no year after 9999.
    params.not_after = beginning_of(today + u64::from(years.min(1000)) * 365);
    let pair = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
    let made = params.self_signed(&pair)?;
    DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(folder)
        .map_err(|source| TlsError::Unwritable { file: folder.into(), source })?;
    write(key, &pair.serialize_pem(), 0o600)?;
    write(cert, &made.pem(), 0o644)?;
    log_info!(
        "created a self-signed certificate: connections are encrypted, but clients cannot verify this server",
        "cert-file" = cert.display().to_string(),
        "valid-days" = u64::from(years) * 365
    );
    Ok(())
}

fn write(file: &Path, text: &str, mode: u32) -> Result<(), TlsError> {
    let cannot = |source| TlsError::Unwritable { file: file.into(), source };
    // Removed first, so that the new file does not keep the mode of one that others can read.
    match std::fs::remove_file(file) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => return Err(cannot(error)),
        _ => {}
    }
    let mut open = OpenOptions::new().write(true).create_new(true).mode(mode).open(file).map_err(cannot)?;
    open.write_all(text.as_bytes()).and_then(|()| open.sync_all()).map_err(cannot)
}

fn now_secs() -> u64 {
    UnixMillis::now().seconds()
}
