//! Decides for which user a signed token stands. No I/O: state and time are arguments.

use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use eyrie_state::auth::{ROOT, User};
use eyrie_state::{Auth, AuthRevision, Author, RequestError};
use sha2::{Digest, Sha256};

/// The claims of a token whose signature was verified.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Claims {
    pub(crate) user: Arc<str>,
    /// The auth revision when the token was issued.
    pub(crate) revision: AuthRevision,
    /// Seconds since 1970.
    pub(crate) expires_secs: u64,
    /// See [`password_tag`]. Tokens of other issuers have none.
    pub(crate) password_tag: Option<String>,
}

/// What a call does with keys. Only access to keys needs a token of the current auth revision, as in etcd.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum KeyAccess {
    /// The call reads, writes or watches keys.
    Direct,
    /// The call lists or deletes the keys of a lease.
    ThroughLease,
    /// The call does neither.
    None,
}

impl Claims {
    /// The author of a call with these claims. Permissions are always those of the current state.
    ///
    /// # Errors
    /// [`RequestError::AuthOldRevision`]: the client must log in again.
    pub(crate) fn author(&self, auth: &Auth, access: KeyAccess) -> Result<Author, RequestError> {
        let user = auth.user(&self.user);
        let is_own = self.password_tag.is_some();
        if is_own && user.map(password_tag) != self.password_tag {
            return Err(RequestError::AuthOldRevision);
        }

        let is_accepted = match self.revision.cmp(&auth.revision()) {
            std::cmp::Ordering::Equal => true,
            // Other issuers may not know the revision, and choose a high one. An own token is from before a restore.
            std::cmp::Ordering::Greater => !is_own,
            std::cmp::Ordering::Less => match access {
                KeyAccess::Direct => false,
                KeyAccess::ThroughLease => is_own || user.is_some_and(|user| user.roles.contains(ROOT)),
                KeyAccess::None => true,
            },
        };
        if !is_accepted {
            return Err(RequestError::AuthOldRevision);
        }
        Ok(Author::User { name: self.user.clone(), revision: auth.revision() })
    }
}

/// Identifies the user's current password, so that a new one ends all tokens. It is a digest of the bcrypt hash, whose
/// random salt stays secret: it does not help to guess the password.
pub(crate) fn password_tag(user: &User) -> String {
    URL_SAFE_NO_PAD.encode(&Sha256::digest(user.password_hash.as_bytes())[..16])
}

#[cfg(test)]
mod tests {
    use eyrie_state::{AuthChange, AuthoredCommand, Command, LogIndex, MemTables, State, Term};

    use super::*;

    fn auth_with_bo() -> Auth {
        let mut state = State::open(MemTables::default()).unwrap();
        let add = AuthChange::UserAdd { name: "bo".into(), password_hash: "hash".into(), no_password: false };
        state.apply(LogIndex(1), Term(1), AuthoredCommand::own(Command::Auth(add))).unwrap();
        state.auth().clone()
    }

    #[test]
    fn revision_and_password_decide_about_each_kind_of_call() {
        let auth = auth_with_bo();
        let current = auth.revision().0;
        let tag = auth.user("bo").map(password_tag);
        let other_tag = Some("other".to_owned());

        for (user, revision, password_tag, expected) in [
            ("bo", current, &tag, [true, true, true]),
            ("bo", current - 1, &tag, [false, true, true]),
            ("bo", current + 1, &tag, [false, false, false]),
            ("bo", current, &other_tag, [false, false, false]),
            ("bo", current - 1, &other_tag, [false, false, false]),
            ("deleted", current - 1, &tag, [false, false, false]),
            ("bo", current - 1, &None, [false, false, true]),
            ("bo", current + 1, &None, [true, true, true]),
        ] {
            let revision = AuthRevision(revision);
            let claims = Claims { user: user.into(), revision, expires_secs: 0, password_tag: password_tag.clone() };
            let calls = [KeyAccess::Direct, KeyAccess::ThroughLease, KeyAccess::None];
            assert_eq!(calls.map(|access| claims.author(&auth, access).is_ok()), expected, "{claims:?}");
        }
    }
}
