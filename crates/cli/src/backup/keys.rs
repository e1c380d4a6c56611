//! `keys`: lists, adds, removes and rotates the recipients of an archive.

use std::path::PathBuf;

use eyrie_archive::{Archive, Result, ring_name};
use eyrie_capture::maintenance::keys::{self, KeyChange};
use eyrie_catalog::keys::{KeyAccess, KeyPlan};
use eyrie_object_storage::crypto::Recipients;
use eyrie_text::{ArchiveFlags, command};
use serde_json::{Value, json};

use super::settings::{Settings, identities};
use super::{DONE, Exit, FAILED, Output, conclude, invalid};

#[derive(clap::Args)]
#[command(after_help = "\
Common tasks:
  See who can read what:  eyrie backup keys list
  Replace a key:          eyrie backup keys rotate --from age1old... --to age1new... --identity old.key
  Add a key:              eyrie backup keys add age1new... --identity current.key
  Remove a key:           eyrie backup keys remove age1old...

No file is re-encrypted. A new key gets access to the earlier private keys. A removed key still reads the earlier files.

Exit code: 0 done, 1 failed or not complete (the output says what to do), 2 nothing was done.")]
pub(super) struct Keys {
    #[command(subcommand)]
    command: Command,
}

#[derive(clap::Subcommand)]
enum Command {
    /// Show every key of the archive and what it can read
    List(Common),
    /// Let more keys read the archive, including its earlier files
    Add {
        /// Public keys to add
        #[arg(value_name = "age1...", required = true)]
        keys: Vec<String>,
        /// File with a private key that reads the archive. The added keys get access to this key. May be repeated
        #[arg(long, value_name = "FILE")]
        identity: Vec<PathBuf>,
        #[command(flatten)]
        common: Common,
    },
    /// Stop keys from reading new files
    Remove {
        /// Public keys to remove
        #[arg(value_name = "age1...", required = true)]
        keys: Vec<String>,
        #[command(flatten)]
        common: Common,
    },
    /// Replace keys with new keys, which can then read all files
    Rotate {
        /// Public key to remove; may be repeated
        #[arg(long, value_name = "age1...", required = true)]
        from: Vec<String>,
        /// Public key to add; may be repeated
        #[arg(long, value_name = "age1...", required = true)]
        to: Vec<String>,
        /// File with a private key that reads the archive. The added keys get access to this key. May be repeated
        #[arg(long, value_name = "FILE")]
        identity: Vec<PathBuf>,
        #[command(flatten)]
        common: Common,
    },
}

#[derive(clap::Args)]
struct Common {
    #[command(flatten)]
    settings: Settings,
    #[command(flatten)]
    output: Output,
}

/// The keys of an archive.
struct Overview {
    keys: Vec<KeyAccess>,
    /// For each ring: its file, its recipients, and the keys in it.
    rings: Vec<(String, Vec<String>, Vec<String>)>,
    /// Whether any files were written without encryption.
    has_clear_period: bool,
}

impl Keys {
    pub(super) fn settings_mut(&mut self) -> &mut Settings {
        let (Command::List(common)
        | Command::Add { common, .. }
        | Command::Remove { common, .. }
        | Command::Rotate { common, .. }) = &mut self.command;
        &mut common.settings
    }

    pub(super) async fn run(self) -> Exit {
        let (common, outcome) = match &self.command {
            Command::List(common) => (common, common.list().await),
            Command::Add { keys, identity, common } => (common, common.change(keys, &[], identity).await),
            Command::Remove { keys, common } => (common, common.change(&[], keys, &[]).await),
            Command::Rotate { from, to, identity, common } => (common, common.change(to, from, identity).await),
        };
        conclude(common.output, outcome)
    }
}

impl Common {
    async fn list(&self) -> Result<i32> {
        let (_, archive) = self.settings.archive()?;
        let overview = Overview::read(&archive).await?;
        self.output.print(&overview.machine("keys"), &overview.text());
        Ok(DONE)
    }

    async fn change(&self, add: &[String], remove: &[String], identity: &[PathBuf]) -> Result<i32> {
        let (config, archive) = self.settings.archive()?;
        let change = KeyChange {
            add: parse(add)?,
            remove: parse(remove)?,
            configured: parse(&config.recipients)?,
            identities: identities(identity)?,
        };
        let plan = keys::change(&archive, &change).await?;

        let overview = Overview::read(&archive).await?;
        let problems = find_problems(&change, &plan, &overview, self.settings.typed());
        let mut event = overview.machine("keys_changed");
        event["set_recipients"] = json!(plan.recipients);
        event["problems"] = json!(problems);

        let mut text = format!("{}\n{}", overview.text(), warnings(&plan));
        text.extend(problems.iter().map(|problem| format!("Not complete: {problem}.\n")));
        self.output.print(&event, &(text + &self.next_steps(&change, &plan)));
        Ok(if problems.is_empty() { DONE } else { FAILED })
    }

    fn next_steps(&self, change: &KeyChange, plan: &KeyPlan) -> String {
        let recipients = format!("`recipients: [{}]`", plan.recipients.join(", "));
        if plan.in_use.is_some() {
            return format!(
                "Next: set {recipients} for the running backup, restart that backup, and run this command again.\n"
            );
        }

        let mut text = String::new();
        if plan.recipients != change.configured.texts() {
            let refusal = if change.remove.is_empty() {
                ""
            } else {
                " A backup whose configuration lists a removed key is refused."
            };
            text += &format!("Next: set {recipients} in the configuration, and restart the agent.{refusal}\n");
        }
        if !change.add.is_empty() {
            text += &format!(
                "Keep the earlier private keys until {} succeeds with the new key: on the archive, and on each replica \
                 after its next copy.\n",
                command!("drill --identity FILE").quote(self.settings.typed())
            );
        }
        text
    }
}

impl Overview {
    async fn read(archive: &Archive) -> Result<Self> {
        let catalog = archive.read_catalog().await?.catalog;
        let state = archive.read_key_state(&catalog).await?;

        let rings = state.rings.iter().map(|ring| (ring_name(ring), ring.sealed_to.clone(), ring.holds.clone()));
        let was_clear = catalog.earlier_keys().iter().any(|period| period.sealed_to.is_empty());
        let has_clear_period = was_clear || catalog.sealed_to().is_empty();
        Ok(Self { keys: catalog.key_access(&state), rings: rings.collect(), has_clear_period })
    }

    fn machine(&self, event: &str) -> Value {
        let rings = self.rings.iter().map(|(file, to, holds)| json!({"file": file, "sealed_to": to, "holds": holds}));
        let rings: Vec<Value> = rings.collect();
        json!({"event": event, "keys": self.keys, "rings": rings, "has_clear_period": self.has_clear_period})
    }

    fn text(&self) -> String {
        let mut page: String = self.keys.iter().map(describe).collect();
        for (file, to, _) in &self.rings {
            page += &format!("Key ring {file} is for {}.\n", to.join(" and "));
        }
        if !self.keys.iter().any(|one| one.is_recipient) {
            page += "New files are not encrypted: anyone who can read the bucket can read them.\n";
        } else if self.has_clear_period {
            page += "Some earlier files were written without encryption; they need no key.\n";
        }
        page
    }
}

fn parse(keys: &[String]) -> Result<Recipients> {
    Recipients::parse(keys.iter().map(String::as_str)).map_err(|error| invalid(error.what()))
}

fn describe(access: &KeyAccess) -> String {
    let role = match access {
        KeyAccess { is_recipient: true, .. } => "recipient: reads new files",
        KeyAccess { reads_new_files: true, .. } => "not a recipient yet, but reads new files through a key ring",
        KeyAccess { is_removed: true, .. } => "removed: cannot read new files",
        _ => "not a recipient: cannot read new files",
    };
    let mut text = format!("{}\n  {role}\n", access.key);

    if !access.reads_new_files {
        text += "  still reads the files encrypted for this key or for a key that it has access to, including objects \
                 that Milvus still uses\n";
    } else if access.cannot_read.is_empty() {
        text += "  reads all earlier files\n";
    } else {
        text.extend(
            access
                .cannot_read
                .iter()
                .map(|list| format!("  cannot read the files encrypted for {}\n", list.join(" or "))),
        );
    }
    text.extend(access.knows.iter().map(|key| format!("  has access to the private key of {key}\n")));
    text
}

/// The price of a new ring.
fn warnings(plan: &KeyPlan) -> String {
    let describe = |key: &String| {
        let stays = if plan.recipients.contains(key) {
            " That key stays a recipient, so the added key can only be removed together with it."
        } else {
            ""
        };
        format!(
            "Warning: anyone with the added key can now extract the private key of {key}, and use it \
             elsewhere.{stays}\n"
        )
    };
    plan.holds.iter().map(describe).collect()
}

/// What the change has not achieved.
fn find_problems(change: &KeyChange, plan: &KeyPlan, overview: &Overview, flags: &ArchiveFlags) -> Vec<String> {
    let mut problems = Vec::new();
    if let Some(exposure) = &plan.in_use {
        problems.push(format!(
            "no key is removed yet, and {} still reads new files, because the running backup encrypts for {}",
            exposure.removed, exposure.recipient
        ));
    }

    // each added key must read everything, and after a removal at least one recipient
    let added = change.add.texts();
    let wanted = if added.is_empty() { &plan.recipients } else { &added };
    let lacks = |key: &String, list: &Vec<String>| {
        overview.keys.iter().find(|one| one.key == *key).is_none_or(|one| one.cannot_read.contains(list))
    };
    let mut lists: Vec<&Vec<String>> = overview.keys.iter().flat_map(|one| &one.cannot_read).collect();
    lists.sort();
    lists.dedup();
    for list in lists {
        let lacking: Vec<&str> = wanted.iter().filter(|key| lacks(key, list)).map(String::as_str).collect();
        if lacking.len() == wanted.len() || !lacking.is_empty() && !added.is_empty() {
            problems.push(format!(
                "{} cannot read the files encrypted for {}. Keep that private key, or share it with `{keys}`",
                lacking.join(" and "),
                list.join(" or "),
                keys = command!("keys add").and(lacking.iter().copied()).and(["--identity", "FILE"]).on(flags)
            ));
        }
    }
    problems
}
