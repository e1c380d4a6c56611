//! Stores change-log segments in the background and records them when they are durable. One at a time, to keep their
//! order.

use std::time::Instant;

use eyrie_archive::record::{CollectionPeak, Inline, MilvusSummary, Segment as SegmentRecord, TailCut};
use eyrie_archive::{RecordBody, Revision, UnixMillis, names};
use eyrie_object_storage::ids;
use eyrie_repository::Result;
use eyrie_repository::archive::catalog::sha;
use eyrie_repository::archive::segment::Segment;
use eyrie_repository::archive::upload::{self, Packed};
use eyrie_repository::change::RevisionChanges;
use eyrie_repository::progress::Event;
use eyrie_repository::without_milvus::WithoutMilvus;
use tokio::task::JoinHandle;

use super::inline::encode_or_upload;
use super::run::Run;
use crate::limits::INLINE_PLAIN_LEN_MAX;
use crate::watch;

/// A segment being uploaded.
pub(super) struct Storing {
    pub(super) task: JoinHandle<Result<(Packed, Option<Inline>)>>,
    first: Revision,
    last: Revision,
    first_at: UnixMillis,
    last_at: UnixMillis,
    events: u64,
    end: [u8; 32],
    revisions: Vec<RevisionChanges>,
    previous: [u8; 32],
    milvus: Option<MilvusSummary>,
    peaks: Vec<CollectionPeak>,
}

impl Run<'_> {
    pub(super) fn store_piece(&mut self) {
        let revisions = self.batcher.next_segment();
        let (Some(first), Some(last)) = (revisions.first(), revisions.last()) else { return };
        let (first_revision, last_revision) = (first.revision, last.revision);
        let (first_at, last_at, end) = (first.received_at, last.received_at, watch::digest(last));
        let events = revisions.iter().map(|revised| revised.events.len() as u64).sum();
        let (kept, previous) = (revisions.clone(), self.previous);
        let bytes = Segment { previous, revisions }.encode();
        let (bucket, seal_to) = (self.backup.archive.clone(), self.backup.seal_to.clone());
        let (timeline, nonce) = (self.writer.catalog().current().id, ids::random_hex(4));
        let now = Instant::now();
        let is_frequent = self.streak.add(now) || self.batcher.is_idle(now);
        let may_inline = is_frequent && self.may_combine_records() && bytes.len() <= INLINE_PLAIN_LEN_MAX;
        let task = tokio::spawn(async move {
            let name = |wrap| names::tail(timeline, first_revision, last_revision, &nonce, wrap);
            if may_inline {
                return encode_or_upload(&bucket, &seal_to, name, bytes.into()).await;
            }
            upload::bytes(&bucket, &seal_to, name, bytes.into()).await.map(|packed| (packed, None))
        });
        let (milvus, peaks) = self.describe_collections(first_revision, last_revision);
        self.storing = Some(Storing {
            task,
            first: first_revision,
            last: last_revision,
            first_at,
            last_at,
            events,
            end,
            revisions: kept,
            previous,
            milvus,
            peaks,
        });
    }

    pub(super) async fn record_piece(&mut self, stored: Result<Result<(Packed, Option<Inline>)>>) -> Result<()> {
        let Some(piece) = self.storing.take() else { return Ok(()) };
        let (Packed { plain, stored }, inline) = stored??;
        let stored_len = stored.len;
        let Storing { first, last, first_at, last_at, events, revisions, previous, milvus, peaks, .. } = piece;
        let segment = SegmentRecord {
            first,
            last,
            first_at_ms: first_at,
            last_at_ms: last_at,
            events,
            end: Some(sha(piece.end)),
            followed_as: None,
            plain,
            stored,
            inline,
        };
        let recorded = segment.clone();
        let mirrored_to = self.mirror.as_ref().and_then(|mirror| mirror.mirrored_to(self.writer.catalog(), Some(last)));
        let up_to_date_ms = self.up_to_date.filter(|(revision, _)| *revision == last).map(|(_, at)| at);
        let rows = self.rows.renewal.take().map(Box::new);
        let cut = TailCut { segment, mirrored_to, up_to_date_ms, milvus, peaks, rows };
        self.writer.append(RecordBody::TailCut(cut)).await?;
        let without_milvus = WithoutMilvus::of(self.writer.catalog().current().id, &revisions);
        self.remember(recorded, revisions, previous);
        self.previous = plain.sha256.0;
        self.progress_at = Some(Instant::now());
        self.done.pieces += 1;
        self.done.events += events;
        let lag_ms = UnixMillis::now().since(first_at);
        self.backup.reporter.report(Event::TailCut { first, last, events, lag_ms, stored_len, without_milvus });
        self.report_recoverable();
        Ok(())
    }
}
