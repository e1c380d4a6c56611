//! Snapshots of Milvus collections. Their files contain absolute paths that include the object root.
//!
//! ```text
//! same root ────────────▶ restore key and files unmodified; without the JSON file, neither
//! another root ─────────▶ restore key and files with new paths; if a file can't be changed, only the original files
//! older Milvus release ─▶ restore neither
//! ```
//! A key without its files would block Milvus's garbage collection; files without a key are harmless.

use std::collections::{BTreeMap, BTreeSet};

use eyrie_archive::damage::is_damage;
use eyrie_archive::findings::Warning;
use eyrie_archive::{Error, Result};
use eyrie_catalog::{Entry, Index, Line, Sha256, SourcePath};
use eyrie_milvus_formats::{Catalog, Key, ObjectRef, ObjectRoot, References, SnapshotPart};
use eyrie_paged::PagedList;
use eyrie_text::printable;
use futures::{StreamExt, TryStreamExt};

use super::documents::DocumentSource;
use super::objects::ObjectTarget;

/// How the snapshots of a Milvus instance are restored.
#[derive(Debug, Default)]
pub(super) struct MilvusSnapshots {
    /// Keys that are not restored.
    pub(super) left_out: BTreeSet<Key>,
    /// Files restored with new paths.
    moved: Vec<MovedFile>,
    /// The name of each restored snapshot, and the objects without which Milvus cannot restore it.
    needs: Vec<(String, PagedList<String>)>,
}

/// Files restored with new paths, by their names in the archive.
pub(in crate::whole) type MovedFiles = BTreeMap<SourcePath, MovedFile>;

/// A file that contains paths.
#[derive(Debug, Clone)]
pub(in crate::whole) struct MovedFile {
    part: SnapshotPart,
    from: ObjectRoot,
    to: ObjectRoot,
    pub(in crate::whole) archived: Entry,
    restored: Entry,
}

impl MilvusSnapshots {
    /// Leaves out all snapshots.
    pub(super) fn none(references: &mut References) -> Self {
        let mut all = Self::default();
        for (key, _) in references.snapshots() {
            all.leave_out(key, references);
        }
        all
    }

    /// Adapts snapshots to another root. Adds a note for each that is left out.
    pub(super) async fn moved(
        references: &mut References,
        catalog: &Catalog,
        source: &DocumentSource<'_>,
        target: &ObjectTarget,
        notes: &mut Vec<String>,
    ) -> Result<Self> {
        let mut all = Self::default();
        for (key, files) in references.snapshots() {
            let name = catalog.name_of_snapshot(&key);
            match move_files(&files, source, target).await? {
                Ok(moved) => all.moved.extend(moved),
                Err(why) if files.iter().all(|file| source.entry(&file.path).is_some()) => {
                    notes.push(format!("snapshot {name} is not restored; its files are restored unmodified: {why}"));
                    all.left_out.insert(key);
                }
                Err(why) => {
                    notes.push(format!("snapshot {name} is not restored: {why}"));
                    all.leave_out(key, references);
                }
            }
        }

        if let Some(path) = target.at.local_path()
            && !all.moved.is_empty()
        {
            notes.push(format!(
                "Milvus can restore its snapshots only with {} as its localStorage.path, since their files contain \
                 that path. In a container, mount the restored folder there",
                printable(&path)
            ));
        }
        Ok(all)
    }

    /// Leaves out the snapshots whose JSON file is missing, each with a note.
    pub(super) async fn existing(
        references: &mut References,
        catalog: &Catalog,
        source: &DocumentSource<'_>,
        notes: &mut Vec<String>,
    ) -> Result<Self> {
        let mut all = Self::default();
        for (key, files) in references.snapshots() {
            let Some(description) = files.first() else { continue };
            if source.read(&description.path).await?.is_none() {
                let name = catalog.name_of_snapshot(&key);
                notes.push(format!("snapshot {name} is not restored: {}: the file is missing", description.path));
                all.leave_out(key, references);
            }
        }
        Ok(all)
    }

    /// Reads which objects the restored snapshots name. The keys may name others, as after the rebuild of an index.
    pub(super) async fn read_needs(
        &mut self,
        references: &References,
        catalog: &Catalog,
        source: &DocumentSource<'_>,
        target: &ObjectTarget,
    ) -> Result<()> {
        for (key, files) in references.snapshots() {
            let Some((description, segments)) = files.split_first() else { continue };
            if self.left_out.contains(&key) {
                continue;
            }

            let mut paths = PagedList::new();
            for object in references.listed(&description.name) {
                paths.extend(references.listed(&object.name).map(|of_manifest| of_manifest.path));
                paths.push(object.path);
            }
            let json = source.read(&description.path).await?.unwrap_or_default();
            if let Ok(part) = SnapshotPart::segment_of(&json) {
                for batch in segments.chunks(source.parallel().max(1)) {
                    let reads: Vec<_> = batch.iter().map(|file| list_files(&file.path, part, source, target)).collect();
                    let of_segments = futures::future::try_join_all(reads).await?;
                    paths.extend(of_segments.into_iter().flatten());
                }
            }
            self.needs.push((catalog.name_of_snapshot(&key), paths));
        }
        Ok(())
    }

    /// A warning for each snapshot that names an object which the bucket will not have.
    pub(super) fn list_incomplete(&self, will_exist: impl Fn(&str) -> bool) -> Vec<Warning> {
        let warnings = self.needs.iter().filter_map(|(name, paths)| {
            let example = paths.iter().find(|path| !will_exist(path))?;
            Some(Warning::SnapshotIncomplete { name: name.clone(), example })
        });
        warnings.collect()
    }

    fn leave_out(&mut self, key: Key, references: &mut References) {
        let raw = key.print(references.roots());
        references.delete(raw.as_bytes());
        self.left_out.insert(key);
    }
}

/// Combines the files of all instances, and updates the index to their restored content.
pub(super) fn list_moved_files<'s>(all: impl Iterator<Item = &'s MilvusSnapshots>, index: &mut Index) -> MovedFiles {
    let files: Vec<&MovedFile> = all.flat_map(|snapshots| &snapshots.moved).collect();
    let lines: Vec<Line> = files.iter().map(|file| Line::Mirrored(file.restored.clone())).collect();
    index.take(lines);
    files.into_iter().map(|file| (file.archived.source.clone(), file.clone())).collect()
}

/// The objects that the file of one segment names, by their names in the archive.
async fn list_files(
    path: &str,
    part: SnapshotPart,
    source: &DocumentSource<'_>,
    target: &ObjectTarget,
) -> Result<Vec<String>> {
    let bytes = match source.read(path).await {
        // the copy reports it
        Err(error) if is_damage(&error) => None,
        read => read?,
    };
    let root = if matches!(source, DocumentSource::Bucket(_)) { &target.at } else { &target.from };
    let files = bytes.map(|bytes| part.list_files(&bytes, root)).unwrap_or_default();
    Ok(files.into_iter().map(|file| format!("{}{file}", target.from.prefix())).collect())
}

/// The files of one snapshot adapted to another root, or the reason why that is impossible.
async fn move_files(
    files: &[ObjectRef],
    source: &DocumentSource<'_>,
    target: &ObjectTarget,
) -> Result<Result<Vec<MovedFile>, String>> {
    let Some((description, segments)) = files.split_first() else { return Ok(Ok(Vec::new())) };
    let Some(json) = source.read(&description.path).await? else {
        return Ok(Err(format!("{}: the file is missing", description.path)));
    };
    let of_segment = match SnapshotPart::segment_of(&json) {
        Ok(part) => part,
        Err(why) => return Ok(Err(format!("{}: {why}", description.path))),
    };
    let parts = segments.iter().map(|one| (one, of_segment)).chain([(description, SnapshotPart::Description)]);
    let moves = parts.map(|(one, part)| async move {
        let moved = match source.read(&one.path).await? {
            Some(bytes) => part.moved(&bytes, &target.from, &target.at).map_err(|error| error.to_string()),
            None => Err("the file is missing".into()),
        };
        let moved = moved.and_then(|moved| match (moved, source.entry(&one.path)) {
            (None, _) => Ok(None),
            (Some(bytes), Some(archived)) => Ok(Some(MovedFile::new(part, target, &archived, &bytes))),
            // files can't be changed if none are copied
            (Some(_), None) => Err("it refers to the old location of the objects".into()),
        });
        Ok::<_, Error>(moved.map_err(|why| format!("{}: {why}", one.path)))
    });
    let moved: Vec<Result<Option<MovedFile>, String>> =
        futures::stream::iter(moves).buffered(source.parallel()).try_collect().await?;
    Ok(moved.into_iter().filter_map(Result::transpose).collect())
}

impl MovedFile {
    fn new(part: SnapshotPart, target: &ObjectTarget, archived: &Entry, moved: &[u8]) -> Self {
        let restored = Entry {
            len: moved.len() as u64,
            hash: Sha256::of(moved).into(),
            content_sha256: None,
            blocks: None,
            ..archived.clone()
        };
        Self { part, from: target.from.clone(), to: target.at.clone(), archived: archived.clone(), restored }
    }

    /// The restored content for the archived one; `None` if that is not what was planned.
    pub(in crate::whole) fn restored(&self, archived: &[u8]) -> Option<Vec<u8>> {
        let moved = self.part.moved(archived, &self.from, &self.to).ok()??;
        self.restored.hash.matches(&moved).then_some(moved)
    }
}
