//! Users, roles and the authentication setting of a full snapshot.

use std::collections::BTreeMap;

use bytes::Bytes;
use eyrie_api::authpb::{Role, User};
use eyrie_state::record::{AUTH_ENABLED, AUTH_REVISION};
use prost::Message;

/// The rows of the buckets `auth`, `authUsers` and `authRoles`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Users {
    pub(super) settings: BTreeMap<Bytes, Bytes>,
    pub(super) users: BTreeMap<Bytes, Bytes>,
    pub(super) roles: BTreeMap<Bytes, Bytes>,
}

impl Users {
    /// Whether clients must log in.
    pub(super) fn is_enabled(&self) -> bool {
        self.settings.get(AUTH_ENABLED).is_some_and(|value| **value == [1])
    }

    /// The count of changes to users and roles. A signed token contains it, and is invalid once it has grown.
    pub(super) fn revision(&self) -> u64 {
        let bytes = self.settings.get(AUTH_REVISION).and_then(|value| value.as_ref().try_into().ok());
        bytes.map_or(0, u64::from_be_bytes)
    }

    pub(super) fn set_revision(&mut self, revision: u64) {
        self.settings.insert(Bytes::from_static(AUTH_REVISION), Bytes::copy_from_slice(&revision.to_be_bytes()));
    }

    /// Whether both allow the same.
    pub(super) fn is_equivalent(&self, other: &Self) -> bool {
        self.is_enabled() == other.is_enabled() && self.users == other.users && self.roles == other.roles
    }

    /// What both states allow, for a time at which either may have been in force. Passwords are the newer ones.
    pub(super) fn stricter(older: Self, mut newer: Self) -> Self {
        if !older.is_enabled() {
            return newer;
        }
        if !newer.is_enabled() {
            return older;
        }
        newer.users = intersect(&older.users, &newer.users, |old: User, new: &mut User| {
            new.roles.retain(|role| old.roles.contains(role));
        });
        newer.roles = intersect(&older.roles, &newer.roles, |old: Role, new: &mut Role| {
            new.key_permission.retain(|permission| old.key_permission.contains(permission));
        });
        newer
    }
}

/// The newer rows whose names both have, each reduced by `restrict`.
fn intersect<T: Message + Default>(
    older: &BTreeMap<Bytes, Bytes>,
    newer: &BTreeMap<Bytes, Bytes>,
    restrict: impl Fn(T, &mut T),
) -> BTreeMap<Bytes, Bytes> {
    let restricted = newer.iter().filter_map(|(name, value)| {
        let old = T::decode(older.get(name)?.as_ref()).ok()?;
        let mut new = T::decode(value.as_ref()).ok()?;
        restrict(old, &mut new);
        Some((name.clone(), new.encode_to_vec().into()))
    });
    restricted.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn state(is_enabled: bool, users: &[(&'static str, &'static str, &[&str])]) -> Users {
        let row = |(name, password, roles): &(&'static str, &'static str, &[&str])| {
            let roles = roles.iter().map(ToString::to_string).collect();
            let user =
                User { name: name.as_bytes().into(), password: password.as_bytes().into(), roles, options: None };
            (Bytes::from(*name), Bytes::from(user.encode_to_vec()))
        };
        let settings = [(Bytes::from_static(AUTH_ENABLED), Bytes::from(vec![u8::from(is_enabled)]))].into();
        Users { settings, users: users.iter().map(row).collect(), roles: BTreeMap::new() }
    }

    #[test]
    fn the_stricter_state_allows_only_what_both_allow() {
        let older = state(true, &[("root", "old", &["root"]), ("left", "a", &[]), ("app", "b", &["read", "write"])]);
        let newer = state(true, &[("root", "new", &["root"]), ("came", "c", &[]), ("app", "b", &["admin", "read"])]);
        let both = state(true, &[("root", "new", &["root"]), ("app", "b", &["read"])]);
        assert_eq!(Users::stricter(older.clone(), newer.clone()), both);

        assert_eq!(Users::stricter(state(false, &[]), newer.clone()), newer);
        assert_eq!(Users::stricter(older.clone(), state(false, &[])), older);
    }
}
