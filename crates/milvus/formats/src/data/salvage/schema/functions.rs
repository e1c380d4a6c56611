//! The functions of a salvaged collection. The bucket shows only which fields BM25 has filled.

use std::collections::BTreeMap;
use std::fmt::Write;

use serde::{Deserialize, Serialize};

use super::{Field, ObservedSchema, SPARSE, Schema, VARCHAR, type_name, type_number};
use crate::data::logical::bm25::BM25;
use crate::data::logical::meta::{FunctionSchema, KeyValue};

/// Types of functions with Milvus's numbers and names.
const KINDS: [(i32, &str); 2] = [(BM25, "BM25"), (2, "TextEmbedding")];

/// A function that fills fields from others.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Function {
    pub name: String,
    /// Milvus's name of its type, or its number.
    #[serde(rename = "type")]
    pub kind: String,
    /// The names of the fields that it reads.
    pub input: Vec<String>,
    /// The names of the fields that it fills.
    pub output: Vec<String>,
    /// The function's parameters.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub params: BTreeMap<String, String>,
}

impl Function {
    pub(super) fn of_backup(function: &FunctionSchema) -> Self {
        let known = KINDS.iter().find(|(number, _)| *number == function.kind);
        Self {
            name: function.name.clone(),
            kind: known.map_or_else(|| function.kind.to_string(), |(_, name)| (*name).to_owned()),
            input: function.input_field_names.clone(),
            output: function.output_field_names.clone(),
            params: function.params.iter().map(|pair| (pair.key.clone(), pair.value.clone())).collect(),
        }
    }

    pub(super) fn for_milvus(&self) -> FunctionSchema {
        let params = self.params.iter().map(|(key, value)| KeyValue { key: key.clone(), value: value.clone() });
        FunctionSchema {
            name: self.name.clone(),
            kind: self.number().unwrap_or_default(),
            input_field_names: self.input.clone(),
            output_field_names: self.output.clone(),
            params: params.collect(),
            ..FunctionSchema::default()
        }
    }

    fn number(&self) -> Option<i32> {
        let known = KINDS.iter().find(|(_, name)| name.eq_ignore_ascii_case(&self.kind));
        known.map(|(number, _)| *number).or_else(|| self.kind.parse().ok())
    }
}

impl Schema {
    /// The names of the fields that BM25 has filled, but that no function of this schema fills.
    pub fn fields_without_function(&self, seen: &ObservedSchema) -> Vec<&str> {
        let filled = self.fields.iter().filter(|field| seen.term_fields.contains(&field.id));
        filled.filter(|field| !self.is_output(field)).map(|field| field.name.as_str()).collect()
    }

    pub(super) fn is_output(&self, field: &Field) -> bool {
        self.functions.iter().any(|function| function.output.contains(&field.name))
    }

    /// Adds a function for each field with BM25 statistics, which reads the nearest text before it, or else any.
    pub(super) fn guess_functions(&mut self, seen: &ObservedSchema) {
        for &id in &seen.term_fields {
            let Some(output) = self.fields.iter_mut().find(|field| field.id == id) else { continue };
            output.kind = type_name(SPARSE);
            let output = output.name.clone();

            let texts = self.fields.iter_mut().filter(|field| type_number(&field.kind) == Some(VARCHAR));
            let Some(text) = texts.min_by_key(|text| (text.primary_key, text.id > id, text.id.abs_diff(id))) else {
                continue;
            };
            text.params.insert("enable_analyzer".into(), "true".into());
            self.functions.push(Function {
                name: format!("bm25_{id}"),
                kind: "BM25".into(),
                input: vec![text.name.clone()],
                output: vec![output],
                params: BTreeMap::new(),
            });
        }
    }

    /// Appends the guessed functions to the YAML file.
    pub(super) fn write_functions(&self, page: &mut String) {
        if !self.functions.is_empty() {
            *page += "functions:                # type and output are certain, name and input are a GUESS\n";
        }
        for Function { name, kind, input, output, .. } in &self.functions {
            let _ = writeln!(page, "  - {{ name: {name}, type: {kind}, input: {input:?}, output: {output:?} }}");
        }
    }

    pub(super) fn check_functions(&self, wrong: &mut Vec<String>) {
        for function @ Function { name, kind, input, output, .. } in &self.functions {
            if function.number().is_none() {
                wrong.push(format!("function {name}: `{kind}` is not a type of function; use BM25 or TextEmbedding"));
            }
            for field in input.iter().chain(output).filter(|name| self.fields.iter().all(|field| field.name != **name))
            {
                wrong.push(format!("function {name} references the field {field}, which is not in the schema"));
            }
        }
    }
}
