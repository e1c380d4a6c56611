//! Reads and writes the files that Milvus 3.0 keeps [in a subfolder](eyrie_milvus_formats::local_storage) of its local storage.

use std::path::PathBuf;

use eyrie_archive::config::MilvusSection;
use eyrie_milvus_formats::local_storage::{
    DEFAULT_SUBFOLDER, MIGRATION_LOCK, NestedFiles, list_subfolders, may_be_nested, subfolder_of,
};
use eyrie_milvus_formats::{Catalog, Generation, Layout, ReleaseFault};
use eyrie_milvus_settings::{EffectiveSettings, read_settings};
use eyrie_object_storage::bucket::Bucket;
use eyrie_text::printable;

/// The subfolder in which a Milvus looks for some of its files, and nowhere else.
#[derive(Clone, Debug)]
pub struct Nesting {
    /// Milvus's local storage.
    folder: PathBuf,
    /// With a final slash.
    subfolder: String,
    files: NestedFiles,
    /// Whether nothing shows where Milvus sees its local storage.
    is_guessed: bool,
}

/// Milvus's bucket with its files wherever any release has them. `known` is the subfolder by Milvus's settings.
pub fn with_nested_files(bucket: &Bucket, known: Option<String>) -> Bucket {
    let Some(folder) = bucket.local_folder() else { return bucket.clone() };
    let mut subfolders = list_subfolders(&folder.to_string_lossy());
    if let Some(known) = known {
        subfolders.retain(|other| *other != known);
        subfolders.insert(1, known);
    }
    bucket.with_subfolders(subfolders, may_be_nested)
}

/// The subfolder of a Milvus with these settings; `None` if they are unknown, or are not those of a local storage.
pub fn subfolder_by_settings(settings: &EffectiveSettings) -> Option<String> {
    if settings.values.is_empty() || settings.get("common.storageType").is_some_and(|kind| kind != "local") {
        return None;
    }
    match settings.get("localStorage.path") {
        Some(path) => subfolder_of(path).filter(|_| path.starts_with('/')),
        None => Some(DEFAULT_SUBFOLDER.to_owned()),
    }
}

/// The subfolder by the settings that the configuration names, if they can be read.
pub fn configured_subfolder(section: &MilvusSection) -> Option<String> {
    let path = section.settings.as_deref()?;
    if !section.objects_at().is_folder() {
        return None;
    }
    subfolder_by_settings(&read_settings(path).ok()?.effective)
}

impl Nesting {
    /// The nesting of the Milvus with these keys on this bucket; `None` if it has none. A subfolder that exists counts before
    /// the `known` one.
    pub fn find(bucket: &Bucket, layout: &Layout, catalog: &Catalog, known: Option<String>) -> Option<Self> {
        let folder = bucket.local_folder()?;
        let is_nesting = layout.generation >= Generation::V3_0 && ReleaseFault::NestsLocalFiles.may_affect(layout);
        // A later release has run here. It would refuse to start on a file that is in both places.
        if !is_nesting || folder.join(MIGRATION_LOCK).exists() {
            return None;
        }

        let own = subfolder_of(&folder.to_string_lossy());
        let candidates = [known.clone(), Some(DEFAULT_SUBFOLDER.to_owned()), own.clone()];
        let sure = candidates.into_iter().flatten().find(|one| folder.join(one).is_dir()).or(known);
        let is_guessed = sure.is_none();
        let subfolder = sure.or(own).unwrap_or_else(|| DEFAULT_SUBFOLDER.to_owned());
        Some(Self { folder, subfolder, files: NestedFiles::of(catalog), is_guessed })
    }

    /// The subfolder, with a final slash.
    pub fn subfolder(&self) -> &str {
        &self.subfolder
    }

    /// Milvus's `localStorage.path`, if it sees the folder under another path than this process.
    pub fn other_path(&self) -> Option<String> {
        let is_own = subfolder_of(&self.folder.to_string_lossy()).as_ref() == Some(&self.subfolder);
        (!is_own).then(|| format!("/{}", self.subfolder.trim_end_matches('/')))
    }

    /// The name of the object at this path below Milvus's local storage, if it is a nested one.
    pub fn name_of<'p>(&self, path: &'p str) -> Option<&'p str> {
        path.strip_prefix(self.subfolder.as_str()).filter(|name| self.files.contains(name))
    }

    /// The bucket as that Milvus sees it.
    pub fn apply(&self, bucket: &Bucket) -> Bucket {
        let files = self.files.clone();
        bucket.with_subfolders(vec![self.subfolder.clone()], move |name| files.contains(name))
    }

    /// The path of an object below Milvus's local storage.
    pub fn locate(&self, name: &str) -> String {
        if self.files.contains(name) { format!("{}{name}", self.subfolder) } else { name.to_owned() }
    }

    /// What the user must check, if nothing shows where Milvus sees its local storage.
    pub fn describe_doubt(&self) -> Option<String> {
        if self.subfolder == DEFAULT_SUBFOLDER || !self.is_guessed {
            return None;
        }

        let folder = printable(self.folder.to_string_lossy().trim_end_matches('/'));
        Some(format!(
            "Milvus 3.0.0 and 3.0.1 use localStorage.path twice in a file's path, so the files with the rows go to \
             {folder}/{}. If Milvus sees {folder} under another path, such as /{DEFAULT_SUBFOLDER} in a container, \
             move these files to that path under {folder} before Milvus loads them",
            printable(&self.subfolder)
        ))
    }
}
