//! Lets a running command hold its point in time, without a record in the catalog.
//!
//! The command keeps a lease file in `readers/`. Retention treats the point as held while that file is recent, so the
//! lease of a killed command ends by itself. A recovery in containers has no process that outlasts its workers, so its lease
//! needs no renewal for a day.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use async_recursion::async_recursion as boxed;
use bytes::Bytes;
use eyrie_catalog::holds::Leased;
use eyrie_catalog::{Catalog, Revision, Scope, TimelineId, UnixMillis};
use eyrie_object_storage::bucket::{Bucket, newest_versions, updated_name};
use eyrie_object_storage::ids;
use eyrie_object_storage::progress::Reporter;
use tokio::sync::oneshot;
use tokio::task::JoinSet;

use super::{Archive, modified_at};
use crate::unguarded::catalog;
use crate::{Error, ErrorKind, RequestedPoint, Result};

pub(crate) const FOLDER: &str = "readers/";
/// Interval at which a lease is written again.
pub const RENEW_EVERY: Duration = Duration::from_secs(300);
/// Age at which a lease has ended: many renewals, and more than clocks differ.
const LEASE_MS: u64 = 3600 * 1000;
/// The beginning of the name of a lease on everything.
pub(crate) const OF_EVERYTHING: &str = "readers/all-";
/// Age at which that lease has ended. Until then, the lease of a killed command stops retention.
const EVERYTHING_LEASE_MS: u64 = LEASE_MS / 4;
/// The end of the name of a recovery's lease, in the place of the nonce.
pub(crate) const OF_RECOVERY: &str = "recover";
/// Age at which that lease has ended. A recovery may wait for its user overnight. Deleting `readers/*-recover` ends
/// the lease sooner.
const RECOVERY_LEASE_MS: u64 = 24 * LEASE_MS;
/// A command does not wait longer than this for its lease to be written or removed.
pub(crate) const WAIT_LIMIT: Duration = Duration::from_secs(10);

/// Lease files. They are renewed until they are released or dropped.
#[derive(Debug)]
pub(crate) struct ReaderLease {
    bucket: Bucket,
    nonce: String,
    /// Shared with the renewal.
    names: Arc<Mutex<BTreeSet<String>>>,
    /// All whose write has begun. One that failed or was cancelled may exist too.
    attempted: BTreeSet<String>,
    cleanup: JoinSet<()>,
    renewal: Option<Renewal>,
}

/// A thread that writes leases again, also while a question blocks the command's own thread.
#[derive(Debug)]
struct Renewal {
    /// Dropping it ends the thread.
    stop: oneshot::Sender<()>,
    ended: oneshot::Receiver<()>,
}

impl ReaderLease {
    /// A lease that holds nothing yet.
    pub(crate) fn new(bucket: &Bucket, nonce: &str) -> Self {
        let bucket = bucket.clone();
        let nonce = nonce.to_owned();
        Self {
            bucket,
            nonce,
            names: Arc::default(),
            attempted: BTreeSet::new(),
            cleanup: JoinSet::new(),
            renewal: None,
        }
    }

    /// Writes these leases too. Returns why the archive can't be written.
    pub(crate) async fn add(&mut self, leases: &[Leased]) -> Option<String> {
        let name_for = |leased: &Leased| match *leased {
            Leased::Point(timeline, revision) => name_of((timeline, revision), &self.nonce),
            Leased::Everything => format!("{OF_EVERYTHING}{}", self.nonce),
        };
        let mut names: BTreeSet<String> = leases.iter().map(name_for).collect();
        names.retain(|name| !is_renewed(name) || !lock(&self.names).contains(name));
        if names.is_empty() {
            return None;
        }

        match tokio::time::timeout(WAIT_LIMIT, self.begin(names)).await {
            Ok(Ok(())) => None,
            Ok(Err(error)) => Some(error.what()),
            Err(_) => Some("the archive did not respond in time".to_owned()),
        }
    }

    /// Ends the leases. One that can't be removed is emptied; if that fails too, it ends by itself.
    #[boxed]
    pub(crate) async fn release(mut self) {
        self.cleanup.shutdown().await;
        if let Some(Renewal { stop, ended }) = self.renewal.take() {
            // a write that is under way would bring the lease back
            drop(stop);
            let _ = tokio::time::timeout(WAIT_LIMIT, ended).await;
        }

        let bucket = &self.bucket;
        let removals = futures::future::join_all(self.attempted.iter().map(|name| async move {
            if bucket.delete(name).await.is_err() {
                let _ = bucket.update(name, Bytes::new()).await;
            }
        }));
        let _ = tokio::time::timeout(WAIT_LIMIT, removals).await;
    }

    async fn begin(&mut self, names: BTreeSet<String>) -> Result<()> {
        self.attempted.extend(names.clone());
        write(&self.bucket, &names).await?;
        lock(&self.names).extend(names);
        if self.renewal.is_some() {
            return Ok(());
        }

        let bucket = self.bucket.clone();
        self.cleanup.spawn(async move { remove_ended(&bucket).await });
        let renewal = Renewal::start(self.bucket.clone(), self.names.clone(), RENEW_EVERY);
        self.renewal =
            Some(renewal.map_err(|cause| Error::new(ErrorKind::Internal, cause.to_string()).caused_by(cause))?);
        Ok(())
    }
}

impl Renewal {
    fn start(bucket: Bucket, names: Arc<Mutex<BTreeSet<String>>>, interval: Duration) -> std::io::Result<Self> {
        let (stop, mut stopped) = oneshot::channel::<()>();
        let (end, ended) = oneshot::channel();
        let renew = async move {
            while tokio::time::timeout(interval, &mut stopped).await.is_err() {
                let names = lock(&names).iter().filter(|name| is_renewed(name)).cloned().collect();
                // the next renewal is in time, too
                let _ = write(&bucket, &names).await;
            }
            let _ = end.send(());
        };

        std::thread::Builder::new().name("reader-lease".into()).spawn(move || {
            tokio::runtime::Builder::new_current_thread().enable_all().build().map(|runtime| runtime.block_on(renew))
        })?;
        Ok(Self { stop, ended })
    }
}

/// Holds a point beyond the end of this process, for the workers of a recovery. Fails if the point is gone already.
///
/// # Errors
/// Retention has deleted the point, or the archive can't be read.
pub async fn hold_for_recovery(archive: &Archive, point: (TimelineId, Revision), reporter: &Reporter) -> Result<()> {
    let mut lease = ReaderLease::new(&archive.bucket, OF_RECOVERY);
    if let Some(why) = lease.add(&[Leased::Point(point.0, point.1)]).await {
        report_refusal(&why, reporter);
    }

    let checked = check_point(archive, point).await;
    if checked.as_ref().is_err_and(|error| error.kind == ErrorKind::NotRestorable) {
        lease.release().await;
    }
    checked
}

/// Writes the leases of [`hold_for_recovery`] again, unless they have ended.
/// After a failure, the next call is in time, too.
pub async fn renew_for_recovery(archive: &Archive) {
    let bucket = &archive.bucket;
    let now = UnixMillis::now();
    let leases = newest_versions(catalog::list(bucket, FOLDER).await.unwrap_or_default()).into_iter();
    let held = leases.filter(|lease| lease.key.ends_with(OF_RECOVERY) && lease.stat.len > 0);
    let current = held.filter(|lease| modified_at(&lease.stat).is_some_and(|at| now.since(at) < RECOVERY_LEASE_MS));
    let _ = write(bucket, &current.map(|lease| lease.key).collect()).await;
}

/// Ends the lease of [`hold_for_recovery`], if there is one.
pub async fn release_for_recovery(archive: &Archive, point: (TimelineId, Revision)) {
    let name = name_of(point, OF_RECOVERY);
    if matches!(archive.bucket.stat(&name).await, Ok(Some(_))) {
        ReaderLease { attempted: [name].into(), ..ReaderLease::new(&archive.bucket, OF_RECOVERY) }.release().await;
    }
}

/// Fails if retention has deleted a planned point.
///
/// # Errors
/// The point is gone, or the catalog can't be read.
pub async fn check_point(archive: &Archive, (timeline, revision): (TimelineId, Revision)) -> Result<()> {
    let point = RequestedPoint::revision(timeline, revision);
    let reading = archive.read_catalog_for(point.at(), point.timeline).await?;
    let catalog = &reading.catalog;

    // A plan finds ways around damage and lost records, such as a replica, that this catalog does not show.
    let is_damaged = !reading.damage.is_empty() || catalog.damaged().next().is_some();
    let current = catalog.current();
    let is_later = (timeline, Some(revision)) > (current.id, current.newest_revision());
    if is_damaged || is_later || catalog.resolve(point.with_scope(Scope::MetadataOnly)).is_ok() {
        return Ok(());
    }
    let cause = format!("revision {revision} of timeline {timeline} was deleted from the archive after it was chosen");
    Err(Error::new(ErrorKind::NotRestorable, cause))
}

/// The catalog with holds for what running commands read.
///
/// # Errors
/// The bucket failed.
pub async fn with_readers<'a>(bucket: &Bucket, catalog: &'a Catalog, now: UnixMillis) -> Result<Cow<'a, Catalog>> {
    let leases = newest_versions(catalog::list(bucket, FOLDER).await?).into_iter().filter(|lease| lease.stat.len > 0);
    let current =
        leases.filter(|lease| modified_at(&lease.stat).is_none_or(|at| now.since(at) < lifetime_ms(&lease.key)));
    Ok(catalog.with_readers(&Vec::from_iter(current.filter_map(|lease| parse_name(&lease.key)))))
}

/// Removes the leases of killed commands: those that the store's clock shows to be much older than the newest one.
async fn remove_ended(bucket: &Bucket) {
    let leases = catalog::list(bucket, FOLDER).await.unwrap_or_default();
    let newest = leases.iter().filter_map(|lease| modified_at(&lease.stat)).max().unwrap_or_default();
    for lease in leases {
        let lifetime_ms = lifetime_ms(updated_name(&lease.key));
        let has_ended = modified_at(&lease.stat).is_some_and(|at| newest.since(at) >= lifetime_ms);
        if has_ended {
            let _ = bucket.delete(&lease.key).await;
        }
    }
}

async fn write(bucket: &Bucket, names: &BTreeSet<String>) -> Result<()> {
    for name in names {
        bucket.update(name, ids::writer_id().to_string().into()).await?;
    }
    Ok(())
}

pub(crate) fn report_refusal(why: &str, reporter: &Reporter) {
    reporter.info(format!("this point in time is not held against retention while it is read: {why}"));
}

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Whether the thread of [`Renewal`] writes this lease again.
fn is_renewed(name: &str) -> bool {
    !name.starts_with(OF_EVERYTHING)
}

fn lifetime_ms(name: &str) -> u64 {
    match name {
        _ if name.starts_with(OF_EVERYTHING) => EVERYTHING_LEASE_MS,
        _ if name.ends_with(OF_RECOVERY) => RECOVERY_LEASE_MS,
        _ => LEASE_MS,
    }
}

pub(crate) fn name_of((timeline, revision): (TimelineId, Revision), nonce: &str) -> String {
    format!("{FOLDER}{timeline}-{revision}-{nonce}")
}

fn parse_name(name: &str) -> Option<Leased> {
    if name.starts_with(OF_EVERYTHING) {
        return Some(Leased::Everything);
    }
    let mut parts = name.strip_prefix(FOLDER)?.split('-');
    Some(Leased::Point(TimelineId(parts.next()?.parse().ok()?), Revision(parts.next()?.parse().ok()?)))
}

#[cfg(test)]
mod tests;
