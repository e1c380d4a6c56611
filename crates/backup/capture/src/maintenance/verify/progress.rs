//! Stores the progress of a pass: often on this machine, and after each slice in the archive, for a successor without
//! this machine's files. Progress that is lost or unreadable only means that files are read again.

use std::path::PathBuf;

use eyrie_archive::unguarded::catalog::read_file;
use eyrie_archive::{Result, state_file};
use eyrie_basics::UnixMillis;
use eyrie_catalog::limits::RECORD_BYTES_MAX;
use eyrie_catalog::verify::PassProgress;
use eyrie_catalog::{Catalog, Sha256, names};
use eyrie_object_storage::bucket::Bucket;
use serde::{Deserialize, Serialize};

use crate::limits::PASS_PAUSE_MAX_MS;

const NAME: &str = "verify/progress.json";
const FILE_BYTES_MAX: u64 = 1 << 30;

/// The two places. It has the path of the file on this machine.
#[derive(Debug)]
pub(super) struct ProgressStore(pub(super) PathBuf);

#[derive(Serialize, Deserialize)]
struct Saved<P> {
    /// A copy of the bucket has this file too, but nobody has read the copy's data.
    address: String,
    at_ms: UnixMillis,
    /// `None` after the end of a pass.
    progress: Option<P>,
}

impl ProgressStore {
    /// The newer of the two, unless its pass has ended or was abandoned.
    pub(super) async fn load(&self, bucket: &Bucket) -> Option<PassProgress> {
        let archived = bucket.read_updated(NAME, FILE_BYTES_MAX).await.ok().flatten();
        let files = [archived.map(|bytes| bytes.to_vec()), std::fs::read(&self.0).ok()];
        let address = bucket.to_string();
        let saved =
            files.iter().flatten().filter_map(|bytes| serde_json::from_slice::<Saved<PassProgress>>(bytes).ok());
        let newest = saved.filter(|saved| saved.address == address).max_by_key(|saved| saved.at_ms)?;
        if is_recent(newest.at_ms) { newest.progress } else { None }
    }

    /// Writes the file on this machine; `None` ends the pass.
    pub(super) fn save_here(&self, bucket: &Bucket, progress: Option<&PassProgress>) {
        if let Err(why) = state_file::write(&self.0, &Saved::now(bucket, progress)) {
            log::debug!("{why}");
        }
    }

    /// Writes both files. A pass of one slice leaves none in the archive.
    pub(super) async fn save(&self, bucket: &Bucket, progress: Option<&PassProgress>) {
        self.save_here(bucket, progress);
        if progress.is_none() && matches!(bucket.stat(NAME).await, Ok(None)) {
            return;
        }
        // an append-only backup may not delete it
        let content = serde_json::to_vec(&Saved::now(bucket, progress)).unwrap_or_default();
        if let Err(error) = bucket.update(NAME, content.into()).await {
            log::debug!("cannot write {NAME}: {error}");
        }
    }
}

impl<P> Saved<P> {
    fn now(bucket: &Bucket, progress: Option<P>) -> Self {
        Self { address: bucket.to_string(), at_ms: UnixMillis::now(), progress }
    }
}

/// Whether a pass that has paused since then may continue.
pub(super) fn is_recent(at_ms: UnixMillis) -> bool {
    UnixMillis::now().0.abs_diff(at_ms.0) <= PASS_PAUSE_MAX_MS
}

/// Whether the progress is of this archive, and of a state that is still in its history.
pub(super) async fn is_of_history(progress: &PassProgress, bucket: &Bucket, catalog: &Catalog) -> Result<bool> {
    let head = progress.head;
    if progress.archive != *catalog.archive() || head.seq > catalog.head().seq {
        return Ok(false);
    }
    let record = read_file(bucket, &names::record(head.seq), RECORD_BYTES_MAX as u64).await?;
    Ok(record.map_or(head.seq < catalog.records_from(), |record| Sha256::of(&record) == head.sha256))
}
