//! Chooses a point in time, and holds it. These types are the only way to its data.
//!
//! ```text
//! Archive::choose ─▶ ChosenPoint ─▶ hold ─▶ HeldPoint: keys ─▶ HeldFiles: objects, rows, single files
//! ```
//! Each read names its file, so that a file of another point is held too.

use std::ops::{Deref, Range};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use async_recursion::async_recursion as boxed;
use bytes::Bytes;
use eyrie_catalog::holds::Leased;
use eyrie_catalog::record::{self, RowFile, Stored};
use eyrie_catalog::{
    Catalog, EndBound, Entry, PointInTime, RecoveryPoint, RestoreRequest, Revision, Scope, TimelineId, UnixMillis,
};
use eyrie_object_storage::bucket::{Bucket, CopyCheck, Reading, Stat};
use futures::StreamExt;
use futures::stream::BoxStream;

use super::Archive;
use super::leases::{KeptFiles, Read};
use super::rows::{FetchedRows, PartReader, RowCount};
use super::segment::Segment;
use crate::unguarded::{download, row_files};
use crate::{Error, Result, key_space, prefetch};

/// A point in time that an archive can restore. It ends at a revision. Its data cannot be read before it is held.
#[derive(Debug)]
pub struct ChosenPoint {
    archive: Archive,
    point: RecoveryPoint,
    files: KeptFiles,
}

/// A chosen point that is held against retention.
#[derive(Debug)]
pub struct HeldPoint {
    pub(crate) files: HeldFiles,
    point: RecoveryPoint,
}

/// Reads files, and holds what it reads. Clones are cheap.
///
/// Before it reads a file that no held point keeps, it holds the whole archive.
#[derive(Debug, Clone)]
pub struct HeldFiles {
    /// The view or copy of the archive that is read.
    archive: Archive,
    hold: Arc<Hold>,
}

/// What is needed to hold a point, and what is read, also after [`Archive::release_holds`].
#[derive(Debug)]
struct Hold {
    archive: Archive,
    point: Option<(TimelineId, Revision)>,
    files: KeptFiles,
}

impl Archive {
    /// Chooses the point in time of a request.
    ///
    /// # Errors
    /// The archive can't restore that point, or its change log can't be read.
    #[boxed]
    pub async fn choose(&self, catalog: &Catalog, request: RestoreRequest) -> Result<ChosenPoint> {
        self.ensure_pin_checked().await;
        let mut point = catalog.resolve(request)?;
        if let (EndBound::Time { at_ms, first, .. }, Some(last)) = (point.stop, point.tail.last()) {
            // This segment is read without a hold, because the point to hold is not known yet.
            let (segment, _) = key_space::change_log_segment(&self.bucket, last, &self.identities).await?;
            let at = PointInTime::Revision(newest_at(&segment, at_ms, first));
            let exact = catalog.resolve(RestoreRequest { at, timeline: Some(point.timeline), ..request })?;
            point = RecoveryPoint { outage: point.outage, notes: point.notes, ..exact };
        }

        let files = catalog.list_held_files(point.timeline, revision_of(&point)).into();
        Ok(ChosenPoint { archive: self.clone(), point, files })
    }

    /// [Chooses](Self::choose) a point in time whose objects need not be complete.
    ///
    /// # Errors
    /// As [`Archive::choose`].
    pub async fn choose_metadata(
        &self,
        catalog: &Catalog,
        at: PointInTime,
        timeline: Option<TimelineId>,
    ) -> Result<ChosenPoint> {
        self.choose(catalog, RestoreRequest { at, timeline, scope: Scope::MetadataOnly }).await
    }

    /// Holds a revision that was chosen before, or that an object belongs to.
    ///
    /// The lease lasts until the archive and all that came from it are dropped. After [`Archive::release_holds`], the
    /// next read writes the lease again. There is none if the archive can't be written or is a replica, or in a dry run.
    pub async fn hold(&self, point: (TimelineId, Revision)) -> HeldFiles {
        self.begin_hold(Some(point), Arc::default()).await
    }

    /// Reads across points in time. It holds nothing before its first read.
    pub async fn hold_as_read(&self) -> HeldFiles {
        self.begin_hold(None, Arc::default()).await
    }

    #[boxed]
    async fn begin_hold(&self, point: Option<(TimelineId, Revision)>, files: KeptFiles) -> HeldFiles {
        self.ensure_pin_checked().await;
        let hold = Hold { archive: self.clone(), point, files };
        hold.keep_point().await;
        HeldFiles { archive: self.clone(), hold: Arc::new(hold) }
    }
}

impl Hold {
    /// Holds the point, and what is about to be read.
    async fn keep(&self, read: Read<'_>) {
        self.keep_point().await;
        self.archive.cover(read).await;
    }

    /// Holds the point, unless it was held since the last release.
    async fn keep_point(&self) {
        if let Some((timeline, revision)) = self.point {
            self.archive.hold_for_reading(Leased::Point(timeline, revision), &self.files).await;
        }
    }
}

impl ChosenPoint {
    /// The revision at which it ends.
    pub fn revision(&self) -> Revision {
        revision_of(&self.point)
    }

    /// This point for a caller that checks by itself which objects are missing.
    #[must_use]
    pub fn without_lack(mut self) -> Self {
        self.point.lacks = None;
        self
    }

    /// Takes over the remarks on the point that was asked for: its outage, and its notes if it ends at the same revision.
    #[must_use]
    pub fn with_remarks_of(mut self, asked: &Self) -> Self {
        self.point.outage = asked.outage;
        if self.stop == asked.stop {
            self.point.notes.clone_from(&asked.notes);
        }
        self
    }

    /// Holds it, as [`Archive::hold`] does.
    pub async fn hold(&self) -> HeldPoint {
        let files = self.archive.begin_hold(Some((self.timeline, self.revision())), self.files.clone()).await;
        HeldPoint { files, point: self.point.clone() }
    }
}

impl HeldPoint {
    /// Reads its objects and rows.
    pub fn files(&self) -> &HeldFiles {
        &self.files
    }

    /// This point, which adds the bytes that it reads to `meter`.
    #[must_use]
    pub fn with_meter(&self, meter: Arc<AtomicU64>) -> Self {
        Self { files: self.files.in_other(self.files.bucket.with_meter(meter)), point: self.point.clone() }
    }
}

/// Each function fails if a file is missing or damaged, no private key matches, or the bucket failed.
impl HeldFiles {
    /// Downloads and verifies a segment of the change log.
    pub async fn read_segment(&self, record: &record::Segment) -> Result<Segment> {
        let bucket = self.bucket_for(Read::File(&record.stored.path)).await;
        Ok(key_space::change_log_segment(bucket, record, &self.identities).await?.0)
    }

    /// These files, with the first of these in memory as far as they are small and intact. It never fails.
    pub async fn prefetch(&self, files: Vec<Stored>) -> Self {
        self.in_other(prefetch::prefetch(self.bucket_for_files(&files).await, files).await)
    }

    /// Reads an object into memory, and verifies it.
    pub async fn read_object(&self, entry: &Entry) -> Result<Bytes> {
        download::object(self.bucket_for(Read::Object(entry)).await, &self.identities, entry).await
    }

    /// The content of an object. The stream ends with an error if its hash is wrong, or if it is a log of zeros.
    pub async fn stream_object(&self, entry: &Entry) -> Result<BoxStream<'static, Result<Bytes>>> {
        let stored = download::open_stored(self.bucket_for(Read::Object(entry)).await, &entry.stored).await?;
        Ok(self.hold_during(entry, download::object_stream(stored, entry, &self.identities).await?))
    }

    /// Like `stream_object`, for a caller that verifies it.
    pub async fn stream_unverified_object(&self, entry: &Entry) -> Result<BoxStream<'static, Result<Bytes>>> {
        let stored = download::open_stored(self.bucket_for(Read::Object(entry)).await, &entry.stored).await?;
        Ok(self.hold_during(entry, download::decoded(stored, entry, &self.identities).await?))
    }

    /// Checks that an object exists with its length, or with `read` its complete content.
    pub async fn check_object(&self, entry: &Entry, read: bool) -> Result<()> {
        download::check_object(self.bucket_for(Read::Object(entry)).await, &self.identities, entry, read).await
    }

    /// Opens a range of the stored bytes of an object, whether they are a file or a part of a pack.
    pub async fn open_range(&self, entry: &Entry, range: Range<u64>) -> Result<Reading> {
        let (file, offset) = download::locate(&entry.stored.path);
        let range = range.start.saturating_add(offset)..range.end.saturating_add(offset);
        let mut reading = self.bucket_for(Read::Object(entry)).await.read_stream(file.as_str(), range).await?;
        reading.bytes = self.hold_during(entry, reading.bytes);
        Ok(reading)
    }

    /// Copies an object that is stored as it was at the source, and verifies the copy.
    pub async fn copy_plain_object(&self, entry: &Entry, to: &Bucket, name: &str) -> Result<Stat> {
        let from = self.bucket_for(Read::Object(entry)).await;
        let hash = entry.hash.kind().into();
        let copied = to.copy_hashed(from, entry.stored.path.as_str(), name, CopyCheck::Hash, hash).await?;
        if copied.len == entry.len && copied.content.is_some_and(|content| content.hash == entry.hash.bytes()) {
            return Ok(copied.stat);
        }
        to.delete(name).await?;
        Err(Error::damaged(&entry.stored.path, "checksum mismatch; the copy was deleted"))
    }

    /// Downloads files of the row log into `folder`, as far as there is room. A failure is left to the reader of the file.
    pub async fn fetch_rows(&self, folder: &Path, files: Vec<Stored>) -> FetchedRows {
        let mut fetched = self.row_cache.fetch(self.bucket_for_files(&files).await, folder, files).await;
        fetched.held = Some(self.clone());
        fetched
    }

    /// Opens a file of the row log.
    pub async fn open_rows<'f>(&'f self, file: &'f RowFile) -> Result<PartReader<'f>> {
        PartReader::open(self.bucket_for(Read::File(&file.stored.path)).await, &self.identities, file).await
    }

    /// Reads and verifies the head of a file of the row log.
    pub async fn read_row_counts(&self, file: &RowFile) -> Result<Vec<RowCount>> {
        row_files::read_counts(self.bucket_for(Read::File(&file.stored.path)).await, file).await
    }

    /// Holds an object as long as its stream exists, also after a release.
    pub(crate) fn hold_during<T: Send + 'static>(
        &self,
        entry: &Entry,
        stream: BoxStream<'static, T>,
    ) -> BoxStream<'static, T> {
        let held = Arc::new((self.hold.clone(), entry.clone()));
        let pass_on = move |chunk| {
            let held = held.clone();
            async move {
                held.0.keep(Read::Object(&held.1)).await;
                chunk
            }
        };
        stream.then(pass_on).boxed()
    }

    /// The bucket, once what is to be read from it is held.
    pub(crate) async fn bucket_for(&self, read: Read<'_>) -> &Bucket {
        self.hold.keep(read).await;
        &self.bucket
    }

    /// Like `bucket_for`, for several files.
    pub(crate) async fn bucket_for_files(&self, files: &[Stored]) -> &Bucket {
        for file in files {
            self.bucket_for(Read::File(&file.path)).await;
        }
        &self.bucket
    }

    /// This point in another copy of the archive, which has its own catalog and pin.
    pub(crate) fn in_copy(&self, copy: &Archive) -> Self {
        let mut archive = copy.clone();
        archive.identities = self.identities.clone();
        Self { archive, hold: self.hold.clone() }
    }

    /// This point through another handle of the archive's bucket.
    pub(crate) fn in_other(&self, bucket: Bucket) -> Self {
        let mut files = self.clone();
        files.archive.bucket = bucket;
        files
    }
}

impl Deref for ChosenPoint {
    type Target = RecoveryPoint;

    fn deref(&self) -> &RecoveryPoint {
        &self.point
    }
}

impl Deref for HeldPoint {
    type Target = RecoveryPoint;

    fn deref(&self) -> &RecoveryPoint {
        &self.point
    }
}

impl Deref for HeldFiles {
    type Target = Archive;

    fn deref(&self) -> &Archive {
        &self.archive
    }
}

fn revision_of(point: &RecoveryPoint) -> Revision {
    let (EndBound::Revision(revision) | EndBound::Time { first: revision, .. }) = point.stop;
    revision
}

/// The highest revision that was received by `at_ms`; at least `first`, which was.
fn newest_at(segment: &Segment, at_ms: UnixMillis, first: Revision) -> Revision {
    let existed = |received_at: u64| i64::try_from(received_at).is_ok_and(|received_at| received_at <= at_ms.0);
    let newest = segment.revisions.iter().rev().find(|revised| existed(revised.received_at.unsigned()));
    newest.map_or(first, |revised| revised.revision.max(first))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::change::{Event, RevisionChanges};

    #[test]
    fn the_newest_revision_counts_also_where_the_clock_went_back() {
        let revised = |(revision, received_at)| RevisionChanges {
            revision: eyrie_state::Revision(revision),
            received_at: UnixMillis::from_unsigned(received_at),
            events: vec![Event::Delete { key: "a".into() }],
        };
        let times = [(10, 100), (11, 200), (12, 150), (13, 300)];
        let segment = Segment { previous: [0; 32], revisions: times.map(revised).into() };
        let at = |ms| newest_at(&segment, UnixMillis(ms), Revision(9)).0;
        assert_eq!([at(50), at(100), at(160), at(299), at(300)], [9, 10, 12, 12, 13]);
    }
}
