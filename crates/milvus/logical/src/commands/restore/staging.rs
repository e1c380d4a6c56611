//! Provides the files of a segment where Milvus can import them: in the backup, or in a temporary folder of its storage.

use std::ops::Range;

use bytes::Bytes;
use eyrie_milvus_formats::binlog;
use eyrie_milvus_formats::ids::FieldId;
use eyrie_milvus_formats::logical::meta::SegmentBackup;
use eyrie_milvus_formats::logical::{Deletes, LiveRows, layout};
use eyrie_object_storage::bucket::{Bucket, CopyCheck};
use futures::{StreamExt, TryStreamExt};

use super::deletes::l0_segments_of;
use super::import::segment_path;
use super::plan::Item;
use super::row_selection::{RowSelection, VERIFY_BACKUP};
use super::term_vectors::missing_term_fields;
use super::{Origin, Run};
use crate::limits::LOG_LEN_MAX;
use crate::repository::journal::Journal;
use crate::repository::{delete_in_order, sealing};
use crate::{Error, ErrorKind, Result};

impl Run<'_> {
    /// Provides the selected rows. Returns the paths for an import: that of the insert logs, and that of any delta logs.
    pub(super) async fn stage(
        &self,
        item: &Item,
        segment: &SegmentBackup,
        selection: &RowSelection,
    ) -> Result<Vec<String>> {
        let inserts = match selection {
            RowSelection::Rewritten(live) => self.rewrite_inserts(item, segment, live).await?,
            _ => self.stage_inserts(item, segment).await?,
        };
        let deletes = match selection {
            RowSelection::Original(_) | RowSelection::Bounded(_) => self.stage_deletes(item, segment).await?,
            RowSelection::WithDeletes(live) => self.write_deletes(item, segment, &live.applied).await?,
            RowSelection::Rewritten(_) => None,
        };

        let folders = std::iter::once(inserts).chain(deletes);
        Ok(folders.map(|folder| segment_path(self.milvus.version(), &folder)).collect())
    }

    /// Deletes the temporary files in Milvus's storage.
    pub(super) async fn unstage(&self, item: &Item) -> Result<()> {
        let temporary = self.temporary(item);
        if temporary.is_empty() || self.settings.keep_temp_files {
            return Ok(());
        }

        Ok(delete_in_order(&self.storage, &format!("{temporary}/")).await?)
    }

    /// Reads a binlog, decrypted if necessary.
    pub(super) async fn read_log(&self, key: &str) -> Result<Bytes> {
        self.read_log_up_to(key, LOG_LEN_MAX).await
    }

    pub(super) async fn read_log_up_to(&self, key: &str, len_max: u64) -> Result<Bytes> {
        let folder = self.folder_of(key)?;
        match &self.keys {
            Some(keys) => sealing::read(&folder, &sealing::named(key), len_max, keys).await,
            None => Ok(folder.read_max(key, len_max).await?),
        }
    }

    /// Reads a part of a file; less if the file ends before. An encrypted one is read completely for that.
    pub(super) async fn read_log_range(&self, key: &str, range: Range<u64>) -> Result<Bytes> {
        if self.keys.is_some() {
            let file = self.read_log(key).await?;
            let within = |position: u64| (position as usize).min(file.len());
            return Ok(file.slice(within(range.start)..within(range.end)));
        }
        Ok(self.folder_of(key)?.read_part(key, range).await?)
    }

    /// Provides the original insert logs, and any term vectors that they lack; returns their folder.
    async fn stage_inserts(&self, item: &Item, segment: &SegmentBackup) -> Result<String> {
        let folder = layout::insert_folder(segment, item.grouping);
        let mut logs = layout::logs(segment, item.grouping);
        logs.retain(|(key, _)| key.starts_with(&folder));
        let term_fields = missing_term_fields(item, segment);
        if self.in_place && term_fields.is_empty() {
            return Ok(self.path_in_backup(logs.first().and_then(|(key, _)| self.holder(key)), &folder));
        }

        self.copy_logs(item, logs.into_iter().map(|(key, len)| (key.clone(), len, key)).collect()).await?;
        for field in &term_fields {
            self.write_term_vectors(item, segment, field).await?;
        }
        Ok(self.temporary_path(item, &folder))
    }

    /// Provides the original delta logs that may apply to a segment in one folder; returns it unless there are none.
    async fn stage_deletes(&self, item: &Item, segment: &SegmentBackup) -> Result<Option<String>> {
        let folder = layout::delta_folder(segment, item.grouping);
        let mut logs = layout::logs(segment, item.grouping);
        logs.retain(|(key, _)| key.starts_with(&folder));
        let own_count = logs.len();
        logs.extend(l0_segments_of(item, segment).flat_map(|l0| layout::logs(l0, item.grouping)));
        if logs.is_empty() {
            return Ok(None);
        }
        if self.in_place && logs.len() == own_count {
            return Ok(Some(self.path_in_backup(None, &folder)));
        }

        // Milvus requires numeric names; the values do not matter.
        let copies = logs.into_iter().zip(1..).map(|((key, len), number)| (key, len, format!("{folder}{number}")));
        self.copy_logs(item, copies.collect()).await?;
        Ok(Some(self.temporary_path(item, &folder)))
    }

    /// Writes new delta logs of a segment; returns their folder unless there are no deletes.
    async fn write_deletes(&self, item: &Item, segment: &SegmentBackup, deletes: &Deletes) -> Result<Option<String>> {
        let folder = layout::delta_folder(segment, item.grouping);
        let _turn = self.reading.acquire().await;
        for (log, number) in deletes.encode(segment).zip(1..) {
            self.storage.put(&format!("{}/{folder}{number}", self.temporary(item)), log?).await?;
        }
        Ok((deletes.count() > 0).then(|| self.temporary_path(item, &folder)))
    }

    /// Writes the live rows of a segment as new binlogs; returns their folder.
    async fn rewrite_inserts(&self, item: &Item, segment: &SegmentBackup, live: &LiveRows) -> Result<String> {
        let id = segment.segment_id;
        self.reporter.info(format!(
            "{}: segment {id}: importing its {} live rows from rewritten binlogs",
            item.target, live.alive
        ));

        let mut logs = Vec::new();
        for field in &segment.binlogs {
            let of_field = layout::field_logs(segment, item.grouping, FieldId(field.field_id));
            if of_field.len() != live.logs.len() {
                let what = format!(
                    "field {} of segment {id} has {} binlogs, but the timestamps have {}",
                    field.field_id,
                    of_field.len(),
                    live.logs.len()
                );
                return Err(Error::new(ErrorKind::Damaged, what).advise(VERIFY_BACKUP));
            }
            let mut first_row = 0;
            for (log, rows) in of_field.into_iter().zip(&live.logs) {
                logs.push((log, first_row));
                first_row += rows;
            }
        }

        let writes = futures::stream::iter(logs).map(|(log, first_row)| async move {
            let _turn = self.reading.acquire().await;
            let bytes = self.read_log(&log).await?;
            let rewritten = binlog::only(&bytes, &|row| live.rows.has(first_row + row as u64));
            if let Some(rewritten) = rewritten.map_err(|cause| self.damaged(&log, &cause))? {
                self.storage.put(&format!("{}/{log}", self.temporary(item)), rewritten).await?;
            }
            Ok::<_, Error>(())
        });
        writes.buffer_unordered(self.settings.concurrency.copies).try_collect::<()>().await?;
        Ok(self.temporary_path(item, &layout::insert_folder(segment, item.grouping)))
    }

    /// Copies logs to the temporary folder, decrypted if necessary. Each has its key, its length and its new key.
    async fn copy_logs(&self, item: &Item, logs: Vec<(String, u64, String)>) -> Result<()> {
        let copies = futures::stream::iter(logs).map(|(key, len, new_key)| async move {
            let source = self.folder_of(&key)?;
            let to = format!("{}/{new_key}", self.temporary(item));
            match &self.keys {
                Some(keys) => {
                    sealing::copy_out(&source, &sealing::named(&key), &self.storage, &to, len, keys).await?;
                }
                None => drop(self.storage.copy_from(&source, &key, &to, CopyCheck::Length).await?),
            }
            Ok::<_, Error>(())
        });
        copies.buffer_unordered(self.settings.concurrency.copies).try_collect().await
    }

    /// The folder of the backup that holds a binlog.
    fn folder_of(&self, key: &str) -> Result<Bucket> {
        match self.holder(key) {
            Some(holder) => Ok(self.store.bucket().below(holder)?),
            None => Ok(self.source.clone()),
        }
    }

    /// The backup that holds a binlog, if it is a different one.
    fn holder(&self, key: &str) -> Option<&str> {
        match self.origin {
            Origin::Backup(_, manifest) => manifest?.holder(key),
            Origin::Folders => None,
        }
    }

    /// Milvus's path of a folder in the backup, or in the backup that holds it.
    fn path_in_backup(&self, holder: Option<&str>, folder: &str) -> String {
        let Origin::Backup(name, _) = self.origin else { return folder.to_owned() };
        self.settings.backup.for_milvus(&format!("{}/{folder}", holder.unwrap_or(name.as_str())))
    }

    /// Milvus's path of a folder among the temporary files.
    pub(super) fn temporary_path(&self, item: &Item, folder: &str) -> String {
        self.settings.storage.for_milvus(&format!("{}/{folder}", self.temporary(item)))
    }

    /// The folder for temporary files in Milvus's storage.
    pub(super) fn temporary(&self, item: &Item) -> String {
        let head = self.journals.get(item.final_name()).and_then(Journal::head);
        head.map(|head| head.temporary).unwrap_or_default()
    }
}
