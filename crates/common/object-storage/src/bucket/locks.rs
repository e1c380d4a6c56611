//! Finds out whether a store applies Object Lock. Some accept the lock of a write, and ignore it.

use async_recursion::async_recursion as boxed;
use bytes::Bytes;
use eyrie_basics::UnixMillis;

use super::{Action, Bucket};
use crate::key::{Key, LOCK_PROBE};
use crate::{ErrorKind, Result};

/// What a store says about the locks of files that were written with one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LockEvidence {
    /// It reports a lock that has not ended.
    Locked,
    /// It reports none.
    NotLocked,
    /// It does not let this client read locks, for this cause.
    Unreadable(String),
}

impl Bucket {
    /// Reads the lock of a test object, and writes that object again if it has none. The bucket's settings must have a lock.
    ///
    /// # Errors
    /// Any error of the store but a refusal to show a lock.
    #[boxed]
    pub async fn test_lock(&self) -> Result<LockEvidence> {
        let probe = Key::own(&self.prefix, LOCK_PROBE);
        let found = self.read_lock(LOCK_PROBE, &probe).await?;
        if found != LockEvidence::NotLocked {
            return Ok(found);
        }
        let content = Bytes::from_static(b"This object shows whether the store applies Object Lock.");
        self.attempts(Action::Write, LOCK_PROBE, || self.shared.body.put(&probe, content.clone())).await?;
        self.read_lock(LOCK_PROBE, &probe).await
    }

    /// Like [`Bucket::test_lock`], but writes nothing. If the test object has no lock, a recently written file decides.
    ///
    /// # Errors
    /// As [`Bucket::test_lock`].
    #[boxed]
    pub async fn find_lock(&self, recent: &str) -> Result<LockEvidence> {
        match self.read_lock(LOCK_PROBE, &Key::own(&self.prefix, LOCK_PROBE)).await? {
            LockEvidence::NotLocked => self.read_lock(recent, &self.key(recent, Action::Stat)?).await,
            found => Ok(found),
        }
    }

    /// Whether the store shows that this object has no lock until that time.
    ///
    /// # Errors
    /// Any error of the store but a refusal to show a lock.
    pub async fn lacks_lock_until(&self, name: &str, until: UnixMillis) -> Result<bool> {
        let key = self.key(name, Action::Stat)?;
        match self.attempts(Action::Stat, name, || self.shared.body.read_lock_end(&key)).await {
            Ok(end) => Ok(end.is_none_or(|end| end < until)),
            Err(error) if error.kind == ErrorKind::Denied || error.is_not_found() => Ok(false),
            Err(error) => Err(error),
        }
    }

    async fn read_lock(&self, name: &str, key: &Key) -> Result<LockEvidence> {
        match self.attempts(Action::Stat, name, || self.shared.body.read_lock_end(key)).await {
            Ok(Some(end)) if end > UnixMillis::now() => Ok(LockEvidence::Locked),
            Ok(_) => Ok(LockEvidence::NotLocked),
            Err(error) if error.kind == ErrorKind::Denied => Ok(LockEvidence::Unreadable(error.cause)),
            Err(error) => Err(error),
        }
    }
}
