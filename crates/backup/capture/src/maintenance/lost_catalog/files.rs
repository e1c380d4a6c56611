//! Reads snapshots and segments that no record describes.

use std::collections::BTreeSet;
use std::io::Write;

use bytes::Bytes;
use eyrie_archive::change::{RevisionChanges, read_history};
use eyrie_archive::damage::is_index_damage;
use eyrie_archive::key_space::invalid_database;
use eyrie_archive::limits::{TAIL_FETCHES, UNPACK_LEN_MAX};
use eyrie_archive::scratch::{create_temporary, nameless, temporary_fault};
use eyrie_archive::segment::Segment;
use eyrie_archive::unguarded::catalog;
use eyrie_archive::{Archive, Error, ErrorKind, Result, content, modified_at};
use eyrie_catalog::catalog::{FoundSegment, Outage, parse_full_name, parse_segment_name};
use eyrie_catalog::names::{self, Encoding};
use eyrie_catalog::record::{FullTaken, Plain, Stored};
use eyrie_catalog::{Revision, Sha256, StoredPath, TimelineId, UnixMillis};
use eyrie_disk::snapshot::SnapshotFile;
use eyrie_milvus_formats::RootFinder;
use eyrie_object_storage as storage;
use eyrie_object_storage::bucket::ByteRange;
use eyrie_object_storage::crypto::open;
use eyrie_source::etcd::{self, TrailerCheck};
use futures::{StreamExt, TryStreamExt};

use crate::watch;

/// What the files of all timelines contain.
#[derive(Default)]
pub(super) struct Found {
    pub(super) fulls: Vec<(TimelineId, FullTaken)>,
    pub(super) segments: Vec<FoundSegment>,
    pub(super) damaged: Vec<String>,
    pub(super) is_encrypted: bool,
}

/// Reads every snapshot and segment. Each has a hash of its own content.
pub(super) async fn read_all(archive: &Archive) -> Result<Found> {
    let mut found = Found::default();
    for entry in catalog::list(archive.unguarded().bucket(), names::FULL).await? {
        let Ok(path) = StoredPath::new(entry.key) else { continue };
        let Some((timeline, revision)) = parse_full_name(&path) else { continue };
        let full = read_full(archive, &path, revision, modified_at(&entry.stat)).await;
        let full = found.note(&path, full)?;
        found.fulls.extend(full.map(|full| (timeline, full)));
    }

    let of_fulls: BTreeSet<_> = found.fulls.iter().map(|(timeline, full)| (*timeline, full.revision)).collect();
    let of_fulls = &of_fulls;
    let listed = catalog::list(archive.unguarded().bucket(), names::TAIL).await?;
    let paths = listed.into_iter().filter_map(|entry| StoredPath::new(entry.key).ok());
    let reads = paths
        .filter_map(|path| Some((parse_segment_name(&path)?, path)))
        .map(|(name, path)| async move { (read_segment(archive, &path, name, of_fulls).await, path) });
    let mut reads = futures::stream::iter(reads).buffered(TAIL_FETCHES);
    while let Some((segment, path)) = reads.next().await {
        let segment = found.note(&path, segment)?;
        found.segments.extend(segment);
    }
    Ok(found)
}

impl Found {
    /// A file without its key is not left out: retention would delete it.
    fn note<T>(&mut self, path: &StoredPath, read: Result<T>) -> Result<Option<T>> {
        self.is_encrypted |= Encoding::of(path).age;
        match read {
            Ok(content) => Ok(Some(content)),
            Err(error) if error.kind == ErrorKind::Storage(storage::ErrorKind::NoMatchingKey) => {
                Err(error.context(path).advise(
                    "pass --identity FILE for every private key that the archive has used. If the key for this file is \
                     lost, move the file out of the archive",
                ))
            }
            Err(error) if is_index_damage(&error) => {
                self.damaged.push(format!("{path}: {}", error.cause));
                Ok(None)
            }
            Err(error) => Err(error.context(path)),
        }
    }
}

async fn read_full(
    archive: &Archive,
    path: &StoredPath,
    revision: Revision,
    modified: Option<UnixMillis>,
) -> Result<FullTaken> {
    let (database, plain) = download_snapshot(archive, path).await?;
    let (len, sha256) = archive.unguarded().bucket().hash(path.as_str(), storage::bucket::Hash::Sha256).await?;
    let invalid = |fault: eyrie_disk::Error| invalid_database(path, &fault);

    let mut roots = RootFinder::default();
    let mut last = None;
    read_history(&database, |changes| {
        for event in &changes.events {
            roots.see(event.key());
        }
        last = Some(changes);
    })
    .map_err(invalid)?;
    let etcd::LiveSummary { key_count: keys, digest, .. } = etcd::count_and_hash(&database).map_err(invalid)?;
    if last.as_ref().map_or(1, |last| last.revision.0).max(digest.revision) != revision.0 {
        return Err(Error::new(ErrorKind::Damaged, "the revision in the file differs from the file's name"));
    }

    Ok(FullTaken {
        revision,
        taken_at_ms: modified.unwrap_or_else(UnixMillis::now),
        compact_revision: Revision(digest.compact_revision.max(0)),
        raft_term: 0,
        keys,
        // the history may have keys of a Milvus that is gone
        milvus_roots: (roots.count() == 0).then(Vec::new),
        end: last.filter(|last| !last.events.is_empty()).map(|last| Sha256(watch::digest(&last))),
        milvus: None,
        auth: None,
        setup: None,
        members: Vec::new(),
        plain,
        stored: Stored { path: path.clone(), len, hash: Sha256(sha256).into(), locked_until_ms: None },
    })
}

async fn download_snapshot(archive: &Archive, path: &StoredPath) -> Result<(SnapshotFile, Plain)> {
    let failed = |cause| temporary_fault(&archive.scratch, &cause);
    let stored =
        archive.unguarded().bucket().read_stream(path.as_str(), ByteRange::ALL).await?.bytes.map_err(Error::from);
    let mut content = open(stored, Encoding::of(path), &archive.identities, u64::MAX).await?;
    let mut file = create_temporary(&archive.scratch).map_err(failed)?;
    let mut check = TrailerCheck::default();
    while let Some(chunk) = content.try_next().await? {
        check.update(&chunk);
        file.write_all(&chunk).map_err(failed)?;
    }

    let (len, sha256) = check.finish()?;
    let database =
        SnapshotFile::open_for_restore(&nameless(&file), true).map_err(|fault| invalid_database(path, &fault))?;
    Ok((database, Plain { len, sha256: Sha256(sha256) }))
}

async fn read_segment(
    archive: &Archive,
    path: &StoredPath,
    (timeline, first, last): (TimelineId, Revision, Revision),
    of_fulls: &BTreeSet<(TimelineId, Revision)>,
) -> Result<FoundSegment> {
    let file: Bytes = archive.unguarded().bucket().read_max(path.as_str(), UNPACK_LEN_MAX).await?;
    let stored =
        Stored { path: path.clone(), len: file.len() as u64, hash: Sha256::of(&file).into(), locked_until_ms: None };
    let file = futures::stream::iter([Ok::<_, Error>(file)]);
    let content = content::joined(open(file, Encoding::of(path), &archive.identities, UNPACK_LEN_MAX).await?).await?;
    let Segment { previous, revisions } = Segment::decode(&content)?;

    let plain = Plain { len: content.len() as u64, sha256: Sha256::of(&content) };
    let segment = watch::describe_segment(&revisions, plain, stored);
    let Some(segment) = segment.filter(|segment| (segment.first, segment.last) == (first, last)) else {
        return Err(Error::new(ErrorKind::Damaged, "the revisions in the file differ from the file's name"));
    };

    let pause =
        |two: &[RevisionChanges]| Outage::of_pause(two[0].revision, two[0].received_at, two[1].received_at, last);
    let with_full = revisions.iter().filter(|changes| of_fulls.contains(&(timeline, changes.revision)));
    Ok(FoundSegment {
        timeline,
        previous: Sha256(previous),
        pauses: revisions.windows(2).filter_map(pause).collect(),
        ends: with_full.map(|changes| (changes.revision, Sha256(watch::digest(changes)))).collect(),
        segment,
    })
}
