//! Copies the objects of one shard as the mirror would, and writes receipts instead of records.

use std::time::Duration;

use eyrie_archive::progress::{Count, Event, Reporter};
use eyrie_archive::unguarded::pack::PackWriter;
use eyrie_archive::{Archive, Error, ErrorKind, Result};
use eyrie_catalog::receipts::{ListedFile, Receipt, ShardCopy};
use eyrie_catalog::{Index, Shard};
use eyrie_milvus_formats::References;
use eyrie_object_storage::crypto::Recipients;
use eyrie_paged::PagedList;
use eyrie_source::milvus_bucket::MilvusBucket;
use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};

use super::{check_archive, receipts, share};
use crate::limits::{COPY_FAILURES_MAX, COPY_RETRY_PAUSE, PACKS_AT_ONCE, PIECE_AGE, RECEIPT_AGE_MAX, RECEIPT_COPIES};
use crate::objects::copy::{Copier, CopyFault, CopyResult, SmallObjects, of_upload};
use crate::objects::tracker::{Wanted, What};

/// What a shard works with.
pub(crate) struct ShardJob<'a> {
    pub(crate) shard: Shard,
    pub(crate) milvus: &'a MilvusBucket,
    pub(crate) archive: &'a Archive,
    pub(crate) seal_to: &'a Recipients,
    /// The number of objects from which small ones are packed; 0 for never.
    pub(crate) pack_from: usize,
    pub(crate) reporter: &'a Reporter,
}

/// The result of a shard.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize)]
pub struct ShardSummary {
    /// Whether the shard has tried all its objects.
    pub complete: bool,
    /// Objects copied in this run.
    pub objects: u64,
    pub bytes: u64,
    /// Objects that earlier runs have copied.
    pub copied_before: u64,
    /// Required objects that Milvus's bucket does not have, or not with the size that the metadata states.
    pub not_found: u64,
}

/// An object to copy.
#[derive(Debug, Clone, Serialize, Deserialize)]
struct Task {
    path: String,
    listed: ListedFile,
    is_required: bool,
}

enum Finished {
    Copy(Task, Result<CopyResult, CopyFault>),
    Pack(Vec<(Task, ShardCopy)>, Result<(), CopyFault>),
}

/// A shard at work.
struct Copying<'a> {
    job: &'a ShardJob<'a>,
    copier: Copier,
    small: SmallObjects,
    jobs: JoinSet<Finished>,
    packs_in_flight: usize,
    pack: PackWriter,
    in_pack: Vec<(Task, ShardCopy)>,
    /// Failed tasks, each with the time of its next attempt.
    again: Vec<(Instant, Task)>,
    failures_in_row: u32,
    /// Stored, and in no receipt yet.
    done: Vec<ShardCopy>,
    remaining: u64,
    summary: ShardSummary,
}

impl ShardJob<'_> {
    /// Copies its share of what `milvus` references, except what `index` or a receipt has. If `stop` completes first,
    /// the result is not complete.
    ///
    /// # Errors
    /// A bucket failed, or a backup has begun. The next run continues after the last receipt.
    pub(crate) async fn run(
        &self,
        milvus: Vec<References>,
        index: Index,
        stop: &mut BoxFuture<'_, ()>,
    ) -> Result<ShardSummary> {
        let mut summary = ShardSummary::default();
        let tasks = tokio::select! {
            tasks = self.plan(milvus, index, &mut summary) => tasks?,
            () = &mut *stop => return Ok(ShardSummary::default()),
        };

        let from = self.milvus.bucket.clone();
        let to = self.archive.unguarded().bucket().clone();
        let is_packing = self.pack_from > 0 && tasks.len() >= self.pack_from;
        let mut copying = Copying {
            job: self,
            // a backup may copy the same object, and must not take this file for its own
            copier: Copier::new(from, to, self.seal_to.clone()),
            small: if is_packing { SmallObjects::LeaveForPack } else { SmallObjects::Store },
            jobs: JoinSet::new(),
            packs_in_flight: 0,
            pack: PackWriter::default(),
            in_pack: Vec::new(),
            again: Vec::new(),
            failures_in_row: 0,
            done: Vec::new(),
            remaining: tasks.len() as u64,
            summary,
        };

        // the first receipt keeps retention away from the copies, and tells others the recipients
        copying.write_receipt(false).await?;
        let outcome = copying.copy_all(tasks, stop).await;
        let written = copying.write_receipt(matches!(outcome, Ok(true))).await;
        let complete = outcome?;
        written.map(|()| ShardSummary { complete, ..copying.summary })
    }

    async fn plan(&self, milvus: Vec<References>, index: Index, summary: &mut ShardSummary) -> Result<PagedList<Task>> {
        let sealed_to = self.seal_to.texts();
        let mut files = receipts::list(self.archive.unguarded().bucket()).await?;
        if let Some(other) = files.iter().find(|file| !file.name.is_sealed_to(&sealed_to)) {
            self.reporter.warn(format!(
                "shard {} has used different recipients. The final step adopts only the copies that are encrypted for \
                 the final step's recipients",
                other.name.shard
            ));
        }
        // the other shards of the same count have none of its objects
        files.retain(|file| file.name.shard == self.shard || file.name.shard.count != self.shard.count);

        let share = share::select(self.shard, &milvus);
        drop(milvus);
        let source = receipts::list_files(&self.milvus.bucket, &[&self.milvus.objects_at.prefix()]).await?;
        let earlier =
            receipts::confirm(self.archive.unguarded().bucket(), &files, &sealed_to, source.clone()).await?.copies;

        let mut tasks = PagedList::new();
        for (path, is_required) in share {
            if earlier.contains_key(&path) || index.get(&path).is_some() {
                summary.copied_before += 1;
            } else if let Some(listed) = source.get(&path) {
                tasks.push(Task { path, listed, is_required });
            } else {
                summary.not_found += u64::from(is_required);
            }
        }
        Ok(tasks)
    }
}

impl Copying<'_> {
    /// Returns `false` if it was stopped.
    async fn copy_all(&mut self, tasks: PagedList<Task>, stop: &mut BoxFuture<'_, ()>) -> Result<bool> {
        let mut tasks = tasks.into_iter();
        // receipts become rarer, so that a short run loses little and a long one leaves few files
        let mut interval: Duration = PIECE_AGE;
        let mut due_at = Instant::now() + interval;
        loop {
            self.start_copies(&mut tasks);
            if self.jobs.len() == self.packs_in_flight && self.packs_in_flight < PACKS_AT_ONCE {
                self.store_pack();
            }
            if self.jobs.is_empty() {
                return Ok(true);
            }

            tokio::select! {
                () = &mut *stop => return Ok(false),
                Some(ended) = self.jobs.join_next() => self.take_in(ended?)?,
                () = sleep_until(due_at) => {
                    self.store_pack();
                    self.write_copies().await?;
                    self.check_still_useful().await?;
                    interval = (interval * 2).min(RECEIPT_AGE_MAX);
                    due_at = Instant::now() + interval;
                }
            }
            if self.done.len() >= RECEIPT_COPIES {
                self.write_copies().await?;
            }
        }
    }

    fn start_copies(&mut self, tasks: &mut impl Iterator<Item = Task>) {
        while self.jobs.len() - self.packs_in_flight < self.job.milvus.parallel && self.packs_in_flight < PACKS_AT_ONCE
        {
            let next = self.again.pop().or_else(|| tasks.next().map(|task| (Instant::now(), task)));
            let Some((at, task)) = next else { return };
            let copier = self.copier.clone();
            let small = self.small;
            self.jobs.spawn(async move {
                let pause = at.saturating_duration_since(Instant::now());
                if !pause.is_zero() {
                    sleep(pause).await;
                }
                let path = task.path.clone();
                let len = Some(task.listed.len);
                let wanted =
                    Wanted { path, what: What::Object, before: None, len, requires_len: true, takes_cut: false };
                Finished::Copy(task, copier.copy_wanted(&wanted, small).await)
            });
        }
    }

    fn take_in(&mut self, ended: Finished) -> Result<()> {
        match ended {
            Finished::Copy(task, Ok(CopyResult { copied, unstored, .. })) => {
                let Some(entry) = copied.into_iter().next() else { return Ok(()) };
                let listed = task.listed.clone();
                if let Some(file) = unstored {
                    let entry = self.pack.add(&entry, &file)?;
                    self.in_pack.push((task, ShardCopy { entry, listed }));
                    if self.pack.is_full() {
                        self.store_pack();
                    }
                } else {
                    self.note_stored(vec![ShardCopy { entry, listed }]);
                }
            }
            Finished::Copy(task, Err(fault)) => self.take_in_fault(vec![task], fault)?,
            Finished::Pack(objects, outcome) => {
                self.packs_in_flight -= 1;
                let (tasks, copies) = objects.into_iter().unzip();
                match outcome {
                    Ok(()) => self.note_stored(copies),
                    Err(fault) => self.take_in_fault(tasks, fault)?,
                }
            }
        }
        Ok(())
    }

    fn take_in_fault(&mut self, tasks: Vec<Task>, fault: CopyFault) -> Result<()> {
        match fault {
            // Milvus may have deleted it since; the backup finds out whether it is still needed
            CopyFault::Missed(_) => {
                self.remaining -= tasks.len() as u64;
                self.summary.not_found += tasks.iter().filter(|task| task.is_required).count() as u64;
            }
            CopyFault::Permanent(error) => return Err(error),
            CopyFault::Transient(error) => {
                self.failures_in_row += 1;
                if self.failures_in_row >= COPY_FAILURES_MAX {
                    let what = format!("{COPY_FAILURES_MAX} consecutive object copies failed; last error");
                    return Err(error.context(what));
                }
                self.job.reporter.report(Event::failed("copy", error.context("cannot copy an object").to_string()));
                let at = Instant::now() + COPY_RETRY_PAUSE;
                self.again.extend(tasks.into_iter().map(|task| (at, task)));
            }
        }
        Ok(())
    }

    fn note_stored(&mut self, copies: Vec<ShardCopy>) {
        self.failures_in_row = 0;
        self.remaining -= copies.len() as u64;
        self.summary.objects += copies.len() as u64;
        self.summary.bytes += copies.iter().map(|copy| copy.entry.len).sum::<u64>();
        self.done.extend(copies);
    }

    fn store_pack(&mut self) {
        if self.pack.is_empty() {
            return;
        }
        let pack = std::mem::take(&mut self.pack);
        let objects = std::mem::take(&mut self.in_pack);
        let archive = self.job.archive.unguarded().bucket().clone();
        self.packs_in_flight += 1;
        self.jobs.spawn(async move { Finished::Pack(objects, pack.store(&archive).await.map_err(of_upload)) });
    }

    async fn write_copies(&mut self) -> Result<()> {
        if self.done.is_empty() { Ok(()) } else { self.write_receipt(false).await }
    }

    async fn write_receipt(&mut self, is_last: bool) -> Result<()> {
        let copies = std::mem::take(&mut self.done);
        let receipt = Receipt { shard: self.job.shard, sealed_to: self.job.seal_to.texts(), is_last, copies };
        receipts::write(self.job.archive.unguarded().bucket(), &receipt).await?;

        let ShardSummary { objects, bytes, .. } = self.summary;
        self.job.reporter.report(Event::Objects(Count { objects, bytes, open: self.remaining, holes: 0 }));
        Ok(())
    }

    /// A backup reads the receipts once, when it begins. Other errors show in the copies, if they last.
    async fn check_still_useful(&self) -> Result<()> {
        match check_archive(self.job.archive).await {
            Err(error) if matches!(error.kind, ErrorKind::Request | ErrorKind::WriterActive) => {
                let cause = "a backup has begun in this archive, so this shard has stopped";
                let next = "no action is needed: the running backup copies the remaining objects itself";
                Err(Error::new(ErrorKind::TakenOver, cause).advise(next))
            }
            _ => Ok(()),
        }
    }
}
