//! Endpoint addresses as users write them: with or without a scheme, or a Unix socket.

/// One endpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Address {
    typed: String,
}

/// Why an address has no host and port, in Go's wording.
#[derive(Debug, thiserror::Error)]
#[error("address {address}: {why}")]
pub struct AddressError {
    address: String,
    why: String,
}

impl Address {
    /// Accepts any text; an invalid address fails on connect.
    pub fn new(typed: impl Into<String>) -> Address {
        let typed: String = typed.into();
        Address { typed: typed.trim().to_owned() }
    }

    /// The original text.
    pub fn typed(&self) -> &str {
        &self.typed
    }

    /// The address to connect to: a socket path, the host and port of an `http` or `https` URL, or the original text.
    pub fn dialled(&self) -> &str {
        if let Some(path) = self.socket_path() {
            return path;
        }
        match self.typed.split_once("://") {
            Some((_, rest)) if self.is_plain() || self.is_secure() => {
                let host = rest.split(['/', '?', '#']).next().unwrap_or_default();
                host.rsplit('@').next().unwrap_or_default()
            }
            _ => &self.typed,
        }
    }

    /// The address for log messages, without the scheme.
    pub fn shown(&self) -> &str {
        match self.typed.split_once("://") {
            Some((_, rest)) => rest,
            None => self.socket_path().unwrap_or(&self.typed),
        }
    }

    /// The host and port to connect to.
    ///
    /// # Errors
    /// Go's message for an address without a host or port; for an IPv6 address without brackets, also the correct form.
    pub fn host_port(&self) -> Result<(&str, u16), AddressError> {
        let address = self.dialled();
        let bad = |why: &str| AddressError { address: address.into(), why: why.into() };
        let (host, port) = match address.strip_prefix('[') {
            Some(rest) => match rest.split_once(']') {
                None => return Err(bad("missing ']' in address")),
                Some((host, rest)) => (host, rest.strip_prefix(':').ok_or_else(|| bad("missing port in address"))?),
            },
            None => address.rsplit_once(':').ok_or_else(|| bad("missing port in address"))?,
        };
        if port.contains(':') || (!address.starts_with('[') && host.contains(':')) {
            let right =
                eyrie_text::bracketed(address).map(|right| format!("; an IPv6 address must be in brackets: {right}"));
            return Err(bad(&format!("too many colons in address{}", right.unwrap_or_default())));
        }
        if port.is_empty() {
            return Ok((host, 0));
        }
        if !port.bytes().all(|byte| byte.is_ascii_digit()) {
            return Err(AddressError { address: format!("tcp/{port}"), why: "unknown port".into() });
        }
        let port = port.parse().map_err(|_| AddressError { address: port.into(), why: "invalid port".into() })?;
        Ok((host, port))
    }

    /// Whether the scheme requires TLS (`https`, `unixs`).
    pub fn is_secure(&self) -> bool {
        self.scheme_is("https") || self.typed.starts_with("unixs:")
    }

    /// Whether the scheme excludes TLS.
    pub fn is_plain(&self) -> bool {
        self.scheme_is("http")
    }

    /// Whether this is a Unix socket.
    pub fn is_unix(&self) -> bool {
        self.socket_path().is_some()
    }

    fn socket_path(&self) -> Option<&str> {
        let rest = self.typed.strip_prefix("unix:").or_else(|| self.typed.strip_prefix("unixs:"))?;
        Some(rest.strip_prefix("//").unwrap_or(rest))
    }

    fn scheme_is(&self, wanted: &str) -> bool {
        self.typed.split_once("://").is_some_and(|(scheme, _)| scheme.eq_ignore_ascii_case(wanted))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_dialled() {
        let dialled = |typed: &str| Address::new(typed).dialled().to_owned();
        assert_eq!(dialled("127.0.0.1:2379"), "127.0.0.1:2379");
        assert_eq!(dialled(" https://host:1 "), "host:1");
        assert_eq!(dialled("https://host:1/path"), "host:1");
        assert_eq!(dialled("HTTP://host:1"), "host:1");
        assert_eq!(dialled("unix:///tmp/x.sock"), "/tmp/x.sock");
        assert_eq!(dialled("unixs://x.sock"), "x.sock");
        assert_eq!(dialled("unix:x.sock"), "x.sock");
        assert_eq!(dialled("ftp://host:1"), "ftp://host:1");
    }

    #[test]
    fn an_address_that_names_no_server_is_refused_in_the_words_of_go() {
        let host_port = |typed: &str| {
            Address::new(typed)
                .host_port()
                .map_or_else(|error| error.to_string(), |(host, port)| format!("{host} {port}"))
        };
        assert_eq!(host_port("http://host:1/x"), "host 1");
        assert_eq!(host_port("[::1]:2379"), "::1 2379");
        assert_eq!(host_port("host"), "address host: missing port in address");
        assert_eq!(host_port("[::1]"), "address [::1]: missing port in address");
        assert_eq!(
            host_port("::1:2379"),
            "address ::1:2379: too many colons in address; an IPv6 address must be in brackets: [::1]:2379"
        );
        assert_eq!(host_port("ftp://host:1"), "address ftp://host:1: too many colons in address");
        assert_eq!(host_port("ftp://host"), "address tcp///host: unknown port");
        assert_eq!(host_port("host:1/x"), "address tcp/1/x: unknown port");
        assert_eq!(host_port("host:65536"), "address 65536: invalid port");
    }
}
