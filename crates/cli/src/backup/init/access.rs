//! Reads Milvus's login and the receivers of notices from flags, the environment and the terminal.

use std::io::IsTerminal;

use eyrie_deployment::Result;
use eyrie_deployment::init::Milvus;
use eyrie_milvus_settings::{Login, Secret};

use super::invalid;

const PASSWORD_VARIABLE: &str = "MILVUS_PASSWORD";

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
    /// Request this URL every minute while all is well, so that a service such as Healthchecks.io or Uptime Kuma notices an
    /// agent that is gone
    #[arg(long, value_name = "URL")]
    pub(super) heartbeat: Option<String>,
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

pub(super) fn ask(prompt: &str) -> Option<String> {
    eprint!("{prompt}");
    std::io::stdin().lines().next()?.ok().filter(|line| !line.is_empty())
}
