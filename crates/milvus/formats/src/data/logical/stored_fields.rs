//! The fields that a segment stores, and their binlogs in the form that every Milvus imports: one field in each file.

use super::completeness::list_unused_ids;
use super::hidden_dynamic_field;
use super::meta::{CollectionSchema, FieldSchema};
use crate::Error;
use crate::data::binlog::{self, Column, Descriptor, EventKind, ListType, Physical, Values, join_elements};
use crate::data::salvage::schema::{ARRAY, DYNAMIC_NAME, INT64, ROW_ID_FIELD, TIME_FIELD};
use crate::data::wal::columns::{self, ARRAY_OF_VECTORS, GEOMETRY, JSON, TIMESTAMPTZ, locate_values};

const OTHER_TYPE: Error = Error::binlog("the stored values have another type than their field");

impl CollectionSchema {
    /// All fields with values in a segment, also those that Milvus hides. A member of an array of structs is named
    /// `array[member]`.
    pub fn list_stored_fields(&self) -> Vec<FieldSchema> {
        let hidden = |field_id, name: &str, data_type| FieldSchema {
            field_id,
            name: name.into(),
            data_type,
            ..Default::default()
        };
        let mut fields = vec![hidden(ROW_ID_FIELD, "RowID", INT64), hidden(TIME_FIELD, "Timestamp", INT64)];
        fields.extend(self.fields.iter().cloned());
        fields.extend(hidden_dynamic_field(self).map(FieldSchema::dynamic));

        for array in &self.struct_array_fields {
            for member in &array.fields {
                fields.push(FieldSchema { name: format!("{}[{}]", array.name, member.name), ..member.clone() });
            }
        }
        fields
    }

    /// Whether the hidden dynamic field can have several IDs, since fields were dropped. Milvus has assigned all up to
    /// `max_field_id`.
    pub fn is_dynamic_id_ambiguous(&self, max_field_id: i64) -> bool {
        hidden_dynamic_field(self).is_some() && list_unused_ids(self).nth(1).is_some_and(|id| id <= max_field_id)
    }

    /// Adds the dynamic field with this ID, if the schema hides it.
    pub fn set_dynamic_field(&mut self, field_id: i64) {
        if hidden_dynamic_field(self).is_none() {
            return;
        }
        let later = self.fields.iter().position(|other| other.field_id > field_id);
        self.fields.insert(later.unwrap_or(self.fields.len()), FieldSchema::dynamic(field_id));
    }
}

impl FieldSchema {
    /// The dynamic field with this ID.
    pub(crate) fn dynamic(field_id: i64) -> Self {
        Self { field_id, name: DYNAMIC_NAME.into(), data_type: JSON, is_dynamic: true, ..Self::default() }
    }

    /// Encodes rows of this field as a binlog. `at` needs no field and no type.
    ///
    /// # Errors
    /// The values have another type.
    pub fn encode_log(&self, at: &Descriptor, column: Column) -> Result<Vec<u8>, Error> {
        let at = Descriptor { field: self.field_id, data_type: self.data_type, ..*at };
        if self.data_type == ARRAY_OF_VECTORS || self.has_listed_elements() {
            return self.encode_lists(&at, &column);
        }

        let physical = locate_values(self)?.0;
        let Column { values, valid } = self.replace_empty_geometries(column);
        let values = match (values, physical) {
            (values, _) if !values.fit(physical) => return Err(OTHER_TYPE),
            (Values::Texts(vectors), Physical::Fixed(width)) => Values::Fixed(width, vectors.concat()),
            (values, _) => values,
        };

        if self.nullable || values.len() < valid.len() {
            binlog::nullable_log(&at, physical, &values, &valid)
        } else {
            binlog::log(&at, EventKind::Insert, physical, &values)
        }
    }

    /// The values of rows that are older than this field. Milvus's import replaces a null by the default.
    ///
    /// # Errors
    /// The field cannot have been added.
    pub fn fill_older_rows(&self, rows: usize) -> Result<Column, Error> {
        if self.is_dynamic {
            return Ok(Column { values: Values::Texts(vec![b"{}".to_vec(); rows]), valid: vec![true; rows] });
        }
        if !self.nullable {
            return Err(Error::binlog("a field that every row must have is missing"));
        }
        if self.has_default_time() {
            let (values, valid) = columns::Column::of_field(self)?.repeat_default(rows)?;
            return Ok(Column { values, valid });
        }
        Ok(Column { values: locate_values(self)?.0.none(), valid: vec![false; rows] })
    }

    /// Whether this is a member of a struct that older rows may lack. Milvus's import gives them null elements.
    pub fn may_be_added_member(&self) -> bool {
        self.element_nullable && self.name.ends_with(']')
    }

    /// Whether Milvus's import refuses or misreads a segment that was written before this field was added.
    pub fn is_required_by_import(&self, has_column_groups: bool) -> bool {
        let is_refused =
            if has_column_groups { super::is_vector_type(self.data_type) } else { self.data_type == GEOMETRY };
        self.nullable && (is_refused || self.has_default_time())
    }

    /// The bytes of one value, if this is a dense vector.
    pub fn vector_len(&self) -> Option<usize> {
        if let Ok((Physical::Fixed(width), _)) = locate_values(self) { Some(width) } else { None }
    }

    /// Milvus's import takes such a default for the year 1970.
    fn has_default_time(&self) -> bool {
        // Invalid base64 counts, so that it is reported instead of giving nulls.
        let has_base64 = !self.default_value_base64.is_empty();
        self.data_type == TIMESTAMPTZ && (has_base64 || self.encoded_default().is_ok_and(|default| !default.is_empty()))
    }

    fn encode_lists(&self, at: &Descriptor, column: &Column) -> Result<Vec<u8>, Error> {
        let Values::Texts(lists) = &column.values else { return Err(OTHER_TYPE) };
        let valid = (self.nullable || lists.len() < column.valid.len()).then_some(&column.valid[..]);
        // Under the type of an array of vectors, Milvus demands Arrow's metadata in the file. Its import goes by the schema.
        let at = Descriptor { data_type: ARRAY, ..*at };
        if let Some(element_type) = self.read_element_type()? {
            return binlog::list_log(&at, &element_type.to_list_type(), lists, valid);
        }

        let width = FieldSchema { data_type: self.element_type, ..self.clone() }.vector_len().ok_or(OTHER_TYPE)?;
        let list_type = ListType { item: Physical::Fixed(width), data_type: self.element_type, nullable: vec![true] };
        let lists: Vec<_> = lists.iter().map(|vectors| join_elements(vectors.chunks(width).map(Some))).collect();
        binlog::list_log(&at, &list_type, &lists, valid)
    }

    /// Milvus 2.6.3 flushes a null geometry as an empty one.
    fn replace_empty_geometries(&self, mut column: Column) -> Column {
        if let (GEOMETRY, Values::Texts(geometries)) = (self.data_type, &mut column.values) {
            let present = column.valid.iter_mut().filter(|is_valid| **is_valid);
            present.zip(&*geometries).for_each(|(is_valid, geometry)| *is_valid = !geometry.is_empty());
            geometries.retain(|geometry| !geometry.is_empty());
        }
        column
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::binlog::FieldReader;
    use crate::logical::meta::KeyValue;

    const FLOAT_VECTOR: i32 = 101;
    const AT: Descriptor =
        Descriptor { collection: 1, partition: 2, segment: 3, field: 0, from: 4, to: 5, data_type: 0 };

    fn make_field(data_type: i32) -> FieldSchema {
        let type_params = vec![KeyValue { key: "dim".into(), value: "1".into() }];
        FieldSchema { field_id: 101, data_type, element_type: FLOAT_VECTOR, type_params, ..FieldSchema::default() }
    }

    fn reopen(field: &FieldSchema, column: Column) -> FieldReader {
        FieldReader::open(&field.encode_log(&AT, column).unwrap().into(), field.field_id, field.list_form())
            .unwrap()
            .unwrap()
    }

    #[test]
    fn lists_of_vectors_keep_their_lengths_even_if_empty() {
        let rows = vec![vec![1; 8], Vec::new(), vec![2; 4]];
        let column = Column { values: Values::Texts(rows.clone()), valid: vec![true; 3] };

        let mut reader = reopen(&make_field(ARRAY_OF_VECTORS), column);

        assert_eq!(reader.read(2).unwrap().values, Values::Texts(rows[..2].to_vec()));
        assert_eq!(reader.read(1).unwrap().values, Values::Texts(rows[2..].to_vec()));
        assert!(reader.read(1).is_err());
    }

    #[test]
    fn a_null_list_of_vectors_stays_different_from_an_empty_one() {
        let values = Values::Texts(vec![vec![1; 8], Vec::new(), vec![2; 4]]);
        let column = Column { values, valid: vec![false, true, true, false, true] };
        let field = FieldSchema { nullable: true, ..make_field(ARRAY_OF_VECTORS) };

        let read = reopen(&field, column.clone()).read(5).unwrap();

        assert_eq!((read.values, read.valid), (column.values, column.valid));
        assert_eq!(reopen(&field, field.fill_older_rows(2).unwrap()).read(2).unwrap().valid, [false; 2]);
    }

    #[test]
    fn older_rows_get_the_default_of_a_time_that_milvus_describes_as_text() {
        let default_value = Some(serde_json::json!({"Data": {"StringData": "1970-01-02T01:00:00+01:00"}}));
        let field = FieldSchema { nullable: true, default_value, ..make_field(TIMESTAMPTZ) };

        assert!(field.is_required_by_import(true));
        assert_eq!(field.fill_older_rows(2).unwrap().values, Values::Numbers(vec![86_400_000_000; 2]));
    }

    #[test]
    fn a_default_time_that_is_not_base64_is_reported() {
        let field = FieldSchema { nullable: true, default_value_base64: "?".into(), ..make_field(TIMESTAMPTZ) };

        assert!(field.is_required_by_import(true));
        assert!(field.fill_older_rows(2).is_err());
    }

    #[test]
    fn a_nullable_vector_is_taken_from_byte_strings_of_its_size_only() {
        let field = FieldSchema { nullable: true, ..make_field(FLOAT_VECTOR) };
        let column = |len| Column { values: Values::Texts(vec![vec![7; len]]), valid: vec![false, true] };

        let read = reopen(&field, column(4)).read(2).unwrap();

        assert_eq!((read.values, read.valid), (Values::Fixed(4, vec![7; 4]), vec![false, true]));
        assert!(field.encode_log(&AT, column(8)).is_err());
    }
}
