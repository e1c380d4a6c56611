//! The objects of one point in time, as the object index lists them.

use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use async_recursion::async_recursion as boxed;
use eyrie_catalog::{Catalog, Entry, FileHash, Index, PointInTime, Sha256, TimelineId, Verdict};
use eyrie_object_storage::bucket::Hash;
use eyrie_object_storage::ids;
use eyrie_object_storage::limits::PARALLEL;
use futures::{StreamExt, TryStreamExt};

use super::Archive;
use crate::{Error, ErrorKind, Result};

/// The objects of a point in time.
#[derive(Debug)]
pub struct PointObjects {
    /// The verdict on the point: unless it is complete, objects may be missing.
    pub verdict: Verdict,
    index: Index,
    archive: Archive,
}

impl Archive {
    /// The verdict on a point in time. `latest` is the newest one that is restorable, if there is any.
    ///
    /// # Errors
    /// Its metadata can't be restored, or the archive can't be read.
    #[boxed]
    pub async fn verdict_at(
        &self,
        catalog: &Catalog,
        at: PointInTime,
        timeline: Option<TimelineId>,
    ) -> Result<Verdict> {
        let point = self.choose_metadata(catalog, at, timeline).await?;
        let line = catalog.required_timeline(point.timeline)?;

        let restorable = if at == PointInTime::Latest { catalog.newest_restorable(line) } else { None };
        Ok(catalog.verdict(line, restorable.unwrap_or(point.revision())))
    }

    /// The objects of a point in time. No private key is needed, unless it is given as a time.
    ///
    /// # Errors
    /// As [`Archive::verdict_at`]; the object index can't be read.
    #[boxed]
    pub async fn objects_at(
        &self,
        catalog: &Catalog,
        at: PointInTime,
        timeline: Option<TimelineId>,
    ) -> Result<PointObjects> {
        let verdict = self.verdict_at(catalog, at, timeline).await?;
        let index = self.read_index(catalog).await?.as_of(verdict.timeline, verdict.revision);
        Ok(PointObjects { verdict, index, archive: self.clone() })
    }
}

impl PointObjects {
    /// Writes the content of an object to a new file, which appears only after its hash was compared. Returns the
    /// SHA-256 of the content, whichever hash the archive has.
    ///
    /// # Errors
    /// The file exists or can't be written, or the object is damaged or can't be decrypted.
    #[boxed]
    pub async fn save(&self, entry: &Entry, to: &Path) -> Result<FileHash> {
        if to.symlink_metadata().is_ok() {
            return Err(Error::new(ErrorKind::Request, format!("{} already exists", to.display()))
                .advise("choose a file name that does not exist yet"));
        }
        let unfinished = to.with_file_name(format!(".eyrie-{}", ids::random_hex(4)));
        let rename = || std::fs::rename(&unfinished, to).map_err(|cause| Error::local("write", to, cause));
        let outcome = self.write_object(entry, &unfinished).await.and_then(|sha256| rename().map(|()| sha256));
        outcome.inspect_err(|_| drop(std::fs::remove_file(&unfinished)))
    }

    async fn write_object(&self, entry: &Entry, path: &Path) -> Result<FileHash> {
        let failed = |cause| Error::local("write", path, cause);
        let mut file = std::fs::File::options().write(true).create_new(true).mode(0o600).open(path).map_err(failed)?;
        let sha256 = self.read_object(entry, |part| file.write_all(part).map_err(failed)).await?;
        file.sync_all().map_err(failed)?;
        Ok(sha256.into())
    }

    /// Visits each entry with the SHA-256 of its content. If that is not recorded, and `reads` is set, the object is read.
    pub async fn visit_with_sha256(
        &self,
        entries: impl Iterator<Item = Entry>,
        reads: bool,
        mut visit: impl FnMut(Entry, Result<Option<Sha256>>),
    ) {
        let hashed = entries.map(move |entry| async move {
            let sha256 = match entry.sha256() {
                None if reads => self.read_object(&entry, |_| Ok(())).await.map(Some),
                recorded => Ok(recorded),
            };
            (entry, sha256)
        });
        let mut hashed = std::pin::pin!(futures::stream::iter(hashed).buffered(PARALLEL));
        while let Some((entry, sha256)) = hashed.next().await {
            visit(entry, sha256);
        }
    }

    /// Gives the content of an object to `take`, and returns its SHA-256.
    async fn read_object(&self, entry: &Entry, mut take: impl FnMut(&[u8]) -> Result<()>) -> Result<Sha256> {
        let files = self.archive.hold((self.verdict.timeline, self.verdict.revision)).await;
        let mut content = files.stream_object(entry).await?;
        let mut sha256 = Hash::Sha256.hasher();
        while let Some(part) = content.try_next().await? {
            sha256.update(&part);
            take(&part)?;
        }
        Ok(Sha256(sha256.finish().hash))
    }

    /// The objects, sorted by their names at the source.
    pub fn entries(&self) -> impl Iterator<Item = Entry> {
        self.index.entries().filter(|entry| self.has(entry))
    }

    /// The object of this name at the source.
    pub fn get(&self, name: &str) -> Option<Entry> {
        self.index.get(name).filter(|entry| self.has(entry))
    }

    fn has(&self, entry: &Entry) -> bool {
        let Verdict { timeline, revision, .. } = self.verdict;
        entry.is_used_at(timeline, revision)
    }
}
