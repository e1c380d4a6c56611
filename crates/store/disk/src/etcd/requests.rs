//! The entries of etcd's log as requests with their authors, which a store permits as etcd does.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use eyrie_state::{
    Access, AuthChange, AuthRevision, Author, AuthoredCommand, Command, LeaseId, Op, Permission, RequestError, State,
    Tables,
};
use prost::Message;

use super::messages::{self, Entry, InternalRequest};
use super::translate::{self, ENTRY_NORMAL, Translated};

/// The fields of etcdserverpb.InternalRaftRequest that belong to authentication.
const AUTH_FIELDS: std::ops::RangeInclusive<u32> = 1000..=1299;
/// The requests that change nothing stored: logins and reads.
const AUTH_READS: [u32; 6] = [1012, 1013, 1102, 1106, 1107, 1202];

/// What an entry does.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Action {
    Nothing,
    Apply(AuthoredCommand),
    /// The entry is intact, but this release cannot apply it, for this reason.
    Unknown(String),
}

impl Action {
    pub(crate) fn command(&self) -> Option<&Command> {
        if let Self::Apply(request) = self { Some(&request.command) } else { None }
    }
}

/// Keys of the v2 API are left out.
pub(crate) fn translate(entry: &Entry) -> Action {
    let request = InternalRequest::decode(entry.data.clone()).ok().filter(|_| entry.kind == ENTRY_NORMAL);
    let fields = request.as_ref().and_then(|_| messages::fields(&entry.data)).unwrap_or_default();
    let author = match request.and_then(|request| request.header) {
        Some(header) if !header.username.is_empty() => Author::User {
            name: String::from_utf8_lossy(&header.username).into(),
            revision: AuthRevision(header.auth_revision),
        },
        _ => Author::Anonymous,
    };

    let command = match fields.iter().find(|field| AUTH_FIELDS.contains(field)) {
        Some(field) if AUTH_READS.contains(field) => return Action::Nothing,
        Some(field) => match AuthRequest::decode(entry.data.clone()).ok().and_then(AuthRequest::into_change) {
            Some(change) => Command::Auth(change),
            None => return Action::Unknown(format!("a change of users or roles in an unknown form (field {field})")),
        },
        None => match translate::entry(entry) {
            Translated::Apply(command) => command,
            Translated::Nothing => return Action::Nothing,
            Translated::Unknown(what) => return Action::Unknown(what),
        },
    };
    Action::Apply(AuthoredCommand { author, command })
}

/// The request with an author whom Eyrie permits what etcd permits. etcd checks less when it applies an entry.
pub(crate) fn with_etcds_author<T: Tables>(state: &State<T>, request: &AuthoredCommand) -> AuthoredCommand {
    let mut request = request.clone();
    let has_keys = |id: &LeaseId| state.lease(*id).is_some_and(|lease| lease.keys().len() > 0);
    let current = state.auth().revision();
    match (&request.command, &mut request.author) {
        (Command::LeaseRevoke { id }, author) if !has_keys(id) => *author = Author::Store,
        (Command::Auth(_), Author::User { revision, .. }) => *revision = current,
        (
            Command::Put(_)
            | Command::DeleteRange(_)
            | Command::Txn(_)
            | Command::LeaseRevoke { .. }
            | Command::Auth(_),
            author,
        ) => {
            if let Author::User { revision, .. } = author {
                *revision = current.min(*revision);
            }
        }
        (_, author) => *author = Author::Store,
    }
    request
}

/// Whether Eyrie refuses a transaction that some releases of etcd accept: they do not check the leases of its puts, or
/// nested transactions.
pub(crate) fn is_refusal_uncertain<T: Tables>(state: &State<T>, request: &AuthoredCommand) -> bool {
    let Command::Txn(txn) = &request.command else { return false };
    let is_unchecked = |op: &Op| match op {
        Op::Put(put) => put.lease != LeaseId(0) || put.prev_kv,
        other => matches!(other, Op::Txn(_)),
    };
    !txn.is_read_only()
        && txn.success.iter().chain(&txn.failure).any(is_unchecked)
        && state.permit(&with_etcds_author(state, request).author, &request.command)
            == Err(RequestError::PermissionDenied)
}

/// The fields of etcdserverpb.InternalRaftRequest that change users and roles.
#[derive(Message)]
struct AuthRequest {
    #[prost(message, optional, tag = "1000")]
    enable: Option<Names>,
    #[prost(message, optional, tag = "1011")]
    disable: Option<Names>,
    #[prost(message, optional, tag = "1100")]
    user_add: Option<UserAdd>,
    #[prost(message, optional, tag = "1101")]
    user_delete: Option<Names>,
    #[prost(message, optional, tag = "1103")]
    user_password: Option<UserPassword>,
    #[prost(message, optional, tag = "1104")]
    user_grant: Option<Names>,
    #[prost(message, optional, tag = "1105")]
    user_revoke: Option<Names>,
    #[prost(message, optional, tag = "1200")]
    role_add: Option<Names>,
    #[prost(message, optional, tag = "1201")]
    role_delete: Option<Names>,
    #[prost(message, optional, tag = "1203")]
    role_grant: Option<RoleGrant>,
    #[prost(message, optional, tag = "1204")]
    role_revoke: Option<RoleRevoke>,
}

/// A request with at most two names: a user or a role, and a role.
#[derive(Message)]
struct Names {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, tag = "2")]
    role: String,
}

#[derive(Message)]
struct UserAdd {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, tag = "2")]
    password: String,
    #[prost(message, optional, tag = "3")]
    options: Option<UserOptions>,
    #[prost(string, tag = "4")]
    hash: String,
}

#[derive(Message)]
struct UserOptions {
    #[prost(bool, tag = "1")]
    no_password: bool,
}

#[derive(Message)]
struct UserPassword {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, tag = "2")]
    password: String,
    #[prost(string, tag = "3")]
    hash: String,
}

#[derive(Message)]
struct RoleGrant {
    #[prost(string, tag = "1")]
    role: String,
    #[prost(message, optional, tag = "2")]
    permission: Option<StoredPermission>,
}

#[derive(Message)]
struct StoredPermission {
    #[prost(int64, tag = "1")]
    access: i64,
    #[prost(bytes = "bytes", tag = "2")]
    key: Bytes,
    #[prost(bytes = "bytes", tag = "3")]
    range_end: Bytes,
}

#[derive(Message)]
struct RoleRevoke {
    #[prost(string, tag = "1")]
    role: String,
    #[prost(bytes = "bytes", tag = "2")]
    key: Bytes,
    #[prost(bytes = "bytes", tag = "3")]
    range_end: Bytes,
}

impl AuthRequest {
    fn into_change(self) -> Option<AuthChange> {
        Some(match self {
            Self { enable: Some(_), .. } => AuthChange::Enable,
            Self { disable: Some(_), .. } => AuthChange::Disable,
            Self { user_add: Some(add), .. } => AuthChange::UserAdd {
                password_hash: password_hash(&add.password, &add.hash)?,
                no_password: add.options.is_some_and(|options| options.no_password),
                name: add.name,
            },
            Self { user_delete: Some(user), .. } => AuthChange::UserDelete { name: user.name },
            Self { user_password: Some(user), .. } => {
                AuthChange::UserPassword { password_hash: password_hash(&user.password, &user.hash)?, name: user.name }
            }
            Self { user_grant: Some(names), .. } => AuthChange::UserGrant { user: names.name, role: names.role },
            Self { user_revoke: Some(names), .. } => AuthChange::UserRevoke { user: names.name, role: names.role },
            Self { role_add: Some(role), .. } => AuthChange::RoleAdd { name: role.name },
            Self { role_delete: Some(role), .. } => AuthChange::RoleDelete { name: role.name },
            Self { role_grant: Some(grant), .. } => {
                let StoredPermission { access, key, range_end } = grant.permission?;
                let permission = Permission { access: Access::of_number(access)?, key, range_end };
                AuthChange::RoleGrant { role: grant.role, permission }
            }
            Self { role_revoke: Some(RoleRevoke { role, key, range_end }), .. } => {
                AuthChange::RoleRevoke { role, key, range_end }
            }
            _ => return None,
        })
    }
}

/// The bcrypt hash that etcd 3.5 logs in base64. `None` for the plain password of an earlier release.
fn password_hash(password: &str, base64: &str) -> Option<String> {
    if !password.is_empty() {
        return None;
    }
    String::from_utf8(STANDARD.decode(base64).ok()?).ok()
}
