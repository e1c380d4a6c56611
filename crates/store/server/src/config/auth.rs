//! Authentication settings.

use std::path::PathBuf;
use std::time::Duration;

/// Authentication settings.
#[derive(Debug, Clone)]
pub struct AuthSettings {
    pub token: TokenKind,
    /// How long a simple token is valid after its last use.
    pub simple_token_ttl: Duration,
    /// bcrypt cost, 4 to 31; etcd's default of 10 takes about 50 ms.
    pub bcrypt_cost: u32,
    /// Use the common name of a client's certificate as the user name.
    pub certificate_names: bool,
}

impl Default for AuthSettings {
    fn default() -> Self {
        let ttl = Duration::from_secs(300);
        Self { token: TokenKind::Simple, simple_token_ttl: ttl, bcrypt_cost: 10, certificate_names: false }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TokenKind {
    /// Random tokens that every member keeps in memory.
    Simple,
    /// JSON Web Tokens.
    Jwt(JwtSettings),
}

/// How JSON Web Tokens are signed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JwtSettings {
    /// `RS256`, `ES384`, `EdDSA`, ...
    pub method: String,
    /// PEM file; derived from the private key if absent.
    pub public_key: Option<PathBuf>,
    /// PEM file (for `HS...` the shared secret). Without it, tokens can only be verified.
    pub private_key: Option<PathBuf>,
    /// Validity of a token.
    pub ttl: Duration,
}
