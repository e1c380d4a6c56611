//! Finds secrets in text that is about to be shown, by their form or because this process has read them.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::{PoisonError, RwLock};

/// What is shown instead of a secret.
const HIDDEN: &str = "***";
/// Shorter secrets are often ordinary words (`minioadmin`). Hiding those would corrupt paths and commands in messages.
const REMEMBERED_LEN_MIN: usize = 16;
/// Bounds the memory and time of a process whose credentials are rotated for years.
const REMEMBERED_MAX: usize = 1024;
/// A word after `Bearer` that is shorter than this is prose or a placeholder.
const BEARER_LEN_MIN: usize = 12;
/// Endings of the names of URL parameters and connection string fields that carry a secret.
const SECRET_PARAMETERS: [&str; 10] =
    ["key", "token", "secret", "password", "passwd", "pwd", "sig", "signature", "credential", "auth"];
/// Parts of an address that show that its path authorizes the sender.
const WEBHOOK_MARKS: [&str; 6] = ["hooks.", "/hook/", "/hooks/", "webhook", "hc-ping.com/", "telegram.org/bot"];

static REMEMBERED: RwLock<BTreeSet<String>> = RwLock::new(BTreeSet::new());

/// Makes [`hide_secrets`] hide this value from now on, for example when a server quotes it in an error. Values of less
/// than 16 bytes are ignored.
pub fn remember_secret(secret: &str) {
    // A public key in the place of a private one must stay readable in the error about it.
    if secret.len() < REMEMBERED_LEN_MIN || secret.starts_with("age1") {
        return;
    }

    let mut remembered = REMEMBERED.write().unwrap_or_else(PoisonError::into_inner);
    if remembered.len() < REMEMBERED_MAX {
        remembered.insert(secret.to_owned());
    }
}

/// Replaces by `***`: remembered secrets, passwords and tokens in URLs, the paths of webhooks, bearer tokens, and
/// private keys of age and in PEM format. Applying it twice changes nothing more.
pub fn hide_secrets(text: &str) -> String {
    replace(text, find_secrets(text))
}

/// The byte ranges of all secrets, in any order; they may overlap.
pub(crate) fn find_secrets(text: &str) -> Vec<Range<usize>> {
    let mut secrets = Vec::new();
    for secret in REMEMBERED.read().unwrap_or_else(PoisonError::into_inner).iter() {
        secrets.extend(text.match_indices(secret.as_str()).map(|(at, _)| at..at + secret.len()));
    }
    secrets.extend(find_by_form(text));
    secrets
}

fn find_by_form(text: &str) -> Vec<Range<usize>> {
    let mut secrets = Vec::new();
    // Has the same byte offsets as the text.
    let lower = text.to_ascii_lowercase();
    find_in_urls(&lower, &mut secrets);
    find_passwords_before_hosts(&lower, &mut secrets);
    find_parameters(&lower, &mut secrets);
    find_keys(&lower, &mut secrets);
    secrets
}

/// Replaces the ranges by `***`.
pub(crate) fn replace(text: &str, mut secrets: Vec<Range<usize>>) -> String {
    secrets.retain(|secret| !secret.is_empty());
    secrets.sort_by_key(|secret| secret.start);

    let mut shown = String::with_capacity(text.len());
    let mut done = 0;
    for secret in secrets {
        if secret.start >= done {
            shown += &text[done..secret.start];
            shown += HIDDEN;
        }
        done = done.max(secret.end);
    }
    shown + &text[done..]
}

fn find_in_urls(text: &str, secrets: &mut Vec<Range<usize>>) {
    for (at, separator) in text.match_indices("://") {
        let start = at + separator.len();
        let rest = &text[start..];
        // The next URL of a list ends this one.
        let rest = &rest[..rest.find("://").unwrap_or(rest.len())];
        let word = &rest[..span(rest, |letter| !letter.is_whitespace())];
        let is_web = text[..at].ends_with("http") || text[..at].ends_with("https");

        let password = find_password(word, is_web);
        let host = password.as_ref().map_or(0, |password| password.end + 1);
        secrets.extend(password.map(|password| start + password.start..start + password.end));

        let address = &word[host..];
        let address = address[..span(address, |letter| !ends_value(letter))].trim_end_matches(['.', ':']);
        if is_web
            && WEBHOOK_MARKS.iter().any(|mark| address.contains(mark))
            && let Some(slash) = address.find('/')
        {
            secrets.push(start + host + slash + 1..start + host + address.len());
        }
    }
}

/// The password or token in a URL without its scheme. A password may contain `/` and `@`, as keys of S3 do.
fn find_password(url: &str, is_web: bool) -> Option<Range<usize>> {
    let authority = &url[..url.find('/').unwrap_or(url.len())];
    let colon = if url.starts_with('[') { None } else { authority.find(':') };

    match (authority.rfind('@'), colon) {
        (Some(at), Some(colon)) if colon < at => {
            // What looks like the host may be the middle of the password.
            let has_host = authority[at..].contains(['.', ':']);
            Some(colon + 1..if has_host { at } else { url.rfind('@')? })
        }
        (Some(at), _) => is_web.then_some(0..at),
        (None, Some(colon)) => {
            let port = authority[colon + 1..].trim_end_matches(ends_value);
            let is_port = !port.is_empty() && port.len() <= 5 && port.bytes().all(|byte| byte.is_ascii_digit());
            if is_port { None } else { Some(colon + 1..url.rfind('@')?) }
        }
        (None, None) => None,
    }
}

/// Finds the password of `user:password@host:port`, an endpoint without a scheme.
fn find_passwords_before_hosts(text: &str, secrets: &mut Vec<Range<usize>>) {
    let mut start = 0;
    for word in text.split_inclusive([' ', '\t', '\n', ',']) {
        if !word.contains("://")
            && let Some((login, host)) = word.rsplit_once('@')
            && let Some((name, port)) = host.split_once(':')
            && name != "sha256"
            && port.starts_with(|letter: char| letter.is_ascii_digit())
            && let Some(colon) = login.find(':')
        {
            secrets.push(start + colon + 1..start + login.len());
        }
        start += word.len();
    }
}

/// Finds the values of `?token=…`, `&sig=…` and `;AccountKey=…`.
fn find_parameters(text: &str, secrets: &mut Vec<Range<usize>>) {
    for (at, _) in text.match_indices(['?', '&', ';']) {
        let rest = &text[at + 1..];
        let name = &rest[..span(rest, |letter| letter.is_ascii_alphanumeric() || "-_".contains(letter))];
        if let Some(value) = rest[name.len()..].strip_prefix('=')
            && SECRET_PARAMETERS.iter().any(|ending| name.ends_with(ending))
        {
            let start = text.len() - value.len();
            let value = &value[..span(value, |letter| !ends_value(letter) && letter != '&')];
            secrets.push(start..start + value.trim_end_matches(['.', ':']).len());
        }
    }
}

fn find_keys(text: &str, secrets: &mut Vec<Range<usize>>) {
    let is_key_letter = |letter: char| letter.is_ascii_alphanumeric() || letter == '-';
    for prefix in ["age-secret-key-", "age-plugin-"] {
        for (at, _) in text.match_indices(prefix) {
            let start = at + prefix.len();
            let len = span(&text[start..], is_key_letter);
            // Messages describe the form of a key by its beginning, and name plugins.
            if len >= REMEMBERED_LEN_MIN {
                secrets.push(start..start + len);
            }
        }
    }

    for (at, prefix) in text.match_indices("bearer ") {
        let start = at + prefix.len();
        let len = span(&text[start..], |letter| !ends_value(letter));
        if len >= BEARER_LEN_MIN && text[start..start + len].contains(|letter: char| letter.is_ascii_digit()) {
            secrets.push(start..start + len);
        }
    }

    for (at, header) in text.match_indices("private key-----") {
        let start = at + header.len();
        let is_begin = text[..at].rsplit("-----").next().is_some_and(|label| label.starts_with("begin"));
        if is_begin && let Some(len) = text[start..].find("-----end") {
            secrets.push(start..start + len);
        }
    }
}

/// Whether a character follows an address or a token in a message, rather than being part of it.
fn ends_value(letter: char) -> bool {
    letter.is_whitespace() || "\"'`<>(),;\\".contains(letter)
}

/// The length in bytes of the beginning of `text` whose characters are accepted.
fn span(text: &str, accepts: impl Fn(char) -> bool) -> usize {
    text.find(|letter| !accepts(letter)).unwrap_or(text.len())
}

/// Parts of names whose values are not shown: Milvus's password hashes and settings, and secrets of Kubernetes.
const SECRET_WORDS: [&str; 9] =
    ["credential/users/", "password", "passwd", "secret", "token", "accesskey", "apikey", "privatekey", "cipher"];

/// Whether a text has a word that is used for secrets, or a URL with a login.
pub fn suggests_secret(text: &str) -> bool {
    let text = text.to_ascii_lowercase().replace(['-', '_', '.', ' '], "").replace("tokenizer", "");
    let has_login = |rest: &str| rest.split(['/', '"', '\n']).next().is_some_and(|host| host.contains('@'));
    SECRET_WORDS.iter().any(|word| text.contains(word)) || text.split("://").skip(1).any(has_login)
}

/// Whether a text has something of the form of a secret, or an address with credentials or with any parameter.
pub fn may_contain_secret(text: &str) -> bool {
    let is_address =
        |word: &&str| word.contains("://") || word.split_once('@').is_some_and(|(login, _)| login.contains(':'));
    find_by_form(text).iter().any(|secret| !secret.is_empty())
        || text.split_whitespace().filter(is_address).any(|word| strip_address(word) != word)
}

/// The address of a server without credentials, parameters and fragment. The scheme is optional.
pub fn strip_address(address: &str) -> String {
    let (scheme, rest) = address.split_at(address.find("://").map_or(0, |at| at + "://".len()));
    // A parameter may contain `@`, and a password `?`.
    let rest = match rest.split_once('?') {
        Some((before, after)) if after.split('@').next().is_some_and(|first| first.contains('=')) => before,
        _ => rest,
    };
    let server = rest.rsplit('@').next().unwrap_or(rest);
    format!("{scheme}{}", server.split(['?', '#']).next().unwrap_or(server))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_are_hidden_by_their_form() {
        for (text, shown) in [
            ("at http://root:canary@etcd:2379: refused", "at http://root:***@etcd:2379: refused"),
            ("http://a:2379,https://u:canary@b:2379", "http://a:2379,https://u:***@b:2379"),
            ("`s3://AKIA:can/a+ry@bucket/path`", "`s3://AKIA:***@bucket/path`"),
            ("s3://AKIA:c@n/ary@bucket/path", "s3://AKIA:***@bucket/path"),
            ("http://u:c@nä'ry@host.example/a@b", "http://u:***@host.example/a@b"),
            ("https://canary@host/x", "https://***@host/x"),
            ("endpoint root:canary@etcd:2379 is down", "endpoint root:***@etcd:2379 is down"),
            ("(https://a/b?sv=1&sig=canary%3D&x=2)", "(https://a/b?sv=1&sig=***&x=2)"),
            ("https://a/b?X-Amz-Signature=canary: 403", "https://a/b?X-Amz-Signature=***: 403"),
            ("AccountName=a;AccountKey=can/ary==;x=y", "AccountName=a;AccountKey=***;x=y"),
            ("url (https://hooks.example.com/services/T/canary).", "url (https://hooks.example.com/***)."),
            ("https://chat.example/api/webhooks/1/canary: 404", "https://chat.example/***: 404"),
            ("file AGE-SECRET-KEY-1QQQQCANARYQQQQQQQQ: not found", "file AGE-SECRET-KEY-***: not found"),
            ("Authorization: Bearer canary-0123456789", "Authorization: Bearer ***"),
            (
                "-----BEGIN EC PRIVATE KEY-----\ncanary\n-----END EC PRIVATE KEY----- is no file",
                "-----BEGIN EC PRIVATE KEY-----***-----END EC PRIVATE KEY----- is no file",
            ),
        ] {
            assert_eq!(hide_secrets(text), shown);
            assert_eq!(hide_secrets(shown), shown);
        }
    }

    #[test]
    fn other_text_is_unchanged() {
        for text in [
            "http://127.0.0.1:9000/bucket/a@b and http://[::1]:2379/a@b",
            "s3://bucket/webhooks/a@b?region=x, az://container@account/x, file:///a:b@c",
            "m1=http://a:2380,m2=http://b:2380 image:1@sha256:0123 me@example.com",
            "send Authorization: Bearer TOKEN; a key begins with AGE-SECRET-KEY-1, see age-plugin-yubikey",
            "a file with -----BEGIN PRIVATE KEY----- is needed; key=value? é://é:é",
        ] {
            assert_eq!(hide_secrets(text), text);
        }
    }

    #[test]
    fn secrets_that_were_read_are_hidden_unless_they_could_be_words() {
        remember_secret("remembered-canary-1");
        remember_secret("minioadmin");
        assert_eq!(
            hide_secrets("/home/minioadmin: bad token remembered-canary-1!"),
            "/home/minioadmin: bad token ***!"
        );
    }
}
