//! Lets a running restore or `open` hold its point in time, without a record in the catalog.
//!
//! The command keeps a lease file in `readers/`. Retention treats the point as held while that file is recent, so the
//! lease of a killed command ends by itself.

use std::borrow::Cow;
use std::time::Duration;

use async_recursion::async_recursion as boxed;
use eyrie_archive::{Catalog, Revision, TimelineId, UnixMillis};
use eyrie_object_storage::bucket::Bucket;
use eyrie_object_storage::ids;
use eyrie_object_storage::progress::Reporter;
use tokio::task::JoinSet;

use super::{Archive, modified_at};
use crate::Result;
use crate::repository::catalog;

const FOLDER: &str = "readers/";
/// Interval at which a lease is written again.
const RENEW_EVERY: Duration = Duration::from_secs(300);
/// Age at which a lease has ended: many renewals, and more than clocks differ.
const LEASE_MS: u64 = 3600 * 1000;
/// A command does not wait longer than this for its lease to be written or removed.
const WAIT_LIMIT: Duration = Duration::from_secs(10);

/// The leases of a command. They are renewed until they are released or dropped.
#[derive(Debug)]
pub struct ReaderLease {
    bucket: Bucket,
    names: Vec<String>,
    renewal: JoinSet<()>,
}

impl ReaderLease {
    /// Holds these points, unless the archive is a replica. If it can't be written, the user is notified, and the
    /// command continues.
    #[boxed]
    pub(super) async fn acquire(archive: &Archive, points: &[(TimelineId, Revision)], reporter: &Reporter) -> Self {
        let nonce = ids::random_hex(8);
        let mut names: Vec<String> =
            points.iter().map(|(timeline, revision)| format!("{FOLDER}{timeline}-{revision}-{nonce}")).collect();
        names.sort();
        names.dedup();
        let mut lease = Self { bucket: archive.bucket.clone(), names, renewal: JoinSet::new() };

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

    /// Ends the leases. One that can't be removed is emptied; if that fails too, it ends within an hour.
    #[boxed]
    pub async fn release(mut self) {
        self.renewal.shutdown().await;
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

        let (bucket, names) = (self.bucket.clone(), self.names.clone());
        self.renewal.spawn(async move {
            remove_ended(&bucket).await;
            loop {
                tokio::time::sleep(RENEW_EVERY).await;
                // the next renewal is in time, too
                let _ = write(&bucket, &names).await;
            }
        });
        Ok(true)
    }
}

/// The catalog with a hold for each point that a running command reads.
pub(crate) async fn with_readers<'a>(
    bucket: &Bucket,
    catalog: &'a Catalog,
    now: UnixMillis,
) -> Result<Cow<'a, Catalog>> {
    let leases = catalog::list(bucket, FOLDER).await?.into_iter().filter(|lease| lease.stat.len > 0);
    let current = leases.filter(|lease| modified_at(&lease.stat).is_none_or(|at| now.since(at) < LEASE_MS));
    let points: Vec<_> = current.filter_map(|lease| point_of(&lease.key)).collect();
    Ok(catalog.with_readers(&points))
}

/// Removes the leases of killed commands: those that the store's clock shows to be much older than the newest one.
async fn remove_ended(bucket: &Bucket) {
    let leases = catalog::list(bucket, FOLDER).await.unwrap_or_default();
    let newest = leases.iter().filter_map(|lease| modified_at(&lease.stat)).max().unwrap_or_default();
    for lease in leases {
        if modified_at(&lease.stat).is_some_and(|at| newest.since(at) >= LEASE_MS) {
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

fn point_of(name: &str) -> Option<(TimelineId, Revision)> {
    let mut parts = name.strip_prefix(FOLDER)?.split('-');
    Some((TimelineId(parts.next()?.parse().ok()?), Revision(parts.next()?.parse().ok()?)))
}
