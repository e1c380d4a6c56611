//! Users, roles and permissions.
//!
//! ```text
//! roles ─▶ key ranges that each user may read and write (Permissions)
//!                                   │
//! author + command ─▶ permit ───────┴─▶ allowed or RequestError      (authorize.rs; a pure function of the state)
//! ```
//! Commands are authorized when they are applied, so that every member reaches the same result. Reads and watches use
//! the same function, under the lock under which they read.
//!
//! Passwords are present only as bcrypt hashes and tokens only as SHA-256 fingerprints; neither is computed here.

mod authorize;
mod change;
mod permissions;
mod rows;
mod tokens;

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub use authorize::LeaseAccess;
use bytes::Bytes;
pub use permissions::{AuthContext, Permissions};
pub use tokens::TokenTable;

use crate::ids::AuthRevision;

/// Name of the user and of the role that have all permissions.
pub const ROOT: &str = "root";

/// The origin of a request.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum Author {
    /// Not authenticated. Has no permissions while authentication is enabled.
    #[default]
    Anonymous,
    /// The server itself.
    Store,
    /// A user authenticated by token, certificate or password.
    User {
        name: Arc<str>,
        /// Auth revision at the time of authentication. If it has changed since, the request is rejected.
        revision: AuthRevision,
    },
}

/// The type of a permission. The numbers are stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum Access {
    Read = 0,
    Write = 1,
    ReadWrite = 2,
}

impl Access {
    /// Returns the access type with this number, as used in the API and on disk.
    pub fn of_number(number: i64) -> Option<Self> {
        [Access::Read, Access::Write, Access::ReadWrite].into_iter().find(|access| *access as i64 == number)
    }
}

/// A permission for a key or a key range, in etcd's encoding: `range_end` is empty for a single key and `\0` for an
/// unbounded range.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Permission {
    pub access: Access,
    pub key: Bytes,
    pub range_end: Bytes,
}

impl Permission {
    /// Whether the key is not empty and the range can contain a key.
    pub fn is_sound(&self) -> bool {
        let ends = matches!(&self.range_end[..], [] | [0]) || self.key < self.range_end;
        !self.key.is_empty() && ends
    }
}

/// A user account.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct User {
    /// Never empty.
    pub name: String,
    /// The bcrypt hash; empty if there is no password.
    pub password_hash: String,
    /// Granted roles. A role that does not exist grants nothing.
    pub roles: BTreeSet<String>,
    /// Can authenticate only with a certificate.
    pub no_password: bool,
}

/// A named set of permissions.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Role {
    /// Never empty.
    pub name: String,
    /// Sorted by key.
    pub permissions: Vec<Permission>,
}

/// A change of users or roles, or enabling or disabling authentication.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AuthChange {
    Enable,
    Disable,
    UserAdd {
        name: String,
        password_hash: String,
        no_password: bool,
    },
    UserDelete {
        name: String,
    },
    UserPassword {
        name: String,
        password_hash: String,
    },
    UserGrant {
        user: String,
        role: String,
    },
    UserRevoke {
        user: String,
        role: String,
    },
    RoleAdd {
        name: String,
    },
    RoleDelete {
        name: String,
    },
    RoleGrant {
        role: String,
        permission: Permission,
    },
    RoleRevoke {
        role: String,
        key: Bytes,
        range_end: Bytes,
    },
    /// A simple token was issued to a user whose password was verified. Changes no table.
    Token {
        user: String,
        /// Auth revision at which the password was verified. Rejected if users or roles have changed since.
        revision: AuthRevision,
        /// SHA-256 of the secret part of the token.
        fingerprint: [u8; 32],
        /// Time of issue by the issuer's clock, in Unix milliseconds. Not used by the state.
        issued_millis: u64,
    },
}

/// The users and roles of the store.
#[derive(Debug, Clone, Default)]
pub struct Auth {
    enabled: bool,
    revision: AuthRevision,
    users: BTreeMap<String, User>,
    roles: BTreeMap<String, Role>,
    /// The permissions of each user, derived from `users` and `roles`.
    permissions: BTreeMap<String, Permissions>,
}

impl Auth {
    pub(crate) fn load(enabled: bool, revision: AuthRevision, users: Vec<User>, roles: Vec<Role>) -> Self {
        let users = users.into_iter().map(|user| (user.name.clone(), user)).collect();
        let roles = roles.into_iter().map(|role| (role.name.clone(), role)).collect();
        let mut auth = Self { enabled, revision, users, roles, permissions: BTreeMap::new() };
        auth.derive_permissions();
        auth
    }

    /// Whether authentication is enabled.
    pub fn enabled(&self) -> bool {
        self.enabled
    }

    /// The auth revision: it grows with each change of users or roles.
    pub fn revision(&self) -> AuthRevision {
        self.revision
    }

    /// All users, by name.
    pub fn users(&self) -> impl ExactSizeIterator<Item = &User> {
        self.users.values()
    }

    /// All roles, by name.
    pub fn roles(&self) -> impl ExactSizeIterator<Item = &Role> {
        self.roles.values()
    }

    /// The user with this name.
    pub fn user(&self, name: &str) -> Option<&User> {
        self.users.get(name)
    }

    /// The role with this name.
    pub fn role(&self, name: &str) -> Option<&Role> {
        self.roles.get(name)
    }

    fn derive_permissions(&mut self) {
        let permissions = |user: &User| Permissions::of(user, |role| self.roles.get(role));
        self.permissions = self.users.iter().map(|(name, user)| (name.clone(), permissions(user))).collect();
    }
}
