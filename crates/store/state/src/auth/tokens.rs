//! The simple tokens that a member accepts, and the effect of each log entry on them.
//!
//! Tokens are not part of the replicated state: each member measures their lifetime, and snapshots do not contain them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::Auth;
use crate::ids::AuthRevision;
use crate::limits::{SIMPLE_TOKENS_MAX, TOKEN_CLEANUP_INTERVAL, TOKEN_CLOCK_TOLERANCE};
use crate::response::CommandResponse;

/// The valid simple tokens of one member, by fingerprint. Times called `now` are from any fixed start, and monotonic.
#[derive(Debug)]
pub struct TokenTable {
    ttl: Duration,
    /// The auth revision after the last entry that the table has processed.
    revision: AuthRevision,
    tokens: BTreeMap<[u8; 32], Token>,
    next_cleanup: Duration,
}

#[derive(Debug)]
struct Token {
    user: Arc<str>,
    expires: Duration,
}

impl TokenTable {
    /// An empty table for this state. Tokens expire `ttl` after their last use.
    pub fn new(ttl: Duration, auth: &Auth) -> Self {
        Self { ttl, revision: auth.revision(), tokens: BTreeMap::new(), next_cleanup: Duration::ZERO }
    }

    /// Whether [`TokenTable::apply`] needs this response.
    pub fn is_affected_by(response: &CommandResponse) -> bool {
        matches!(
            response,
            CommandResponse::Auth | CommandResponse::TokensRevoked { .. } | CommandResponse::Token { .. }
        )
    }

    /// Processes the response of a log entry. `auth` must be the state directly after that entry.
    pub fn apply(&mut self, response: &CommandResponse, auth: &Auth, now: Duration, unix_millis: u64) {
        match response {
            CommandResponse::Auth if !auth.enabled() => self.tokens.clear(),
            CommandResponse::Auth => {}
            CommandResponse::TokensRevoked { user } => self.tokens.retain(|_, token| *token.user != **user),
            CommandResponse::Token { user, fingerprint, issued_millis, .. } => {
                // Entries are applied again after a restart, and late on a member that was down.
                let age = Duration::from_millis(unix_millis.saturating_sub(*issued_millis));
                if age <= self.ttl.saturating_add(TOKEN_CLOCK_TOLERANCE) {
                    self.insert(*fingerprint, user, now);
                }
            }
            _ => return,
        }
        self.revision = auth.revision();
    }

    /// Continues with a state from a snapshot. If users or roles changed in the skipped entries, all tokens end: the
    /// snapshot does not show a user who was deleted and created again, or that authentication was disabled in between.
    pub fn skip_to(&mut self, auth: &Auth) {
        if self.revision != auth.revision() {
            self.tokens.clear();
            self.revision = auth.revision();
        }
    }

    /// The token's user in the current state `auth`, if the token is valid. Each use restarts its TTL.
    pub fn use_token(&mut self, fingerprint: &[u8; 32], auth: &Auth, now: Duration) -> Option<Arc<str>> {
        // Readers may see the state of a snapshot before its installation has ended.
        self.skip_to(auth);

        let token = self.tokens.get_mut(fingerprint).filter(|token| token.expires > now)?;
        token.expires = now.saturating_add(self.ttl);
        Some(token.user.clone())
    }

    fn insert(&mut self, fingerprint: [u8; 32], user: &str, now: Duration) {
        if now >= self.next_cleanup {
            self.tokens.retain(|_, token| token.expires > now);
            self.next_cleanup = now + TOKEN_CLEANUP_INTERVAL;
        }
        if self.tokens.len() < SIMPLE_TOKENS_MAX {
            self.tokens.insert(fingerprint, Token { user: user.into(), expires: now.saturating_add(self.ttl) });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{AuthChange, AuthoredCommand, Command, LogIndex, MemTables, State, Term};

    const TTL: Duration = Duration::from_secs(10);
    const START: Duration = Duration::ZERO;

    /// A member with authentication enabled, and the users `root` and `bo`.
    struct Member {
        state: State<MemTables>,
        table: TokenTable,
        unix_millis: u64,
    }

    impl Member {
        fn new() -> Self {
            let state = State::open(MemTables::default()).unwrap();
            let mut member = Self { table: TokenTable::new(TTL, state.auth()), state, unix_millis: 0 };
            let grant = AuthChange::UserGrant { user: "root".into(), role: "root".into() };
            for change in [add("root"), add("bo"), grant, AuthChange::Enable] {
                member.apply(change);
            }
            member
        }

        /// Changes the state without the table, as a snapshot does.
        fn skip(&mut self, change: AuthChange) -> CommandResponse {
            let index = LogIndex(self.state.applied().0.0 + 1);
            self.state.apply(index, Term(1), AuthoredCommand::own(Command::Auth(change))).unwrap().outcome.unwrap()
        }

        fn apply(&mut self, change: AuthChange) {
            let response = self.skip(change);
            assert!(TokenTable::is_affected_by(&response));
            self.table.apply(&response, self.state.auth(), START, self.unix_millis);
        }

        fn log_in(&mut self, user: &str, token: u8) {
            let revision = self.state.auth().revision();
            self.apply(AuthChange::Token { user: user.into(), revision, fingerprint: [token; 32], issued_millis: 0 });
        }

        fn accepts(&mut self, token: u8, now: Duration) -> bool {
            self.table.use_token(&[token; 32], self.state.auth(), now).is_some()
        }
    }

    fn add(name: &str) -> AuthChange {
        AuthChange::UserAdd { name: name.into(), password_hash: "hash".into(), no_password: false }
    }

    /// Changes that end the tokens of `bo`, although the account is the same afterwards.
    fn revocations() -> [Vec<AuthChange>; 3] {
        [
            vec![AuthChange::UserPassword { name: "bo".into(), password_hash: "hash".into() }],
            vec![AuthChange::UserDelete { name: "bo".into() }, add("bo")],
            vec![AuthChange::Disable, AuthChange::Enable],
        ]
    }

    #[test]
    fn a_revocation_ends_earlier_tokens_only() {
        for changes in revocations() {
            let mut member = Member::new();
            member.log_in("bo", 1);
            changes.iter().for_each(|change| member.apply(change.clone()));
            member.log_in("bo", 2);
            assert!(!member.accepts(1, START) && member.accepts(2, START), "{changes:?}");
        }
    }

    #[test]
    fn changes_of_other_users_keep_a_token() {
        let mut member = Member::new();
        member.log_in("root", 1);
        member.apply(AuthChange::RoleAdd { name: "new".into() });
        member.apply(AuthChange::UserDelete { name: "bo".into() });
        assert!(member.accepts(1, START));
    }

    #[test]
    fn a_revocation_inside_a_snapshot_ends_a_token() {
        for changes in revocations() {
            let mut member = Member::new();
            member.log_in("bo", 1);
            member.table.skip_to(member.state.auth());
            assert!(member.accepts(1, START), "a snapshot without changes of users");

            changes.iter().for_each(|change| drop(member.skip(change.clone())));
            assert!(!member.accepts(1, START), "{changes:?}");
        }
    }

    #[test]
    fn each_use_extends_a_token() {
        let mut member = Member::new();
        assert!(!member.accepts(1, START), "a token that was not issued");
        member.log_in("bo", 1);
        assert!((1..=4).all(|step| member.accepts(1, TTL / 2 * step)));
        assert!(!member.accepts(1, TTL * 3));
    }

    #[test]
    fn an_old_entry_restores_no_token() {
        let mut member = Member::new();
        member.unix_millis = (TOKEN_CLOCK_TOLERANCE + 2 * TTL).as_millis() as u64;
        member.log_in("bo", 1);
        assert!(!member.accepts(1, START));
    }
}
