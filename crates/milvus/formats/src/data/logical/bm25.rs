//! The term vectors of full-text search.
//!
//! Milvus computes them when it reads an insert from its queue, so messages do not have them. Its import of binlogs
//! requires them. A vector has the number of each token of a text, under the hash of that token.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::Value;

use super::meta::{CollectionBackup, CollectionSchema, FieldSchema, SegmentBackup};
use crate::{Error, ErrorKind};

/// Milvus's number of this type of function.
pub const BM25: i32 = 1;
/// Milvus hashes only this many bytes of a token.
const HASHED_LEN_MAX: usize = 100;
/// The analyzer of texts that name no other.
const DEFAULT_ANALYZER: &str = "default";

/// A field that a BM25 function fills.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TermField {
    pub id: i64,
    pub name: String,
    pub text_id: i64,
    /// The field that names the analyzer of each text, if there are several.
    pub selector_id: Option<i64>,
    analyzers: Analyzers,
}

/// The parameter `multi_analyzer_params` of a text field.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
struct Analyzers {
    by_field: Option<String>,
    analyzers: BTreeMap<String, Value>,
    #[serde(default)]
    alias: BTreeMap<String, String>,
}

impl TermField {
    /// All such fields of a collection.
    ///
    /// # Errors
    /// A function names a field that does not exist, or the parameters of its analyzer are invalid.
    pub fn all_of(schema: &CollectionSchema) -> Result<Vec<Self>, Error> {
        let functions = schema.functions.iter().filter(|function| function.kind == BM25);
        let fields = functions.map(|function| {
            let find = |name: &String| schema.fields.iter().find(|field| field.name == *name);
            let read = || {
                let output = find(function.output_field_names.first()?)?;
                let text = find(function.input_field_names.first()?)?;
                let analyzers = Analyzers::of(text)?;
                let selector_id = match &analyzers.by_field {
                    Some(name) => Some(find(name)?.field_id),
                    None => None,
                };
                Some(Self {
                    id: output.field_id,
                    name: output.name.clone(),
                    text_id: text.field_id,
                    selector_id,
                    analyzers,
                })
            };
            let cause = || format!("the fields or the analyzer of the BM25 function {} are unknown", function.name);
            read().ok_or_else(|| Error::new(ErrorKind::Unconvertible, cause()))
        });
        fields.collect()
    }

    /// Like `all_of`, for a backup; none if a function cannot be read, which is Milvus's to refuse.
    pub fn list_readable(collection: &CollectionBackup) -> Vec<Self> {
        collection.schema.iter().flat_map(|schema| Self::all_of(schema).unwrap_or_default()).collect()
    }

    /// Whether a segment has the binlogs of the texts, but not those of this field.
    pub fn is_missing_in(&self, segment: &SegmentBackup) -> bool {
        let has = |id: i64| segment.binlogs.iter().any(|field| field.field_id == id);
        segment.storage_version < 2 && has(self.text_id) && !has(self.id)
    }

    /// The parameters of the analyzer for a text with this value of the selecting field.
    pub fn analyzer(&self, selector: &str) -> String {
        let Analyzers { analyzers, alias, .. } = &self.analyzers;
        let name = alias.get(selector).map_or(selector, String::as_str);
        analyzers.get(name).or_else(|| analyzers.get(DEFAULT_ANALYZER)).map(Value::to_string).unwrap_or_default()
    }

    /// Whether all texts have Milvus's standard analyzer without options, which [`standard_vector`] implements.
    pub(crate) fn is_standard(&self) -> bool {
        let standard = [r#"{}"#, r#"{"type":"standard"}"#];
        self.selector_id.is_none() && standard.contains(&self.analyzer("").as_str())
    }
}

impl Analyzers {
    fn of(text: &FieldSchema) -> Option<Self> {
        let param = |key: &str| text.type_params.iter().find(|pair| pair.key == key).map(|pair| pair.value.as_str());
        if let Some(several) = param("multi_analyzer_params") {
            return serde_json::from_str(several).ok();
        }

        let only = serde_json::from_str(param("analyzer_params").filter(|json| !json.is_empty()).unwrap_or("{}"));
        Some(Self { analyzers: BTreeMap::from([(DEFAULT_ANALYZER.to_owned(), only.ok()?)]), ..Self::default() })
    }
}

/// The sparse vector of a text whose tokens have these hashes, as a binlog stores it.
pub fn encode_vector(hashes: impl Iterator<Item = u32>) -> Vec<u8> {
    let mut counts: BTreeMap<u32, f32> = BTreeMap::new();
    for hash in hashes {
        *counts.entry(hash).or_default() += 1.0;
    }
    counts.into_iter().flat_map(|(hash, count)| [hash.to_le_bytes(), count.to_le_bytes()]).flatten().collect()
}

/// The vector of a text by the standard analyzer, whose tokens are runs of letters and digits in lower case.
pub(crate) fn standard_vector(text: &str) -> Vec<u8> {
    // Milvus passes the text to its analyzer as a C string.
    let text = text.split('\0').next().unwrap_or_default();
    let words = text.split(|letter: char| !letter.is_alphanumeric()).filter(|word| !word.is_empty());

    encode_vector(words.map(|word| {
        // Letter by letter: `str::to_lowercase` has a rule for the end of Greek words.
        let token: String = word.chars().flat_map(char::to_lowercase).collect();
        crc32fast::hash(&token.as_bytes()[..token.len().min(HASHED_LEN_MAX)]) % u32::MAX
    }))
}
