//! Parses and checks values by type, with Go's error messages.

use std::time::Duration;

use eyrie_ctl::ParseError;
use eyrie_ctl::peer_urls::UrlError;
use eyrie_server::config::{Address, Url};

use super::feature_gates;
use super::flags::Kind;

/// Why a value does not have the type of its flag.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ValueError {
    #[error("parse error")]
    Syntax,
    #[error("invalid value")]
    UnknownChoice,
    #[error(transparent)]
    Url(#[from] UrlError),
    #[error("missing bool value for {0}")]
    GateWithoutValue(String),
    #[error("invalid value of {name}={value}, err: {source}")]
    GateValue { name: String, value: String, source: ParseError },
    #[error("unrecognized feature gate: {name}{hint}")]
    UnknownGate { name: String, hint: String },
}

/// Checks a value against its type.
///
/// # Errors
/// The text that etcd prints after `invalid value "..." for flag -name: `.
pub(crate) fn check(kind: Kind, text: &str) -> Result<(), ValueError> {
    match kind {
        Kind::Bool => boolean(text).map(|_| ()).ok_or(ValueError::Syntax),
        Kind::Int => text.parse::<i64>().map(|_| ()).map_err(|_| ValueError::Syntax),
        Kind::Uint => text.parse::<u64>().map(|_| ()).map_err(|_| ValueError::Syntax),
        // For a few flags, an empty duration is the default.
        Kind::Duration if text.is_empty() => Ok(()),
        Kind::Duration => duration(text).map(|_| ()).map_err(|_| ValueError::Syntax),
        Kind::Text | Kind::List => Ok(()),
        Kind::Urls => urls(text).map(|_| ()).map_err(ValueError::Url),
        Kind::OneOf(names) if names.contains(&text) => Ok(()),
        Kind::OneOf(_) => Err(ValueError::UnknownChoice),
        Kind::Gates => feature_gates::parse(text).map(|_| ()),
    }
}

/// Whether two valid values of a type are the same, such as `1m` and `60s`.
pub(crate) fn are_equal(kind: Kind, one: &str, other: &str) -> bool {
    match kind {
        Kind::Bool => boolean(one) == boolean(other),
        Kind::Duration => duration(one) == duration(other),
        _ => one == other,
    }
}

/// Parses a boolean as Go does.
pub(crate) fn boolean(text: &str) -> Option<bool> {
    eyrie_ctl::parse_bool(text).ok()
}

/// Parses a duration in Go's format: `1h30m`, `1.5s`, `0`.
///
/// # Errors
/// Go's message. Negative durations are rejected, because no flag supports them.
pub(crate) fn duration(text: &str) -> Result<Duration, ParseError> {
    if text.starts_with('-') {
        return Err(ParseError::InvalidDuration { text: text.into() });
    }
    eyrie_ctl::parse_duration(text)
}

/// Parses a list of URLs and sorts them by text, as etcd does.
///
/// # Errors
/// etcd's message.
pub(crate) fn urls(text: &str) -> Result<Vec<(String, Url)>, UrlError> {
    let mut urls = Vec::new();
    for text in text.split(',').map(str::trim).filter(|text| !text.is_empty()) {
        urls.push((text.to_string(), url(text)?));
    }
    urls.sort_by(|a, b| a.0.cmp(&b.0));
    urls.dedup_by(|a, b| a.0 == b.0);
    Ok(urls)
}

fn url(text: &str) -> Result<Url, UrlError> {
    let scheme_error = || UrlError::Scheme(text.into());
    let (scheme, rest) = text.split_once("://").ok_or_else(scheme_error)?;
    let tls = match scheme {
        "http" | "unix" => false,
        "https" | "unixs" => true,
        _ => return Err(scheme_error()),
    };
    if scheme.starts_with("unix") {
        return Ok(Url { tls, address: Address::Unix(rest.into()) });
    }
    let (authority, path) = rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len()));
    if let Some(right) = eyrie_text::bracketed(text) {
        return Err(UrlError::NoBrackets { url: text.into(), right });
    }
    let (host, port) = host_port(authority).ok_or_else(|| match authority.rsplit_once(':') {
        Some((_, port)) if authority.matches(':').count() > 1 && !authority.starts_with('[') => {
            UrlError::Malformed { url: text.into(), why: format!("invalid port {:?} after host", format!(":{port}")) }
        }
        _ => UrlError::NoPort(text.into()),
    })?;
    if !path.is_empty() {
        return Err(UrlError::HasPath(text.into()));
    }
    Ok(Url { tls, address: Address::Tcp(host.to_string(), port) })
}

fn host_port(authority: &str) -> Option<(&str, u16)> {
    let (host, port) = match authority.strip_prefix('[') {
        Some(rest) => {
            let (host, port) = rest.split_once(']')?;
            (host, port.strip_prefix(':')?)
        }
        None => authority.split_once(':')?,
    };
    Some((host, port.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_gos() {
        for (text, millis) in [("0", 0), ("100ms", 100), ("1.5s", 1500), ("1h30m", 5_400_000), ("2h0m0s", 7_200_000)] {
            assert_eq!(duration(text), Ok(Duration::from_millis(millis)), "{text}");
        }
        assert_eq!(duration("5x").unwrap_err().to_string(), "time: unknown unit \"x\" in duration \"5x\"");
        assert_eq!(duration("5").unwrap_err().to_string(), "time: missing unit in duration \"5\"");
        for wrong in ["", "s", "-1s", "1.2.3s"] {
            assert!(duration(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn urls_are_judged_as_by_etcd() {
        let refused = |text: &str| urls(text).unwrap_err().to_string();
        assert_eq!(refused("foo"), "URL scheme must be http, https, unix, or unixs: foo");
        assert_eq!(refused("ftp://a:1"), "URL scheme must be http, https, unix, or unixs: ftp://a:1");
        assert_eq!(refused("http://a"), "URL address does not have the form \"host:port\": http://a");
        assert_eq!(refused("http://a:b:c"), "parse \"http://a:b:c\": invalid port \":c\" after host");
        assert!(refused("http://fd00::1:2380").contains("write http://[fd00::1]:2380"));
        assert_eq!(refused("http://a:1/x"), "URL must not contain a path: http://a:1/x");
        let found = urls("http://b:2, http://a:1,http://b:2,unix:///tmp/s,https://[::1]:3").unwrap();
        let texts: Vec<_> = found.iter().map(|(text, _)| text.as_str()).collect();
        assert_eq!(texts, ["http://a:1", "http://b:2", "https://[::1]:3", "unix:///tmp/s"]);
        assert_eq!(found[2].1, Url { tls: true, address: Address::Tcp("::1".into(), 3) });
        assert_eq!(found[3].1, Url { tls: false, address: Address::Unix("/tmp/s".into()) });
    }
}
