//! Makes sure that the restored Milvus looks for its objects where they are put.

use eyrie_catalog::Entry;
use eyrie_milvus_formats::local_storage::{MIGRATION_LOCK, NestedFiles, is_nesting, strip_subfolder, subfolder_of};
use eyrie_milvus_formats::{Catalog, Layout, ObjectRoot};
use eyrie_object_storage::bucket::BucketUrl;
use eyrie_source::milvus_bucket::elsewhere::INSERT_LOGS;
use eyrie_source::milvus_bucket::local_storage::{Nesting, subfolder_by_settings, with_nested_files};
use eyrie_text::{ArchiveFlags, command, printable};

use super::copies::ArchivedObjects;
use super::inputs::PlanInputs;
use super::milvus::{has_manifests, root_of, runs_release_3};
use crate::render::Operation;
use crate::whole::live_keys::LiveKeys;
use crate::whole::request::ObjectsTarget;

/// The target as the restored Milvus sees it. Where it has the files of a local folder depends on its release.
/// Also returns notes.
pub(super) fn place_objects(
    inputs: &PlanInputs<'_>,
    to: &ObjectsTarget,
    keys: &LiveKeys,
    layouts: &[Layout],
    archived: &mut ArchivedObjects<'_>,
) -> (ObjectsTarget, Vec<String>) {
    let mut notes = Vec::new();
    let request = inputs.request;
    let layout = layouts.iter().find(|layout| runs_release_3(layout, request.changes.as_ref()));
    let (Some(layout), Some(folder)) = (layout, to.bucket.local_folder()) else {
        return (ObjectsTarget { bucket: to.bucket.without_subfolders(), ..to.clone() }, notes);
    };

    let catalog = Catalog::read(&layout.roots, keys.pairs());
    let folder = folder.to_string_lossy().into_owned();
    let known = find_subfolder(inputs, &folder, &catalog, archived);
    let Some(nesting) = Nesting::find(&to.bucket, layout, &catalog, known.clone()) else {
        let known = if request.restores_objects() {
            notes.extend(note_later_release(&folder, layout, &inputs.archive.flags));
            match known {
                Some(subfolder) if !place_second_names(inputs, &subfolder, layout, archived) => {
                    notes.push(note_both_names(&folder, &subfolder));
                    None
                }
                known => known,
            }
        } else {
            known
        };
        return (ObjectsTarget { bucket: with_nested_files(&to.bucket, known), ..to.clone() }, notes);
    };
    let mut at = to.at.clone();
    if request.restores_objects() {
        notes.extend(nesting.describe_doubt());
        if let Some(path) = nesting.other_path() {
            notes.push(format!(
                "Milvus must see the folder {} under the path {}, as its localStorage.path, because Milvus 3.0.0 \
                 and 3.0.1 repeat that path in the names of their files",
                printable(&folder),
                printable(&path)
            ));
            at = at.map(|_| ObjectRoot::folder(&path));
        }
    }
    if has_manifests(&catalog) {
        notes.push(
            "Milvus 3.0.0 and 3.0.1 cannot load segments of storage version 3 from local storage: start a later \
             release on this folder, or restore to a bucket"
                .into(),
        );
    }
    let bucket = nesting.apply(&to.bucket);
    archived.nesting = Some(nesting);
    (ObjectsTarget { bucket, at, ..to.clone() }, notes)
}

/// The keys are of a release that nests its files, but the files are restored for the release that has moved them.
fn note_later_release(folder: &str, layout: &Layout, flags: &ArchiveFlags) -> Option<String> {
    is_nesting(layout).then(|| {
        let folder = printable(folder);
        format!(
            "a later release of Milvus has run on {folder}, so the files go where Milvus 3.0.0 and 3.0.1 do not \
             find them. Start the later release, even if the next steps name another. For the earlier release, \
             set milvus.settings, delete {folder}/{MIGRATION_LOCK}, and run {heal} as soon as etcd is running",
            heal = command!("heal").on(flags)
        )
    })
}

/// Decides on the files that the archive also has in `subfolder`: a release that moves nested files up refuses to
/// start on a file that is in both places. Returns whether a file in the subfolder stands for the object of its name.
fn place_second_names(
    inputs: &PlanInputs<'_>,
    subfolder: &str,
    layout: &Layout,
    archived: &mut ArchivedObjects<'_>,
) -> bool {
    if !archived.has_second_names(subfolder) {
        return true;
    }
    let has_settings = inputs.setup().is_some_and(|setup| subfolder_by_settings(&setup.milvus).is_some());
    if has_settings || is_nesting(layout) {
        archived.abandoned_subfolder = Some(subfolder.to_owned());
        return true;
    }
    // An unknown release may read the subfolder, so the files get both names.
    false
}

fn note_both_names(folder: &str, subfolder: &str) -> String {
    let folder = printable(folder);
    let subfolder = printable(subfolder.trim_end_matches('/'));
    format!(
        "the backup has found rows in the subfolder {subfolder}, so their files are restored both there and to \
         their usual place. If Milvus's localStorage.path is /{subfolder}, Milvus refuses to start on these \
         copies: first move {folder}/{subfolder} out of {folder}"
    )
}

/// The subfolder in which the Milvus that is restored to `folder` may look for its rows, if the archive shows it.
fn find_subfolder(
    inputs: &PlanInputs<'_>,
    folder: &str,
    catalog: &Catalog,
    archived: &ArchivedObjects<'_>,
) -> Option<String> {
    // Other operations start a Milvus of their own.
    if inputs.request.operation() != Operation::Restore {
        return None;
    }
    let setup = inputs.setup().cloned().unwrap_or_default();
    let Some(of_milvus) = subfolder_by_settings(&setup.milvus) else {
        return archived.find_subfolder(&NestedFiles::of(catalog));
    };

    let url = setup.config().ok().and_then(|config| Some(config.milvus?.bucket.url));
    let Some(BucketUrl::File(path)) = url else { return None };
    // A Milvus that saw its folder as the backup did gets the new folder in its settings.
    let is_same = subfolder_of(&path.to_string_lossy()).as_ref() == Some(&of_milvus);
    if is_same && inputs.request.metadata.is_some() { subfolder_of(folder) } else { Some(of_milvus) }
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
