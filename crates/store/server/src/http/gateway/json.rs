//! A JSON parser with the error texts of Go's `encoding/json`, which clients of etcd know and no library has.

use std::borrow::Cow;

/// A JSON value; borrows from the text. Numbers and strings stay as written: etcd's rules for both depend on the field.
#[derive(Debug, PartialEq)]
pub(super) enum Json<'a> {
    Null,
    Bool(bool),
    Number(Cow<'a, str>),
    /// The text between the quotes, for [`unescape`].
    String(Cow<'a, str>),
    Array(Vec<Json<'a>>),
    /// The keys are unescaped.
    Object(Vec<(Cow<'a, str>, Json<'a>)>),
}

/// Why a text is not valid JSON, or not the expected message.
#[derive(Debug, PartialEq)]
pub(super) enum Fault {
    /// The text is incomplete.
    Truncated,
    /// The text is invalid, with Go's error message.
    Wrong(String),
    /// The text has more values than allowed.
    TooManyValues,
}

/// Maximum depth of arrays and objects; the protobuf decoder behind allows 100.
const DEPTH_MAX: usize = 256;

/// Parses the first value of `text` and returns it with its length in bytes; `None` when there is only white space.
pub(super) fn first(text: &[u8], values_max: usize) -> Result<Option<(Json<'_>, usize)>, Fault> {
    if text.iter().all(|byte| SPACE.contains(byte)) {
        return Ok(None);
    }
    let mut reader = Reader { text, at: 0, values_left: values_max };
    let value = reader.value(0)?;
    Ok(Some((value, reader.at)))
}

/// Parses a text that must be exactly one value, and should be a number.
pub(super) fn whole(text: &str) -> Result<Json<'_>, Fault> {
    match first(text.as_bytes(), DEPTH_MAX) {
        Err(Fault::TooManyValues) => Err(Fault::Wrong("json: cannot unmarshal array or object into a number".into())),
        Ok(None) | Err(Fault::Truncated) => Err(Fault::Wrong("unexpected end of JSON input".into())),
        Err(fault) => Err(fault),
        Ok(Some((value, used))) => match text.as_bytes()[used..].iter().find(|byte| !SPACE.contains(byte)) {
            Some(byte) => Err(wrong(*byte, "after top-level value")),
            None => Ok(value),
        },
    }
}

/// Resolves the escapes of a parsed string. Lone surrogates become U+FFFD, as in Go.
pub(super) fn unescape(text: Cow<'_, str>) -> Cow<'_, str> {
    if !text.contains('\\') {
        return text;
    }
    let mut units = Vec::with_capacity(text.len());
    let mut chars = text.chars();
    while let Some(c) = chars.next() {
        let c = match if c == '\\' { chars.next() } else { None } {
            None => c,
            Some('b') => '\u{8}',
            Some('f') => '\u{c}',
            Some('n') => '\n',
            Some('r') => '\r',
            Some('t') => '\t',
            Some('u') => {
                let digits: String = chars.by_ref().take(4).collect();
                units.extend(u16::from_str_radix(&digits, 16));
                continue;
            }
            Some(other) => other,
        };
        units.extend_from_slice(c.encode_utf16(&mut [0; 2]));
    }
    Cow::Owned(String::from_utf16_lossy(&units))
}

/// The bytes that count as white space.
pub(super) const SPACE: &[u8] = b" \t\r\n";

struct Reader<'a> {
    text: &'a [u8],
    at: usize,
    values_left: usize,
}

impl<'a> Reader<'a> {
    fn value(&mut self, depth: usize) -> Result<Json<'a>, Fault> {
        self.values_left = self.values_left.checked_sub(1).ok_or(Fault::TooManyValues)?;
        match self.token()? {
            open @ (b'{' | b'[') if depth == DEPTH_MAX => Err(wrong(open, "exceeded max depth")),
            b'{' => {
                let mut fields = Vec::new();
                self.items(b'}', "after object key:value pair", |reader| {
                    reader.expect(b'"', "looking for beginning of object key string")?;
                    let key = unescape(reader.string()?);
                    reader.expect(b':', "after object key")?;
                    fields.push((key, reader.value(depth + 1)?));
                    Ok(())
                })?;
                Ok(Json::Object(fields))
            }
            b'[' => {
                let mut items = Vec::new();
                self.items(b']', "after array element", |reader| {
                    items.push(reader.value(depth + 1)?);
                    Ok(())
                })?;
                Ok(Json::Array(items))
            }
            b'"' => Ok(Json::String(self.string()?)),
            b't' => self.literal("true", Json::Bool(true)),
            b'f' => self.literal("false", Json::Bool(false)),
            b'n' => self.literal("null", Json::Null),
            first @ (b'-' | b'0'..=b'9') => self.number(first),
            other => Err(wrong(other, "looking for beginning of value")),
        }
    }

    /// Reads the items of an array or object, from its opening bracket to `close`.
    fn items(
        &mut self,
        close: u8,
        context: &str,
        mut item: impl FnMut(&mut Self) -> Result<(), Fault>,
    ) -> Result<(), Fault> {
        if self.token()? == close {
            return Ok(());
        }
        self.at -= 1;
        loop {
            item(self)?;
            match self.token()? {
                b',' => {}
                byte if byte == close => return Ok(()),
                other => return Err(wrong(other, context)),
            }
        }
    }

    /// Reads the rest of `word`, after its first letter.
    fn literal(&mut self, word: &str, value: Json<'a>) -> Result<Json<'a>, Fault> {
        for expected in word.chars().skip(1) {
            match self.take()? {
                byte if char::from(byte) == expected => {}
                other => return Err(wrong(other, &format!("in literal {word} (expecting '{expected}')"))),
            }
        }
        Ok(value)
    }

    fn number(&mut self, first: u8) -> Result<Json<'a>, Fault> {
        let start = self.at - 1;
        match if first == b'-' { self.take()? } else { first } {
            b'0' => {}
            b'1'..=b'9' => self.digits(),
            other => return Err(wrong(other, "in numeric literal")),
        }
        if self.accept(b".") {
            self.digit("after decimal point in numeric literal")?;
        }
        if self.accept(b"eE") {
            self.accept(b"+-");
            self.digit("in exponent of numeric literal")?;
        }
        Ok(Json::Number(String::from_utf8_lossy(&self.text[start..self.at])))
    }

    /// Reads one digit or more.
    fn digit(&mut self, context: &str) -> Result<(), Fault> {
        match self.take()? {
            b'0'..=b'9' => self.digits(),
            other => return Err(wrong(other, context)),
        }
        Ok(())
    }

    fn digits(&mut self) {
        while self.accept(b"0123456789") {}
    }

    /// Reads a string after its opening quote. Like in Go, invalid UTF-8 is replaced.
    fn string(&mut self) -> Result<Cow<'a, str>, Fault> {
        let start = self.at;
        loop {
            self.at += self.text[self.at..].iter().take_while(|byte| !matches!(byte, b'"' | b'\\' | ..0x20)).count();
            match self.take()? {
                b'"' => return Ok(String::from_utf8_lossy(&self.text[start..self.at - 1])),
                b'\\' => match self.take()? {
                    b'"' | b'\\' | b'/' | b'b' | b'f' | b'n' | b'r' | b't' => {}
                    b'u' => {
                        for _ in 0..4 {
                            match self.take()? {
                                byte if byte.is_ascii_hexdigit() => {}
                                other => return Err(wrong(other, "in \\u hexadecimal character escape")),
                            }
                        }
                    }
                    other => return Err(wrong(other, "in string escape code")),
                },
                control => return Err(wrong(control, "in string literal")),
            }
        }
    }

    fn expect(&mut self, expected: u8, context: &str) -> Result<(), Fault> {
        match self.token()? {
            byte if byte == expected => Ok(()),
            other => Err(wrong(other, context)),
        }
    }

    /// The next byte after white space.
    fn token(&mut self) -> Result<u8, Fault> {
        while self.accept(SPACE) {}
        self.take()
    }

    fn accept(&mut self, set: &[u8]) -> bool {
        let found = self.text.get(self.at).is_some_and(|byte| set.contains(byte));
        self.at += usize::from(found);
        found
    }

    fn take(&mut self) -> Result<u8, Fault> {
        let byte = *self.text.get(self.at).ok_or(Fault::Truncated)?;
        self.at += 1;
        Ok(byte)
    }
}

fn wrong(byte: u8, context: &str) -> Fault {
    let shown = match byte {
        b'"' => "\"".to_string(),
        b'\'' | b'\\' => format!("\\{}", char::from(byte)),
        7..=13 => format!("\\{}", char::from(b"abtnvfr"[usize::from(byte) - 7])),
        0..0x20 => format!("\\x{byte:02x}"),
        0x7f..=0xa0 | 0xad => format!("\\u{byte:04x}"),
        _ => char::from(byte).to_string(),
    };
    Fault::Wrong(format!("invalid character '{shown}' {context}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refused(text: &str) -> String {
        match first(text.as_bytes(), usize::MAX) {
            Err(Fault::Wrong(message)) => message,
            other => panic!("{text:?}: {other:?}"),
        }
    }

    #[test]
    fn refusals_are_gos() {
        assert_eq!(refused("x"), "invalid character 'x' looking for beginning of value");
        assert_eq!(refused("{a:1}"), "invalid character 'a' looking for beginning of object key string");
        assert_eq!(refused("{\"a\" 1}"), "invalid character '1' after object key");
        assert_eq!(refused("{\"a\":1 2}"), "invalid character '2' after object key:value pair");
        assert_eq!(refused("{\"a\":01}"), "invalid character '1' after object key:value pair");
        assert_eq!(refused("[1 2]"), "invalid character '2' after array element");
        assert_eq!(refused("[1,]"), "invalid character ']' looking for beginning of value");
        assert_eq!(refused("nul!"), "invalid character '!' in literal null (expecting 'l')");
        assert_eq!(refused("-x"), "invalid character 'x' in numeric literal");
        assert_eq!(refused("1.x"), "invalid character 'x' after decimal point in numeric literal");
        assert_eq!(refused("1ex"), "invalid character 'x' in exponent of numeric literal");
        assert_eq!(refused("\"\\x\""), "invalid character 'x' in string escape code");
        assert_eq!(refused("\"\\u12g4\""), "invalid character 'g' in \\u hexadecimal character escape");
        assert_eq!(refused("\"\n\""), "invalid character '\\n' in string literal");
        assert_eq!(refused(&"[".repeat(1000)), "invalid character '[' exceeded max depth");
        assert_eq!(refused("\u{b}"), "invalid character '\\v' looking for beginning of value");
        assert_eq!(whole("5x"), Err(Fault::Wrong("invalid character 'x' after top-level value".into())));
        assert_eq!(whole(""), Err(Fault::Wrong("unexpected end of JSON input".into())));
    }

    #[test]
    fn half_a_value_waits_for_the_rest() {
        let text = br#"{"\u0061":["x",-1.5e3,true,null]} {"#;
        let (value, used) = first(text, 6).unwrap().unwrap();
        assert_eq!(used, text.len() - 2);
        for cut in 1..used {
            assert_eq!(first(&text[..cut], 6), Err(Fault::Truncated), "cut at {cut}");
        }
        assert_eq!(first(b" \n", 6), Ok(None));
        assert_eq!(first(text, 5), Err(Fault::TooManyValues));
        let items = vec![Json::String("x".into()), Json::Number("-1.5e3".into()), Json::Bool(true), Json::Null];
        assert_eq!(value, Json::Object(vec![("a".into(), Json::Array(items))]));
    }

    #[test]
    fn escapes_are_resolved_as_in_go() {
        assert_eq!(unescape(r"x\u00e9\ud83d\ude00\n\/\\\ud800\u0041é".into()), "xé😀\n/\\\u{fffd}Aé");
    }
}
