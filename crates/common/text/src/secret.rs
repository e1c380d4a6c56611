//! Passwords, keys and tokens. Errors never contain the secret.

use std::path::Path;

use crate::error::{Flaw, ReadError};
use crate::read::read_within;
use crate::{SECRET_BYTES_MAX, flaws, value};

/// Reads a secret from a file and trims white space.
///
/// # Errors
/// As [`crate::read`]; also if it has invisible characters from copying, which would make authentication fail without a
/// visible cause.
pub fn read_secret(path: &Path) -> Result<String, ReadError> {
    Ok(checked(&read_within(path, SECRET_BYTES_MAX)?)?)
}

/// Reads a secret from the value of an environment variable and trims white space.
///
/// # Errors
/// It has invisible characters from copying, or is in quotes, which Docker and systemd can pass on as part of the
/// value.
pub fn secret_of_variable(text: &str) -> Result<String, Flaw> {
    value::variable(text.trim()).map_err(|flaw| {
        Flaw::new(None, flaw.to_string(), "if the quotes are part of the secret, put it into a file")
    })?;
    checked(text)
}

fn checked(text: &str) -> Result<String, Flaw> {
    if let Some(flaw) = flaws::fence(text) {
        return Err(flaw);
    }
    let text = text.trim_matches(|c: char| c.is_ascii_whitespace());
    for (number, line) in text.lines().enumerate() {
        let letters: Vec<char> = line.chars().collect();
        let near = |at: Option<usize>| at.and_then(|at| letters.get(at)).copied().unwrap_or(' ');
        let found =
            (0..letters.len()).find_map(|at| flaws::strange(near(at.checked_sub(1)), letters[at], near(Some(at + 1))));
        if let Some(name) = found {
            return Err(Flaw::new(
                number + 1,
                format!("there is a {name}"),
                "it was copied by mistake: type the secret again",
            ));
        }
    }
    if text.starts_with(flaws::is_curly) && text.ends_with(flaws::is_curly) {
        return Err(Flaw::new(None, "the secret is in typographic quotes", "write the secret without quotes"));
    }
    Ok(text.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_is_read_as_it_was_meant_or_refused_without_being_reported() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("password");
        let read = |bytes: &[u8]| {
            std::fs::write(&file, bytes).unwrap();
            read_secret(&file).map_err(|error| error.to_string())
        };
        for bytes in [&b"canary-1"[..], b"canary-1\n", b"canary-1\r\n", b"\xef\xbb\xbfcanary-1\r\n", b" canary-1 \n\n"]
        {
            assert_eq!(read(bytes).as_deref(), Ok("canary-1"));
        }
        assert_eq!(read(b"\xff\xfec\x00a\x00\r\x00\n\x00").as_deref(), Ok("ca"));
        assert_eq!(read(b"\"canary\"").as_deref(), Ok("\"canary\""), "a file holds the secret as it is");
        assert_eq!(read(b"00123").as_deref(), Ok("00123"));
        for (bytes, why) in [
            ("canary\u{a0}".as_bytes(), "no-break space"),
            ("can\u{200b}ary".as_bytes(), "zero-width"),
            ("“canary”".as_bytes(), "typographic quotes"),
            (b"```\ncanary\n```", "code fence"),
            (b"canary\xfc", "UTF-8"),
            (b"<html>canary", "web page"),
            (b"\n", "empty"),
        ] {
            let message = read(bytes).unwrap_err();
            assert!(message.contains(why) && !message.contains("canary"), "{message}");
        }
        assert!(read(&[b'x'; 70_000]).unwrap_err().contains("64 KiB"));
    }

    #[test]
    fn quotes_around_a_variable_are_not_part_of_a_secret() {
        assert_eq!(secret_of_variable("canary\r\n").as_deref(), Ok("canary"));
        assert_eq!(secret_of_variable("it's").as_deref(), Ok("it's"));
        let message = secret_of_variable("\"canary\"").unwrap_err().to_string();
        assert!(message.contains("quotes") && !message.contains("canary"), "{message}");
    }
}
