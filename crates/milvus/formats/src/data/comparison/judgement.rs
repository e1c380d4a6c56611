//! Compares one answer of Milvus with the archived writes.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

use super::{ArchivedWrites, ComparedFields, Coverage, FieldValues, QueryPeriod};
use crate::data::salvage::PrimaryKey;
use crate::ids::HybridTs;

/// A recent write in the archive, whose key Milvus is asked for.
#[derive(Debug, Clone)]
pub struct SampledRow {
    pub key: PrimaryKey,
    pub time: HybridTs,
    /// The row's values; `None` for a delete.
    pub values: Option<FieldValues>,
}

/// What Milvus has answered about a collection.
#[derive(Debug, Clone, Default)]
pub struct MilvusAnswer {
    /// The number of its rows.
    pub count: u64,
    /// When they were counted.
    pub counted: QueryPeriod,
    /// The rows with the sampled keys.
    pub rows: BTreeMap<PrimaryKey, FieldValues>,
    /// When they were read.
    pub read: QueryPeriod,
    /// Whether one of these keys has several rows, of which a query returns any.
    pub has_repeated_keys: bool,
}

/// The result for one collection.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Judgement {
    /// The rows that Milvus has counted.
    pub milvus_rows: u64,
    /// The archive has at least this number of rows.
    pub archived_rows_min: u64,
    /// The archive has at most this number, if that is known.
    pub archived_rows_max: Option<u64>,
    /// Whether all of its keys were read.
    pub is_counted: bool,
    /// Sampled rows that both have, with equal values in the compared fields.
    pub equal_rows: u64,
    /// Sampled keys that neither has a row for, because it was deleted or has expired.
    pub equal_deletes: u64,
    /// Sampled keys that prove nothing: they were written meanwhile, are repeated, or may have expired.
    pub undecided_keys: u64,
    /// Sampled rows that Milvus lacks.
    pub only_in_archive: u64,
    /// Sampled keys that only the archive has deleted.
    pub only_in_milvus: u64,
    /// Sampled rows whose values differ.
    pub different_rows: u64,
    /// The fields in which they do.
    pub different_fields: BTreeSet<String>,
    /// The fields that were not compared in some sampled row.
    pub fields_not_compared: BTreeSet<String>,
}

/// Compares the count and the sample. `writes` must reach the end of the queries.
pub fn judge(
    writes: &mut ArchivedWrites,
    fields: &ComparedFields,
    sample: &[SampledRow],
    answer: &MilvusAnswer,
) -> Judgement {
    writes.sort();
    let (archived_rows_min, archived_rows_max) = writes.bound_count(answer.counted);
    let is_counted = writes.coverage == Coverage::All;
    let mut judgement = Judgement {
        milvus_rows: answer.count,
        archived_rows_min,
        archived_rows_max,
        is_counted,
        ..Judgement::default()
    };

    // A segment that was not read may have another row with a sampled key.
    let may_be_unread = !is_counted && answer.has_repeated_keys;
    for key in sample.iter().map(|row| &row.key).collect::<BTreeSet<_>>() {
        let visible = writes.find_visible(key, answer.read);
        let is_absent = is_counted && visible.times.is_empty();
        let mut only_row = sample.iter().filter(|row| row.key == *key && visible.times == [row.time]);
        match (only_row.find_map(|row| row.values.as_ref()), answer.rows.get(key)) {
            (_, None) if visible.is_certain => judgement.only_in_archive += 1,
            (_, None) if is_absent => judgement.equal_deletes += 1,
            (_, Some(_)) if is_absent => judgement.only_in_milvus += 1,
            (Some(archived), Some(served)) if visible.is_certain => {
                let different = judgement.compare_values(fields, archived, served);
                match different.is_empty() {
                    true => judgement.equal_rows += 1,
                    false if may_be_unread => judgement.undecided_keys += 1,
                    false => {
                        judgement.different_rows += 1;
                        judgement.different_fields.extend(different);
                    }
                }
            }
            _ => judgement.undecided_keys += 1,
        }
    }
    judgement
}

impl Judgement {
    /// Whether Milvus serves rows that the archive does not have.
    pub fn has_more_in_milvus(&self) -> bool {
        self.only_in_milvus > 0 || self.archived_rows_max.is_some_and(|max| self.milvus_rows > max)
    }

    /// Whether the archive has rows or values that Milvus does not serve.
    pub fn has_more_in_archive(&self) -> bool {
        self.only_in_archive > 0 || self.different_rows > 0 || self.milvus_rows < self.archived_rows_min
    }

    /// Whether the archive and Milvus differ in either way.
    pub fn differs(&self) -> bool {
        self.has_more_in_milvus() || self.has_more_in_archive()
    }

    /// Whether the judgement shows an agreement, and not only the lack of a difference.
    pub fn agrees(&self) -> bool {
        let has_count = self.is_counted && (self.archived_rows_min > 0 || self.archived_rows_max == Some(0));
        !self.differs() && (has_count || self.equal_rows > 0)
    }

    /// Returns the names of the fields that differ, and notes those that one side lacks.
    fn compare_values(&mut self, fields: &ComparedFields, archived: &FieldValues, served: &FieldValues) -> Vec<String> {
        self.fields_not_compared.extend(fields.unsupported.iter().cloned());
        let mut different = Vec::new();
        for (field, values) in fields.values.iter().zip(archived.iter().zip(served)) {
            match values {
                (Some(archived), Some(served)) if field.is_same(archived, served) => {}
                (Some(_), Some(_)) => different.push(field.schema.name.clone()),
                _ => self.fields_not_compared.extend([field.schema.name.clone()]),
            }
        }
        different
    }
}
