//! Reads the metadata of a point in time from the archive. Verifies every file, and the full snapshot against the
//! digest of the source's members.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use eyrie_archive::damage::is_damage;
use eyrie_archive::findings::{ChangeWarning, Remedy};
use eyrie_archive::key_space::invalid_database;
use eyrie_archive::scratch::temporary_fault;
use eyrie_archive::{Error, ErrorKind, HeldPoint, Result};
use eyrie_catalog::record::FullTaken;
use eyrie_catalog::resolve::EndBound;
use eyrie_catalog::{RecoveryPoint, UnixMillis};
use eyrie_disk::snapshot::{HashKv, SnapshotFile};
use eyrie_object_storage::limits::MIRROR_PROGRESS_EVERY;
use eyrie_object_storage::progress::Reporter;
use eyrie_text::{advice, command};

use crate::whole::Digest;
use crate::whole::live_keys::{History, LiveKeys, LoadFault};
use crate::whole::system_buckets::SystemBuckets;

/// The metadata of a point in time.
pub(super) struct Metadata {
    pub(super) keys: LiveKeys,
    /// The digest of the keys as the source had them.
    pub(super) source_digest: Digest,
    /// The unfinished changes of Milvus, once they are taken back.
    pub(super) open_tasks: Vec<ChangeWarning>,
    pub(super) buckets: SystemBuckets,
    pub(super) revision: i64,
    /// The point's time by the backup's clock.
    pub(super) at_ms: UnixMillis,
}

/// Downloads the full snapshot, applies the change log, and reports progress.
pub(super) async fn read(point: &HeldPoint, scratch: &Path, reporter: &Reporter) -> Result<Metadata> {
    reporter.step("reading the metadata");
    let meter = Arc::<AtomicU64>::default();
    let metered = point.with_meter(meter.clone());
    reporter.found(0, stored_bytes(point));
    let report = || match meter.swap(0, Ordering::Relaxed) {
        0 => {}
        bytes => reporter.done(0, bytes),
    };
    let mut reading = std::pin::pin!(read_all(&metered, scratch));
    let mut tick = tokio::time::interval(MIRROR_PROGRESS_EVERY);
    let read = loop {
        tokio::select! {
            read = &mut reading => break read,
            _ = tick.tick() => report(),
        }
    };
    report();
    read.map_err(|error| if is_damage(&error) { error.advise(Remedy::RecordMetadataDamage) } else { error })
}

/// Size of the files that a recovery point needs.
pub(super) fn stored_bytes(point: &RecoveryPoint) -> u64 {
    point.full.taken.stored.len + point.tail.iter().map(|segment| segment.stored.len).sum::<u64>()
}

async fn read_all(point: &HeldPoint, scratch: &Path) -> Result<Metadata> {
    let taken = &point.full.taken;
    let file = point.files().read_unchecked_snapshot(taken, scratch).await?;
    let full = taken.clone();
    let name = taken.stored.path.clone();
    let scratch = scratch.to_path_buf();
    let (mut history, buckets) = tokio::task::spawn_blocking(move || {
        let loaded = load(&file, &full, &scratch);
        // deleting a large file is slow, and nothing needs to wait for it
        tokio::task::spawn_blocking(move || drop(file));
        loaded
    })
    .await??;
    let mut at_ms = taken.taken_at_ms;
    point
        .visit_tail(|revised| {
            at_ms = revised.received_at;
            history.apply(&revised)
        })
        .await?;
    if let EndBound::Revision(wanted) = point.stop
        && wanted.0 != history.revision
    {
        let what = format!("with its change log it reaches revision {}, but {wanted} was requested", history.revision);
        return Err(Error::damaged(name, what));
    }
    let keys = tokio::task::spawn_blocking(|| history.live_keys()).await??;
    let source_digest = keys.digest().clone();
    Ok(Metadata { revision: keys.revision, source_digest, open_tasks: Vec::new(), keys, buckets, at_ms })
}

/// Loads a full snapshot, and compares it with what the catalog recorded: revision, number of keys, and the digest that
/// the source's members returned when it was taken.
fn load(file: &SnapshotFile, taken: &FullTaken, scratch: &Path) -> Result<(History, SystemBuckets)> {
    let name = &taken.stored.path;
    let mut history = History::of(file, scratch).map_err(|fault| match fault {
        LoadFault::Snapshot(fault) => invalid_database(name, &fault),
        LoadFault::Temporary(cause) => temporary_fault(scratch, &cause),
    })?;
    let keys = history.count()?;
    if history.revision != taken.revision.0 || keys != taken.keys {
        let what = format!(
            "it has {keys} keys at revision {}, but the catalog recorded {} at revision {}",
            history.revision, taken.keys, taken.revision
        );
        return Err(Error::damaged(name, what));
    }
    if !taken.members.is_empty() {
        let hash = history.hash_kv(file).map_err(|fault| {
            Error::new(ErrorKind::Damaged, format!("{fault}. Nothing was changed"))
                .context("cannot compare the full snapshot with the hashes from the cluster members")
                .caused_by(fault)
        })?;
        compare(hash, taken)?;
    }
    Ok((history, SystemBuckets::of(file).map_err(|fault| invalid_database(name, &fault))?))
}

fn compare(hash: HashKv, taken: &FullTaken) -> Result<()> {
    let members = taken.members.iter().filter(|member| member.compact_revision.0 == hash.compact_revision);
    for member in members {
        if (hash.revision, hash.hash) != (member.revision.0, member.hash) {
            let cause = format!(
                "the full snapshot of revision {} has hash {:08x}, but member {} had {:08x} when the snapshot was \
                 taken. Nothing was changed",
                member.revision, hash.hash, member.member, member.hash
            );
            return Err(Error::new(ErrorKind::Damaged, cause).advise(advice!(
                "run `{}`, then choose a point in time that uses another full snapshot",
                command!("verify")
            )));
        }
    }
    Ok(())
}
