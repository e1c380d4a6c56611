//! Verifies credentials and issues tokens.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use eyrie_state::{Auth, Author, CommandResponse};
use parking_lot::RwLock;
use tonic::Code;

use super::credentials::Credentials;
use super::jwt::Jwt;
use super::password::Passwords;
use super::simple::SimpleTokens;
use crate::config::{AuthSettings, TokenKind};
use crate::errors::{Fatal, ServeError};
use crate::types::DurableState;

/// The token and password settings and caches of one member.
#[derive(Debug)]
pub(crate) struct Authenticator {
    /// Follows the state with a short delay. Only used to skip checks while authentication is disabled: a request that
    /// is let through because of the delay has no author, and the state rejects it.
    on: AtomicBool,
    pub(crate) tokens: Tokens,
    pub(crate) passwords: Passwords,
    pub(crate) certificate_names: bool,
}

/// The tokens that this member accepts.
#[derive(Debug)]
pub(crate) enum Tokens {
    Simple(SimpleTokens),
    Jwt(Box<Jwt>),
}

impl Authenticator {
    /// # Errors
    /// The keys cannot be read or do not match.
    pub(crate) fn new(settings: &AuthSettings, enabled: bool) -> Result<Self, Fatal> {
        let tokens = match &settings.token {
            TokenKind::Simple => Tokens::Simple(SimpleTokens::new(settings.simple_token_ttl)),
            TokenKind::Jwt(jwt) => {
                let jwt = Jwt::open(jwt).map_err(|why| Fatal::Other(format!("--auth-token=jwt: {why}")))?;
                Tokens::Jwt(Box::new(jwt))
            }
        };
        Ok(Self {
            on: AtomicBool::new(enabled),
            tokens,
            passwords: Passwords::new(settings.bcrypt_cost),
            certificate_names: settings.certificate_names,
        })
    }

    /// Authentication may be enabled: check the state.
    #[inline]
    pub(crate) fn is_on(&self) -> bool {
        self.on.load(Ordering::Relaxed)
    }

    /// To be called when users, roles or the authentication setting have changed.
    pub(crate) fn follow(&self, auth: &Auth) {
        self.on.store(auth.enabled(), Ordering::Relaxed);
        if let Tokens::Simple(tokens) = &self.tokens
            && !auth.enabled()
        {
            tokens.clear();
        }
    }

    /// Processes an applied command, before its proposer gets the response.
    pub(crate) fn on_applied(&self, answer: &CommandResponse, state: &RwLock<DurableState>) {
        match answer {
            CommandResponse::Auth => self.follow(state.read().auth()),
            CommandResponse::Token { user, fingerprint, issued_millis, .. } => {
                let Tokens::Simple(tokens) = &self.tokens else { return };
                // A user deleted since then gets no token; after a password change the old token is invalid.
                if let Some(account) = state.read().auth().user(user) {
                    tokens.add(*fingerprint, user, &account.password_hash, *issued_millis);
                }
            }
            _ => {}
        }
    }

    /// The user that these credentials identify now.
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
                let Tokens::Simple(tokens) = &self.tokens else { return Err(invalid_token()) };
                let is_current =
                    |user: &str, hash: &str| auth.user(user).is_some_and(|user| user.password_hash == hash);
                tokens.user(fingerprint, is_current).map(|name| of(&name)).ok_or_else(invalid_token)
            }
            Credentials::Claims { user, revision, expires_secs } => {
                let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or(Duration::MAX).as_secs();
                let author = Author::User { name: user.clone(), revision: *revision };
                if now < *expires_secs { Ok(author) } else { Err(invalid_token()) }
            }
        }
    }

    /// The hash of a new password.
    ///
    /// # Errors
    /// The password is too long, or too many requests wait.
    pub(crate) async fn hash(&self, password: String) -> Result<String, ServeError> {
        self.passwords.hash(password).await
    }
}

fn invalid_token() -> ServeError {
    ServeError::other(Code::Unauthenticated, "etcdserver: invalid auth token")
}
