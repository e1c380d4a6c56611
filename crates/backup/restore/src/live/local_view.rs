//! Sees a local storage as its release of Milvus does, and finds the files that are where another release has them.

use std::path::Path;

use eyrie_archive::Result;
use eyrie_milvus_formats::damage::{DamagedCollection, DamagedFile, Fault};
use eyrie_milvus_formats::instance::Instance;
use eyrie_milvus_formats::local_storage::{LocalLayout, MIGRATION_LOCK, is_nesting, may_be_nested, strip_subfolder};
use eyrie_source::milvus_bucket::MilvusBucket;
use eyrie_source::milvus_bucket::elsewhere::INSERT_LOGS;
use eyrie_source::milvus_bucket::local_storage::Nesting;
use eyrie_text::printable;
use futures::TryStreamExt;
use serde::Serialize;

use super::archived::ArchivedFiles;

/// What to do about files that are both in their place and in a subfolder. It loses no file, whichever copy is damaged.
const DUPLICATES_REMEDY: &str = "copy the subfolder's content up without overwriting any file (cp -aln, as the files' \
                                 owner). If that succeeds, move the subfolder out of Milvus's folder. Keep the \
                                 subfolder: it may have the only intact copy of a file";

/// A file of a local storage that counts as missing, because it is where another release of Milvus reads it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct MisplacedFile {
    /// The name of its collection.
    pub collection: String,
    /// The file's name as an object.
    pub path: String,
    /// Where it is, below Milvus's folder.
    pub found_at: String,
}

/// Milvus's bucket for one check.
pub(super) struct LocalView {
    /// The view has each file only where Milvus reads it, if that is known.
    pub(super) milvus: MilvusBucket,
    /// Why it may have a file that Milvus does not find.
    pub(super) doubt: Option<String>,
    /// The subfolders that may have a misplaced file.
    subfolders: Vec<String>,
    /// The subfolders whose files Milvus may move up at its next start.
    emptied_at_start: Vec<String>,
}

impl LocalView {
    pub(super) fn of(milvus: &MilvusBucket, instances: &[Instance]) -> Self {
        let anywhere = &milvus.bucket;
        let mut view =
            Self { milvus: milvus.clone(), doubt: None, subfolders: Vec::new(), emptied_at_start: Vec::new() };
        let (Some(folder), Some(first)) = (anywhere.local_folder(), instances.first()) else { return view };

        let is_migrated = folder.join(MIGRATION_LOCK).exists();
        let layouts: Vec<_> = instances.iter().map(|one| LocalLayout::of(&one.layout, is_migrated)).collect();
        let known = milvus.subfolder.clone();
        // Only for Milvus 3.0 does the layout depend on the lock file.
        if is_migrated && LocalLayout::of(&first.layout, false) != LocalLayout::Plain {
            let may_be_own = |one: &&String| known.as_ref().map_or(!one.is_empty(), |known| known == *one);
            view.emptied_at_start = anywhere.subfolders().iter().filter(may_be_own).cloned().collect();
        }

        if layouts.iter().all(|layout| *layout == LocalLayout::Plain) {
            view.milvus.bucket = anywhere.without_subfolders();
        } else if layouts == [LocalLayout::Nested]
            && let Some(nesting) = Nesting::find(anywhere, &first.layout, &first.catalog, known.clone())
        {
            view.milvus.bucket = nesting.apply(anywhere);
            view.doubt = known.and_then(|known| describe_other_subfolder(&nesting, &known));
        } else {
            view.doubt = describe_unknown_layout(&folder, anywhere.subfolders(), instances, is_migrated);
            return view;
        }
        view.subfolders = anywhere.subfolders().to_vec();
        view
    }

    /// The missing files that are in another subfolder, and do not have another size than their archived copy.
    pub(super) async fn find_misplaced(
        &self,
        damaged: &[DamagedCollection],
        archived: Option<&ArchivedFiles>,
    ) -> Result<Vec<MisplacedFile>> {
        let mut all = Vec::new();
        for collection in damaged {
            let files: Vec<&DamagedFile> = collection.files().collect();
            for file in files {
                let archived_len = archived.and_then(|archived| archived.size(&file.path));
                if let Some(found_at) = self.locate(file, archived_len).await? {
                    all.push(MisplacedFile { collection: collection.name.clone(), path: file.path.clone(), found_at });
                }
            }
        }
        Ok(all)
    }

    /// Describes a file that is both in its place and in a subfolder, if that can keep Milvus from starting.
    pub(super) async fn describe_duplicate(&self) -> Result<Option<String>> {
        let real = self.milvus.bucket.without_subfolders();
        for subfolder in &self.emptied_at_start {
            let mut listed = real.list(subfolder);
            while let Some(entry) = listed.try_next().await? {
                if let Some(name) = strip_subfolder(&entry.key, subfolder)
                    && real.stat(name).await?.is_some()
                {
                    return Ok(Some(format!(
                        "the file {} is also in the subfolder {}. If that subfolder repeats localStorage.path, a \
                         later Milvus than 3.0.1 refuses to start. Before it starts, {DUPLICATES_REMEDY}",
                        printable(name),
                        printable(subfolder)
                    )));
                }
            }
        }
        Ok(None)
    }

    async fn locate(&self, file: &DamagedFile, archived_len: Option<u64>) -> Result<Option<String>> {
        if file.fault != Fault::Missing || !may_be_nested(&file.path) {
            return Ok(None);
        }
        let real = self.milvus.bucket.without_subfolders();
        for subfolder in &self.subfolders {
            let place = format!("{subfolder}{}", file.path);
            if real.stat(&place).await?.is_some_and(|stat| archived_len.is_none_or(|len| len == stat.len)) {
                return Ok(Some(place));
            }
        }
        Ok(None)
    }
}

/// The files are in another subfolder than Milvus's settings name.
fn describe_other_subfolder(nesting: &Nesting, known: &str) -> Option<String> {
    (nesting.subfolder() != known).then(|| {
        format!(
            "Milvus's rows are in the subfolder {}, but according to localStorage.path, Milvus reads them in {}: \
             rename the first subfolder, or correct milvus.settings",
            printable(nesting.subfolder()),
            printable(known)
        )
    })
}

fn describe_unknown_layout(
    folder: &Path,
    subfolders: &[String],
    instances: &[Instance],
    is_migrated: bool,
) -> Option<String> {
    if is_migrated {
        // A stopped one may be about to be replaced by the later release, as after a restore.
        let is_downgraded = instances.iter().any(|one| one.is_running() && is_nesting(&one.layout));
        return is_downgraded.then(|| {
            format!(
                "Milvus 3.0.0 or 3.0.1 is running on a folder whose files were moved by a later release: start the \
                 later release again, or delete {} and run `heal` with the same configuration",
                folder.join(MIGRATION_LOCK).display()
            )
        });
    }

    let nested = subfolders.iter().find(|one| !one.is_empty() && folder.join(one).join(INSERT_LOGS).is_dir())?;
    Some(format!(
        "rows are in the subfolder {}, where Milvus 3.0.0 and 3.0.1 keep them. It is not known whether this Milvus \
         reads them there. Load a collection; if that fails, move the content of the subfolder up to {}. If \
         Milvus refuses to start because files are in both places, {DUPLICATES_REMEDY}",
        printable(nested),
        folder.display()
    ))
}
