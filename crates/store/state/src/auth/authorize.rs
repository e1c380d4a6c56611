//! Authorization: whether an author may run a request against the current state.
//!
//! All reads and writes are authorized here. The required permissions follow from the complete request: all branches of
//! a transaction at every depth, including those that will not run, and the previous pairs that it would return.

use super::{Auth, AuthChange, AuthContext, Author};
use crate::command::{Command, DeleteRange, KeyRange, Op, Put, Txn};
use crate::ids::LeaseId;
use crate::response::RequestError;
use crate::state::State;
use crate::tables::Tables;

/// The kind of access to a lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LeaseAccess {
    /// Read its existence and TTL.
    ReadTtl,
    /// List its attached keys.
    ListKeys,
    /// Renew or revoke it, or attach another key. Requires write permission for all attached keys.
    Change,
}

impl Auth {
    /// Returns the current permissions of an author.
    ///
    /// # Errors
    /// There is no author, the user does not exist, or users or roles have changed since the author was authenticated.
    pub fn context(&self, author: &Author) -> Result<AuthContext<'_>, RequestError> {
        if !self.enabled {
            return Ok(AuthContext::All);
        }
        match author {
            Author::Store => Ok(AuthContext::All),
            Author::Anonymous => Err(RequestError::UserEmpty),
            Author::User { revision, .. } if *revision != self.revision => Err(RequestError::AuthOldRevision),
            Author::User { name, .. } => {
                self.permissions.get(&name[..]).map(AuthContext::Some).ok_or(RequestError::PermissionDenied)
            }
        }
    }
}

impl<T: Tables> State<T> {
    /// Checks that the author may run this command now.
    ///
    /// # Errors
    /// [`RequestError`] if permission is denied.
    pub fn permit(&self, author: &Author, command: &Command) -> Result<(), RequestError> {
        if !self.auth.enabled {
            return Ok(());
        }
        match command {
            Command::Put(put) => self.permit_put(self.auth.context(author)?, put),
            Command::DeleteRange(delete) => permit_delete(self.auth.context(author)?, delete),
            Command::Txn(txn) => self.permit_txn(author, txn),
            Command::Compact { .. } | Command::AlarmActivate { .. } | Command::AlarmDeactivate { .. } => {
                self.auth.context(author)?.root()
            }
            Command::LeaseGrant { .. } => self.auth.context(author).map(drop),
            Command::LeaseRevoke { id } => self.permit_lease(author, *id, LeaseAccess::Change),
            // Proposed by the server after it has verified the user's password.
            Command::Auth(AuthChange::Token { .. }) => match author {
                Author::Store => Ok(()),
                _ => Err(RequestError::PermissionDenied),
            },
            Command::Auth(_) => self.auth.context(author)?.root(),
            // Clients cannot propose these.
            Command::LeaseCheckpoint { .. } | Command::MemberPublish { .. } | Command::ClusterVersion(_) => Ok(()),
            // Raft has already applied these configuration changes; rejecting them here would make the two
            // inconsistent. They are authorized only when the request is received.
            Command::MemberUpdate { .. }
            | Command::MemberAdd(_)
            | Command::MemberRemove { .. }
            | Command::MemberPromote { .. } => Ok(()),
        }
    }

    /// Checks that the author may read these keys now.
    ///
    /// # Errors
    /// [`RequestError`] if permission is denied.
    pub fn permit_read(&self, author: &Author, keys: &KeyRange) -> Result<(), RequestError> {
        if self.auth.enabled { self.auth.context(author)?.read(keys) } else { Ok(()) }
    }

    /// Checks that the author may run this transaction, including both branches and all nested transactions.
    ///
    /// # Errors
    /// [`RequestError`] if permission is denied.
    pub fn permit_txn(&self, author: &Author, txn: &Txn) -> Result<(), RequestError> {
        if self.auth.enabled { self.permit_inner(self.auth.context(author)?, txn) } else { Ok(()) }
    }

    /// Checks that the author may access a lease in this way. For a lease that does not exist, any authenticated user
    /// may.
    ///
    /// # Errors
    /// [`RequestError`] if permission is denied.
    pub fn permit_lease(&self, author: &Author, id: LeaseId, what: LeaseAccess) -> Result<(), RequestError> {
        if !self.auth.enabled {
            return Ok(());
        }
        let context = self.auth.context(author)?;
        match what {
            LeaseAccess::ReadTtl => Ok(()),
            LeaseAccess::ListKeys => self.lease_keys(id).try_for_each(|key| context.read_key(key)),
            LeaseAccess::Change => self.lease_keys(id).try_for_each(|key| context.write_key(key)),
        }
    }

    fn lease_keys(&self, id: LeaseId) -> impl Iterator<Item = &[u8]> {
        self.lease(id).into_iter().flat_map(|lease| lease.keys())
    }

    fn permit_put(&self, context: AuthContext<'_>, put: &Put) -> Result<(), RequestError> {
        context.write_key(&put.key)?;
        if put.prev_kv {
            context.read_key(&put.key)?;
        }
        // Attaching a key can delay the expiry of all keys of the lease, so it requires write permission for them.
        self.lease_keys(put.lease).try_for_each(|key| context.write_key(key))
    }

    fn permit_inner(&self, context: AuthContext<'_>, txn: &Txn) -> Result<(), RequestError> {
        txn.compare.iter().try_for_each(|compare| context.read(&compare.keys))?;
        txn.success.iter().chain(&txn.failure).try_for_each(|op| match op {
            Op::Range(range) => context.read(&range.keys),
            Op::Put(put) => self.permit_put(context, put),
            Op::DeleteRange(delete) => permit_delete(context, delete),
            Op::Txn(nested) => self.permit_inner(context, nested),
        })
    }
}

fn permit_delete(context: AuthContext<'_>, delete: &DeleteRange) -> Result<(), RequestError> {
    context.write(&delete.keys)?;
    if delete.prev_kv { context.read(&delete.keys) } else { Ok(()) }
}
