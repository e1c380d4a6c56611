//! Stores change-log segments in the background and records them when they are durable. One at a time, to keep their
//! order.

use std::time::Instant;

use eyrie_archive::progress::Event;
use eyrie_archive::segment::Segment;
use eyrie_archive::unguarded::upload::{self, Packed};
use eyrie_archive::without_milvus::WithoutMilvus;
use eyrie_archive::{Error, ErrorKind, Result};
use eyrie_catalog::record::{CollectionPeak, MilvusSummary, Segment as SegmentRecord, TailCut};
use eyrie_catalog::{RecordBody, TimelineId, UnixMillis, names};
use eyrie_object_storage::bucket::Bucket;
use eyrie_object_storage::crypto::Recipients;
use eyrie_object_storage::ids;

use super::inline::encode_or_upload;
use super::run::Run;
use crate::limits::INLINE_PLAIN_LEN_MAX;
use crate::watch::describe_segment;

/// A segment that is uploaded, and not recorded yet.
pub(super) struct StoredSegment {
    content: Segment,
    record: SegmentRecord,
    milvus: Option<MilvusSummary>,
    peaks: Vec<CollectionPeak>,
}

impl Run<'_> {
    pub(super) fn store_piece(&mut self) {
        let revisions = self.batcher.next_segment();
        let (Some(first), Some(last)) = (revisions.first(), revisions.last()) else { return };
        let (milvus, peaks) = self.describe_collections(first.revision, last.revision);
        let content = Segment { previous: self.previous, revisions };

        let now = Instant::now();
        let is_frequent = self.streak.add(now) || self.batcher.is_idle(now);
        let inline_len_max = if is_frequent && self.may_combine_records() { INLINE_PLAIN_LEN_MAX } else { 0 };

        let bucket = self.backup.bucket().clone();
        let seal_to = self.backup.seal_to.clone();
        let timeline = self.writer.catalog().current().id;
        self.storing = Some(tokio::spawn(async move {
            let record = store_segment(&bucket, &seal_to, timeline, &content, inline_len_max).await?;
            Ok(StoredSegment { content, record, milvus, peaks })
        }));
    }

    pub(super) async fn record_piece(&mut self, stored: StoredSegment) -> Result<()> {
        self.storing = None;
        let StoredSegment { content, record, milvus, peaks } = stored;
        let SegmentRecord { first, last, first_at_ms, events, plain, .. } = record;
        let stored_len = record.stored.len;

        let mirrored_to = self.mirror.as_ref().and_then(|mirror| mirror.mirrored_to(self.writer.catalog(), Some(last)));
        let up_to_date_ms = self.up_to_date.filter(|(revision, _)| *revision == last).map(|(_, at)| at);
        let rows = self.rows.renewal.take().map(Box::new);
        let cut = TailCut { segment: record.clone(), mirrored_to, up_to_date_ms, milvus, peaks, rows };
        self.writer.append(RecordBody::TailCut(cut)).await?;

        let without_milvus = WithoutMilvus::of(self.writer.catalog().current().id, &content.revisions);
        self.remember(record, content);
        self.previous = plain.sha256.0;
        self.progress_at = Some(Instant::now());
        self.done.pieces += 1;
        self.done.events += events;

        let lag_ms = UnixMillis::now().since(first_at_ms);
        self.backup.reporter.report(Event::TailCut { first, last, events, lag_ms, stored_len, without_milvus });
        self.report_recoverable();
        Ok(())
    }
}

/// Stores a segment, and returns its record. One of at most `inline_len_max` bytes may be left in that record.
pub(super) async fn store_segment(
    bucket: &Bucket,
    seal_to: &Recipients,
    timeline: TimelineId,
    content: &Segment,
    inline_len_max: usize,
) -> Result<SegmentRecord> {
    let empty = || Error::new(ErrorKind::Internal, "a change-log segment has no revisions");
    let (first, last) = content.revisions.first().zip(content.revisions.last()).ok_or_else(empty)?;
    let nonce = ids::random_hex(4);
    let name = |encoding| names::tail(timeline, first.revision, last.revision, &nonce, encoding);

    let bytes = content.encode();
    let (Packed { plain, stored }, inline) = if bytes.len() <= inline_len_max {
        encode_or_upload(bucket, seal_to, name, bytes.into()).await?
    } else {
        (upload::bytes(bucket, seal_to, name, bytes.into()).await?, None)
    };
    Ok(SegmentRecord { inline, ..describe_segment(&content.revisions, plain, stored).ok_or_else(empty)? })
}
