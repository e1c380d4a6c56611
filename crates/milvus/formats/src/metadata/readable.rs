//! Values of etcd keys in a form that people can read, without secrets.

use eyrie_basics::hex;
use eyrie_text::suggests_secret;
use serde::Serialize;

use crate::metadata::key::Key;
use crate::metadata::roots::Roots;
use crate::metadata::value::Value;

/// A value as text.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Readable {
    /// What the text is.
    pub format: Format,
    /// The value.
    pub text: String,
}

/// The form of a readable value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Format {
    /// The known fields of a Milvus message, as JSON.
    Milvus,
    /// The value itself, which is JSON.
    Json,
    /// The value itself, which is other text.
    Text,
    /// Hexadecimal bytes.
    Hex,
    /// Nothing: the value may be a secret.
    Hidden,
}

impl Readable {
    /// Decodes a value. Messages of Milvus are recognized by their key, below any root.
    pub fn of(key: &[u8], value: &[u8]) -> Self {
        let is_text = |text: &&str| !text.chars().any(|letter| letter.is_control() && !letter.is_ascii_whitespace());
        let (format, text) = match (of_milvus(key, value), std::str::from_utf8(value).ok().filter(is_text)) {
            (Some(json), _) => (Format::Milvus, json),
            (_, Some(text)) if is_json(text) => (Format::Json, text.to_owned()),
            (_, Some(text)) => (Format::Text, text.to_owned()),
            (_, None) => (Format::Hex, hex(value)),
        };
        Self { format, text }
    }

    /// Like `of`, unless a word in the key or the value suggests a secret.
    pub fn without_secrets(key: &[u8], value: &[u8]) -> Self {
        if suggests_secret(&String::from_utf8_lossy(key)) || suggests_secret(&String::from_utf8_lossy(value)) {
            return Self { format: Format::Hidden, text: String::new() };
        }
        Self::of(key, value)
    }
}

fn is_json(text: &str) -> bool {
    text.trim_start().starts_with(['{', '[']) && serde_json::from_str::<serde::de::IgnoredAny>(text).is_ok()
}

fn of_milvus(key: &[u8], value: &[u8]) -> Option<String> {
    let key = std::str::from_utf8(key).ok()?;
    let roots = Roots::new("");
    let mut below = key.match_indices('/').map(|(at, _)| format!("{}{}", roots.meta, &key[at..]));
    let key = below.find_map(|key| Key::parse(&roots, key.as_bytes()).ok())?;
    let value = Value::decode(&key, value).ok().filter(|value| *value != Value::Opaque)?;
    serde_json::to_string(&value).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_get_the_most_readable_form() {
        let cases: [(&str, &[u8], Format, &str); 9] = [
            ("a", b"pg://app:key@db/x", Format::Hidden, ""),
            ("a", b"-----BEGIN PRIVATE KEY-----", Format::Hidden, ""),
            ("a/b/root-coord/partitions/1/2", b"\x12\x03old", Format::Milvus, "\"partition_name\":\"old\""),
            ("a", b"{\"id\": 470000000000000001}", Format::Json, "470000000000000001"),
            ("a", b"{ two\nlines", Format::Text, "two\nlines"),
            ("a", b"\x00\xff", Format::Hex, "00ff"),
            ("by-dev/meta/root-coord/credential/users/root", b"hash", Format::Hidden, ""),
            ("by-dev/config/minio.secretAccessKey", b"key", Format::Hidden, ""),
            ("app", b"{\"api_key\": \"key\"}", Format::Hidden, ""),
        ];
        for (key, value, format, part) in cases {
            let readable = Readable::without_secrets(key.as_bytes(), value);
            assert!(readable.format == format && readable.text.contains(part), "{key}: {readable:?}");
            assert_eq!(readable.text.is_empty(), format == Format::Hidden);
        }
    }
}
