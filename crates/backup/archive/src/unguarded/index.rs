//! Reads the object index from its files, and stores such files.

mod lookup;
pub mod rebuild;
mod store;

use async_recursion::async_recursion as boxed;
use bytes::Bytes;
use eyrie_catalog::index::{PartList, PieceDecoder};
use eyrie_catalog::record::Stored;
use eyrie_catalog::{Catalog, Index, Line, RecordBody, ReferencedRange, Revision, Seq, TimelineId, names};
use eyrie_object_storage::bucket::Bucket;
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt};

pub use self::lookup::{Lookup, open_lookup};
pub use self::store::store_sorted;
use super::catalog::read_record;
use super::download;
use crate::damage::is_index_damage;
use crate::limits::INDEX_PARTS_AT_ONCE;
use crate::{Error, ErrorKind, Result, prefetch};

/// Records that are read to find out what was complete before an index file: a tail says so every few records.
const RECORDS_SEARCHED_MAX: usize = 1000;

/// Reads the archive's object index: each object, and whether the current timeline references it.
///
/// # Errors
/// [`ErrorKind::IndexDamaged`]: an index file is missing or damaged. Errors of the bucket.
#[boxed]
pub async fn read_index(bucket: &Bucket, catalog: &Catalog) -> Result<Index> {
    let bucket = &prefetch_index(bucket, catalog).await;
    let mut index = Index::new();
    for (_, piece) in catalog.pieces() {
        read_lines(bucket, &piece.stored, &mut |lines| index.take(lines)).await.map_err(of_index)?;
    }
    Ok(index)
}

/// The bucket with the small index files in memory.
pub(crate) async fn prefetch_index(bucket: &Bucket, catalog: &Catalog) -> Bucket {
    prefetch::prefetch(bucket, catalog.pieces().map(|(_, piece)| piece.stored.clone()).collect()).await
}

/// Says of a missing or damaged index file that it makes the index unusable.
pub fn of_index(error: Error) -> Error {
    if is_index_damage(&error) { unusable_index(error.what()) } else { error }
}

/// The list of an index file's parts; `None` if it is a single file. Fails like [`read_lines`].
pub(crate) async fn read_part_list(bucket: &Bucket, stored: &Stored) -> Result<Option<PartList>> {
    if names::index_parts_folder(&stored.path).is_none() {
        return Ok(None);
    }
    let list = PartList::decode(&download::bytes(bucket, stored).await?);
    list.map(Some).map_err(|error| unusable_index(format!("{}: {error}", stored.path)))
}

/// The files with the lines of an index file: its parts, or itself. Fails like [`read_lines`].
pub(crate) async fn files_with_lines(bucket: &Bucket, stored: &Stored) -> Result<Vec<Stored>> {
    Ok(match read_part_list(bucket, stored).await? {
        Some(list) => list.parts.into_iter().map(|part| part.stored).collect(),
        None => vec![stored.clone()],
    })
}

/// Passes the lines of an index file to `take`, in portions; none of a file or part that does not match its record.
///
/// # Errors
/// Those of a download; [`ErrorKind::IndexDamaged`] if the file matches its record, but is invalid.
#[boxed]
pub async fn read_lines(bucket: &Bucket, stored: &Stored, take: &mut (dyn FnMut(Vec<Line>) + Send)) -> Result<()> {
    let download =
        |file: Stored| async move { download::plain_stream(bucket, &file).await.map(|content| (file, content)) };
    let files = files_with_lines(bucket, stored).await?;
    let mut downloads = futures::stream::iter(files).map(download).buffered(INDEX_PARTS_AT_ONCE);
    while let Some((file, content)) = downloads.try_next().await? {
        let outcome = decode_lines(content, take).await;
        outcome.map_err(|error| unusable_index(format!("{}: {}", file.path, error.what())))?;
    }
    Ok(())
}

/// Passes the lines in the content of an index file to `take`, in portions.
pub(crate) async fn decode_lines(
    mut content: BoxStream<'static, Result<Bytes>>,
    take: &mut (dyn FnMut(Vec<Line>) + Send),
) -> Result<()> {
    let mut decoder = PieceDecoder::default();
    while let Some(part) = content.try_next().await? {
        take(decoder.push(&part)?);
    }
    Ok(decoder.finish()?)
}

/// The revisions that may need the objects in the index file of record `seq`: those that were not complete before it.
/// All revisions if the records no longer tell.
///
/// # Errors
/// The bucket failed.
#[boxed]
pub async fn dependent_revisions(bucket: &Bucket, catalog: &Catalog, seq: Seq) -> Result<Vec<ReferencedRange>> {
    let adds_only = match (catalog.pieces().find(|(of, _)| *of == seq), read_record(bucket, seq).await?) {
        (Some((_, piece)), Some(record)) => matches!(
            record.what,
            RecordBody::ObjectsMirrored(mirrored) if mirrored.piece == piece.stored && mirrored.repaired.is_empty()
        ),
        (piece, _) => piece.is_none(),
    };
    let start = if adds_only { first_incomplete(bucket, seq).await? } else { None };
    let (timeline, from) = start.unwrap_or((TimelineId(1), Revision(1)));

    let lines = catalog.timelines().filter(|line| line.id >= timeline && line.source.objects);
    let range = |id| ReferencedRange { timeline: id, from: if id == timeline { from } else { Revision(1) }, to: None };
    let mut ranges: Vec<ReferencedRange> = lines.map(|line| range(line.id)).collect();
    if start.is_some() {
        ranges.extend(completed_by(bucket, seq).await?.into_iter().filter(|healed| healed.from < from));
    }
    Ok(ranges)
}

/// The first revision whose objects were not all copied before record `seq`.
async fn first_incomplete(bucket: &Bucket, seq: Seq) -> Result<Option<(TimelineId, Revision)>> {
    let mut start = None;
    for earlier in (1..seq.0).rev().take(RECORDS_SEARCHED_MAX) {
        let Some(record) = read_record(bucket, Seq(earlier)).await? else { break };
        start = Some((record.timeline, Revision(1)));
        let mirrored_to = match record.what {
            RecordBody::Progress(progress) => progress.mirrored_to,
            RecordBody::TailCut(cut) => cut.mirrored_to,
            RecordBody::ObjectsMirrored(mirrored) => mirrored.mirrored_to,
            RecordBody::TimelineBegan(_) => break,
            _ => None,
        };
        if let Some(revision) = mirrored_to {
            return Ok(Some((record.timeline, revision.next())));
        }
    }
    Ok(start)
}

/// The ranges of missing objects that were withdrawn right after record `seq`, since their objects had arrived.
async fn completed_by(bucket: &Bucket, seq: Seq) -> Result<Vec<ReferencedRange>> {
    let mut ranges = Vec::new();
    let mut later = seq.next();
    while let Some(record) = read_record(bucket, later).await? {
        let timeline = record.timeline;
        match record.what {
            RecordBody::HoleHealed(healed) => {
                ranges.push(match read_record(bucket, healed.hole).await?.map(|found| found.what) {
                    Some(RecordBody::HoleFound(hole)) => ReferencedRange { timeline, from: hole.from, to: hole.to },
                    _ => ReferencedRange { timeline, from: Revision(1), to: None },
                });
            }
            RecordBody::Checkpoint(_) => {}
            _ => break,
        }
        later = later.next();
    }
    Ok(ranges)
}

/// The archive's object index can't be used.
pub fn unusable_index(cause: impl Into<String>) -> Error {
    Error::new(ErrorKind::IndexDamaged, cause).context("cannot use the archive's object index")
}
