//! The entries of delta logs.

use serde::Deserialize;

use super::schema::{INT64, VARCHAR};
use super::{JsonKey, PrimaryKey};
use crate::Error;
use crate::data::binlog::{Log, Parquet, Values};

const NO_DELTA_LOG: Error = Error::binlog("it is not a delta log");

/// Reads a delta log: lines of text, or the two columns of keys and timestamps that Milvus 2.6 can write. A line in an
/// unknown format is `None`.
///
/// # Errors
/// The bytes are not a delta log, or are damaged.
pub fn read_deletes(bytes: &[u8]) -> Result<Vec<Option<(PrimaryKey, u64)>>, Error> {
    let files = match Parquet::is_start(bytes) {
        true => vec![bytes],
        false => Log::read(bytes)?.events.iter().map(|event| event.payload).collect(),
    };

    let mut deletes = Vec::new();
    for file in files {
        let parquet = Parquet::read(file)?;
        let read = |column| parquet.read_column(column, file)?.without_nulls();
        match (parquet.columns.len(), read(0)?) {
            (1, Values::Texts(lines)) => deletes.extend(lines.iter().map(|line| delete(line))),
            (2, keys) => {
                let Values::Numbers(times) = read(1)? else { return Err(NO_DELTA_LOG) };
                let keys = PrimaryKey::from_values(keys).ok_or(NO_DELTA_LOG)?;
                deletes.extend(keys.into_iter().zip(times).map(|(key, time)| Some((key, time.cast_unsigned()))));
            }
            _ => return Err(NO_DELTA_LOG),
        }
    }
    Ok(deletes)
}

impl PrimaryKey {
    /// The keys in a column; `None` if its type cannot be that of a key.
    pub fn from_values(values: Values) -> Option<Vec<PrimaryKey>> {
        match values {
            Values::Numbers(numbers) => Some(numbers.into_iter().map(PrimaryKey::Number).collect()),
            Values::Texts(texts) => Some(texts.into_iter().map(|text| PrimaryKey::Text(text.into())).collect()),
            Values::Fixed(..) => None,
        }
    }
}

/// Formats a delete as the JSON that every Milvus reads.
pub(crate) fn format_delete(key: &PrimaryKey, time: u64) -> Vec<u8> {
    let (key, data_type) = match key {
        PrimaryKey::Number(number) => (serde_json::Value::from(*number), INT64),
        PrimaryKey::Text(text) => (serde_json::Value::from(String::from_utf8_lossy(text)), VARCHAR),
    };
    format!(r#"{{"pk":{key},"ts":{time},"pkType":{data_type}}}"#).into_bytes()
}

/// Parses a delete in either format of Milvus: `key,timestamp`, or JSON with `pk` and `ts`. `None` if it is invalid.
pub fn delete(line: &[u8]) -> Option<(PrimaryKey, u64)> {
    #[derive(Deserialize)]
    struct Line {
        pk: Pk,
        ts: u64,
    }
    #[derive(Deserialize)]
    #[serde(untagged)]
    enum Pk {
        Plain(JsonKey),
        Boxed { value: JsonKey },
    }

    if let Ok(Line { pk: Pk::Plain(key) | Pk::Boxed { value: key }, ts }) = serde_json::from_slice(line) {
        return Some((key.into(), ts));
    }
    let (key, at) = std::str::from_utf8(line).ok()?.split_once(',')?;
    Some((PrimaryKey::Number(key.parse().ok()?), at.parse().ok()?))
}
