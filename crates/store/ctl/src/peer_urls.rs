//! Peer URLs of members, as etcd's programs read them.

use crate::go::quote::quote;

/// Why a text is not a URL of a member. The messages are etcd's where it has one.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum UrlError {
    #[error("parse {}: {why}", quote(.url.as_bytes()))]
    Malformed { url: String, why: String },
    #[error("URL scheme must be http, https, unix, or unixs: {0}")]
    Scheme(String),
    #[error("an IPv6 address must be in brackets: write {right} instead of {url}")]
    NoBrackets { url: String, right: String },
    #[error("URL address does not have the form \"host:port\": {0}")]
    NoPort(String),
    #[error("URL must not contain a path: {0}")]
    HasPath(String),
}

/// Checks peer URLs, and returns them sorted and without surrounding spaces.
///
/// # Errors
/// etcd's error text for the first invalid URL. For an IPv6 address without brackets it is the correct spelling.
pub fn parse(texts: &[String]) -> Result<Vec<String>, UrlError> {
    let mut urls = texts.iter().map(|text| parse_one(text.trim())).collect::<Result<Vec<_>, _>>()?;
    urls.sort();
    Ok(urls)
}

fn parse_one(text: &str) -> Result<String, UrlError> {
    let unreadable = |why: &str| Err(UrlError::Malformed { url: text.into(), why: why.into() });
    let scheme = scheme(text);
    if scheme.is_empty() && text.split('/').next().unwrap_or_default().contains(':') {
        return unreadable("first path segment in URL cannot contain colon");
    }
    if !["http", "https", "unix", "unixs"].contains(&scheme) {
        return Err(UrlError::Scheme(text.into()));
    }
    let rest = text.split_once("://").map_or("", |(_, rest)| rest);
    let (host, path) = rest.find('/').map_or((rest, ""), |at| rest.split_at(at));
    if host.starts_with('[') && !host.contains(']') {
        return unreadable("missing ']' in host");
    }
    if let Some(right) = eyrie_text::bracketed(text) {
        return Err(UrlError::NoBrackets { url: text.into(), right });
    }
    if scheme.starts_with("http") && !has_port(host) {
        return Err(UrlError::NoPort(text.into()));
    }
    if !path.is_empty() {
        return Err(UrlError::HasPath(text.into()));
    }
    Ok(format!("{scheme}://{host}"))
}

/// The scheme as Go finds it: the letters before the first colon.
fn scheme(text: &str) -> &str {
    let is_scheme = |scheme: &str| {
        scheme.starts_with(|c: char| c.is_ascii_alphabetic())
            && scheme.chars().all(|c| c.is_ascii_alphanumeric() || "+-.".contains(c))
    };
    text.split_once(':').map(|(scheme, _)| scheme).filter(|scheme| is_scheme(scheme)).unwrap_or_default()
}

fn has_port(host: &str) -> bool {
    match host.strip_prefix('[') {
        Some(rest) => rest.contains("]:"),
        None => host.matches(':').count() == 1,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_are_sorted() {
        let texts = ["https://[::1]:2380", " http://127.0.0.1:2380 ", "unix://socket"].map(str::to_owned);
        assert_eq!(parse(&texts).unwrap(), ["http://127.0.0.1:2380", "https://[::1]:2380", "unix://socket"]);
    }

    #[test]
    fn invalid_urls_are_refused_with_the_text_of_etcd() {
        let refuse = |text: &str| parse(&[text.to_owned()]).unwrap_err().to_string();
        for text in ["bad", "", "localhost:2380", "ftp://localhost:2380"] {
            assert_eq!(refuse(text), format!("URL scheme must be http, https, unix, or unixs: {text}"));
        }
        for text in ["http://host", "http://[::1]", "http://a:b:c:1"] {
            assert_eq!(refuse(text), format!("URL address does not have the form \"host:port\": {text}"));
        }
        assert_eq!(refuse("http://host:1/x"), "URL must not contain a path: http://host:1/x");
        assert_eq!(
            refuse("127.0.0.1:2380"),
            "parse \"127.0.0.1:2380\": first path segment in URL cannot contain colon"
        );
        assert_eq!(refuse("http://[::1:2380"), "parse \"http://[::1:2380\": missing ']' in host");
        assert!(refuse("http://::1:2380").ends_with("write http://[::1]:2380 instead of http://::1:2380"));
    }
}
