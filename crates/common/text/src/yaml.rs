//! YAML input that keeps strings unchanged.
//!
//! A YAML parser reads `00123`, `2024.10` and `12e2` as numbers, which loses digits if a string is expected. Here the
//! expected type decides: a string is its source text, and a number or boolean may be quoted. Use [`parse`] for typed
//! values and [`node`] for settings whose keys are looked up later.

mod cost;
mod lenient;
mod node;

pub use node::{Kind, Node};
use serde::de::{DeserializeOwned, IgnoredAny};
use yaml_serde::Deserializer;

use crate::{Flaw, flaws};

/// Why a text cannot be parsed. The parser's own error is not kept, because it may quote a secret.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The text has a mistake that copying or an editor typically causes.
    #[error(transparent)]
    Flaw(#[from] Flaw),
    /// The text would take too long to read.
    #[error("{0}")]
    TooComplex(String),
    /// The text is not YAML, or does not have the expected keys and types.
    #[error("{0}")]
    Invalid(String),
}

impl Error {
    /// The message without the position that the parser appends, for a text that the user has not written.
    pub fn without_position(&self) -> String {
        self.to_string().split(" at line ").next().unwrap_or_default().to_owned()
    }
}

/// Parses settings.
///
/// # Errors
/// The cause and its line. Also rejects characters that are never intended in settings, such as no-break spaces.
pub fn parse<T: DeserializeOwned>(text: &str) -> Result<T, Error> {
    flaws::settings(text)?;
    parse_data(text)
}

/// Parses data, whose strings may contain any character.
///
/// # Errors
/// The cause and its line.
pub fn parse_data<T: DeserializeOwned>(text: &str) -> Result<T, Error> {
    check_cost(text)?;
    T::deserialize(lenient::Lenient(Deserializer::from_str(text))).map_err(|error| explained(text, &error))
}

/// Parses settings into a tree that keeps the source text of each value. Resolves merge keys (`<<`).
///
/// # Errors
/// As [`parse`]; also for duplicate keys.
pub fn node(text: &str) -> Result<Node, Error> {
    flaws::settings(text)?;
    check_cost(text)?;
    node::read(text).map_err(|error| explained(text, &error))
}

/// Rejects a text that would take far longer to read than its size suggests.
fn check_cost(text: &str) -> Result<(), Error> {
    cost::check_nesting(text)?;
    match cost::has_small_expansion(text) {
        Ok(true) => Ok(()),
        Ok(false) => Err(Error::TooComplex(
            "the aliases (*name) repeat too much of the file: use fewer, or write out the values".into(),
        )),
        Err(error) => Err(explained(text, &error)),
    }
}

/// The parser's error, or a more precise cause if one is found.
fn explained(text: &str, error: &yaml_serde::Error) -> Error {
    let message = with_plain_type(&without_value(&error.to_string()));
    if message.contains("more than one document") {
        let advice = "keep only one of the parts separated by `---`";
        return Flaw::new(None, "there is more than one document in the file", advice).into();
    }
    if message.contains("unknown field `<<`") {
        return Error::Invalid(format!("{message}. Merge keys (<<) are not supported here: write out the settings"));
    }
    if let Some(flaw) = flaws::quoted(text) {
        return flaw.into();
    }
    if yaml_serde::from_str::<IgnoredAny>(text).is_ok() {
        // The file has no settings, probably because the path is wrong. The parser's error would contain the text,
        // which may be a secret.
        let no_settings = matches!(node::read(text), Ok(Node::Scalar { kind, .. }) if kind != Kind::Null);
        return Error::Invalid(if no_settings {
            "the file has no settings: no line has the form `key: value`".into()
        } else {
            message
        });
    }
    if let Some(flaw) = flaws::of_yaml(text) {
        return flaw.into();
    }
    let line = error.location().and_then(|place| text.lines().nth(place.line().saturating_sub(1)));
    let value = line.and_then(|line| line.split_once(": ")).map(|(_, value)| value.trim_start());
    match value {
        Some(value) if value.starts_with(['@', '`', '%', '*', '&']) => {
            Error::Invalid(format!("{message}: a value that begins with one of @ ` % * & must be in quotes"))
        }
        _ => Error::Invalid(message),
    }
}

/// Removes the value that an error quotes: it may be a secret in the wrong place. The error still has its key and line.
fn without_value(message: &str) -> String {
    if let Some((before, rest)) = message.split_once(": string \"")
        && let Some((_, expected)) = rest.rsplit_once("\", expected ")
    {
        return format!("{before}: text, expected {expected}");
    }

    // Without a space after the colon, the value becomes a part of the key.
    if let Some((before, rest)) = message.split_once("unknown field `")
        && let Some((field, after)) = rest.split_once("`, ")
        && let Some(end) = field.find([':', '=', ' '])
    {
        return format!("{before}unknown field `{}***`, {after}", &field[..=end]);
    }
    message.to_owned()
}

/// Replaces Rust type names in an error by terms that users know.
fn with_plain_type(message: &str) -> String {
    let Some((before, expected)) = message.rsplit_once(", expected ") else { return message.to_owned() };
    let (name, place) = expected.split_at(expected.find(" at line ").unwrap_or(expected.len()));
    let plain = match name {
        "u8" | "u16" | "u32" | "u64" | "usize" | "i8" | "i16" | "i32" | "i64" | "isize" => "a whole number",
        "f32" | "f64" => "a number",
        "a sequence" => "a list",
        _ if name == "a map" || name.starts_with("struct ") => "settings of the form `key: value`",
        _ => name,
    };
    format!("{before}, expected {plain}{place}")
}

#[cfg(test)]
mod tests {
    use serde::Deserialize;

    use super::*;

    #[derive(Debug, PartialEq, Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Settings {
        name: String,
        #[serde(default)]
        words: Vec<String>,
        #[serde(default)]
        count: u16,
        #[serde(default)]
        limit: Option<i64>,
        #[serde(default)]
        share: f64,
        #[serde(default)]
        on: bool,
        #[serde(default)]
        inner: Option<Box<Settings>>,
    }

    #[test]
    fn a_text_is_its_source_and_the_wanted_type_decides() {
        for text in
            ["00123", "2024.10", "12e2", "0x1F", "7677e04", "yes", "true", "1_000", "99999999999999999999999", ".inf"]
        {
            let found: Settings = parse(&format!("name: {text}\nwords: [{text}]\ninner: {{name: {text}}}")).unwrap();
            assert_eq!((found.name.as_str(), &found.words[..]), (text, &[text.to_owned()][..]));
            assert_eq!(found.inner.unwrap().name, text);
        }
        for (count, limit, on) in
            [("12", "-5", "true"), ("\"12\"", "'-5'", "\"true\""), ("12.0", "-5", "yes"), ("0xc", "-5", "True")]
        {
            let text = format!("name: a\ninner: {{name: b, count: {count}, limit: {limit}, on: {on}, share: \"0.5\"}}");
            let inner = parse::<Settings>(&text).unwrap().inner.unwrap();
            assert_eq!((inner.count, inner.limit, inner.on, inner.share), (12, Some(-5), true, 0.5), "{text}");
        }
        assert_eq!(parse::<Settings>("name: a\nlimit: ~\ninner:").unwrap().limit, None);
        assert_eq!(parse::<Settings>("name: a\ncount: 4_000").unwrap().count, 4000);
    }

    #[test]
    fn what_is_no_number_is_reported_with_its_line() {
        let why = |text: &str| parse::<Settings>(text).unwrap_err().to_string();
        assert!(why("name: a\ncount: many").contains("line 2"), "{}", why("name: a\ncount: many"));
        assert!(why("name: a\ncount: 70000").contains("line 2"));
        assert!(
            why("name: a\ncount: ''").contains("expected a whole number at line 2"),
            "{}",
            why("name: a\ncount: ''")
        );
        assert!(why("name: a\nwords: b").contains("expected a list at line 2"));
        assert!(why("name: a\ninner: b").contains("expected settings of the form `key: value` at line 2"));
        assert!(why("name: a\ncount: 1.5").contains("line 2"));
        assert!(why("name: a\non: maybe").contains("boolean"));
        assert!(why("name: a\ncuont: 1").contains("unknown field `cuont`"));
        assert!(why("name: a\nname: b").contains("duplicate"));
        assert!(why("a: &a {name: x}\n<<: *a").contains("unknown field"));
    }

    #[test]
    fn errors_do_not_quote_values() {
        for text in ["count: canary", "words: canary", "inner: \"a\\\", canary\"", "inner: {name:canary}", "on: canary"]
        {
            let why = parse::<Settings>(&format!("name: a\n{text}")).unwrap_err().to_string();
            assert!(why.contains("line 2") && !why.contains("canary"), "{why}");
        }
    }

    #[test]
    fn what_is_no_yaml_is_explained() {
        let why = |text: &str| parse::<Settings>(text).unwrap_err().to_string();
        assert!(why("```yaml\nname: a\n```").contains("code fence"));
        assert!(why("name: a\ninner:\n\tname: b").contains("tab"));
        assert!(why("name: a\n---\nname: b").contains("more than one document"));
        assert!(why("> # mine\n> name: a").contains("quoted message"));
        let secret = why("hunter2");
        assert!(secret.contains("no settings") && !secret.contains("hunter2"), "{secret}");
        assert!(why("name: @home").contains("in quotes"));
        assert!(why("name:\u{a0}a").contains("no-break space"));
        let data: Settings = parse_data("{\n\t\"name\": \"a\u{a0}b\"\n}").unwrap();
        assert_eq!(data.name, "a\u{a0}b");
    }

    #[test]
    fn a_tree_keeps_the_source_and_what_yaml_takes_it_for() {
        let Node::Map(map) =
            node("a: 00123\nb: [12e2, \"7\", 7]\nc: {d: ~, e: '', f: }\n2024.10: yes\ng: !x y\n").unwrap()
        else {
            panic!("a map")
        };
        let scalar = |text: &str, kind| Node::Scalar { text: text.into(), kind };
        assert_eq!(map[0], ("a".into(), scalar("00123", Kind::Text)));
        let list = vec![scalar("12e2", Kind::Number), scalar("7", Kind::Text), scalar("7", Kind::Number)];
        assert_eq!(map[1], ("b".into(), Node::List(list)));
        let inner = [("d", "~", Kind::Null), ("e", "", Kind::Text), ("f", "", Kind::Null)];
        assert_eq!(map[2].1, Node::Map(inner.map(|(key, text, kind)| (key.into(), scalar(text, kind))).into()));
        assert_eq!(map[3], ("2024.10".into(), scalar("yes", Kind::Text)));
        assert_eq!(map[4], ("g".into(), Node::Tagged("x".into(), Box::new(scalar("y", Kind::Text)))));
        assert_eq!(node("# nothing").unwrap(), scalar("", Kind::Null));
        let long = "a: 99999999999999999999999999999999999999999999";
        assert_eq!(node(long).unwrap(), Node::Map(vec![("a".into(), scalar(&long[3..], Kind::Number))]));
    }

    #[test]
    fn anchors_and_merge_keys_are_carried_out() {
        let Node::Map(map) = node("base: &b {x: 01, y: 2}\nmine: {<<: *b, y: 03}\nlast: *b").unwrap() else {
            panic!("a map")
        };
        let pairs = |node: &Node| match node {
            Node::Map(map) => {
                map.iter().map(|(key, value)| format!("{key}={}", value.text().unwrap())).collect::<Vec<_>>()
            }
            other => panic!("{other:?}"),
        };
        assert_eq!(pairs(&map[1].1), ["y=03", "x=01"]);
        assert_eq!(pairs(&map[2].1), ["x=01", "y=2"]);
        assert!(node("a: 1\nb: 2\na: 3").unwrap_err().to_string().contains("duplicate key `a`"));
        assert!(node("<<: 3").is_err());
        assert!(node(&"[".repeat(100_000)).is_err());
    }
}
