//! Reads all data in slices, oldest first, so that other jobs run in between and a restart loses little.
//!
//! ```text
//! plan, kept in memory ─▶ slice ─▶ slice ─▶ … ─▶ last step: metadata, new files, lengths ─▶ report
//!                           └─ a file is not intact ─▶ ordinary verification that reads it ─▶ report
//! ```
//! A slice whose files are intact reads nothing else, and records nothing. One with a finding does not judge it, since
//! the file may have expired since the plan was made. The stored progress passes a finding only after it was recorded.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::{Duration, Instant};

use async_recursion::async_recursion as boxed;
use eyrie_archive::progress::{Event, Reporter};
use eyrie_archive::unguarded::index::read_index;
use eyrie_archive::{Archive, ErrorKind, Result};
use eyrie_basics::UnixMillis;
use eyrie_catalog::packs::pack_of;
use eyrie_catalog::verify::{Check, Coverage, PassProgress, Position, file_of};
use eyrie_catalog::{Catalog, Index, StoredPath, names};
use eyrie_object_storage::bucket::{Bucket, Purpose};
use futures::StreamExt;
use tokio::sync::Semaphore;

use super::check::{self, CheckResult};
use super::findings::Findings;
use super::packs::check_pack;
use super::progress::{ProgressStore, is_of_history, is_recent};
use super::{CheckDepth, Report, verify_state};
use crate::limits::{FINDINGS_LISTED_MAX, PACKS_READ_AT_ONCE, PASS_SAVED_EVERY};
use crate::maintenance::compute;
use crate::maintenance::index_changes::find_inconsistency;

/// The verification of all data of one archive. After a pass has ended, the next slice begins another.
pub struct Pass {
    store: ProgressStore,
    /// `None` unless the last slice was committed; the next one then continues from the stored progress.
    state: Option<State>,
}

/// The outcome of a slice.
pub struct Slice {
    /// What to record and to repair. Only the last slice and those with a finding have one.
    pub report: Option<Report>,
    /// Whether the slice ends the pass.
    pub is_last: bool,
    /// Set if files could not be checked, so that the slice must be repeated instead of committed.
    pub failure: Option<String>,
    /// Bytes that were read, besides those of the report.
    pub bytes: u64,
    /// Files that are planned for later slices.
    pub files_left: u64,
    state: State,
}

struct State {
    progress: PassProgress,
    queue: Option<Queue>,
    /// A plan was read to its end, so what is left was added since.
    has_caught_up: bool,
    /// The end of its slice.
    at_ms: UnixMillis,
}

/// The rest of a plan.
struct Queue {
    next: Box<dyn Iterator<Item = (Position, Vec<Check>)>>,
    files: u64,
    bytes: u64,
    is_index_whole: bool,
}

/// A file that was read.
struct FileResult {
    position: Position,
    files: u64,
    bytes: u64,
    /// The file's name, unless it is intact.
    suspect: Option<StoredPath>,
}

impl Pass {
    /// `path` is the file on this machine that has the progress.
    pub fn new(path: PathBuf) -> Self {
        Self { store: ProgressStore(path), state: None }
    }

    /// Whether this or another machine has left a pass to continue.
    #[boxed(?Send)]
    pub async fn is_unfinished(&self, archive: &Archive) -> bool {
        self.store.load(archive.unguarded().bucket()).await.is_some()
    }

    /// Whether a slice was committed that was not the last.
    pub fn has_slices_left(&self) -> bool {
        self.state.is_some()
    }

    /// Reads at least one file, and begins no further one after `time`. Record its report, then [`Pass::commit`] it.
    ///
    /// # Errors
    /// As [`verify`](super::verify). The stored progress stays valid, also if the future is dropped.
    #[boxed(?Send)]
    pub async fn read_slice(&mut self, archive: &Archive, time: Duration, reporter: &Reporter) -> Result<Slice> {
        let (known, queue, has_caught_up) = match self.take_recent_state() {
            Some(state) => (Some(state.progress), state.queue, state.has_caught_up),
            None => (self.store.load(archive.unguarded().bucket()).await, None, false),
        };
        let is_plan_new = queue.is_none();
        let (mut progress, mut queue) = match (known, queue) {
            (Some(progress), Some(queue)) => (progress, queue),
            (known, _) => plan(archive, known).await?,
        };

        let bytes_before = queue.bytes;
        let bucket = archive.unguarded().bucket().with_purpose(Purpose::Verification);
        let suspects = self.read_files(&bucket, &mut progress, &mut queue, time, reporter).await?;
        let bytes = bytes_before - queue.bytes;
        let files_left = queue.files;

        let mut is_last = files_left == 0 && (is_plan_new || has_caught_up);
        let mut report = None;
        let mut failure = None;
        if is_last {
            progress.suspects.extend(suspects);
            let coverage = Coverage::AfterSlices(progress.clone());
            let found = verify_state(archive, CheckDepth::Structure, Some(coverage), reporter).await?;
            failure = if found.is_damaged() { None } else { found.describe_unseen() };
            // an index that was repaired meanwhile has objects which the plan lacked
            is_last = queue.is_index_whole || found.is_damaged();
            report = Some(found);
        } else if !suspects.is_empty() || !queue.is_index_whole {
            let found = examine(archive, suspects, &mut progress, reporter).await?;
            failure = if progress.suspects.len() > FINDINGS_LISTED_MAX { found.describe_unseen() } else { None };
            report = Some(found);
        }

        // after a finding, the plan may be outdated
        let queue = (files_left > 0 && report.is_none()).then_some(queue);
        let has_caught_up = has_caught_up || files_left == 0;
        let state = State { progress, queue, has_caught_up, at_ms: UnixMillis::now() };
        Ok(Slice { report, is_last, failure, bytes, files_left, state })
    }

    /// Accepts a slice whose report was recorded, and stores the progress. Returns the report.
    #[boxed(?Send)]
    pub async fn commit(&mut self, archive: &Archive, slice: Slice) -> Option<Report> {
        let bucket = archive.unguarded().bucket();
        let state = (!slice.is_last).then_some(slice.state);
        self.store.save(bucket, state.as_ref().map(|state| &state.progress)).await;
        self.state = state;
        slice.report
    }

    /// Forgets what was read, so that the next slice begins at the first file.
    #[boxed(?Send)]
    pub async fn discard(&mut self, archive: &Archive) {
        self.state = None;
        self.store.save(archive.unguarded().bucket(), None).await;
    }

    /// An operator may have paused the job for long, while this process went on.
    fn take_recent_state(&mut self) -> Option<State> {
        self.state.take().filter(|state| is_recent(state.at_ms))
    }

    /// Returns the files that were not found intact.
    async fn read_files(
        &self,
        bucket: &Bucket,
        progress: &mut PassProgress,
        queue: &mut Queue,
        time: Duration,
        reporter: &Reporter,
    ) -> Result<BTreeSet<StoredPath>> {
        let Queue { next, files, bytes, .. } = queue;
        let began = Instant::now();
        let of_files = *files;
        let of_bytes = *bytes;
        let pack_permits = &Semaphore::new(PACKS_READ_AT_ONCE);
        let numbers = (0_u64..).take_while(|number| *number == 0 || began.elapsed() < time);
        let reads = numbers.zip(next).map(|(number, (position, checks))| async move {
            read_file(bucket, position, checks, pack_permits).await.map(|result| (number, result))
        });
        let mut reads = futures::stream::iter(reads).buffer_unordered(bucket.parallel());

        let mut saves = tokio::time::interval_at(tokio::time::Instant::now() + PASS_SAVED_EVERY, PASS_SAVED_EVERY);
        let mut suspects = BTreeSet::new();
        let mut ahead = BTreeMap::new();
        let mut passed = 0_u64;
        loop {
            let (number, result) = tokio::select! {
                read = reads.next() => match read {
                    Some(read) => read?,
                    None => return Ok(suspects),
                },
                _ = saves.tick(), if suspects.is_empty() => {
                    self.store.save_here(bucket, Some(&*progress));
                    continue;
                }
            };
            suspects.extend(result.suspect);
            *files -= result.files;
            *bytes = bytes.saturating_sub(result.bytes);
            reporter.report(Event::Verifying {
                files: of_files - *files,
                of_files,
                bytes: of_bytes - *bytes,
                of_bytes,
            });

            // reads end in any order, but the cursor must leave no file out
            ahead.insert(number, result.position);
            while let Some(position) = ahead.remove(&passed) {
                progress.advance(position);
                passed += 1;
            }
        }
    }
}

/// Plans what `known` has left to read, or a new pass if that can't be continued.
async fn plan(archive: &Archive, known: Option<PassProgress>) -> Result<(PassProgress, Queue)> {
    let bucket = archive.unguarded().bucket();
    let catalog = archive.read_catalog().await?.catalog;
    let (index, is_index_whole) = readable_index(bucket, &catalog).await?;

    let mut progress = PassProgress::begin(&catalog);
    if let Some(known) = known
        && !(is_index_whole && known.chains.is_empty())
        && is_of_history(&known, bucket, &catalog).await?
    {
        progress = known;
        progress.head = catalog.head();
    }
    if !is_index_whole {
        progress.chains.clear();
    }

    let (plan, progress) = compute(move || (progress.plan(&catalog, &index), progress)).await?;
    let files = plan.files;
    let bytes = plan.bytes;
    Ok((progress, Queue { next: Box::new(plan.into_files()), files, bytes, is_index_whole }))
}

/// The intact files of the object index, and whether they have all objects.
async fn readable_index(bucket: &Bucket, catalog: &Catalog) -> Result<(Index, bool)> {
    match read_index(bucket, catalog).await {
        Ok(index) => {
            let is_whole = find_inconsistency(bucket, catalog, &index).await?.is_none();
            Ok((index, is_whole))
        }
        Err(error) if error.kind == ErrorKind::IndexDamaged => {
            Ok((check::index(bucket, catalog, &mut Findings::default()).await, false))
        }
        Err(error) => Err(error),
    }
}

async fn read_file(bucket: &Bucket, position: Position, checks: Vec<Check>, packs: &Semaphore) -> Result<FileResult> {
    let files = checks.len() as u64;
    let bytes = checks.iter().map(Check::read_bytes).fold(0, u64::saturating_add);
    let stored = checks[0].stored.clone();
    let is_intact = match pack_of(&stored) {
        None => matches!(check::read(bucket, &stored).await, CheckResult::Well),
        Some(pack) => {
            let _permit = packs.acquire().await;
            let found = check_pack(bucket, pack, checks).await?;
            found.contents.is_none() && found.objects.iter().all(|(_, result)| matches!(result, CheckResult::Well))
        }
    };
    Ok(FileResult { position, files, bytes, suspect: (!is_intact).then(|| file_of(&stored)) })
}

/// Reads the suspects again, as the archive names them now. Leaves to the last step what the catalog will not remember.
async fn examine(
    archive: &Archive,
    suspects: BTreeSet<StoredPath>,
    progress: &mut PassProgress,
    reporter: &Reporter,
) -> Result<Report> {
    let coverage = Coverage::Suspects(suspects.clone());
    let report = verify_state(archive, CheckDepth::Structure, Some(coverage), reporter).await?;
    progress.suspects.extend(report.damaged_packs().iter().map(|pack| names::pack(*pack)));
    if !report.unseen.is_empty() {
        progress.suspects.extend(suspects);
        return Ok(report);
    }

    // a file that no chain needs was not read again, and a chain may need it before the pass ends
    let mut unreported = suspects;
    for path in report.damaged_paths() {
        unreported.remove(&path);
    }
    progress.suspects.extend(leave_out_expired(archive, unreported).await?);
    Ok(report)
}

/// The files that the archive still has. An expiry may delete too many for the stored progress.
async fn leave_out_expired(archive: &Archive, files: BTreeSet<StoredPath>) -> Result<BTreeSet<StoredPath>> {
    if files.is_empty() {
        return Ok(files);
    }
    let catalog = archive.read_catalog().await?.catalog;
    let (index, is_index_whole) = readable_index(archive.unguarded().bucket(), &catalog).await?;
    if !is_index_whole {
        return Ok(files);
    }

    compute(move || {
        let rows = catalog.timelines().flat_map(|line| line.rows.files()).map(|one| one.file.stored.path.clone());
        let objects = index.chosen_entries().map(|entry| file_of(&entry.stored));
        rows.chain(objects).filter(|path| files.contains(path)).collect::<BTreeSet<_>>()
    })
    .await
}

#[cfg(test)]
mod tests {
    use eyrie_catalog::record::{Opened, Source};
    use eyrie_catalog::{ArchiveId, WriterId};

    use super::*;
    use crate::limits::PASS_PAUSE_MAX_MS;

    #[test]
    fn a_pass_in_memory_is_not_continued_after_a_long_pause() {
        let source = Source { cluster: "00000000000000aa".into(), milvus_roots: Vec::new(), objects: false };
        let opened = Opened { source, sealed_to: Vec::new(), program: None };
        let id = ArchiveId::new("archive").unwrap();
        let writer = WriterId::new("writer").unwrap();
        let catalog = Catalog::begin(Catalog::open(id, writer, UnixMillis::now(), opened).unwrap()).unwrap();

        for (pause_ms, continues) in [(PASS_PAUSE_MAX_MS / 2, true), (PASS_PAUSE_MAX_MS * 2, false)] {
            let at_ms = UnixMillis::from_unsigned(UnixMillis::now().unsigned() - pause_ms);
            let mut pass = Pass::new(PathBuf::new());
            pass.state =
                Some(State { progress: PassProgress::begin(&catalog), queue: None, has_caught_up: false, at_ms });
            assert_eq!(pass.take_recent_state().is_some(), continues, "{pause_ms} ms");
        }
    }
}
