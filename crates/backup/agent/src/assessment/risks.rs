//! Finds the standing risks of a configuration, and puts each risk into words.

use eyrie_archive::config::Config;
use eyrie_catalog::assessment::{Finding, Risk};
use eyrie_text::{ArchiveFlags, ProposedCommand, command, command_name};

use super::SharedPlace;

/// The risks that apply if the source has a Milvus. Resolves the names of servers.
pub(crate) fn find_risks(config: &Config) -> Vec<Finding> {
    let plain = |risk| Finding::Risk(risk, String::new());
    let Some(milvus) = &config.milvus else { return vec![plain(Risk::MetadataOnly)] };

    let place = SharedPlace::of_all_copies(config).map(|place| Finding::Risk(Risk::SharedPlace, place.to_string()));
    let unflushed = (milvus.queue.is_none() && milvus.max_unflushed.is_none()).then(|| plain(Risk::UnflushedRows));
    let address = milvus.address.is_none().then(|| plain(Risk::NoAddress));
    [unflushed, place, address].into_iter().flatten().collect()
}

/// The one command that accepts these risks.
pub fn propose_acceptance(names: &[&str]) -> ProposedCommand {
    command!("acknowledge --risk {}", names.join(","))
}

/// A sentence without a full stop.
pub fn describe_risk(risk: Risk, detail: &str) -> String {
    match risk {
        Risk::MetadataOnly => "only Milvus's metadata is backed up, and none of its rows",
        Risk::UnflushedRows => {
            "Milvus's message queue is not archived, so a restore loses every write that Milvus has not flushed"
        }
        Risk::SharedPlace if detail.is_empty() => "all copies of the backup may be lost together with Milvus",
        Risk::SharedPlace => return format!("the archive is {detail}"),
        Risk::LocalKey => {
            "no private key is known to exist outside of the agent's machine, and without one nothing can be restored"
        }
        Risk::NoAddress => {
            "`milvus.address` is not set, so nothing notices that Milvus is down, and no drill compares rows with Milvus"
        }
        Risk::NoReceiver => "no alarm would reach anybody: the agent has no receiver, and no monitor asks it",
    }
    .into()
}

/// What follows "Milvus is protected against mistakes, but not against"; `None` if even that is not true.
pub(super) fn name_exposure(risk: Risk) -> Option<&'static str> {
    match risk {
        Risk::MetadataOnly => None,
        Risk::UnflushedRows => Some("the loss of unflushed writes"),
        Risk::SharedPlace | Risk::LocalKey => Some("the loss of its machine"),
        Risk::NoAddress | Risk::NoReceiver => Some("a failure that nobody notices"),
    }
}

/// How to end the risk, without a full stop.
pub fn advise_on_risk(risk: Risk, flags: &ArchiveFlags) -> String {
    match risk {
        Risk::MetadataOnly => "add the section `milvus` to the configuration (docs/backup.md)".into(),
        Risk::UnflushedRows => "set `milvus.queue`, or else `milvus.max-unflushed` (docs/rows.md)".into(),
        Risk::SharedPlace => "add a replica on another server (docs/replicas.md)".into(),
        Risk::LocalKey => format!(
            "copy the key to a safe place, and test that copy on another machine with {}",
            command!("drill --identity FILE").on_named_archive().quote(flags)
        ),
        Risk::NoAddress => "set `milvus.address`".into(),
        Risk::NoReceiver => format!(
            "repeat your `{}` command with --notify URL or --heartbeat URL, or let a monitor poll the agent (docs/agent.md)",
            command_name!("init")
        ),
    }
}
