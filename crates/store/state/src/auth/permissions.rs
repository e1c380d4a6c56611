//! The permissions of one user, as disjoint key ranges.

use super::{Access, Permission, ROOT, Role, User};
use crate::command::KeyRange;
use crate::range_set::RangeSet;
use crate::response::RequestError;

/// The combined permissions of all roles of a user.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Permissions {
    all: bool,
    read: RangeSet,
    write: RangeSet,
}

impl Permissions {
    pub(super) fn of<'r>(user: &User, role: impl Fn(&str) -> Option<&'r Role>) -> Self {
        let mut permissions = Permissions { all: user.roles.contains(ROOT), ..Permissions::default() };
        for permission in user.roles.iter().filter_map(|name| role(name)).flat_map(|role| &role.permissions) {
            if matches!(permission.access, Access::Read | Access::ReadWrite) {
                permissions.read.permit(permission);
            }
            if matches!(permission.access, Access::Write | Access::ReadWrite) {
                permissions.write.permit(permission);
            }
        }
        permissions
    }
}

/// The current permissions of an author.
#[derive(Debug, Clone, Copy)]
pub enum AuthContext<'a> {
    /// All permissions.
    All,
    /// These permissions only.
    Some(&'a Permissions),
}

impl AuthContext<'_> {
    /// Requires all permissions.
    ///
    /// # Errors
    /// [`RequestError`] if permission is denied.
    pub fn root(&self) -> Result<(), RequestError> {
        match self {
            AuthContext::All => Ok(()),
            AuthContext::Some(permissions) => allowed(permissions.all),
        }
    }

    /// Requires read permission for every key of the range.
    ///
    /// # Errors
    /// [`RequestError`] if permission is denied.
    pub fn read(&self, keys: &KeyRange) -> Result<(), RequestError> {
        match self {
            AuthContext::All => Ok(()),
            AuthContext::Some(permissions) => allowed(permissions.all || permissions.read.contains_keys(keys)),
        }
    }

    /// Requires write permission for every key of the range.
    ///
    /// # Errors
    /// [`RequestError`] if permission is denied.
    pub fn write(&self, keys: &KeyRange) -> Result<(), RequestError> {
        match self {
            AuthContext::All => Ok(()),
            AuthContext::Some(permissions) => allowed(permissions.all || permissions.write.contains_keys(keys)),
        }
    }

    pub(super) fn read_key(&self, key: &[u8]) -> Result<(), RequestError> {
        match self {
            AuthContext::All => Ok(()),
            AuthContext::Some(permissions) => allowed(permissions.all || permissions.read.contains(key)),
        }
    }

    pub(super) fn write_key(&self, key: &[u8]) -> Result<(), RequestError> {
        match self {
            AuthContext::All => Ok(()),
            AuthContext::Some(permissions) => allowed(permissions.all || permissions.write.contains(key)),
        }
    }
}

fn allowed(yes: bool) -> Result<(), RequestError> {
    if yes { Ok(()) } else { Err(RequestError::PermissionDenied) }
}

impl RangeSet {
    /// A permission whose range cannot contain a key grants nothing.
    fn permit(&mut self, permission: &Permission) {
        let Permission { key, range_end, .. } = permission;
        match &range_end[..] {
            [] if key.is_empty() => {}
            [] => self.insert_key(key),
            [0] => self.insert(key.clone(), None),
            end if &key[..] < end => self.insert(key.clone(), Some(range_end.clone())),
            _ => {}
        }
    }

    /// Whether every key of the range is covered. An empty range counts as its first key, so that it does not bypass
    /// authorization.
    fn contains_keys(&self, keys: &KeyRange) -> bool {
        match keys {
            KeyRange::One(key) => self.contains(key),
            KeyRange::Span(from, to) if from < to => self.contains_range(from, Some(to)),
            KeyRange::Span(from, _) => self.contains(from),
            KeyRange::From(from) => self.contains_range(from, None),
        }
    }
}
