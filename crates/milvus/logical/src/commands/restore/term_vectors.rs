//! Adds the term vectors of full-text search to segments that were made of unflushed rows. Milvus analyzes the texts.

use std::collections::BTreeMap;

use eyrie_api::milvus as pb;
use eyrie_milvus_formats::binlog::{self, Column, Descriptor, EventKind, Log, Physical, Values};
use eyrie_milvus_formats::ids::FieldId;
use eyrie_milvus_formats::logical::bm25::{self, TermField};
use eyrie_milvus_formats::logical::layout;
use eyrie_milvus_formats::logical::meta::SegmentBackup;

use super::{Item, Run};
use crate::limits::ANALYZED_LEN_MAX;
use crate::{Error, ErrorKind, Result};

/// Milvus's number of the data type of term vectors.
const SPARSE_VECTOR: i32 = 104;

/// The fields with term vectors that a segment lacks.
pub(super) fn missing_term_fields(item: &Item, segment: &SegmentBackup) -> Vec<TermField> {
    TermField::list_readable(&item.collection).into_iter().filter(|field| field.is_missing_in(segment)).collect()
}

impl Run<'_> {
    /// Writes the binlogs of such a field to the temporary folder: one for each binlog of its texts.
    pub(super) async fn write_term_vectors(
        &self,
        item: &Item,
        segment: &SegmentBackup,
        field: &TermField,
    ) -> Result<()> {
        let folder = layout::insert_folder(segment, item.grouping);
        for (position, log) in layout::field_logs(segment, item.grouping, FieldId(field.text_id)).iter().enumerate() {
            let _turn = self.reading.acquire().await;
            let bytes = self.compute_term_vectors(item, segment, field, position).await?;
            // Milvus pairs the binlogs of the fields in the order of their names.
            let name = log.rsplit('/').next().unwrap_or_default();
            self.storage.put(&format!("{}/{folder}{}/{name}", self.temporary(item), field.id), bytes).await?;
        }
        Ok(())
    }

    /// The binlog of such a field for the binlog of texts at this position.
    pub(super) async fn compute_term_vectors(
        &self,
        item: &Item,
        segment: &SegmentBackup,
        field: &TermField,
        position: usize,
    ) -> Result<Vec<u8>> {
        let find_log = |id| layout::field_logs(segment, item.grouping, FieldId(id)).into_iter().nth(position);
        let (descriptor, texts) = self.read_texts(&find_log(field.text_id).unwrap_or_default()).await?;
        let selectors = match field.selector_id.and_then(find_log) {
            Some(log) => self.read_texts(&log).await?.1,
            None => Vec::new(),
        };

        let vectors = self.analyze(field, &texts, &selectors).await?;
        let descriptor = Descriptor { field: field.id, data_type: SPARSE_VECTOR, ..descriptor };
        Ok(binlog::log(&descriptor, EventKind::Insert, Physical::Text, &Values::Texts(vectors))?)
    }

    /// The text of each row of a binlog.
    async fn read_texts(&self, key: &str) -> Result<(Descriptor, Vec<Vec<u8>>)> {
        let bytes = self.read_log(key).await?;
        let read = Log::read(&bytes).and_then(|log| Ok((log.descriptor, log.column()?)));
        let (descriptor, column) = read.map_err(|cause| self.damaged(key, &cause))?;
        if !matches!(column.values, Values::Texts(_)) {
            return Err(Error::new(ErrorKind::Damaged, format!("{key} in {} has no texts", self.source)));
        }
        Ok((descriptor, list_texts(column)))
    }

    /// The term vector of each text.
    pub(super) async fn analyze(
        &self,
        field: &TermField,
        texts: &[Vec<u8>],
        selectors: &[Vec<u8>],
    ) -> Result<Vec<Vec<u8>>> {
        let mut rows_by_selector: BTreeMap<&[u8], Vec<usize>> = BTreeMap::new();
        for row in (0..texts.len()).filter(|row| !texts[*row].is_empty()) {
            rows_by_selector.entry(selectors.get(row).map_or(&[], Vec::as_slice)).or_default().push(row);
        }

        let add_context = |error: Error| error.context(format!("computing the field {}", field.name));
        let mut vectors = vec![Vec::new(); texts.len()];
        for (selector, rows) in rows_by_selector {
            let longest = rows.iter().map(|row| texts[*row].len()).max().unwrap_or(1);
            for rows in rows.chunks((ANALYZED_LEN_MAX / longest).max(1)) {
                let request = pb::RunAnalyzerRequest {
                    analyzer_params: field.analyzer(&String::from_utf8_lossy(selector)),
                    placeholder: rows.iter().map(|row| texts[*row].clone()).collect(),
                    with_hash: true,
                };
                let results = self.milvus.run_analyzer(request).await.map_err(add_context)?.results;
                if results.len() != rows.len() {
                    let what = format!("Milvus analyzed {} of {} texts", results.len(), rows.len());
                    return Err(add_context(Error::new(ErrorKind::Refused, what)));
                }
                for (row, result) in rows.iter().zip(results) {
                    vectors[*row] = bm25::encode_vector(result.tokens.iter().map(|token| token.hash));
                }
            }
        }
        Ok(vectors)
    }
}

/// The text of each row; an empty one for a null.
pub(super) fn list_texts(column: Column) -> Vec<Vec<u8>> {
    let mut texts = match column.values {
        Values::Texts(texts) => texts.into_iter(),
        Values::Numbers(_) | Values::Fixed(..) => Vec::new().into_iter(),
    };
    column.valid.iter().map(|is_valid| if *is_valid { texts.next().unwrap_or_default() } else { Vec::new() }).collect()
}
