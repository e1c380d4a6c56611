//! Verifies credentials and issues tokens.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use eyrie_basics::UnixMillis;
use eyrie_state::auth::TokenTable;
use eyrie_state::{Auth, Author, CommandResponse};
use parking_lot::Mutex;
use tonic::Code;

use super::credentials::Credentials;
use super::jwt::Jwt;
use super::password::Passwords;
use crate::config::{AuthSettings, TokenKind};
use crate::errors::{Fatal, ServeError};

/// The token and password settings and caches of one member.
#[derive(Debug)]
pub(crate) struct Authenticator {
    /// Follows the state with a short delay. Only used to skip checks while authentication is disabled: a request that
    /// is let through because of the delay has no author, and the state rejects it.
    on: AtomicBool,
    pub(crate) tokens: Tokens,
    pub(crate) passwords: Passwords,
    pub(crate) certificate_names: bool,
    /// Held while a change of users or roles is proposed, since each one outdates all others that are in flight.
    pub(crate) change_in_flight: tokio::sync::Mutex<()>,
    /// The start of the clock for simple tokens.
    started: Instant,
}

/// The tokens that this member accepts.
#[derive(Debug)]
pub(crate) enum Tokens {
    Simple(Mutex<TokenTable>),
    Jwt(Box<Jwt>),
}

impl Authenticator {
    /// # Errors
    /// The keys cannot be read or do not match.
    pub(crate) fn new(settings: &AuthSettings, auth: &Auth) -> Result<Self, Fatal> {
        let tokens = match &settings.token {
            TokenKind::Simple => Tokens::Simple(Mutex::new(TokenTable::new(settings.simple_token_ttl, auth))),
            TokenKind::Jwt(jwt) => {
                let jwt = Jwt::open(jwt).map_err(|why| Fatal::Other(format!("--auth-token=jwt: {why}")))?;
                Tokens::Jwt(Box::new(jwt))
            }
        };
        Ok(Self {
            on: AtomicBool::new(auth.enabled()),
            tokens,
            passwords: Passwords::new(settings.bcrypt_cost),
            certificate_names: settings.certificate_names,
            change_in_flight: tokio::sync::Mutex::new(()),
            started: Instant::now(),
        })
    }

    /// Authentication may be enabled: check the state.
    #[inline]
    pub(crate) fn is_on(&self) -> bool {
        self.on.load(Ordering::Relaxed)
    }

    /// To be called when a snapshot has replaced the state, before the next entry is applied.
    pub(crate) fn follow(&self, auth: &Auth) {
        self.on.store(auth.enabled(), Ordering::Relaxed);
        if let Tokens::Simple(table) = &self.tokens {
            table.lock().skip_to(auth);
        }
    }

    /// Processes an applied command. To be called directly after each entry, under the state's write lock.
    #[inline]
    pub(crate) fn on_applied(&self, response: &CommandResponse, auth: &Auth) {
        if !TokenTable::is_affected_by(response) {
            return;
        }
        self.on.store(auth.enabled(), Ordering::Relaxed);
        if let Tokens::Simple(table) = &self.tokens {
            table.lock().apply(response, auth, self.started.elapsed(), unix_millis());
        }
    }

    /// The user that these credentials identify now. The caller holds the state's read lock.
    ///
    /// # Errors
    /// The token is invalid or has expired.
    pub(crate) fn author(&self, credentials: &Credentials, auth: &Auth) -> Result<Author, ServeError> {
        let of = |name: &Arc<str>| Author::User { name: name.clone(), revision: auth.revision() };
        match credentials {
            Credentials::None => Ok(Author::Anonymous),
            Credentials::Invalid => Err(invalid_token()),
            Credentials::Certificate(name) => Ok(of(name)),
            Credentials::Simple(fingerprint) => {
                let Tokens::Simple(table) = &self.tokens else { return Err(invalid_token()) };
                let user = table.lock().use_token(fingerprint, auth, self.started.elapsed());
                user.as_ref().map(of).ok_or_else(invalid_token)
            }
            Credentials::Claims(claims, _) if unix_millis() / 1000 >= claims.expires_secs => Err(invalid_token()),
            Credentials::Claims(claims, access) => Ok(claims.author(auth, *access)?),
        }
    }
}

/// The system clock, in milliseconds since 1970.
pub(crate) fn unix_millis() -> u64 {
    UnixMillis::now().unsigned()
}

fn invalid_token() -> ServeError {
    ServeError::other(Code::Unauthenticated, "etcdserver: invalid auth token")
}
