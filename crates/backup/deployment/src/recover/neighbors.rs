//! Keeps a recovery from harming another Milvus that has the same archive, such as the old one beside a new namespace.

use eyrie_text::{command_name, printable};

use super::Options;
use super::diagnosis::refusal;
use crate::{Error, Result};

/// Another Milvus: the one of `--beside`, or one whose agent has the same archive.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Neighbor {
    /// The neighbor's namespace and release.
    pub name: String,
    /// Whether the neighbor runs, or is meant to.
    pub is_started: bool,
    /// The command that stops its agent, if that is started.
    pub stop_agent: Option<String>,
    /// What both use, such as "the bucket b with the root path files".
    pub shared: Vec<String>,
    /// The address of its agent's archive, if this Milvus's agent has neither that nor one of its replicas.
    pub other_archive: Option<String>,
    /// The prefix of its topics, if this Milvus has another one.
    pub other_topic_prefix: Option<String>,
}

/// Refuses to restore into what a neighbor uses, and to start a second agent on its archive.
pub(super) fn check(own: &str, neighbors: &[Neighbor], options: &Options) -> Result<()> {
    let beside = options.choice.beside.as_deref();
    if beside == Some(own) {
        return Err(refusal("--beside names the Milvus that would be restored")
            .advise("pass the new release to --kubernetes, and the old release to --beside"));
    }

    for neighbor in neighbors {
        let name = printable(&neighbor.name);
        let is_named = beside == Some(neighbor.name.as_str());
        if !neighbor.shared.is_empty() && (is_named || neighbor.is_started) {
            let shared = printable(neighbor.shared.join(", and "));
            return Err(refusal(format!("{own} and {name} both use {shared}, so each would destroy the other's data"))
                .advise(concat!(
                    "stop the newer Milvus NOW. Reinstall it with its own bucket, etcd and queue, and run `",
                    command_name!("init"),
                    "` for it with --replace"
                )));
        }
        if let Some(archive) = &neighbor.other_archive {
            let cause =
                format!("the archive of {name} is {}, but the agent of {own} uses another archive", printable(archive));
            return Err(refusal(cause).advise(concat!(
                "correct --beside; or run `",
                command_name!("init"),
                "` with that archive, its server and --replace"
            )));
        }
        if is_named && let Some(prefix) = &neighbor.other_topic_prefix {
            return Err(refusal(format!("the collections of {name} reference topics that {own} would not use"))
                .advise(format!("set msgChannel.chanNamePrefix.cluster of {own} to {}", printable(prefix))));
        }
    }

    let writer = neighbors.iter().find_map(|neighbor| Some((&neighbor.name, neighbor.stop_agent.as_ref()?)));
    match writer {
        Some((name, stop)) if beside.is_none() => Err(refusal(format!(
            "the agent of {} uses this archive, and only one agent may write to an archive",
            printable(name)
        ))
        .advise(format!(
            "to restore a second Milvus and leave the first Milvus unchanged, run {}. To move the backup to this \
             Milvus, run `{stop}`, and then this command again",
            options.command(&["--beside", name])
        ))),
        _ => Ok(()),
    }
}

/// The refusal for an archive that grows while this Milvus's agent is stopped.
pub(super) fn unknown_writer(writer: &str) -> Error {
    refusal(format!(
        "another agent, {}, is writing to this archive, and only one agent may write to an archive",
        printable(writer)
    ))
    .advise(
        "to move the backup to this Milvus, stop that agent permanently. To restore a second Milvus in the same \
         Kubernetes cluster, pass the first Milvus as --beside NAMESPACE/RELEASE",
    )
}
