//! Finds texts that take quadratic time or more to read: deep brackets, and aliases that repeat large values.

use std::cell::Cell;

use serde::de::{DeserializeSeed, Deserializer, EnumAccess, Error, MapAccess, SeqAccess, VariantAccess, Visitor};

/// The parser's own limit, which it applies only after it has scanned the text, with work for every open bracket at each token.
const DEPTH_MAX: usize = 128;
/// Aliases may expand a text to this multiple of its size, plus [`EXPANSION_BYTES`].
const EXPANSION_FACTOR: usize = 2;
/// Far more than settings repeat, and read in a fraction of a second.
const EXPANSION_BYTES: usize = 256 * 1024;
/// Digits that take as long to read as one value.
const DIGITS_PER_VALUE: usize = 64;

/// What a character inside brackets is a part of.
#[derive(Clone, Copy)]
enum Token {
    Space,
    /// White space after a closing quote or bracket.
    AfterValue,
    Plain,
    /// White space in or after a plain scalar.
    PlainSpace,
    Anchor,
    Tag,
    SingleQuoted,
    DoubleQuoted,
    Escape,
    Comment,
}

const TOKENS: [Token; 10] = {
    use Token::*;
    [Space, AfterValue, Plain, PlainSpace, Anchor, Tag, SingleQuoted, DoubleQuoted, Escape, Comment]
};

/// Checks the depth of `[` and `{`.
///
/// Only a parser knows which bracket is the outermost one, but the tokens inside it are simple. So every bracket is taken as a
/// possible beginning, and for each kind of token the deepest reading is kept. A reading ends where the parser
/// would fail. That never finds too small a depth.
pub(super) fn check_nesting(text: &str) -> Result<(), super::Error> {
    let mut depths = [0; TOKENS.len()];
    let mut characters = text.char_indices().peekable();
    while let Some((at, character)) = characters.next() {
        let following = characters.peek().map_or(' ', |(_, following)| *following);
        let mut next = [0; TOKENS.len()];
        next[Token::Space as usize] = usize::from(matches!(character, '[' | '{'));
        for (token, depth) in TOKENS.into_iter().zip(depths).filter(|(_, depth)| *depth > 0) {
            let Some((token, change)) = token.advance(character, following) else { continue };
            next[token as usize] = next[token as usize].max(usize::saturating_add_signed(depth, change));
        }
        depths = next;

        if depths[Token::Space as usize] > DEPTH_MAX {
            let line = text[..at].matches('\n').count() + 1;
            let cause = format!("more than {DEPTH_MAX} brackets are open at line {line}: close them, or use quotes");
            return Err(super::Error::TooComplex(cause));
        }
    }
    Ok(())
}

impl Token {
    /// The token that the next character belongs to, and its change of the depth; `None` if it cannot stand there.
    fn advance(self, character: char, following: char) -> Option<(Self, isize)> {
        use Token::*;
        let is_break = |character| matches!(character, '\n' | '\r' | '\u{85}' | '\u{2028}' | '\u{2029}');
        let is_blank = |character| is_break(character) || matches!(character, ' ' | '\t');
        let token = match (self, character) {
            (SingleQuoted, '\'') | (DoubleQuoted, '"') => AfterValue,
            // Two single quotes stand for one.
            (AfterValue, '\'') => SingleQuoted,
            (DoubleQuoted, '\\') => Escape,
            (Escape, _) => DoubleQuoted,
            (Comment, _) if is_break(character) => Space,
            (SingleQuoted | DoubleQuoted | Comment, _) => self,

            (AfterValue | Plain | PlainSpace, '[' | '{') => return None,
            (_, '[' | '{') => return Some((Space, 1)),
            (_, ']' | '}') => return Some((AfterValue, -1)),
            (_, ',') | (AfterValue, ':') => Space,

            (AfterValue, _) if is_blank(character) || character == '\u{feff}' => AfterValue,
            (AfterValue, '#') => Comment,
            (AfterValue, _) => return None,

            (Plain | PlainSpace, _) if is_blank(character) => PlainSpace,
            (_, _) if is_blank(character) => Space,
            (Space | PlainSpace, '#') => Comment,
            (Plain | PlainSpace, ':') if is_blank(following) || matches!(following, '[' | '{') => Space,
            (Plain | PlainSpace, _) => Plain,

            (Space | Anchor, ':' | '?') | (Space, '\u{feff}') => Space,
            (Anchor | Tag, _) => self,
            (Space, '\'') => SingleQuoted,
            (Space, '"') => DoubleQuoted,
            (Space, '&' | '*') => Anchor,
            (Space, '!') => Tag,
            (Space, _) => Plain,
        };
        Some((token, 0))
    }
}

/// Whether a text stays small when its aliases are replaced by their values.
pub(super) fn has_small_expansion(text: &str) -> Result<bool, yaml_serde::Error> {
    if !text.contains('&') || !text.contains('*') {
        return Ok(true);
    }

    // The parser does not say how long a number was, so each counts like the longest word.
    let words = text.split(|character: char| !character.is_ascii_alphanumeric() && !matches!(character, '.' | '_'));
    let number_bytes = words.map(str::len).max().unwrap_or(0) / DIGITS_PER_VALUE;
    let bytes_left = Cell::new(Some(text.len() * EXPANSION_FACTOR + EXPANSION_BYTES));

    let result = Meter { bytes_left: &bytes_left, number_bytes }.deserialize(yaml_serde::Deserializer::from_str(text));
    if bytes_left.get().is_none() { Ok(false) } else { result.map(|()| true) }
}

/// Visits all values, until their sizes have used up a budget.
#[derive(Clone, Copy)]
struct Meter<'a> {
    /// `None` once it is exceeded.
    bytes_left: &'a Cell<Option<usize>>,
    number_bytes: usize,
}

impl Meter<'_> {
    fn spend<E: Error>(self, bytes: usize) -> Result<(), E> {
        self.bytes_left.set(self.bytes_left.get().and_then(|left| left.checked_sub(bytes)));
        self.bytes_left.get().map(drop).ok_or_else(|| E::custom("the aliases repeat too much"))
    }
}

impl<'de> DeserializeSeed<'de> for Meter<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<(), D::Error> {
        self.spend::<D::Error>(1)?;
        from.deserialize_any(self)
    }
}

macro_rules! numbers {
    ($($method:ident($kind:ty),)*) => {$(
        fn $method<E: Error>(self, _: $kind) -> Result<(), E> {
            self.spend(self.number_bytes)
        }
    )*};
}

impl<'de> Visitor<'de> for Meter<'_> {
    type Value = ();

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("any value")
    }

    numbers! { visit_bool(bool), visit_i64(i64), visit_u64(u64), visit_i128(i128), visit_u128(u128), visit_f64(f64), }

    fn visit_str<E: Error>(self, text: &str) -> Result<(), E> {
        self.spend(text.len())
    }

    fn visit_unit<E: Error>(self) -> Result<(), E> {
        Ok(())
    }

    fn visit_none<E: Error>(self) -> Result<(), E> {
        Ok(())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<(), A::Error> {
        while list.next_element_seed(self)?.is_some() {}
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        while map.next_entry_seed(self, self)?.is_some() {}
        Ok(())
    }

    fn visit_enum<A: EnumAccess<'de>>(self, tagged: A) -> Result<(), A::Error> {
        let ((), content) = tagged.variant_seed(self)?;
        content.newtype_variant_seed(self)
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use yaml_serde::Value;

    use crate::yaml::{node, parse, parse_data};

    #[test]
    fn deep_brackets_are_rejected_before_they_are_parsed() {
        let levels = [
            "[",
            "{a: ",
            "[\"]\", ",
            "['}', ",
            "[a'b, ",
            "[''']', ",
            "[[], ",
            "[ #]\n",
            "[&a \"\\\"]\", ",
            "{\"a\":",
            "[!t ']',",
        ];
        for level in levels {
            let text = format!("note: it's\nkey: {}", level.repeat(200_000 / level.len()));
            for why in [node(&text).err(), parse::<Value>(&text).err(), parse_data::<Value>(&text).err()] {
                assert!(
                    why.as_ref().is_some_and(|why| why.to_string().contains("brackets are open")),
                    "{level}: {why:?}"
                );
            }
        }
    }

    #[test]
    fn deep_blocks_are_rejected_quickly() {
        for level in ["- ", "? ", "- !t ", "- ? "] {
            let begun = Instant::now();
            assert!(node(&level.repeat(200_000 / level.len())).is_err());
            assert!(begun.elapsed() < Duration::from_secs(10), "{level}: {:?}", begun.elapsed());
        }
    }

    #[test]
    fn wide_aliases_are_rejected() {
        let nested = (1..9).map(|n| format!("k{n}: &a{n} [{}]\n", format!("*a{},", n - 1).repeat(9)));
        let wide = |value: String| format!("a: &a {value}\nb: [{}]", "*a,".repeat(30_000));
        let texts = [
            wide(format!("[{}]", "x,".repeat(50_000))),
            wide("x".repeat(100_000)),
            wide(format!("0.{}", "1".repeat(100_000))),
            format!("pad: [{}]\nk0: &a0 x\n{}", "x,".repeat(90_000), nested.collect::<String>()),
        ];
        for text in texts {
            for why in [node(&text).err(), parse_data::<Value>(&text).err()] {
                assert!(why.as_ref().is_some_and(|why| why.to_string().contains("repeat too much")), "{why:?}");
            }
        }
    }

    #[test]
    fn brackets_in_values_and_ordinary_aliases_are_accepted() {
        let fields = r#"{"name": "a[", "note": "it's {", "path": ["\"[", "*&"]},"#.repeat(1000);
        parse_data::<Value>(&format!("[{fields}{{}}]")).unwrap();

        let lines = (0..1000).map(|n| format!("k{n}: {{<<: *base, url: 'http://[::1]', b: \"[\"}} # it's [\n"));
        node(&format!("base: &base {{region: eu-central-1, retries: 3}}\n{}", lines.collect::<String>())).unwrap();
    }
}
