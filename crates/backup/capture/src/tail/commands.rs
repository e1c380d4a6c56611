//! Commands to a running tail. While a tail runs, only it writes to the archive. So verification, drills and retention send it what
//! to record. Retention runs in the tail, which knows the objects in use.

use eyrie_catalog::record::Reported;
use std::collections::{BTreeSet, VecDeque};
use std::time::{Duration, Instant};

use async_recursion::async_recursion as boxed;
use eyrie_archive::progress::Reporter;
use eyrie_archive::readers::with_readers;
use eyrie_archive::unguarded::index::rebuild::Rebuilt;
use eyrie_archive::{Error, ErrorKind, Result};
use eyrie_basics::UnixMillis;
use eyrie_catalog::catalog::PendingDeletion;
use eyrie_catalog::names::{self, PackId};
use eyrie_catalog::packs::pack_of;
use eyrie_catalog::record::Expired;
use eyrie_catalog::retention::plan_superseded;
use eyrie_catalog::{Entry, RecordBody, Seq};
use tokio::sync::{mpsc, oneshot};

use super::collections::CollectionWrites;
use super::run::Run;
use crate::limits::{COMMANDS_WAITING, RECORDS_APPENDED_AT_ONCE};
use crate::maintenance::expire::{self, Background, Deleted, ExpiryResult, Prepared, Repacking, Survey, Sweep};
use crate::maintenance::requests;
use crate::objects::Mirror;

/// Longest interval at which a tail deletes the files that merges have replaced.
const CLEANUP_EVERY: Duration = Duration::from_secs(600);
/// Pause after it could not delete them.
const CLEANUP_RETRY_AFTER: Duration = Duration::from_secs(3600);

/// A command, with the channel for its result.
#[derive(Debug)]
pub(super) enum TailCommand {
    Record(Vec<RecordBody>, oneshot::Sender<Result<()>>),
    Report(Reported, oneshot::Sender<Result<()>>),
    Expire(Box<Survey>, oneshot::Sender<Result<ExpiryResult>>),
    Repair(Vec<String>),
    RebuildIndex,
    RenewRowMark,
    RecordIndex(Box<Rebuilt>, oneshot::Sender<Result<bool>>),
    Full,
    CancelFull,
    CollectionWrites(oneshot::Sender<Option<CollectionWrites>>),
}

/// Expiries that have not started yet.
#[derive(Default)]
pub(super) struct QueuedExpiries {
    /// The expiries wait for the deletions of an earlier one.
    requested: VecDeque<(Box<Survey>, oneshot::Sender<Result<ExpiryResult>>)>,
    /// When the files that merges have replaced are deleted next.
    cleanup_at: Option<Instant>,
}

/// Sends commands to a tail. Clones send to the same tail.
#[derive(Debug, Clone)]
pub struct TailHandle(mpsc::Sender<TailCommand>);

/// Receives commands.
#[derive(Debug)]
pub struct CommandReceiver(pub(super) mpsc::Receiver<TailCommand>);

/// Creates a connected pair.
pub fn channel() -> (TailHandle, CommandReceiver) {
    let (sender, receiver) = mpsc::channel(COMMANDS_WAITING);
    (TailHandle(sender), CommandReceiver(receiver))
}

/// The run ended before it responded.
fn stopped<E>(_: E) -> Error {
    Error::new(ErrorKind::Internal, "continuous backup stopped before it responded")
}

/// A rejected record was not written, so the backup can continue.
fn ignore_rejection(error: Error) -> Result<()> {
    if error.kind == ErrorKind::RecordRejected { Ok(()) } else { Err(error) }
}

impl TailHandle {
    /// Appends records. Skips those about a chain that was deleted since.
    ///
    /// # Errors
    /// The archive could not be written.
    #[boxed]
    pub async fn record(&self, records: Vec<RecordBody>) -> Result<()> {
        for portion in records.chunks(RECORDS_APPENDED_AT_ONCE) {
            self.ask(|response| TailCommand::Record(portion.to_vec(), response)).await??;
        }
        Ok(())
    }

    /// Stores the agent's findings.
    ///
    /// # Errors
    /// The archive could not be written.
    #[boxed]
    pub async fn report(&self, reported: Reported) -> Result<()> {
        self.ask(|response| TailCommand::Report(reported, response)).await?
    }

    /// Runs retention, with the policy of this survey; returns when all files are deleted.
    ///
    /// # Errors
    /// Why it failed or is incomplete.
    #[boxed]
    pub async fn expire(&self, survey: Survey) -> Result<ExpiryResult> {
        self.ask(|response| TailCommand::Expire(Box::new(survey), response)).await?
    }

    /// Requests new copies of damaged objects.
    #[boxed]
    pub async fn repair(&self, files: Vec<String>) {
        let _ = self.0.send(TailCommand::Repair(files)).await;
    }

    /// Requests a mark of the row log that is later than now, even beside an idle Milvus.
    pub(super) async fn renew_row_mark(&self) {
        let _ = self.0.send(TailCommand::RenewRowMark).await;
    }

    /// Requests a rebuild of a damaged object index.
    #[boxed]
    pub async fn rebuild_index(&self) {
        let _ = self.0.send(TailCommand::RebuildIndex).await;
    }

    /// Records an index that another process has rebuilt. Returns `false` if it is outdated.
    pub(super) async fn record_index(&self, rebuilt: Box<Rebuilt>) -> Result<bool> {
        self.ask(|response| TailCommand::RecordIndex(rebuilt, response)).await?
    }

    /// Requests a full snapshot.
    #[boxed]
    pub async fn full(&self) {
        let _ = self.0.send(TailCommand::Full).await;
    }

    /// Stops a requested full snapshot, unless it is stored already.
    pub async fn cancel_full(&self) {
        let _ = self.0.send(TailCommand::CancelFull).await;
    }

    /// The state of the archived collections; `None` while the source is not followed.
    pub async fn collection_writes(&self) -> Option<CollectionWrites> {
        self.ask(TailCommand::CollectionWrites).await.ok()?
    }

    /// Sends a command, and waits for its result.
    async fn ask<T>(&self, command: impl FnOnce(oneshot::Sender<T>) -> TailCommand) -> Result<T> {
        let (response, outcome) = oneshot::channel();
        self.0.send(command(response)).await.map_err(stopped)?;
        outcome.await.map_err(stopped)
    }
}

impl CommandReceiver {
    /// The next command; `None` if there is no sender.
    pub(super) async fn next(commands: Option<&mut Self>) -> Option<TailCommand> {
        commands?.0.recv().await
    }
}

/// Deletions that have ended, and the plan and the requester of their expiry. A cleanup has none.
pub(super) struct EndedSweep(Background, Option<(Prepared, oneshot::Sender<Result<ExpiryResult>>)>);

impl Run<'_> {
    /// Executes a command.
    pub(super) async fn handle_command(&mut self, command: TailCommand) -> Result<()> {
        match command {
            TailCommand::Record(records, response) => {
                let outcome = requests::append_results(&mut self.writer, records).await;
                let _ = response.send(outcome.clone());
                outcome.or_else(ignore_rejection)?;
            }
            TailCommand::Report(reported, response) => {
                let outcome = self.writer.append(RecordBody::Reported(reported)).await;
                let _ = response.send(outcome.clone());
                outcome.or_else(ignore_rejection)?;
            }
            TailCommand::Expire(expiry, response) => {
                self.requests.expiries.requested.push_back((expiry, response));
                self.start_next_expiry().await?;
            }
            TailCommand::Repair(files) => {
                if let Some(mirror) = &mut self.mirror {
                    mirror.repair(files);
                }
            }
            TailCommand::RenewRowMark => _ = self.rows.awaited_ms.send_replace(UnixMillis::now()),
            TailCommand::RebuildIndex => self.rebuild_index(),
            TailCommand::RecordIndex(rebuilt, response) => {
                let outcome = self.record_index(*rebuilt).await;
                let _ = response.send(outcome.clone());
                outcome.map(drop).or_else(ignore_rejection)?;
            }
            TailCommand::CancelFull => self.cancel_full(),
            TailCommand::CollectionWrites(response) => _ = response.send(self.collection_writes()),
            TailCommand::Full => self.full_wanted = true,
        }
        Ok(())
    }

    /// Starts a queued expiry, unless another one is still deleting.
    pub(super) async fn start_next_expiry(&mut self) -> Result<()> {
        if self.sweeping.is_empty()
            && let Some((expiry, response)) = self.requests.expiries.requested.pop_front()
        {
            self.expire(*expiry, response).await?;
        }
        Ok(())
    }

    /// Deletes the files that merges have replaced, if that is due. Every checkpoint lists them, so without an `expire`
    /// checkpoints would grow by a name per second.
    pub(super) async fn clean_up_if_due(&mut self) -> Result<()> {
        let policy = &self.backup.config.policy_for(self.writer.catalog());
        let interval = Duration::from_millis(policy.superseded.millis()).min(CLEANUP_EVERY);
        let due_at = self.requests.expiries.cleanup_at.get_or_insert_with(Instant::now);
        // `take` would not wait for the deletions
        let may_delete = self.goal.is_none() && !self.backup.config.append_only;
        if Instant::now() < *due_at || !self.sweeping.is_empty() || !may_delete {
            return Ok(());
        }
        *due_at = Instant::now() + interval;

        if self.pending_cleanups().is_empty()
            && let Some(expired) = plan_superseded(self.writer.catalog(), policy, UnixMillis::now())
        {
            self.writer.append(RecordBody::Expired(expired)).await?;
        }
        let mut sweeps = Vec::new();
        for seq in self.pending_cleanups() {
            sweeps.extend(Sweep::of(self.backup.bucket(), self.writer.catalog(), None, seq).await?);
        }
        if !sweeps.is_empty() {
            let work = Background::run(self.writer.fence(), sweeps, None, Reporter::none());
            self.sweeping.spawn(async move { EndedSweep(work.await, None) });
        }
        Ok(())
    }

    /// Unfinished expiries without objects and packs.
    fn pending_cleanups(&self) -> Vec<Seq> {
        let needs_index = |rest: &PendingDeletion| {
            rest.objects.is_some() || rest.files.iter().any(|file| names::pack_id(file.path.as_str()).is_some())
        };
        self.writer.catalog().unswept().filter(|(_, rest)| !needs_index(rest)).map(|(seq, _)| seq).collect()
    }

    /// Starts an expiry; its deletions run in the background. An error before anything is recorded is only returned to
    /// the requester, any later one also ends the run.
    async fn expire(&mut self, mut survey: Survey, response: oneshot::Sender<Result<ExpiryResult>>) -> Result<()> {
        self.record_copies().await?;
        let pending = self.mirror.as_ref().map(Mirror::pending_packs).unwrap_or_default();
        let (prepared, expired) = match self.plan_expiry(&mut survey, &pending).await {
            Ok(planned) => planned,
            Err(error) => {
                let _ = response.send(Err(error));
                return Ok(());
            }
        };
        match self.record_expiry(&prepared, &mut survey, expired).await {
            Ok(sweeps) => {
                let repacking = Some(Repacking { survey, catalog: self.writer.catalog().clone(), pending });
                let work = Background::run(self.writer.fence(), sweeps, repacking, self.backup.reporter.clone());
                self.sweeping.spawn(async move { EndedSweep(work.await, Some((prepared, response))) });
                Ok(())
            }
            Err(error) => {
                let _ = response.send(Err(error.clone()));
                ignore_rejection(error)
            }
        }
    }

    /// Determines what expires, and returns it with the record to write. The mirror is about to record objects in the
    /// packs `pending`.
    async fn plan_expiry(
        &mut self,
        survey: &mut Survey,
        pending: &BTreeSet<PackId>,
    ) -> Result<(Prepared, Option<Expired>)> {
        survey.catch_up(self.backup.bucket(), self.writer.catalog()).await?;
        self.writer.load_history().await?;
        let now = expire::trusted_time(&self.writer).await?;
        let catalog = with_readers(self.backup.bucket(), self.writer.catalog(), now).await?;
        let prepared = survey.confirm(&catalog, now, &|entry: &Entry| {
            self.mirror.as_ref().is_some_and(|mirror| mirror.is_in_use(entry.source.as_str()))
                || pack_of(&entry.stored).is_some_and(|pack| pending.contains(&pack))
        })?;
        let expired = expire::store_removals(&self.writer, &prepared).await?;
        Ok((prepared, expired))
    }

    /// Records what expires. From then on, these files count as deleted, and nothing is written under their names.
    /// Returns the deletions of this and of earlier expiries.
    async fn record_expiry(
        &mut self,
        prepared: &Prepared,
        survey: &mut Survey,
        expired: Option<Expired>,
    ) -> Result<Vec<Sweep>> {
        self.writer.store_policy(&survey.policy).await?;
        crate::maintenance::hold_files::reconcile(self.writer.bucket(), self.writer.catalog()).await?;
        if let Some(expired) = expired {
            expire::record_expired(&mut self.writer, expired).await?;
            if let Some(mirror) = &mut self.mirror {
                mirror.block(prepared.objects_gone());
            }
            survey.note_expiry(prepared, self.writer.catalog());
        }
        if self.backup.config.append_only {
            return Ok(Vec::new());
        }

        let catalog = self.writer.catalog();
        let index = survey.complete_index(catalog);
        let unswept: Vec<Seq> = catalog.unswept().map(|(seq, _)| seq).collect();
        let mut sweeps = Vec::new();
        for seq in unswept {
            let Some(sweep) = Sweep::of(self.backup.bucket(), catalog, index, seq).await? else { continue };
            if let Some(mirror) = &mut self.mirror {
                mirror.block(sweep.sources.iter());
            }
            sweeps.push(sweep);
        }
        Ok(sweeps)
    }

    /// Handles completed deletions.
    pub(super) async fn take_in_sweep(&mut self, EndedSweep(mut ended, expiry): EndedSweep) -> Result<()> {
        if let Some(mirror) = &mut self.mirror {
            mirror.unblock();
        }
        let mut all = Deleted::default();
        for (seq, is_complete, done) in std::mem::take(&mut ended.sweeps) {
            expire::swept(&mut self.writer, seq, is_complete, &done).await?;
            all.add(done);
        }
        if let Some((mut prepared, response)) = expiry {
            let repacked = ended.record_moves(&mut self.writer, self.mirror.as_mut()).await?;
            prepared.repacked = repacked.as_ref().copied().unwrap_or_default();
            let repack_error = repacked.err().map(|error| error.context("cannot repack"));
            all.unfinished = all.unfinished.or(repack_error.as_ref().map(Error::to_string));
            let deferred_by = self.backup.config.append_only.then(|| self.writer.me().clone());
            let outcome = ExpiryResult { deferred_by, repack_error, ..ExpiryResult::of(prepared, all) };
            let _ = response.send(Ok(outcome));
        } else if all.unfinished.is_some() || !all.left.is_empty() {
            self.requests.expiries.cleanup_at = Some(Instant::now() + CLEANUP_RETRY_AFTER);
            if let Some(why) = all.unfinished {
                let message = format!("cannot delete files that were merged; will retry in an hour: {why}");
                self.backup.reporter.warn(message);
            }
        }
        Ok(())
    }

    /// Deletes the remaining files of earlier expiries before anything is copied: an object of the same name may have
    /// to be stored again.
    pub(super) async fn finish_sweeps(&mut self) -> Result<()> {
        if let Some(problem) = self.writer.take_pin_error() {
            self.backup.reporter.warn(problem.to_string());
        }
        if self.backup.config.append_only {
            // another process may delete expired objects at any time
            self.follows_expiry = true;
            return Ok(());
        }
        self.follows_expiry |= expire::marker::may_still_delete(self.backup.bucket()).await?;
        if !expire::has_objects_to_delete(self.writer.catalog()) {
            return Ok(());
        }
        let mut done = Deleted::default();
        expire::finish(&mut self.writer, &self.backup.reporter, &mut done).await?;
        if let Some(why) = done.unfinished {
            self.backup.reporter.warn(format!("cannot delete the files that an earlier expiry selected: {why}"));
        }
        Ok(())
    }
}
