//! Reads the long texts of a segment from a backup. They can be far larger than the segment, and its rows name them in
//! any order, so only the footers of their files and the needed chunks are fetched.

use std::collections::{BTreeMap, BTreeSet};

use eyrie_milvus_formats::ids::FieldId;
use eyrie_milvus_formats::logical::layout;
use eyrie_milvus_formats::logical::meta::SegmentFolder;
use eyrie_milvus_formats::long_texts::{LongText, LongTextFile};
use futures::{StreamExt, TryStreamExt};

use super::SegmentWriter;
use crate::Result;
use crate::limits::{LONG_TEXT_READS, LONG_TEXT_TAIL_LEN};

/// The files of one segment, with the footers that were read.
pub(super) struct LongTextReader<'r> {
    writer: &'r SegmentWriter<'r>,
    folder: &'r SegmentFolder,
    /// By the name of the file, which is unique. Each has its path in the backup.
    footers: BTreeMap<String, (String, LongTextFile)>,
}

impl<'r> LongTextReader<'r> {
    pub(super) fn new(writer: &'r SegmentWriter<'r>, folder: &'r SegmentFolder) -> Self {
        Self { writer, folder, footers: BTreeMap::new() }
    }

    /// About how many bytes a text has.
    pub(super) async fn estimate_len(&mut self, field: i64, text: &LongText) -> Result<u64> {
        self.open(field, &text.file).await?;
        let (path, footer) = &self.footers[&text.file];
        footer.estimate_len(text.row).map_err(|cause| self.writer.run.damaged(path, &cause))
    }

    /// Reads these texts of a field.
    pub(super) async fn read(&mut self, field: i64, wanted: Vec<LongText>) -> Result<BTreeMap<LongText, Vec<u8>>> {
        let mut rows_by_file: BTreeMap<String, BTreeSet<u64>> = BTreeMap::new();
        for LongText { file, row } in wanted {
            self.open(field, &file).await?;
            rows_by_file.entry(file).or_default().insert(row);
        }

        let run = self.writer.run;
        let mut reads = Vec::new();
        for (file, rows) in &rows_by_file {
            let (path, footer) = &self.footers[file];
            for chunk in footer.chunks_with(rows).map_err(|cause| run.damaged(path, &cause))? {
                reads.push(async move {
                    let bytes = run.read_log_range(path, chunk.bytes.clone()).await?;
                    let mut texts = footer.decode(chunk, &bytes).map_err(|cause| run.damaged(path, &cause))?;
                    texts.retain(|(row, _)| rows.contains(row));
                    Ok::<_, crate::Error>((file, texts))
                });
            }
        }

        let mut found = BTreeMap::new();
        let mut reads = futures::stream::iter(reads).buffer_unordered(LONG_TEXT_READS);
        while let Some((file, texts)) = reads.try_next().await? {
            found.extend(texts.into_iter().map(|(row, text)| (LongText { file: file.clone(), row }, text)));
        }
        Ok(found)
    }

    /// Reads the footer of a file, unless it is known.
    async fn open(&mut self, field: i64, name: &str) -> Result<()> {
        if self.footers.contains_key(name) {
            return Ok(());
        }
        let writer = self.writer;
        let unlisted =
            || writer.describe_damage(format!("a row has its text in {name}, which the manifest does not list"));
        let file = self.folder.find_long_texts(field, name).ok_or_else(unlisted)?;
        let path = layout::long_text_file(writer.segment, FieldId(field), file);
        let len = file.log_size.unsigned_abs();

        let damaged = |cause: eyrie_milvus_formats::Error| writer.run.damaged(&path, &cause);
        let tail = writer.run.read_log_range(&path, len.saturating_sub(LONG_TEXT_TAIL_LEN)..len).await?;
        let footer = match LongTextFile::of_tail(&tail, len).map_err(damaged)? {
            Some(footer) => footer,
            None => LongTextFile::read(&writer.run.read_log(&path).await?).map_err(damaged)?,
        };
        self.footers.insert(name.to_owned(), (path, footer));
        Ok(())
    }
}
