//! The flags that name the archive's keys.

use std::path::PathBuf;

use eyrie_agent::init::keys::KeyChoice;

#[derive(clap::Args)]
pub(super) struct KeyFlags {
    /// File with the private key; it is created for a new archive. The agent gets a copy for its drills
    /// [default: eyrie-backup.key]
    #[arg(long, value_name = "FILE")]
    identity: Option<PathBuf>,
    /// Encrypt for this public key, and give the agent no private key; the agent then cannot run drills. May be
    /// repeated
    #[arg(long, value_name = "age1...", conflicts_with = "identity")]
    recipient: Vec<String>,
}

impl KeyFlags {
    pub(super) fn to_choice(&self) -> KeyChoice {
        KeyChoice { identity: self.identity.clone(), recipients: self.recipient.clone() }
    }
}
