//! Tests and extends the Object Lock of the archive and of its replicas, whatever happens to the source and to the others.
//!
//! The job `reconcile` extends it too, and raises an alarm if it fails. But it needs a running backup, and locks matter
//! most when an archive is the only copy.

use eyrie_catalog::assessment::{Check, Finding};
use std::convert::Infallible;

use eyrie_archive::config::Config;
use eyrie_archive::progress::Reporter;
use eyrie_archive::{Archive, Result};
use eyrie_capture::maintenance::locks;
use eyrie_catalog::{Seq, names};
use eyrie_object_storage::bucket::{Bucket, BucketConfig, LockEvidence};

use crate::Status;
use crate::assessment::judge_lock;
use crate::limits::{LOCKS_CHECKED_EVERY, LOCKS_RETESTED_EVERY, STANDBY_EVERY};

pub(crate) async fn keep_locks(config: &Config, status: &Status, reporter: &Reporter) -> Infallible {
    let replicas = config.replicas.iter().map(|replica| (Some(replica.name.as_str()), &replica.archive));
    let mut copies: Vec<_> = std::iter::once((None, &config.archive)).chain(replicas).collect();
    copies.retain(|(_, copy)| copy.object_lock.is_some());

    let mut is_first = true;
    loop {
        let mut are_locked = true;
        for (replica, copy) in &copies {
            let evidence = test(*replica, copy, status).await;
            are_locked &= evidence == Some(LockEvidence::Locked);
            // the first backup of an agent creates the archive
            if !is_first
                && evidence != Some(LockEvidence::NotLocked)
                && let Err(error) = extend(config, copy).await
            {
                reporter.warn(format!("cannot extend the locks in {}; will retry: {error}", copy.url));
            }
        }
        let pause = if are_locked { LOCKS_CHECKED_EVERY } else { LOCKS_RETESTED_EVERY };
        tokio::time::sleep(if std::mem::take(&mut is_first) { STANDBY_EVERY } else { pause }).await;
    }
}

/// Finds out whether the server applies locks, and notes that for the alarms. A copy that fails has another alarm.
async fn test(replica: Option<&str>, copy: &BucketConfig, status: &Status) -> Option<LockEvidence> {
    let evidence = Bucket::open(copy).ok()?.test_lock().await.ok()?;
    status.observe(
        Check::Lock(replica.map(str::to_owned)),
        judge_lock(evidence.clone(), replica).map(Finding::NotLocked),
    );
    Some(evidence)
}

async fn extend(config: &Config, archive: &BucketConfig) -> Result<()> {
    let opened = Archive::open_at(config, archive)?;
    // a note of the pass would make an empty place look used
    if opened.stat(&names::record(Seq::FIRST)).await?.is_none() {
        return Ok(());
    }
    locks::extend_if_due(&opened, archive.object_lock, &eyrie_object_storage::progress::Reporter::none()).await
}
