//! Finds private keys in whatever a password manager, an editor or a mail program has made of their file.
//!
//! A key has a fixed prefix, a fixed length and a checksum, so only its letters and digits matter.

use age::x25519::Identity;

use super::keys::invalid_identity;
use crate::Result;

const PREFIX: &str = "AGE-SECRET-KEY-1";
const PREFIX_LETTERS: &str = "AGESECRETKEY1";
/// The characters after the prefix, with the checksum.
const BODY_LEN: usize = 58;
/// A sentence that only mentions the prefix does not continue with so many characters of a key's alphabet.
const RECOGNIZED_LEN: usize = 16;
/// Line breaks and spaces as JSON and HTML spell them.
const SPELLED_BREAKS: [&str; 7] = ["\\n", "\\r", "<br>", "<br/>", "<br />", "<wbr>", "&nbsp;"];

/// Returns at least one key, or the reason why not. The reason never quotes the text.
pub(super) fn find_keys(text: &str) -> Result<Vec<Identity>> {
    // A key that was commented out beside another one is retired. A whole file in one line also begins like a comment.
    let is_comment = |line: &str| line.trim_start().starts_with('#') && !line.contains("age1");
    let active: String = text.lines().filter(|line| !is_comment(line)).collect();
    for part in [active.as_str(), text] {
        let keys = scan(part).map_err(invalid_identity)?;
        if !keys.is_empty() {
            return Ok(keys);
        }
    }

    Err(invalid_identity(match text.contains("age1") {
        true => "This is the public key. The private key begins with AGE-SECRET-KEY-",
        false => "no private key found",
    }))
}

fn scan(text: &str) -> Result<Vec<Identity>, &'static str> {
    let mut letters = SPELLED_BREAKS.iter().fold(text.to_owned(), |text, spelled| text.replace(*spelled, ""));
    letters.retain(|letter| letter.is_ascii_alphanumeric());
    letters.make_ascii_uppercase();

    let is_key = |rest: &&str| rest.get(..RECOGNIZED_LEN).is_some_and(|start| !start.contains(['1', 'B', 'I', 'O']));
    let parse = |rest: &str| {
        let body = rest.get(..BODY_LEN).ok_or("the private key is cut off: a complete key has 74 characters")?;
        format!("{PREFIX}{body}").parse::<Identity>().map_err(|_| "the private key has a wrong or missing character")
    };
    letters.split(PREFIX_LETTERS).skip(1).filter(is_key).map(parse).collect()
}

#[cfg(test)]
mod tests {
    use age::secrecy::ExposeSecret;
    use eyrie_test_support::assert_says;

    use super::*;
    use crate::bucket::SecretSource;
    use crate::crypto::Identities;

    /// The private key and the public key.
    fn generate() -> (String, String) {
        let identity = Identity::generate();
        (identity.to_string().expose_secret().to_owned(), identity.to_public().to_string())
    }

    #[test]
    fn a_key_is_found_in_every_form_of_its_file() {
        let (key, public) = generate();
        let file = format!("# created: 2026-11-22\n# public key: {public}\n{key}\n");
        let (start, end) = key.split_at(40);
        let texts = [
            file.replace('\n', " "),
            file.replace('\n', ""),
            file.replace('\n', "\u{a0}").replace('-', "\u{2011}"),
            file.to_lowercase(),
            format!("{{\"notes\":{file:?},\"name\":\"backup\"}}"),
            format!("<html><body>{start}<br>{end}</body></html>"),
            format!("```\n{start}\r\n  {end}\n```"),
            format!("“{start}\u{200b}{end}”"),
            format!("The key begins with AGE-SECRET-KEY-1, look below.\n{key}"),
            format!("# my key {key}"),
        ];
        let utf16: Vec<u8> = format!("\u{feff}{file}").encode_utf16().flat_map(u16::to_le_bytes).collect();
        let latin1 = [&b"Schl\xfcssel: "[..], key.as_bytes()].concat();

        let saved = tempfile::NamedTempFile::new().unwrap();
        for (number, bytes) in texts.into_iter().map(String::into_bytes).chain([utf16, latin1]).enumerate() {
            std::fs::write(saved.path(), bytes).unwrap();
            let found = Identities::load([&SecretSource::File(saved.path().to_owned())]).unwrap();
            assert_eq!(found.to_recipients().texts(), [public.as_str()], "form {number}");
        }
    }

    #[test]
    fn joined_keys_are_all_found_but_not_a_retired_one() {
        let [(first, _), (second, public)] = [generate(), generate()];
        let count = |text: String| find_keys(&text).map(|keys| keys.len());
        assert_eq!(count(format!("{first}{second}")), Ok(2));
        assert_eq!(count(format!("{first}\n# public key: {public} {second}")), Ok(2));
        assert_eq!(count(format!("# {first}\n{second}")), Ok(1));
    }

    #[test]
    fn the_error_says_what_is_wrong_with_a_key() {
        let (key, public) = generate();
        let mistyped = format!("{}B{}", &key[..50], &key[51..]);
        for (text, why) in [(&key[..64], "cut_off"), (&mistyped[..], "mistyped"), (&public[..], "only_public")] {
            assert_says!(find_keys(text).map(drop).unwrap_err().cause, why);
        }
    }
}
