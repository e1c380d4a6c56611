//! The last step of every output: hides secrets, and escapes what could change a terminal.

use std::fmt::Write;

use crate::format::is_unprintable;
use crate::redact::{find_secrets, hide_secrets, replace};

/// Members of JSON objects that contain stored data, which must stay exact.
const DATA_MEMBERS: [&str; 2] = ["key", "value"];

/// Prepares text for a terminal, a log or a page: applies [`hide_secrets`], and escapes as [`crate::printable`] does,
/// except for line ends and tabs. Applying it twice changes nothing more.
pub fn safe_text(text: &str) -> String {
    let mut shown = String::with_capacity(text.len());
    for letter in hide_secrets(text).chars() {
        if needs_escape(letter) { shown.extend(letter.escape_default()) } else { shown.push(letter) }
    }
    shown
}

/// As [`safe_text`], for serialized JSON. The result is valid, and decodes to the same values except for secrets. The
/// strings of members named `key` and `value` are data, and are never changed.
pub fn safe_json(json: &str) -> String {
    let mut hidden = String::with_capacity(json.len());
    let mut rest = json;
    let mut previous = "";
    while let Some((between, after)) = rest.split_once('"') {
        let (decoded, offsets) = decode_string(after);
        let string = &after[..offsets[decoded.len()]];
        let is_data = between.trim() == ":" && DATA_MEMBERS.contains(&previous);
        let secrets = if is_data { Vec::new() } else { find_secrets(&decoded) };
        let secrets = secrets.into_iter().map(|secret| offsets[secret.start]..offsets[secret.end]).collect();

        let _ = write!(hidden, "{between}\"{}\"", replace(string, secrets));
        previous = string;
        rest = after.get(string.len() + 1..).unwrap_or_default();
    }
    hidden += rest;

    let mut shown = String::with_capacity(hidden.len());
    for letter in hidden.chars() {
        if needs_escape(letter) { shown += &format!("\\u{:04x}", letter as u32) } else { shown.push(letter) }
    }
    shown
}

fn needs_escape(letter: char) -> bool {
    is_unprintable(letter) && !matches!(letter, '\n' | '\t')
}

/// Decodes a JSON string up to its closing quote. Also returns the offset in `json` of each decoded byte, and of the
/// end. Escapes of control characters become spaces.
fn decode_string(json: &str) -> (String, Vec<usize>) {
    let mut decoded = String::new();
    let mut offsets = Vec::new();
    let mut letters = json.char_indices();
    let end = loop {
        let (at, letter) = match letters.next() {
            None => break json.len(),
            Some((at, '"')) => break at,
            Some((at, '\\')) => match letters.next() {
                Some((_, escaped @ ('"' | '\\' | '/'))) => (at, escaped),
                Some((_, 'u')) => {
                    letters.nth(3);
                    (at, ' ')
                }
                _ => (at, ' '),
            },
            Some(plain) => plain,
        };
        decoded.push(letter);
        offsets.resize(decoded.len(), at);
    };
    offsets.push(end);
    (decoded, offsets)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_keeps_its_lines_and_cannot_change_a_terminal() {
        let shown = safe_text("a\x1b[2J\r\u{9b}\u{202e}\n\thttp://u:canary@host é");
        assert_eq!(shown, "a\\u{1b}[2J\\r\\u{9b}\\u{202e}\n\thttp://u:***@host é");
        assert_eq!(safe_text(&shown), shown);
    }

    #[test]
    fn json_stays_valid_and_its_data_exact() {
        for (json, shown) in [
            ("{\"a\":\"\\u001b\u{9b}\u{202e}é\\\\\",\"n\":1}\n", "{\"a\":\"\\u001b\\u009b\\u202eé\\\\\",\"n\":1}\n"),
            (r#"["\"http://u:c\"a\\n@host\"\n","x@y"]"#, r#"["\"http://u:***@host\"\n","x@y"]"#),
            (r#"{"at":"http://host:","by":"a@b"}"#, r#"{"at":"http://host:","by":"a@b"}"#),
            (r#"{"value": "s3://a:b@c","why":"s3://a:b@c"}"#, r#"{"value": "s3://a:b@c","why":"s3://a:***@c"}"#),
        ] {
            assert_eq!(safe_json(json), shown);
        }
    }
}
