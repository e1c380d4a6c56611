//! Reads the key space at a point in time: a full snapshot with the change log applied.
//!
//! Every file is verified against its record, and every change-log segment against the preceding one.

use std::collections::BTreeMap;
use std::io::{Seek, Write};
use std::path::Path;

use async_recursion::async_recursion as boxed;
use bytes::Bytes;
use eyrie_catalog::names::Encoding;
use eyrie_catalog::resolve::EndBound;
use eyrie_catalog::{Catalog, PointInTime, RestoreRequest, Revision, Scope, StoredPath, UnixMillis, record};
use eyrie_disk::snapshot::SnapshotFile;
use eyrie_milvus_formats::{Catalog as MilvusCatalog, Description, Layout, UnsupportedLayout};
use eyrie_object_storage::bucket::{Bucket, ByteRange};
use eyrie_object_storage::crypto::{Identities, open};
use futures::{StreamExt, TryStreamExt};
use sha2::{Digest, Sha256};

use crate::change::{Event, RevisionChanges, read_history};
use crate::detour::Detour;
use crate::findings::ChangeWarning;
use crate::leases::Read;
use crate::limits::TAIL_FETCHES;
use crate::open_tasks::OpenTasks;
use crate::scratch::{create_temporary, nameless, temporary_fault};
use crate::segment::Segment;
use crate::unguarded::download;
use crate::{Archive, Error, ErrorKind, HeldFiles, HeldPoint, Result};

/// Receives changes of keys.
pub trait Visitor: FnMut(&Event) + Send {}

impl<F: FnMut(&Event) + Send> Visitor for F {}

/// A downloaded and verified full snapshot.
pub struct Snapshot {
    file: SnapshotFile,
    name: StoredPath,
}

impl HeldPoint {
    /// The point's live keys.
    ///
    /// # Errors
    /// A snapshot or a segment is damaged or can't be decrypted, or the bucket or a temporary file failed.
    #[boxed]
    pub async fn keys(&self) -> Result<KeySpace> {
        Ok(self.read_keys().await?.0)
    }

    /// Like `keys`, but without the steps of those unfinished changes of Milvus that are wanted, and with a warning for each.
    ///
    /// # Errors
    /// A file of the point is missing or damaged, no private key matches, or the bucket failed.
    pub async fn read_settled_keys(
        &self,
        catalog: &Catalog,
        is_wanted: impl Fn(&ChangeWarning) -> bool,
    ) -> Result<(KeySpace, Vec<ChangeWarning>)> {
        let (mut keys, tasks) = self.read_keys().await?;
        let taken = tasks.take_back((&self.files, catalog, self.timeline), keys.pairs.iter(), is_wanted).await?;

        for (key, value) in taken.edits {
            match value {
                Some(value) => keys.pairs.insert(key.into(), value.into()),
                None => keys.pairs.remove(&key[..]),
            };
        }
        Ok((keys, taken.warnings))
    }

    async fn read_keys(&self) -> Result<(KeySpace, OpenTasks)> {
        let mut pairs = BTreeMap::new();
        let mut tasks = OpenTasks::default();
        let mut apply = |event: &Event| {
            tasks.apply(event);
            match event {
                Event::Put { key, value, .. } => pairs.insert(key.clone(), value.clone()),
                Event::Delete { key } => pairs.remove(key),
            };
        };

        let (revision, at_ms) = self.visit(&mut apply).await?;
        Ok((KeySpace { revision, at_ms, pairs }, tasks))
    }

    /// Visits changes that together give its live keys. Returns its revision and time.
    ///
    /// # Errors
    /// A snapshot or a segment is damaged or can't be decrypted, or the bucket or a temporary file failed.
    #[boxed]
    pub async fn visit(&self, visit: &mut dyn Visitor) -> Result<(Revision, UnixMillis)> {
        let archive: &Archive = &self.files;
        let error = match self.visit_files(visit).await {
            Err(error) if archive.may_avoid(&error) => error,
            visited => return visited,
        };
        let EndBound::Revision(revision) = self.stop else { return Err(error) };

        // other files of the same revision have all changes again that were visited so far
        let at = PointInTime::Revision(revision);
        let request = RestoreRequest { at, timeline: Some(self.timeline), scope: Scope::MetadataOnly };
        let mut detour = Detour::new(archive, archive.read_catalog().await?.catalog, request);
        while detour.find_way().await? {
            let Ok(point) = detour.archive.choose(&detour.catalog, request).await else { break };
            match point.hold().await.visit_files(visit).await {
                Err(error) if archive.may_avoid(&error) => {}
                visited => {
                    detour.findings.into_iter().for_each(|finding| archive.warn(finding));
                    return visited;
                }
            }
        }
        Err(error)
    }

    /// Visits the revisions of its change log, oldest first: those after the full snapshot, up to the end. Downloads
    /// several segments in parallel.
    ///
    /// # Errors
    /// A segment is damaged, or the bucket failed; or the visitor's error.
    pub async fn visit_tail(&self, mut visit: impl FnMut(RevisionChanges) -> Result<()>) -> Result<()> {
        let files = self.files.prefetch(self.tail_files().cloned().collect()).await;
        let bucket = &files.bucket;
        let identities = &files.identities;
        let fetches: Vec<_> = self.tail.iter().map(|segment| change_log_segment(bucket, segment, identities)).collect();
        let mut fetched = futures::stream::iter(fetches).buffered(TAIL_FETCHES);

        let mut before = None;
        for record in &self.tail {
            let Some((segment, hash)) = fetched.try_next().await? else { break };
            if before.is_some_and(|before| before != segment.previous) {
                return Err(Error::damaged(&record.stored.path, "it does not continue the previous segment"));
            }
            before = Some(hash);
            for revised in segment.revisions {
                if revised.revision.0 > self.full.taken.revision.0 && is_wanted(&self.stop, &revised) {
                    visit(revised)?;
                }
            }
        }
        Ok(())
    }

    async fn visit_files(&self, visit: &mut dyn Visitor) -> Result<(Revision, UnixMillis)> {
        let taken = &self.full.taken;
        self.files.read_snapshot(taken).await?.visit(&mut *visit)?;
        let mut last = (taken.revision, taken.taken_at_ms);
        self.visit_tail(|changes| {
            changes.events.iter().for_each(&mut *visit);
            last = (changes.revision, changes.received_at);
            Ok(())
        })
        .await?;
        Ok(last)
    }
}

impl Snapshot {
    /// Visits all changes that it has, oldest first. Together they give its live keys.
    ///
    /// # Errors
    /// The temporary file can't be read.
    pub fn visit(&self, mut visit: impl FnMut(&Event)) -> Result<()> {
        read_history(&self.file, |changes| changes.events.iter().for_each(&mut visit))
            .map_err(|fault| invalid_database(&self.name, &fault))
    }
}

/// The live keys at one revision.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KeySpace {
    pub revision: Revision,
    /// When the backup received it, or when it was read from the source.
    pub at_ms: UnixMillis,
    /// Keys and values, in key order.
    pub pairs: BTreeMap<Bytes, Bytes>,
}

impl KeySpace {
    /// Keys and values, in key order.
    pub fn iter(&self) -> impl Iterator<Item = (&[u8], &[u8])> + Clone {
        self.pairs.iter().map(|(key, value)| (key.as_ref(), value.as_ref()))
    }

    /// Describes every Milvus instance in the key space, and says what is not understood of each.
    pub fn describe(&self) -> Vec<Result<Description, UnsupportedLayout>> {
        let mut described = Vec::new();
        for layout in Layout::detect(self.iter()) {
            let refusal = layout.check().err();
            if !matches!(refusal, Some(UnsupportedLayout::MetadataElsewhere { .. })) {
                described.push(Ok(Description::of(&layout, &MilvusCatalog::read(&layout.roots, self.iter()))));
            }
            described.extend(refusal.map(Err));
        }
        described
    }
}

impl HeldFiles {
    /// Downloads a full snapshot into an unlinked temporary file, and verifies it.
    ///
    /// # Errors
    /// It does not match its catalog record or can't be decrypted, or the bucket or the temporary file failed.
    pub async fn read_snapshot(&self, taken: &record::FullTaken) -> Result<Snapshot> {
        let file = self.read_unchecked_snapshot(taken, &self.scratch).await?;
        file.check_content().map_err(|fault| invalid_database(&taken.stored.path, &fault))?;
        Ok(Snapshot { file, name: taken.stored.path.clone() })
    }

    /// Like `read_snapshot`, but in the folder `scratch`, without a check of the database in the file.
    ///
    /// # Errors
    /// As [`HeldFiles::read_snapshot`].
    #[boxed]
    pub async fn read_unchecked_snapshot(&self, taken: &record::FullTaken, scratch: &Path) -> Result<SnapshotFile> {
        let name = &taken.stored.path;
        let failed = |cause| temporary_fault(scratch, &cause);
        let reading = self.bucket_for(Read::File(name)).await.read_stream(name.as_str(), ByteRange::ALL).await?;
        if reading.len != taken.stored.len {
            return Err(Error::damaged(name, "size mismatch"));
        }
        let bytes = reading.bytes.map_err(Error::from);
        let mut plain = open(bytes, Encoding::of(name), &self.identities, taken.plain.len).await?;
        let mut file = create_temporary(scratch).map_err(failed)?;
        let mut hash = Sha256::new();
        let mut len = 0u64;
        while let Some(chunk) = plain.try_next().await? {
            hash.update(&chunk);
            len += chunk.len() as u64;
            file.write_all(&chunk).map_err(failed)?;
        }
        file.rewind().map_err(failed)?;
        if len != taken.plain.len || <[u8; 32]>::from(hash.finalize()) != taken.plain.sha256.0 {
            return Err(Error::damaged(name, "checksum mismatch"));
        }
        // the hash at its end is a part of what was just verified
        SnapshotFile::open(&nameless(&file), true).map_err(|fault| invalid_database(name, &fault))
    }
}

/// The database of a full snapshot can't be read.
pub fn invalid_database(name: impl std::fmt::Display, fault: &eyrie_disk::Error) -> Error {
    Error::new(ErrorKind::Damaged, fault.to_string()).context(name)
}

/// Downloads one change-log segment and verifies it against its record. Also returns the hash by which the next segment
/// references it.
///
/// # Errors
/// The segment is damaged, or the bucket failed.
#[boxed]
pub(crate) async fn change_log_segment(
    bucket: &Bucket,
    record: &record::Segment,
    identities: &Identities,
) -> Result<(Segment, [u8; 32])> {
    let name = &record.stored.path;
    let bytes = match &record.inline {
        Some(inline) => {
            let memory = Bucket::memory();
            memory.put(name.as_str(), inline.bytes().to_vec()).await?;
            download::bytes_with(&memory, &record.stored, identities).await?
        }
        None => download::bytes_with(bucket, &record.stored, identities).await?,
    };
    let segment = Segment::decode(&bytes).map_err(|error| error.context(name))?;
    let (first, last) = segment.bounds();
    if (first.0, last.0) != (record.first.0, record.last.0) {
        return Err(Error::damaged(name, "it contains different revisions"));
    }
    let followed_as = record.followed_as.map_or_else(|| Sha256::digest(&bytes).into(), |hash| hash.0);
    Ok((segment, followed_as))
}

fn is_wanted(stop: &EndBound, revised: &RevisionChanges) -> bool {
    match stop {
        EndBound::Revision(last) => revised.revision.0 <= last.0,
        EndBound::Time { at_ms, .. } => revised.received_at <= *at_ms,
    }
}
