//! What `init` tells the user.

use eyrie_agent::init::{Findings, LOGIN_ADVICE, Note, Prepared};
use eyrie_deployment::init::config::{IDENTITY, first_policy};
use eyrie_deployment::init::{Milvus, parse_config};
use eyrie_milvus_settings::{Queue, Storage};
use eyrie_restore::live::ApiState;
use eyrie_text::{ArchiveFlags, command, command_name, plural, printable};

use super::facts;
use super::rehearsal::Rehearsal;
use super::verify::Outcome;
use crate::output::line;

pub(super) fn describe_note(note: Note<'_>) -> String {
    let list = |names: &[String]| printable(names.join(", "));
    match note {
        Note::Milvus(milvus) => describe_milvus(milvus),
        Note::Checked(findings) => describe_findings(findings),
        Note::StoredQueue(kind) => {
            format!("Note      Milvus's etcd sets mq.type to {}, which overrides Milvus's files", printable(kind))
        }
        Note::RunningNames(names) => {
            format!("Note      the running Milvus reports {}, which overrides Milvus's files", list(names))
        }
        Note::KeptFiles => "Kept      the installed configuration and image. To rewrite them, add --replace".to_owned(),
        Note::Added(keys) => format!("Added     {}", list(keys)),
        Note::KeptEdits(keys) => format!("Kept      your changes to {}", list(keys)),
    }
}

fn describe_milvus(milvus: &Milvus) -> String {
    let settings = &milvus.settings;
    let version = milvus.version.as_ref().map(|version| format!(", release {version}")).unwrap_or_default();
    let embedded = if settings.etcd.embedded_dir.is_some() { " (embedded)" } else { "" };
    let objects = match &settings.storage {
        Storage::Local { path } => path.clone(),
        Storage::Bucket(bucket) => format!("{}/{} at {}", bucket.name, bucket.root_path, bucket.endpoint),
    };
    let queue = match &settings.queue {
        Queue::Rocksmq { path } => format!("rocksmq in {path}"),
        Queue::Kafka(kafka) => format!("Kafka at {}", kafka.brokers.join(",")),
        Queue::Pulsar(pulsar) => format!("Pulsar at {}, namespace {}", pulsar.brokers.join(","), pulsar.namespace),
        Queue::Woodpecker => "Woodpecker".to_owned(),
        Queue::LocalWoodpecker { path } => format!("Woodpecker in {path}"),
        Queue::Other(kind) => kind.clone(),
    };
    let endpoints = settings.etcd.endpoints.join(",");
    let root = &settings.etcd.root_path;
    let stated: Vec<&str> = milvus.overrides.iter().map(|(name, _)| name).collect();
    let stated = match stated[..] {
        [] => String::new(),
        _ => format!("\nOverrides {} (to remove an override, pass --set NAME without a value)", stated.join(", ")),
    };
    format!(
        "Milvus    {}{version}\netcd      {endpoints}{embedded}, root path {root}\nObjects   {objects}\nQueue     {queue}{stated}",
        milvus.name
    )
}

fn describe_findings(findings: &Findings) -> String {
    let state = match (findings.is_created, findings.has_backups) {
        (true, _) => "the bucket was created",
        (false, true) => "it already contains backups",
        (false, false) => "it is new",
    };
    let milvus = match findings.is_etcd_down {
        true => "etcd does not respond, so Milvus's collections are unknown".to_owned(),
        false => format!("Milvus has {}", plural(findings.collections, "collection")),
    };
    let retention = findings.retention.as_ref().map(|retention| format!("\nBroker    {retention}")).unwrap_or_default();
    format!("Checked   {milvus}{retention}\nArchive   {}; {state}", findings.archive)
}

/// For an agent that stays stopped.
pub(super) fn describe_awaited_recovery(prepared: &Prepared, is_in_kubernetes: bool) -> String {
    let beside =
        if is_in_kubernetes { ". If the original Milvus still exists, add --kubernetes and --beside" } else { "" };
    let restore = format!("run `{}` in this folder{beside}", command_name!("recover"));
    let (state, otherwise) = match prepared.findings.is_etcd_down {
        true => {
            ("Milvus's etcd does not respond", "If etcd still has its data, start etcd and run the same command again")
        }
        false => {
            ("this Milvus has no collections", "To continue the archive with this empty Milvus, add --continue-archive")
        }
    };
    format!(
        "NOT PROTECTED: the archive has backups, and {state}. The agent is installed, but stopped.\n  \
         Next: to restore these backups, {restore}.\n  {otherwise}.\n  If the backups belong to another Milvus, pass \
         another --archive and add --replace."
    )
}

/// Prints the verdict, and returns whether Milvus is protected.
pub(super) fn conclude(prepared: &Prepared, outcome: &Outcome, rehearsal: &Rehearsal) -> bool {
    let (bound, queue_warning) = describe_bound(prepared, outcome.archives_queue);
    facts::note(format!("Loss      {bound}"));
    match &parse_config(&prepared.files.config)["retention"] {
        policy if policy.is_null() => {
            facts::note("Retention follows the policy stored in the archive; without a policy, nothing is deleted");
        }
        policy if *policy == first_policy() => {
            facts::note(
                "Retention every point in time for 7 days, snapshots for up to 90 days (`retention` in eyrie.yaml)",
            );
        }
        _ => {}
    }

    let obstacle = if outcome.is_healthy { find_obstacle(&prepared.findings, rehearsal) } else { None };
    match &obstacle {
        Some((cause, next)) => {
            line(&format!("NOT PROTECTED YET: the backup is running, but {cause}.\n  Next: {next}."))
        }
        None => line(&outcome.write_headline()),
    }

    for finding in outcome.verdict.findings.iter().filter(|finding| finding.risk().is_none()) {
        line(&format!("Problem: {}.\n  Next: {}.", finding.sentence, finding.next));
    }

    let unchecked = match (&prepared.findings.api, &rehearsal.found.unchecked_rows) {
        (Some(ApiState::Down(why)), None) => Some(format!(
            "Milvus does not respond ({why}), so the credentials for Milvus were not tested. Run the same command \
             again when Milvus responds"
        )),
        (Some(ApiState::Ready), Some(why)) => Some(format!("the checks of `recover` would fail now: {why}")),
        _ => None,
    };
    let of_steps = [&prepared.warnings, &prepared.findings.warnings, &rehearsal.warnings, &outcome.warnings];
    for warning in of_steps.into_iter().flatten().chain(&queue_warning).chain(&unchecked) {
        line(&format!("Warning: {warning}."));
    }

    let is_protected = outcome.is_healthy && obstacle.is_none();
    line("");
    facts::print();
    is_protected
}

/// Prints where the agent is, and what can be done with it.
pub(super) fn describe_agent(prepared: &Prepared) {
    let Prepared { site, files, .. } = prepared;
    line(&format!("\n{}", site.describe().join("\n")));
    let agent = &parse_config(&files.config)["agent"];
    if let Some(address) = agent["listen"].as_str().filter(|address| !address.ends_with(":9180")) {
        line(&format!("The agent serves /metrics and /healthz at {address}, not at the default port 9180."));
    }
    if files.secrets.contains_key(IDENTITY) {
        let token = site.layout().state.join(eyrie_console::TOKEN_FILE);
        let token = token.display();
        line(&format!(
            "The web console is at the agent's http://127.0.0.1:9280 by default, with the token in {token}."
        ));
    }
    line(&format!(
        "To check the backup at any time, run `{}` in this folder.",
        command!("status").on(ArchiveFlags::NONE)
    ));
}

/// Why `recover` would fail, and what to do.
fn find_obstacle(findings: &Findings, rehearsal: &Rehearsal) -> Option<(String, String)> {
    if !rehearsal.found.damage.is_empty() {
        let cause = format!("MILVUS HAS LOST FILES: {}", printable(rehearsal.found.damage.join("; ")));
        return Some((
            cause,
            concat!("run `", command_name!("recover"), "` with the same flag that selects Milvus").to_owned(),
        ));
    }

    let unchecked = |why: &str| format!("`recover` could not check the restored rows: {}", printable(why));
    match (&findings.api, &rehearsal.failure) {
        (Some(ApiState::Denied(why)), _) => Some((unchecked(why), LOGIN_ADVICE.to_owned())),
        (Some(ApiState::Failed(why)), _) => {
            let next = "if Milvus is starting, run the same command again. If Milvus has a new certificate, add \
                        --replace. Otherwise correct `milvus.address` and its certificates in the agent's eyrie.yaml \
                        (docs/backup.md)";
            Some((unchecked(why), next.to_owned()))
        }
        (Some(ApiState::Down(why)), _) if rehearsal.found.unchecked_rows.is_some() => {
            let next = "if Milvus is starting, run the same command again. Otherwise allow the agent to connect to \
                        Milvus (for example in a NetworkPolicy), or correct `milvus.address` in the agent's eyrie.yaml";
            Some((unchecked(why), next.to_owned()))
        }
        (_, Some(error)) => {
            let next = Some(error.next_step(ArchiveFlags::NONE))
                .filter(|next| !next.is_empty())
                .unwrap_or_else(|| "fix the cause, then run the same command again".into());
            Some((format!("`recover` would fail: {}", error.what()), next.to_owned()))
        }
        (_, None) => None,
    }
}

/// What a restore can lose, and a warning if that is more than seconds.
fn describe_bound(prepared: &Prepared, archives_queue: bool) -> (String, Option<String>) {
    if archives_queue {
        return ("a restore can lose the writes of the last few seconds".to_owned(), None);
    }
    let cause = prepared.site.milvus().queue_obstacle.as_deref().unwrap_or("`milvus.queue` is not set");
    let cause = format!("the message queue is not archived ({cause})");

    let config = parse_config(&prepared.files.config);
    let Some(limit) = config["milvus"]["max-unflushed"].as_str() else {
        let next = "To limit the loss, set `milvus.max-unflushed: 60s` in the agent's eyrie.yaml";
        let warning = format!("{cause}. {next}. docs/backup.md describes the cost of this setting");
        return ("a restore can lose the writes of the last TEN MINUTES".to_owned(), Some(warning));
    };
    let bound = match prepared.findings.api {
        Some(ApiState::Ready) => format!("the last {limit}, plus the seconds that a flush takes"),
        _ => format!("the last TEN MINUTES (the last {limit} once the agent can connect to Milvus)"),
    };
    let warning = format!(
        "{cause}, so every {limit} the agent flushes each collection that has new writes. Each flush creates a small \
         segment in each shard and partition with new writes. Milvus must compact and index these segments. \
         docs/backup.md describes a cheaper way"
    );
    (format!("a restore can lose the writes of {bound}"), Some(warning))
}
