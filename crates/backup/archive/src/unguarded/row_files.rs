//! Writes and merges the files of the row log.

use bytes::Bytes;
use eyrie_catalog::record::{Plain, RowFile, Stored};
use eyrie_catalog::{Sha256, StoredPath, TimelineId, names};
use eyrie_object_storage::bucket::Bucket;
use eyrie_object_storage::crypto::{Compress, Recipients, seal};
use eyrie_object_storage::ids;
use futures::{Stream, StreamExt, TryStreamExt};

use super::download;
use super::upload::split_into_blocks;
use crate::limits::TAIL_FETCHES;
use crate::rows::{Part, RowCount, format, verify_head};
use crate::{Error, ErrorKind, Result};

/// Stores a part as a file of its own.
///
/// # Errors
/// The part can't be encoded or stored.
pub async fn write(archive: &Bucket, to: &Recipients, timeline: TimelineId, part: Part) -> Result<RowFile> {
    let Part { number, oldest_ms, before_ms, newest_ms, counts, content } = part;
    let sealed = seal(split_into_blocks(content.into()), to, Compress::IfItPays, None).await?;
    let encoding = sealed.encoding;
    let blocks = sealed.bytes.try_collect::<Vec<Bytes>>().await?;

    let frame = Bytes::from(format::encode_frame(encoding, blocks.iter().map(Bytes::len).sum()));
    let parts = futures::stream::iter(std::iter::once(frame).chain(blocks).map(Ok));
    let path = names::rows(timeline, number, number, &ids::random_hex(4))?;
    let (head, stored) = upload(archive, path, &counts, parts).await?;
    Ok(RowFile {
        first: number,
        last: number,
        oldest_ms,
        before_ms,
        newest_ms,
        is_encrypted: encoding.age,
        head,
        stored,
    })
}

/// Stores consecutive files of one part each as one file. Each is verified before it is copied.
///
/// # Errors
/// A file is missing or damaged, or the bucket failed.
pub async fn merge(archive: Bucket, timeline: TimelineId, files: Vec<RowFile>) -> Result<RowFile> {
    let (Some(first), Some(last)) = (files.first().cloned(), files.last().cloned()) else {
        return Err(Error::new(ErrorKind::Internal, "no files to merge"));
    };
    let oldest_ms = files.iter().map(|file| file.oldest_ms).min().unwrap_or(first.oldest_ms);
    let heads: Vec<_> = files.iter().map(|file| read_counts(&archive, file)).collect();
    let counts: Vec<RowCount> = futures::stream::iter(heads).buffered(TAIL_FETCHES).try_concat().await?;

    let from = archive.clone();
    let parts = futures::stream::iter(files).then(move |file| {
        let from = from.clone();
        async move {
            let bytes = download::bytes(&from, &file.stored).await?;
            Ok(bytes.slice(bytes.len().min(file.head.len as usize)..))
        }
    });
    let path = names::rows(timeline, first.first, last.last, &ids::random_hex(4))?;
    let (head, stored) = upload(&archive, path, &counts, parts).await?;
    Ok(RowFile { last: last.last, oldest_ms, newest_ms: last.newest_ms, head, stored, ..first })
}

/// Reads and verifies the head of a file.
///
/// # Errors
/// The file is missing or damaged, or the bucket failed.
pub async fn read_counts(archive: &Bucket, file: &RowFile) -> Result<Vec<RowCount>> {
    verify_head(&archive.read_part(file.stored.path.as_str(), 0..file.head.len).await?, file)
}

async fn upload(
    archive: &Bucket,
    path: StoredPath,
    counts: &[RowCount],
    parts: impl Stream<Item = Result<Bytes>> + Send,
) -> Result<(Plain, Stored)> {
    let head = Bytes::from(format::encode_head(counts));
    let described = Plain { len: head.len() as u64, sha256: Sha256::of(&head) };
    let content = futures::stream::iter([Ok(head)]).chain(parts).boxed();
    let written = archive.write_stream(path.as_str(), content, None).await?;
    Ok((described, Stored { path, len: written.len, hash: Sha256(written.hash).into(), locked_until_ms: None }))
}
