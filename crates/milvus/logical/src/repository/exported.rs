//! Checks a snapshot export in a backup: whether every referenced file exists, and how many rows it has.

use std::collections::BTreeMap;

use eyrie_milvus_formats::logical::Bundle;
use eyrie_milvus_formats::logical::manifest::Object;
use eyrie_milvus_formats::logical::meta::SnapshotBackup;
use eyrie_object_storage::bucket::{Bucket, Stat};
use futures::{StreamExt, TryStreamExt};

use crate::repository::read_optional;
use crate::{Error, ErrorKind, Result};

/// An exported collection.
#[derive(Debug, Default)]
pub(crate) struct Exported {
    /// Folder of the export, relative to the backup folder.
    pub(crate) root: String,
    pub(crate) objects: BTreeMap<String, Object>,
    /// Number of rows, including deleted ones; `None` if a segment file can't be read.
    pub(crate) rows: Option<u64>,
    /// Whether a segment has only deletes, which apply to other segments.
    pub(crate) has_level_zero: bool,
    /// Missing files and other faults.
    pub(crate) faults: Vec<String>,
    /// Segment files in an unknown format: the files that they reference are not checked.
    pub(crate) unread: Vec<String>,
}

impl Exported {
    /// Reads an export in a backup folder and checks that its files exist.
    ///
    /// # Errors
    /// The storage failed. Faults of the export are in [`Exported::faults`].
    pub(crate) async fn read(folder: &Bucket, export: &SnapshotBackup) -> Result<Exported> {
        let mut found = Exported::default();
        let key = export.metadata_path.trim_start_matches('/');
        let Some(bytes) = read_optional(folder, key).await? else {
            found.faults.push(format!("{key} is missing"));
            return Ok(found);
        };
        let bundle = match Bundle::read(key, &bytes) {
            Ok(bundle) => bundle,
            Err(why) => {
                found.faults.push(format!("cannot read {key}: {why}"));
                return Ok(found);
            }
        };
        found.root = bundle.root().to_owned();
        let listed: Vec<_> = folder.list(&found.root).try_collect().await?;
        let object = |stat: Stat| Object { len: stat.len, etag: stat.etag, ..Object::default() };
        found.objects = listed.into_iter().map(|entry| (entry.key, object(entry.stat))).collect();
        found.counted(export);
        let (segments, folders) = match (bundle.segments(), bundle.folders()) {
            (Ok(segments), Ok(folders)) => (segments, folders),
            (Err(why), _) | (_, Err(why)) => {
                found.faults.push(format!("{key}: {why}"));
                return Ok(found);
            }
        };
        for folder in folders {
            let manifests = format!("{folder}/_metadata/");
            if !found.objects.range(manifests.clone()..).next().is_some_and(|(key, _)| key.starts_with(&manifests)) {
                found.faults.push(format!("{manifests} is missing"));
            }
        }
        let read = futures::stream::iter(segments).map(|segment| async move {
            read_optional(folder, &segment).await.map(|bytes| bytes.map(|bytes| (segment, bytes)))
        });
        let read: Vec<Option<_>> = read.buffered(folder.parallel()).try_collect().await?;
        found.rows = Some(0);
        for (segment, bytes) in read.into_iter().flatten() {
            match bundle.segment(&bytes) {
                Ok(of_segment) => {
                    found.has_level_zero |= of_segment.is_level_zero;
                    found.rows = found.rows.map(|rows| rows + of_segment.rows);
                    let missing = of_segment.files.iter().filter(|file| !found.objects.contains_key(*file));
                    found.faults.extend(missing.map(|file| format!("{file} is missing")));
                }
                Err(why) => {
                    found.rows = None;
                    found
                        .unread
                        .push(format!("cannot read {segment} ({why}); the files that it references were not checked"));
                }
            }
        }
        for segment in bundle.segments().unwrap_or_default() {
            if !found.objects.contains_key(&segment) {
                found.faults.push(format!("{segment} is missing"));
            }
        }
        Ok(found)
    }

    /// Compares the number of objects with the number that Milvus reported, which may or may not include metadata
    /// files.
    fn counted(&mut self, export: &SnapshotBackup) {
        let files = self.objects.len() as u64;
        let bytes = self.objects.values().map(|object| object.len).sum::<u64>();
        let least = |number: i64| u64::try_from(number).unwrap_or_default();
        if files < least(export.total_files) {
            self.faults.push(format!("{} has {files} objects, but Milvus wrote {}", self.root, export.total_files));
        } else if bytes < least(export.total_bytes) {
            self.faults.push(format!("{} has {bytes} bytes, but Milvus wrote {}", self.root, export.total_bytes));
        }
    }

    /// Whether the export has logs of deletes, in either storage layout.
    pub(crate) fn has_deletes(&self) -> bool {
        self.objects.keys().any(|key| key.contains("/delta_log/") || key.contains("/_delta/"))
    }

    /// Turns faults into an error.
    pub(crate) fn whole(self, source: &impl std::fmt::Display) -> Result<Exported> {
        match self.faults.first() {
            None => Ok(self),
            Some(first) => {
                let what = format!(
                    "{} files of {source} are missing or damaged: {first}; nothing was changed",
                    self.faults.len()
                );
                let next =
                    "run `verify -n NAME` to list all of these files; other collections can be restored with --filter";
                Err(Error::new(ErrorKind::Damaged, what).advise(next))
            }
        }
    }
}
