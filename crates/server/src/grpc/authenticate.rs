//! Authenticates and authorizes every call of every service.

use std::sync::Arc;

use eyrie_state::{AuthChange, Command, CommandResponse, RequestError};
use http::{Extensions, HeaderMap};
use tonic::Code;

use crate::auth::credentials::{self, Credentials};
use crate::auth::simple::{self, PresentedToken};
use crate::auth::{Authenticator, Tokens};
use crate::errors::ServeError;
use crate::grpc::method_policy::{RequiredRole, required_role};
use crate::limits::{LOGIN_RETRIES_MAX, TOKEN_WAIT};
use crate::log_warn;
use crate::store::Store;
use crate::tls::ClientIdentity;

/// Authorizes a call. Returns the store handle for its caller; `None` while authentication is disabled, or if the call
/// needs no user.
///
/// # Errors
/// Why the call is rejected.
pub(crate) async fn authenticate(
    store: &Store,
    path: &str,
    headers: &HeaderMap,
    extensions: &Extensions,
) -> Result<Option<Store>, ServeError> {
    let required_role = required_role(path, store.release());
    if required_role == RequiredRole::Anonymous || !store.read(|state| state.auth().enabled()) {
        return Ok(None);
    }
    let credentials = store.shared().authenticator.credentials(store, headers, extensions).await;
    let caller = store.as_user(credentials);
    match required_role {
        RequiredRole::Anonymous | RequiredRole::EachMessage => {}
        RequiredRole::Authenticated => {
            caller.read(|state| state.auth().context(&caller.author(state)?).map(drop).map_err(ServeError::from))?
        }
        RequiredRole::Root => {
            caller.read(|state| Ok::<_, ServeError>(state.auth().context(&caller.author(state)?)?.root()?))?
        }
    }
    Ok(Some(caller))
}

impl Authenticator {
    /// The credentials of a request. Waits up to [`TOKEN_WAIT`] for a simple token whose log entry is not applied here
    /// yet.
    pub(crate) async fn credentials(
        &self,
        store: &Store,
        headers: &http::HeaderMap,
        extensions: &Extensions,
    ) -> Credentials {
        let Some(token) = credentials::token(headers) else {
            let name = self.certificate_names.then(|| certificate_name(extensions)).flatten();
            return name.map_or(Credentials::None, Credentials::Certificate);
        };
        match &self.tokens {
            Tokens::Simple(tokens) => {
                let Some(presented) = PresentedToken::read(token) else { return Credentials::Invalid };
                if !tokens.is_known(&presented.fingerprint) && presented.index > store.applied() {
                    let applied = store.applied_up_to(presented.index);
                    let _ = tokio::time::timeout(TOKEN_WAIT, applied).await;
                }
                Credentials::Simple(presented.fingerprint)
            }
            Tokens::Jwt(jwt) => match jwt.verify(token) {
                Some(claims) => {
                    let revision = eyrie_state::AuthRevision(claims.revision);
                    // The issuing member was ahead of this one.
                    if store.read(|state| state.auth().revision() < revision) {
                        let _ = store.linearize().await;
                    }
                    Credentials::Claims { user: claims.username.into(), revision, expires_secs: claims.exp }
                }
                None => Credentials::Invalid,
            },
        }
    }

    /// Issues a token for a name and password.
    ///
    /// # Errors
    /// Authentication is disabled, or name or password is wrong.
    pub(crate) async fn log_in(&self, store: &Store, name: &str, password: &str) -> Result<String, ServeError> {
        store.linearize().await?;
        for _ in 0..LOGIN_RETRIES_MAX {
            let (revision, user) = store.read(|state| {
                let auth = state.auth();
                if auth.enabled() {
                    Ok((auth.revision(), auth.user(name).cloned()))
                } else {
                    Err(RequestError::AuthNotEnabled)
                }
            })?;
            let user = user.ok_or(RequestError::AuthFailed)?;
            if user.no_password {
                let text = "auth: authentication failed, password was given for no password user";
                return Err(ServeError::other(Code::Unknown, text));
            }
            if !self.passwords.matches(password.to_owned(), user.password_hash).await? {
                log_warn!("invalid password", "user-name" = name);
                return Err(RequestError::AuthFailed.into());
            }
            match &self.tokens {
                Tokens::Simple(_) => match self.issue_simple_token(store, name, revision).await {
                    // Users changed while the password was compared: retry.
                    Err(ServeError::Refused(RequestError::AuthOldRevision)) => {}
                    done => return done,
                },
                Tokens::Jwt(jwt) => {
                    if store.read(|state| state.auth().revision()) == revision {
                        let unsigned = |text: String| ServeError::other(Code::Unknown, text);
                        return jwt.sign(name, revision.0).map_err(unsigned);
                    }
                }
            }
        }
        Err(RequestError::AuthOldRevision.into())
    }

    async fn issue_simple_token(
        &self,
        store: &Store,
        name: &str,
        revision: eyrie_state::AuthRevision,
    ) -> Result<String, ServeError> {
        let letters = simple::letters().map_err(|why| ServeError::other(Code::Internal, why))?;
        let change = AuthChange::Token {
            user: name.to_owned(),
            revision,
            fingerprint: simple::fingerprint(&letters),
            issued_millis: simple::millis_now(),
        };
        match store.as_system().propose_without_quota(Command::Auth(change)).await? {
            (_, CommandResponse::Token { index, .. }) => Ok(format!("{letters}.{index}")),
            _ => Err(ServeError::other(Code::Internal, "etcdserver: a login returned an unexpected response type")),
        }
    }
}

/// The common name of the client's certificate; `None` for calls of the JSON gateway.
fn certificate_name(extensions: &Extensions) -> Option<Arc<str>> {
    extensions.get::<ClientIdentity>().map(|identity| identity.common_name.clone())
}
