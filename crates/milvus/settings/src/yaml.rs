//! Reads a file as Milvus does, which follows YAML 1.1: the last of two equal keys counts, `yes` is true, and `010` is 8.

use serde::de::{DeserializeSeed, Deserializer, EnumAccess, IgnoredAny, MapAccess, SeqAccess, VariantAccess, Visitor};
use serde_json::{Map, Value};

use crate::{Error, Result};

/// Maximum length of the full name of a setting. Each name repeats those of its sections.
const SETTING_NAME_BYTES_MAX: usize = 1024;

/// The settings of a file by their full names. The items of a list are separated by commas.
pub(super) fn read_values(text: &str) -> Result<Vec<(String, String)>> {
    let text = first_document(text.trim_start_matches('\u{feff}'));
    // it has the limits of all other files, and words the errors
    eyrie_text::yaml::parse_data::<IgnoredAny>(text).map_err(invalid)?;

    let mut values = Vec::new();
    match Reader(text).deserialize(yaml_serde::Deserializer::from_str(text)).map_err(invalid)? {
        Value::Object(entries) => flatten("", entries, &mut values)?,
        Value::String(text) if text.is_empty() => {}
        _ => return Err(Error::unsupported("no line has the form `key: value`")),
    }
    Ok(values)
}

fn invalid(error: impl std::error::Error + Send + Sync + 'static) -> Error {
    Error::unsupported(error.to_string()).caused_by(error)
}

/// Milvus ignores all further ones.
fn first_document(text: &str) -> &str {
    let mut end = 0;
    let mut has_content = false;
    for line in text.split_inclusive('\n') {
        let is_marker = ["---", "..."].contains(&line.split_whitespace().next().unwrap_or_default())
            && !line.starts_with(char::is_whitespace);
        if is_marker && has_content {
            break;
        }
        has_content |= is_marker || !(line.trim().is_empty() || line.trim_start().starts_with(['#', '%']));
        end += line.len();
    }
    &text[..end]
}

fn flatten(section: &str, entries: Map<String, Value>, values: &mut Vec<(String, String)>) -> Result<()> {
    for (key, item) in entries {
        let name = if section.is_empty() { key } else { format!("{section}.{key}") };
        if name.len() > SETTING_NAME_BYTES_MAX {
            return Err(Error::unsupported(format!(
                "the name of a setting has more than {SETTING_NAME_BYTES_MAX} bytes"
            )));
        }
        match item {
            // Milvus reads a list of maps as JSON. Only Woodpecker's are known to have no secrets.
            Value::Array(items) if name.starts_with("woodpecker.") && items.iter().any(Value::is_object) => {
                values.push((name, Value::Array(items).to_string()));
            }
            Value::Array(items) => {
                values.push((name, items.iter().filter_map(Value::as_str).collect::<Vec<_>>().join(",")));
            }
            Value::Object(inner) => flatten(&name, inner, values)?,
            scalar => values.push((name, scalar.as_str().unwrap_or_default().to_owned())),
        }
    }
    Ok(())
}

/// Adds what a merge key names. Of a list, the first map takes precedence.
fn merge_into(merged: Value, entries: &mut Map<String, Value>) {
    match merged {
        Value::Object(others) => entries.extend(others),
        Value::Array(maps) => maps.into_iter().rev().for_each(|map| merge_into(map, entries)),
        _ => {}
    }
}

/// The value of a word without quotes that only YAML 1.1 takes for a boolean or a number.
fn resolve_word(word: &str) -> Option<String> {
    match word {
        "y" | "Y" | "yes" | "Yes" | "YES" | "on" | "On" | "ON" => Some("true".to_owned()),
        "n" | "N" | "no" | "No" | "NO" | "off" | "Off" | "OFF" => Some("false".to_owned()),
        _ if word.starts_with(|first: char| first.is_ascii_digit()) => {
            let digits = word.replace('_', "");
            let octal = digits.strip_prefix('0').and_then(|rest| u64::from_str_radix(rest, 8).ok());
            octal.or_else(|| digits.parse().ok()).map(|number| number.to_string())
        }
        _ => None,
    }
}

/// Reads a value of this text. Each scalar becomes a string.
#[derive(Clone, Copy)]
struct Reader<'t>(&'t str);

impl<'de> DeserializeSeed<'de> for Reader<'de> {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<Value, D::Error> {
        from.deserialize_any(self)
    }
}

macro_rules! scalars {
    ($($method:ident($kind:ty),)*) => {$(
        fn $method<E>(self, value: $kind) -> Result<Value, E> {
            Ok(Value::String(value.to_string()))
        }
    )*};
}

impl<'de> Visitor<'de> for Reader<'de> {
    type Value = Value;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("any value")
    }

    scalars! {
        visit_bool(bool), visit_i64(i64), visit_u64(u64), visit_i128(i128), visit_u128(u128), visit_f64(f64),
        visit_str(&str),
    }

    /// The parser does not say whether a value had quotes, but its place in the text does.
    fn visit_borrowed_str<E>(self, value: &'de str) -> Result<Value, E> {
        let before = value.as_ptr().addr().checked_sub(self.0.as_ptr().addr()).and_then(|at| self.0.get(..at));
        let is_plain = before.is_some_and(|before| !before.ends_with(['"', '\'']));
        Ok(Value::String(resolve_word(value).filter(|_| is_plain).unwrap_or_else(|| value.to_owned())))
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::String(String::new()))
    }

    fn visit_none<E>(self) -> Result<Value, E> {
        Ok(Value::String(String::new()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Value, A::Error> {
        let mut items = Vec::new();
        while let Some(item) = list.next_element_seed(self)? {
            items.push(item);
        }
        Ok(Value::Array(items))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Value, A::Error> {
        let mut entries = Map::new();
        while let Some((key, item)) = map.next_entry_seed(self, self)? {
            match key {
                Value::String(key) if key == "<<" => merge_into(item, &mut entries),
                Value::String(key) => drop(entries.insert(key, item)),
                _ => {}
            }
        }
        Ok(Value::Object(entries))
    }

    fn visit_enum<A: EnumAccess<'de>>(self, tagged: A) -> Result<Value, A::Error> {
        let (IgnoredAny, content) = tagged.variant()?;
        content.newtype_variant_seed(self)
    }
}

#[cfg(test)]
mod tests {
    use eyrie_test_support::assert_says;

    use super::read_values;

    fn read(text: &str) -> Vec<String> {
        read_values(text).unwrap().into_iter().map(|(name, value)| format!("{name}={value}")).collect()
    }

    #[test]
    fn the_last_of_two_equal_keys_replaces_the_first() {
        assert_eq!(read("mq: {type: pulsar, size: 1}\nother: a\nmq:\n  type: rocksmq"), ["mq.type=rocksmq", "other=a"]);
    }

    #[test]
    fn only_words_without_quotes_become_booleans_and_numbers() {
        let values = read("a: yes\nb: 'yes'\nc: Off\nd: 0123\ne: \"0123\"\nf: 1_000\ng: 1.30\nh: 089\ni: 0a\nj:");
        let expected = ["a=true", "b=yes", "c=false", "d=83", "e=0123", "f=1000", "g=1.3", "h=89", "i=0a", "j="];
        assert_eq!(values, expected);
    }

    #[test]
    fn files_are_read_as_editors_and_charts_save_them() {
        for text in ["\u{feff}a: [b, c]\r\n", "# x\n---\na:\n- b\n- c\n---\nd: e\n", "a: b,c # no\u{a0}break\n...\n"] {
            assert_eq!(read(text), ["a=b,c"], "{text:?}");
        }
        assert_eq!(read("x: &x {b: 1, c: 1}\na: {<<: *x, c: 2}"), ["a.b=1", "a.c=2", "x.b=1", "x.c=1"]);
        assert!(read("# nothing\n").is_empty() && read("").is_empty());
    }

    #[test]
    fn costly_files_are_refused() {
        let aliases = format!("a: &a {}\nb: [{}]", "x".repeat(200_000), "*a,".repeat(20_000));
        let brackets = format!("a: {}{}", "[".repeat(100_000), "]".repeat(100_000));
        let names = format!("? {}\n: {{b: 1, c: 2}}", "x".repeat(100_000));
        for (text, cause) in [(aliases, "aliases_repeat"), (brackets, "too_deep"), (names, "name_is_too_long")] {
            assert_says!(read_values(&text).unwrap_err().what(), cause);
        }
    }
}
