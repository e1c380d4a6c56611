//! Detects common errors of copied and pasted text.

use crate::error::Flaw;

/// Rejects files that are never valid: empty files and web pages.
pub(crate) fn page(text: &str) -> Result<(), Flaw> {
    let start = text.trim_start_matches(|c: char| c.is_whitespace() || is_invisible(c));
    if start.is_empty() {
        return Err(Flaw::new(None, "the file is empty", "check the path, and whether the file was saved completely"));
    }
    let head: String = start.chars().take(200).collect::<String>().to_ascii_lowercase();
    if head.starts_with("<!doctype")
        || head.starts_with("<html")
        || head.starts_with("<?xml")
        || head.starts_with("<head")
    {
        let cause = "the file is a web page, not the intended download";
        return Err(Flaw::new(1, cause, "open it in a browser to see why, then download it again"));
    }
    Ok(())
}

/// Rejects characters that are never intended in settings: non-standard spaces, invisible characters, and typographic
/// quotes around a value. Comments may contain them, and quoted strings may contain typographic quotes.
pub(crate) fn settings(text: &str) -> Result<(), Flaw> {
    let mut quote = None;
    for (number, line) in text.lines().enumerate() {
        if let Some((column, cause, advice)) = in_line(line, &mut quote) {
            return Err(Flaw::new(number + 1, format!("{cause} in column {column}"), advice));
        }
    }
    Ok(())
}

fn in_line(line: &str, quote: &mut Option<char>) -> Option<(usize, String, &'static str)> {
    let mut before = ' ';
    let mut escaped = false;
    let letters: Vec<char> = line.chars().collect();
    for (at, letter) in letters.iter().copied().enumerate() {
        let after = letters.get(at + 1).copied().unwrap_or(' ');
        if let Some(name) = strange(before, letter, after) {
            let advice = "it was copied from a web page, chat or word processor: type this part again";
            return Some((at + 1, format!("there is a {name}"), advice));
        }
        match *quote {
            Some('"') if escaped => escaped = false,
            Some('"') if letter == '\\' => escaped = true,
            Some(open) if letter == open => *quote = None,
            Some(_) => {}
            None if letter == '#' && before.is_whitespace() => return None,
            None if matches!(letter, '"' | '\'') && (is_edge(before) || before == '!') => *quote = Some(letter),
            None if is_curly(letter) && (is_edge(before) || is_edge(after)) => {
                let advice = "replace it with a straight quote (\" or ')";
                return Some((at + 1, "there is a typographic quote".into(), advice));
            }
            None => {}
        }
        before = letter;
    }
    None
}

/// Explains why text is not valid YAML, for causes that the parser does not report.
pub(crate) fn of_yaml(text: &str) -> Option<Flaw> {
    let lines =
        || text.lines().enumerate().map(|(number, line)| (number + 1, line)).filter(|(_, l)| !l.trim().is_empty());
    if let Some(flaw) = fence(text) {
        return Some(flaw);
    }
    if let Some((number, _)) = lines().next().filter(|(_, line)| begins_with_time(line)) {
        let cause = "the line begins with a time, probably copied from a chat";
        return Some(Flaw::new(number, cause, "remove everything before the first setting"));
    }
    if let Some((number, _)) = lines().find(|(_, line)| line.contains('\u{1b}')) {
        let cause = "there are colour codes, probably copied from a terminal";
        return Some(Flaw::new(number, cause, "copy the text without colours"));
    }
    let indented = |line: &str| line.chars().take_while(|c| c.is_whitespace()).any(|c| c == '\t');
    lines().find(|(_, line)| indented(line)).map(|(number, _)| {
        Flaw::new(number, "the line is indented with a tab, which YAML does not allow", "indent with spaces")
    })
}

/// Detects text whose lines all start with `>`, which YAML can parse as a single string.
pub(crate) fn quoted(text: &str) -> Option<Flaw> {
    let mut lines = text.lines().filter(|line| !line.trim().is_empty()).peekable();
    let all = lines.peek().is_some() && lines.all(|line| line.starts_with('>'));
    all.then(|| Flaw::new(1, "each line begins with `>`, as in a quoted message", "remove these marks"))
}

/// Detects a line of three backticks, a Markdown code fence.
pub(crate) fn fence(text: &str) -> Option<Flaw> {
    let is_fence = |line: &str| line.trim_start().starts_with("```") || line.trim_start().starts_with("~~~");
    let number = text.lines().position(is_fence)?;
    Some(Flaw::new(
        number + 1,
        "there is a code fence (```), probably copied from a chat or README file",
        "remove these lines",
    ))
}

/// The name of a character that looks like a space or is invisible, other than an ordinary space.
pub(crate) fn strange(before: char, letter: char, after: char) -> Option<String> {
    let name = match letter {
        '\u{a0}' | '\u{202f}' | '\u{2007}' => "no-break space",
        '\u{1680}' | '\u{2000}'..='\u{200a}' | '\u{205f}' | '\u{3000}' => "typographic space",
        '\u{feff}' => "byte-order mark within the text",
        '\u{2028}' | '\u{2029}' | '\u{85}' => "line separator",
        // These join letters in some scripts and emoji. Next to an ASCII character they have no purpose.
        '\u{200c}' | '\u{200d}' if !(before.is_ascii() || after.is_ascii()) => return None,
        letter if is_invisible(letter) => "zero-width character",
        _ => return None,
    };
    Some(format!("{name} (U+{:04X})", u32::from(letter)))
}

fn is_invisible(letter: char) -> bool {
    matches!(letter, '\u{ad}' | '\u{200b}'..='\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2060}'..='\u{2069}' | '\u{feff}')
}

pub(crate) fn is_curly(letter: char) -> bool {
    matches!(letter, '“' | '”' | '„' | '‟' | '‘' | '’' | '‚' | '‛' | '«' | '»')
}

fn is_edge(letter: char) -> bool {
    letter.is_whitespace() || matches!(letter, ':' | ',' | '[' | ']' | '{' | '}')
}

/// `[10:42] Anna:`, `10:42 Anna:`, `[19.12.26, 10:42:07]`.
fn begins_with_time(line: &str) -> bool {
    let head = line.trim_start().trim_start_matches('[');
    let head: String = head.chars().take_while(|c| c.is_ascii_digit() || ".:/-, ".contains(*c)).collect();
    let clock = |word: &str| {
        let mut parts = word.split(':');
        let digits = |part: Option<&str>| {
            part.is_some_and(|p| (1..=2).contains(&p.len()) && p.bytes().all(|b| b.is_ascii_digit()))
        };
        digits(parts.next()) && digits(parts.next())
    };
    head.split([' ', ',']).any(clock)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_copying_leaves_is_named_with_its_place() {
        let why = |text: &str| settings(text).unwrap_err().to_string();
        assert!(why("a: b\nc:\u{a0}d").contains("line 2: there is a no-break space (U+00A0) in column 3"));
        assert!(why("a: b\u{200b}").contains("zero-width character (U+200B)"));
        assert!(why("a: “b”").contains("typographic quote"));
        assert!(why("a: [‘b’]").contains("typographic quote"));
        assert!(why("a: \"b\u{a0}c\"").contains("no-break space"));
        assert!(why("a: b\n\u{feff}c: d").contains("byte-order mark"));
    }

    #[test]
    fn what_may_stand_there_is_left_alone() {
        for text in [
            "# price:\u{a0}5 “euros”\na: b # “really”\u{a0}so",
            "a: \"he said “yes”\"",
            "a: O’Brien",
            "name: می\u{200c}خواهم",
            "a: 'it''s' # ’tis\nb: don't # ’tis",
            "a: \"x\\\" “y” \"",
        ] {
            assert_eq!(settings(text), Ok(()), "{text}");
        }
    }

    #[test]
    fn pages_and_empty_files_are_no_input() {
        for (text, why) in [
            ("", "empty"),
            (" \n\n", "empty"),
            ("\u{feff}\n", "empty"),
            ("\n<!DOCTYPE html>\n<html>", "web page"),
            ("<HTML><body>", "web page"),
            ("<?xml version=\"1.0\"?><Error><Code>NoSuchKey", "web page"),
        ] {
            assert!(page(text).unwrap_err().to_string().contains(why), "{text}");
        }
        assert_eq!(page("# nothing yet\n"), Ok(()));
    }

    #[test]
    fn what_a_parser_stumbles_over_is_explained() {
        let why = |text: &str| of_yaml(text).map(|flaw| flaw.to_string()).unwrap_or_default();
        assert!(why("```yaml\na: b\n```\n").starts_with("line 1: there is a code fence"));
        assert!(quoted("> a: b\n\n> c: d").is_some() && quoted("a: >\n  b").is_none() && quoted("").is_none());
        assert!(why("[10:42] Anna: a: b").contains("chat"));
        assert!(why("[19.12.26, 10:42:07] Anna: a: b").contains("chat"));
        assert!(why("a:\n\tb: c").starts_with("line 2: the line is indented with a tab"));
        assert!(why("a: \u{1b}[32mb").contains("terminal"));
        assert_eq!(why("a: b\nc d"), "");
        assert_eq!(why("[a, 10: 4]"), "");
    }
}
