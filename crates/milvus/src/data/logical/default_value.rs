//! Default values of fields, which releases of milvus-backup store in three forms.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::meta::FieldSchema;
use crate::{Error, ErrorKind};

/// Encoding of a default value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DefaultValue {
    /// An encoded protobuf value in base64.
    Base64(String),
    /// An encoded protobuf value.
    Encoded(Vec<u8>),
}

impl FieldSchema {
    /// The default value, from any of the three forms used by different releases. `None` if the field has none.
    ///
    /// # Errors
    /// The default value was stored in a form that cannot be recovered.
    pub fn default_value(&self) -> Result<Option<DefaultValue>, Error> {
        let bad = || {
            Error::new(ErrorKind::BackupMetadata, format!("the default value of field {} cannot be read", self.name))
        };
        if !self.default_value_base64.is_empty() {
            return Ok(Some(DefaultValue::Base64(self.default_value_base64.clone())));
        }
        if !self.default_value_proto.is_empty() {
            // Bytes that were invalid UTF-8 were lost when this field was written.
            if self.default_value_proto.contains('\u{fffd}') {
                return Err(bad());
            }
            return Ok(Some(DefaultValue::Encoded(self.default_value_proto.clone().into_bytes())));
        }
        let Some(value) = &self.default_value else { return Ok(None) };
        oneof(value).map(|bytes| Some(DefaultValue::Encoded(bytes))).ok_or_else(bad)
    }

    /// The default value as Milvus's message `ValueField`; empty if the field has none.
    ///
    /// # Errors
    /// As [`FieldSchema::default_value`], or it is not valid base64.
    pub fn encoded_default(&self) -> Result<Vec<u8>, Error> {
        match self.default_value()? {
            None => Ok(Vec::new()),
            Some(DefaultValue::Encoded(bytes)) => Ok(bytes),
            Some(DefaultValue::Base64(text)) => STANDARD.decode(text).map_err(|_| {
                let cause = format!("the default value of field {} is not valid base64", self.name);
                Error::new(ErrorKind::BackupMetadata, cause)
            }),
        }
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
