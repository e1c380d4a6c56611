//! Authenticates and authorizes every call of every service.

use std::sync::Arc;

use eyrie_state::auth::User;
use eyrie_state::{AuthChange, AuthRevision, Author, Command, CommandResponse, RequestError};
use http::{Extensions, HeaderMap};
use tokio::time::Instant;
use tonic::Code;

use crate::auth::claims::{KeyAccess, password_tag};
use crate::auth::credentials::{self, Credentials};
use crate::auth::simple::{self, PresentedToken};
use crate::auth::{Authenticator, Tokens, unix_millis};
use crate::errors::ServeError;
use crate::grpc::method_policy::{RequiredRole, key_access, required_role};
use crate::limits::TOKEN_WAIT;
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
    if required_role == RequiredRole::Anonymous || !is_enabled(store) {
        return Ok(None);
    }

    let access = key_access(path);
    let credentials = store.shared().authenticator.credentials(store, headers, extensions, access).await;
    let caller = store.as_user(credentials);
    match required_role {
        RequiredRole::Anonymous | RequiredRole::EachMessage => {}
        // As in etcd, a certificate whose name is not that of a user is enough for status and lists.
        RequiredRole::Authenticated if access == KeyAccess::None => {
            if caller.read(|state| caller.author(state))? == Author::Anonymous && is_enabled(store) {
                return Err(RequestError::UserEmpty.into());
            }
        }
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
    /// The credentials of a request. Waits for this member to catch up if the token is newer than its state.
    async fn credentials(
        &self,
        store: &Store,
        headers: &HeaderMap,
        extensions: &Extensions,
        access: KeyAccess,
    ) -> Credentials {
        let Some(token) = credentials::token(headers) else {
            let name = self.certificate_names.then(|| certificate_name(headers, extensions)).flatten();
            return name.map_or(Credentials::None, Credentials::Certificate);
        };
        match &self.tokens {
            Tokens::Simple(_) => {
                let Some(presented) = PresentedToken::read(token) else { return Credentials::Invalid };
                // A member that is far behind must not reject a valid token. Learners cannot read linearizably.
                if presented.index > store.applied() && store.linearize().await.is_err() {
                    let applied = store.applied_up_to(presented.index);
                    let _ = tokio::time::timeout(TOKEN_WAIT.max(store.election_timeout()), applied).await;
                }
                Credentials::Simple(presented.fingerprint)
            }
            Tokens::Jwt(jwt) => {
                let Some(claims) = jwt.verify(token) else { return Credentials::Invalid };
                // The issuing member was ahead of this one.
                if store.read(|state| state.auth().revision() < claims.revision) {
                    let _ = store.linearize().await;
                }
                Credentials::Claims(claims, access)
            }
        }
    }

    /// Issues a token for a name and password.
    ///
    /// # Errors
    /// Authentication is disabled, or name or password is wrong.
    pub(crate) async fn log_in(&self, store: &Store, name: &str, password: &str) -> Result<String, ServeError> {
        // also beside another store, so that the operator can look at the data
        store.as_system().linearize().await?;

        // Users may change at every step. The password is compared again only if this user's hash has changed.
        let mut matched_hash = None;
        let mut deadline = None;
        loop {
            let (revision, user) = user_with_password(store, name)?;
            if matched_hash.as_ref() != Some(&user.password_hash) {
                if !self.passwords.matches(password.to_owned(), user.password_hash.clone()).await? {
                    log_warn!("invalid password", "user-name" = name);
                    return Err(RequestError::AuthFailed.into());
                }
                matched_hash = Some(user.password_hash);
                continue;
            }

            if let Tokens::Jwt(jwt) = &self.tokens {
                let token = jwt.sign(name, revision, password_tag(&user));
                return token.map_err(|error| ServeError::other(Code::Unknown, error.to_string()));
            }
            let deadline = *deadline.get_or_insert_with(|| Instant::now() + store.request_timeout());
            match self.issue_simple_token(store, name, revision).await {
                Err(ServeError::Refused(RequestError::AuthOldRevision)) if Instant::now() < deadline => {}
                outcome => return outcome,
            }
        }
    }

    async fn issue_simple_token(
        &self,
        store: &Store,
        name: &str,
        revision: AuthRevision,
    ) -> Result<String, ServeError> {
        let letters = simple::letters()?;
        let change = AuthChange::Token {
            user: name.to_owned(),
            revision,
            fingerprint: simple::fingerprint(&letters),
            issued_millis: unix_millis(),
        };
        match store.as_system().propose_without_quota(Command::Auth(change)).await? {
            (_, CommandResponse::Token { index, .. }) => Ok(format!("{letters}.{index}")),
            _ => Err(ServeError::other(
                Code::Internal,
                "etcdserver: an authentication request returned an unexpected response type",
            )),
        }
    }
}

fn is_enabled(store: &Store) -> bool {
    store.shared().authenticator.is_on() && store.read(|state| state.auth().enabled())
}

/// The auth revision, and the user who wants to log in.
fn user_with_password(store: &Store, name: &str) -> Result<(AuthRevision, User), ServeError> {
    store.read(|state| {
        let auth = state.auth();
        if !auth.enabled() {
            return Err(RequestError::AuthNotEnabled.into());
        }
        let user = auth.user(name).ok_or(RequestError::AuthFailed)?;
        if user.no_password {
            let text = "auth: authentication failed, password was given for no password user";
            return Err(ServeError::other(Code::Unknown, text));
        }
        Ok((auth.revision(), user.clone()))
    })
}

/// The common name of the client's certificate. `None` for calls of a JSON gateway, this member's or a separate one,
/// whose certificate says nothing about its clients.
fn certificate_name(headers: &HeaderMap, extensions: &Extensions) -> Option<Arc<str>> {
    if headers.contains_key("grpcgateway-accept") {
        return None;
    }
    extensions.get::<ClientIdentity>().map(|identity| identity.common_name.clone())
}
