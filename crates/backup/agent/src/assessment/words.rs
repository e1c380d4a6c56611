//! The sentence and the next step of each finding.

use eyrie_archive::point_in_time::format_at;
use eyrie_archive::wording::{duration, plural};
use eyrie_archive::write_checks::{advise_on_write_check, describe_write_check};
use eyrie_catalog::assessment::{DamagedFiles, EvidenceDepth, Finding, ReplicaFault, Stop, StoreFault, Untested};
use eyrie_catalog::record::{DrillCheck, Drilled, SegmentFault, SegmentFaultKind};
use eyrie_catalog::{LossCause, MissingData, Revision, SourceLoss, TimelineId, Verdict};
use eyrie_milvus_formats::object::is_of_snapshot;
use eyrie_text::shell_word;
use eyrie_text::{ArchiveFlags, ProposedCommand, command, command_name};

use super::{advise_on_risk, describe_risk, propose_acceptance};

/// What the next step depends on, beside the finding.
#[derive(Debug, Clone, Copy)]
pub struct Advisor<'a> {
    /// The flags with which the user has named the archive.
    pub flags: &'a ArchiveFlags,
    /// The flags of this command name the source.
    pub has_source: bool,
    /// An agent or a `tail` writes the archive, so `take` would be refused.
    pub is_backup_running: bool,
    /// The archive is a replica, which `take` would turn into an archive of its own.
    pub is_replica: bool,
}

/// A finding as a sentence without a full stop.
pub fn describe(finding: &Finding) -> String {
    // Long because it is a table.
    match finding {
        Finding::ArchiveEmptied(cause) => format!("the archive was emptied, or its disk is not mounted: {cause}"),
        Finding::ArchiveUnreadable(error, _) => format!("the archive cannot be read: {error}"),
        Finding::CatalogDamaged(damage) => damage.to_string(),
        Finding::FilesDamaged(files) => files.to_string(),
        Finding::FilesUnchecked(text) | Finding::BucketDamaged(text) | Finding::NotUnderstood(text) => text.clone(),
        Finding::NewestIncomplete(newest) => format!("the newest revision, {}, {newest}", newest.revision),
        Finding::NoArchive => "there is no archive at this address".into(),
        Finding::NeverBackedUp => "no revision of the current timeline can be restored completely".into(),
        Finding::ObjectsNotArchived => "Milvus's bucket is configured, but the archive has only metadata".into(),
        Finding::QueueNotArchived(_) => "the newest writes in Milvus's message queue are not archived".into(),
        Finding::KeyUnknown => "objects need an earlier private key, and no drill has shown that you have it".into(),
        Finding::DrillFailed(drill) => {
            let Drilled { revision, detail, .. } = &drill.what;
            format!("a drill (test restore) failed at revision {revision}: {}", detail.trim_end_matches('.'))
        }
        Finding::Behind { age_ms, limit_ms } => format!(
            "the newest restorable point in time is {} old; the limit is {} (--max-age)",
            duration(*age_ms),
            duration(*limit_ms)
        ),
        Finding::RowLogBehind { behind_ms } => {
            format!("the archive is {} behind Milvus's message queue", duration(*behind_ms))
        }
        Finding::RowsBehind(limit) => {
            format!("a restore may lose inserts or deletes that are older than {limit} (--max-row-age)")
        }
        Finding::MilvusMoved(how) => format!("Milvus has moved, and its new data is NOT backed up: {how}"),
        Finding::MilvusSilent(why) => format!("Milvus does not respond ({why})"),
        Finding::Replica { name, fault } => describe_replica(name, fault),
        Finding::NotLocked(fault) => super::describe_lock_fault(fault),
        Finding::Store(fault) => describe_store(fault),
        Finding::SourceLost { loss, .. } if loss.cause == LossCause::Dropped => "most collections were dropped".into(),
        Finding::SourceLost { .. } => "most of the data in etcd is gone".into(),
        Finding::CollectionsUnnamed(ids) => format!(
            "Milvus has kept writing to a collection (ID {}) whose key was deleted from etcd. The next start of Milvus \
             loses this collection, and a restore would be missing its later rows",
            ids.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
        ),
        Finding::SegmentFaults { faults, .. } => describe_faults(faults),
        Finding::WritesUnconfirmed(check) => describe_write_check(check),
        Finding::QueueGap { after_ms, cause, .. } => {
            format!("the message queue lost messages after {after_ms}, so Milvus may have lost writes: {cause}")
        }
        Finding::LoginRejected(why) => {
            format!("Milvus rejects the configured login, so drills and restores of collections fail ({why})")
        }
        Finding::ClusterCritical { what, .. } => format!("etcd has a critical problem: {what}"),
        Finding::Stopped(stop) => describe_stop(stop),
        Finding::JobsLate { jobs, .. } => format!("scheduled jobs are overdue: {}", jobs.join(", ")),
        Finding::JobFailed { job, replica: None, cause } => format!("the job {job} failed: {cause}"),
        Finding::JobFailed { job, replica: Some(name), cause } => {
            format!("the job {job} failed on the replica {name}: {cause}")
        }
        Finding::LogicalIncomplete(cause) => format!("the last logical backup is incomplete: {cause}"),
        Finding::FlushFailed { effect, .. } => {
            format!("a restore may lose more than `milvus.max-unflushed` allows: {effect}")
        }
        Finding::FlushesOverdue(collections) => format!(
            "Milvus has not flushed for longer than usual, so a restore would lose the last inserts and deletes of \
             {collections}"
        ),
        Finding::Unverified => "the archive was not verified on time".into(),
        Finding::Undelivered { receiver, cause } => format!("notifications do not reach {receiver}: {cause}"),
        Finding::Untested(Untested::Never) => "no restore was tested yet".into(),
        Finding::Untested(Untested::ByEarlierRelease) => "no restore was tested since the upgrade of Eyrie".into(),
        Finding::Untested(Untested::KeysChanged) => "no restore was tested since the archive has got other keys".into(),
        Finding::Untested(Untested::NotCompared) => "the last drill could compare no rows with Milvus".into(),
        Finding::Untested(Untested::Release(tested, running)) => {
            format!("no restore was tested since the change from {tested} to {running}")
        }
        Finding::Risk(risk, detail) => describe_risk(*risk, detail),
        Finding::OfLaterRelease => "the agent has a finding that this release of Eyrie does not know".into(),
    }
}

/// The command that restores the point in time before a loss. After the loss of etcd, `recover` chooses that point by itself.
pub fn propose_recovery(loss: &SourceLoss) -> ProposedCommand {
    if loss.is_lost_store() {
        command!("recover")
    } else {
        command!("recover --timeline {} --at {}", loss.timeline, format_at(loss.at()))
    }
}

impl Advisor<'_> {
    /// The next step for a finding, without a full stop.
    pub fn advise(&self, finding: &Finding) -> String {
        // Long because it is a table.
        match finding {
            Finding::ArchiveEmptied(_) => format!(
                "mount the disk, or put the archive's files back. If only the catalog is lost, run {}",
                command!("rebuild").quote(self.flags)
            ),
            Finding::ArchiveUnreadable(_, Some(advice)) => advice.on(self.flags),
            Finding::ArchiveUnreadable(..) => "check the archive's server, and its address and credentials".into(),
            Finding::CatalogDamaged(_) => {
                format!("run {}, which says what is lost", command!("verify").quote(self.flags))
            }
            Finding::FilesDamaged(files) => advise_on_files(files, self.flags),
            Finding::FilesUnchecked(_) => "run this command again".into(),
            Finding::NewestIncomplete(newest) => self.advise_on_point(newest).unwrap_or_else(|| self.archive_again()),
            Finding::NoArchive => format!("check the archive's address. If it is right, {}", self.catch_up()),
            Finding::NeverBackedUp
            | Finding::ObjectsNotArchived
            | Finding::Behind { .. }
            | Finding::RowLogBehind { .. } => self.catch_up(),
            Finding::QueueNotArchived(cause) => format!("fix the cause ({cause}), then {}", self.catch_up()),
            Finding::RowsBehind(_) => "flush the collections in Milvus, or let the backup read Milvus's queue".into(),
            Finding::KeyUnknown => {
                format!("run {} with an --identity for each of your private keys", command!("drill").quote(self.flags))
            }
            Finding::NotUnderstood(_) => format!(
                "keep the backup running: it copies everything. Upgrade Eyrie to a release that knows this Milvus; if \
                 only a message is named, a flush of its collection is enough. Then run {}",
                command!("drill").quote(self.flags)
            ),
            Finding::DrillFailed(drill) => advise_on_drill(&drill.what, self.flags),
            Finding::MilvusMoved(_) => format!(
                "run `{}` with --replace. Or write Milvus's new addresses into the agent's configuration, and restart \
                 the agent",
                command_name!("init")
            ),
            Finding::MilvusSilent(_) => format!(
                "start Milvus, or correct `milvus.address`. If Milvus does not start, run {}, which finds out what is lost",
                command!("recover").quote(self.flags)
            ),
            Finding::Replica { name, fault } => advise_on_replica(name, fault, self.is_backup_running, self.flags),
            Finding::NotLocked(fault) => super::advise_on_lock(fault).into(),
            Finding::Store(fault) => advise_on_store(fault, self.flags),
            Finding::BucketDamaged(_) => {
                format!(
                    "do not restart Milvus yet. Run {} to see what can be repaired",
                    command!("heal --dry-run").quote(self.flags)
                )
            }
            Finding::SourceLost { loss, .. } => format!("{loss}. {}", advise_on_loss(loss, self.flags)),
            Finding::CollectionsUnnamed(_) => format!(
                "do not restart Milvus yet. If you need the rows, first copy them to a new collection with a client. \
                 Then run {}",
                command!("acknowledge").quote(self.flags)
            ),
            Finding::SegmentFaults { faults, before } => advise_on_faults(faults, *before, self.flags),
            Finding::WritesUnconfirmed(check) => advise_on_write_check(check, self.flags),
            Finding::LoginRejected(_) => format!(
                "set MILVUS_PASSWORD to the present password, and run your `{}` command again with --replace. Or \
                 correct `milvus.user` and `milvus.password`",
                command_name!("init")
            ),
            Finding::ClusterCritical { next, .. } | Finding::FlushFailed { next, .. } => next.clone(),
            Finding::Stopped(stop) => advise_on_stop(stop).into(),
            Finding::JobsLate { running: Some(job), .. } => format!("wait for the job {job}, or restart the agent"),
            Finding::JobsLate { .. } => "restart the agent".into(),
            Finding::JobFailed { .. } | Finding::LogicalIncomplete(_) => {
                "fix the cause. The agent runs the job again; the console can run it now".into()
            }
            Finding::FlushesOverdue(_) => {
                "flush these collections in Milvus. If that does not help, read the logs of Milvus's data nodes".into()
            }
            Finding::Unverified => format!("run {}", command!("verify --sample 5%").quote(self.flags)),
            Finding::Undelivered { .. } => {
                "start the receiver, or correct `agent.notify` and restart the agent. The notifications wait".into()
            }
            Finding::Untested(Untested::NotCompared) => {
                format!("once Milvus works, run {}, which names the cause", command!("drill").quote(self.flags))
            }
            Finding::Untested(_) => format!("run {}", command!("drill").quote(self.flags)),
            Finding::Risk(risk, _) => format!(
                "{}. To accept this risk, run {}",
                advise_on_risk(*risk, self.flags),
                propose_acceptance(&[risk.name()]).quote(self.flags)
            ),
            Finding::OfLaterRelease => "use the agent's release of Eyrie for this command".into(),
            Finding::QueueGap { after_ms, .. } => format!(
                "check that Milvus has the rows written around that time, then run {}. A restore with --at {after_ms} \
                 has all writes up to then, and none after",
                command!("acknowledge").quote(self.flags)
            ),
        }
    }

    /// What makes a revision complete; `None` if it is.
    pub fn advise_on_point(&self, verdict: &Verdict) -> Option<String> {
        let again = self.archive_again();
        let heal = command!("heal --dry-run").on(self.flags);
        Some(match (&verdict.lost, &verdict.lacks) {
            (Some(_), _) => format!("take a new full snapshot: {again}"),
            (None, None | Some(MissingData::NotKept)) => return None,
            (None, Some(MissingData::NotMirroredYet)) => format!("copy the pending objects: {again}"),
            (None, Some(MissingData::Hole { objects, .. })) if objects.is_empty() => format!(
                "fix the cause, then back up again: {again}. With --partial, you can restore everything that is archived"
            ),
            (None, Some(MissingData::Hole { objects, .. }))
                if objects.iter().all(|path| is_of_snapshot(path.as_str())) =>
            {
                format!(
                    "put the objects back into Milvus's bucket, and the backup copies them. Until then, you can restore \
                     all other objects with --partial. If the objects are lost, drop the Milvus snapshot that they \
                     belong to (drop_snapshot). `{heal}` shows that snapshot and its collection"
                )
            }
            (None, Some(MissingData::Hole { .. })) => format!(
                "put the objects back into Milvus's bucket, and the backup copies them. Until then, you can restore all \
                 other objects with --partial. If the objects are lost, `{heal}` shows the repair that loses the least \
                 data"
            ),
            (None, Some(MissingData::DamagedObjects { .. } | MissingData::DamagedIndex { .. })) => {
                format!("run {}", command!("verify --read-data --repair").quote(self.flags))
            }
        })
    }

    /// How the current state gets into the archive.
    pub fn archive_again(&self) -> String {
        if self.is_replica {
            return concat!(
                "back up to the original archive of this replica, then run `",
                command_name!("copy"),
                "` on that archive"
            )
            .into();
        }
        if self.is_backup_running {
            return format!(
                "the running backup does this automatically. To see the result, run {}",
                command!("check").quote(self.flags)
            );
        }
        let source = if self.has_source { "" } else { ", with the --etcd and --bucket of your backup" };
        format!("run {}{source}", command!("take").on_named_archive().quote(self.flags))
    }

    fn catch_up(&self) -> String {
        if self.is_replica {
            self.archive_again()
        } else if self.is_backup_running {
            "wait for the running backup. If nothing changes, read its log".into()
        } else {
            let config = self.flags.config_file().map(|file| format!(" --config {}", shell_word(file)));
            format!("start the agent (`eyrie agent{}`), or {}", config.unwrap_or_default(), self.archive_again())
        }
    }
}

/// What to do about a large loss, in sentences without the last full stop. The step that loses the least comes first.
pub fn advise_on_loss(loss: &SourceLoss, flags: &ArchiveFlags) -> String {
    let rollback = propose_recovery(loss).quote(flags);
    let accept = format!("If the loss was intended, run {}", command!("acknowledge").quote(flags));
    if loss.cause != LossCause::Dropped {
        return format!("To get that data back, run {rollback}. {accept}");
    }
    format!(
        "To restore a collection into the running Milvus, run {}; {} lists the dropped collections. {accept}. Only if \
         all later writes should be undone too, run {rollback}",
        command!("restore --collection NAME --at before-drop").quote(flags),
        command!("history").quote(flags)
    )
}

fn describe_stop(stop: &Stop) -> String {
    match stop {
        Stop::Unread => "the archive has not been read yet".into(),
        Stop::Starting => "the backup is starting, and has not caught up with etcd yet".into(),
        Stop::Failed(cause) => format!("the agent runs, but backs up nothing: {cause}"),
        Stop::Ended => "the agent is not running".into(),
        Stop::Silent(since) => format!(
            "the agent has written nothing since {}: it has ended, or cannot reach etcd or the archive",
            since.to_readable()
        ),
        Stop::NoReport => "the running backup is of an earlier release, which does not store its alarms".into(),
    }
}

fn advise_on_stop(stop: &Stop) -> &'static str {
    match stop {
        Stop::Unread | Stop::Starting => "if this continues, read the agent's log",
        Stop::Failed(_) => "fix that cause. The agent keeps trying",
        Stop::Ended => "start the agent (docs/agent.md)",
        Stop::Silent(_) => "read the agent's log, and start the agent if it has ended (docs/agent.md)",
        Stop::NoReport => "restart the agent with this release (docs/upgrade.md)",
    }
}

/// The flags with which a drill repeats a failed one, so that its success closes the finding.
fn write_drill_flags(failed: &Drilled) -> Vec<String> {
    let mut flags = Vec::new();
    if let Some(scope) = failed.scope.as_ref().filter(|scope| !scope.is_newest) {
        flags.extend(["--timeline".into(), scope.timeline.to_string(), "--at".into(), failed.revision.to_string()]);
    }
    for check in failed.checks() {
        let words: &[&str] = match check {
            DrillCheck::ReadData => &["--read-data"],
            DrillCheck::Command => &["--command", "COMMAND"],
            DrillCheck::Milvus => &["--milvus", "COMMAND"],
            DrillCheck::Other => &[],
        };
        flags.extend(words.iter().map(ToString::to_string));
    }
    flags
}

/// What closes the finding of a failed drill.
fn advise_on_drill(failed: &Drilled, flags: &ArchiveFlags) -> String {
    let drill = command!("drill").and(write_drill_flags(failed).iter().map(String::as_str)).quote(flags);
    let mut advice = match failed.scope.as_ref().and_then(|scope| scope.advice.as_ref()) {
        Some(own) => format!("{}. Then run {drill}", own.on(flags)),
        None => format!("fix the cause of the failed drill, then run {drill}"),
    };
    if failed.can_be_acknowledged() {
        advice += &format!(". If the drill itself was wrong, run {}", command!("acknowledge").quote(flags));
    }
    advice
}

fn advise_on_files(files: &DamagedFiles, flags: &ArchiveFlags) -> String {
    let repair = command!("verify --repair").quote(flags);
    if files.is_frozen {
        format!(
            "remove the bucket's rule that moves files to an archive tier, restore the files from that tier, and run \
             {repair}"
        )
    } else if files.depth == EvidenceDepth::Lookup {
        format!("find out what deletes or changes the archive's files, and run {repair}")
    } else {
        let repair = command!("verify --read-data --repair").quote(flags);
        let rest = ". A file without an intact copy is reported until the retention deletes it";
        format!("run {repair}{}", if files.affects_newest { "" } else { rest })
    }
}

fn describe_replica(name: &str, fault: &ReplicaFault) -> String {
    match fault {
        ReplicaFault::Unreadable(cause) => format!("the state of the replica {name} is not known: {cause}"),
        ReplicaFault::Behind(None) => format!("the replica {name} has no complete point in time"),
        ReplicaFault::Behind(Some(behind_ms)) => {
            format!("the replica {name} is {} behind the archive", duration(*behind_ms))
        }
        ReplicaFault::Failing(cause) => format!("the replica {name} is behind the archive, since copies fail: {cause}"),
        ReplicaFault::Incomplete(what) => {
            format!("the replica {name} is missing data, so some points in time cannot be restored from it: {what}")
        }
        ReplicaFault::OtherArchive => format!("the address of the replica {name} has another archive"),
        ReplicaFault::Damaged(what) => format!("the replica {name} is damaged: {what}"),
    }
}

fn advise_on_replica(name: &str, fault: &ReplicaFault, is_backup_running: bool, flags: &ArchiveFlags) -> String {
    match fault {
        ReplicaFault::Unreadable(_) => "check the replica's server, and its address and credentials".into(),
        ReplicaFault::Failing(_) => "fix that cause. The agent keeps trying".into(),
        ReplicaFault::Incomplete(_) => format!(
            "if a file of the archive is damaged, run {}; the agent then copies the repaired file. If the data of a hold \
             is missing, create a new replica, or release the hold",
            command!("verify --read-data --repair").quote(flags)
        ),
        ReplicaFault::OtherArchive => "keep that archive, and give the replica an empty bucket or folder".into(),
        ReplicaFault::Behind(_) if is_backup_running => "read the agent's log, which says why it has not copied".into(),
        ReplicaFault::Behind(_) => format!("run {}", command!("copy").on_named_archive().quote(flags)),
        ReplicaFault::Damaged(_) => {
            format!("run {}", command!("verify --read-data --repair --replica {}", name).quote(flags))
        }
    }
}

fn describe_store(fault: &StoreFault) -> String {
    match fault {
        StoreFault::NotConfigured => "Milvus was not examined, because no configuration names its etcd".into(),
        StoreFault::NotCompared => "Milvus was not examined, because there is no archive to compare it with".into(),
        StoreFault::Unreadable(cause) => format!("etcd cannot be read: {cause}"),
        StoreFault::RestoreNotFollowed => "etcd was restored, and has not been backed up or verified since".into(),
        StoreFault::NotTheRestored => "Milvus was restored, but the running etcd is not the restored one (the \
                                       restore's receipt is missing)"
            .into(),
        StoreFault::Older => "etcd has older data than the archive".into(),
        StoreFault::Replaced(cause) => format!("etcd has other data than the archive: {cause}"),
    }
}

fn advise_on_store(fault: &StoreFault, flags: &ArchiveFlags) -> String {
    let take = command!("take").on_named_archive().quote(flags);
    let recover = command!("recover").quote(flags);
    match fault {
        StoreFault::NotConfigured => {
            format!("pass --config FILE. If Milvus is lost, run {recover}")
        }
        StoreFault::NotCompared => "`eyrie doctor` examines Milvus without an archive".into(),
        StoreFault::Unreadable(_) => {
            format!("check that etcd is running, and reachable from here. If its data is lost, run {recover}")
        }
        StoreFault::RestoreNotFollowed => format!(
            "start etcd and the agent, or run {take} if you use no agent. If etcd runs inside Milvus, \
             start Milvus"
        ),
        StoreFault::NotTheRestored => "do not start Milvus yet. Stop this etcd, and start it on the data \
                                       directory that the restore has written"
            .into(),
        StoreFault::Older | StoreFault::Replaced(_) => format!(
            "do not start Milvus on this etcd, and check its data directory and its address. If the data is lost, run \
             {recover}. If you have restored an earlier state on purpose, start the agent, or run {take}"
        ),
    }
}

fn describe_faults(faults: &[SegmentFault]) -> String {
    let first = faults.first().map(ToString::to_string).unwrap_or_default();
    match faults.len().saturating_sub(1) {
        0 => first,
        others => format!("{first}; Milvus has also stored {} incorrectly", plural(others as u64, "other segment")),
    }
}

fn advise_on_faults(
    faults: &[SegmentFault],
    before: Option<(TimelineId, Option<Revision>)>,
    flags: &ArchiveFlags,
) -> String {
    let may_be_mended =
        |fault: &SegmentFault| fault.kind == SegmentFaultKind::Skipped && fault.forgotten_rows.is_none();
    let first = if faults.iter().all(may_be_mended) {
        "Do not restart Milvus. Flush that collection, which can fix the problem. If the problem remains, stop Milvus's \
         clients"
    } else {
        "Stop Milvus's clients"
    };
    let undo = match before {
        Some((timeline, revision)) => {
            let at = revision.map_or_else(|| "latest".to_owned(), |revision| revision.to_string());
            format!(
                "To review and restore the newest point in time before the fault, which loses all later writes, run {}",
                command!("recover --timeline {} --at {}", timeline, at).quote(flags)
            )
        }
        None => format!("{} shows the points in time that you can restore", command!("history").quote(flags)),
    };
    format!("{first}. {undo}. To keep the rows as they are, run {}", command!("acknowledge").quote(flags))
}
