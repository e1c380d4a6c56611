//! Converts a schema between Milvus's protobuf messages and the metadata files, without losing a field.
//!
//! Each part keeps the encoded fields that it has no name for, and gives them back to Milvus unchanged.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::meta::{CollectionSchema, FieldSchema, FunctionSchema, KeyValue, StructArrayField};
use crate::known::{UnknownField, find_unknown};
use crate::metadata::wire::{put_bytes, put_number, read_bytes, read_id, read_number, read_packed, remove_fields};
use crate::{Error, ErrorKind};

/// The fields of each message that have a name. Those of a collection include the name of its database, and the IDs of
/// its file resources, which Milvus assigns.
const NAMED_IN_COLLECTION: [u32; 13] = [1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 14, 15];
const NAMED_IN_FIELD: [u32; 18] = [1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16, 18, 19];
const NAMED_IN_FUNCTION: [u32; 9] = [1, 2, 3, 4, 5, 6, 7, 8, 9];
const NAMED_IN_STRUCT: [u32; 6] = [1, 2, 3, 4, 5, 6];

impl CollectionSchema {
    /// Decodes Milvus's message `CollectionSchema`.
    ///
    /// # Errors
    /// The bytes are not a protobuf message.
    pub fn decode(message: &[u8]) -> Result<Self, Error> {
        Ok(Self {
            name: read_text(message, 1),
            description: read_text(message, 2),
            auto_id: read_flag(message, 3),
            fields: read_all(message, 4, FieldSchema::decode)?,
            enable_dynamic_field: read_flag(message, 5),
            properties: read_pairs(message, 6),
            functions: read_all(message, 7, FunctionSchema::decode)?,
            struct_array_fields: read_all(message, 9, StructArrayField::decode)?,
            version: read_int(message, 10),
            external_source: read_text(message, 11),
            enable_namespace: read_flag(message, 15),
            unnamed: keep_unnamed(message, &NAMED_IN_COLLECTION)?,
        })
    }

    /// Encodes Milvus's message `CollectionSchema`.
    ///
    /// # Errors
    /// A default value, or another encoded part, is damaged in the metadata files.
    pub fn encode(&self) -> Result<Vec<u8>, Error> {
        let mut message = MessageWriter::default();
        message.text(1, &self.name).text(2, &self.description).number(3, self.auto_id);
        message.all(4, &self.fields, FieldSchema::encode)?;
        message.number(5, self.enable_dynamic_field).pairs(6, &self.properties);
        message.all(7, &self.functions, FunctionSchema::encode)?;
        message.all(9, &self.struct_array_fields, StructArrayField::encode)?;
        message.number(10, self.version).text(11, &self.external_source).number(15, self.enable_namespace);
        message.finish(&self.unnamed)
    }

    /// The first field or type in the schema that this release does not know.
    #[must_use]
    pub fn find_unknown(&self) -> Option<UnknownField> {
        find_unknown("schema.CollectionSchema", &self.encode().ok()?)
    }
}

impl FieldSchema {
    /// Decodes Milvus's message `FieldSchema`.
    ///
    /// # Errors
    /// The bytes are not a protobuf message.
    pub fn decode(message: &[u8]) -> Result<Self, Error> {
        Ok(Self {
            field_id: read_id(message, 1),
            name: read_text(message, 2),
            is_primary_key: read_flag(message, 3),
            description: read_text(message, 4),
            data_type: read_int(message, 5),
            type_params: read_pairs(message, 6),
            index_params: read_pairs(message, 7),
            auto_id: read_flag(message, 8),
            state: read_int(message, 9),
            element_type: read_int(message, 10),
            default_value: None,
            default_value_proto: String::new(),
            default_value_base64: read_base64(message, 11),
            is_dynamic: read_flag(message, 12),
            is_partition_key: read_flag(message, 13),
            is_clustering_key: read_flag(message, 14),
            nullable: read_flag(message, 15),
            is_function_output: read_flag(message, 16),
            type_schema: read_base64(message, 18),
            element_nullable: read_flag(message, 19),
            unnamed: keep_unnamed(message, &NAMED_IN_FIELD)?,
        })
    }

    /// Encodes Milvus's message `FieldSchema`.
    ///
    /// # Errors
    /// As [`CollectionSchema::encode`].
    pub fn encode(&self) -> Result<Vec<u8>, Error> {
        let mut message = MessageWriter::default();
        message.number(1, self.field_id).text(2, &self.name).number(3, self.is_primary_key).text(4, &self.description);
        message.number(5, self.data_type).pairs(6, &self.type_params).pairs(7, &self.index_params);
        message.number(8, self.auto_id).number(9, self.state).number(10, self.element_type);
        message.bytes(11, &self.encoded_default()?).number(12, self.is_dynamic).number(13, self.is_partition_key);
        message.number(14, self.is_clustering_key).number(15, self.nullable).number(16, self.is_function_output);
        message.bytes(18, &decode_base64(&self.type_schema)?).number(19, self.element_nullable);
        message.finish(&self.unnamed)
    }
}

impl FunctionSchema {
    /// Decodes Milvus's message `FunctionSchema`.
    ///
    /// # Errors
    /// The bytes are not a protobuf message.
    pub fn decode(message: &[u8]) -> Result<Self, Error> {
        let read_names = |number| read_bytes(message, number).map(to_text).collect();
        let read_ids = |number| read_packed(message, number).map(u64::cast_signed).collect();
        Ok(Self {
            name: read_text(message, 1),
            id: read_id(message, 2),
            description: read_text(message, 3),
            kind: read_int(message, 4),
            input_field_names: read_names(5),
            input_field_ids: read_ids(6),
            output_field_names: read_names(7),
            output_field_ids: read_ids(8),
            params: read_pairs(message, 9),
            unnamed: keep_unnamed(message, &NAMED_IN_FUNCTION)?,
        })
    }

    fn encode(&self) -> Result<Vec<u8>, Error> {
        let mut message = MessageWriter::default();
        message.text(1, &self.name).number(2, self.id).text(3, &self.description).number(4, self.kind);
        message.names(5, &self.input_field_names).ids(6, &self.input_field_ids);
        message.names(7, &self.output_field_names).ids(8, &self.output_field_ids);
        message.pairs(9, &self.params);
        message.finish(&self.unnamed)
    }
}

impl StructArrayField {
    /// Decodes Milvus's message `StructArrayFieldSchema`.
    ///
    /// # Errors
    /// The bytes are not a protobuf message.
    pub fn decode(message: &[u8]) -> Result<Self, Error> {
        Ok(Self {
            field_id: read_id(message, 1),
            name: read_text(message, 2),
            description: read_text(message, 3),
            fields: read_all(message, 4, FieldSchema::decode)?,
            type_params: read_pairs(message, 5),
            nullable: read_flag(message, 6),
            unnamed: keep_unnamed(message, &NAMED_IN_STRUCT)?,
        })
    }

    fn encode(&self) -> Result<Vec<u8>, Error> {
        let mut message = MessageWriter::default();
        message.number(1, self.field_id).text(2, &self.name).text(3, &self.description);
        message.all(4, &self.fields, FieldSchema::encode)?;
        message.pairs(5, &self.type_params).number(6, self.nullable);
        message.finish(&self.unnamed)
    }
}

/// Leaves out zeros and empty values, as Milvus does.
#[derive(Default)]
struct MessageWriter(Vec<u8>);

impl MessageWriter {
    fn number(&mut self, number: u32, value: impl Into<i64>) -> &mut Self {
        let value = value.into();
        if value != 0 {
            put_number(&mut self.0, number, value.cast_unsigned());
        }
        self
    }

    fn bytes(&mut self, number: u32, bytes: &[u8]) -> &mut Self {
        if !bytes.is_empty() {
            put_bytes(&mut self.0, number, bytes);
        }
        self
    }

    fn text(&mut self, number: u32, text: &str) -> &mut Self {
        self.bytes(number, text.as_bytes())
    }

    fn names(&mut self, number: u32, names: &[String]) -> &mut Self {
        names.iter().for_each(|name| put_bytes(&mut self.0, number, name.as_bytes()));
        self
    }

    fn ids(&mut self, number: u32, ids: &[i64]) -> &mut Self {
        prost::encoding::int64::encode_packed(number, ids, &mut self.0);
        self
    }

    fn pairs(&mut self, number: u32, pairs: &[KeyValue]) -> &mut Self {
        for pair in pairs {
            put_bytes(&mut self.0, number, &Self::default().text(1, &pair.key).text(2, &pair.value).0);
        }
        self
    }

    fn all<T>(&mut self, number: u32, parts: &[T], encode: fn(&T) -> Result<Vec<u8>, Error>) -> Result<(), Error> {
        for part in parts {
            put_bytes(&mut self.0, number, &encode(part)?);
        }
        Ok(())
    }

    fn finish(self, unnamed: &str) -> Result<Vec<u8>, Error> {
        Ok([self.0, decode_base64(unnamed)?].concat())
    }
}

/// The other fields of a message, in base64. Fails unless the whole message can be parsed.
fn keep_unnamed(message: &[u8], named: &[u32]) -> Result<String, Error> {
    Ok(STANDARD.encode(remove_fields(message, named)?.as_deref().unwrap_or(message)))
}

pub(super) fn decode_base64(text: &str) -> Result<Vec<u8>, Error> {
    STANDARD.decode(text).map_err(|_| Error::new(ErrorKind::BackupMetadata, "a part of the schema is not valid base64"))
}

fn read_all<T>(message: &[u8], number: u32, decode: fn(&[u8]) -> Result<T, Error>) -> Result<Vec<T>, Error> {
    read_bytes(message, number).map(decode).collect()
}

fn read_pairs(message: &[u8], number: u32) -> Vec<KeyValue> {
    read_bytes(message, number).map(|pair| KeyValue { key: read_text(pair, 1), value: read_text(pair, 2) }).collect()
}

fn read_text(message: &[u8], number: u32) -> String {
    read_bytes(message, number).last().map(to_text).unwrap_or_default()
}

fn read_base64(message: &[u8], number: u32) -> String {
    STANDARD.encode(read_bytes(message, number).last().unwrap_or_default())
}

fn read_flag(message: &[u8], number: u32) -> bool {
    read_number(message, number) != 0
}

fn read_int(message: &[u8], number: u32) -> i32 {
    read_number(message, number) as i32
}

fn to_text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A message with a value in each of these fields, and with a field that no release has.
    fn fill(numbers: &[u32], parts: &[(u32, &[u8])]) -> Vec<u8> {
        let mut fields: Vec<(u32, Option<&[u8]>)> = numbers.iter().map(|number| (*number, None)).collect();
        fields.extend(parts.iter().map(|(number, bytes)| (*number, Some(*bytes))));
        fields.push((90, Some(b"of tomorrow")));
        fields.sort();

        let mut message = Vec::new();
        for (number, bytes) in fields {
            match bytes {
                Some(bytes) => put_bytes(&mut message, number, bytes),
                None => put_number(&mut message, number, 1),
            }
        }
        message
    }

    #[test]
    fn a_schema_passes_the_metadata_files_with_every_field() {
        let pair = b"\x0a\x01k\x12\x01v";
        let texts = [(2, &b"name"[..]), (4, b"about"), (6, pair), (7, pair), (11, b"\x18\x07"), (18, b"\x08\x05")];
        let field = fill(&[1, 3, 5, 8, 9, 10, 12, 13, 14, 15, 16, 19], &texts);
        let lists = [(1, &b"f"[..]), (3, b"about"), (5, b"in"), (6, b"\x65"), (7, b"out"), (8, b"\x66"), (9, pair)];
        let function = fill(&[2, 4], &lists);
        let array = fill(&[1, 6], &[(2, b"clips"), (3, b"about"), (4, &field), (5, pair)]);
        let parts = [(1, &b"birds"[..]), (2, b"about"), (4, &field), (6, pair), (7, &function), (9, &array)];
        let stored = fill(&[3, 5, 10, 15], &parts);

        let json = serde_json::to_string(&CollectionSchema::decode(&stored).unwrap()).unwrap();
        let schema: CollectionSchema = serde_json::from_str(&json).unwrap();

        assert_eq!(schema.encode().unwrap(), stored);
        assert_eq!(schema.find_unknown().unwrap().to_string(), "field 90 of schema.FieldSchema");
    }
}
