//! YAML input that keeps strings unchanged.
//!
//! A YAML parser reads `00123`, `2024.10` and `12e2` as numbers, which loses digits if a string is expected. Here the
//! expected type decides: a string is its source text, and a number or boolean may be quoted. Use [`parse`] for typed
//! values and [`node`] for settings whose keys are looked up later.

mod message;
mod node;

pub use node::{Kind, Node};
use serde::de::DeserializeOwned;
use serde_saphyr::Options;

use crate::{Flaw, flaws};

/// Twice the depth of any settings or schema. Without optimization, the parser needs tens of kilobytes of stack a level.
const DEPTH_MAX: usize = 24;
/// Keys and values that aliases may repeat: far more than settings do, and read in a fraction of a second.
const REPEATED_MAX: usize = 100_000;

/// Why a text cannot be parsed. The parser's own error is not kept, because it may quote a secret.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The text has a mistake that copying or an editor typically causes.
    #[error(transparent)]
    Flaw(#[from] Flaw),
    /// The text is not YAML, would take too long to read, or does not have the expected keys and types.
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
    let mut options = options();
    options.coerce_quoted_scalars = true;
    options.strict_booleans = false;
    options.allow_numeric_underscores = true;

    let mut track = serde_path_to_error::Track::new();
    let parsed = serde_saphyr::with_deserializer_from_str_with_options(text, options, |parser| {
        T::deserialize(serde_path_to_error::Deserializer::new(parser, &mut track))
    });
    parsed.map_err(|error| message::explain(text, &error, &track.path()))
}

/// Parses settings into a tree that keeps the source text of each value. Resolves merge keys (`<<`).
///
/// # Errors
/// As [`parse`]; also for duplicate keys.
pub fn node(text: &str) -> Result<Node, Error> {
    flaws::settings(text)?;
    node::read(text).map_err(|error| message::explain(text, &error, &serde_path_to_error::Track::new().path()))
}

/// The rules of `yaml_serde`, which writes and edits the same files.
fn options() -> Options {
    serde_saphyr::serde_yaml! {
        with_snippet: false,
        local_tags_as_maps: false,
        alias_limits: serde_saphyr::alias_limits! { max_total_replayed_events: REPEATED_MAX },
        // one anchor may serve many settings
        budget: serde_saphyr::budget! { enforce_alias_anchor_ratio: false, max_depth: DEPTH_MAX },
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use serde::Deserialize;
    use serde::de::IgnoredAny;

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
            [("12", "-5", "true"), ("\"12\"", "'-5'", "\"true\""), ("+12", "-5", "yes"), ("0xc", "-5", "True")]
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
        for number in ["1.5", "010"] {
            let why = why(&format!("name: a\ninner: {{name: b, count: {number}}}"));
            assert!(why.starts_with("inner.count: expected a whole number at line 2"), "{why}");
        }
        assert!(why("name: a\non: maybe").contains("true or false"));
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
        assert!(why("[10:42] Anna: # mine\nname: a").contains("chat"));
        let pasted = parse_data::<IgnoredAny>("a:\n  b:\u{a0}c\n  d: e").unwrap_err().to_string();
        assert!(pasted.contains("no-break space"), "{pasted}");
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
    }

    #[test]
    fn deep_nesting_and_wide_aliases_are_rejected_quickly() {
        let levels = ["[", "{a: ", "[\"]\", ", "[[], ", "[ #]\n", "[&a \"\\\"]\", ", "[!t ']',"];
        let brackets = levels.map(|level| format!("key: {}", level.repeat(200_000 / level.len())));
        let blocks = ["- ", "? ", "- ? "].map(|level| level.repeat(200_000 / level.len()));

        let nested = (1..9).map(|n| format!("k{n}: &a{n} [{}]\n", format!("*a{},", n - 1).repeat(9)));
        let wide = |value: String| format!("a: &a {value}\nb: [{}]", "*a,".repeat(30_000));
        let aliases = [
            wide(format!("[{}]", "x,".repeat(50_000))),
            wide("x".repeat(100_000)),
            wide(format!("0.{}", "1".repeat(100_000))),
            format!("k0: &a0 x\n{}", nested.collect::<String>()),
        ];
        for text in brackets.into_iter().chain(blocks).chain(aliases) {
            let begun = Instant::now();
            for why in [node(&text).err(), parse_data::<IgnoredAny>(&text).err()] {
                assert!(why.as_ref().is_some_and(|why| why.to_string().contains("too complex")), "{text:.20}: {why:?}");
            }
            assert!(begun.elapsed() < Duration::from_secs(60), "{text:.20}: {:?}", begun.elapsed());
        }
    }

    #[test]
    fn brackets_in_values_and_ordinary_aliases_are_accepted() {
        let fields = r#"{"name": "a[", "note": "it's {", "path": ["\"[", "*&"]},"#.repeat(1000);
        parse_data::<IgnoredAny>(&format!("[{fields}{{}}]")).unwrap();

        let lines = (0..1000).map(|n| format!("k{n}: {{<<: *base, url: 'http://[::1]', b: \"[\"}} # it's [\n"));
        node(&format!("base: &base {{region: eu-central-1, retries: 3}}\n{}", lines.collect::<String>())).unwrap();
    }
}
