//! Examines a site, and executes the steps of a journal on it.

use std::time::Instant;

use serde::de::DeserializeOwned;

use super::diagnosis::{Case, refusal, unsupported_store};
use super::journal::requested_point;
use super::task::{
    Findings, Order, PROTOCOL, Rehearsed, Restored, Snapshot, StoredPointChoice, Task, Verified, Written,
};
use super::{
    Access, Journal, Options, Part, Progress, ProgressLine, Report, Site, Step, StoreLayout, cluster_of, neighbors,
    own_store, report,
};
use crate::limits::OWN_STORE_WAIT_SECS;
use crate::{Error, ErrorKind, Result};

/// One command's work on a Milvus.
pub struct Recovery<'a> {
    /// Where Milvus runs.
    pub site: &'a mut dyn Site,
    /// The user's flags.
    pub options: &'a Options,
    /// Receives each step, and the log of the workers.
    pub progress: Progress<'a>,
}

/// The result of the examination.
#[derive(Debug)]
pub enum Prepared {
    /// Nothing is lost, and Milvus serves this many collections.
    Intact(usize),
    /// A new recovery, or an unfinished one.
    Plan(Box<Journal>),
}

impl Recovery<'_> {
    /// Finds out what is lost, or finds an unfinished recovery. Changes nothing of Milvus.
    ///
    /// # Errors
    /// The user must decide, or the recovery is not possible.
    pub fn prepare(&mut self) -> Result<Prepared> {
        let unfinished = self.site.read_journal()?;
        let is_milvus_started = self.site.is_started(Part::Milvus)?;
        unfinished.iter().try_for_each(|journal| journal.check_site(self.site.layout()))?;
        if let Some(journal) = &unfinished
            && !self.options.starts_over
            && !journal.is_only_planned()
        {
            journal.check_continuable(self.options, is_milvus_started)?;
            return Ok(Prepared::Plan(Box::new(journal.clone())));
        }

        let found = self.site.neighbors(self.options.choice.beside.as_deref())?;
        neighbors::check(&self.site.layout().name, &found, self.options)?;
        self.check_workers(self.site.layout().one_worker_because)?;

        self.announce("checking etcd, the bucket, the queue and the archive");
        let is_interrupted = |journal: &Journal| journal.is_half_restored() && !journal.is_abandoned(self.options);
        let is_half_restored = !is_milvus_started && unfinished.as_ref().is_some_and(is_interrupted);
        let mut options = self.options.clone();
        if let Some(point) = unfinished.as_ref().and_then(|journal| journal.point.as_ref())
            && is_half_restored
            && options.absolute_at.is_none()
        {
            options.absolute_at = point.at.clone().or(Some("latest".to_owned()));
            options.choice.timeline = options.choice.timeline.or(point.timeline);
        }
        let point = requested_point(self.site.layout(), &options);
        let findings: Findings = self.ask(Access::ReadMilvus, None, Task::Examine(point))?;
        self.check_workers(findings.archive.folder.as_ref().map(|_| "the archive is a folder on a single node"))?;
        self.check_writer(&findings)?;
        let is_doubtful = findings.live.is_err() && options.absolute_at.is_none();
        let members_with_data = if is_doubtful { self.count_members_with_data()? } else { 0 };

        let layout = self.site.layout();
        let case = Case { findings: &findings, layout, options: &options, members_with_data, is_half_restored };
        let Some(mut journal) = Journal::plan(&case, &case.diagnose()?) else {
            return Ok(Prepared::Intact(findings.live.map_or(0, |live| live.collections.len())));
        };

        journal.choice = self.options.choice.clone();
        if is_half_restored && let Some(earlier) = unfinished {
            // the first attempt has moved the original data aside
            journal.undo_timeline = earlier.undo_timeline;
            journal.began_secs = earlier.began_secs;
        }
        Ok(Prepared::Plan(Box::new(journal)))
    }

    /// Plans a restore of the newest point in time, which `options` must ask for, and changes nothing.
    ///
    /// # Errors
    /// No such restore would be possible.
    pub fn rehearse(&mut self) -> Result<Rehearsed> {
        let point = StoredPointChoice { is_rehearsal: true, ..requested_point(self.site.layout(), self.options) };
        let findings: Findings = self.ask(Access::ReadMilvus, None, Task::Examine(point))?;
        let layout = self.site.layout();
        Case { findings: &findings, layout, options: self.options, members_with_data: 0, is_half_restored: false }
            .diagnose()?;
        Ok(findings.into())
    }

    /// Tries the right to write to Milvus's bucket, if the plan needs that right. Call it after the confirmation.
    ///
    /// # Errors
    /// The bucket refuses, or the worker has failed.
    pub fn probe_bucket(&mut self, journal: &Journal) -> Result<()> {
        if !journal.needs_probe {
            return Ok(());
        }
        self.ask(Access::Archive, None, Task::ProbeBucket)
            .map_err(|error| error.safe("Nothing was stopped or replaced"))
    }

    /// Executes the remaining steps. The journal stays until [`Site::delete_journal`], so that the report is not lost.
    ///
    /// # Errors
    /// A step has failed; the same command repeats it.
    pub fn execute(&mut self, mut journal: Journal) -> Result<Report> {
        let began = Instant::now();
        journal.runs += 1;
        journal.continued_secs = self.options.now_secs;
        self.site.write_journal(&journal)?;
        self.site.end_workers()?;
        self.stop_again(&journal)?;

        let mut last_phase = None;
        loop {
            let step = journal.steps.get(journal.done).cloned().unwrap_or(Step::Verify);
            let phase = report::describe_phase(&step);
            (self.progress)(ProgressLine::JournalStep {
                step: format!("step {} of {}: {step}", journal.done + 1, journal.steps.len()),
                phase: (last_phase.replace(phase) != Some(phase)).then(|| phase.to_owned()),
            });
            match &step {
                Step::ArchiveRows => self.archive_rows(&mut journal)?,
                Step::Stop(part) => self.site.stop(*part)?,
                Step::Start(part) => self.site.start(*part, &journal.replicas)?,
                Step::AwaitEmptyQueue(instruction) => self.check_queue_empty(&mut journal, instruction, None)?,
                Step::ClearQueue(instruction) => self.clear_queue(&mut journal, instruction)?,
                Step::CopyShares { workers, revision } => self.copy_shares(&mut journal, *workers, *revision)?,
                Step::Heal => {
                    let task = Task::Heal { label: journal.label() };
                    self.write_data(&mut journal, task)?;
                }
                Step::RestoreData => {
                    let follows_shares = journal.steps.iter().any(|step| matches!(step, Step::CopyShares { .. }));
                    let task =
                        Task::RestoreData { point: journal.require_point()?, label: journal.label(), follows_shares };
                    self.write_data(&mut journal, task)?;
                }
                Step::RestoreMember(name) => self.restore_member(&mut journal, name)?,
                Step::SaveSnapshot => self.save_snapshot(&mut journal)?,
                Step::AwaitOwnRestore => self.check_own_restore(&journal)?,
                Step::AwaitStore => self.await_store(&journal)?,
                Step::Verify => {
                    let task = Task::Verify(journal.point.clone());
                    let checks: Verified = self.ask(Access::ReadMilvus, journal.archive_folder.as_deref(), task)?;
                    return Ok(Report::new(journal, checks, self.options));
                }
            }
            journal.done += 1;
            journal.continued_secs = self.options.now_secs + began.elapsed().as_secs();
            self.site.write_journal(&journal)?;
        }
    }

    fn check_workers(&self, obstacle: Option<&str>) -> Result<()> {
        match (self.options.choice.workers, obstacle) {
            (Some(_), Some(why)) => Err(refusal(format!("several workers cannot copy the objects: {why}"))
                .advise("omit --workers; a single worker copies many objects at a time")),
            _ => Ok(()),
        }
    }

    /// Refuses an archive that grows although this Milvus's agent is stopped: the last step would start a second one.
    fn check_writer(&mut self, findings: &Findings) -> Result<()> {
        let starts_agent = self.options.choice.beside.is_none();
        if !findings.archive.was_just_written || !starts_agent || self.site.is_started(Part::Agent)? {
            return Ok(());
        }
        self.announce("checking for up to a minute that no other agent writes to the archive");
        let writer: Option<String> =
            self.ask(Access::Archive, findings.archive.folder.as_deref(), Task::WatchArchive)?;
        writer.map_or(Ok(()), |writer| Err(neighbors::unknown_writer(&writer)))
    }

    /// Stops what must be stopped now, since another tool may have started it between two commands.
    fn stop_again(&mut self, journal: &Journal) -> Result<()> {
        for part in journal.list_stopped() {
            if self.site.is_started(part)? {
                self.site.stop(part)?;
            }
        }
        Ok(())
    }

    fn clear_queue(&mut self, journal: &mut Journal, instruction: &str) -> Result<()> {
        if self.options.is_queue_empty && journal.has_paused {
            return Ok(());
        }
        let task =
            Task::ClearQueue { point: journal.require_point()?, topic_prefix: self.site.layout().topic_prefix.clone() };
        match self.ask_while_stopped::<Option<String>>(journal, Access::WriteMilvus, task)? {
            Some(obstacle) => self.check_queue_empty(journal, instruction, Some(&obstacle)),
            None => Ok(()),
        }
    }

    /// `obstacle` says why the topics were not deleted.
    fn check_queue_empty(&mut self, journal: &mut Journal, instruction: &str, obstacle: Option<&str>) -> Result<()> {
        // before the pause, Milvus could still write to the queue
        if self.options.is_queue_empty && journal.has_paused {
            return Ok(());
        }
        journal.has_paused = true;
        self.site.write_journal(journal)?;

        let cause = match obstacle {
            Some(why) => format!("Milvus is stopped now, and needs an empty message queue, but {why}"),
            None => {
                "Milvus is stopped now, and needs an empty message queue, which this command cannot move aside".into()
            }
        };
        let empty = format!("{instruction}; then run this command again with --queue-is-empty");
        let next = match journal.may_keep_queue {
            true => {
                format!(
                    "decide whether to keep the queue. {}. Otherwise, {empty}",
                    report::offer_queue(self.options, &["--start-over"])
                )
            }
            false => empty,
        };
        Err(Error::new(ErrorKind::Failed, cause).advise(next))
    }

    /// A Milvus that cannot flush must still be rolled back.
    fn archive_rows(&mut self, journal: &mut Journal) -> Result<()> {
        let problem: Option<String> =
            self.ask(Access::Archive, journal.archive_folder.as_deref(), Task::ArchiveRows)?;
        journal.warnings.push(match problem {
            Some(why) => {
                format!("an undo of this recovery may not restore the writes that Milvus had not flushed: {why}")
            }
            None => "an undo of this recovery may not restore writes that clients made after this command started"
                .to_owned(),
        });
        Ok(())
    }

    fn count_members_with_data(&mut self) -> Result<usize> {
        let Ok(store) = self.site.layout().store.clone() else { return Ok(0) };
        let mut count = 0;
        for (index, member) in store.members.iter().enumerate() {
            self.announce(format!("checking whether the member {} has data", member.name));
            let task = Task::InspectMember { data_dir: store.member_in_worker(index).data_dir };
            count +=
                usize::from(self.site.has_volume(index)? && self.ask::<bool>(Access::ReadMember(index), None, task)?);
        }
        Ok(count)
    }

    fn copy_shares(&mut self, journal: &mut Journal, count: u32, revision: Option<i64>) -> Result<()> {
        self.check_stopped(journal)?;
        // Each worker must see the same objects, so `latest` won't do.
        let point =
            journal.point.clone().map(|point| StoredPointChoice { at: revision.map(|at| at.to_string()), ..point });
        let task = |number| Task::CopyShare { point: point.clone(), label: journal.label(), number, count };
        let orders: Vec<Order> =
            (1..=count).map(|number| Order { stopped: journal.list_stopped(), ..self.order(task(number)) }).collect();

        for reply in self.site.run_workers(&orders, self.progress)? {
            journal.objects_copied += reply.parse::<Written>()?.objects_copied;
        }
        Ok(())
    }

    fn write_data(&mut self, journal: &mut Journal, task: Task) -> Result<()> {
        let written: Written = self.ask_while_stopped(journal, Access::WriteMilvus, task)?;

        (journal.restored, journal.replay) = (written.metadata, written.replay);
        journal.objects_copied += written.objects_copied;
        journal.moved.extend(written.moved.iter().map(|path| format!("Milvus: {path}")));
        journal
            .moved
            .extend(written.kept_objects.map(|folder| format!("objects that differed from the archive: {folder}")));
        if let (Some(Restored { time, rows_until, is_rows_end_open, .. }), Some(point)) =
            (&journal.restored, &journal.point)
        {
            // the archive may have grown until the agent was stopped
            journal.lost = report::list_losses(point, time, rows_until.as_deref(), *is_rows_end_open, &written.lost);
            journal.restore_warnings = written.warnings;
        }
        Ok(())
    }

    fn restore_member(&mut self, journal: &mut Journal, name: &str) -> Result<()> {
        let store: StoreLayout =
            self.site.layout().store.clone().map_err(|obstacle| unsupported_store(&obstacle.what()))?;
        let planned = journal.steps.iter().filter(|step| matches!(step, Step::RestoreMember(_))).count();
        let index = store.members.iter().position(|member| member.name == name);
        let Some(index) = index.filter(|_| planned == store.members.len()) else {
            return Err(self.outdated("the members of etcd have changed"));
        };

        let task = Task::RestoreMember {
            point: journal.require_point()?,
            label: journal.label(),
            member: store.member_in_worker(index),
            cluster: cluster_of(&store.members).map_err(|obstacle| unsupported_store(&obstacle.what()))?,
            format: journal.format.unwrap_or(store.format),
            replay: journal.replay.clone(),
        };
        let written: Written = self.ask_while_stopped(journal, Access::WriteMember(index), task)?;
        if !written.metadata.zip(journal.restored.as_ref()).is_some_and(|(own, planned)| own.has_keys_of(planned)) {
            return Err(self.outdated("the archive has changed, so the members would get different data"));
        }
        journal.moved.extend(written.moved.iter().map(|path| format!("{name}: {}", store.path_in_member(index, path))));
        Ok(())
    }

    fn save_snapshot(&mut self, journal: &mut Journal) -> Result<()> {
        let task = Task::WriteSnapshot { point: journal.require_point()?, replay: journal.replay.clone() };
        let snapshot: Snapshot = self.ask_while_stopped(journal, Access::Archive, task)?;
        if !journal.restored.as_ref().is_some_and(|planned| snapshot.metadata.has_keys_of(planned)) {
            return Err(self.outdated("the archive has changed, so the snapshot would not match the objects"));
        }
        let path = own_store::save(&snapshot, &self.options.snapshot_folder, journal.began_secs)?;
        journal.snapshot = Some(path.display().to_string());
        Ok(())
    }

    fn check_own_restore(&mut self, journal: &Journal) -> Result<()> {
        self.check_stopped(journal)?;
        let revision = journal.restored.as_ref().map_or(i64::MAX, |restored| restored.final_revision);
        // the snapshots of other points in time begin at the same revision
        let digest = journal.restored.as_ref().map(|restored| restored.digest.clone());
        let order = Order { timeout_secs: OWN_STORE_WAIT_SECS, ..self.order(Task::AwaitStore { revision, digest }) };
        let reply = self.site.run_worker(Access::Archive, None, &order, self.progress)?;
        let snapshot = journal.snapshot.as_deref().unwrap_or_default();
        reply.eyrie_recover.map(drop).map_err(|failure| own_store::hand_over(snapshot, &failure.what))
    }

    fn await_store(&mut self, journal: &Journal) -> Result<()> {
        let revision = journal.restored.as_ref().map_or(i64::MAX, |restored| restored.final_revision);
        self.ask::<()>(Access::Archive, None, Task::AwaitStore { revision, digest: None }).map_err(|error| {
            let next = format!(
                "run `{}` to see why, and run this command again. If the metadata store is not {}, run {}",
                self.site.layout().status_command,
                journal.format.map(|format| format.to_string()).unwrap_or_default(),
                self.options.command(&["--start-over", "--store", "SERVER"])
            );
            let cause = format!("etcd does not serve the restored data: {}", error.what());
            Error::new(error.kind, cause).advise(next).caused_by(error)
        })
    }

    /// Data is written only while nothing runs that was stopped for it.
    fn check_stopped(&self, journal: &Journal) -> Result<()> {
        for part in journal.list_stopped() {
            if self.site.is_started(part)? {
                let cause = format!("another program has undone the step \"{}\"", Step::Stop(part));
                return Err(Error::new(ErrorKind::Failed, cause).advise(self.site.advise_pause(part)));
            }
        }
        Ok(())
    }

    /// The platform must say that these parts are stopped, and the worker must get no response from them.
    fn ask_while_stopped<T: DeserializeOwned>(&mut self, journal: &Journal, access: Access, task: Task) -> Result<T> {
        self.check_stopped(journal)?;
        let order = Order { stopped: journal.list_stopped(), ..self.order(task) };
        self.site.run_worker(access, journal.archive_folder.as_deref(), &order, self.progress)?.parse()
    }

    pub(super) fn announce(&self, step: impl Into<String>) {
        (self.progress)(ProgressLine::Step(step.into()));
    }

    fn outdated(&self, cause: &str) -> Error {
        // The agent of the old Milvus goes on writing.
        let at = if self.options.choice.beside.is_some() { ", and with a past time in --at" } else { "" };
        Error::new(ErrorKind::Failed, cause).advise(format!("run this command again with --start-over{at}"))
    }

    pub(super) fn ask<T: DeserializeOwned>(
        &mut self,
        access: Access,
        archive_folder: Option<&str>,
        task: Task,
    ) -> Result<T> {
        let order = self.order(task);
        self.site.run_worker(access, archive_folder, &order, self.progress)?.parse()
    }

    pub(super) fn order(&self, task: Task) -> Order {
        let layout = self.site.layout();
        let needs_keys = !matches!(
            task,
            Task::InspectMember { .. }
                | Task::WatchArchive
                | Task::ProbeBucket
                | Task::Hold { .. }
                | Task::Release { .. }
                | Task::ArchiveRows
                | Task::TakeShare { .. }
                | Task::ClearQueue { .. }
                | Task::AwaitStore { .. }
                | Task::Verify(None)
        );
        // other flags, such as --partial, need a new plan
        let mut flags = self.options.flags_beside(&[]);
        flags.extend((!matches!(task, Task::Examine(_))).then(|| "--start-over".to_owned()));
        Order {
            protocol: PROTOCOL,
            keys: if needs_keys { self.options.keys.expose().to_owned() } else { String::new() },
            flags,
            root: layout.root.clone(),
            locations: layout.locations.clone(),
            address: layout.address.clone(),
            timeout_secs: self.options.timeout.as_secs(),
            stopped: Vec::new(),
            task,
        }
    }
}
