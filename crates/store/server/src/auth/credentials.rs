//! The credentials of a request.

use std::sync::Arc;

use http::HeaderMap;

use super::claims::{Claims, KeyAccess};

/// On whose behalf a store handle acts.
#[derive(Debug, Clone)]
pub(crate) enum Caller {
    /// The server itself. Never used for a client's request.
    System,
    /// The client with these credentials.
    Client(Arc<Credentials>),
}

/// Read once per request, but evaluated at each step, since users may change in between.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) enum Credentials {
    /// The request has none.
    #[default]
    None,
    /// A malformed token.
    Invalid,
    /// The fingerprint of a simple token.
    Simple([u8; 32]),
    /// Claims of a JWT whose signature was verified, and what the call does with keys.
    Claims(Claims, KeyAccess),
    /// The common name in the certificate of a verified TLS client.
    Certificate(Arc<str>),
}

/// The token of a request: `token` from gRPC clients, `authorization` through the gateway, with or without `Bearer`.
pub(crate) fn token(headers: &HeaderMap) -> Option<&str> {
    let given = headers.get("token").or_else(|| headers.get(http::header::AUTHORIZATION))?;
    // A value that is not text counts as an invalid token, not as none.
    let text = given.to_str().unwrap_or("?");
    Some(text.strip_prefix("Bearer ").unwrap_or(text))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(pairs: &[(&'static str, &str)]) -> HeaderMap {
        pairs.iter().map(|(name, value)| (name.parse().expect("a name"), value.parse().expect("a value"))).collect()
    }

    #[test]
    fn tokens_are_read_from_all_headers_that_clients_use() {
        assert_eq!(token(&headers(&[])), None);
        assert_eq!(token(&headers(&[("token", "a.1")])), Some("a.1"));
        assert_eq!(token(&headers(&[("authorization", "a.1")])), Some("a.1"));
        assert_eq!(token(&headers(&[("authorization", "Bearer a.1")])), Some("a.1"));
        assert_eq!(token(&headers(&[("authorization", "b.2"), ("token", "a.1")])), Some("a.1"));
    }
}
