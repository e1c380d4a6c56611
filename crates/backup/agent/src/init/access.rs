//! Chooses what Milvus's settings do not say: its login, the name in its certificate, and who gets notices.

use eyrie_deployment::Result;
use eyrie_deployment::init::config::Access;
use eyrie_deployment::init::{AgentFiles, Milvus};
use eyrie_milvus_settings::{Login, Secret};
use x509_parser::extensions::GeneralName;
use x509_parser::pem::parse_x509_pem;

use super::invalid;

/// How a user gives the login.
pub const LOGIN_ADVICE: &str =
    "set MILVUS_PASSWORD to the password of a Milvus user, then run the same command with --milvus-user NAME";

/// What an earlier run has installed, changed by the login and the webhooks that the user has given.
pub(super) fn choose_access(
    milvus: &Milvus,
    installed: &AgentFiles,
    login: Option<Login>,
    request: &super::InitRequest,
) -> Result<Access> {
    let super::InitRequest { webhooks, heartbeat, .. } = request;
    let is_web = |address: &String| ["https://", "http://"].iter().any(|scheme| address.starts_with(scheme));
    if !webhooks.iter().all(is_web) {
        return Err(invalid("--notify is not a URL", "pass a webhook URL that begins with https://"));
    }

    if !heartbeat.iter().all(is_web) {
        return Err(invalid("--heartbeat is not a URL", "pass a URL that begins with https://"));
    }

    let mut access = Access::of(installed);
    access.heartbeat = heartbeat.as_deref().map(Secret::new).or(access.heartbeat);
    if !webhooks.is_empty() {
        access.webhooks = webhooks.iter().map(|address| Secret::new(address)).collect();
    }
    access.login = login.or(access.login);
    access.server_name = milvus.server_certificates().and_then(find_server_name);
    Ok(access)
}

/// The login with which Milvus began.
pub(super) fn first_login(milvus: &Milvus) -> Option<Login> {
    let settings = &milvus.settings;
    settings.requires_login.then(|| Login { name: "root".to_owned(), secret: settings.first_root_password.clone() })
}

/// A name for which the first certificate is valid. The agent often reaches Milvus under another one.
fn find_server_name(certificates: &str) -> Option<String> {
    let (_, pem) = parse_x509_pem(certificates.as_bytes()).ok()?;
    let certificate = pem.parse_x509().ok()?;
    let names = &certificate.subject_alternative_name().ok()??.value.general_names;
    names.iter().find_map(|name| match name {
        GeneralName::DNSName(name) => Some(name.replace('*', "milvus")),
        GeneralName::IPAddress(bytes) => Some(std::net::IpAddr::from(<[u8; 4]>::try_from(*bytes).ok()?).to_string()),
        _ => None,
    })
}
