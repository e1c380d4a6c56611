//! Settings as a tree of source texts.
//!
//! The parser returns either the type of a value or its source text, so the input is parsed twice, first for the
//! structure.

use std::collections::BTreeSet;

use serde::de::{
    Deserialize, DeserializeSeed, Deserializer, EnumAccess, Error, IgnoredAny, MapAccess, SeqAccess, VariantAccess,
    Visitor,
};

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

pub(super) fn read(text: &str) -> Result<Node, yaml_serde::Error> {
    match yaml_serde::from_str::<Shape>(text)? {
        Shape::Scalar(Kind::Null) => Ok(Node::Scalar { text: String::new(), kind: Kind::Null }),
        shape => Source(&shape).deserialize(yaml_serde::Deserializer::from_str(text)),
    }
}

/// The structure of the tree, without the texts.
enum Shape {
    Scalar(Kind),
    List(Vec<Shape>),
    Map(Vec<Shape>),
    Tagged(Box<Shape>),
}

impl<'de> Deserialize<'de> for Shape {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_any(ShapeVisitor)
    }
}

struct ShapeVisitor;

macro_rules! scalars {
    ($($method:ident($kind:ty) => $found:ident,)*) => {$(
        fn $method<E: Error>(self, _: $kind) -> Result<Shape, E> {
            Ok(Shape::Scalar(Kind::$found))
        }
    )*};
}

impl<'de> Visitor<'de> for ShapeVisitor {
    type Value = Shape;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("any value")
    }

    scalars! {
        visit_bool(bool) => Bool,
        visit_i64(i64) => Number, visit_u64(u64) => Number, visit_i128(i128) => Number, visit_u128(u128) => Number,
        visit_f64(f64) => Number,
        visit_str(&str) => Text,
    }

    fn visit_unit<E: Error>(self) -> Result<Shape, E> {
        Ok(Shape::Scalar(Kind::Null))
    }

    fn visit_none<E: Error>(self) -> Result<Shape, E> {
        Ok(Shape::Scalar(Kind::Null))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Shape, A::Error> {
        let mut items = Vec::new();
        while let Some(item) = list.next_element()? {
            items.push(item);
        }
        Ok(Shape::List(items))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Shape, A::Error> {
        let mut values = Vec::new();
        while let Some((IgnoredAny, value)) = map.next_entry()? {
            values.push(value);
        }
        Ok(Shape::Map(values))
    }

    fn visit_enum<A: EnumAccess<'de>>(self, tagged: A) -> Result<Shape, A::Error> {
        let (IgnoredAny, content) = tagged.variant()?;
        Ok(Shape::Tagged(Box::new(content.newtype_variant()?)))
    }
}

/// Reads the source texts of a value with this structure.
struct Source<'s>(&'s Shape);

impl<'de> DeserializeSeed<'de> for Source<'_> {
    type Value = Node;

    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<Node, D::Error> {
        match self.0 {
            Shape::Scalar(kind) => Ok(Node::Scalar { text: from.deserialize_str(TextVisitor)?, kind: *kind }),
            Shape::List(_) => from.deserialize_seq(self),
            Shape::Map(_) => from.deserialize_map(self),
            Shape::Tagged(_) => from.deserialize_any(self),
        }
    }
}

impl<'de> Visitor<'de> for Source<'_> {
    type Value = Node;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("the same as before")
    }

    fn visit_enum<A: EnumAccess<'de>>(self, tagged: A) -> Result<Node, A::Error> {
        let Shape::Tagged(shape) = self.0 else { return Err(A::Error::custom("no tag was expected")) };
        let (tag, content) = tagged.variant()?;
        Ok(Node::Tagged(tag, Box::new(content.newtype_variant_seed(Source(shape))?)))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Node, A::Error> {
        let Shape::List(shapes) = self.0 else { return Err(A::Error::custom("no list was expected")) };
        let mut items = Vec::with_capacity(shapes.len());
        for shape in shapes {
            items.extend(list.next_element_seed(Source(shape))?);
        }
        Ok(Node::List(items))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Node, A::Error> {
        let Shape::Map(shapes) = self.0 else { return Err(A::Error::custom("no map was expected")) };
        let mut entries = Vec::with_capacity(shapes.len());
        let mut merged = Vec::new();
        let mut known = BTreeSet::new();
        for shape in shapes {
            let Some(key) = map.next_key_seed(NewKey(&known))? else { break };
            let value = map.next_value_seed(Source(shape))?;
            known.insert(key.clone());
            match (key.as_str(), value) {
                ("<<", Node::Map(others)) => merged.extend(others),
                ("<<", Node::List(maps)) => {
                    for one in maps {
                        let Node::Map(others) = one else { return Err(A::Error::custom(NO_MERGE)) };
                        merged.extend(others);
                    }
                }
                ("<<", _) => return Err(A::Error::custom(NO_MERGE)),
                (_, value) => entries.push((key, value)),
            }
        }
        // Keys of the map itself take precedence, then those of the first merged map.
        for (key, value) in merged {
            if known.insert(key.clone()) {
                entries.push((key, value));
            }
        }
        Ok(Node::Map(entries))
    }
}

const NO_MERGE: &str = "`<<` requires a map";

/// Reads a key and rejects duplicates.
struct NewKey<'k>(&'k BTreeSet<String>);

impl<'de> DeserializeSeed<'de> for NewKey<'_> {
    type Value = String;

    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<String, D::Error> {
        from.deserialize_str(self)
    }
}

impl<'de> Visitor<'de> for NewKey<'_> {
    type Value = String;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("a text as key")
    }

    fn visit_str<E: Error>(self, key: &str) -> Result<String, E> {
        if self.0.contains(key) { Err(E::custom(format!("duplicate key `{key}`"))) } else { Ok(key.to_owned()) }
    }
}

struct TextVisitor;

impl Visitor<'_> for TextVisitor {
    type Value = String;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("a single value")
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<String, E> {
        Ok(text.to_owned())
    }
}
