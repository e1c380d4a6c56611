//! Decides which files are damaged: those that are missing, cut off, or no longer as they were archived.

use std::collections::{BTreeMap, BTreeSet};

use eyrie_archive::Result;
use eyrie_archive::cut_files::examine_in_bucket;
use eyrie_archive::zeroed_logs::is_zeroed_log;
use eyrie_milvus_formats::damage::{DamagedFile, Fault, Sizes};
use eyrie_milvus_formats::file_ends::FileEnd;
use eyrie_milvus_formats::instance::Instance;
use eyrie_source::milvus_bucket::MilvusBucket;
use futures::{StreamExt, TryStreamExt};

use super::ArchivedFiles;

/// Examines the files of one check. Each file of an unexpected size is read once.
pub(super) struct DamageFinder<'a> {
    milvus: &'a MilvusBucket,
    archived: Option<&'a ArchivedFiles>,
    /// By path and size; `None` if the file was gone.
    ends: BTreeMap<(String, u64), Option<FileEnd>>,
}

impl<'a> DamageFinder<'a> {
    pub(super) fn new(milvus: &'a MilvusBucket, archived: Option<&'a ArchivedFiles>) -> Self {
        Self { milvus, archived, ends: BTreeMap::new() }
    }

    /// The paths of the files that seem to be damaged.
    pub(super) async fn list_paths(&mut self, instances: &[Instance], present: &Sizes) -> Result<BTreeSet<String>> {
        let mut suspects = BTreeSet::new();
        for instance in instances {
            suspects.extend(self.find(instance, present).await?.into_iter().map(|file| file.path));
        }
        Ok(suspects)
    }

    /// The damaged files of an instance.
    pub(super) async fn find(&mut self, instance: &Instance, present: &Sizes) -> Result<Vec<DamagedFile>> {
        let mut files = self.list_suspects(instance, present);

        let existing = files.iter().filter_map(|file| Some((file.path.clone(), file.found_bytes?)));
        let unread = existing.filter(|file| !self.ends.contains_key(file));
        let reads: Vec<_> = unread.map(|file| read_ends(self.milvus, file)).collect();
        let ends: Vec<_> = futures::stream::iter(reads).buffer_unordered(self.milvus.parallel).try_collect().await?;
        self.ends.extend(ends);

        files.retain(|file| self.is_damaged(file));
        for file in &mut files {
            file.archived = self.archived.map(|archived| archived.has(file));
        }
        Ok(files)
    }

    fn list_suspects(&self, instance: &Instance, present: &Sizes) -> Vec<DamagedFile> {
        let mut files = instance.find_damage(present, &|path| self.archived?.size(path));
        let Some(archived) = self.archived else { return files };

        // The backup also finds damage that the size does not show.
        for object in instance.needed().filter(|object| archived.suspects.may_be_cut(&object.path)) {
            // an archived file of the stated size was intact, so only a record of other files has made it suspect
            let is_doubted = |len| {
                object.size.is_none_or(|size| {
                    size == len && archived.in_use(&object.path).is_none_or(|entry| is_zeroed_log(&entry))
                })
            };
            let found = present.get(&object.path).filter(|len| *len > 0 && is_doubted(*len));
            files.extend(found.map(|len| instance.damaged_file(object, Fault::WrongSize, Some(len))));
        }
        files
    }

    fn is_damaged(&self, file: &DamagedFile) -> bool {
        let Some(len @ 1..) = file.found_bytes else { return true };
        match self.ends.get(&(file.path.clone(), len)).copied().flatten() {
            None | Some(FileEnd::Cut) => true,
            Some(end) => {
                let Some(archived) = self.archived else { return false };
                let had_stated_size = archived
                    .in_use(&file.path)
                    .is_some_and(|entry| file.object.size == Some(entry.len) && !is_zeroed_log(&entry));
                had_stated_size || end == FileEnd::Unknown && archived.size(&file.path) > Some(len)
            }
        }
    }
}

async fn read_ends(milvus: &MilvusBucket, (path, len): (String, u64)) -> Result<((String, u64), Option<FileEnd>)> {
    match examine_in_bucket(&milvus.bucket, &path, len).await {
        Err(error) if error.is_not_found() => Ok(((path, len), None)),
        end => Ok(((path, len), Some(end?))),
    }
}
