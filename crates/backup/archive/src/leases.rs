//! Decides which leases an archive and its clones need for what they read, and when these are written.
//!
//! A command that reads a file which none of its points keeps holds everything. That stops retention, so only further
//! such reads renew this lease.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use async_recursion::async_recursion as boxed;
use eyrie_catalog::holds::Leased;
use eyrie_catalog::{Entry, Revision, StoredPath, TimelineId};
use eyrie_object_storage::ids;
use eyrie_object_storage::progress::Reporter;
use futures::FutureExt;
use futures::future::Shared;
use tokio::sync::{RwLock, oneshot};
use tokio::task::{JoinHandle, JoinSet};

use super::Archive;
use super::readers::{RENEW_EVERY, ReaderLease, lock, report_refusal};
use crate::config::Config;

/// A view that ends sooner writes no lease. At worst it fails, and is loaded again.
const VIEW_DELAY: Duration = Duration::from_secs(3);

/// How often a read begins the write of its lease. A release cancels that write, and so does the end of a runtime.
const WRITE_ATTEMPTS: u32 = 8;

/// The releases of archives that were dropped while they held points.
static RELEASES: Mutex<Vec<JoinHandle<()>>> = Mutex::new(Vec::new());

/// Shared by the tasks that are writing a lease. Each keeps the leases of its archive from being dropped.
static WRITES: RwLock<()> = RwLock::const_new(());

/// Which reads of a command may begin without a lease.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Leasing {
    /// None: a [view](Archive::for_view) writes its lease first, too.
    Strict,
    /// The leases of a [view](Archive::for_view), for some seconds.
    #[default]
    LateForViews,
    /// All before the execution of a plan: the command only shows a plan, or works under the lease of a recovery.
    OnlyForExecutions,
}

/// The files that a point keeps, apart from objects. Empty if they are not known.
pub(crate) type KeptFiles = Arc<BTreeSet<StoredPath>>;

/// When a lease is written, from the earliest to the latest. After [`Archive::hold_all`], each is written at once.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum LeaseTime {
    /// Before the data is read.
    AtOnce,
    /// If the archive is still in use after [`VIEW_DELAY`].
    AfterDelay,
    /// Not before [`Archive::hold_all`]. No command can ask for this.
    AtExecution,
}

/// What is about to be read.
#[derive(Clone, Copy)]
pub(crate) enum Read<'a> {
    /// A snapshot, a segment of the change log, or a file of the row log.
    File(&'a StoredPath),
    Object(&'a Entry),
}

/// The leases of an archive and its clones.
#[derive(Default)]
pub(crate) struct Leases {
    wanted: Mutex<Wanted>,
    /// A read never waits for this lock itself: a stream may stop polling the read, which would then block all others.
    written: tokio::sync::Mutex<Written>,
}

/// The leases that were asked for since the last release.
#[derive(Default)]
struct Wanted {
    leases: BTreeMap<Leased, WantedLease>,
    is_executing: bool,
    /// The tasks that write them.
    tasks: JoinSet<()>,
}

struct WantedLease {
    since: Instant,
    files: KeptFiles,
    /// Ends with the write, if reads must wait for that.
    write: Option<Shared<oneshot::Receiver<()>>>,
}

#[derive(Default)]
struct Written {
    lease: Option<ReaderLease>,
    /// Why the lease of a point could not be written. Only [`Archive::hold_all`] tries again.
    refusal: Option<String>,
    is_refusal_reported: bool,
}

impl Archive {
    /// This archive for a short look at points, with leases of its own. Where the program [allows](Leasing) that, it writes
    /// them only if it is still in use after some seconds, so that a page or a poll costs no write.
    #[must_use]
    pub fn for_view(&self) -> Self {
        let mut view = self.clone();
        view.leases = Arc::default();
        if self.leasing != Leasing::Strict {
            view.lease_time = self.lease_time.max(LeaseTime::AfterDelay);
        }
        view
    }

    /// Holds data that is about to be read, unless it is held.
    pub(crate) async fn hold_for_reading(&self, leased: Leased, files: &KeptFiles) {
        for _ in 0..WRITE_ATTEMPTS {
            let Some(write) = lock(&self.leases.wanted).add(self, leased, files) else { return };
            if write.await.is_ok() {
                return;
            }
        }
    }

    /// Holds everything, unless a point that is held keeps what is about to be read.
    pub(crate) async fn cover(&self, read: Read<'_>) {
        if !lock(&self.leases.wanted).keeps(read) {
            self.hold_for_reading(Leased::Everything, &KeptFiles::default()).await;
        }
    }

    /// Writes the leases that these points do not have yet. If that is not possible, the reporter is told.
    #[boxed]
    pub async fn hold_all(&self, points: &[(TimelineId, Revision)], reporter: &Reporter) {
        let leases: Vec<Leased> = points.iter().map(|point| Leased::Point(point.0, point.1)).collect();
        lock(&self.leases.wanted).begin_execution();

        let mut written = self.leases.written.lock().await;
        // what failed while a plan was made may have passed
        written.refusal = written.add(self, &leases).await;
        lock(&self.leases.wanted).note_written(&leases);
        if let Some(why) = &written.refusal
            && !written.is_refusal_reported
        {
            report_refusal(why, reporter);
            written.is_refusal_reported = true;
        }
    }

    /// Holds these points while `work` runs. They last longer only if the archive has held its points from their choice on.
    pub async fn holding<T>(
        &self,
        points: &[(TimelineId, Revision)],
        reporter: &Reporter,
        work: impl Future<Output = T>,
    ) -> T {
        self.hold_all(points, reporter).await;
        let result = work.await;
        if self.lease_time != LeaseTime::AtOnce {
            self.release_holds().await;
        }
        result
    }

    /// Ends all holds, also those of its clones. What is read afterwards is held again.
    /// It does not wait for reads that are under way.
    #[boxed]
    pub async fn release_holds(&self) {
        let lease = {
            // a write that is under way ends first, and the tasks of the others are dropped
            let mut written = self.leases.written.lock().await;
            *lock(&self.leases.wanted) = Wanted::default();
            std::mem::take(&mut *written).lease.take()
        };
        if let Some(lease) = lease {
            lease.release().await;
        }
    }
}

impl Wanted {
    fn keeps(&self, read: Read<'_>) -> bool {
        match read {
            Read::File(path) => self.leases.values().any(|lease| lease.files.contains(path)),
            Read::Object(entry) => entry.uses.iter().any(|range| {
                let next = self.leases.range(Leased::Point(range.timeline, range.from)..).next();
                matches!(next, Some((&Leased::Point(timeline, revision), _)) if range.meets(timeline, revision, revision))
            }),
        }
    }

    /// Starts the write of a lease that is new or due. Returns what a read must wait for.
    fn add(&mut self, archive: &Archive, leased: Leased, files: &KeptFiles) -> Option<Shared<oneshot::Receiver<()>>> {
        let is_due = |lease: &WantedLease| {
            let is_cancelled = lease.write.as_ref().is_some_and(|write| matches!(write.peek(), Some(Err(_))));
            is_cancelled || (leased == Leased::Everything && lease.since.elapsed() >= RENEW_EVERY)
        };
        if let Some(lease) = self.leases.get_mut(&leased).filter(|lease| !is_due(lease)) {
            if lease.files.is_empty() {
                lease.files = files.clone();
            }
            return lease.write.clone();
        }

        let write = match if self.is_executing { LeaseTime::AtOnce } else { archive.lease_time } {
            LeaseTime::AtOnce => Some(self.start_write(archive, leased, None).shared()),
            LeaseTime::AfterDelay => {
                drop(self.start_write(archive, leased, Some(VIEW_DELAY)));
                None
            }
            LeaseTime::AtExecution => None,
        };
        self.leases.insert(leased, WantedLease { since: Instant::now(), files: files.clone(), write: write.clone() });
        write
    }

    fn begin_execution(&mut self) {
        self.is_executing = true;
        // the next read that needs this lease writes it, if the plan's reads have not
        self.leases.retain(|leased, lease| *leased != Leased::Everything || lease.write.is_some());
    }

    /// Notes leases that the caller has written.
    fn note_written(&mut self, leases: &[Leased]) {
        for leased in leases {
            let new = || WantedLease { since: Instant::now(), files: KeptFiles::default(), write: None };
            self.leases.entry(*leased).or_insert_with(new);
        }
    }

    /// Writes a lease, unless the leases end within `delay`. The result ends when the task does.
    fn start_write(&mut self, archive: &Archive, leased: Leased, delay: Option<Duration>) -> oneshot::Receiver<()> {
        // the task must not keep the leases alive
        let leases = Arc::downgrade(&archive.leases);
        let archive = archive.for_view();
        let (end, ended) = oneshot::channel();
        self.tasks.spawn(async move {
            if let Some(delay) = delay {
                tokio::time::sleep(delay).await;
            }

            let _writing = WRITES.read().await;
            if let Some(leases) = leases.upgrade() {
                leases.written.lock().await.add_for_read(&archive, leased).await;
            }
            let _ = end.send(());
        });
        ended
    }
}

impl Written {
    /// Writes these leases too. Returns why it does not.
    async fn add(&mut self, archive: &Archive, leases: &[Leased]) -> Option<String> {
        let lease = self.lease.get_or_insert_with(|| ReaderLease::new(&archive.bucket, &ids::random_hex(8)));
        lease.add(leases).await
    }

    async fn add_for_read(&mut self, archive: &Archive, leased: Leased) {
        if leased == Leased::Everything {
            // the next renewal is in time, too
            self.add(archive, &[leased]).await;
        } else if self.refusal.is_none() {
            self.refusal = self.add(archive, &[leased]).await;
        }
    }
}

/// Without a runtime, the leases end by themselves.
impl Drop for Written {
    fn drop(&mut self) {
        if let (Some(lease), Ok(runtime)) = (self.lease.take(), tokio::runtime::Handle::try_current()) {
            let release = runtime.spawn(lease.release());
            let mut releases = lock(&RELEASES);
            releases.retain(|release| !release.is_finished());
            releases.push(release);
        }
    }
}

impl LeaseTime {
    /// The lease time of a configuration's archive.
    pub(crate) fn choose(config: &Config) -> Self {
        match config.caller.leasing {
            Leasing::OnlyForExecutions => Self::AtExecution,
            // each lease that cannot be deleted stays as an empty file
            _ if config.append_only => Self::AfterDelay,
            _ => Self::AtOnce,
        }
    }
}

/// Waits until the leases of all dropped archives are removed. A process calls it before its runtime ends.
pub async fn finish_releases() {
    drop(WRITES.write().await);
    let releases = std::mem::take(&mut *lock(&RELEASES));
    futures::future::join_all(releases).await;
}

#[cfg(test)]
mod tests;
