//! Makes sure that the restored Milvus looks for its objects where they are put.

use eyrie_archive::{Entry, Index, UnixMillis};
use eyrie_milvus::local_storage::{NestedFiles, subfolder_of};
use eyrie_milvus::{Catalog, Layout, ObjectRoot};
use eyrie_object_storage::bucket::BucketUrl;
use eyrie_repository::milvus_bucket::elsewhere::INSERT_LOGS;
use eyrie_repository::milvus_bucket::local_storage::{Nesting, subfolder_by_settings, with_nested_files};
use eyrie_text::printable;

use super::milvus::{has_manifests, root_of, runs_release_3};
use super::object_choice::IndexAtPoint;
use super::planner::Planner;
use super::point::revision_of;
use crate::render::Operation;
use crate::whole::live_keys::LiveKeys;
use crate::whole::request::{ObjectMode, ObjectsTarget};

impl Planner<'_> {
    /// The target as the restored Milvus sees it. Where it has the files of a local folder depends on its release.
    pub(super) async fn place_objects(
        &mut self,
        keys: &LiveKeys,
        layouts: &[Layout],
        at_point: &mut IndexAtPoint,
        at_ms: UnixMillis,
    ) -> Option<ObjectsTarget> {
        let request = self.request;
        let to = request.objects.to()?;
        let layout = layouts.iter().find(|layout| runs_release_3(layout, request.changes.as_ref()));
        let (Some(layout), Some(folder)) = (layout, to.bucket.local_folder()) else {
            return Some(ObjectsTarget { bucket: to.bucket.without_subfolders(), ..to.clone() });
        };

        let catalog = Catalog::read(&layout.roots, keys.pairs());
        let folder = folder.to_string_lossy().into_owned();
        let known = self.find_subfolder(&folder, &catalog, &at_point.index, at_ms).await;
        let Some(nesting) = Nesting::find(&to.bucket, layout, &catalog, known.clone()) else {
            return Some(ObjectsTarget { bucket: with_nested_files(&to.bucket, known), ..to.clone() });
        };
        let mut at = to.at.clone();
        if matches!(request.objects, ObjectMode::Restore(_)) {
            self.notes.extend(nesting.describe_doubt());
            if let Some(path) = nesting.other_path() {
                self.notes.push(format!(
                    "Milvus must see {} as {}, its localStorage.path: Milvus 3.0.0 and 3.0.1 repeat that path in the \
                     names of their files",
                    printable(&folder),
                    printable(&path)
                ));
                at = at.map(|_| ObjectRoot::folder(&path));
            }
        }
        if has_manifests(&catalog) {
            self.notes.push(
                "Milvus 3.0.0 and 3.0.1 cannot load segments of storage version 3 from local storage: start a later \
                 release on this folder, or restore to a bucket"
                    .into(),
            );
        }
        let bucket = nesting.apply(&to.bucket);
        at_point.nesting = Some(nesting);
        Some(ObjectsTarget { bucket, at, ..to.clone() })
    }

    /// The source's object root. The archive may also have files in its subfolders under the names of objects.
    pub(super) fn guess_root(&self, index: &Index) -> ObjectRoot {
        let first = root_of(index);
        let prefix = first.prefix();
        let ends = std::iter::once(0).chain(prefix.match_indices('/').map(|(slash, _)| slash + 1));
        let mut above = ends.filter(|end| *end < prefix.len()).filter_map(|end| prefix.get(..end));
        let has_rows = |root: &&str| {
            let folder = format!("{root}{INSERT_LOGS}/");
            let mut logs = index.below(&folder);
            logs.any(|entry| self.is_in_use(&entry))
        };
        above.find(has_rows).map_or(first, ObjectRoot::bucket)
    }

    /// The subfolder in which the Milvus that is restored to `folder` may look for its rows, if the archive shows it.
    async fn find_subfolder(
        &self,
        folder: &str,
        catalog: &Catalog,
        index: &Index,
        at_ms: UnixMillis,
    ) -> Option<String> {
        // Other operations start a Milvus of their own.
        if self.request.operation() != Operation::Restore {
            return None;
        }
        let setup = self.archive.read_setup(self.catalog, self.point.timeline, at_ms).await;
        let setup = setup.ok().flatten().unwrap_or_default();
        let Some(of_milvus) = subfolder_by_settings(&setup.milvus) else {
            return self.find_archived_subfolder(&NestedFiles::of(catalog), index);
        };

        let url = setup.config().ok().and_then(|config| Some(config.milvus?.bucket.url));
        let Some(BucketUrl::File(path)) = url else { return None };
        // A Milvus that saw its folder as the backup did gets the new folder in its settings.
        let is_same = subfolder_of(&path.to_string_lossy()).as_ref() == Some(&of_milvus);
        if is_same && self.request.metadata.is_some() { subfolder_of(folder) } else { Some(of_milvus) }
    }

    /// The subfolder in which the backup has found all nested insert logs.
    fn find_archived_subfolder(&self, nested: &NestedFiles, index: &Index) -> Option<String> {
        let folder = format!("{INSERT_LOGS}/");
        let is_nested = |entry: &Entry| self.is_in_use(entry) && nested.contains(entry.source.as_str());
        let first = index.below(&folder).find(is_nested)?.source;

        let used = index.entries().filter(|entry| self.is_in_use(entry));
        let subfolders = used.filter_map(|entry| entry.source.as_str().strip_suffix(first.as_str()).map(str::to_owned));
        let mut subfolders = subfolders.filter(|subfolder| subfolder.ends_with('/'));
        subfolders.find(|subfolder| {
            let is_there = |entry: Entry| index.get(&format!("{subfolder}{}", entry.source.as_str())).is_some();
            index.below(&folder).filter(is_nested).all(is_there)
        })
    }

    fn is_in_use(&self, entry: &Entry) -> bool {
        entry.is_used_at(self.point.timeline, revision_of(self.point))
    }
}
