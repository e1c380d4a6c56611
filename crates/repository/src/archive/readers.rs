//! Lets a running restore or `open` hold its point in time, without a record in the catalog.
//!
//! The command keeps a lease file in `readers/`. Retention treats the point as held while that file is recent, so the
//! lease of a killed command ends by itself. A recovery in containers has no process that outlasts its workers, so its lease
//! needs no renewal for a day.

use std::borrow::Cow;
use std::time::Duration;

use async_recursion::async_recursion as boxed;
use eyrie_archive::{Catalog, Revision, Scope, TimelineId, UnixMillis};
use eyrie_object_storage::bucket::Bucket;
use eyrie_object_storage::ids;
use eyrie_object_storage::progress::Reporter;
use tokio::sync::oneshot;
use tokio::task::JoinSet;

use super::{Archive, modified_at};
use crate::archive::catalog;
use crate::{Error, ErrorKind, RequestedPoint, Result};

pub(super) const FOLDER: &str = "readers/";
/// Interval at which a lease is written again.
pub const RENEW_EVERY: Duration = Duration::from_secs(300);
/// Age at which a lease has ended: many renewals, and more than clocks differ.
const LEASE_MS: u64 = 3600 * 1000;
/// The end of the name of a recovery's lease, in the place of the nonce.
pub(super) const OF_RECOVERY: &str = "recover";
/// Age at which that lease has ended. A recovery may wait for its user overnight.
const RECOVERY_LEASE_MS: u64 = 24 * LEASE_MS;
/// A command does not wait longer than this for its lease to be written or removed.
pub(super) const WAIT_LIMIT: Duration = Duration::from_secs(10);

/// The leases of a command. They are renewed until they are released or dropped.
#[derive(Debug)]
pub struct ReaderLease {
    bucket: Bucket,
    names: Vec<String>,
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
    /// Holds these points, unless the archive is a replica. If it can't be written, the user is notified, and the
    /// command continues.
    #[boxed]
    pub(super) async fn acquire(archive: &Archive, points: &[(TimelineId, Revision)], reporter: &Reporter) -> Self {
        Self::acquire_as(archive, points, &ids::random_hex(8), reporter).await
    }

    /// A lease that holds nothing.
    pub(super) fn empty(bucket: &Bucket) -> Self {
        Self { bucket: bucket.clone(), names: Vec::new(), cleanup: JoinSet::new(), renewal: None }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.names.is_empty()
    }

    async fn acquire_as(
        archive: &Archive,
        points: &[(TimelineId, Revision)],
        nonce: &str,
        reporter: &Reporter,
    ) -> Self {
        let mut names: Vec<String> = points.iter().map(|point| name_of(*point, nonce)).collect();
        names.sort();
        names.dedup();
        let mut lease = Self { names, ..Self::empty(&archive.bucket) };

        let why = match tokio::time::timeout(WAIT_LIMIT, lease.begin(archive)).await {
            Ok(Ok(true)) => return lease,
            Ok(Ok(false)) => "a replica is not changed".to_owned(),
            Ok(Err(error)) => error.what(),
            Err(_) => "the archive did not respond in time".to_owned(),
        };
        reporter.info(format!("this point in time is not held against retention while it is read: {why}"));
        lease.names.clear();
        lease
    }

    /// Ends the leases. One that can't be removed is emptied; if that fails too, it ends by itself.
    #[boxed]
    pub async fn release(mut self) {
        self.cleanup.shutdown().await;
        if let Some(Renewal { stop, ended }) = self.renewal.take() {
            // a write that is under way would bring the lease back
            drop(stop);
            let _ = tokio::time::timeout(WAIT_LIMIT, ended).await;
        }

        let bucket = &self.bucket;
        let removals = futures::future::join_all(self.names.iter().map(|name| async move {
            if bucket.delete(name).await.is_err() {
                let _ = bucket.put(name, Vec::new()).await;
            }
        }));
        let _ = tokio::time::timeout(WAIT_LIMIT, removals).await;
    }

    /// Returns `false` for a replica.
    async fn begin(&mut self, archive: &Archive) -> Result<bool> {
        if archive.is_replica().await? {
            return Ok(false);
        }
        write(&self.bucket, &self.names).await?;

        let bucket = self.bucket.clone();
        self.cleanup.spawn(async move { remove_ended(&bucket).await });
        let renewal = Renewal::start(self.bucket.clone(), self.names.clone(), RENEW_EVERY);
        self.renewal = Some(renewal.map_err(|cause| Error::new(ErrorKind::Internal, cause.to_string()))?);
        Ok(true)
    }
}

impl Renewal {
    fn start(bucket: Bucket, names: Vec<String>, interval: Duration) -> std::io::Result<Self> {
        let (stop, mut stopped) = oneshot::channel::<()>();
        let (end, ended) = oneshot::channel();
        let renew = async move {
            while tokio::time::timeout(interval, &mut stopped).await.is_err() {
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
    let lease = ReaderLease::acquire_as(archive, &[point], OF_RECOVERY, reporter).await;
    let checked = check_point(archive, point).await;
    if checked.as_ref().is_err_and(|error| error.kind == ErrorKind::NotRestorable) {
        lease.release().await;
    }
    checked
}

/// Writes the leases of [`hold_for_recovery`] again, unless they have ended.
/// After a failure, the next call is in time, too.
pub async fn renew_for_recovery(bucket: &Bucket) {
    let now = UnixMillis::now();
    let leases = catalog::list(bucket, FOLDER).await.unwrap_or_default().into_iter();
    let held = leases.filter(|lease| lease.key.ends_with(OF_RECOVERY) && lease.stat.len > 0);
    let current = held.filter(|lease| modified_at(&lease.stat).is_some_and(|at| now.since(at) < RECOVERY_LEASE_MS));
    let names: Vec<String> = current.map(|lease| lease.key).collect();
    let _ = write(bucket, &names).await;
}

/// Ends the lease of [`hold_for_recovery`], if there is one.
pub async fn release_for_recovery(archive: &Archive, point: (TimelineId, Revision)) {
    let name = name_of(point, OF_RECOVERY);
    if matches!(archive.bucket.stat(&name).await, Ok(Some(_))) {
        ReaderLease { names: vec![name], ..ReaderLease::empty(&archive.bucket) }.release().await;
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

/// The catalog with a hold for each point that a running command reads.
///
/// # Errors
/// The bucket failed.
pub async fn with_readers<'a>(bucket: &Bucket, catalog: &'a Catalog, now: UnixMillis) -> Result<Cow<'a, Catalog>> {
    let leases = catalog::list(bucket, FOLDER).await?.into_iter().filter(|lease| lease.stat.len > 0);
    let current =
        leases.filter(|lease| modified_at(&lease.stat).is_none_or(|at| now.since(at) < lifetime_ms(&lease.key)));
    let points: Vec<_> = current.filter_map(|lease| point_of(&lease.key)).collect();
    Ok(catalog.with_readers(&points))
}

/// Removes the leases of killed commands: those that the store's clock shows to be much older than the newest one.
async fn remove_ended(bucket: &Bucket) {
    let leases = catalog::list(bucket, FOLDER).await.unwrap_or_default();
    let newest = leases.iter().filter_map(|lease| modified_at(&lease.stat)).max().unwrap_or_default();
    for lease in leases {
        if modified_at(&lease.stat).is_some_and(|at| newest.since(at) >= lifetime_ms(&lease.key)) {
            let _ = bucket.delete(&lease.key).await;
        }
    }
}

async fn write(bucket: &Bucket, names: &[String]) -> Result<()> {
    for name in names {
        bucket.put(name, ids::writer_id().to_string()).await?;
    }
    Ok(())
}

fn lifetime_ms(name: &str) -> u64 {
    if name.ends_with(OF_RECOVERY) { RECOVERY_LEASE_MS } else { LEASE_MS }
}

fn name_of((timeline, revision): (TimelineId, Revision), nonce: &str) -> String {
    format!("{FOLDER}{timeline}-{revision}-{nonce}")
}

fn point_of(name: &str) -> Option<(TimelineId, Revision)> {
    let mut parts = name.strip_prefix(FOLDER)?.split('-');
    Some((TimelineId(parts.next()?.parse().ok()?), Revision(parts.next()?.parse().ok()?)))
}

#[cfg(test)]
mod tests {
    use std::time::{Instant, SystemTime};

    use eyrie_object_storage::bucket::{BucketConfig, BucketUrl};

    use super::*;

    const POINT: (TimelineId, Revision) = (TimelineId(1), Revision(7));

    fn open_folder() -> (tempfile::TempDir, Bucket) {
        let folder = tempfile::tempdir().unwrap();
        let bucket = Bucket::open(&BucketConfig::new(BucketUrl::File(folder.path().to_owned()))).unwrap();
        (folder, bucket)
    }

    #[tokio::test]
    async fn a_lease_is_renewed_while_the_thread_of_its_command_is_blocked() {
        let (folder, bucket) = open_folder();
        let names = vec![name_of(POINT, "00")];
        let file = folder.path().join(&names[0]);
        let renewal = Some(Renewal::start(bucket.clone(), names.clone(), Duration::from_millis(1)).unwrap());

        let began = Instant::now();
        while !file.exists() {
            assert!(began.elapsed() < Duration::from_secs(120), "the lease was not written");
            std::thread::sleep(Duration::from_millis(5));
        }
        ReaderLease { names, renewal, ..ReaderLease::empty(&bucket) }.release().await;
        assert!(!file.exists());
    }

    #[tokio::test]
    async fn a_worker_renews_the_lease_of_a_recovery_and_none_that_has_ended() {
        let (folder, bucket) = open_folder();
        let names = [name_of(POINT, OF_RECOVERY), name_of((POINT.0, Revision(3)), OF_RECOVERY), name_of(POINT, "00")];
        write(&bucket, &names).await.unwrap();
        let open = |name: &String| std::fs::File::open(folder.path().join(name)).unwrap();
        for (name, hours) in names.iter().zip([23, 25, 2]) {
            open(name).set_modified(SystemTime::now() - Duration::from_millis(hours * LEASE_MS)).unwrap();
        }

        renew_for_recovery(&bucket).await;
        let an_hour_ago = SystemTime::now() - Duration::from_millis(LEASE_MS);
        let is_new = |name: &String| open(name).metadata().unwrap().modified().unwrap() > an_hour_ago;
        assert_eq!(names.each_ref().map(is_new), [true, false, false]);
    }

    #[tokio::test]
    async fn the_lease_of_a_recovery_outlasts_others_until_it_is_released() {
        let (folder, bucket) = open_folder();
        let names = [OF_RECOVERY, "00", "11"].map(|nonce| name_of(POINT, nonce));
        write(&bucket, &names).await.unwrap();
        for name in &names[..2] {
            let file = std::fs::File::open(folder.path().join(name)).unwrap();
            file.set_modified(SystemTime::now() - Duration::from_millis(5 * LEASE_MS)).unwrap();
        }
        let list_existing = || names.each_ref().map(|name| folder.path().join(name).exists());

        remove_ended(&bucket).await;
        assert_eq!(list_existing(), [true, false, true]);
        release_for_recovery(&Archive::of(&bucket), POINT).await;
        assert_eq!(list_existing(), [false, false, true]);
    }
}
