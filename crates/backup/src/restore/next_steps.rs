//! The steps that follow a restore. They say to start Milvus only if its objects are known to be in the bucket.

use std::fmt;

use eyrie_disk::datadir::DataDirFormat;
use eyrie_text::{printable, shell_word};

use super::object_findings::ObjectFindings;
use super::plan::{RestorePlan, StoreCheck};
use super::request::Request;
use super::rows::QueueTarget;
use super::targets::{ClusterTarget, MemberTarget, MetadataTarget};
use crate::findings::FollowUp;
use crate::render::{KEEP_QUEUE_CONDITION, Operation};

/// What the restore has done.
pub(super) struct Outcome<'a> {
    pub(super) request: &'a Request,
    pub(super) plan: &'a RestorePlan,
    pub(super) findings: &'a ObjectFindings,
    pub(super) context: &'a StepContext,
}

/// What the planner knows for the next steps.
#[derive(Debug, Default)]
pub(super) struct StepContext {
    /// How to empty each kind of message queue in use.
    pub(super) queue_steps: Vec<String>,
    /// Whether Milvus replays its old queue.
    pub(super) keeps_queue: bool,
    /// Whether this restore, or an earlier run of it, may have moved the old queue aside.
    pub(super) may_be_moved_aside: bool,
    /// Whether the old queue can belong to the point in time: no later one is archived, and the release is the same.
    pub(super) may_keep_queue: bool,
    /// Whether the timeline has objects.
    pub(super) has_archived_objects: bool,
    /// Whether the archive has all objects of the revision.
    pub(super) is_complete: bool,
}

/// A step for the user.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NextStep {
    /// What to do, in the imperative, without a capital and a final full stop. It introduces the command, if there is one.
    text: String,
    /// Commands for a shell.
    commands: Vec<String>,
    /// Settings or remarks, one line each.
    details: Vec<String>,
}

impl NextStep {
    fn new(text: impl Into<String>) -> Self {
        Self { text: text.into(), commands: Vec::new(), details: Vec::new() }
    }

    /// Writes it with each command on a line of its own.
    pub(super) fn write_numbered(&self, f: &mut fmt::Formatter<'_>, number: usize) -> fmt::Result {
        let mut letters = self.text.chars();
        let first = letters.next().unwrap_or_default().to_ascii_uppercase();
        let end = if self.commands.is_empty() && self.details.is_empty() { '.' } else { ':' };
        writeln!(f, "{number}. {first}{}{end}", letters.as_str())?;
        self.commands.iter().try_for_each(|command| writeln!(f, "     {command}"))?;
        self.details.iter().try_for_each(|detail| writeln!(f, "   {detail}"))
    }
}

/// Formats on one line, with its commands in backticks.
impl fmt::Display for NextStep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let commands = self.commands.iter().map(|command| format!("`{command}`"));
        let parts: Vec<String> = commands.chain(self.details.iter().map(|detail| detail.trim().to_owned())).collect();
        if parts.is_empty() { f.write_str(&self.text) } else { write!(f, "{}: {}", self.text, parts.join("; ")) }
    }
}

impl serde::Serialize for NextStep {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl Outcome<'_> {
    /// The steps after a restore of metadata.
    pub(super) fn after_metadata(&self, metadata: &MetadataTarget) -> Vec<NextStep> {
        let changes = self.request.changes.as_ref().filter(|_| !self.plan.milvus.is_empty());
        let empties_queue = changes.is_some() && !self.context.keeps_queue && !self.context.queue_steps.is_empty();
        let mut steps = Vec::from_iter(empties_queue.then(|| self.queue_choice()));
        steps.push(self.start_store(metadata));

        if empties_queue {
            steps.extend(self.context.queue_steps.iter().map(NextStep::new));
        }
        let milvus = changes.map(|_| self.obstacle().unwrap_or_else(|| self.start_milvus()));
        // only a backup that has read the rebuilt queue can check what Milvus stores of it
        match self.plan.rows {
            Some(_) => steps.extend([self.continue_backup()].into_iter().chain(milvus)),
            None => steps.extend(milvus.into_iter().chain([self.continue_backup()])),
        }
        steps
    }

    /// The steps after a restore of objects only.
    pub(super) fn after_objects(&self, store: &StoreCheck) -> Vec<NextStep> {
        let revision = self.plan.revision;
        let metadata = FollowUp::RestoreMetadata { point: self.plan.point.into(), is_partial: self.request.partial };
        let with_metadata = |text: String| self.propose(text, metadata);
        vec![match (self.obstacle(), store) {
            (_, StoreCheck::Complete) => {
                NextStep::new("start Milvus again: the bucket has every object that its store needs")
            }
            (_, StoreCheck::Doubtful(doubt)) => NextStep::new(format!(
                "start Milvus again, and test it: the bucket has every object that the known keys need. What else is \
                 needed cannot be checked, because this is not understood: {}. If objects are still missing, run this \
                 again with --at a time before they were lost",
                printable(doubt)
            )),
            (Some(obstacle), _) => obstacle,
            (None, StoreCheck::QueueLost) => with_metadata(
                "keep Milvus stopped: the objects are back, but its message queue, Woodpecker, is not there. Milvus \
                 would start without its unflushed writes. Stop the backup and the store, and restore the metadata, \
                 too, which rebuilds the queue from the row log if there is one"
                    .into(),
            ),
            (None, StoreCheck::Incomplete(why)) => with_metadata(format!(
                "keep Milvus stopped: the running store does not match the objects of revision {revision}: {why}. \
                 Restore the metadata of that revision, too"
            )),
            (None, StoreCheck::Unknown) => with_metadata(format!(
                "the bucket has the objects of revision {revision}. No running store was checked, and a later revision \
                 may need others. Run Milvus on the metadata of the same revision; if you have not restored it yet"
            )),
        }]
    }

    /// The steps after one shard.
    pub(super) fn after_shard(&self) -> Vec<NextStep> {
        let text = "keep Milvus stopped. When all shards have ended, this checks them and completes the restore";
        vec![self.propose(text, FollowUp::FinishShards)]
    }

    /// Explains what the old message queue still has, before a later step empties it.
    fn queue_choice(&self) -> NextStep {
        let holds = "the old message queue has the only copy of the inserts and deletes that Milvus had not flushed";
        if !self.context.may_keep_queue || self.request.operation() != Operation::Restore {
            return NextStep::new(format!(
                "{holds}. --keep-queue would replay them, but works only for the newest point in time and the same \
                 Milvus release. Keep a copy of the queue if you may still need it"
            ));
        }
        let (when, keep) = match self.context.may_be_moved_aside {
            true => ("before you start Milvus", "move its files back from the two folders named *.before-restore-*"),
            false => ("first", "leave the queue as it is"),
        };
        let text =
            format!("decide {when}: {holds}. If {KEEP_QUEUE_CONDITION}, {keep}, and use this instead of these steps");
        self.propose(text, FollowUp::KeepQueue(self.plan.point.into()))
    }

    fn start_store(&self, metadata: &MetadataTarget) -> NextStep {
        let to = match metadata {
            MetadataTarget::Members(to) => to,
            MetadataTarget::Snapshot(file) => {
                let file = shell_word(file.as_os_str().as_encoded_bytes());
                let other =
                    format!("Without etcdutl: eyrie utl snapshot restore {file} --data-dir NEW --data-dir-format etcd");
                return NextStep {
                    commands: vec![format!("etcdutl snapshot restore {file} --data-dir NEW")],
                    details: vec![other],
                    ..NextStep::new("make a data directory of the snapshot, and start the store on it")
                };
            }
        };

        let client_urls = self.client_urls().filter(|_| to.initial_members.len() == 1);
        let mut details = vec![match client_urls {
            Some(_) => "Add its other flags, such as those for compaction and quota.".to_owned(),
            None => {
                "Add its other flags, such as --listen-client-urls, --advertise-client-urls and those for TLS.".into()
            }
        }];
        if client_urls.is_some() && self.request.operation() == Operation::Restore {
            details.push(
                "If the old store runs at this address, stop it first; for a second Milvus, choose another address."
                    .into(),
            );
        }
        if to.format == DataDirFormat::Etcd {
            details.push(
                "`eyrie serve --adopt-data` takes the same flags. For the etcd inside Milvus, this is its etcd.data.dir.".into(),
            );
        }
        let commands = to.write.iter().map(|one| serve_command(to, one) + client_urls.as_deref().unwrap_or_default());
        NextStep { commands: commands.collect(), details, ..NextStep::new("start the store") }
    }

    /// The flags with which the store serves where the configuration expects it. They open no other interface than that.
    fn client_urls(&self) -> Option<String> {
        let [url] = &self.request.invocation.source.as_ref()?.endpoints[..] else { return None };
        let address = url.strip_prefix("http://").unwrap_or(url);
        let can_listen = address.parse::<std::net::SocketAddr>().is_ok() || address.starts_with("localhost:");
        let url = shell_word(format!("http://{address}"));
        can_listen.then(|| format!(" --listen-client-urls {url} --advertise-client-urls {url}"))
    }

    /// Why Milvus is not ready to run, and what to do about it.
    fn obstacle(&self) -> Option<NextStep> {
        if !self.findings.is_checked {
            return Some(self.unchecked_objects());
        }
        if self.findings.has_lost() {
            return Some(NextStep::new(format!(
                "Milvus cannot load {}; the other collections have their objects. Before you run it, put the missing objects \
                 into the bucket if another copy has them. Otherwise, `eyrie backup heal` shows how to give up only the \
                 segments that lack them",
                self.findings.incomplete_collections()
            )));
        }
        self.findings.is_uncertain.then(|| {
            NextStep::new(
                "objects may be missing or wrong (see the warnings). Run Milvus with dataCoord.enableGarbageCollection \
                 set to false until you have checked its collections",
            )
        })
    }

    fn unchecked_objects(&self) -> NextStep {
        let point = self.plan.point.into();
        let has_bucket = self.request.invocation.has_bucket;
        let stopped = "no objects were restored or checked, so keep Milvus stopped";
        if !self.context.has_archived_objects {
            let text = format!("{stopped} until you know that its bucket is intact. This checks it");
            return self.propose(text, FollowUp::CheckBucket { point, has_bucket });
        }
        let restore = FollowUp::RestoreObjects { point, is_partial: !self.context.is_complete, has_bucket };
        self.propose(format!("{stopped}. This checks its bucket and restores what it lacks"), restore)
    }

    fn start_milvus(&self) -> NextStep {
        if let roots @ [_, ..] = &self.findings.unchecked_roots[..] {
            let roots = crate::wording::quoted(roots);
            return NextStep::new(format!(
                "start Milvus, except for {roots}: check first that their buckets are intact"
            ));
        }
        let rebuilt = self.plan.rows.as_ref().map(|rows| format!(" on the rebuilt message queue {}", rows.queue));
        let rebuilt = rebuilt.unwrap_or_default();
        let Some(settings) = &self.plan.settings else { return NextStep::new(format!("start Milvus{rebuilt}")) };

        let pairs: Vec<String> =
            settings.essential.iter().map(|(name, value)| printable(format!("{name}: {value}"))).collect();
        let mut details: Vec<String> = pairs.chunks(2).map(|two| format!("  {}", two.join("    "))).collect();
        details.extend(settings.misplaced_queue.iter().map(printable));
        if let Some(file) = &settings.milvus_file {
            details.push(format!("If its own are lost, put a link to {} beside its milvus.yaml.", file.display()));
        }
        if !settings.secrets.is_empty() {
            details.push(format!("That file lacks these secrets: {}.", printable(settings.secrets.join(", "))));
        }
        if !settings.is_complete {
            details.push(
                "The archive has no other settings. If Milvus asked for a login, set common.security.authorizationEnabled.".into(),
            );
        }
        let text = format!("start Milvus {}{rebuilt}, with these settings", printable(&settings.version));
        NextStep { details, ..NextStep::new(text) }
    }

    fn continue_backup(&self) -> NextStep {
        let invocation = &self.request.invocation;
        if invocation.archive.as_ref().is_some_and(|archive| archive.as_of.is_some()) {
            return NextStep::new(
                "do NOT continue the backup in this archive: copy its earlier state to a new bucket (`eyrie backup copy` with \
                 --as-of and --to), and make that the `archive` of the agent (docs/buckets.md)",
            );
        }
        if invocation.is_replica {
            return NextStep::new(
                "continue the backup as before; if its archive is lost, first make this replica the archive (docs/replicas.md)",
            );
        }
        let written = self.plan.settings.as_ref().and_then(|settings| settings.backup_file.as_ref());
        let Some(file) = invocation.config_file.as_ref().or(written) else {
            return NextStep::new("continue the backup with its previous command; it begins a new timeline");
        };

        let mut step = NextStep::new("continue the backup, unless its agent still runs");
        step.commands.push(format!("eyrie agent --config {}", shell_word(file.as_os_str().as_encoded_bytes())));
        let target = self.request.changes.as_ref().map(|changes| &changes.queue).filter(|_| self.plan.rows.is_some());
        match (&invocation.config_file, target) {
            (Some(_), Some(QueueTarget::Named(queue))) if invocation.queue.as_ref() != Some(queue) => {
                step.text = "start the backup again; stop its agent first, if that still runs".into();
                let setting = serde_json::to_string(queue).unwrap_or_default();
                step.details.push(format!("Its `milvus.queue` must name the new queue: {setting}"));
            }
            (Some(_), _) => {}
            (None, _) => {
                let missing = self.plan.settings.iter().flat_map(|settings| &settings.missing_secrets);
                step.details.extend(missing.map(|secret| printable(format!("First provide the secret in {secret}."))));
                step.details.push(
                    "Add `agent.notify` if you had that. Set EYRIE_CONFIG to this file for other commands.".into(),
                );
            }
        }
        step
    }

    fn propose(&self, text: impl Into<String>, command: FollowUp) -> NextStep {
        NextStep { commands: vec![self.request.invocation.renderer.write_command(command)], ..NextStep::new(text) }
    }
}

fn serve_command(to: &ClusterTarget, one: &MemberTarget) -> String {
    let path = |dir: &std::path::Path| shell_word(dir.as_os_str().as_encoded_bytes());
    let url = |member: &eyrie_state::Member| member.peer_urls.join(",");
    let peers = to.initial_members.iter().find(|member| member.id == one.member).map(url).unwrap_or_default();
    let wal = one.wal_dir.as_ref().map_or(String::new(), |dir| format!(" --wal-dir {}", path(dir)));
    let server = match to.format {
        DataDirFormat::Eyrie => "eyrie serve",
        DataDirFormat::Etcd => "etcd",
    };
    format!(
        "{server} --name {} --data-dir {}{wal} --listen-peer-urls {peers} --initial-advertise-peer-urls {peers}",
        shell_word(&one.name),
        path(&one.data_dir)
    )
}
