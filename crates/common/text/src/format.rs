//! Text for users: sizes, names, and the uniform form of error messages.

use crate::safe_text;

/// Formats a number of bytes with a binary unit and two decimals: `9 B`, `1.00 MiB`. Negative numbers count as 0.
pub fn byte_size(bytes: impl TryInto<u64>) -> String {
    const UNITS: [&str; 6] = ["KiB", "MiB", "GiB", "TiB", "PiB", "EiB"];
    let bytes = bytes.try_into().unwrap_or_default();
    if bytes < 1024 {
        return format!("{bytes} B");
    }
    let mut size = bytes as f64 / 1024.0;
    let mut unit = 0;
    // From this value on, two decimals would be rounded to 1024.00.
    while size >= 1023.995 && unit + 1 < UNITS.len() {
        size /= 1024.0;
        unit += 1;
    }
    format!("{size:.2} {}", UNITS[unit])
}

/// A count with its noun, which gets the regular plural: `1 key`, `2 keys`, `2 entries`, `2 indexes`.
pub fn plural(count: u64, noun: &str) -> String {
    match (count, noun.strip_suffix("ry")) {
        (1, _) => format!("1 {noun}"),
        (_, Some(stem)) => format!("{count} {stem}ries"),
        (_, None) if noun.ends_with('x') => format!("{count} {noun}es"),
        (_, None) => format!("{count} {noun}s"),
    }
}

/// The line below a list of collections in which [`count_range`] has given no exact number of rows.
pub const ROW_RANGES_NOTE: &str =
    "  Some counts are not exact, because Milvus has yet to apply recent deletes and upserts.";

/// A count that may be known only within a range: `3`, `8 to 9`, or `at most 9` if the lower end would tell nothing.
pub fn count_range(count: &std::ops::RangeInclusive<u64>, write: impl Fn(u64) -> String) -> String {
    let least = *count.start();
    let most = *count.end();
    if least == most {
        write(most)
    } else if least < most.div_ceil(2) {
        format!("at most {}", write(most))
    } else {
        format!("{} to {}", write(least), write(most))
    }
}

/// A [`count_range`] with its noun: `3 rows`, or `8 to 9 rows`.
pub fn plural_range(count: &std::ops::RangeInclusive<u64>, noun: &str) -> String {
    let most = *count.end();
    count_range(count, |number| if number == most { plural(most, noun) } else { number.to_string() })
}

/// The inserts and deletes that a restore lacks if it has all of them up to the time `until`. If its end is open, it may
/// have later ones, too.
pub fn describe_lost_writes(until: &str, is_end_open: bool) -> String {
    if is_end_open {
        format!(
            "possibly the last inserts and deletes. Those up to {until} are restored, and later ones may be: Milvus's \
             clock stops without etcd. Look for a row before you send it again"
        )
    } else {
        format!("inserts and deletes after {until}")
    }
}

/// Formats an error: `what` failed, what is `safe` (may be empty), and on a line of its own the `next` step for the
/// user, an imperative sentence. None of the texts needs a final full stop. The result is [`safe_text`].
pub fn error_message(what: &str, safe: &str, next: &str) -> String {
    let [what, safe, next] = [what, safe, next].map(|text| text.trim_end().trim_end_matches('.'));
    safe_text(&match safe {
        "" => format!("{what}.\n  Next: {next}."),
        _ => format!("{what}. {safe}.\n  Next: {next}."),
    })
}

/// Like [`error_message`], on one line and without a final period, for logs and as a part of other messages.
pub fn error_line(what: &str, safe: &str, next: Option<&str>) -> String {
    let next = next.map(|next| format!("Next: {next}")).unwrap_or_default();
    safe_text(&[what, safe, &next].into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join(". "))
}

/// An OS error in Go's format: without the error number, starting in lower case.
pub fn os_error(error: &std::io::Error) -> String {
    let text = error.to_string();
    let text = text.split(" (os error").next().unwrap_or_default();
    let mut chars = text.chars();
    chars.next().map(|first| first.to_lowercase().chain(chars).collect()).unwrap_or_default()
}

/// Escapes what could change a terminal or the order of text, or is invisible: control characters, direction marks and
/// bytes that are not UTF-8.
pub fn printable(name: impl AsRef<[u8]>) -> String {
    let mut text = String::new();
    for chunk in name.as_ref().utf8_chunks() {
        for letter in chunk.valid().chars() {
            if is_unprintable(letter) { text.extend(letter.escape_default()) } else { text.push(letter) }
        }
        text += &chunk.invalid().escape_ascii().to_string();
    }
    text
}

pub(crate) fn is_unprintable(letter: char) -> bool {
    letter.is_control() || matches!(letter as u32, 0x61c | 0x200b..=0x200f | 0x2028..=0x202e | 0x2060..=0x2069 | 0xfeff)
}

/// Quotes a word for bash and zsh, if that is needed. The result is [`printable`].
pub fn shell_word(word: impl AsRef<[u8]>) -> String {
    let shown = printable(&word);
    let word = word.as_ref();
    if !word.is_empty() && word.iter().all(|byte| byte.is_ascii_alphanumeric() || b"-_./:,@+".contains(byte)) {
        shown
    } else if shown.as_bytes() == word {
        format!("'{}'", shown.replace('\'', r"'\''"))
    } else {
        format!("$'{}'", word.escape_ascii())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_cannot_change_a_terminal_or_a_command() {
        assert_eq!(printable(b"\x1b[2J\xe2\x80\xae\n\xff \xc3\xa9"), r"\u{1b}[2J\u{202e}\n\xff é");
        let words = ["a/b-1", "", "it's $(id)", "a'\n"].map(shell_word);
        assert_eq!(words, ["a/b-1", "''", r"'it'\''s $(id)'", r"$'a\'\n'"]);
    }

    #[test]
    fn sizes_have_binary_units() {
        assert_eq!(byte_size(-1), "0 B");
        for (bytes, text) in [
            (0_u64, "0 B"),
            (1023, "1023 B"),
            (1024, "1.00 KiB"),
            (1536, "1.50 KiB"),
            ((1 << 20) - 1, "1.00 MiB"),
            (1 << 20, "1.00 MiB"),
            (5_500_000_000, "5.12 GiB"),
            (u64::MAX, "16.00 EiB"),
        ] {
            assert_eq!(byte_size(bytes), text);
        }
    }

    #[test]
    fn messages_end_with_the_next_step() {
        let message = error_message("cannot read a: The key does not exist.", "", "check the name");
        assert_eq!(message, "cannot read a: The key does not exist.\n  Next: check the name.");
        let message = error_message("cannot write a: no space left", "Nothing was changed", "free up space.");
        assert_eq!(message, "cannot write a: no space left. Nothing was changed.\n  Next: free up space.");
    }
}
