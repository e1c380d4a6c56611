//! A single mirror run.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use async_recursion::async_recursion as boxed;
use futures::{StreamExt, TryStreamExt};
use serde::Serialize;

use super::plan::{CopyStep, Gap, MirrorPlan, Side, SkipReason};
use super::survey::Survey;
use super::{Event, records};
use crate::bucket::{Action, Bucket, CopyCheck, Entry, Hash, Listed, RateLimiter};
use crate::limits::{FAILURES_KEPT, LISTED_FOR_ONE, MIRROR_PROGRESS_EVERY as PROGRESS_EVERY};
use crate::progress::Reporter;
use crate::{Error, ErrorKind, Result};

/// Records that are copied one after the other, so that an interruption leaves no gap between them. Older ones of a
/// larger backlog are copied in parallel: days of records would otherwise take hours.
const RECORDS_IN_ORDER_MAX: usize = 4096;
/// Passes of a run over a backup from which files are deleted meanwhile.
const PASSES_MAX: usize = 3;

/// Options of a mirror run.
#[derive(Clone, Default)]
pub struct Options {
    /// Delete objects that only the target has, after all copies have succeeded.
    pub remove: bool,
    /// Delete them even if the source is empty.
    pub remove_if_source_is_empty: bool,
    /// Only create the plan.
    pub dry_run: bool,
    /// Compare contents in place of lengths and times. This reads all data of both sides.
    pub checksum: bool,
    /// Concurrent copies. Defaults to the target's setting.
    pub parallel: Option<usize>,
    /// Limit on bytes read from the source.
    pub pace: Option<RateLimiter>,
}

/// An object that could not be copied, compared or deleted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Failure {
    /// The object's name.
    pub key: String,
    /// Stable identifier of the error kind.
    pub kind: &'static str,
    /// The complete error message.
    pub error: String,
}

/// The result of a run.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Report {
    /// Number of copied objects.
    pub copied: u64,
    /// The total size of the copied objects in bytes.
    pub copied_bytes: u64,
    /// Bytes that this process transferred. The rest was copied server-side.
    pub moved_bytes: u64,
    /// Number of objects that were already equal.
    pub same: u64,
    /// Number of objects deleted from the target.
    pub removed: u64,
    /// Number of objects that disappeared from the source between listing and copy.
    pub vanished: u64,
    /// Number of objects that only the target has.
    pub extra: u64,
    /// Failures, at most [`FAILURES_KEPT`].
    pub failures: Vec<Failure>,
    /// Total number of failures.
    pub failed: u64,
    /// Skipped items: not objects, or with names that the target does not support.
    pub gaps: Vec<Gap>,
    /// Number of folder markers that were skipped because the target is a folder.
    pub folder_markers: u64,
    /// Why the run stopped early.
    pub stopped: Option<String>,
}

impl Report {
    /// Whether the target has all objects of the source.
    pub fn is_complete(&self) -> bool {
        self.failed == 0 && self.stopped.is_none() && self.gaps.iter().all(|gap| gap.side == Side::Target)
    }

    /// Adds a reason why steps were left out.
    fn stop(&mut self, why: String) {
        self.stopped = Some(self.stopped.take().map_or(why.clone(), |first| format!("{first}; {why}")));
    }
}

/// Makes `target` equal to `source` once. Returns the plan and the result.
///
/// # Errors
/// Nothing was done: a bucket could not be listed, or the plan was rejected. Failures of single objects are in the
/// report.
#[boxed(?Send)]
pub async fn mirror(
    source: &Bucket,
    target: &Bucket,
    options: &Options,
    reporter: &Reporter<Event>,
) -> Result<(MirrorPlan, Report)> {
    let moved = Arc::<AtomicU64>::default();
    let run = Run {
        source: match &options.pace {
            Some(pace) => source.with_pace(Some(pace.clone())).with_meter(moved.clone()),
            None => source.with_meter(moved.clone()),
        },
        target,
        parallel: options.parallel.unwrap_or_else(|| target.parallel()).max(1),
        reporter,
        moved,
        stop: AtomicBool::new(false),
    };
    let survey = Survey { source: &run.source, target, options, reporter };
    let mut plan = run.plan(&survey).await?;
    let mut report = Report { same: plan.same, ..Report::default() };
    for pass in 1..=PASSES_MAX {
        report.extra = plan.extra;
        report.gaps = plan.gaps.clone();
        report.folder_markers = plan.folder_markers;
        if options.dry_run {
            break;
        }

        let Some(outdated) = run.copy(&plan, &mut report).await else {
            run.remove(&plan, &mut report).await;
            break;
        };

        // An expiry has deleted files that the listed records name. Its own record is in the next listing.
        if pass == PASSES_MAX || !report.is_complete() {
            report.stop(format!(
                "the newest records of the backup in {outdated} were not copied, because the backup keeps changing"
            ));
            break;
        }
        match run.plan(&survey).await {
            Ok(next) => plan = next,
            Err(error) => {
                run.note(&mut report, failure("", &error));
                break;
            }
        }
    }
    Ok((Arc::unwrap_or_clone(plan), report))
}

struct Run<'a> {
    source: Bucket,
    target: &'a Bucket,
    parallel: usize,
    reporter: &'a Reporter<Event>,
    moved: Arc<AtomicU64>,
    /// Set when all further steps would fail.
    stop: AtomicBool,
}

enum StepResult {
    Copied { len: u64 },
    Vanished,
    Failed(Failure),
    Skipped,
}

/// Names of objects that the target did not get.
#[derive(Default)]
struct NotCopied<'a> {
    failed: Vec<&'a str>,
    vanished: Vec<&'a str>,
}

impl Run<'_> {
    async fn plan(&self, survey: &Survey<'_>) -> Result<Arc<MirrorPlan>> {
        let mut plan = survey.plan().await?;
        if survey.options.checksum {
            self.compare_contents(&mut plan).await?;
        }
        survey.protect_existing_records(&plan).await?;

        let plan = Arc::new(plan);
        self.reporter.found(plan.copies.len() as u64, plan.copy_bytes());
        self.reporter.report(Event::Planned(plan.clone()));
        Ok(plan)
    }

    /// Compares the contents of apparently equal objects and plans copies of those that differ.
    async fn compare_contents(&self, plan: &mut MirrorPlan) -> Result<()> {
        // The source is listed again, because the plan does not contain the names of equal objects, which are usually
        // the majority.
        let left_out = plan.gaps.iter().filter(|gap| gap.side == Side::Source).map(|gap| &gap.name);
        let settled: BTreeSet<String> = plan.copies.iter().map(|step| &step.key).chain(left_out).cloned().collect();
        let compared = self
            .source
            .list("")
            .try_filter(|entry| std::future::ready(!settled.contains(&entry.key)))
            .map(|entry| async { self.compare_one(entry?).await })
            .buffer_unordered(self.parallel);
        let mut compared = std::pin::pin!(compared);
        while let Some(step) = compared.next().await {
            let Some(step) = step? else { continue };
            if step.why == SkipReason::Missing && records::backup_of(&step.key).is_some() {
                // Written after the plan, which does not have its files.
                continue;
            }
            if step.why == SkipReason::Content {
                plan.same = plan.same.saturating_sub(1);
                plan.same_bytes = plan.same_bytes.saturating_sub(step.len);
            }
            plan.copies.push(step);
        }
        plan.copies.sort_by(|a, b| a.key.cmp(&b.key));
        Ok(())
    }

    /// Compares the contents of an object on both sides.
    async fn compare_one(&self, entry: Entry) -> Result<Option<CopyStep>> {
        let len = entry.stat.len;
        let key = &entry.key;
        let why = match futures::try_join!(self.source.hash(key, Hash::Sha256), self.target.hash(key, Hash::Sha256)) {
            Ok((ours, theirs)) if ours == theirs => return Ok(None),
            Ok(_) => SkipReason::Content,
            // Listed but not found on one side. The copy determines whether the object is gone.
            Err(error) if error.is_not_found() => SkipReason::Missing,
            Err(error) => return Err(error),
        };
        Ok(Some(CopyStep { key: entry.key, len, why }))
    }

    /// Copies all files, then the records of each backup whose files have arrived. Returns the address of a backup
    /// whose records were left out only because some of its files have been deleted since the listing.
    async fn copy(&self, plan: &MirrorPlan, report: &mut Report) -> Option<String> {
        let mut files = Vec::new();
        let mut backups: BTreeMap<&str, Vec<&CopyStep>> = BTreeMap::new();
        for step in &plan.copies {
            match records::backup_of(&step.key) {
                Some(root) => backups.entry(root).or_default().push(step),
                None => files.push(step),
            }
        }

        let mut missing = self.copy_all(&files, self.parallel, report).await;
        missing.failed.extend(plan.gaps.iter().filter(|gap| gap.side == Side::Source).map(|gap| gap.name.as_str()));
        if !missing.vanished.is_empty() && !self.has_source().await {
            report.stop("SRC became empty or unreadable during the copy: check that SRC is mounted".into());
            return None;
        }

        let mut outdated = None;
        for (root, steps) in backups {
            let address = |bucket: &Bucket| format!("{}/{root}", bucket.to_string().trim_end_matches('/'));
            if missing.failed.iter().any(|name| records::is_part_of(root, name)) {
                report.stop(held_back(&steps, &address(&self.source), &address(self.target)));
            } else if missing.vanished.iter().any(|name| records::is_part_of(root, name))
                || !self.copy_records(&steps, report).await.vanished.is_empty()
            {
                outdated = Some(address(&self.source));
            }
        }
        outdated
    }

    /// Copies records in their order, up to the first one that can't be copied.
    async fn copy_records<'s>(&self, steps: &[&'s CopyStep], report: &mut Report) -> NotCopied<'s> {
        let (backlog, newest) = steps.split_at(steps.len().saturating_sub(RECORDS_IN_ORDER_MAX));
        let mut missing = self.copy_all(backlog, self.parallel, report).await;
        for step in newest {
            if !missing.failed.is_empty() || !missing.vanished.is_empty() {
                break;
            }
            missing = self.copy_all(&[step], 1, report).await;
        }
        missing
    }

    async fn copy_all<'s>(&self, steps: &[&'s CopyStep], parallel: usize, report: &mut Report) -> NotCopied<'s> {
        // Excludes the bytes read for comparisons.
        let before = self.moved.load(Ordering::Relaxed);
        let mut reported = before;
        let mut missing = NotCopied::default();
        let mut skipped = 0;

        let copies = futures::stream::iter(steps).map(|&step| async move { (&*step.key, self.copy_one(step).await) });
        let mut done = std::pin::pin!(copies.buffer_unordered(parallel));
        let mut tick = tokio::time::interval(PROGRESS_EVERY);
        loop {
            let next = tokio::select! {
                next = done.next() => next,
                _ = tick.tick() => {
                    self.report_moved(&mut reported);
                    continue;
                }
            };
            let Some((key, result)) = next else { break };
            self.report_moved(&mut reported);
            match result {
                StepResult::Copied { len } => {
                    report.copied += 1;
                    report.copied_bytes += len;
                    self.reporter.done(1, 0);
                }
                StepResult::Vanished => {
                    report.vanished += 1;
                    missing.vanished.push(key);
                }
                StepResult::Skipped => {
                    skipped += 1;
                    missing.failed.push(key);
                }
                StepResult::Failed(failure) => {
                    self.note(report, failure);
                    missing.failed.push(key);
                }
            }
        }

        report.moved_bytes += self.moved.load(Ordering::Relaxed) - before;
        if skipped > 0 {
            report.stop(format!(
                "skipped {}, which would fail for the same reason",
                eyrie_text::plural(skipped, "more object")
            ));
        }
        missing
    }

    /// Whether the source still has anything. The files of a disk that was unmounted all appear to be deleted.
    async fn has_source(&self) -> bool {
        matches!(self.source.list_all("").next().await, Some(Ok(_)))
    }

    /// Reports the bytes that were read from the source since the last call.
    fn report_moved(&self, reported: &mut u64) {
        let moved = self.moved.load(Ordering::Relaxed);
        if moved > *reported {
            self.reporter.done(0, moved - *reported);
            *reported = moved;
        }
    }

    async fn copy_one(&self, step: &CopyStep) -> StepResult {
        if self.stop.load(Ordering::Relaxed) {
            return StepResult::Skipped;
        }
        let source = &self.source;
        match self.target.copy_from(source, &step.key, &step.key, CopyCheck::Length).await {
            Ok(copied) => {
                if copied.server_side {
                    self.reporter.done(0, copied.len);
                }
                StepResult::Copied { len: copied.len }
            }
            Err(error) if error.is_not_found() && error.is_of(source) => self.gone(&step.key, error).await,
            Err(error) => {
                // Missing permission may concern a single source object, but at the target it concerns all.
                let at_target = error.is_of(self.target);
                if matches!(error.kind, ErrorKind::Expired | ErrorKind::Full)
                    || (error.kind == ErrorKind::Denied && at_target)
                {
                    self.stop.store(true, Ordering::Relaxed);
                }
                StepResult::Failed(failure(&step.key, &error))
            }
        }
    }

    /// Handles an object that was not found in the source. If it is still listed, it is unreadable, not deleted.
    async fn gone(&self, key: &str, mut error: Error) -> StepResult {
        // In a folder, an object that is not found does not exist.
        if self.source.is_tree() {
            return StepResult::Vanished;
        }
        // The name sorts before all longer names that start with it.
        let listed = self.source.list_all(key).take(LISTED_FOR_ONE);
        let found =
            listed.try_any(|item| std::future::ready(matches!(item, Listed::Object(entry) if entry.key == key)));
        match found.await {
            Ok(false) => StepResult::Vanished,
            Ok(true) => {
                error.cause.push_str("; but the object store lists this object");
                StepResult::Failed(failure(key, &error))
            }
            Err(error) => StepResult::Failed(failure(key, &error)),
        }
    }

    async fn remove(&self, plan: &MirrorPlan, report: &mut Report) {
        if plan.removals.is_empty() {
            return;
        }
        if !report.is_complete() {
            report.stop(format!(
                "{} not removed, because some copies failed",
                eyrie_text::plural(plan.removals.len() as u64, "object")
            ));
            return;
        }
        let steps = futures::stream::iter(&plan.removals)
            .map(|removal| async { (&removal.key, self.remove_one(&removal.key).await) });
        let mut done = std::pin::pin!(steps.buffer_unordered(self.parallel));
        while let Some((key, removed)) = done.next().await {
            match removed {
                Ok(()) => report.removed += 1,
                Err(error) => self.note(report, failure(key, &error)),
            }
        }
    }

    /// Deletes an object and verifies that it is gone.
    async fn remove_one(&self, key: &str) -> Result<()> {
        self.target.delete(key).await?;
        match self.target.stat(key).await {
            Ok(None) => Ok(()),
            // Delete permission does not imply read permission.
            Err(error) if error.kind == ErrorKind::Denied => Ok(()),
            Err(error) => Err(error),
            Ok(Some(_)) => {
                let cause = "the object store confirmed the deletion, but the object still exists";
                let error = Error::new(ErrorKind::Unavailable, cause);
                Err(error.of(Action::Delete, &self.target.to_string(), key))
            }
        }
    }

    fn note(&self, report: &mut Report, failure: Failure) {
        report.failed += 1;
        self.reporter.report(Event::Failed(failure.clone()));
        if report.failures.len() < FAILURES_KEPT {
            report.failures.push(failure);
        }
    }
}

/// Explains why the records of a backup were not copied. The addresses end with a slash.
fn held_back(steps: &[&CopyStep], source: &str, target: &str) -> String {
    let is_archive = steps.iter().any(|step| records::archive_of(&step.key).is_some());
    let folder = if is_archive { "catalog" } else { "meta" };
    let [from, to] = [source, target].map(|root| eyrie_text::shell_word(format!("{root}{folder}")));
    format!(
        "{} of {folder}/ not copied, because files that they reference are missing in DST. If the missing files are \
         lost, copy the rest with the same storage settings and `eyrie mirror --checksum {from} {to}`, then verify the \
         backup in DST",
        eyrie_text::plural(steps.len() as u64, "file")
    )
}

fn failure(key: &str, error: &Error) -> Failure {
    Failure { key: key.to_owned(), kind: error.kind.word(), error: error.to_string() }
}
