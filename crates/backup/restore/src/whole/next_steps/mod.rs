//! The steps that follow a restore. They say to start Milvus only if its objects are known to be in the bucket.

mod backup;

use eyrie_text::command_name;
use std::fmt;
use std::path::Path;

use eyrie_archive::When;
use eyrie_archive::findings::FollowUp;
use eyrie_archive::installation::find_user_name;
use eyrie_archive::wording::quoted;
use eyrie_catalog::{PointInTime, WriterId};
use eyrie_disk::datadir::DataDirFormat;
use eyrie_milvus_formats::ReleaseFault;
use eyrie_object_storage::owner::Owner;
use eyrie_text::{command, printable, shell_word};

use super::plan::{PreparedRestore, StoreCheck};
use super::settings::RestoredStore;
use super::targets::{ClusterTarget, MemberTarget, MetadataTarget, name_server};
use crate::render::{KEEP_QUEUE_CONDITION, Operation};

/// The restored settings have the addresses of the original.
const BESIDE_ORIGINAL: &str = "If the original Milvus is still running, FIRST give the restored Milvus its own \
    etcd.endpoints, ports and localStorage.path. On the same etcd, each Milvus deletes the other's data.";

/// The setting without which a restored Milvus would serve everybody.
const LOGIN: &str = "common.security.authorizationEnabled";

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
    /// The backup that was writing the archive when the plan was made.
    pub(super) backup: Option<WriterId>,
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

impl PreparedRestore {
    /// The steps after a restore of metadata.
    pub(super) fn after_metadata(&self, metadata: &MetadataTarget) -> Vec<NextStep> {
        let changes = if self.plan.milvus.is_empty() { None } else { self.request.changes.as_ref() };
        // the old queue belongs to the original of a copy
        let has_old_queue = changes.is_some() && !self.is_copy();
        let empties_queue =
            has_old_queue && !self.step_context.keeps_queue && !self.step_context.queue_steps.is_empty();
        let mut steps = Vec::from_iter(empties_queue.then(|| self.queue_choice()));
        steps.extend(self.stop_original());
        // A second etcd would take the ports of the one inside Milvus, and may upgrade the directory beyond its release.
        if !self.is_embedded() || matches!(metadata, MetadataTarget::Snapshot(_)) {
            steps.push(self.start_store(metadata));
        }

        if empties_queue {
            steps.extend(self.step_context.queue_steps.iter().map(NextStep::new));
        }
        let milvus = changes.map(|_| self.obstacle().unwrap_or_else(|| self.start_milvus()));
        // only a backup that has read the rebuilt queue can check what Milvus stores of it
        match self.plan.rows {
            _ if self.is_copy() => steps.extend(milvus.into_iter().chain([NextStep::new(concat!(
                "to back up the copy, run `",
                command_name!("init"),
                "` in another folder, with a new archive"
            ))])),
            Some(_) => steps.extend([self.continue_backup()].into_iter().chain(milvus)),
            None => steps.extend(milvus.into_iter().chain([self.continue_backup()])),
        }
        steps.extend(self.check_replay());
        steps
    }

    /// The steps after a restore of objects only.
    pub(super) fn after_objects(&self, store: &StoreCheck) -> Vec<NextStep> {
        let revision = self.plan.revision;
        let metadata = FollowUp::RestoreMetadata { point: self.plan.point.into(), is_partial: self.request.partial };
        let with_metadata = |text: String| self.propose(text, metadata);
        vec![match (self.obstacle(), store) {
            (_, StoreCheck::Complete) => {
                NextStep::new("start Milvus again: the bucket has every object that the metadata references")
            }
            (_, StoreCheck::Doubtful(doubt)) => NextStep::new(format!(
                "start Milvus again, and test it: the bucket has every object that the known keys need. Other \
                 objects cannot be checked, because this version of eyrie does not understand some metadata: {}. If \
                 objects are still missing, run this command again, and pass a time before the loss to --at",
                printable(doubt)
            )),
            (Some(obstacle), _) => obstacle,
            (None, StoreCheck::QueueLost) => with_metadata(
                "keep Milvus stopped. The objects are restored, but Milvus's message queue (Woodpecker) is missing, \
                 so Milvus would start without its unflushed writes. Stop the backup and etcd. Then restore the \
                 metadata too, which rebuilds the queue if the archive has a row log"
                    .into(),
            ),
            (None, StoreCheck::Incomplete(why)) => with_metadata(format!(
                "keep Milvus stopped. The running etcd does not match the objects of revision {revision}: {why}. \
                 Restore the metadata of that revision too"
            )),
            (None, StoreCheck::Unknown) => with_metadata(format!(
                "run Milvus on the metadata of revision {revision}. The bucket has the objects of that revision. No \
                 running etcd was checked, and a later revision may need other objects. If you have not restored \
                 that metadata yet, run"
            )),
        }]
    }

    /// The steps after one shard.
    pub(super) fn after_shard(&self) -> Vec<NextStep> {
        let text = "keep Milvus stopped. When all shards have finished, check them and complete the restore";
        vec![self.propose(text, FollowUp::FinishShards)]
    }

    /// Explains what the old message queue still has, before a later step empties it.
    fn queue_choice(&self) -> NextStep {
        let holds = "the old message queue has the only copy of the inserts and deletes that Milvus had not flushed";
        if !self.step_context.may_keep_queue || self.request.operation() != Operation::Restore {
            return NextStep::new(format!(
                "keep a copy of the queue if you may still need it: {holds}. --keep-queue would replay these writes, \
                 but works only for the newest point in time and the same Milvus release"
            ));
        }
        let (when, keep) = match self.step_context.may_be_moved_aside {
            true => ("before you start Milvus", "move its files back from the two folders named *.before-restore-*"),
            false => ("first", "leave the queue as it is"),
        };
        let text = format!(
            "decide {when}: {holds}. If {KEEP_QUEUE_CONDITION}, {keep}, and run this command instead of the \
             following steps"
        );
        self.propose(text, FollowUp::KeepQueue(self.plan.point.into()))
    }

    /// What `recover` cannot stop. A user who has confirmed the plan has read about another machine already.
    fn stop_original(&self) -> Option<NextStep> {
        let invocation = &self.request.invocation;
        if invocation.is_old_store_running {
            return Some(NextStep::new("stop the old etcd, which is still running, and keep Milvus stopped"));
        }

        let is_unwarned = self.request.operation() == Operation::Recover && !invocation.shows_plan;
        is_unwarned.then(|| NextStep::new("make sure that the old Milvus is not running on another machine"))
    }

    fn is_embedded(&self) -> bool {
        self.plan.settings.as_ref().is_some_and(|settings| settings.store != RestoredStore::Separate)
    }

    fn start_store(&self, metadata: &MetadataTarget) -> NextStep {
        let to = match metadata {
            MetadataTarget::Members(to) => to,
            MetadataTarget::Snapshot(file) => {
                let file = shell_word(file.as_os_str().as_encoded_bytes());
                let other =
                    format!("Without etcdutl: eyrie utl snapshot restore {file} --data-dir NEW --data-dir-format etcd");
                let then = if self.is_embedded() { "set Milvus's etcd.data.dir to it" } else { "start etcd on it" };
                return NextStep {
                    commands: vec![format!("etcdutl snapshot restore {file} --data-dir NEW")],
                    details: vec![other],
                    ..NextStep::new(format!("create a data directory from the snapshot, and {then}"))
                };
            }
        };

        let client_url = if to.initial_members.len() == 1 { self.client_url() } else { None };
        let client_urls = client_url.map(|url| format!(" --listen-client-urls {url} --advertise-client-urls {url}"));
        let mut details = Vec::new();
        if to.format == DataDirFormat::Etcd && self.request.operation() == Operation::Restore {
            details.push("To run Eyrie instead, replace `etcd` with `eyrie serve --adopt-data`.".to_owned());
        }
        if client_urls.is_none() {
            details.push("Add --listen-client-urls, --advertise-client-urls and the flags for TLS.".to_owned());
        }
        if client_urls.is_some() && self.request.operation() == Operation::Restore && !self.is_copy() {
            details.push(
                "If the old etcd is running at this address, stop it first. A second Milvus needs its own address, \
                 bucket and queue."
                    .into(),
            );
        }
        details.extend(self.advise_on_key_count().into_iter().flatten());
        let settings = self.plan.settings.as_ref();
        if to.format == DataDirFormat::Etcd && settings.is_none_or(|settings| !settings.is_complete) {
            details.push(
                "If etcd runs inside Milvus, skip this step, and set Milvus's etcd.data.dir to this directory.".into(),
            );
        }
        let commands = to.write.iter().map(|one| serve_command(to, one) + client_urls.as_deref().unwrap_or_default());
        let user = describe_user(settings.and_then(|settings| settings.owners.store()));
        let server = name_server(to.format);
        let text = format!("start {server}{user}. If you had flags for compaction or quota, add them");
        NextStep { commands: commands.collect(), details, ..NextStep::new(text) }
    }

    /// On a store without the restored keys, Milvus would delete the restored objects as garbage.
    fn advise_on_key_count(&self) -> Option<[String; 2]> {
        let essential = &self.plan.settings.as_ref()?.essential;
        let (_, root) = essential.iter().find(|(name, _)| name == "etcd.rootPath")?;
        let endpoint = self.client_url().unwrap_or_else(|| "ADDRESS".to_owned());
        Some([
            "Count Milvus's keys (add credentials if needed). If there are 0, check --data-dir, and do not start Milvus:"
                .to_owned(),
            format!("  eyrie ctl --endpoints {endpoint} get {} --prefix --count-only -w fields", shell_word(root)),
        ])
    }

    /// The URL at which the configuration expects the store, as a shell word. It opens no other interface than that.
    fn client_url(&self) -> Option<String> {
        if self.is_copy() {
            return Some(format!("http://{}", self.plan.settings.as_ref()?.address_of_copy.as_ref()?));
        }
        let [url] = &self.request.invocation.source.as_ref()?.endpoints[..] else { return None };
        let address = url.strip_prefix("http://").unwrap_or(url);
        let can_listen = address.parse::<std::net::SocketAddr>().is_ok() || address.starts_with("localhost:");
        can_listen.then(|| shell_word(format!("http://{address}")))
    }

    /// Why Milvus is not ready to run, and what to do about it.
    fn obstacle(&self) -> Option<NextStep> {
        if !self.objects.findings.is_checked {
            return Some(self.unchecked_objects());
        }
        if self.objects.findings.has_lost() {
            return Some(NextStep::new(format!(
                "before you start Milvus, put the missing objects into the bucket if you have another copy of them. \
                 Without these objects, Milvus cannot load {}. The other collections have all their objects. If you \
                 have no copy, `{heal}` shows how to give up only the affected segments",
                self.objects.findings.incomplete_collections(),
                heal = command!("heal").on(&self.archive.flags)
            )));
        }
        self.objects.findings.is_uncertain.then(|| {
            NextStep::new(
                "objects may be missing or wrong (see the warnings). Run Milvus with dataCoord.enableGarbageCollection \
                 set to false until you have checked the collections",
            )
        })
    }

    fn unchecked_objects(&self) -> NextStep {
        let point = self.plan.point.into();
        let has_bucket = self.request.invocation.has_bucket;
        let stopped = "no objects were restored or checked, so keep Milvus stopped";
        if !self.step_context.has_archived_objects {
            let text = format!("{stopped} until you know that its bucket is intact. Check the bucket");
            return self.propose(text, FollowUp::CheckBucket { point, has_bucket });
        }
        let restore = FollowUp::RestoreObjects { point, is_partial: !self.step_context.is_complete, has_bucket };
        self.propose(format!("{stopped}. Check the bucket, and restore the missing objects"), restore)
    }

    fn start_milvus(&self) -> NextStep {
        if let roots @ [_, ..] = &self.objects.findings.unchecked_roots[..] {
            let roots = quoted(roots);
            return NextStep::new(format!(
                "start Milvus, except for {roots}. Before you start such a Milvus, check that its bucket is intact"
            ));
        }
        let rebuilt = self.plan.rows.as_ref().map(|rows| format!(" on the rebuilt message queue {}", rows.queue));
        let rebuilt = rebuilt.unwrap_or_default();
        let Some(settings) = &self.plan.settings else { return NextStep::new(format!("start Milvus{rebuilt}")) };

        let mut details: Vec<String> = settings.misplaced_queue.iter().map(printable).collect();
        if settings.store == RestoredStore::EmbeddedElsewhere {
            details.push(
                "FIRST set Milvus's etcd.data.dir to the restored directory. Otherwise Milvus starts without the \
                 restored metadata."
                    .into(),
            );
        }
        if self.is_copy() {
            details.push("The original is running. On the same machine, give the copy other ports.".into());
        } else if self.request.operation() == Operation::Restore {
            details.push(BESIDE_ORIGINAL.into());
        }
        let user = describe_user(settings.milvus_owner());
        let version = printable(&settings.version);
        // The user's own files may differ from those of an earlier point in time, or of another place.
        let is_as_before = self.request.operation() == Operation::Recover && self.is_newest_setup();
        if let (Some(file), true) = (&settings.milvus_file, is_as_before && settings.is_complete) {
            let (_, link) = advise_on_lost_settings(file, settings.milvus_owner(), &version);
            let secrets = settings.list_used_secrets();
            let secrets = if secrets.is_empty() {
                String::new()
            } else {
                format!(", and add any {}", printable(secrets.join(", ")))
            };
            details.push(format!(
                "If its configuration is lost, put the saved file beside the default milvus.yaml{secrets}. Keep that file:"
            ));
            details.extend(link);

            let is_notable =
                |(name, value): &&(String, String)| settings.changed.contains(name) || name == LOGIN && value == "true";
            let notable = format_settings(settings.list_used().filter(is_notable));
            let title = |position| if position == 0 { "Milvus needs these settings:" } else { " " };
            details.extend(notable.iter().enumerate().map(|(position, line)| format!("{} {line}", title(position))));
            return NextStep { details, ..NextStep::new(format!("start Milvus {version}{user}")) };
        }

        if let Some(file) = &settings.milvus_file {
            let (introduction, link) = advise_on_lost_settings(file, settings.milvus_owner(), &version);
            details.push(introduction);
            details.extend(link);
            let secrets = settings.list_used_secrets();
            if !secrets.is_empty() {
                details.push(format!(
                    "That user.yaml has no secrets. If you had changed any of these, add them to the file: {}.",
                    printable(secrets.join(", "))
                ));
            }
        }
        if !settings.is_complete {
            details.push(
                "The archive has no other settings. If Milvus required authentication, set \
                 common.security.authorizationEnabled."
                    .into(),
            );
        }
        let source = if settings.milvus_file.is_some() { ", which that user.yaml already has" } else { "" };
        details.push(format!("Start Milvus {version}{user}{rebuilt}, with these settings{source}:"));
        details.extend(format_settings(settings.list_used()).into_iter().map(|line| format!("  {line}")));
        NextStep { details, ..NextStep::new("prepare the settings, and only then start Milvus") }
    }

    /// Whether the point in time is the last one of its timeline, so that Milvus had the user's latest settings.
    fn is_newest_setup(&self) -> bool {
        matches!(self.request.point.when, When::Default | When::Named(PointInTime::Latest))
    }

    fn propose(&self, text: impl Into<String>, command: FollowUp) -> NextStep {
        NextStep { commands: vec![self.request.invocation.renderer.write_command(command)], ..NextStep::new(text) }
    }
}

/// Several settings on each line.
fn format_settings<'a>(settings: impl Iterator<Item = &'a (String, String)>) -> Vec<String> {
    let pairs: Vec<String> = settings.map(|(name, value)| printable(format!("{name}: {value}"))).collect();
    pairs.chunks(4).map(|line| line.join("    ")).collect()
}

/// An introduction, and the lines that say how to give Milvus the saved settings.
///
/// The backup archives later changes of this file, so Milvus should read it and not a copy. An existing file is kept.
fn advise_on_lost_settings(file: &Path, owner: Option<Owner>, version: &str) -> (String, Vec<String>) {
    // the file may be in the private folder of the store's user; only root keeps the owner of a copy
    let is_reachable = owner.is_none_or(|owner| owner.can_reach(file));
    let (action, program) = match is_reachable {
        true => ("link the saved settings beside the default milvus.yaml, and keep the linked file", "ln -s"),
        false => ("copy the saved settings beside the default milvus.yaml", "sudo cp -p"),
    };

    let mut lines = vec![format!("  {program} --backup=numbered {} FOLDER/", quote(file))];
    if ReleaseFault::IgnoresUserFile.may_affect_version(version) {
        lines.push("This release of Milvus may ignore user.yaml, so also copy its settings into milvus.yaml.".into());
    }
    (format!("If you have lost your own configuration of Milvus, {action}:"), lines)
}

/// The words that follow the name of a service whose files root has given away.
fn describe_user(owner: Option<Owner>) -> String {
    let name = owner.map(|owner| find_user_name(owner.uid).unwrap_or_else(|| owner.uid.to_string()));
    name.map(|name| format!(" as user {}", printable(name))).unwrap_or_default()
}

fn quote(path: &Path) -> String {
    shell_word(path.as_os_str().as_encoded_bytes())
}

fn serve_command(to: &ClusterTarget, one: &MemberTarget) -> String {
    let url = |member: &eyrie_state::Member| member.peer_urls.join(",");
    let peers = to.initial_members.iter().find(|member| member.id == one.member).map(url).unwrap_or_default();
    let wal = one.wal_dir.as_ref().map_or(String::new(), |dir| format!(" --wal-dir {}", quote(dir)));
    let server = match to.format {
        DataDirFormat::Eyrie => "eyrie serve",
        DataDirFormat::Etcd => "etcd",
    };
    format!(
        "{server} --name {} --data-dir {}{wal} --listen-peer-urls {peers} --initial-advertise-peer-urls {peers}",
        shell_word(&one.name),
        quote(&one.data_dir)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_saved_settings_are_linked_and_overwrite_nothing() {
        let (_, lines) = advise_on_lost_settings(Path::new("/saved/user.yaml"), None, "2.6.20");

        assert_eq!(lines, ["  ln -s --backup=numbered /saved/user.yaml FOLDER/"]);
    }

    #[test]
    fn a_release_that_ignores_the_saved_settings_is_recognized_without_its_patch_version() {
        for (version, is_ignored) in [("2.3.5", true), ("2.3", true), ("v2.2.16", true), ("2.4", false)] {
            let (_, lines) = advise_on_lost_settings(Path::new("/saved/user.yaml"), None, version);

            assert_eq!(lines.concat().contains("may ignore user.yaml"), is_ignored, "{version}");
        }
    }
}
