//! Settings as a tree of source texts.

use serde::de::{Deserialize, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use serde_saphyr::{DuplicateKeyPolicy, MergeKeyPolicy, Spanned, Tagged};

/// A YAML value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Node {
    Scalar {
        /// The source text without quotes.
        text: String,
        /// The type that YAML assigns to it.
        kind: Kind,
    },
    List(Vec<Node>),
    /// Keys and values in the order of the file, without duplicate keys.
    Map(Vec<(String, Node)>),
    /// A tagged value: `!name value`.
    Tagged(String, Box<Node>),
}

/// The type that YAML assigns to a scalar.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// `null`, `~` or an empty value.
    Null,
    /// `true` or `false` without quotes.
    Bool,
    /// A number without quotes.
    Number,
    /// Any other scalar.
    Text,
}

impl Node {
    /// The source text of a scalar.
    pub fn text(&self) -> Option<&str> {
        match self {
            Node::Scalar { text, .. } => Some(text),
            _ => None,
        }
    }
}

pub(super) fn read(text: &str) -> Result<Node, serde_saphyr::Error> {
    let mut options = super::options();
    options.duplicate_keys = DuplicateKeyPolicy::Error;
    options.merge_keys = MergeKeyPolicy::Merge;
    Ok(with_source(serde_saphyr::from_str_with_options(text, options)?, text))
}

type Located = Tagged<Spanned<Parsed>>;

/// A value as the parser returns it.
enum Parsed {
    Text(String),
    /// Any other scalar. The parser has converted it, so its text is that of its place in the source.
    Converted(Kind),
    List(Vec<Located>),
    Map(Vec<(String, Located)>),
}

fn with_source(Tagged(spanned, tag): Located, source: &str) -> Node {
    let node = match spanned.value {
        Parsed::Text(text) => Node::Scalar { text, kind: Kind::Text },
        Parsed::Converted(kind) => {
            let span = spanned.defined.span();
            let place = span.byte_offset().zip(span.byte_len());
            let text = place.and_then(|(start, len)| source.get(start as usize..(start + len) as usize));
            // as in `!!int "7"`
            Node::Scalar { text: text.unwrap_or_default().trim_matches(['"', '\'']).to_owned(), kind }
        }
        Parsed::List(items) => Node::List(items.into_iter().map(|item| with_source(item, source)).collect()),
        Parsed::Map(entries) => {
            Node::Map(entries.into_iter().map(|(key, value)| (key, with_source(value, source))).collect())
        }
    };
    match tag.as_deref().and_then(|tag| tag.strip_prefix('!')) {
        Some(name) => Node::Tagged(name.to_owned(), Box::new(node)),
        None => node,
    }
}

impl<'de> Deserialize<'de> for Parsed {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_any(ParsedVisitor)
    }
}

struct ParsedVisitor;

macro_rules! converted {
    ($($method:ident($($kind:ty)?) => $found:ident,)*) => {$(
        fn $method<E: Error>(self $(, _: $kind)?) -> Result<Parsed, E> {
            Ok(Parsed::Converted(Kind::$found))
        }
    )*};
}

impl<'de> Visitor<'de> for ParsedVisitor {
    type Value = Parsed;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("any value")
    }

    converted! {
        visit_unit() => Null, visit_none() => Null,
        visit_bool(bool) => Bool,
        visit_i64(i64) => Number, visit_u64(u64) => Number, visit_i128(i128) => Number, visit_u128(u128) => Number,
        visit_f64(f64) => Number,
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Parsed, E> {
        Ok(Parsed::Text(text.to_owned()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Parsed, A::Error> {
        std::iter::from_fn(|| list.next_element().transpose()).collect::<Result<_, _>>().map(Parsed::List)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Parsed, A::Error> {
        std::iter::from_fn(|| map.next_entry().transpose()).collect::<Result<_, _>>().map(Parsed::Map)
    }
}
