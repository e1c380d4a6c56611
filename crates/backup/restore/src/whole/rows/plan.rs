//! Chooses the queue to rebuild, checks it, and determines the keys that its replay needs.

use std::collections::BTreeSet;
use std::sync::Arc;

use eyrie_archive::findings::{ChangeWarning, QueueWarning, Remedy, RowWarning, Warning};
use eyrie_archive::{Error, ErrorKind, Result};
use eyrie_milvus_formats::ids::CollectionId;
use eyrie_milvus_formats::value::SegmentLevel;
use eyrie_milvus_formats::wal::{HiddenDeletes, NewWoodpecker};
use eyrie_milvus_formats::{Catalog, Generation, Key, Layout, ObjectRoot, QueueKind, ReleaseFault, Roots};
use eyrie_milvus_queues::{Channel, Needs, Preparation, Queue, QueueConfig};
use eyrie_object_storage::bucket::Bucket;
use eyrie_source::queue::list_used_channels;

use super::choice::QueueContent;
use super::old_queue::examine;
use super::{
    ArchivedRows, OldQueue, OldQueueUse, QueueAction, QueueSurvey, QueueTarget, ReplayKeys, ReplayedCollection,
    RowSource, RowsPlan, Surveyor,
};
use crate::limits::{LOG_IDS_PER_RESTORE, LOG_IDS_PER_TIMELINE};
use crate::whole::live_keys::LiveKeys;
use crate::whole::plan::ObjectTarget;
use crate::whole::request::{Changes, Request};
use crate::whole::rows::rescue::RescuedRows;
use crate::whole::targets::MetadataTarget;

/// Plans the replay for one Milvus.
pub(in crate::whole) struct RowPlanner<'a> {
    pub(in crate::whole) source: RowSource<'a>,
    pub(in crate::whole) request: &'a Request,
    pub(in crate::whole) changes: &'a Changes,
    pub(in crate::whole) roots: &'a Roots,
    pub(in crate::whole) layout: &'a Layout,
    pub(in crate::whole) milvus: &'a Catalog,
    /// Milvus's bucket, if objects are restored or checked.
    pub(in crate::whole) objects: Option<&'a ObjectTarget>,
    /// Whether the old queue can belong to the point in time.
    pub(in crate::whole) may_keep_queue: bool,
    pub(in crate::whole) survey: &'a QueueSurvey,
    /// Milvus's `woodpecker.meta.prefix`, if the archive has its settings.
    pub(in crate::whole) woodpecker_prefix: Option<String>,
}

/// A validated rebuild. Nothing is written yet.
#[derive(Debug)]
pub(in crate::whole) struct PreparedRows {
    pub(in crate::whole) archived: ArchivedRows,
    pub(in crate::whole) config: QueueConfig,
    pub(in crate::whole) keys: ReplayKeys,
    pub(in crate::whole) queue: Queue,
    pub(super) channels: Vec<Channel>,
    /// Whether the queue has other messages, which are moved aside first.
    pub(in crate::whole) moves_aside: bool,
    /// See [`RowsPlan::woodpecker_prefix`].
    woodpecker_prefix: Option<String>,
}

/// What the run does about the messages that the target queue has now.
#[derive(Clone, Copy, PartialEq, Eq)]
enum PresentMessages {
    /// None is in the way.
    Ignore,
    MoveAside,
    /// The present messages must be the beginning of those to restore.
    Continue,
}

impl RowPlanner<'_> {
    /// `None` if no messages are replayed. Adds to `warnings` if the archive has some, or should have. Woodpecker's logs up
    /// to `used_log_id` may belong to archived timelines.
    pub(in crate::whole) async fn plan(
        &self,
        keys: &LiveKeys,
        used_log_id: u64,
        warnings: &mut Vec<Warning>,
    ) -> Result<Option<PreparedRows>> {
        let Some(found) = self.find(keys, self.survey.rescued.clone()).await? else {
            let gap = if self.milvus.collections.is_empty() { None } else { self.source.gap() };
            warnings.extend(gap.map(RowWarning::NoLog).map(Warning::Rows));
            return Ok(None);
        };
        let Some(config) = self.choose_queue(&found, warnings)? else { return Ok(None) };

        let Some(mut archived) = self.read(keys, found, warnings).await? else {
            warnings.push(Warning::Rows(RowWarning::LogDamaged));
            return Ok(None);
        };
        self.source.verify_earlier_files(&mut archived).await?;
        warnings.extend(archived.warnings.iter().cloned().map(Warning::Rows));
        for (change, outcome) in &archived.later_changes {
            ChangeWarning::new(change.broadcast, self.milvus, *outcome).add_to(warnings);
        }
        warnings.extend(Warning::of_doubts(&archived.left_out.doubts, self.milvus));
        warnings.extend(list_names(self.milvus, &archived.unread).map(RowWarning::Unread).map(Warning::Rows));
        let hidden = archived.replay.hidden_deletes();
        if self.changes.may_have_fault(self.layout, ReleaseFault::IgnoresOlderDeletes) {
            warnings.extend(warn_of_hidden_deletes(self.milvus, &hidden));
        }

        let woodpecker = self.find_new_woodpecker(&archived, &config)?;
        let mut needs = describe_needs(&archived);
        let mut channels = list_channels(&archived, woodpecker.is_some());
        if let Some(woodpecker) = &woodpecker {
            needs.woodpecker_format = woodpecker.format;
            channels.iter_mut().zip(used_log_id + 1..).for_each(|(channel, id)| channel.log_id = Some(id));
        }
        if config == QueueConfig::Woodpecker {
            self.add_sealing(&mut needs, &archived.positions);
        }

        let queue = Queue::new(&config, self.bucket()).map_err(Error::refusal)?.with_needs(needs.clone());
        if config == QueueConfig::Woodpecker {
            let is_new = woodpecker.is_some();
            warnings.extend(self.choose_logs(&queue, &mut channels, &archived.positions, used_log_id, is_new).await?);
        }
        let present = self.check_unused(&queue, &config, &channels).await?;
        let moves_aside = present == PresentMessages::MoveAside;
        let preparations = queue.check_needs(&channels).await.map_err(Error::refusal)?;
        needs.longer_retention = preparations.iter().any(|one| matches!(one, Preparation::SetsRetention { .. }));
        warnings.extend(preparations.into_iter().map(QueueWarning::Prepared).map(Warning::Queue));

        let kind = config.kind();
        let mut added = self.list_new_segments(&archived)?;
        let last_log_id = channels.iter().filter_map(|channel| channel.log_id).max().unwrap_or(0);
        let keys = ReplayKeys::new(self.roots, Some(kind), &[]);
        let queue = queue.with_needs(needs);
        let woodpecker_prefix = self.find_woodpecker_prefix();
        let mut prepared = PreparedRows { archived, config, keys, queue, channels, moves_aside, woodpecker_prefix };
        if kind.has_keys() || present == PresentMessages::Continue {
            added.extend(self.rehearse(&prepared, present).await?);
        }
        added.extend(woodpecker.iter().flat_map(|new| new.list_first_keys(last_log_id)));

        let roots = woodpecker.as_ref().map_or(self.roots, |new| &new.roots);
        prepared.keys = ReplayKeys::new(roots, Some(kind), &added);
        prepared.keys.replayed = prepared.archived.replay.written_segments();
        prepared.keys.superseded = hidden.superseded;
        prepared.keys.removed = prepared.archived.replay.removed_segments().clone();
        prepared.keys.committed = prepared.archived.replay.commits().to_vec();
        prepared.keys.last_log_id = last_log_id;
        Ok(Some(prepared))
    }

    /// The keys of the segments that get rows, and that Milvus began after the revision.
    pub(super) fn list_new_segments(&self, rows: &ArchivedRows) -> Result<Vec<(Key, Vec<u8>)>> {
        // Milvus's root path begins at the top of the bucket.
        let at = self.objects.map(|target| match target.bucket.prefix() {
            "" => target.at.clone(),
            above => ObjectRoot::bucket(&format!("{above}{}", target.at.prefix())),
        });

        match rows.replay.new_segments(self.objects.map(|target| &target.from).zip(at.as_ref())) {
            Ok(segments) => Ok(segments),
            // no Milvus starts without objects on such a queue
            Err(_) if self.changes.queue.is_private() => Ok(Vec::new()),
            Err(collection) => {
                let cause = format!(
                    "the unflushed rows of {} have TEXT fields, and cannot be replayed without Milvus's \
                     minio.rootPath",
                    eyrie_text::printable(self.milvus.name_of(collection))
                );
                let next = "pass Milvus's bucket as --to-bucket ADDRESS --to-bucket-root PATH. With --metadata-only, \
                    no object is copied";
                Err(Error::new(ErrorKind::Request, cause).advise(next))
            }
        }
    }

    pub(super) fn surveyor<'k>(&'k self, keys: &'k LiveKeys) -> Surveyor<'k> {
        let service = self.survey.service.as_deref();
        Surveyor { source: self.source, request: self.request, changes: self.changes, roots: self.roots, keys, service }
    }

    /// Selects the files of the row log and of the old queue.
    async fn find(&self, keys: &LiveKeys, rescued: Option<Arc<RescuedRows>>) -> Result<Option<ArchivedRows>> {
        if let Some(rescued) = rescued.clone().filter(|rescued| !rescued.follows_log) {
            return Ok(Some(ArchivedRows::of_old_queue(&self.source, self.roots, keys.pairs(), rescued)));
        }
        let mut found = self.source.find(self.roots, keys.pairs()).await?;
        if let (Some(found), Some(rescued)) = (&mut found, rescued) {
            found.append(rescued);
        }
        Ok(found)
    }

    /// Verifies and counts the messages. The old queue replaces a damaged row log, if it still has all of them.
    async fn read(
        &self,
        keys: &LiveKeys,
        mut found: ArchivedRows,
        warnings: &mut Vec<Warning>,
    ) -> Result<Option<ArchivedRows>> {
        if found.rescued.is_some() {
            if self.source.count(&mut found).await?.is_none() {
                return Ok(Some(found));
            }
            found.marks = None;
            if let Some(rescued) = self.surveyor(keys).rescue(found.positions.clone(), Some(&found), warnings).await {
                let mut rows = ArchivedRows::of_old_queue(&self.source, self.roots, keys.pairs(), rescued);
                return self.source.count(&mut rows).await?.map_or(Ok(Some(rows)), |(_, error)| Err(error));
            }
        }
        let read = self.source.read(self.roots, keys.pairs(), self.request.partial).await;
        read.map_err(
            |error| if error.kind == ErrorKind::Damaged { error.advise(Remedy::SkipDamagedRows) } else { error },
        )
    }

    /// Gives the channels logs that have no files. Objects cannot be renamed, so the old logs stay where they are. Returns
    /// a warning if there are logs that no backup has seen.
    pub(super) async fn choose_unused_logs(
        &self,
        queue: &Queue,
        channels: &mut Vec<Channel>,
        used_log_id: u64,
    ) -> Result<Option<Warning>> {
        let mut next = channels.clone();
        let mut last_used = None;
        for first_id in (used_log_id + 1..used_log_id + LOG_IDS_PER_TIMELINE).step_by(LOG_IDS_PER_RESTORE as usize) {
            if queue.is_empty(&next).await.map_err(Error::refusal)? {
                break;
            }
            // the first logs are those of the old Milvus
            last_used = (first_id > used_log_id + 1).then(|| next.clone());
            next.iter_mut().zip(first_id..).for_each(|(channel, id)| channel.log_id = Some(id));
        }
        let follows_restore = last_used.is_some() && !self.is_resumed();
        *channels = if self.is_resumed() { last_used.unwrap_or(next) } else { next };
        Ok(follows_restore.then_some(Warning::Queue(QueueWarning::RebuiltBefore)))
    }

    fn is_resumed(&self) -> bool {
        self.request.metadata.as_ref().is_some_and(MetadataTarget::is_begun)
    }

    fn choose_queue(&self, found: &ArchivedRows, warnings: &mut Vec<Warning>) -> Result<Option<QueueConfig>> {
        let is_woodpecker = found.kind == QueueKind::Woodpecker;
        let config = match &self.changes.queue {
            QueueTarget::Empty => {
                warnings.push(Warning::Rows(RowWarning::GivenUp));
                return Ok(None);
            }
            QueueTarget::Opened(_) if is_woodpecker && self.objects.is_some() => QueueConfig::Woodpecker,
            QueueTarget::Private(path) | QueueTarget::Opened(path) => {
                let path = path.clone();
                if is_woodpecker { QueueConfig::LocalWoodpecker { path } } else { QueueConfig::RocksMq { path } }
            }
            QueueTarget::Configured(config) | QueueTarget::Named(config) => config.clone(),
            QueueTarget::Unspecified if is_woodpecker && !found.is_local_woodpecker => QueueConfig::Woodpecker,
            QueueTarget::Unspecified => {
                let cause = "the archive has the writes that Milvus had not flushed, but no message queue was given";
                let flag = match is_woodpecker {
                    true => "woodpecker:///PATH with the folder <woodpecker.storage.rootPath>/<minio.rootPath>/wp",
                    false => "rocksmq:///PATH with Milvus's rocksmq.path, or --to-queue kafka://HOST:PORT",
                };
                let next = format!("pass --to-queue {flag}. Or, to give up these writes, pass --empty-queue");
                return Err(Error::new(ErrorKind::Request, cause).advise(next));
            }
        };

        self.check_namespace(&config, found, warnings)?;
        Ok(Some(config))
    }

    /// The target, if it is a Woodpecker that replaces a queue of another kind, or whose logs the keys do not have.
    fn find_new_woodpecker(&self, rows: &ArchivedRows, config: &QueueConfig) -> Result<Option<NewWoodpecker>> {
        // The later Woodpecker may have had its logs below a prefix that it leaves at its next start.
        let is_later = self.layout.generation >= Generation::V3_0 || rows.positions.has_later_woodpecker();
        let has_logs = !is_later || rows.positions.has_all_woodpecker_logs();
        if !config.kind().has_keys() || rows.kind.has_keys() && has_logs {
            return Ok(None);
        }
        let prefix = self.woodpecker_prefix.as_deref();
        let found =
            if rows.is_streaming { NewWoodpecker::of(self.layout.generation, self.roots, prefix) } else { None };
        found.map(Some).ok_or_else(|| {
            let cause = format!(
                "only Milvus 2.6 or later can switch from {} to Woodpecker: earlier releases do not have Woodpecker",
                rows.kind.setting()
            );
            let advice = "choose another type of queue".to_owned();
            Error::new(ErrorKind::Request, cause).advise(Remedy::EmptyQueue { advice })
        })
    }

    /// Does not depend on the target, since `recover` plans with a private queue of the archived kind.
    fn find_woodpecker_prefix(&self) -> Option<String> {
        let woodpecker = NewWoodpecker::of(self.layout.generation, self.roots, self.woodpecker_prefix.as_deref())?;
        woodpecker.roots.woodpecker_setting().map(str::to_owned)
    }

    /// Only a configuration that the backup has worked with shows that this Milvus looks there.
    fn check_namespace(&self, config: &QueueConfig, found: &ArchivedRows, warnings: &mut Vec<Warning>) -> Result<()> {
        if !found.is_streaming || !self.changes.may_have_fault(self.layout, ReleaseFault::IgnoresPulsarNamespace) {
            return Ok(());
        }

        let Some(default) = config.without_namespace() else { return Ok(()) };
        if self.changes.old_queue.as_ref().is_some_and(|old| old.config == *config) {
            warnings.push(Warning::Queue(QueueWarning::NamespaceMayBeIgnored { default }));
            return Ok(());
        }

        let cause = format!("Milvus 2.6.0 to 2.6.8 ignore the namespace of {config}, and would not find the writes");
        let next =
            format!("pass --to-queue {default}; or, if your release is known to use the namespace, set `milvus.queue`");
        Err(Error::new(ErrorKind::Request, cause).advise(next))
    }

    async fn check_unused(&self, queue: &Queue, config: &QueueConfig, channels: &[Channel]) -> Result<PresentMessages> {
        let is_deleted = self.changes.queue_use == OldQueueUse::Delete && self.survey.later_write_ms.is_none();
        if self.is_resumed() || self.changes.queue.is_private() || is_deleted {
            return Ok(PresentMessages::Ignore);
        }
        let is_empty = queue.is_empty(channels).await.map_err(|error| {
            let advice = error.kind.next_step().to_owned();
            Error::refusal(error).advise(Remedy::EmptyQueue { advice })
        })?;

        let may_move = self.survey.choice.action == QueueAction::Replace && config.folder().is_some();
        // each member of a cluster may be restored by a command of its own
        let is_shared = matches!(self.changes.queue, QueueTarget::Named(_)) && !config.kind().shares_files();
        if is_empty || may_move || is_shared {
            queue.check_unlocked().await.map_err(Error::refusal)?;
            return Ok(match (is_empty, may_move) {
                (true, _) => PresentMessages::Ignore,
                (false, true) => PresentMessages::MoveAside,
                (false, false) => PresentMessages::Continue,
            });
        }
        Err(self.in_use(config, channels, self.survey.is_intact))
    }

    /// `is_intact` says whether the queue has the messages at Milvus's checkpoints.
    pub(super) fn in_use(&self, config: &QueueConfig, channels: &[Channel], is_intact: bool) -> Error {
        // only a broker loses what it has when it is replaced
        let may_keep = self.may_keep_queue && is_intact && config.kind().is_broker();
        let mut cause = format!(
            "the message queue {config} is not empty, so the writes that Milvus had not flushed cannot be restored \
             into it"
        );
        if let Some(later_ms) = self.survey.later_write_ms {
            cause += &format!(
                ". The queue contains writes up to {later_ms} that are not in the archive. These writes would be NOT \
                 RESTORED"
            );
        }

        let has_later_writes = self.survey.later_write_ms.is_some();
        let topics = channels.iter().map(|channel| channel.name.clone()).collect();
        let remedy = Remedy::FreeQueue { queue: config.clone(), topics, may_keep, has_later_writes };
        Error::new(ErrorKind::Request, cause).advise(remedy)
    }

    /// Rebuilds the queue without storing anything. Returns the keys of Woodpecker's logs.
    async fn rehearse(&self, prepared: &PreparedRows, present: PresentMessages) -> Result<Vec<(Key, Vec<u8>)>> {
        let PreparedRows { queue, config, channels, archived, .. } = prepared;
        let compares = present == PresentMessages::Continue;
        let rehearsed = async {
            let writer = if compares { queue.comparing_writer(channels).await? } else { queue.dry_writer(channels) };
            prepared.write_to(writer, self.source.archive).await
        };

        let rebuilt = match rehearsed.await {
            Err(error) if compares && error.kind == ErrorKind::SourceUnusable => {
                let named = OldQueue { config: config.clone(), bucket: self.bucket() };
                let is_intact = examine(&named, &archived.positions).await == Ok(QueueContent::Intact);
                return Err(self.in_use(config, channels, is_intact));
            }
            rebuilt => rebuilt?,
        };
        Ok(rebuilt.keys.into_iter().filter_map(|(key, value)| Some((Key::Woodpecker(key), value?))).collect())
    }

    pub(super) fn bucket(&self) -> Option<(Bucket, String)> {
        self.objects.map(|target| (target.bucket.clone(), target.at.prefix().trim_end_matches('/').to_owned()))
    }
}

impl PreparedRows {
    /// The part of the restore's plan. `milvus` names the collections.
    pub(in crate::whole) fn describe(&self, milvus: &Catalog) -> RowsPlan {
        let ArchivedRows { replay, files, until_ms, rescued, .. } = &self.archived;
        let rescued = rescued.as_ref().filter(|rescued| !rescued.files.is_empty());
        let collections = replay.replayed().iter();
        let named = collections.map(|(id, rows)| ReplayedCollection {
            id: *id,
            collection: milvus.name_of(*id),
            rows: rows.clone(),
        });
        RowsPlan {
            queue: self.config.to_string(),
            kind: self.config.kind(),
            is_service: self.config == QueueConfig::Woodpecker && self.archived.positions.is_woodpecker_service(),
            woodpecker_prefix: self.woodpecker_prefix.clone(),
            until_ms: *until_ms,
            end_ms: (!self.archived.may_pass_stopped_clock(milvus.clock_ms)).then_some(*until_ms),
            cut: self.archived.cut,
            files: files.len() as u64,
            bytes: files.iter().map(|one| one.file.stored.len).sum(),
            collections: named.collect(),
            moves_aside: self.moves_aside,
            keys_until_ms: self.archived.rescued.as_ref().map(|_| self.archived.keys_until_ms),
            rescued_from: rescued.map(|rescued| rescued.from.to_string()),
        }
    }

    /// Checks the rights and limits of a broker that is to get these messages.
    pub(in crate::whole) async fn check_broker(&self, broker: &QueueConfig) -> Result<()> {
        let queue = Queue::new(broker, None).map_err(Error::refusal)?.with_needs(describe_needs(&self.archived));
        match queue.check_needs(&self.channels).await {
            // a rollback with Compose starts the broker later
            Err(error) if error.kind == eyrie_milvus_queues::ErrorKind::Unavailable => Ok(()),
            checked => checked.map(drop).map_err(Error::refusal),
        }
    }
}

/// The warning about collections whose deletes Milvus may ignore at its first load.
pub(in crate::whole) fn warn_of_hidden_deletes(milvus: &Catalog, hidden: &HiddenDeletes) -> Option<Warning> {
    // without L0 segments, as in Milvus 2.3, each segment gets its deletes in order
    if milvus.segments.values().all(|segment| segment.level != SegmentLevel::L0) {
        return None;
    }
    Some(Warning::Rows(RowWarning::HiddenDeletes(list_names(milvus, &hidden.collections)?)))
}

/// `None` without collections.
fn list_names(milvus: &Catalog, collections: &BTreeSet<CollectionId>) -> Option<Vec<String>> {
    (!collections.is_empty()).then(|| collections.iter().map(|id| milvus.name_of(*id)).collect())
}

/// The channels to rebuild. One that Woodpecker has not opened yet has no log, and no messages.
fn list_channels(archived: &ArchivedRows, gets_new_logs: bool) -> Vec<Channel> {
    let channels = list_used_channels(&archived.positions, archived.kind).into_iter();
    let channels = channels.filter(|one| one.log_id.is_some() || !archived.kind.has_keys() || gets_new_logs);
    // a rebuilt log is on no server
    channels.map(|one| Channel::new(one.name, one.log_id)).collect()
}

fn describe_needs(archived: &ArchivedRows) -> Needs {
    Needs {
        woodpecker_format: archived.positions.woodpecker_format(),
        largest_message_bytes: archived.largest_message_bytes,
        other_topics: archived.positions.list_other_topics(),
        ..Needs::default()
    }
}
