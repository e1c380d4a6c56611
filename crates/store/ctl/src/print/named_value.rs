//! One row of named values, which is what etcdutl prints, in each output format.

use std::fmt::Display;

use super::{Format, fields, table, unsupported};
use crate::exit::CommandResult;
use crate::go::json::{self, Object};
use crate::screen::line;

/// A value with its name in each format.
pub struct NamedValue {
    heading: &'static str,
    field: &'static str,
    member: &'static str,
    value: String,
    json: String,
    shown: String,
}

impl NamedValue {
    /// A number, with its heading in a table, its name in `fields`, and its name in `json`.
    pub fn number(heading: &'static str, field: &'static str, member: &'static str, value: impl Display) -> NamedValue {
        let value = value.to_string();
        NamedValue { heading, field, member, json: value.clone(), shown: value.clone(), value }
    }

    /// A string; the names are those of [`NamedValue::number`].
    pub fn text(heading: &'static str, field: &'static str, member: &'static str, value: impl Display) -> NamedValue {
        let value = NamedValue::number(heading, field, member, value);
        NamedValue { json: json::string(&value.value), ..value }
    }

    /// Sets the text for the formats `simple` and `table`.
    pub fn shown_as(self, shown: String) -> NamedValue {
        NamedValue { shown, ..self }
    }
}

impl Format {
    /// Prints one row of values.
    ///
    /// # Errors
    /// The format is `protobuf`, which does not support this.
    pub fn print(self, values: &[NamedValue]) -> CommandResult {
        let shown: Vec<String> = values.iter().map(|value| value.shown.clone()).collect();
        match self {
            Format::Simple => line(shown.join(", ")),
            Format::Fields => values.iter().for_each(|value| fields::field(value.field, &value.value)),
            Format::Json => {
                let object = Object::new();
                line(values.iter().fold(object, |object, value| object.raw(value.member, &value.json)).end());
            }
            Format::Table => {
                let headings: Vec<&str> = values.iter().map(|value| value.heading).collect();
                table::show(&headings, &[shown])?;
            }
            Format::Protobuf => return unsupported("protobuf"),
        }
        Ok(())
    }
}
