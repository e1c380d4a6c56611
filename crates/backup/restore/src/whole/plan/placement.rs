//! Makes sure that the restored Milvus looks for its objects where they are put.

use eyrie_catalog::Entry;
use eyrie_milvus_formats::local_storage::{MIGRATION_LOCK, NestedFiles, is_nesting, strip_subfolder, subfolder_of};
use eyrie_milvus_formats::{Catalog, Layout, ObjectRoot};
use eyrie_object_storage::bucket::BucketUrl;
use eyrie_source::milvus_bucket::elsewhere::INSERT_LOGS;
use eyrie_source::milvus_bucket::local_storage::{Nesting, subfolder_by_settings, with_nested_files};
use eyrie_text::{command, printable};

use super::copies::ArchivedObjects;
use super::milvus::{has_manifests, root_of, runs_release_3};
use super::planner::Planner;
use crate::render::Operation;
use crate::whole::live_keys::LiveKeys;
use crate::whole::request::ObjectsTarget;

impl Planner<'_> {
    /// The target as the restored Milvus sees it. Where it has the files of a local folder depends on its release.
    pub(super) fn place_objects(
        &mut self,
        to: &ObjectsTarget,
        keys: &LiveKeys,
        layouts: &[Layout],
        archived: &mut ArchivedObjects<'_>,
    ) -> ObjectsTarget {
        let request = self.request;
        let layout = layouts.iter().find(|layout| runs_release_3(layout, request.changes.as_ref()));
        let (Some(layout), Some(folder)) = (layout, to.bucket.local_folder()) else {
            return ObjectsTarget { bucket: to.bucket.without_subfolders(), ..to.clone() };
        };

        let catalog = Catalog::read(&layout.roots, keys.pairs());
        let folder = folder.to_string_lossy().into_owned();
        let known = self.find_subfolder(&folder, &catalog, archived);
        let Some(nesting) = Nesting::find(&to.bucket, layout, &catalog, known.clone()) else {
            let known = if request.restores_objects() {
                self.note_later_release(&folder, layout);
                known.and_then(|subfolder| self.place_second_names(&folder, subfolder, layout, archived))
            } else {
                known
            };
            return ObjectsTarget { bucket: with_nested_files(&to.bucket, known), ..to.clone() };
        };
        let mut at = to.at.clone();
        if request.restores_objects() {
            self.notes.extend(nesting.describe_doubt());
            if let Some(path) = nesting.other_path() {
                self.notes.push(format!(
                    "Milvus must see the folder {} under the path {}, as its localStorage.path, because Milvus 3.0.0 \
                     and 3.0.1 repeat that path in the names of their files",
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
        archived.nesting = Some(nesting);
        ObjectsTarget { bucket, at, ..to.clone() }
    }

    /// The keys are of a release that nests its files, but the files are restored for the release that has moved them.
    fn note_later_release(&mut self, folder: &str, layout: &Layout) {
        if is_nesting(layout) {
            let folder = printable(folder);
            self.notes.push(format!(
                "a later release of Milvus has run on {folder}, so the files go where Milvus 3.0.0 and 3.0.1 do not \
                 find them. Start the later release, even if the next steps name another. For the earlier release, \
                 set milvus.settings, delete {folder}/{MIGRATION_LOCK}, and run {heal} as soon as etcd is running",
                heal = command!("heal")
            ));
        }
    }

    /// Decides on the files that the archive also has in `subfolder`: a release that moves nested files up refuses to
    /// start on a file that is in both places. Returns the subfolder if a file there stands for the object of its name.
    fn place_second_names(
        &mut self,
        folder: &str,
        subfolder: String,
        layout: &Layout,
        archived: &mut ArchivedObjects<'_>,
    ) -> Option<String> {
        if !archived.has_second_names(&subfolder) {
            return Some(subfolder);
        }
        let has_settings = self.setup().is_some_and(|setup| subfolder_by_settings(&setup.milvus).is_some());
        if has_settings || is_nesting(layout) {
            archived.abandoned_subfolder = Some(subfolder.clone());
            return Some(subfolder);
        }

        // An unknown release may read the subfolder, so the files get both names.
        let (folder, subfolder) = (printable(folder), printable(subfolder.trim_end_matches('/')));
        self.notes.push(format!(
            "the backup has found rows in the subfolder {subfolder}, so their files are restored both there and to \
             their usual place. If Milvus's localStorage.path is /{subfolder}, Milvus refuses to start on these \
             copies: first move {folder}/{subfolder} out of {folder}"
        ));
        None
    }

    /// The subfolder in which the Milvus that is restored to `folder` may look for its rows, if the archive shows it.
    fn find_subfolder(&self, folder: &str, catalog: &Catalog, archived: &ArchivedObjects<'_>) -> Option<String> {
        // Other operations start a Milvus of their own.
        if self.request.operation() != Operation::Restore {
            return None;
        }
        let setup = self.setup().cloned().unwrap_or_default();
        let Some(of_milvus) = subfolder_by_settings(&setup.milvus) else {
            return archived.find_subfolder(&NestedFiles::of(catalog));
        };

        let url = setup.config().ok().and_then(|config| Some(config.milvus?.bucket.url));
        let Some(BucketUrl::File(path)) = url else { return None };
        // A Milvus that saw its folder as the backup did gets the new folder in its settings.
        let is_same = subfolder_of(&path.to_string_lossy()).as_ref() == Some(&of_milvus);
        if is_same && self.request.metadata.is_some() { subfolder_of(folder) } else { Some(of_milvus) }
    }
}

impl ArchivedObjects<'_> {
    /// The source's object root. The archive may also have files in its subfolders under the names of objects.
    pub(super) fn guess_root(&self) -> ObjectRoot {
        let first = root_of(&self.index);
        let prefix = first.prefix();
        let ends = std::iter::once(0).chain(prefix.match_indices('/').map(|(slash, _)| slash + 1));
        let mut above = ends.filter(|end| *end < prefix.len()).filter_map(|end| prefix.get(..end));
        let has_rows = |root: &&str| {
            let folder = format!("{root}{INSERT_LOGS}/");
            let mut logs = self.index.below(&folder);
            logs.any(|entry| self.is_of_revision(&entry))
        };
        above.find(has_rows).map_or(first, ObjectRoot::bucket)
    }

    /// The name of the object that is restored in place of this file of a subfolder.
    pub(super) fn name_of_nested<'p>(&self, path: &'p str) -> Option<&'p str> {
        match &self.nesting {
            Some(nesting) => nesting.name_of(path),
            None => strip_subfolder(path, self.abandoned_subfolder.as_deref()?),
        }
    }

    /// Whether this subfolder has files of the revision under the names of objects.
    fn has_second_names(&self, subfolder: &str) -> bool {
        let is_nested = |entry: &Entry| strip_subfolder(entry.source.as_str(), subfolder).is_some();
        self.index.below(subfolder).any(|entry| is_nested(&entry) && self.is_of_revision(&entry))
    }

    /// The subfolder in which the backup has found all nested insert logs.
    fn find_subfolder(&self, nested: &NestedFiles) -> Option<String> {
        let index = &self.index;
        let folder = format!("{INSERT_LOGS}/");
        let is_nested = |entry: &Entry| self.is_of_revision(entry) && nested.contains(entry.source.as_str());
        let first = index.below(&folder).find(is_nested)?.source;

        let used = self.used();
        let subfolders = used.filter_map(|entry| entry.source.as_str().strip_suffix(first.as_str()).map(str::to_owned));
        let mut subfolders = subfolders.filter(|subfolder| subfolder.ends_with('/'));
        subfolders.find(|subfolder| {
            let is_there = |entry: Entry| index.get(&format!("{subfolder}{}", entry.source.as_str())).is_some();
            index.below(&folder).filter(is_nested).all(is_there)
        })
    }
}
