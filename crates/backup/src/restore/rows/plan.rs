//! Chooses the queue to rebuild, checks it, and determines the keys that its replay needs.

use eyrie_archive::PointInTime;
use eyrie_message_queue::{Channel, Queue, QueueConfig};
use eyrie_milvus::ids::CollectionId;
use eyrie_milvus::{Catalog, Key, QueueKind, Roots};
use eyrie_object_storage::bucket::{Bucket, BucketConfig, BucketUrl};

use super::{ArchivedRows, QueueTarget, ReplayedCollection, RowSource, RowsPlan};
use crate::restore::live_keys::LiveKeys;
use crate::restore::request::{Changes, ObjectsTarget, Request};
use crate::scratch::Scratch;
use crate::{Error, ErrorKind, Result};

/// The flags that choose what happens to the queue.
pub(in crate::restore) const QUEUE_FLAGS: [&str; 4] =
    ["--to-queue", "--empty-queue", "--move-queue-aside", "--replay-unverified"];

/// Plans the replay for one Milvus.
pub(in crate::restore) struct RowPlanner<'a> {
    pub(in crate::restore) source: RowSource<'a>,
    pub(in crate::restore) request: &'a Request,
    pub(in crate::restore) changes: &'a Changes,
    pub(in crate::restore) roots: &'a Roots,
    pub(in crate::restore) milvus: &'a Catalog,
    /// Milvus's bucket, if objects are restored or checked.
    pub(in crate::restore) objects: Option<&'a ObjectsTarget>,
    /// Whether the old queue can belong to the point in time.
    pub(in crate::restore) may_keep_queue: bool,
}

/// A validated rebuild. Nothing is written yet.
#[derive(Debug)]
pub(in crate::restore) struct PreparedRows {
    pub(in crate::restore) root: String,
    pub(in crate::restore) archived: ArchivedRows,
    pub(in crate::restore) config: QueueConfig,
    /// Keys to add, or to replace.
    pub(in crate::restore) keys: Vec<(Key, Vec<u8>)>,
    pub(super) queue: Queue,
    pub(super) channels: Vec<Channel>,
    /// Whether the queue has other messages, which are moved aside first.
    pub(super) moves_aside: bool,
}

impl RowPlanner<'_> {
    /// `None` if no messages are replayed. Adds to `warnings` if the archive has some, or should have.
    pub(in crate::restore) async fn plan(
        &self,
        keys: &LiveKeys,
        warnings: &mut Vec<String>,
    ) -> Result<Option<PreparedRows>> {
        let Some(found) = self.source.find(self.roots, keys.pairs()).await? else {
            warnings.extend(self.describe_gap());
            return Ok(None);
        };
        let Some(config) = self.choose_queue(&found, warnings)? else { return Ok(None) };

        let read = self.source.read(self.roots, keys.pairs(), self.request.partial).await;
        let Some(archived) = read.map_err(|error| self.advise_on_damage(error))? else {
            warnings.push("the row log is damaged, so only the writes that Milvus had flushed are restored".into());
            return Ok(None);
        };
        warnings.extend(archived.warnings.iter().cloned());
        warnings.extend(self.describe_unread(&archived));

        let channels = archived.positions.channels(archived.kind).into_iter();
        let channels: Vec<Channel> = channels.map(|one| Channel { name: one.name, log_id: one.log_id }).collect();
        let queue = Queue::new(&config, self.bucket()).map_err(refusal)?;
        let is_private = matches!(self.changes.queue, QueueTarget::Private(_));
        let keep = if is_private { None } else { self.command_to_keep(&config, &archived).await };
        let moves_aside = self.check_unused(&queue, &config, &channels, keep.as_deref()).await?;
        warnings.extend(keep.filter(|_| moves_aside && self.source.at == PointInTime::Latest).map(|keep| {
            format!(
                "writes after {} are only in the old message queue, which is intact. If the backup ran until the store \
                 was lost, this keeps them (once it is moved aside, first move its files back): {keep}",
                archived.until_ms
            )
        }));

        let (root, keys) = (self.roots.root.clone(), archived.replay.new_segments());
        let mut prepared = PreparedRows { root, archived, config, keys, queue, channels, moves_aside };
        if prepared.archived.is_streaming {
            warnings.push(
                "the replay of Milvus 2.6's messages is unverified: it was never tried with a real Milvus. Check the \
                 rows before you rely on them"
                    .into(),
            );
            prepared.keys = self.rehearse(&prepared).await?;
        }
        Ok(Some(prepared))
    }

    /// The warning about a point in time without messages, although a queue was configured.
    fn describe_gap(&self) -> Option<String> {
        let gap = self.source.gap().filter(|_| !self.milvus.collections.is_empty())?;
        Some(format!("the row log has a gap, so only the writes that Milvus had flushed are restored: {gap}"))
    }

    fn describe_unread(&self, archived: &ArchivedRows) -> Option<String> {
        let names: Vec<String> = archived.unread.iter().map(|id| self.milvus.name_of(*id)).collect();
        (!names.is_empty()).then(|| {
            let names = eyrie_text::printable(names.join(", "));
            format!(
                "the row log does not have the messages of {names}: only writes that Milvus had flushed are restored"
            )
        })
    }

    fn choose_queue(&self, found: &ArchivedRows, warnings: &mut Vec<String>) -> Result<Option<QueueConfig>> {
        let typed = &self.request.invocation.command_line;
        if found.is_streaming && !self.changes.replays_unverified {
            warnings.extend((!typed.is_drill()).then(|| {
                format!(
                    "the archive has the writes that Milvus had not flushed, but their replay into Milvus 2.6 or later \
                     is unverified, so they are left out. To try it, run {}",
                    typed.without(&["--empty-queue"]).with(&["--replay-unverified"])
                )
            }));
            return Ok(None);
        }

        let config = match &self.changes.queue {
            QueueTarget::Empty => {
                warnings.push("the archive has the writes that Milvus had not flushed, but they are left out".into());
                return Ok(None);
            }
            QueueTarget::Private(_) | QueueTarget::Unspecified if found.kind == QueueKind::Woodpecker => {
                QueueConfig::Woodpecker
            }
            QueueTarget::Private(path) => QueueConfig::RocksMq { path: path.clone() },
            QueueTarget::Configured(config) | QueueTarget::Named(config) => config.clone(),
            QueueTarget::Unspecified => {
                let cause = "the archive has the writes that Milvus had not flushed, but no message queue was given";
                return Err(Error::new(ErrorKind::Request, cause).advise(
                    "add --to-queue rocksmq:///PATH with Milvus's rocksmq.path, or --to-queue kafka://HOST:PORT; or, to \
                     give up these writes, --empty-queue",
                ));
            }
        };

        // the streaming service has IDs in its messages and keys, and Kafka would give new ones
        let (from, to) = (found.kind, config.kind());
        let fits = if found.is_streaming { from == to && to != QueueKind::Kafka } else { to != QueueKind::Woodpecker };
        if !fits {
            let cause = format!("these messages of {} cannot be replayed from {}", from.setting(), to.setting());
            return Err(Error::new(ErrorKind::Request, cause).advise(format!("run {}", self.without_replay())));
        }
        Ok(Some(config))
    }

    /// Returns whether the queue's content must be moved aside.
    async fn check_unused(
        &self,
        queue: &Queue,
        config: &QueueConfig,
        channels: &[Channel],
        keep: Option<&str>,
    ) -> Result<bool> {
        let is_resumed = self.request.metadata.as_ref().is_some_and(|target| target.is_begun());
        if is_resumed || matches!(self.changes.queue, QueueTarget::Private(_)) {
            return Ok(false);
        }
        let is_empty = queue.is_empty(channels).await.map_err(|error| {
            let (error, without) = (refusal(error), self.without_replay());
            let next =
                format!("{}; or, to give up the writes that Milvus had not flushed, run {without}", error.next_step());
            error.advise(next)
        })?;

        let may_move = self.changes.moves_queue_aside && config.kind() == QueueKind::RocksMq;
        // each member of a cluster may be restored by a command of its own
        let is_shared = matches!(self.changes.queue, QueueTarget::Named(_)) && config.kind() != QueueKind::RocksMq;
        if is_empty || may_move || is_shared {
            queue.check_unlocked().await.map_err(refusal)?;
            return Ok(!is_empty && may_move);
        }
        Err(self.in_use(config, keep))
    }

    fn in_use(&self, config: &QueueConfig, keep: Option<&str>) -> Error {
        let typed = &self.request.invocation.command_line;
        let keep = keep.map(|keep| format!("if the backup ran until the store was lost, keep it: {keep}"));
        let mut choices = Vec::from_iter(keep);
        choices.push(match config.kind() {
            QueueKind::RocksMq => format!("to replace it, stop Milvus and run {}", typed.with(&["--move-queue-aside"])),
            QueueKind::Woodpecker => {
                "to replace it, stop Milvus, move away the folder wp below its root path, and run this again".into()
            }
            QueueKind::Kafka | QueueKind::Pulsar => format!(
                "to replace it, stop Milvus, delete its topics, and run this again; if the restore of another member has \
                 just rebuilt it, run {}",
                typed.with(&["--to-queue", &config.to_string()])
            ),
        });
        choices.push("for a second Milvus, name a new queue with --to-queue".into());

        let cause =
            format!("the message queue {config} is not empty, so it cannot get the writes that Milvus had not flushed");
        Error::new(ErrorKind::Request, cause).advise(choices.join("; "))
    }

    /// Writes the messages of the streaming service to a temporary queue, to check them and to get Woodpecker's keys.
    async fn rehearse(&self, prepared: &PreparedRows) -> Result<Vec<(Key, Vec<u8>)>> {
        let scratch = Scratch::make(&self.request.scratch, "eyrie-queue-")?;
        let config = match prepared.config {
            QueueConfig::Woodpecker => QueueConfig::Woodpecker,
            _ => QueueConfig::RocksMq { path: scratch.path().join("rocksmq") },
        };
        let bucket = Bucket::open(&BucketConfig::new(BucketUrl::File(scratch.path().to_owned())))?;
        let queue = Queue::new(&config, Some((bucket, String::new())))?;

        let rebuilt = prepared.write_to(&queue, self.source.archive, self.source.identities).await?;
        Ok(rebuilt.keys.into_iter().filter_map(|(key, value)| Some((Key::Woodpecker(key), value?))).collect())
    }

    pub(super) fn bucket(&self) -> Option<(Bucket, String)> {
        let target = self.objects?;
        let root = target.at.as_ref().map(|root| root.prefix().trim_end_matches('/').to_owned());
        Some((target.bucket.clone(), root.unwrap_or_default()))
    }

    fn advise_on_damage(&self, error: Error) -> Error {
        let typed = &self.request.invocation.command_line;
        let verify = typed.other("verify", &[]).with(&["--read-data"]);
        match error.kind {
            ErrorKind::Damaged if typed.is_drill() => error.advise(format!("run {verify}, which records the damage")),
            ErrorKind::Damaged => {
                error.advise(format!("for the writes before that file, run {}", typed.with(&["--partial"])))
            }
            _ => error,
        }
    }

    fn without_replay(&self) -> String {
        let typed = self.request.invocation.command_line.without(&QUEUE_FLAGS);
        if typed.is_restore() { typed.with(&["--empty-queue"]) } else { typed }.to_string()
    }
}

impl PreparedRows {
    /// The part of the restore's plan. `milvus` names the collections.
    pub(in crate::restore) fn describe(&self, milvus: &Catalog) -> RowsPlan {
        let ArchivedRows { replay, files, until_ms, is_streaming, .. } = &self.archived;
        let collections = replay.replayed().iter();
        let named = collections.map(|(id, rows)| ReplayedCollection {
            id: *id,
            collection: milvus.name_of(*id),
            rows: rows.clone(),
        });
        RowsPlan {
            queue: self.config.to_string(),
            until_ms: *until_ms,
            files: files.len() as u64,
            bytes: files.iter().map(|file| file.stored.len).sum(),
            collections: named.collect(),
            is_unverified: *is_streaming,
            moves_aside: self.moves_aside,
        }
    }

    /// Whether a collection gets its messages.
    pub(in crate::restore) fn has(&self, collection: CollectionId) -> bool {
        !self.archived.unread.contains(&collection)
    }
}

/// A failure of the queue before anything is written.
pub(in crate::restore) fn refusal(error: eyrie_message_queue::Error) -> Error {
    let error = Error::from(error);
    Error::new(ErrorKind::Request, error.what()).advise(error.next_step().to_owned())
}
