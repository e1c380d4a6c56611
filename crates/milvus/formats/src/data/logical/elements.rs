//! Arrays whose elements may be null, or are arrays themselves (Milvus 3.0.6).
//!
//! Milvus has three forms of such an array: a Parquet list in a binlog, a protobuf message with placeholders for nulls in
//! the queue, and one without placeholders in a request. In memory, it is a [list of elements](crate::binlog::ListForm).

use super::meta::FieldSchema;
use super::schema_wire::decode_base64;
use crate::Error;
use crate::data::binlog::{ListForm, ListType, Physical, join_elements, split_elements};
use crate::data::salvage::schema::ARRAY;
use crate::data::wal::columns::{
    ARRAY_OF_VECTORS, VALID_OF_SCALARS, VALID_OF_VECTORS, VALUES, decode_column, invalid, locate_values, pack_values,
    unwrap_vectors,
};
use crate::limits::WIRE_DEPTH_MAX;
use crate::metadata::wire::{fields, put_bytes, put_number, read_bytes, read_number, read_packed};

const LEAF_OF_TYPE: u32 = 1;
const ELEMENT_OF_TYPE: u32 = 2;
const NULLABLE_OF_TYPE: u32 = 4;
const ARRAYS_OF_SCALARS: u32 = 8;
const TYPE_OF_ARRAYS: u32 = 2;

/// The type of an array's elements.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ElementType {
    /// Milvus's number of the innermost type.
    leaf: i32,
    physical: Physical,
    /// The field numbers that lead from a `ScalarField` or a `VectorField` to values of that type.
    path: &'static [u32],
    /// For each level, the outermost first: whether its elements may be null.
    nullable: Vec<bool>,
}

impl FieldSchema {
    /// Whether the field is an array whose elements may be null, or are arrays.
    #[must_use]
    pub fn has_listed_elements(&self) -> bool {
        self.element_nullable || self.data_type == ARRAY && self.element_type == ARRAY
    }

    /// The form in which a Parquet list of this field is read.
    #[must_use]
    pub fn list_form(&self) -> ListForm {
        if self.has_listed_elements() { ListForm::Elements } else { ListForm::Joined }
    }

    /// The type of its elements, if it [has listed elements](Self::has_listed_elements).
    ///
    /// # Errors
    /// The type is unknown or damaged.
    pub fn read_element_type(&self) -> Result<Option<ElementType>, Error> {
        if !self.has_listed_elements() {
            return Ok(None);
        }
        let (leaf, nullable) = match self.element_type {
            ARRAY => read_nested_type(&decode_base64(&self.type_schema)?),
            leaf => (leaf, vec![true]),
        };

        let (physical, path) = locate_values(&Self { data_type: leaf, ..self.clone() })?;
        if nullable.is_empty() || matches!(leaf, ARRAY | ARRAY_OF_VECTORS) {
            return Err(invalid(format!("the elements of {} have no type", self.name)));
        }
        Ok(Some(ElementType { leaf, physical, path: &path[1..], nullable }))
    }

    /// The value that a member of a struct has in a row from before it was added: a null for each element that this
    /// other member has in that row.
    pub(crate) fn imitate_with_nulls(&self, value: &[u8]) -> Result<Vec<u8>, Error> {
        let element = Self { data_type: self.element_type, ..self.clone() };
        let count = match (self.list_form(), element.vector_len()) {
            (ListForm::Elements, _) => split_elements(value)?.len(),
            (ListForm::Joined, Some(width)) => value.len() / width,
            (ListForm::Joined, None) => {
                let (physical, path) = locate_values(&element)?;
                decode_column(physical, value, &path[1..]).len()
            }
        };
        Ok(join_elements(std::iter::repeat_n(None::<&[u8]>, count)))
    }
}

impl ElementType {
    /// The type of the column in a binlog.
    pub(crate) fn to_list_type(&self) -> ListType {
        // Milvus stores a nullable vector as a byte string.
        let item = if self.is_vector() { Physical::Text } else { self.physical };
        ListType { item, data_type: self.leaf, nullable: self.nullable.clone() }
    }

    /// The elements of a `ScalarField` or a `VectorField`, with or without placeholders for nulls.
    pub(crate) fn decode(&self, message: &[u8]) -> Result<Vec<u8>, Error> {
        self.decode_level(message, 0)
    }

    /// The `ScalarField` that a client sends for these elements.
    pub(crate) fn encode_scalars(&self, elements: &[u8]) -> Result<Vec<u8>, Error> {
        self.encode_level(elements, 0)
    }

    fn decode_level(&self, message: &[u8], level: usize) -> Result<Vec<u8>, Error> {
        fields(message).try_for_each(|field| field.map(drop))?;
        let values: Vec<Vec<u8>> = match self.physical {
            _ if level + 1 < self.nullable.len() => {
                let arrays = read_bytes(message, ARRAYS_OF_SCALARS).flat_map(|arrays| read_bytes(arrays, VALUES));
                arrays.map(|array| self.decode_level(array, level + 1)).collect::<Result<_, _>>()?
            }
            Physical::Fixed(width) => unwrap_vectors(message).chunks(width).map(<[u8]>::to_vec).collect(),
            physical => decode_column(physical, message, self.path).iter().map(Into::into).collect(),
        };

        let mask = if self.is_vector() { VALID_OF_VECTORS } else { VALID_OF_SCALARS };
        let valid: Vec<bool> = read_packed(message, mask).map(|flag| flag != 0).collect();
        if valid.is_empty() {
            return Ok(join_elements(values.iter().map(Some)));
        }
        if valid.len() == values.len() {
            return Ok(join_elements(values.iter().zip(valid).map(|(value, is_valid)| is_valid.then_some(value))));
        }
        if valid.iter().filter(|is_valid| **is_valid).count() != values.len() {
            return Err(invalid("an array has another number of values than of valid elements"));
        }
        let mut values = values.iter();
        Ok(join_elements(valid.into_iter().map(|is_valid| if is_valid { values.next() } else { None })))
    }

    fn encode_level(&self, elements: &[u8], level: usize) -> Result<Vec<u8>, Error> {
        let elements = split_elements(elements)?;
        let present: Vec<&[u8]> = elements.iter().flatten().copied().collect();

        let mut message = Vec::new();
        if level + 1 < self.nullable.len() {
            let mut arrays = Vec::new();
            for array in present {
                put_bytes(&mut arrays, VALUES, &self.encode_level(array, level + 1)?);
            }
            put_number(&mut arrays, TYPE_OF_ARRAYS, self.leaf as u64);
            put_bytes(&mut message, ARRAYS_OF_SCALARS, &arrays);
        } else {
            put_bytes(&mut message, self.path[0], &pack_values(self.physical, VALUES, &present));
        }
        if self.nullable[level] {
            put_mask(&mut message, VALID_OF_SCALARS, &elements);
        }
        Ok(message)
    }

    fn is_vector(&self) -> bool {
        matches!(self.physical, Physical::Fixed(_))
    }
}

/// Appends the field that says which of these values are present.
pub(crate) fn put_mask(message: &mut Vec<u8>, number: u32, values: &[Option<&[u8]>]) {
    let valid: Vec<u8> = values.iter().map(|value| u8::from(value.is_some())).collect();
    put_bytes(message, number, &valid);
}

/// The innermost type of a `TypeSchema`, and whether the elements of each level are nullable.
fn read_nested_type(mut node: &[u8]) -> (i32, Vec<bool>) {
    let mut nullable = Vec::new();
    while nullable.len() < WIRE_DEPTH_MAX
        && let Some(element) = read_bytes(node, ELEMENT_OF_TYPE).last()
    {
        nullable.push(read_number(element, NULLABLE_OF_TYPE) != 0);
        node = element;
    }
    (read_number(node, LEAF_OF_TYPE) as i32, nullable)
}

#[cfg(test)]
mod tests {
    use base64::Engine;
    use base64::engine::general_purpose::STANDARD;
    use proptest::prelude::*;

    use super::*;
    use crate::data::binlog::{Column, Descriptor, FieldReader, Values};

    const AT: Descriptor =
        Descriptor { collection: 1, partition: 2, segment: 3, field: 0, from: 0, to: 0, data_type: 0 };
    /// Each scalar type that an array can have, with the bytes of a value.
    const LEAVES: [(i32, usize); 8] = [(1, 1), (2, 4), (3, 4), (4, 4), (5, 8), (10, 4), (11, 8), (21, 3)];

    /// A nullable array of this type, with a level for each flag.
    fn describe_field(leaf: i32, nullable: &[bool]) -> FieldSchema {
        let mut node = Vec::new();
        put_number(&mut node, LEAF_OF_TYPE, leaf as u64);
        for is_nullable in nullable.iter().rev() {
            put_number(&mut node, NULLABLE_OF_TYPE, u64::from(*is_nullable));
            let element = std::mem::take(&mut node);
            put_bytes(&mut node, ELEMENT_OF_TYPE, &element);
        }
        FieldSchema {
            field_id: 101,
            data_type: ARRAY,
            element_type: if nullable.len() > 1 { ARRAY } else { leaf },
            type_schema: STANDARD.encode(node),
            element_nullable: nullable[0],
            nullable: true,
            ..FieldSchema::default()
        }
    }

    fn draw_elements(width: usize, nullable: &[bool]) -> BoxedStrategy<Vec<u8>> {
        let Some((is_nullable, below)) = nullable.split_first() else {
            return (0..2u8).prop_map(move |first| [&[first][..], &vec![0; width - 1]].concat()).boxed();
        };
        let element = draw_elements(width, below);
        let element = if *is_nullable { prop::option::of(element).boxed() } else { element.prop_map(Some).boxed() };
        prop::collection::vec(element, 0..4).prop_map(join_elements).boxed()
    }

    fn draw_rows() -> impl Strategy<Value = (FieldSchema, Vec<Option<Vec<u8>>>)> {
        let levels = prop_oneof![Just(vec![true]), prop::collection::vec(any::<bool>(), 2)];
        (prop::sample::select(&LEAVES[..]), levels).prop_flat_map(|((leaf, width), nullable)| {
            let rows = prop::collection::vec(prop::option::of(draw_elements(width, &nullable)), 1..6);
            (Just(describe_field(leaf, &nullable)), rows)
        })
    }

    proptest! {
        #[test]
        fn arrays_pass_a_binlog_and_a_request_unchanged((field, rows) in draw_rows()) {
            let element_type = field.read_element_type().unwrap().unwrap();
            for row in rows.iter().flatten() {
                prop_assert_eq!(&element_type.decode(&element_type.encode_scalars(row).unwrap()).unwrap(), row);
            }

            let valid = rows.iter().map(Option::is_some).collect();
            let column = Column { values: Values::Texts(rows.iter().flatten().cloned().collect()), valid };
            let log = field.encode_log(&AT, column.clone()).unwrap().into();
            let mut reader = FieldReader::open(&log, field.field_id, field.list_form()).unwrap().unwrap();
            prop_assert_eq!(reader.read(rows.len()).unwrap(), column);
        }
    }

    #[test]
    fn a_placeholder_in_the_queue_is_a_null() {
        // The integers 7, 0 and 9, of which the second is not valid.
        let message = b"\x1a\x05\x0a\x03\x07\x00\x09\x8a\x01\x03\x01\x00\x01";
        let element_type = describe_field(5, &[true]).read_element_type().unwrap().unwrap();

        let expected = join_elements([Some(7i64.to_le_bytes()), None, Some(9i64.to_le_bytes())]);
        assert_eq!(element_type.decode(message).unwrap(), expected);
    }
}
