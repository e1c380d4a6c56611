//! Finds a way to a point in time around damaged files. It needs no verification, and writes nothing.
//!
//! | file | what is used instead |
//! |---|---|
//! | recorded as damaged, and intact | the file |
//! | another copy of the archive has it | that one |
//! | a snapshot or a segment otherwise | whatever the catalog offers without it, such as an earlier snapshot |

use std::collections::BTreeSet;

use eyrie_catalog::record::Stored;
use eyrie_catalog::{Catalog, EndBound, Entry, RecoveryPoint, RestoreRequest, Scope, StoredPath, names};
use futures::{StreamExt, TryStreamExt};

use super::Archive;
use crate::Result;
use crate::unguarded::download;
use crate::unguarded::index::Lookup;

/// What a reader has found out about the files of one point in time.
pub struct Detour {
    /// The archive, with the files of other copies in the place of damaged ones.
    pub archive: Archive,
    /// The archive's catalog, which calls those files damaged that nothing replaces.
    pub catalog: Catalog,
    /// A sentence for each damaged file that was met.
    pub findings: Vec<String>,
    request: RestoreRequest,
    checked: BTreeSet<StoredPath>,
}

impl Detour {
    /// Begins the search for a request, with no damage known yet.
    pub fn new(archive: &Archive, catalog: Catalog, request: RestoreRequest) -> Self {
        let request = RestoreRequest { scope: Scope::MetadataOnly, ..request };
        Self { archive: archive.clone(), catalog, findings: Vec::new(), request, checked: BTreeSet::new() }
    }

    /// Reads the files that the catalog calls damaged, and that the point would use otherwise.
    ///
    /// # Errors
    /// The archive's bucket failed.
    pub async fn review_known_damage(&mut self) -> Result<()> {
        let known: Vec<StoredPath> = self.catalog.damaged().map(|(path, _)| path.clone()).collect();
        if known.is_empty() || !self.archive.avoids_damage {
            return Ok(());
        }
        let Ok(point) = self.catalog.clone().without_damage(&known).resolve(self.request) else { return Ok(()) };

        let mut files = files_of(&point);
        files.extend(self.catalog.row_files_of(&point));
        files.retain(|file| self.catalog.is_damaged(&file.path));
        self.check(files).await?;
        self.review_objects(&point).await
    }

    /// After a failed read: checks the files of the point. Returns whether another attempt would use other ones.
    ///
    /// # Errors
    /// The archive's bucket failed.
    pub async fn find_way(&mut self) -> Result<bool> {
        // the newest point with all objects may be an earlier one
        let requests = [self.request, RestoreRequest { scope: Scope::Everything, ..self.request }];
        let points: Vec<RecoveryPoint> = requests.iter().filter_map(|one| self.catalog.resolve(*one).ok()).collect();
        let rows = points.iter().flat_map(|point| self.catalog.row_files_of(point)).collect();

        if self.check(points.iter().flat_map(files_of).collect()).await? {
            return Ok(true);
        }
        Ok(!self.archive.other_copies().await.is_empty() && self.check(rows).await?)
    }

    /// Returns whether the archive or the catalog has changed.
    async fn check(&mut self, mut files: Vec<Stored>) -> Result<bool> {
        files.retain(|file| self.checked.insert(file.path.clone()));
        let archive = &self.archive.clone();
        let check =
            |file: Stored| async move { download::find_fault(&archive.bucket, &file).await.map(|fault| (file, fault)) };
        let mut results = futures::stream::iter(files).map(check).buffered(archive.bucket.parallel());

        let mut usable = Vec::new();
        let mut lost = Vec::new();
        while let Some((file, fault)) = results.try_next().await? {
            let Some(what) = fault else {
                usable.extend(self.catalog.is_damaged(&file.path).then_some(file.path));
                continue;
            };
            if self.substitute(&file, &what).await {
                usable.push(file.path);
            // only a partial restore may do without a file of the row log
            } else if !self.catalog.is_damaged(&file.path) && !file.path.as_str().starts_with(names::ROWS) {
                self.findings.push(format!("{} is damaged ({what}), and was not used", file.path));
                lost.push((file.path, what));
            }
        }

        let has_changed = !(usable.is_empty() && lost.is_empty());
        let catalog = self.catalog.clone().without_damage(&usable);
        self.catalog = lost.into_iter().fold(catalog, |catalog, (path, what)| catalog.with_damage(path, what));
        Ok(has_changed)
    }

    /// Reads the file from another copy from now on, if any has it.
    async fn substitute(&mut self, file: &Stored, what: &str) -> bool {
        let archive = self.archive.clone();
        for copy in archive.other_copies().await {
            if let Some(intact) = copy.find_file(file).await {
                self.archive.bucket.substitute(file.path.as_str(), &copy.archive.bucket, intact.path.as_str());
                self.findings.push(format!("{} is damaged ({what}), and was read from {}", file.path, copy.archive));
                return true;
            }
        }
        false
    }

    /// Withdraws the reports about objects that a restore can get, here or in another copy.
    async fn review_objects(&mut self, point: &RecoveryPoint) -> Result<()> {
        let (EndBound::Revision(revision) | EndBound::Time { first: revision, .. }) = point.stop;
        let damaged: Vec<StoredPath> = self.catalog.damaged_objects_at(point.timeline, revision).cloned().collect();
        let archive = &self.archive;
        let lookup = &self.archive.open_lookup(&self.catalog);

        let review = |path: StoredPath| async move {
            let Some(entry) = find_entry(lookup, &path).await else { return Ok(None) };
            is_intact_anywhere(archive, &entry).await.map(|is_intact| is_intact.then_some(path))
        };
        let reviews = futures::stream::iter(damaged).map(review).buffered(archive.bucket.parallel());
        let usable: Vec<Option<StoredPath>> = reviews.try_collect().await?;
        self.catalog = self.catalog.clone().without_damage(usable.iter().flatten());
        Ok(())
    }
}

fn files_of(point: &RecoveryPoint) -> Vec<Stored> {
    std::iter::once(&point.full.taken.stored).chain(point.tail_files()).cloned().collect()
}

async fn find_entry(lookup: &Lookup, path: &StoredPath) -> Option<Entry> {
    let versions = lookup.versions(&names::object_source(path)?).await.ok()?;
    versions.into_iter().find(|entry| entry.stored.path == *path)
}

async fn is_intact_anywhere(archive: &Archive, entry: &Entry) -> Result<bool> {
    if download::find_fault(&archive.bucket, &entry.stored).await?.is_none() {
        return Ok(true);
    }
    for copy in archive.other_copies().await {
        if copy.has_intact(&copy.locate(entry).await.stored).await {
            return Ok(true);
        }
    }
    Ok(false)
}
