//! The words and commands for remedies. A command is proposed only with flags that it has.

use eyrie_archive::RequestedPoint;
use eyrie_archive::findings::{ArchivedShare, FollowUp, PartialRestore, PartitionSwap, Remedy};
use eyrie_archive::wording::quoted;
use eyrie_catalog::MissingData;
use eyrie_milvus_queues::QueueConfig;
use eyrie_text::{Remedial, command, command_name};

use super::{CommandLine, Finding, Operation, Renderer};

/// The flags that choose what happens to the queue.
const QUEUE_FLAGS: [&str; 3] = ["--to-queue", "--empty-queue", "--move-queue-aside"];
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

/// Takes the place of advice that writes to the archive, if the user reads an earlier state of it.
const READ_ONLY: &str = concat!(
    "with --as-of, the archive can only be read. Pass an earlier time to --as-of. Or copy this state to a new \
     archive with `",
    command_name!("copy"),
    "` (with the same --as-of, and --to), and run this command on the copy, without --as-of"
);

impl Finding for Remedy {
    fn describe(&self, renderer: &Renderer) -> String {
        // Long because it is a table.
        let typed = &renderer.typed;
        match self {
            Self::RepairIndex
            | Self::RepairData
            | Self::TakeSnapshot
            | Self::RecordIndexDamage
            | Self::RecordMetadataDamage
            | Self::RecordBinlogDamage
                if typed.has("--as-of") =>
            {
                READ_ONLY.into()
            }
            Self::Step(_)
            | Self::Worded(_)
            | Self::Verify
            | Self::RepairIndex
            | Self::RepairData
            | Self::TakeSnapshot
            | Self::ChooseListedPoint => self.to_advice().map(|advice| advice.on(&renderer.flags)).unwrap_or_default(),

            Self::ChooseSideOfLoss { before, is_partial, may_restore_collections } => {
                renderer.offer_sides_of_loss(&renderer.repeat_at(*before, *is_partial), *may_restore_collections)
            }
            Self::ChooseRevision { complete, point } => {
                format!("to restore revision {complete}, run {}", typed.at(*point))
            }
            Self::AvoidMissingObjects { may_use_bucket, partial, complete, instances } => {
                renderer.avoid_missing_objects(*may_use_bucket, *partial, *complete, instances)
            }
            Self::RestoreAroundGap { .. } if renderer.is_drill() => {
                format!(
                    "a restore would refuse for the same reason. Run `{}` for the next step",
                    command!("check").on(&renderer.flags)
                )
            }
            Self::RestoreAroundGap { is_bucket_used } => renderer.offer_sides_of_gap(*is_bucket_used),
            Self::RecordIndexDamage => renderer.offer_index_rebuild(),
            Self::FixPoint(point) => {
                format!("pass the same point in time to all shards and to the last step, as in {}", typed.at(*point))
            }
            Self::RecordMetadataDamage => format!(
                "run {}, which records the damage. After that, `latest` means the newest intact point in time",
                renderer.verify(&[])
            ),
            Self::SkipDamagedObjects(_) if renderer.is_drill() => format!("run {}", renderer.verify(&[])),
            Self::SkipDamagedObjects(point) => {
                format!("to restore everything except the damaged objects, run {}", renderer.repeat_at(*point, true))
            }
            Self::SkipLostObjects(partial) => match renderer.repeat_in_part(*partial) {
                Some(partial) => format!("to restore everything except these objects, run {partial}"),
                None => "choose another point in time with --at".into(),
            },
            Self::SkipUnknownObjects(partial) => format!(
                "choose a point in time that this version of eyrie has archived{}",
                renderer.offer_part("; or, to restore all keys and the objects that known keys reference", *partial)
            ),
            Self::UseUnverifiedObjects(partial) => format!(
                "if Milvus's bucket still exists, run `{verify}` to compare the objects with that bucket{}",
                renderer.offer_part(". To restore the objects without verification", *partial),
                verify = command!("verify --repair").on(&renderer.flags)
            ),
            Self::SkipDamagedRows if renderer.is_drill() => {
                format!("run {}, which records the damage", renderer.verify(&[]))
            }
            Self::SkipDamagedRows => {
                format!("to restore the writes in the other files, run {}", typed.with(&["--partial"]))
            }
            Self::RestoreVerbatim => renderer.offer_verbatim(),
            Self::UseExistingBucket => renderer.offer_existing_bucket(),
            Self::RestoreObjectsToo { point, archived, setting } => renderer.offer_objects(*point, *archived, *setting),
            Self::EmptyQueue { advice } => renderer.offer_empty_queue(advice),
            Self::FreeQueue { queue, topics, may_keep, has_later_writes } => {
                renderer.free_queue(queue, topics, *may_keep, *has_later_writes)
            }
            Self::ReplaceQueue { is_broker: false } => {
                format!("to rebuild the queue, run {}", typed.without(&["--keep-queue"]).with(&["--move-queue-aside"]))
            }
            Self::ReplaceQueue { is_broker: true } => format!(
                "leave the old topics as they are, and pass another broker to --to-queue. Or, to switch to \
                 Woodpecker, run {}",
                typed.without(&["--keep-queue"]).with(&["--to-queue", "woodpecker"])
            ),
            Self::RebuildQueue => format!(
                "put the original queue back. Or, to rebuild the queue from the archive, run {}",
                typed.without(&["--keep-queue"])
            ),

            Self::SeeDrops => renderer.offer_drops(),
            Self::SeeHistory { has_selection } => renderer.offer_history(*has_selection),
            Self::AddIdentity => format!(
                "pass --identity FILE with a private key of the archive. {} lists the archive's public keys",
                typed.other("list", &[])
            ),
            Self::RecordBinlogDamage => format!(
                "run {}, which records the damage. Then run this command again to see what is missing",
                renderer.verify(&["--identity"])
            ),
            Self::SkipMissingBinlogs(lack) => renderer.skip_missing_binlogs(lack.as_ref()),
            Self::SkipDamagedWrites => {
                format!("to restore the writes in all other files, run {}", renderer.repeat_collection_in_part())
            }
            Self::RestoreBeside(name) => {
                format!("to restore under another name, run {}", typed.without(&["--replace"]).with(&["--as", name]))
            }
            Self::RenameOrReplace(name) => renderer.rename_or_replace(name),
            Self::PlacePartition { point, other_name, swap } => renderer.place_partition(*point, other_name, *swap),

            Self::RestoreCopy { at_ms, other_name } => renderer.offer_copy(*at_ms, other_name),
            Self::AllowNewKeys { may_keep_keys } => renderer.offer_new_keys(*may_keep_keys),
            Self::RepeatUndo(before) => format!("{}; then run {typed} again", before.on(&renderer.flags)),
        }
    }
}

/// Commands.
impl Renderer {
    pub(super) fn follow_up(&self, follow_up: FollowUp) -> CommandLine {
        let on_bucket = |point, has_bucket: bool| {
            let command = self.typed.other("restore", &BUCKET_FLAGS).at(point);
            command.with_if(!has_bucket && !command.has("--to-bucket"), &["--to-bucket", "ADDRESS"])
        };
        let metadata_to = |command: CommandLine, dir| command.with(&["--metadata-only"]).with(&["--data-dir", dir]);

        match follow_up {
            FollowUp::RestoreMetadata { point, is_partial } => {
                metadata_to(on_bucket(point, true), "NEW").with_if(is_partial, &["--partial"])
            }
            FollowUp::RestoreObjects { point, is_partial, has_bucket } => {
                let objects = on_bucket(point, has_bucket).with(&["--objects-only"]).with(&["--into-existing"]);
                objects.with_if(is_partial, &["--partial"])
            }
            FollowUp::CheckBucket { point, has_bucket } => {
                metadata_to(on_bucket(point, has_bucket), "UNUSED").with(&["--dry-run"])
            }
            FollowUp::FinishShards => {
                let has_target = ["--data-dir", "--to", "--objects-only"].iter().any(|flag| self.typed.has(flag));
                self.typed.without(&["--shard"]).with_if(!has_target, &["--data-dir", "NEW"])
            }
            FollowUp::KeepQueue(point) => {
                self.typed.without(&QUEUE_FLAGS).at(point).with_other_target("-keep-queue").with(&["--keep-queue"])
            }
        }
    }

    pub(super) fn repeat_at(&self, point: RequestedPoint, is_partial: bool) -> CommandLine {
        self.typed.at(point).with_if(is_partial && !self.is_drill(), &["--partial"])
    }

    /// `None` for a drill, which tests only complete points.
    fn repeat_in_part(&self, partial: PartialRestore) -> Option<CommandLine> {
        let command = self.repeat_at(partial.point, true);
        (!self.is_drill()).then(|| command.with_if(partial.is_bucket_used && self.is_restore(), &["--into-existing"]))
    }

    fn repeat_collection_in_part(&self) -> CommandLine {
        self.typed.without(&["--replace"]).with(&["--partial"])
    }

    pub(super) fn verify(&self, kept_flags: &[&str]) -> CommandLine {
        self.typed.other("verify", kept_flags).with(&["--read-data"])
    }

    fn is_drill(&self) -> bool {
        self.operation == Operation::Drill
    }
}

/// Remedies of a restore of all of Milvus.
impl Renderer {
    /// A further sentence, or nothing.
    pub(super) fn offer_newer(&self, partial: Option<PartialRestore>) -> String {
        let purpose =
            |partial: PartialRestore| format!(". To restore revision {} with the objects that exist", partial.revision);
        partial.map(|partial| self.offer_part(&purpose(partial), partial)).unwrap_or_default()
    }

    fn offer_part(&self, purpose: &str, partial: PartialRestore) -> String {
        self.repeat_in_part(partial).map(|command| format!("{purpose}, run {command}")).unwrap_or_default()
    }

    fn offer_sides_of_loss(&self, before: &CommandLine, may_restore_collections: bool) -> String {
        let mut next = format!(
            "to restore the point in time before the loss, run {before}. If the loss was intended, run {}; after {}, \
             Eyrie stops asking",
            self.typed.with(&["--at", "latest"]),
            self.typed.other("acknowledge", &[])
        );
        if may_restore_collections && self.is_restore() {
            let database = self.typed.other("restore", &["--identity"]).with(&["--database", "default"]);
            let database = database.with(&["--at", "before-drop"]);
            next += &format!(
                ". If Milvus is still running, {database} restores the dropped collections of one database into that \
                 Milvus"
            );
        }
        next
    }

    fn offer_sides_of_gap(&self, is_bucket_used: bool) -> String {
        let typed = self.typed.with_if(is_bucket_used && self.is_restore(), &["--into-existing"]);
        format!(
            "to restore the complete collections up to the newest second, and what is left of the incomplete \
             collections, run {}. To restore all collections to the last complete point in time instead, run {}",
            typed.with(&["--partial"]),
            typed.with(&["--at", "latest"])
        )
    }

    fn offer_index_rebuild(&self) -> String {
        format!(
            "no row is lost. Run {}, which records the damage; then run {}, and Milvus rebuilds that index",
            self.verify(&["--identity"]),
            self.typed.with_if(self.is_restore(), &["--into-existing"])
        )
    }

    fn avoid_missing_objects(
        &self,
        may_use_bucket: bool,
        partial: PartialRestore,
        complete: Option<RequestedPoint>,
        instances: &[String],
    ) -> String {
        let mut choices = Vec::new();
        if may_use_bucket && self.is_restore() {
            let metadata_only = self.typed.without(&["--into-existing"]).with(&["--metadata-only"]);
            choices.push(format!("if Milvus's bucket is intact, run {metadata_only}"));
        }
        if let Some(partial) = self.repeat_in_part(partial) {
            choices.push(format!("to restore everything except the missing objects, run {partial}"));
        }
        choices.push(match complete {
            Some(point) => format!("to restore the newest complete point in time, run {}", self.typed.at(point)),
            None => format!("to see what the archive has, run {}", self.typed.other("list", &[])),
        });
        if instances.len() > 1 {
            let roots = quoted(instances);
            choices.push(format!(
                "or restore a single Milvus whose objects are complete: pass --milvus-root with one of {roots}"
            ));
        }
        choices.join("; ")
    }

    fn offer_verbatim(&self) -> String {
        if !self.is_restore() {
            return "use a newer version of eyrie, or choose an earlier point in time".into();
        }
        let verbatim = self.typed.without(&["--for-milvus", "--to-root-path", "--keep-queue"]).with(&["--verbatim"]);
        format!(
            "use a newer version of eyrie; or, to restore the keys unmodified, run {}",
            verbatim.with(&["--partial"])
        )
    }

    fn offer_existing_bucket(&self) -> String {
        if !self.is_restore() {
            return "choose an empty bucket".into();
        }
        format!(
            "to add missing objects to this bucket and replace objects that differ, run {}. Or choose an empty \
             bucket with --to-bucket",
            self.typed.with(&["--into-existing"])
        )
    }

    fn offer_objects(&self, point: RequestedPoint, archived: ArchivedShare, setting: Option<&str>) -> String {
        let same = self.typed.at(point);
        let with_objects = same.without(&["--metadata-only"]).with_if(self.is_restore(), &["--into-existing"]);
        let next = match archived {
            ArchivedShare::Nothing => format!(
                "this archive has no objects; to restore the metadata without these objects, run {}",
                same.with(&["--partial"])
            ),
            ArchivedShare::Part => format!(
                "the archive is missing objects too. To restore the objects that it has, run {}",
                with_objects.with(&["--partial"])
            ),
            ArchivedShare::All => format!("to restore the objects too, run {with_objects}"),
        };
        match setting {
            Some(setting) => format!("correct {setting}; or, if the objects are lost: {next}"),
            None => next,
        }
    }

    fn offer_empty_queue(&self, advice: &str) -> String {
        if !self.is_restore() {
            return advice.to_owned();
        }
        let command = self.typed.without(&QUEUE_FLAGS).with(&["--empty-queue"]);
        format!("{advice}; or, to give up the writes that Milvus had not flushed, run {command}")
    }

    fn free_queue(&self, queue: &QueueConfig, topics: &[String], may_keep: bool, has_later_writes: bool) -> String {
        let mut choices = Vec::new();
        if has_later_writes {
            choices.push(
                "to keep these writes, start the etcd and the Milvus of the earlier restore, and then the backup"
                    .to_owned(),
            );
        }
        if may_keep {
            let keep = self.typed.without(&QUEUE_FLAGS).with(&["--keep-queue"]);
            choices.push(format!(
                "to keep the queue, with the writes that are not in the archive, stop Milvus and run {keep}"
            ));
        }
        choices.push(match queue.describe_deletion("NAME") {
            Some(command) => format!(
                "to replace the queue, stop Milvus, delete only the topics {} (`{command}`), and run this command \
                 again",
                eyrie_text::printable(topics.join(", "))
            ),
            None => {
                let restore = if self.is_restore() { self.typed.clone() } else { self.as_restore() };
                format!("to replace the queue, stop Milvus and run {}", restore.with(&["--move-queue-aside"]))
            }
        });

        if self.is_restore() {
            if queue.kind().is_broker() && !self.typed.has("--to-queue") {
                let named = self.typed.with(&["--to-queue", &queue.to_string()]);
                choices.push(format!("if the restore of another member has just rebuilt the queue, run {named}"));
            }
            choices.push(
                "for a second Milvus, pass a new queue to --to-queue, and give that Milvus its own bucket".into(),
            );
        }
        choices.join("; ")
    }

    /// The `restore` that does the same as `recover`.
    fn as_restore(&self) -> CommandLine {
        let restore = self.typed.other("restore", &["--identity", "--at", "--timeline", "--partial"]);
        restore.with(&["--data-dir", "NEW"]).with(&["--into-existing"])
    }
}

/// Remedies of a restore of collections.
impl Renderer {
    fn offer_drops(&self) -> String {
        let history = self.typed.other("history", &["--identity"]).with(&["--kind", "dropped"]);
        format!("run {history} to see what was dropped, or pass a point in time to --at")
    }

    fn offer_history(&self, has_selection: bool) -> String {
        let history = self.typed.other("history", &["--identity"]);
        if has_selection {
            format!(
                "if it was dropped, run {}. {history} shows what happened",
                self.typed.with(&["--at", "before-drop"])
            )
        } else {
            format!("choose another point in time with --at. {history} shows what happened")
        }
    }

    fn skip_missing_binlogs(&self, lack: Option<&MissingData>) -> String {
        let first = match lack {
            Some(MissingData::NotKept) => "this timeline archives no objects: use another archive".to_owned(),
            Some(MissingData::NotMirroredYet) if !self.typed.has("--as-of") => {
                format!(
                    "objects are still being copied: wait, or run {}; then try again",
                    self.typed.other("take", &[])
                )
            }
            _ => format!("choose another point in time from {}", self.typed.other("list", &[])),
        };
        format!("{first}. To restore the rows that exist, run {}", self.repeat_collection_in_part())
    }

    fn rename_or_replace(&self, name: &str) -> String {
        format!(
            "to restore under another name, run {}. To replace the existing collection, and keep its rows under \
             another name, run {}",
            self.typed.with(&["--as", name]),
            self.typed.with(&["--replace"])
        )
    }

    fn place_partition(&self, point: RequestedPoint, other_name: &str, swap: PartitionSwap) -> String {
        let in_place = self.typed.without(&["--replace", "--as"]).at(point);
        let then = match swap {
            PartitionSwap::Never => String::new(),
            PartitionSwap::AfterDrop => format!(
                ". If that collection has the rows that you want, release and drop the partition, which deletes its \
                 current rows. Then run {in_place}"
            ),
            PartitionSwap::WithCollection => format!(
                ". This partition cannot be dropped; to replace the collection with all partitions, run {}",
                in_place.without(&["--partition"]).with(&["--replace"])
            ),
        };
        format!("to restore the partition as a separate collection, run {}{then}", in_place.with(&["--as", other_name]))
    }
}
