//! Reads and writes the files of Milvus's bucket: compares them with the archive's hashes, and copies them back.

use std::collections::BTreeSet;
use std::fs::Permissions;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use eyrie_archive::config::Config;
use eyrie_archive::damage::is_damage;
use eyrie_archive::{Error, Result};
use eyrie_basics::UnixMillis;
use eyrie_catalog::Entry;
use eyrie_milvus_formats::ObjectRef;
use eyrie_object_storage::bucket::{BucketUrl, CopyCheck};
use eyrie_object_storage::owner::Owner;
use eyrie_object_storage::progress::Reporter;
use eyrie_source::milvus_bucket::MilvusBucket;
use eyrie_source::milvus_bucket::local_storage::Nesting;
use eyrie_source::milvus_bucket::own_names::REPLACED;
use futures::{StreamExt, TryStreamExt};

use super::HealRequest;
use super::copies::FoundCopies;
use super::plan::PlannedCopy;
use crate::live::{ArchivedFiles, Checked, DamagedCollection, DamagedFile, Fault};
use crate::whole::replace_object;

/// Copies files from the archive.
pub(super) struct Copier<'a> {
    pub(super) config: &'a Config,
    pub(super) archived: &'a ArchivedFiles,
    pub(super) milvus: &'a MilvusBucket,
    /// The nesting of `milvus`.
    pub(super) nesting: Option<&'a Nesting>,
}

/// What was copied.
#[derive(Debug, Default)]
pub(super) struct Copied {
    pub(super) files: u64,
    pub(super) bytes: u64,
    /// The paths whose copies in the archive failed their verification. They were not written.
    pub(super) damaged: Vec<String>,
    /// Messages about files that Milvus may not be allowed to read.
    pub(super) unreadable: Vec<String>,
}

enum CopyOutcome {
    Written,
    /// Milvus or another process has written the file since the check.
    Superseded,
    Damaged,
}

impl Copier<'_> {
    pub(super) async fn copy_all(
        &self,
        planned: &[PlannedCopy],
        found: &FoundCopies,
        reporter: &Reporter,
    ) -> Result<Copied> {
        if let Some(root) = self.local_root()
            && !planned.is_empty()
            && let Some(owner) = Owner::nearest(root).filter(Owner::needs_handover)
        {
            owner.create_folder(root).map_err(|cause| Error::local("create", root, cause))?;
        }

        let new_folders = self.missing_folders(planned);
        let mut copies = Vec::new();
        for copy in planned {
            if let Some(Ok(entry)) = found.get(&copy.path) {
                reporter.found(1, entry.len);
                copies.push(self.copy(copy, entry, reporter));
            }
        }
        if !copies.is_empty() {
            reporter.step("copying files from the archive");
        }

        let mut copied = Copied::default();
        let mut copies = futures::stream::iter(copies).buffer_unordered(self.milvus.parallel);
        while let Some((copy, outcome)) = copies.try_next().await? {
            reporter.done(1, copy.bytes);
            match outcome {
                CopyOutcome::Written => {
                    copied.files += 1;
                    copied.bytes += copy.bytes;
                    copied.unreadable.extend(self.grant_access(&copy.path, &new_folders).err());
                }
                CopyOutcome::Superseded => {}
                CopyOutcome::Damaged => copied.damaged.push(copy.path.clone()),
            }
        }
        Ok(copied)
    }

    async fn copy<'p>(
        &self,
        copy: &'p PlannedCopy,
        entry: &Entry,
        reporter: &Reporter,
    ) -> Result<(&'p PlannedCopy, CopyOutcome)> {
        let bucket = &self.milvus.bucket;
        let found_bytes = bucket.stat(&copy.path).await?.map(|stat| stat.len);
        if found_bytes.is_some() && found_bytes != copy.found_bytes {
            return Ok((copy, CopyOutcome::Superseded));
        }
        // at equal sizes, the archive's copy may be the damaged one
        if found_bytes == Some(entry.len) {
            let kept =
                format!("{}{REPLACED}/{}/{}", self.milvus.objects_at.prefix(), UnixMillis::now().unsigned(), copy.path);
            bucket.copy_from(bucket, &copy.path, &kept, CopyCheck::Length).await?;
            reporter.info(format!("the current content of {} is kept as {kept}", copy.path));
        }

        // never a copy within the store: Milvus could read that before it is verified
        let replace = |from, entry| async move { replace_object(&from, &entry, bucket, &copy.path).await };
        match self.archived.places().await.read_anywhere(entry, replace).await {
            Ok(_) => Ok((copy, CopyOutcome::Written)),
            Err(error) if is_damage(&error) => Ok((copy, CopyOutcome::Damaged)),
            Err(error) => Err(error),
        }
    }

    /// Milvus's folder, if it has local storage.
    fn local_root(&self) -> Option<&Path> {
        match &self.config.milvus.as_ref()?.bucket.url {
            BucketUrl::File(root) => Some(root),
            _ => None,
        }
    }

    /// The path of a file below Milvus's folder.
    fn locate(&self, path: &str) -> String {
        self.nesting.map_or_else(|| path.to_owned(), |nesting| nesting.locate(path))
    }

    /// The local folders that these copies will create.
    fn missing_folders(&self, planned: &[PlannedCopy]) -> BTreeSet<PathBuf> {
        let Some(root) = self.local_root() else { return BTreeSet::new() };
        let files: Vec<String> = planned.iter().map(|copy| self.locate(&copy.path)).collect();
        let folders = files.iter().flat_map(|file| Path::new(file).ancestors().skip(1));
        folders.map(|folder| root.join(folder)).filter(|folder| !folder.exists()).collect()
    }

    /// Gives a new local file and its new folders the permissions of the folder above them, and checks that the file has got
    /// the owner of Milvus's folder.
    fn grant_access(&self, path: &str, new_folders: &BTreeSet<PathBuf>) -> Result<(), String> {
        let Some(root) = self.local_root() else { return Ok(()) };
        let file = root.join(self.locate(path));
        let adopt = || -> std::io::Result<()> {
            let created: Vec<&Path> =
                file.ancestors().take_while(|one| *one == file || new_folders.contains(*one)).collect();
            let above = std::fs::metadata(file.ancestors().nth(created.len()).unwrap_or(root))?;
            let own = rustix::process::geteuid().as_raw();
            let owner = std::fs::metadata(root)?;

            for entry in created {
                let mode = above.mode() & if entry == file { 0o666 } else { 0o777 };
                std::fs::set_permissions(entry, Permissions::from_mode(mode))?;
            }
            if owner.uid() != own && std::fs::symlink_metadata(&file)?.uid() == own {
                return Err(std::io::ErrorKind::PermissionDenied.into());
            }
            Ok(())
        };
        adopt().map_err(|cause| {
            format!(
                "{path} has a different owner than {} ({cause}): change the file's owner to the user that runs Milvus",
                root.display()
            )
        })
    }
}

/// The damage that the check has found, and the files whose hashes differ from the archive's.
pub(super) async fn add_changed(
    checked: &Checked,
    milvus: &MilvusBucket,
    archived: &ArchivedFiles,
    request: &HealRequest,
    reporter: &Reporter,
) -> Result<Vec<DamagedCollection>> {
    reporter.step("reading Milvus's files");
    let known: BTreeSet<&str> = checked.report.files().map(|file| file.path.as_str()).collect();
    let mut damaged = Vec::new();
    let mut skipped = 0;
    for instance in &checked.instances {
        let mut comparisons = Vec::new();
        for object in instance.needed() {
            let name = object.collection.map(|id| instance.catalog.name_of(id)).unwrap_or_default();
            if known.contains(object.path.as_str()) || !request.includes(&name) {
                continue;
            }
            let Some(entry) = archived.in_use(&object.path) else {
                skipped += 1;
                continue;
            };
            reporter.found(1, checked.present.get(&object.path).unwrap_or(entry.len));
            comparisons.push(compare(milvus, object, entry, reporter));
        }

        let compared: Vec<_> =
            futures::stream::iter(comparisons).buffer_unordered(milvus.parallel).try_collect().await?;
        let changed = compared.into_iter().flatten();
        let changed = changed.map(|(object, bytes)| instance.damaged_file(object, Fault::OtherContent, Some(bytes)));
        let own = checked.report.damaged.iter().filter(|collection| collection.root == instance.layout.roots.root);
        let files: Vec<DamagedFile> = own.flat_map(DamagedCollection::files).cloned().chain(changed).collect();
        damaged.extend(instance.group_damage(files));
    }
    if skipped > 0 {
        reporter.warn(format!("files that were not compared, because they are not in the archive: {skipped}"));
    }
    Ok(damaged)
}

/// The object and its size, if its content differs.
async fn compare(
    milvus: &MilvusBucket,
    object: ObjectRef,
    entry: Entry,
    reporter: &Reporter,
) -> Result<Option<(ObjectRef, u64)>> {
    match milvus.bucket.file_hash(&object.path, entry.hash.kind()).await {
        Ok((bytes, hash)) => {
            reporter.done(1, bytes);
            Ok((hash != entry.hash).then_some((object, bytes)))
        }
        // collected since the check; otherwise the check after the repair finds it
        Err(error) if error.is_not_found() => Ok(None),
        Err(error) => Err(error.into()),
    }
}
