//! The plan of a recovery, and how far it has come.

use eyrie_text::printable;
use serde::{Deserialize, Serialize};

use super::diagnosis::{Case, Diagnosis};
use super::task::{Preview, Restored, StoreFormat, StoredPointChoice};
use super::{Choice, Layout, Options, Part, QueueLayout, Replicas, report};
use crate::limits::{JOURNAL_VALID_SECS, PLAN_VALID_SECS};
use crate::{Error, ErrorKind, Result};

/// A recovery that has begun. It has no secrets.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Journal {
    /// When its first attempt was planned, in seconds since the Unix epoch.
    pub began_secs: u64,
    /// When a command last worked on it.
    pub continued_secs: u64,
    /// The name of the Milvus.
    pub site: String,
    /// Whether a command has ended with the request to empty the queue.
    pub has_paused: bool,
    /// The user's flags.
    pub choice: Choice,
    /// What is restored; none if only objects are copied.
    pub point: Option<StoredPointChoice>,
    /// The timeline and the revision that are held against retention.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub held: Option<(u32, i64)>,
    /// Whether the right to write to Milvus's bucket must be tried first. A stored journal is past that.
    #[serde(skip)]
    pub needs_probe: bool,
    /// The store's server.
    pub format: Option<StoreFormat>,
    /// The archive's folder, if it is not in a bucket.
    pub archive_folder: Option<String>,
    /// The timeline that has the state before the recovery, if that is worth going back to.
    pub undo_timeline: Option<u32>,
    /// What is lost and what is restored, in lines for the user.
    pub summary: Vec<String>,
    /// What the archive does not restore: as planned, and then as it turned out.
    pub lost: Vec<String>,
    /// The restore's warnings, likewise.
    pub restore_warnings: Vec<String>,
    /// What the running Milvus has, and loses.
    pub undone: Vec<String>,
    /// What else the user must know.
    pub warnings: Vec<String>,
    /// The sizes of the workloads before the recovery.
    pub replicas: Replicas,
    /// All steps, in order.
    pub steps: Vec<Step>,
    /// The number of completed steps.
    pub done: usize,
    /// The number of commands that have worked on it.
    pub runs: u32,
    /// The metadata that every member must get.
    pub restored: Option<Restored>,
    /// What the members need to know of the queue.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replay: Option<serde_json::Value>,
    /// Whether `--keep-queue` is possible, and was neither given nor found to be safe.
    #[serde(default)]
    pub may_keep_queue: bool,
    /// The file with the snapshot for a store that the user restores.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub snapshot: Option<String>,
    /// The objects that were copied.
    pub objects_copied: u64,
    /// Where previous files are kept.
    pub moved: Vec<String>,
}

/// A step that can be repeated.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Step {
    /// Makes Milvus flush, so that the archive has the state before a rollback.
    ArchiveRows,
    /// Stops a part.
    Stop(Part),
    /// Ends the command, unless the user has emptied the queue by this imperative sentence.
    AwaitEmptyQueue(String),
    /// Deletes Milvus's topics if the archive has all their writes; otherwise the same.
    ClearQueue(String),
    /// Lets several workers copy the objects. The next step completes their work.
    CopyShares {
        /// The number of workers.
        workers: u32,
        /// The revision that needs the objects; none for the running store.
        revision: Option<i64>,
    },
    /// Copies the objects that the store needs.
    Heal,
    /// Restores objects and queue, and fixes the revision for the members.
    RestoreData,
    /// Replaces the data of the member with this name.
    RestoreMember(String),
    /// Saves the metadata as a snapshot, for a store whose data cannot be replaced from here.
    SaveSnapshot,
    /// Ends the command, unless the user has restored that snapshot.
    AwaitOwnRestore,
    /// Starts a part.
    Start(Part),
    /// Waits until the store serves the restored data.
    AwaitStore,
    /// Checks rows, searches and the backup.
    Verify,
}

impl Journal {
    /// Plans the steps for a diagnosis; none if nothing is lost.
    pub(super) fn plan(case: &Case<'_>, diagnosis: &Diagnosis) -> Option<Self> {
        let Case { findings, layout, options, .. } = case;
        let mut journal = Self {
            began_secs: options.now_secs,
            continued_secs: options.now_secs,
            site: layout.name.clone(),
            choice: options.choice.clone(),
            format: options.choice.format.or(layout.store.as_ref().ok().map(|store| store.format)),
            archive_folder: findings.archive.folder.clone(),
            replicas: layout.replicas.clone(),
            ..Self::default()
        };

        match diagnosis {
            Diagnosis::Intact => return None,
            Diagnosis::Objects(lines) => {
                journal.summary = report::summarize_damage(lines);
                journal.steps = healing_steps(layout);
                journal.share_copying(&Step::Heal, None);
                let archive = &findings.archive;
                let losses = [&archive.loss, &archive.setback, &archive.queue_loss].into_iter().flatten();
                journal
                    .warnings
                    .extend(losses.map(|loss| format!("this recovery does not undo an earlier loss: {}", loss.what)));
            }
            Diagnosis::Restore(reason, preview) => journal.plan_restore(case, reason, preview),
        }
        Some(journal)
    }

    fn plan_restore(&mut self, case: &Case<'_>, reason: &str, preview: &Preview) {
        let Case { findings, layout, options, .. } = case;
        let live = findings.live.as_ref().ok();
        let has_data = live.is_some_and(|live| live.is_archived && !live.lacks_queue);
        let point = StoredPointChoice {
            at: preview.fixed_at.clone().or_else(|| options.absolute_at.clone()),
            timeline: Some(preview.timeline),
            is_in_bucket: preview.is_in_bucket,
            is_newest: preview.is_newest,
            keeps_queue: case.keeps_queue(preview),
            ..requested_point(layout, options)
        };

        self.undo_timeline = (has_data && !case.is_half_restored).then_some(findings.archive.timeline);
        self.summary = report::summarize_restore(case, reason, preview, self.format);
        let rows_until = preview.rows_until.as_deref();
        self.lost = report::list_losses(&point, &preview.time, rows_until, preview.is_rows_end_open, &preview.lost);
        self.restore_warnings.clone_from(&preview.warnings);
        self.undone = report::list_undone(case, preview);
        self.warnings = report::list_warnings(case, preview);
        self.may_keep_queue = case.may_offer_queue(preview);

        let queue_step = match &layout.queue {
            _ if point.keeps_queue || preview.can_replace_queue => None,
            // two addresses may lead to the broker of the old Milvus
            QueueLayout::External(how) if preview.has_broker && !point.is_beside => Some(Step::ClearQueue(how.clone())),
            QueueLayout::External(how) => Some(Step::AwaitEmptyQueue(how.clone())),
            QueueLayout::Rocksmq(_) | QueueLayout::Temporary => None,
        };
        self.steps = restoring_steps(layout, &options.choice, queue_step);
        let stop_of_store = self.steps.iter().position(|step| *step == Step::Stop(Part::Store));
        if let Some(at) = stop_of_store.filter(|_| live.is_some_and(|live| !live.other_keys.is_empty())) {
            // the agent archives the last writes of the other programs
            self.steps[1..=at].rotate_right(1);
        }
        let has_unarchived_rows = live.is_some_and(|live| live.is_running && !live.has_row_log);
        if self.undo_timeline.is_some() && has_unarchived_rows {
            self.steps.insert(0, Step::ArchiveRows);
        }
        if !preview.has_objects {
            self.share_copying(&Step::RestoreData, Some(preview.revision));
        }
        self.point = Some(point);
        self.needs_probe = preview.writes_to_bucket;
        self.held = Some((preview.timeline, preview.revision));
    }

    /// Adds the step of several workers before `last`, if the user has asked for them.
    fn share_copying(&mut self, last: &Step, revision: Option<i64>) {
        if let (Some(workers), Some(at)) = (self.choice.workers, self.steps.iter().position(|step| step == last)) {
            self.steps.insert(at, Step::CopyShares { workers, revision });
        }
    }

    /// What is restored.
    ///
    /// # Errors
    /// The journal is damaged, or only copies objects.
    pub fn require_point(&self) -> Result<StoredPointChoice> {
        let missing = || {
            Error::new(ErrorKind::Failed, "the recovery's journal contains no point in time")
                .advise("pass --start-over")
        };
        self.point.clone().ok_or_else(missing)
    }

    /// A name for what this recovery moves aside, and for the cluster that it founds.
    pub(super) fn label(&self) -> String {
        format!("before-recover-{}", self.began_secs)
    }

    /// Whether a step has been reached, so that it may be partly done.
    pub(super) fn has_reached(&self, step: &Step) -> bool {
        self.steps.iter().take(self.done + 1).any(|reached| reached == step)
    }

    /// The parts that were stopped, and have not been started again.
    pub(super) fn list_stopped(&self) -> Vec<Part> {
        let stopped = self.steps.iter().take(self.done).filter_map(|step| match step {
            Step::Stop(part) => Some(*part),
            _ => None,
        });
        stopped.filter(|part| !self.has_reached(&Step::Start(*part))).collect()
    }

    /// Whether a step that writes data has been reached.
    fn has_written(&self) -> bool {
        let mut reached = self.steps.iter().take(self.done + 1);
        reached.any(|step| matches!(step, Step::CopyShares { .. } | Step::Heal | Step::RestoreData))
    }

    /// Whether data may have been replaced, and Milvus has not been started on it.
    pub(super) fn is_half_restored(&self) -> bool {
        self.point.is_some() && self.has_written() && !self.has_reached(&Step::Start(Part::Milvus))
    }

    /// Whether the recovery was interrupted before Milvus was stopped, so that Milvus may have gone on as if nothing had
    /// happened.
    pub(super) fn is_only_planned(&self) -> bool {
        self.point.is_some() && !self.steps.iter().take(self.done).any(|step| *step == Step::Stop(Part::Milvus))
    }

    /// Whether the recovery was given up long ago, so that nothing is known of what has happened since.
    pub(super) fn is_abandoned(&self, options: &Options) -> bool {
        options.now_secs.saturating_sub(self.continued_secs) > JOURNAL_VALID_SECS
    }

    /// Refuses the journal of another Compose project in the same folder.
    pub(super) fn check_site(&self, layout: &Layout) -> Result<()> {
        if self.site == layout.name {
            return Ok(());
        }
        let cause = format!(
            "a recovery of {} is unfinished here, and this is {}",
            printable(&self.site),
            printable(&layout.name)
        );
        Err(Error::unsupported(cause).advise("finish that recovery first, or move its eyrie-recovery.json aside"))
    }

    /// Checks that a command may continue this recovery.
    pub(super) fn check_continuable(&self, options: &Options, is_milvus_started: bool) -> Result<()> {
        let refuse = |cause: &str| {
            Err(Error::unsupported(format!("a recovery is unfinished, and {cause}"))
                .advise("to abandon that recovery and check Milvus again, pass --start-over"))
        };
        // until data is replaced, a rollback must be asked for each time
        let has_written = self.has_written();
        if options.choice != self.choice && (options.choice != Choice::default() || !has_written) {
            return refuse("it was started with other flags. To continue it, repeat the original command");
        }

        // Milvus may have accepted writes that the plan knows nothing of.
        let was_stopped = self.steps.iter().take(self.done).any(|step| *step == Step::Stop(Part::Milvus));
        if is_milvus_started && was_stopped && !self.has_reached(&Step::Start(Part::Milvus)) {
            return refuse("Milvus has been running since the recovery was planned");
        }
        let is_awaited = self.has_paused && options.is_queue_empty;
        let is_old_plan = options.now_secs.saturating_sub(self.continued_secs) > PLAN_VALID_SECS;
        if self.is_abandoned(options) || is_old_plan && !has_written && !is_awaited {
            return refuse("its plan is old: Milvus may have run since");
        }
        Ok(())
    }
}

/// The point in time that the flags name.
pub(super) fn requested_point(layout: &Layout, options: &Options) -> StoredPointChoice {
    StoredPointChoice {
        at: options.absolute_at.clone(),
        timeline: options.choice.timeline,
        is_partial: options.choice.is_partial,
        keeps_queue: options.choice.keeps_queue,
        rocksmq: match &layout.queue {
            QueueLayout::Rocksmq(path) => Some(path.clone()),
            QueueLayout::Temporary | QueueLayout::External(_) => None,
        },
        is_beside: options.choice.beside.is_some(),
        ..StoredPointChoice::default()
    }
}

fn healing_steps(layout: &Layout) -> Vec<Step> {
    // Milvus's memory may have the last copy of the rows, so it is restarted only after the files are back; and not at
    // all if its queue would end with its pod.
    let mut steps = vec![Step::Heal];
    steps.extend((layout.queue != QueueLayout::Temporary).then_some(Step::Stop(Part::Milvus)));
    steps.extend([Step::Start(Part::Milvus), Step::Start(Part::Agent), Step::Verify]);
    steps
}

fn restoring_steps(layout: &Layout, choice: &Choice, queue_step: Option<Step>) -> Vec<Step> {
    let mut steps = vec![Step::Stop(Part::Milvus), Step::Stop(Part::Agent)];
    steps.extend(queue_step);
    match &layout.store {
        Ok(store) => {
            steps.extend((!layout.is_embedded).then_some(Step::Stop(Part::Store)));
            steps.push(Step::RestoreData);
            steps.extend(store.members.iter().map(|member| Step::RestoreMember(member.name.clone())));
            if !layout.is_embedded {
                steps.extend([Step::Start(Part::Store), Step::AwaitStore]);
            }
        }
        Err(_) => steps.extend([Step::RestoreData, Step::SaveSnapshot, Step::AwaitOwnRestore]),
    }
    // only an agent that has read the rebuilt queue can check what Milvus stores of it
    steps.extend(choice.beside.is_none().then_some(Step::Start(Part::Agent)));
    steps.extend([Step::Start(Part::Milvus), Step::Verify]);
    steps
}
