//! Finds what Milvus's settings do not say: its login, the name in its certificate, and who gets notices.

use std::io::IsTerminal;

use eyrie_deployment::Result;
use eyrie_deployment::init::config::Access;
use eyrie_deployment::init::{AgentFiles, Milvus};
use eyrie_deployment::settings::{Login, Secret};
use x509_parser::extensions::GeneralName;
use x509_parser::pem::parse_x509_pem;

use super::invalid;

const PASSWORD_VARIABLE: &str = "MILVUS_PASSWORD";
/// How a user gives the login.
pub(super) const LOGIN_ADVICE: &str =
    "set MILVUS_PASSWORD to the password of a Milvus user, then run the same command with --milvus-user NAME";

#[derive(clap::Args)]
#[allow(clippy::doc_markdown, reason = "the comments are the help")]
pub(super) struct AccessFlags {
    /// Milvus user. The password is read from $MILVUS_PASSWORD, or from a prompt [default: root, with Milvus's initial
    /// password]
    #[arg(long, value_name = "NAME")]
    milvus_user: Option<String>,
    /// Send alarms to this webhook: Slack, Teams, Feishu, Lark, DingTalk, PagerDuty, or any other; may be repeated
    #[arg(long, value_name = "URL")]
    pub(super) notify: Vec<String>,
}

impl AccessFlags {
    /// The login of the flag and the variable, if one of them is given and Milvus needs one.
    pub(super) fn read_login(&self, milvus: &Milvus) -> Result<Option<Login>> {
        let password = std::env::var(PASSWORD_VARIABLE).ok().filter(|password| !password.is_empty());
        let name = self.milvus_user.as_deref();
        match (name, password) {
            (None, _) if !milvus.settings.requires_login => Ok(None),
            (None, None) => Ok(None),
            (_, Some(password)) => {
                Ok(Some(Login { name: name.unwrap_or("root").into(), secret: Secret::new(&password) }))
            }
            (Some(name), None) => ask_login(Some(name)).map(Some).ok_or_else(|| {
                invalid(
                    "--milvus-user needs a password",
                    format!("set the variable {PASSWORD_VARIABLE} to the password"),
                )
            }),
        }
    }
}

/// What an earlier run has installed, changed by the login and the webhooks that the user has given.
pub(super) fn choose_access(
    milvus: &Milvus,
    installed: &AgentFiles,
    login: Option<Login>,
    webhooks: &[String],
) -> Result<Access> {
    let is_web = |address: &String| ["https://", "http://"].iter().any(|scheme| address.starts_with(scheme));
    if !webhooks.iter().all(is_web) {
        return Err(invalid("--notify is not a URL", "pass a webhook URL that begins with https://"));
    }

    let mut access = Access::of(installed);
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

/// `None` without a terminal, or for an empty password.
pub(super) fn ask_login(name: Option<&str>) -> Option<Login> {
    if !std::io::stdin().is_terminal() {
        return None;
    }
    let name = match name {
        Some(name) => name.to_owned(),
        None => ask("Milvus requires authentication. User [root]: ").unwrap_or_else(|| "root".to_owned()),
    };

    let password = ask_hidden(&format!("Password of {name} in Milvus: "))?;
    Some(Login { name, secret: Secret::new(&password) })
}

/// Reads a line from the terminal without showing it. `None` for an empty one.
pub(in crate::backup) fn ask_hidden(prompt: &str) -> Option<String> {
    eprint!("{prompt}");
    let typed = eyrie_ctl::read_hidden_line();
    eprintln!();
    typed.ok().filter(|line| !line.is_empty())
}

fn ask(prompt: &str) -> Option<String> {
    eprint!("{prompt}");
    std::io::stdin().lines().next()?.ok().filter(|line| !line.is_empty())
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
