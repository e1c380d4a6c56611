//! Default values of fields, which releases of milvus-backup store in three forms.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::meta::FieldSchema;
use crate::{Error, ErrorKind};

impl FieldSchema {
    /// The default value as Milvus's message `ValueField`, from any of the three forms; empty if the field has none.
    ///
    /// # Errors
    /// The default value was stored in a form that cannot be recovered.
    pub fn encoded_default(&self) -> Result<Vec<u8>, Error> {
        let bad = |fault: &str| {
            Error::new(ErrorKind::BackupMetadata, format!("the default value of field {} {fault}", self.name))
        };
        if !self.default_value_base64.is_empty() {
            return STANDARD.decode(&self.default_value_base64).map_err(|_| bad("is not valid base64"));
        }

        let encoded = match (self.default_value_proto.as_str(), &self.default_value) {
            ("", Some(value)) => oneof(value),
            // Bytes that were invalid UTF-8 were lost when this field was written.
            (text, _) if text.contains('\u{fffd}') => None,
            (text, _) => Some(text.as_bytes().to_vec()),
        };
        encoded.ok_or_else(|| bad("cannot be read"))
    }
}

/// Encodes a oneof that Go printed as JSON, such as `{"Data":{"LongData":5}}`, as protobuf.
fn oneof(value: &serde_json::Value) -> Option<Vec<u8>> {
    use prost::encoding as e;
    let (name, value) = value.get("Data")?.as_object()?.iter().next()?;
    let mut out = Vec::new();
    match name.as_str() {
        "BoolData" => e::bool::encode(1, &value.as_bool()?, &mut out),
        "IntData" => e::int32::encode(2, &i32::try_from(value.as_i64()?).ok()?, &mut out),
        "LongData" => e::int64::encode(3, &value.as_i64()?, &mut out),
        "FloatData" => e::float::encode(4, &(value.as_f64()? as f32), &mut out),
        "DoubleData" => e::double::encode(5, &value.as_f64()?, &mut out),
        "StringData" => e::string::encode(6, &value.as_str()?.to_owned(), &mut out),
        _ => return None,
    }
    Some(out)
}
