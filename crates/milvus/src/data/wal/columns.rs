//! Decodes the columns of inserts and the keys of deletes into the values that binlogs have (Milvus 2.2 to 2.5).
//!
//! Field numbers are those of `msg.proto` and `schema.proto` in milvus-proto v3.0.0; the types of the columns are those
//! of `storage/payload_writer.go` in Milvus 2.4. The proxy has filled in default values and generated keys already.

use crate::data::binlog::{self, Descriptor, EventKind, Physical, Values};
use crate::data::logical::meta::{CollectionSchema, FieldSchema};
use crate::data::salvage::schema::{ROW_ID_FIELD, TIME_FIELD, type_name};
use crate::metadata::wire::{read_bytes, read_number, read_packed};
use crate::{Error, ErrorKind};

const TIMES: u32 = 10;
const ROW_IDS_OF_INSERT: u32 = 11;
const COLUMNS_OF_INSERT: u32 = 13;
const KEYS_OF_DELETE: u32 = 12;
const NUMBERS_OF_KEYS: u32 = 1;
const TEXTS_OF_KEYS: u32 = 2;
const SCALARS: u32 = 3;
const VECTORS: u32 = 4;
const FIELD_OF_COLUMN: u32 = 5;
const VALID_OF_COLUMN: u32 = 7;
const VALUES: u32 = 1;

/// Milvus's numbers of data types.
const INT64: i32 = 5;
const STRING: i32 = 20;
const VARCHAR: i32 = 21;
const JSON: i32 = 23;
/// The type of function whose output the proxy does not compute.
const BM25: i32 = 1;

/// The values of one field that are not in a log yet.
#[derive(Clone, Debug)]
pub(super) struct Column {
    field: i64,
    name: String,
    data_type: i32,
    physical: Physical,
    source: Source,
    /// Without the nulls.
    values: Values,
    /// For a nullable field, whether each row has a value.
    valid: Option<Vec<bool>>,
}

/// Where a message has the values of a column.
#[derive(Clone, Copy, Debug)]
enum Source {
    /// In this field of the request.
    Request(u32),
    /// At this path of field numbers, in the request's column of the field.
    Column(&'static [u32]),
    /// Nowhere: Milvus computes them after it has read the message.
    Computed,
    /// They are the entries of a delta log.
    Deletes,
}

impl Column {
    /// The empty columns of a collection's rows, with those that Milvus leaves out of the schema that it returns.
    pub(super) fn of_inserts(schema: &CollectionSchema) -> Result<Vec<Self>, Error> {
        let system =
            |field, name: &str, number| Self::new(field, name, INT64, Physical::Int64, Source::Request(number));
        let mut columns =
            vec![system(ROW_ID_FIELD, "RowID", ROW_IDS_OF_INSERT), system(TIME_FIELD, "Timestamp", TIMES)];
        for field in &schema.fields {
            columns.push(Self::of_field(schema, field)?);
        }

        if schema.enable_dynamic_field && schema.fields.iter().all(|field| !field.is_dynamic) {
            let field_id = schema.fields.iter().map(|field| field.field_id).max().unwrap_or_default().saturating_add(1);
            let field = FieldSchema { field_id, name: "$meta".into(), data_type: JSON, ..FieldSchema::default() };
            columns.push(Self::of_field(schema, &field)?);
        }
        Ok(columns)
    }

    /// The empty column of a delta log.
    pub(super) fn of_deletes() -> Self {
        Self::new(0, "deletes", STRING, Physical::Text, Source::Deletes)
    }

    /// The ID of its field; 0 for deletes.
    pub(super) fn field(&self) -> i64 {
        self.field
    }

    /// Appends the values of a message with this number of rows.
    pub(super) fn append(&mut self, payload: &[u8], rows: usize) -> Result<(), Error> {
        let (mut values, valid) = self.decode(payload)?;
        let count = values.len();
        let is_whole = !matches!(&values, Values::Fixed(width, bytes) if !bytes.len().is_multiple_of(*width));
        if count != rows || !is_whole || !valid.is_empty() && valid.len() != rows {
            return Err(invalid(format!("a message with {rows} rows has {count} values of {}", self.name)));
        }

        // a message has a placeholder for each null
        match &mut self.valid {
            Some(all) if valid.is_empty() => all.resize(all.len() + rows, true),
            Some(all) => {
                values = values.only(&|row| valid[row]);
                all.extend(valid);
            }
            None => {}
        }
        self.values = std::mem::replace(&mut self.values, self.physical.none()).and(values)?;
        Ok(())
    }

    /// Removes the values, and returns them as a log. `at` needs no field and no type.
    pub(super) fn take_log(&mut self, at: Descriptor) -> Result<Vec<u8>, Error> {
        let values = std::mem::replace(&mut self.values, self.physical.none());
        let at = Descriptor { field: self.field, data_type: self.data_type, ..at };
        match (self.source, self.valid.as_mut().map(std::mem::take)) {
            (Source::Deletes, _) => {
                binlog::log(&Descriptor { field: -1, ..at }, EventKind::Delete, self.physical, &values)
            }
            (_, Some(valid)) => binlog::nullable_log(&at, self.physical, &values, &valid),
            (_, None) => binlog::log(&at, EventKind::Insert, self.physical, &values),
        }
    }

    fn new(field: i64, name: &str, data_type: i32, physical: Physical, source: Source) -> Self {
        Self { field, name: name.to_owned(), data_type, physical, source, values: physical.none(), valid: None }
    }

    fn of_field(schema: &CollectionSchema, field: &FieldSchema) -> Result<Self, Error> {
        let FieldSchema { field_id, name, data_type, .. } = field;
        let vector = |bits: usize| {
            let dimension = field.type_params.iter().find(|pair| pair.key == "dim");
            let width = dimension.and_then(|pair| pair.value.parse::<usize>().ok()?.checked_mul(bits));
            let width = width.map(|bits| bits / 8).filter(|width| *width > 0);
            width.map(Physical::Fixed).ok_or_else(|| invalid(format!("the field {name} has no dimension")))
        };
        let (physical, path): (Physical, &'static [u32]) = match type_name(*data_type).as_str() {
            "Bool" => (Physical::Bool, &[SCALARS, 1, VALUES]),
            "Int8" | "Int16" | "Int32" => (Physical::Int32, &[SCALARS, 2, VALUES]),
            "Int64" => (Physical::Int64, &[SCALARS, 3, VALUES]),
            "Float" => (Physical::Float, &[SCALARS, 4, VALUES]),
            "Double" => (Physical::Double, &[SCALARS, 5, VALUES]),
            "String" | "VarChar" => (Physical::Text, &[SCALARS, 6, VALUES]),
            "Array" => (Physical::Text, &[SCALARS, 8, VALUES]),
            "JSON" => (Physical::Text, &[SCALARS, 9, VALUES]),
            "FloatVector" => (vector(32)?, &[VECTORS, 2, VALUES]),
            "BinaryVector" => (vector(1)?, &[VECTORS, 3]),
            "Float16Vector" => (vector(16)?, &[VECTORS, 4]),
            "BFloat16Vector" => (vector(16)?, &[VECTORS, 5]),
            "SparseFloatVector" => (Physical::Text, &[VECTORS, 6, VALUES]),
            other => return Err(invalid(format!("the field {name} is of {other}, which cannot be converted"))),
        };

        let is_computed = schema.functions.iter().any(|one| one.kind == BM25 && one.output_field_names.contains(name));
        let source = if is_computed { Source::Computed } else { Source::Column(path) };
        Ok(Self { valid: field.nullable.then(Vec::new), ..Self::new(*field_id, name, *data_type, physical, source) })
    }

    /// The values of a message, and whether each is valid, if it says so.
    fn decode(&self, payload: &[u8]) -> Result<(Values, Vec<bool>), Error> {
        let path = match self.source {
            Source::Request(number) => return Ok((decode_values(self.physical, payload, number), Vec::new())),
            Source::Deletes => return Ok((decode_deletes(payload)?, Vec::new())),
            Source::Computed => {
                return Err(invalid(format!("only Milvus can compute the BM25 field {}", self.name)));
            }
            Source::Column(path) => path,
        };
        let is_own = |column: &&[u8]| read_number(column, FIELD_OF_COLUMN).cast_signed() == self.field;
        let column = read_bytes(payload, COLUMNS_OF_INSERT).find(is_own).unwrap_or_default();

        let (last, above) = path.split_last().unwrap_or((&VALUES, &[]));
        let array =
            above.iter().fold(column, |message, number| read_bytes(message, *number).next().unwrap_or_default());
        let valid = read_packed(column, VALID_OF_COLUMN).map(|flag| flag != 0).collect();
        Ok((decode_values(self.physical, array, *last), valid))
    }
}

/// The values of a repeated field.
fn decode_values(physical: Physical, message: &[u8], number: u32) -> Values {
    let numbers = read_packed(message, number);
    let bytes = |width| Values::Fixed(width, read_bytes(message, number).collect::<Vec<_>>().concat());
    match physical {
        Physical::Bool => Values::Fixed(1, numbers.map(|flag| u8::from(flag != 0)).collect()),
        Physical::Int32 => Values::Fixed(4, numbers.flat_map(|number| (number as u32).to_le_bytes()).collect()),
        Physical::Int64 => Values::Numbers(numbers.map(u64::cast_signed).collect()),
        Physical::Float => bytes(4),
        Physical::Double => bytes(8),
        Physical::Fixed(width) => bytes(width),
        Physical::Text => Values::Texts(read_bytes(message, number).map(<[u8]>::to_vec).collect()),
    }
}

/// The entries of a delta log, as `DeleteLog` in Milvus's `storage/data_codec.go` has them.
fn decode_deletes(payload: &[u8]) -> Result<Values, Error> {
    let keys = read_bytes(payload, KEYS_OF_DELETE).next().unwrap_or_default();
    let numbers = read_bytes(keys, NUMBERS_OF_KEYS).flat_map(|array| read_packed(array, VALUES));
    let numbers = numbers.map(|number| Ok((number.cast_signed().to_string(), INT64)));
    let texts = read_bytes(keys, TEXTS_OF_KEYS).flat_map(|array| read_bytes(array, VALUES)).map(|text| {
        let text = str::from_utf8(text).map_err(|_| invalid("a deleted primary key is not UTF-8".into()))?;
        Ok::<_, Error>((serde_json::Value::from(text).to_string(), VARCHAR))
    });

    let entries = numbers.chain(texts).zip(read_packed(payload, TIMES)).map(|(key, time)| {
        key.map(|(key, data_type)| format!(r#"{{"pk":{key},"ts":{time},"pkType":{data_type}}}"#).into_bytes())
    });
    entries.collect::<Result<_, _>>().map(Values::Texts)
}

fn invalid(cause: String) -> Error {
    Error::new(ErrorKind::Unconvertible, cause)
}
