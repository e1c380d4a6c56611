//! Decides what is lost. Where rolling back could lose newer data, the user decides with `--at`.

use super::report::describe_other_keys;
use std::collections::BTreeSet;

use eyrie_text::{ArchiveFlags, ProposedCommand, command, command_name, plural, printable};

use super::task::{Collection, Findings, Live, Loss, Preview};
use super::{Layout, Options, QueueLayout, StoreLayout};
use crate::{Error, Result};

/// What a recovery must do.
#[derive(Debug, Clone)]
pub enum Diagnosis {
    /// Nothing is lost.
    Intact,
    /// Only objects are lost, and the archive has them.
    Objects(Vec<String>),
    /// Metadata, objects and queue must come from one point in time, for this reason.
    Restore(String, Preview),
}

/// The findings, with what else a diagnosis depends on.
pub(super) struct Case<'a> {
    pub(super) findings: &'a Findings,
    pub(super) layout: &'a Layout,
    pub(super) options: &'a Options,
    /// The members that have a data directory; counted only if the store does not respond.
    pub(super) members_with_data: usize,
    /// An unfinished restore has changed data, and Milvus has not run since.
    pub(super) is_half_restored: bool,
}

impl Case<'_> {
    /// # Errors
    /// The user must decide, or a recovery is not possible.
    pub(super) fn diagnose(&self) -> Result<Diagnosis> {
        if self.is_half_restored {
            return self.restore("an unfinished recovery has changed Milvus's data".to_owned());
        }
        if let Some(old) = &self.options.choice.beside {
            return self.diagnose_copy(old);
        }
        if self.options.choice.at.is_none() {
            self.check_no_follower()?;
        }
        match (&self.findings.live, &self.options.choice.at) {
            (Err(why), Some(_)) => self.restore(format!("etcd does not respond ({why})")),
            (Ok(_), Some(_)) => self.restore("--at requests a rollback".to_owned()),
            (Err(why), None) => self.diagnose_silent_store(why),
            (Ok(live), None) => self.diagnose_serving_store(live),
        }
    }

    /// Refuses while the archive grows from a store that this command does not see.
    pub(super) fn check_no_follower(&self) -> Result<()> {
        self.findings.signs_of_life.check_no_follower(self.findings.live.as_ref().err().map(String::as_str))
    }

    /// Whatever their addresses are, a store or a bucket with data may be that of the old Milvus.
    fn diagnose_copy(&self, old: &str) -> Result<Diagnosis> {
        let name = &self.layout.name;
        let used = match &self.findings.live {
            Ok(live) if !live.collections.is_empty() => "its etcd has collections",
            _ if self.findings.is_bucket_used => "its bucket has rows under its root path",
            _ => return self.restore(format!("--beside requests a copy of {old}")),
        };
        Err(refusal(format!("--beside needs a new and empty Milvus, but {name} is not: {used}")).advise(format!(
            "if an earlier run of this command has restored {name}, keep it. If {name} may use the bucket or the \
             etcd of {old}, stop {name} NOW. Reinstall it with an empty bucket and an empty etcd, and run `{}` for \
             it with --replace",
            command_name!("init")
        )))
    }

    fn diagnose_silent_store(&self, why: &str) -> Result<Diagnosis> {
        // Empty volumes prove a loss, although the last member or a proxy may still listen.
        let has_lost_volumes =
            |store: &StoreLayout| !store.members.is_empty() && self.members_with_data * 2 <= store.members.len();
        if !self.layout.store.as_ref().is_ok_and(has_lost_volumes) {
            let rollback = format!("run {}", self.options.command(&["--at", "latest"]));
            self.findings.signs_of_life.check_no_listener(why, &rollback)?;
        }

        let store = self.layout.store.as_ref().map_err(|obstacle| {
            let cause = obstacle.what();
            refusal(format!(
                "etcd does not respond ({why}), and this command cannot check whether etcd still has its data: \
                 {cause}"
            ))
            .advise(format!("start etcd. If its data is lost, run {}", self.options.command(&["--at", "latest"])))
        })?;
        if store.members.is_empty() {
            // a dry run shows what moving the directory aside would lead to, and its plan says so
            if !self.options.is_dry_run {
                self.findings.signs_of_life.check_no_data(why)?;
            }
            return self.restore(format!("etcd does not respond ({why})"));
        }
        let count = format!("{} of {}", self.members_with_data, plural(store.members.len() as u64, "data directory"));
        if has_lost_volumes(store) {
            return self.restore(format!("etcd does not respond, and there is data in {count}"));
        }

        Err(refusal(format!("etcd does not respond ({why}), but there is data in {count}, so you may need no restore"))
            .advise(format!(
                "start etcd. To see why it is not running, run `{}`. If its data is damaged, run {}",
                self.layout.status_command,
                self.options.command(&["--at", "latest"])
            )))
    }

    fn diagnose_serving_store(&self, live: &Live) -> Result<Diagnosis> {
        let archive = &self.findings.archive;
        let latest = self.options.command(&["--at", "latest"]);
        if live.collections.is_empty() && archive.collection_count > 0 {
            let had = plural(archive.collection_count, "collection");
            return self.restore(format!("etcd has no collections, while the archive has {had}"));
        }
        if live.has_other_collections && archive.loss.is_none() {
            return Err(refusal("etcd has collections, but none of the archived collections").advise(format!(
                "if etcd was emptied and Milvus has been used since, replace the current collections with the \
                 archived collections: {latest}"
            )));
        }

        if live.lacks_queue {
            return self.diagnose_lost_queue(live);
        }
        if let Some(damage) = &live.queue_damage {
            let writes =
                if live.has_row_log { "with the writes that the archive has" } else { "WITHOUT its unflushed writes" };
            return Err(refusal(format!("the files of the message queue cannot be used: {damage}")).advise(format!(
                "if Milvus still works, flush its collections. Otherwise, give Milvus a new queue, {writes}: {latest}"
            )));
        }
        if let Some(damage) = &live.damage {
            if !damage.lacks_copies {
                return Ok(Diagnosis::Objects(damage.lines.clone()));
            }
            let cause = format!(
                "files are missing from Milvus's bucket, and some of them are not in the archive either: {}",
                damage.lines.join(". ")
            );
            return Err(refusal(cause).advise(format!(
                "to roll back to the newest complete point in time, run {latest}. To give up the segments of these \
                 files instead, run {}. With --dry-run, both commands show what is lost",
                self.command_of_agent(&command!("heal"))
            )));
        }
        self.confirm_intact(live).map(|()| Diagnosis::Intact)
    }

    fn diagnose_lost_queue(&self, live: &Live) -> Result<Diagnosis> {
        // The newest point in time has the same fault. But that fault may be weeks old.
        if let Some(wrong) = &live.wrong_rows {
            let latest = self.options.command(&["--at", "latest"]);
            let next =
                format!("{}. To keep the later writes instead, and only rebuild the queue, run {latest}", wrong.next);
            return Err(refusal(format!("the message queue is lost, and {}", wrong.what)).advise(next));
        }

        let has_row_log = matches!(&self.findings.preview, Some(Ok(preview)) if preview.rows_until.is_some());
        if !live.is_running && live.is_archived && has_row_log {
            return self.restore("the message queue is lost, and the archive has its messages".to_owned());
        }
        if let Some(Err(failure)) = &self.findings.preview {
            let cause = format!("the message queue is lost, and the archive cannot be restored: {}", failure.what);
            return Err(refusal(cause).advise(failure.next.clone()));
        }

        let earlier = match &self.findings.archive.queue_loss {
            Some(loss) => self.command_before(loss),
            None => self.options.command(&["--at", "latest"]),
        };
        Err(refusal(
            "the message queue is lost, including the writes that Milvus had not flushed. A rollback could lose \
             later writes",
        )
        .advise(format!("to see what the archive has, and then to roll back, run {earlier}")))
    }

    /// "Nothing is lost" needs every check to pass.
    fn confirm_intact(&self, live: &Live) -> Result<()> {
        let archive = &self.findings.archive;
        if let (Some(loss), false) = (&archive.loss, archive.is_dropped) {
            return Err(refusal(format!("etcd is running, but has lost data: {}", loss.what)).advise(format!(
                "to roll back all of Milvus, run {}. To restore single collections, see `{} --help`. If the loss was \
                 intended, run {}",
                self.command_before(loss),
                command_name!("restore"),
                self.command_of_agent(&command!("acknowledge"))
            )));
        }
        if let Some(loss) = &archive.setback {
            return Err(refusal(format!("etcd is running, but now has older or different data: {}", loss.what))
                .advise(format!(
                    "unless that was intended, stop Milvus NOW, because Milvus deletes the files that its metadata \
                     no longer references. To restore the previous data, and undo all later writes, run {}",
                    self.command_before(loss)
                )));
        }
        if let Some(loss) = &archive.queue_loss {
            let cause = format!(
                "etcd and the bucket work, but the message queue lost messages after {}: {}",
                loss.at, loss.what
            );
            return Err(refusal(cause).advise(format!(
                "check the rows that were written shortly before that time. To restore these rows, and undo all \
                 later writes, run {}",
                self.command_before(loss)
            )));
        }

        if let Some(wrong) = &live.wrong_rows {
            return Err(refusal(wrong.what.clone()).advise(wrong.next.clone()));
        }

        let problem = live.problem.iter().map(|problem| format!("Milvus does not work: {problem}"));
        let doubts: Vec<String> = problem.chain(live.unchecked.iter().cloned()).collect();
        if !doubts.is_empty() {
            let status = &self.layout.status_command;
            return Err(refusal(format!("no loss was found, but {}", doubts.join("; "))).advise(format!(
                "start the stopped component, or run `{status}` to see why it fails. Then run this command again"
            )));
        }

        // a rollback would undo the writes to the collections that are left
        let Some(loss) = &archive.loss else { return Ok(()) };
        Err(refusal(format!("Milvus works, but most collections were dropped: {}", loss.what)).advise(format!(
            "to restore a collection into the running Milvus, run {}; for all of a database, run {}. If the drops \
             were intended, run {}. To restore the collections and also undo all later writes, run {}",
            self.command_of_agent(&command!("restore --collection NAME --at before-drop")),
            self.command_of_agent(&command!("restore --database default --at before-drop")),
            self.command_of_agent(&command!("acknowledge")),
            self.command_before(loss)
        )))
    }

    /// Checks that a restore is possible, and harms no other Milvus.
    fn restore(&self, reason: String) -> Result<Diagnosis> {
        let because = |error: Error| error.safe(format!("A restore is needed, because {reason}. Nothing was changed"));
        if let (Err(obstacle), true) = (&self.layout.store, self.layout.is_embedded) {
            return Err(because(unsupported_store(&obstacle.what()))
                .advise("start Milvus with that folder on a volume, and run this command again"));
        }
        let preview = match &self.findings.preview {
            Some(Ok(preview)) => preview,
            Some(Err(failure)) => return Err(because(failure.clone().into())),
            None => return Err(because(refusal("the archive was not read").advise("pass --at latest"))),
        };

        if let (Some(own), Some(archived)) = (&self.layout.version, &preview.version)
            && is_older(own, archived)
        {
            let archived = printable(archived);
            let cause = format!(
                "this Milvus has release {own}, and may be unable to read the data that Milvus {archived} wrote"
            );
            return Err(because(refusal(cause)).advise(format!(
                "give Milvus the image of {archived} or of a later release, and run this command again. Or pass a \
                 time before the upgrade to --at. If the image's tag is not Milvus's release number, retag the image"
            )));
        }
        if let [archived] = &preview.roots[..]
            && *archived != self.layout.root
        {
            let archived = printable(archived);
            let own = printable(&self.layout.root);
            return Err(refusal(format!(
                "the archived Milvus uses the root path {archived}, but this Milvus uses {own}"
            ))
            .advise(format!(
                "if that is the right archive, set etcd.rootPath to {archived} in Milvus and in the agent"
            )));
        }
        self.check_woodpecker_prefix(preview)?;

        self.check_neighbors(preview).map_err(because)?;
        if preview.roots.is_empty() {
            return Err(refusal("this point in time has no Milvus")
                .advise("choose another point in time with --timeline and --at"));
        }

        if self.options.choice.keeps_queue && !self.can_keep_queue() {
            return Err(refusal(
                "the queue cannot be kept: it is newer than this point in time, or is deleted with Milvus's pod",
            )
            .advise("omit --keep-queue. The command then says how to replace the queue"));
        }
        Ok(Diagnosis::Restore(reason, preview.clone()))
    }

    /// Other programs in the same etcd must find their keys as they have left them.
    fn check_neighbors(&self, preview: &Preview) -> Result<()> {
        let find_other = |roots: &[String]| roots.iter().find(|root| **root != self.layout.root).map(printable);
        if let Some(other) = find_other(&preview.roots) {
            return Err(unsupported_store(&format!("the archive also has the Milvus at the root path {other}"))
                .advise("restore all of them with `restore`, as docs/restore.md describes"));
        }
        let Ok(live) = &self.findings.live else { return Ok(()) };
        if let Some(other) = find_other(&live.roots) {
            let cause =
                format!("the same etcd also serves the Milvus at the root path {other}, which would keep running");
            return Err(unsupported_store(&cause)
                .advise("stop that Milvus, run this command again, and then start that Milvus. It keeps its keys"));
        }
        if !live.would_lose_other_keys {
            return Ok(());
        }

        let cause = format!("the archive lacks the present keys of other programs: {}", describe_other_keys(live));
        Err(unsupported_store(&cause).advise(match self.options.choice.beside {
            Some(_) => "give this Milvus an etcd of its own",
            None => "start the backup's agent, which archives these keys, and run this command again",
        }))
    }

    /// With another prefix, Milvus would begin new logs in the folders of the old ones.
    fn check_woodpecker_prefix(&self, preview: &Preview) -> Result<()> {
        let (Some(archived), Some(own)) = (&preview.woodpecker_prefix, &self.layout.woodpecker_prefix) else {
            return Ok(());
        };
        if archived == own {
            return Ok(());
        }

        let archived = printable(archived);
        let own = printable(own);
        let cause = format!(
            "Woodpecker's keys are restored at the prefix `{archived}`, but this Milvus uses `{own}`. Milvus would \
             start without its unflushed writes"
        );
        Err(refusal(cause)
            .advise(format!("set woodpecker.meta.prefix to `{archived}` in Milvus, and run this command again")))
    }

    /// Whether Milvus replays its present queue.
    pub(super) fn keeps_queue(&self, preview: &Preview) -> bool {
        self.options.choice.keeps_queue || preview.keeps_queue && self.can_keep_queue()
    }

    /// Whether the user must empty a queue that may have the only copy of writes, and could keep it instead.
    pub(super) fn may_offer_queue(&self, preview: &Preview) -> bool {
        let must_be_emptied = matches!(self.layout.queue, QueueLayout::External(_)) && !preview.can_replace_queue;
        must_be_emptied && !self.keeps_queue(preview) && self.can_keep_queue() && self.options.choice.beside.is_none()
    }

    /// Whether nothing shows that the queue is newer than the point in time.
    fn can_keep_queue(&self) -> bool {
        let goes_back = self.options.choice.at.as_ref().is_some_and(|at| at != "latest");
        let is_in_store = self.findings.live.as_ref().is_ok_and(|live| live.roots.contains(&self.layout.root));
        let has_run = is_in_store && !self.is_half_restored && !self.has_same_collections();
        !goes_back && !has_run && self.layout.queue != QueueLayout::Temporary
    }

    /// Whether Milvus has gone on with the collections of the point in time. Its queue then continues that point, as
    /// after a lost store, and may have the only copy of later rows.
    fn has_same_collections(&self) -> bool {
        let (Ok(live), Some(Ok(preview))) = (&self.findings.live, &self.findings.preview) else { return false };
        let list_ids = |all: &[Collection]| all.iter().map(|one| one.id).collect::<BTreeSet<_>>();
        // a restore keeps the IDs
        let is_same_timeline =
            preview.timeline == self.findings.archive.timeline && self.findings.archive.setback.is_none();
        is_same_timeline && list_ids(&live.collections) == list_ids(&preview.collections)
    }

    /// Another command that needs the agent's configuration. Where `init` ran, the command finds the agent by itself.
    fn command_of_agent(&self, command: &ProposedCommand) -> String {
        match &self.layout.store {
            Ok(store) if store.members.is_empty() => {
                format!("{} with the same configuration", command.quote(ArchiveFlags::NONE))
            }
            _ => format!("`{}` in the folder where you ran `init`", command.on(ArchiveFlags::NONE)),
        }
    }

    fn command_before(&self, loss: &Loss) -> String {
        self.options.command(&["--timeline", &loss.timeline.to_string(), "--at", &loss.at])
    }
}

/// Compares the numbers that both releases have, so that 2.6 is not older than 2.6.3.
fn is_older(release: &str, other: &str) -> bool {
    let pairs = parse_release(release).into_iter().zip(parse_release(other));
    pairs.map(|(own, other)| own.cmp(&other)).find(|order| order.is_ne()).is_some_and(std::cmp::Ordering::is_lt)
}

/// The numbers at the beginning of a release such as `2.6.0-rc1`.
pub fn parse_release(release: &str) -> Vec<u32> {
    let numbers = release.trim_start_matches('v').split(['-', '+', ' ']).next().unwrap_or_default();
    numbers.split('.').map_while(|number| number.parse().ok()).collect()
}

pub(super) fn refusal(cause: impl Into<String>) -> Error {
    Error::unsupported(cause).safe("Nothing was changed")
}

pub(super) fn unsupported_store(cause: &str) -> Error {
    refusal(format!("this command cannot replace the data of Milvus's etcd: {cause}"))
        .advise("restore etcd manually, as described in docs/runbooks/etcd-lost.md")
}
