//! Finds the protobuf fields and enum values that this release has not classified in `known.txt`.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::LazyLock;

use serde::Serialize;

use crate::limits::WIRE_DEPTH_MAX;
use crate::metadata::wire::{Content, fields};

const KNOWN: &str = include_str!("../known.txt");

/// The messages and enums by their names.
static TYPES: LazyLock<BTreeMap<&str, Type>> = LazyLock::new(read_types);

/// A field, or a value of an enum, whose meaning is not known.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct UnknownField {
    /// The message or the enum, with the last part of its package: `schema.FieldSchema`.
    pub owner: &'static str,
    pub number: u64,
    /// Whether `number` is a value of an enum.
    pub is_value: bool,
}

#[derive(Default)]
struct Type {
    is_enum: bool,
    /// The known fields or values, each with the type of its content if that is checked too.
    members: BTreeMap<u64, Option<&'static str>>,
}

/// The first unknown field or value in an encoded message of this type. Damage is left to the readers of the message.
pub(crate) fn find_unknown(message_type: &'static str, encoded: &[u8]) -> Option<UnknownField> {
    search(message_type, encoded, WIRE_DEPTH_MAX)
}

fn search(owner: &'static str, encoded: &[u8], depth_left: usize) -> Option<UnknownField> {
    let message = &TYPES[owner];
    fields(encoded).flatten().find_map(|field| {
        let unknown = UnknownField { owner, number: u64::from(field.number), is_value: false };
        let Some(content_type) = message.members.get(&unknown.number) else { return Some(unknown) };
        let inner = (*content_type)?;

        match (field.content, &TYPES[inner]) {
            (Content::Number(number), Type { is_enum: true, members }) => {
                (!members.contains_key(&number)).then_some(UnknownField { owner: inner, number, is_value: true })
            }
            (Content::Bytes(bytes), Type { is_enum: false, .. }) if depth_left > 0 => {
                search(inner, bytes, depth_left - 1)
            }
            _ => Some(unknown),
        }
    })
}

fn read_types() -> BTreeMap<&'static str, Type> {
    let mut types: BTreeMap<_, Type> = BTreeMap::new();
    for line in KNOWN.lines() {
        let words: Vec<&str> = line.split_whitespace().collect();
        let ["understood" | "harmless", kind @ ("field" | "value"), owner, number, _, ref rest @ ..] = words[..] else {
            continue;
        };

        let known = types.entry(owner).or_default();
        known.is_enum = kind == "value";
        known.members.insert(number.parse().expect("a test reads known.txt"), rest.first().copied());
    }
    types
}

impl fmt::Display for UnknownField {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let noun = if self.is_value { "value" } else { "field" };
        write!(f, "{noun} {} of {}", self.number, self.owner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::broadcast::{Broadcast, BroadcastKind};
    use crate::data::wal::columns::locate_values;
    use crate::data::wal::{Body, LogMessage, Properties};
    use crate::logical::meta::{FieldSchema, KeyValue};
    use crate::metadata::wire::{put_bytes, put_number};
    use crate::{Key, Roots};

    /// The verdict and the word after this beginning, of each line that has it.
    fn list_lines(beginning: &str) -> Vec<(&'static str, &'static str)> {
        let lines = KNOWN.lines().filter_map(|line| line.split_once(' '));
        let found: Vec<_> = lines
            .filter_map(|(verdict, rest)| Some((verdict, rest.strip_prefix(beginning)?.split_whitespace().next()?)))
            .collect();
        assert!(!found.is_empty(), "{beginning}");
        found
    }

    #[test]
    fn every_type_of_a_field_is_classified() {
        for inner in TYPES.values().flat_map(|known| known.members.values().flatten()) {
            assert!(TYPES.contains_key(inner), "{inner}");
        }
    }

    #[test]
    fn exactly_the_understood_keys_are_parsed() {
        let roots = Roots::new("by-dev");
        for (verdict, key) in list_lines("key ") {
            let raw = format!("by-dev/meta/{key}");
            let printed = Key::parse(&roots, raw.as_bytes()).ok().map(|key| key.print(&roots));
            assert_eq!(printed, (verdict == "understood").then_some(raw), "{key}");
        }
    }

    #[test]
    fn exactly_the_understood_messages_have_a_kind() {
        for (verdict, number) in list_lines("value messages.MessageType ") {
            // an insert must name its segment
            let header = if number == "2" { "CAESCAgCEAciAggD" } else { "" };
            let pairs = [("_v", "1"), ("_tt", "1"), ("_h", header), ("_t", number)];
            let mut properties: Properties = pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
            let is_of_shard = LogMessage::decode(&properties, &[]).body != Body::Unknown;
            properties.insert("_bh".into(), String::new());
            let is_broadcast = !matches!(Broadcast::of_message(&properties).unwrap().kind, BroadcastKind::Unknown(_));

            assert_eq!(is_of_shard || is_broadcast, verdict == "understood", "{number}");
        }
    }

    #[test]
    fn exactly_the_understood_data_types_have_values() {
        const WITHOUT_COLUMN: [i32; 3] = [0, 200, 201];
        for (verdict, number) in list_lines("value schema.DataType ") {
            let data_type = number.parse().unwrap();
            let type_params = vec![KeyValue { key: "dim".into(), value: "8".into() }];
            let has_values = locate_values(&FieldSchema { data_type, type_params, ..FieldSchema::default() }).is_ok();

            assert_eq!(has_values || WITHOUT_COLUMN.contains(&data_type), verdict == "understood", "{number}");
        }
    }

    #[test]
    fn an_unknown_field_or_value_is_found_at_any_depth() {
        let in_schema = |number, value| {
            let mut field = Vec::new();
            let mut schema = Vec::new();
            put_number(&mut field, number, value);
            put_bytes(&mut schema, 4, &field);
            find_unknown("schema.CollectionSchema", &schema).map(|unknown| unknown.to_string())
        };

        assert_eq!(in_schema(5, 101), None);
        assert_eq!(in_schema(5, 27).unwrap(), "value 27 of schema.DataType");
        assert_eq!(in_schema(99, 1).unwrap(), "field 99 of schema.FieldSchema");
    }
}
