//! Encodes rows and keys as a client of Milvus sends them.
//!
//! Field numbers are those of `schema.proto` in milvus-proto v3.0.0.

use chrono::{DateTime, SecondsFormat};

use super::layout::{Field, RowLayout};
use crate::Error;
use crate::data::binlog::{Physical, split_elements, take_value};
use crate::data::logical::elements::{ElementType, put_mask};
use crate::data::salvage::PrimaryKey;
use crate::data::salvage::schema::type_name;
use crate::data::wal::columns::{
    ARRAY_OF_VECTORS, FLOAT_VECTORS, GEOMETRY, SCALARS, TIMESTAMPTZ, VALID_OF_COLUMN, VALID_OF_VECTORS, VALUES,
    VECTORS, invalid, pack_values, read_integer,
};
use crate::metadata::wire::{put_bytes, put_number};

const TYPE_OF_COLUMN: u32 = 1;
const NAME_OF_COLUMN: u32 = 2;
const IS_DYNAMIC: u32 = 6;
const STRUCTS: u32 = 8;
const DIMENSION: u32 = 1;
const DIMENSION_OF_SPARSE: u32 = 2;
const TYPE_OF_ELEMENTS: u32 = 2;
const TYPE_OF_VECTORS: u32 = 3;
/// Clients send times and geometries as text.
const PATH_OF_TIMES: &[u32] = &[SCALARS, 6, VALUES];
const PATH_OF_GEOMETRIES: &[u32] = &[SCALARS, 12, VALUES];
const ARRAY_OF_STRUCTS: u64 = 200;

impl RowLayout {
    /// The encoded `FieldData` of an insert or upsert. Without keys, Milvus generates them.
    ///
    /// # Errors
    /// A value is invalid.
    pub fn encode_columns(&self, keys: Option<&[&PrimaryKey]>, rows: &[Vec<u8>]) -> Result<Vec<Vec<u8>>, Error> {
        let mut columns = Vec::new();
        if let Some(keys) = keys {
            let keys: Vec<Vec<u8>> = keys.iter().map(|key| key.to_bytes()).collect();
            columns.push(self.key.encode(&keys.iter().map(|key| Some(&key[..])).collect::<Vec<_>>())?);
        }

        let mut rests: Vec<&[u8]> = rows.iter().map(Vec::as_slice).collect();
        for group in
            self.fields[..self.written_count].chunk_by(|one, next| one.parent.is_some() && one.parent == next.parent)
        {
            let mut members = Vec::new();
            for field in group {
                members.push(field.encode(&rests.iter_mut().map(take_value).collect::<Result<Vec<_>, _>>()?)?);
            }
            match &group[0].parent {
                Some(name) => columns.push(encode_structs(name, &members)),
                None => columns.append(&mut members),
            }
        }
        Ok(columns)
    }

    /// The expression that selects these keys.
    pub fn select_keys(&self, keys: &[&PrimaryKey]) -> String {
        select_keys(&self.key.schema.name, keys.iter().copied())
    }
}

/// The expression that selects these values of a primary key.
pub fn select_keys<'k>(field: &str, keys: impl IntoIterator<Item = &'k PrimaryKey>) -> String {
    let literals = keys.into_iter().map(|key| match key {
        PrimaryKey::Number(number) => number.to_string(),
        PrimaryKey::Text(_) => quote(&key.to_string()),
    });
    format!("{field} in [{}]", literals.collect::<Vec<_>>().join(","))
}

impl Field {
    /// A request has no placeholders for nulls.
    fn encode(&self, values: &[Option<&[u8]>]) -> Result<Vec<u8>, Error> {
        let schema = &self.schema;
        let present = values.iter().flatten().copied();
        let (path, converted): (_, Option<Result<Vec<_>, _>>) = match schema.data_type {
            TIMESTAMPTZ => (PATH_OF_TIMES, Some(present.clone().map(format_time).collect())),
            GEOMETRY => (PATH_OF_GEOMETRIES, Some(present.clone().map(format_geometry).collect())),
            ARRAY_OF_VECTORS => (self.column.path(), Some(present.clone().map(|one| self.wrap_vectors(one)).collect())),
            _ => {
                let encode =
                    |element_type: &ElementType| present.clone().map(|one| element_type.encode_scalars(one)).collect();
                (self.column.path(), self.column.element_type().map(encode))
            }
        };
        let data = match converted.transpose()? {
            Some(texts) => self.encode_data(path, Physical::Text, &texts.iter().map(Vec::as_slice).collect::<Vec<_>>()),
            None => self.encode_data(path, self.column.physical(), &present.collect::<Vec<_>>()),
        };

        let mut column = Vec::new();
        put_number(&mut column, TYPE_OF_COLUMN, schema.data_type as u64);
        put_bytes(&mut column, NAME_OF_COLUMN, schema.name.as_bytes());
        put_bytes(&mut column, path[0], &data);
        put_number(&mut column, IS_DYNAMIC, u64::from(schema.is_dynamic));
        if schema.nullable || !schema.encoded_default()?.is_empty() {
            put_mask(&mut column, VALID_OF_COLUMN, values);
        }
        Ok(column)
    }

    /// A `ScalarField` or a `VectorField`.
    fn encode_data(&self, path: &[u32], physical: Physical, values: &[&[u8]]) -> Vec<u8> {
        let mut data = Vec::new();
        let is_sparse = type_name(self.schema.data_type) == "SparseFloatVector";
        let dimension = if is_sparse { find_sparse_dimension(values) } else { self.dimension() };
        if path[0] == VECTORS {
            put_number(&mut data, DIMENSION, dimension);
        }
        let Some(number) = path.get(2) else {
            put_bytes(&mut data, path[1], &values.concat());
            return data;
        };

        let mut array = pack_values(physical, *number, values);
        let element_type = self.schema.element_type as u64;
        if is_sparse {
            put_number(&mut array, DIMENSION_OF_SPARSE, dimension);
        } else if self.schema.data_type == ARRAY_OF_VECTORS {
            put_number(&mut array, DIMENSION, dimension);
            put_number(&mut array, TYPE_OF_VECTORS, element_type);
        } else if type_name(self.schema.data_type) == "Array" {
            put_number(&mut array, TYPE_OF_ELEMENTS, element_type);
        }
        put_bytes(&mut data, path[1], &array);
        data
    }

    /// The `VectorField` with the vectors of one row.
    fn wrap_vectors(&self, value: &[u8]) -> Result<Vec<u8>, Error> {
        if !self.schema.element_nullable {
            return self.wrap_present_vectors(value);
        }
        let elements = split_elements(value)?;
        let mut encoded =
            self.wrap_present_vectors(&elements.iter().flatten().copied().collect::<Vec<_>>().concat())?;
        put_mask(&mut encoded, VALID_OF_VECTORS, &elements);
        Ok(encoded)
    }

    fn wrap_present_vectors(&self, vectors: &[u8]) -> Result<Vec<u8>, Error> {
        let mut encoded = Vec::new();
        let mut floats = Vec::new();
        put_number(&mut encoded, DIMENSION, self.dimension());
        match type_name(self.schema.element_type).as_str() {
            "FloatVector" => {
                put_bytes(&mut floats, VALUES, vectors);
                put_bytes(&mut encoded, FLOAT_VECTORS, &floats);
            }
            "BinaryVector" => put_bytes(&mut encoded, 3, vectors),
            "Float16Vector" => put_bytes(&mut encoded, 4, vectors),
            "BFloat16Vector" => put_bytes(&mut encoded, 5, vectors),
            "Int8Vector" => put_bytes(&mut encoded, 7, vectors),
            other => return Err(invalid(format!("the field {} is an array of {other}", self.schema.name))),
        }
        Ok(encoded)
    }

    fn dimension(&self) -> u64 {
        let dimension = self.schema.type_params.iter().find(|pair| pair.key == "dim");
        dimension.and_then(|pair| pair.value.parse().ok()).unwrap_or(0)
    }
}

/// A text as a literal in an expression of Milvus.
pub fn quote(text: &str) -> String {
    let escape = |character: char| match character {
        '\\' | '"' | '\n' | '\r' => character.escape_default().to_string(),
        // Milvus 2.6.3 cuts a Han character to 16 bits, and would select another key
        '\u{10000}'.. => format!(r"\U{:08x}", u32::from(character)),
        _ => character.to_string(),
    };
    format!("\"{}\"", text.chars().map(escape).collect::<String>())
}

fn encode_structs(name: &str, members: &[Vec<u8>]) -> Vec<u8> {
    let mut column = Vec::new();
    let mut array = Vec::new();
    members.iter().for_each(|member| put_bytes(&mut array, VALUES, member));
    put_number(&mut column, TYPE_OF_COLUMN, ARRAY_OF_STRUCTS);
    put_bytes(&mut column, NAME_OF_COLUMN, name.as_bytes());
    put_bytes(&mut column, STRUCTS, &array);
    column
}

/// A sparse vector is pairs of an index and a float, by index.
fn find_sparse_dimension(vectors: &[&[u8]]) -> u64 {
    let last_pairs = vectors.iter().filter_map(|vector| vector.last_chunk::<8>());
    last_pairs.map(|pair| u64::from(u64::from_le_bytes(*pair) as u32) + 1).max().unwrap_or(0)
}

fn format_time(micros: &[u8]) -> Result<Vec<u8>, Error> {
    let time =
        DateTime::from_timestamp_micros(read_integer(micros)).ok_or_else(|| invalid("a time is out of range"))?;
    Ok(time.to_rfc3339_opts(SecondsFormat::Micros, true).into_bytes())
}

fn format_geometry(binary: &[u8]) -> Result<Vec<u8>, Error> {
    let converted = eyrie_basics::catch_panic("a geometry is damaged, and this process cannot continue", || {
        let mut text = String::new();
        wkt::to_wkt::write_geometry(&mut text, &wkb::reader::read_wkb(binary).ok()?).ok()?;
        Some(text.into_bytes())
    });
    converted.ok().flatten().ok_or_else(|| invalid("a geometry is not valid"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::data::binlog::{Column, Values};
    use crate::data::logical::meta::{CollectionSchema, FieldSchema};
    use crate::metadata::wire::{read_bytes, read_packed};

    fn make_layout(data_type: i32) -> RowLayout {
        let key = FieldSchema {
            field_id: 100,
            name: "id".into(),
            is_primary_key: true,
            data_type: 21,
            ..FieldSchema::default()
        };
        let field = FieldSchema { field_id: 101, data_type, nullable: true, ..FieldSchema::default() };
        RowLayout::of(&CollectionSchema { fields: vec![key, field], ..CollectionSchema::default() }).unwrap()
    }

    /// The texts that a request has at a path for the three rows of a column, and which rows are not null.
    fn encode(data_type: i32, column: &Column, path: &[u32]) -> (Vec<String>, Vec<u64>) {
        let layout = make_layout(data_type);
        let mut rows = vec![Vec::new(); 3];
        layout.append_field(0, (column, 0), &[0, 1, 2], &mut rows).unwrap();
        let encoded = layout.encode_columns(None, &rows).unwrap().remove(0);

        let array = path[..2].iter().fold(&encoded[..], |message, number| read_bytes(message, *number).next().unwrap());
        let texts = read_bytes(array, VALUES).map(|text| String::from_utf8(text.to_vec()).unwrap());
        (texts.collect(), read_packed(&encoded, VALID_OF_COLUMN).collect())
    }

    #[test]
    fn a_geometry_is_sent_as_text_and_an_empty_one_as_null() {
        let point = [&[1, 1, 0, 0, 0][..], &1.5f64.to_le_bytes(), &(-2f64).to_le_bytes()].concat();
        let column = Column { values: Values::Texts(vec![Vec::new(), point]), valid: vec![true, false, true] };
        assert_eq!(encode(GEOMETRY, &column, PATH_OF_GEOMETRIES), (vec!["POINT(1.5 -2)".to_owned()], vec![0, 0, 1]));
    }

    #[test]
    fn a_time_keeps_its_microseconds() {
        let column = Column { values: Values::Numbers(vec![-1]), valid: vec![false, true, false] };
        let time = "1969-12-31T23:59:59.999999Z".to_owned();
        assert_eq!(encode(TIMESTAMPTZ, &column, PATH_OF_TIMES), (vec![time], vec![0, 1, 0]));
    }

    #[test]
    fn a_character_above_16_bits_is_escaped() {
        assert_eq!(quote("中\u{24e2d}"), r#""中\U00024e2d""#);
    }

    #[test]
    fn a_key_cannot_end_its_literal() {
        let key = PrimaryKey::Text(b"a\\\"] or id != [\"\n"[..].into());
        assert_eq!(make_layout(5).select_keys(&[&key]), r#"id in ["a\\\"] or id != [\"\n"]"#);
    }
}
