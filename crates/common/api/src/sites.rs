//! Rejects the requests that a browser sends for the pages of other web sites.
//!
//! A server on the loopback interface is within reach of every page that its user opens. A page can name the server's address,
//! which the headers `Origin` and `Sec-Fetch-Site` reveal, or point its own host name to it (DNS rebinding), which `Host` reveals.

use std::net::IpAddr;

use tonic::codegen::http::uri::Authority;
use tonic::codegen::http::{HeaderMap, Uri};

const ALLOW: &str = "To allow them, start the server with --allow-other-sites";

/// The web sites whose pages may use a server. Other clients than browsers count as the server's own site.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Sites {
    /// All.
    Any,
    /// The server's own, under any host name.
    SameOrigin,
    /// The server's own, as `localhost` or under a loopback address.
    Loopback,
}

/// Why a request is rejected. Its text names the flag that allows it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Rejection {
    /// A page of another site has sent it.
    #[error("requests from other web sites are rejected. {}", ALLOW)]
    OtherOrigin,
    /// The request is addressed to a name that another site may control.
    #[error("requests for hosts other than localhost or a loopback address are rejected. {}", ALLOW)]
    OtherHost,
}

impl Sites {
    /// The rule for a server on this address that has no other protection.
    pub fn of(address: IpAddr, allow_other_sites: bool) -> Self {
        match (allow_other_sites, address.is_loopback()) {
            (true, _) => Self::Any,
            (false, true) => Self::Loopback,
            (false, false) => Self::SameOrigin,
        }
    }

    /// Checks a request.
    ///
    /// # Errors
    /// It may come from another site.
    pub fn check(self, uri: &Uri, headers: &HeaderMap) -> Result<(), Rejection> {
        if self == Self::Any {
            return Ok(());
        }
        let header = |name: &str| headers.get(name).map(|value| value.to_str().unwrap_or_default());
        // HTTP/2 has the host in the URI. Browsers always send one.
        let host = header("host").or(uri.authority().map(Authority::as_str));

        let is_own_origin = match (header("sec-fetch-site"), header("origin")) {
            (Some(site), _) => matches!(site, "same-origin" | "none"),
            (None, Some(origin)) => origin.split_once("://").is_some_and(|(_, of)| Some(of) == host),
            (None, None) => true,
        };
        if !is_own_origin {
            return Err(Rejection::OtherOrigin);
        }
        if self == Self::Loopback && host.is_some_and(|host| !is_loopback(host)) {
            return Err(Rejection::OtherHost);
        }
        Ok(())
    }
}

/// Whether a host, with or without a port, can only be this machine.
pub fn is_loopback(host: &str) -> bool {
    host.parse::<Authority>().is_ok_and(|authority| {
        let name = authority.host().trim_matches(['[', ']']).to_ascii_lowercase();
        // Browsers resolve names below `localhost` themselves. S3 clients put the bucket there.
        name == "localhost"
            || name.ends_with(".localhost")
            || name.parse::<IpAddr>().is_ok_and(|address| address.is_loopback() || address.is_unspecified())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(sites: Sites, uri: &str, headers: &[(&str, &str)]) -> Result<(), Rejection> {
        let headers = headers.iter().map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap())).collect();
        sites.check(&uri.parse().unwrap(), &headers)
    }

    #[test]
    fn other_origins_are_rejected() {
        let host = ("host", "127.0.0.1:2379");
        let foreign = [
            ("origin", "https://other.example"),
            ("origin", "http://127.0.0.1:8000"),
            ("origin", "null"),
            ("sec-fetch-site", "same-site"),
        ];
        for header in foreign {
            assert_eq!(check(Sites::SameOrigin, "/", &[host, header]), Err(Rejection::OtherOrigin));
            assert_eq!(check(Sites::Any, "/", &[host, header]), Ok(()));
        }
        assert_eq!(check(Sites::Loopback, "/", &[host, ("origin", "http://127.0.0.1:2379")]), Ok(()));
    }

    #[test]
    fn other_host_names_are_rejected_on_the_loopback() {
        for host in ["localhost", "LocalHost:1", "a-bucket.localhost:9000", "127.0.0.2:1", "[::1]:1"] {
            assert_eq!(check(Sites::Loopback, "/", &[("host", host)]), Ok(()), "{host}");
        }
        for host in ["other.example:1", "localhost.other.example", "127.0.0.1.other.example", "notlocalhost"] {
            assert_eq!(check(Sites::Loopback, "/", &[("host", host)]), Err(Rejection::OtherHost), "{host}");
            assert_eq!(check(Sites::Loopback, &format!("http://{host}/"), &[]), Err(Rejection::OtherHost), "{host}");
            assert_eq!(check(Sites::SameOrigin, "/", &[("host", host)]), Ok(()), "{host}");
        }
    }
}
