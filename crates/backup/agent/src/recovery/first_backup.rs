//! The worker of `init --workers`: one shard of the first backup.

use std::sync::atomic::{AtomicU64, Ordering};

use async_recursion::async_recursion as boxed;
use eyrie_archive::config::Config;
use eyrie_archive::progress::{self, Event};
use eyrie_archive::{ErrorKind, Result};
use eyrie_capture::snapshot::BackupJob;
use eyrie_catalog::Shard;
use eyrie_deployment::recover::task::Taken;
use eyrie_object_storage::progress::Reporter;

/// Copies the objects of one shard into the archive, or continues that.
///
/// # Errors
/// The source or a bucket has failed, or a backup is running.
#[boxed(?Send)]
pub(super) async fn take_share(config: &Config, shard: Shard, reporter: &Reporter) -> Result<Taken> {
    let backup = BackupJob::open(config.clone(), as_work(reporter.clone())).await?;
    let options = backup.archive.writer_options();
    let ended = backup.run_shard(shard, &options, Box::pin(std::future::pending())).await;
    match ended {
        Ok(done) => Ok(Taken {
            objects: done.objects,
            bytes: done.bytes,
            copied_before: done.copied_before,
            skipped_because: None,
        }),
        // the archive has its first backup, or a format without shards
        Err(error) if error.kind == ErrorKind::Request => {
            Ok(Taken { skipped_because: Some(error.what()), ..Taken::default() })
        }
        Err(error) => Err(error),
    }
}

/// Reports the counts of a shard as work that was found and done.
fn as_work(reporter: Reporter) -> progress::Reporter {
    let total = AtomicU64::new(0);
    let objects = AtomicU64::new(0);
    let bytes = AtomicU64::new(0);
    let grow = |known: &AtomicU64, now: u64| now.saturating_sub(known.fetch_max(now, Ordering::Relaxed));
    progress::Reporter::new(move |event| match event {
        Event::Objects(count) => {
            reporter.found(grow(&total, count.objects + count.open), 0);
            reporter.done(grow(&objects, count.objects), grow(&bytes, count.bytes));
        }
        Event::Progress(event) => reporter.report(event),
        Event::Failed { message, .. } => reporter.warn(message),
        _ => {}
    })
}
