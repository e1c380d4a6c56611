//! Extends the Object Lock of the archive and of its replicas, whatever happens to the source and to the others.
//!
//! The job `reconcile` does that too, and raises an alarm if it fails. But it needs a running backup, and locks matter
//! most when an archive is the only copy.

use std::convert::Infallible;

use eyrie_archive::config::Config;
use eyrie_archive::progress::Reporter;
use eyrie_archive::{Archive, Result};
use eyrie_capture::maintenance::locks;
use eyrie_catalog::{Seq, names};
use eyrie_object_storage::bucket::BucketConfig;

use crate::limits::{LOCKS_CHECKED_EVERY, STANDBY_EVERY};

pub(crate) async fn keep_locks(config: &Config, reporter: &Reporter) -> Infallible {
    // the first backup of an agent creates the archive
    tokio::time::sleep(STANDBY_EVERY).await;
    loop {
        let replicas = config.replicas.iter().map(|replica| &replica.archive);
        for archive in std::iter::once(&config.archive).chain(replicas).filter(|one| one.object_lock.is_some()) {
            if let Err(error) = extend(config, archive).await {
                reporter.warn(format!("cannot extend the locks in {}; will retry: {error}", archive.url));
            }
        }
        tokio::time::sleep(LOCKS_CHECKED_EVERY).await;
    }
}

async fn extend(config: &Config, archive: &BucketConfig) -> Result<()> {
    let opened = Archive::open_at(config, archive)?;
    // a note of the pass would make an empty place look used
    if opened.stat(&names::record(Seq::FIRST)).await?.is_none() {
        return Ok(());
    }
    locks::extend_if_due(&opened, archive.object_lock, &eyrie_object_storage::progress::Reporter::none()).await
}
