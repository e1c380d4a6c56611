//! Encoding of the buckets `authUsers` and `authRoles`: etcd's `authpb` messages, see `docs/dev/format/records.md`.

use std::ops::Range;

use super::{Access, Permission, Role, User};
use crate::record::{Field, Reader, RowError, put_bytes, put_number};

impl User {
    /// Encodes the row's value.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        put_bytes(&mut out, 1, self.name.as_bytes());
        put_bytes(&mut out, 2, self.password_hash.as_bytes());
        self.roles.iter().for_each(|role| put_message(&mut out, 3, role.as_bytes()));
        let mut options = Vec::new();
        put_number(&mut options, 1, i64::from(self.no_password));
        put_message(&mut out, 4, &options);
        out
    }

    /// Decodes a row's value.
    ///
    /// # Errors
    /// A field is invalid.
    pub fn decode(bytes: &[u8]) -> Result<Self, RowError> {
        let mut user = Self::default();
        let mut reader = Reader { bytes, at: 0 };
        while let Some(field) = reader.field()? {
            match field {
                (1, Field::Bytes(place)) => user.name = text(bytes, place)?,
                (2, Field::Bytes(place)) => user.password_hash = text(bytes, place)?,
                (3, Field::Bytes(place)) => {
                    user.roles.insert(text(bytes, place)?);
                }
                (4, Field::Bytes(place)) => user.no_password = no_password(&bytes[place])?,
                (1..=4, _) => return Err(RowError::WrongType),
                _ => {}
            }
        }
        if user.name.is_empty() { Err(RowError::Invalid("the user has no name")) } else { Ok(user) }
    }
}

impl Role {
    /// Encodes the row's value.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        put_bytes(&mut out, 1, self.name.as_bytes());
        for Permission { access, key, range_end } in &self.permissions {
            let mut permission = Vec::new();
            put_number(&mut permission, 1, *access as i64);
            put_bytes(&mut permission, 2, key);
            put_bytes(&mut permission, 3, range_end);
            put_message(&mut out, 2, &permission);
        }
        out
    }

    /// Decodes a row's value.
    ///
    /// # Errors
    /// A field is invalid.
    pub fn decode(bytes: &[u8]) -> Result<Self, RowError> {
        let mut role = Self::default();
        let mut reader = Reader { bytes, at: 0 };
        while let Some(field) = reader.field()? {
            match field {
                (1, Field::Bytes(place)) => role.name = text(bytes, place)?,
                (2, Field::Bytes(place)) => role.permissions.push(permission(&bytes[place])?),
                (1..=2, _) => return Err(RowError::WrongType),
                _ => {}
            }
        }
        if role.name.is_empty() { Err(RowError::Invalid("the role has no name")) } else { Ok(role) }
    }
}

fn permission(bytes: &[u8]) -> Result<Permission, RowError> {
    let mut access = 0;
    let mut key = 0..0;
    let mut range_end = 0..0;
    let mut reader = Reader { bytes, at: 0 };
    while let Some(field) = reader.field()? {
        match field {
            (1, Field::Number(n)) => access = n,
            (2, Field::Bytes(place)) => key = place,
            (3, Field::Bytes(place)) => range_end = place,
            (1..=3, _) => return Err(RowError::WrongType),
            _ => {}
        }
    }
    let access = Access::of_number(access).ok_or(RowError::Invalid("unknown permission type"))?;
    let copy = |place: Range<usize>| bytes[place].to_vec().into();
    Ok(Permission { access, key: copy(key), range_end: copy(range_end) })
}

fn no_password(options: &[u8]) -> Result<bool, RowError> {
    let mut set = false;
    let mut reader = Reader { bytes: options, at: 0 };
    while let Some(field) = reader.field()? {
        match field {
            (1, Field::Number(n)) => set = n != 0,
            (1, _) => return Err(RowError::WrongType),
            _ => {}
        }
    }
    Ok(set)
}

/// Unlike [`put_bytes`], also writes an empty field.
fn put_message(out: &mut Vec<u8>, field: u8, bytes: &[u8]) {
    if bytes.is_empty() {
        out.extend_from_slice(&[field << 3 | 2, 0]);
    } else {
        put_bytes(out, field, bytes);
    }
}

fn text(bytes: &[u8], place: Range<usize>) -> Result<String, RowError> {
    std::str::from_utf8(&bytes[place]).map(str::to_owned).map_err(|_| RowError::Invalid("a name is not UTF-8"))
}
