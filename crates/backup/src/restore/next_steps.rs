//! The steps that follow a restore. They say to start Milvus only if its objects are known to be in the bucket.

use eyrie_disk::datadir::DataDirFormat;
use eyrie_text::shell_word;

use super::findings::ObjectFindings;
use super::invocation::CommandLine;
use super::plan::{RestorePlan, StoreCheck};
use super::request::Request;
use super::rows::{QUEUE_FLAGS, QueueTarget};
use super::targets::{ClusterTarget, MemberTarget, MetadataTarget};

/// The flags that name Milvus's bucket and the private keys.
const BUCKET_FLAGS: [&str; 7] = [
    "--identity",
    "--bucket",
    "--bucket-root",
    "--milvus-root",
    "--to-bucket",
    "--to-bucket-config",
    "--to-bucket-root",
];

/// When the message queue may be kept.
pub(super) const KEEP_QUEUE_CONDITION: &str = "the queue is intact, and the backup ran until the store was lost";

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

impl Outcome<'_> {
    /// The steps after a restore of metadata.
    pub(super) fn after_metadata(&self, metadata: &MetadataTarget) -> Vec<String> {
        let changes = self.request.changes.as_ref().filter(|_| !self.plan.milvus.is_empty());
        let empties_queue = changes.is_some() && !self.context.keeps_queue && !self.context.queue_steps.is_empty();
        let mut steps = Vec::from_iter(empties_queue.then(|| self.queue_choice()));

        match metadata {
            MetadataTarget::Snapshot(file) => {
                let file = shell_word(file.as_os_str().as_encoded_bytes());
                steps.push(format!("etcdutl snapshot restore {file} --data-dir NEW"));
                steps.push(format!(
                    "or, without etcdutl: eyrie utl snapshot restore {file} --data-dir NEW --data-dir-format etcd"
                ));
            }
            MetadataTarget::Members(to) => {
                steps.extend(to.write.iter().map(|one| serve_command(to, one)));
                steps.push(
                    "add the store's other previous flags, such as those for compaction, quota and TLS. Without \
                     --listen-client-urls and --advertise-client-urls, each member serves only its own host"
                        .into(),
                );
            }
        }

        if empties_queue {
            steps.extend(self.context.queue_steps.iter().cloned());
        }
        steps.extend(self.plan.rows.as_ref().map(|rows| {
            format!("give Milvus the rebuilt message queue {}, from which it replays its unflushed writes", rows.queue)
        }));
        if changes.is_some() {
            steps.push(self.obstacle().unwrap_or_else(|| self.start_milvus()));
        }
        let is_other_queue = changes.is_some_and(|changes| matches!(changes.queue, QueueTarget::Named(_)));
        let other_queue = self.plan.rows.as_ref().filter(|_| is_other_queue);
        steps.extend(other_queue.map(|rows| format!("in eyrie.yaml, `milvus.queue` must name {}", rows.queue)));
        steps.push(match self.typed().has("--config") {
            true if self.typed().has("--replica") => {
                "continue the backup as before; if its archive is lost, first make this replica the archive (docs/replicas.md)".into()
            }
            true => format!(
                "continue the backup, which begins a new timeline: start your agent, or else run {}",
                self.typed().other("tail", &[])
            ),
            false => "continue the backup with its previous command; it begins a new timeline".into(),
        });
        steps
    }

    /// The steps after a restore of objects only.
    pub(super) fn after_objects(&self, store: &StoreCheck) -> Vec<String> {
        let revision = self.plan.revision;
        let mut metadata = self.on_bucket().with(&["--metadata-only"]).with(&["--data-dir", "NEW"]);
        if self.request.partial {
            metadata = metadata.with(&["--partial"]);
        }
        vec![match (self.obstacle(), store) {
            (_, StoreCheck::Complete) => "start Milvus again: the bucket has every object that its store needs".into(),
            (_, StoreCheck::Doubtful(doubt)) => format!(
                "start Milvus again, and test it: the bucket has every object that the known keys need. What else is \
                 needed cannot be checked, because this is not understood: {}. If objects are still missing, run this \
                 again with --at a time before they were lost",
                eyrie_text::printable(doubt)
            ),
            (Some(obstacle), _) => obstacle,
            (None, StoreCheck::QueueLost) => format!(
                "keep Milvus stopped: the objects are back, but its message queue, Woodpecker, is not there. Milvus \
                 would start without its unflushed writes. Stop the backup and the store, and restore the metadata, \
                 too, which rebuilds the queue from the row log if there is one: {metadata}"
            ),
            (None, StoreCheck::Incomplete(why)) => format!(
                "keep Milvus stopped: the running store does not match the objects of revision {revision}: {why}. \
                 Restore the metadata of that revision, too: {metadata}"
            ),
            (None, StoreCheck::Unknown) => format!(
                "the bucket has the objects of revision {revision}. No running store was checked, and a later revision \
                 may need others. Run Milvus on the metadata of the same revision; if you have not restored it yet: \
                 {metadata}"
            ),
        }]
    }

    /// The steps after one shard.
    pub(super) fn after_shard(&self) -> Vec<String> {
        let last = self.typed().without(&["--shard"]);
        let has_target = ["--data-dir", "--to", "--objects-only"].iter().any(|flag| last.has(flag));
        let last = if has_target { last } else { last.with(&["--data-dir", "NEW"]) };
        vec![format!(
            "keep Milvus stopped. When all shards have ended, this checks them and completes the restore: {last}"
        )]
    }

    /// Explains what the old message queue still has, before a later step empties it.
    fn queue_choice(&self) -> String {
        let holds = "the old message queue has the only copy of the inserts and deletes that Milvus had not flushed";
        if !self.context.may_keep_queue {
            return format!(
                "{holds}. --keep-queue would replay them, but works only for the newest point in time and the same \
                 Milvus release. Keep a copy of the queue if you may still need it"
            );
        }
        let keeping = self.at_same_point(&self.typed().without(&QUEUE_FLAGS)).with_other_target("-keep-queue");
        let (when, keep) = match self.context.may_be_moved_aside {
            true => ("before you start Milvus", "move its files back from the two folders named *.before-restore-*"),
            false => ("first", "leave the queue as it is"),
        };
        format!(
            "decide {when}: {holds}. If {KEEP_QUEUE_CONDITION}, {keep}, and use {} instead of this \
             result. Otherwise go on",
            keeping.with(&["--keep-queue"])
        )
    }

    /// Why Milvus is not ready to run, and what to do about it.
    fn obstacle(&self) -> Option<String> {
        if !self.findings.is_checked {
            return Some(self.unchecked_objects());
        }
        if self.findings.has_lost() {
            return Some(format!(
                "Milvus cannot load {}. Before you run it, put the missing objects into the bucket if another copy \
                 has them. Otherwise drop these collections in Milvus; the others have their objects",
                self.findings.incomplete_collections()
            ));
        }
        self.findings.is_uncertain.then(|| {
            "objects may be missing or wrong (see the warnings). Run Milvus with dataCoord.enableGarbageCollection \
             set to false until you have checked its collections"
                .into()
        })
    }

    fn unchecked_objects(&self) -> String {
        let command = self.on_bucket();
        let has_bucket = self.request.invocation.has_bucket || command.has("--to-bucket");
        let command = if has_bucket { command } else { command.with(&["--to-bucket", "ADDRESS"]) };
        let stopped = "no objects were restored or checked, so keep Milvus stopped";
        if !self.context.has_archived_objects {
            let check = command.with(&["--metadata-only"]).with(&["--data-dir", "UNUSED"]).with(&["--dry-run"]);
            return format!("{stopped} until you know that its bucket is intact. This checks it: {check}");
        }
        let restore = command.with(&["--objects-only"]).with(&["--into-existing"]);
        let restore = if self.context.is_complete { restore } else { restore.with(&["--partial"]) };
        format!("{stopped}. This checks its bucket and restores what it lacks: {restore}")
    }

    fn start_milvus(&self) -> String {
        match &self.findings.unchecked_roots[..] {
            [] => "start Milvus; it loads the collections that were loaded".into(),
            roots => format!(
                "start Milvus, except for {}: check first that their buckets are intact",
                crate::objects::misplaced::quoted(roots)
            ),
        }
    }

    /// A restore of the same point in time with the same bucket, and without a target.
    fn on_bucket(&self) -> CommandLine {
        self.at_same_point(&self.typed().other("restore", &BUCKET_FLAGS))
    }

    fn at_same_point(&self, command: &CommandLine) -> CommandLine {
        command.at_point(self.plan.point)
    }

    fn typed(&self) -> &CommandLine {
        &self.request.invocation.command_line
    }
}

fn serve_command(to: &ClusterTarget, one: &MemberTarget) -> String {
    let path = |dir: &std::path::Path| shell_word(dir.as_os_str().as_encoded_bytes());
    let url = |member: &eyrie_state::Member| member.peer_urls.join(",");
    let peers = to.initial_members.iter().find(|member| member.id == one.member).map(url).unwrap_or_default();
    let wal = one.wal_dir.as_ref().map_or(String::new(), |dir| format!(" --wal-dir {}", path(dir)));
    let (server, hint) = match to.format {
        DataDirFormat::Eyrie => ("eyrie serve", ""),
        DataDirFormat::Etcd => ("etcd", "   (for the etcd inside Milvus: use the directory as its etcd.data.dir)"),
    };
    format!(
        "{server} --name {} --data-dir {}{wal} --listen-peer-urls {peers} --initial-advertise-peer-urls {peers}{hint}",
        shell_word(&one.name),
        path(&one.data_dir)
    )
}
