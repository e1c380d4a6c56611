//! Finds the ID of a hidden dynamic field in the binlogs, after fields of the collection were dropped.
//!
//! It is one of the IDs that Milvus has assigned and that no field of the schema has. The dynamic field can be dropped,
//! too, and gets a higher ID when it is enabled again. So its name in a file only excludes the lower IDs.

use std::collections::BTreeSet;

use super::completeness::list_unused_ids;
use super::meta::{CollectionBackup, KeyValue, SegmentBackup};
use super::{MAX_FIELD_ID, layout};
use crate::Error;
use crate::data::binlog::{Log, Parquet};
use crate::data::salvage::schema::DYNAMIC_NAME;
use crate::data::wal::columns::JSON;
use crate::limits::DROPPED_FIELDS_MAX;

/// What the files so far tell about the ID.
#[derive(Clone, Debug)]
pub struct DynamicIdSearch {
    /// The IDs that it can have.
    possible: BTreeSet<i64>,
    /// The IDs of the fields that a file has.
    stored: BTreeSet<i64>,
}

/// The highest ID that a field has had, by the properties of its collection; 0 before Milvus 3.0.
pub fn find_max_field_id(properties: &[KeyValue]) -> i64 {
    properties.iter().find(|pair| pair.key == MAX_FIELD_ID).and_then(|pair| pair.value.parse().ok()).unwrap_or(0)
}

impl DynamicIdSearch {
    /// Begins the search; `None` if the schema tells the ID, or has no dynamic field.
    pub fn begin(collection: &CollectionBackup) -> Option<Self> {
        let schema = collection.schema.as_ref()?;
        let max_field_id = find_max_field_id(&collection.properties).max(find_max_field_id(&schema.properties));
        schema.is_dynamic_id_ambiguous(max_field_id).then(|| {
            let assigned = list_unused_ids(schema).take_while(|id| *id <= max_field_id);
            Self { possible: assigned.take(DROPPED_FIELDS_MAX).collect(), stored: BTreeSet::new() }
        })
    }

    /// The IDs that the field can still have, in ascending order.
    pub fn list_possible(&self) -> Vec<i64> {
        self.possible.iter().copied().collect()
    }

    /// The fields or column groups of a segment whose files can tell more.
    pub fn list_groups(&self, collection: &CollectionBackup, segment: &SegmentBackup) -> BTreeSet<i64> {
        if self.possible.len() < 2 {
            return BTreeSet::new();
        }
        self.possible.iter().flat_map(|id| layout::groups_for(collection, segment, *id)).collect()
    }

    /// Takes a binlog or a column group. Only the latter has names.
    ///
    /// # Errors
    /// The file is damaged.
    pub fn add_file(&mut self, file: &[u8]) -> Result<(), Error> {
        if !Parquet::is_start(file) {
            let descriptor = Log::read(file)?.descriptor;
            self.stored.insert(descriptor.field);
            if descriptor.data_type != JSON {
                self.possible.remove(&descriptor.field);
            }
            return Ok(());
        }

        for column in Parquet::read(file)?.columns {
            if let Some(id) = column.field {
                self.add_column(id, &column.name);
            }
        }
        Ok(())
    }

    /// The ID, once a file of each group in each segment was added; `None` if the choice would change values.
    pub fn conclude(&self) -> Option<i64> {
        let is_decided = self.possible.len() == 1 || self.possible.is_disjoint(&self.stored);
        if is_decided { self.possible.last().copied() } else { None }
    }

    fn add_column(&mut self, id: i64, name: &str) {
        self.stored.insert(id);
        if name == DYNAMIC_NAME {
            self.possible.retain(|other| *other >= id);
        } else if name != id.to_string() {
            self.possible.remove(&id);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn conclude(possible: &[i64], columns: &[(i64, &str)]) -> Option<i64> {
        let mut search = DynamicIdSearch { possible: possible.iter().copied().collect(), stored: BTreeSet::new() };
        for (id, name) in columns {
            search.add_column(*id, name);
        }
        search.conclude()
    }

    #[test]
    fn the_names_of_columns_tell_the_id() {
        assert_eq!(conclude(&[102, 103], &[(103, "$meta")]), Some(103));
        assert_eq!(conclude(&[102, 103], &[(102, "old")]), Some(103));
        assert_eq!(conclude(&[102, 103], &[(102, "$meta"), (103, "$meta")]), Some(103));
        assert_eq!(conclude(&[102, 103], &[(102, "$meta"), (103, "added")]), Some(102));
    }

    #[test]
    fn values_that_may_be_those_of_a_dropped_field_are_not_chosen() {
        assert_eq!(conclude(&[102, 103], &[(102, "$meta")]), None);
        assert_eq!(conclude(&[102, 103], &[(102, "102"), (103, "103")]), None);
    }

    #[test]
    fn without_values_the_id_does_not_matter() {
        assert_eq!(conclude(&[102, 103], &[(100, "id")]), Some(103));
    }
}
