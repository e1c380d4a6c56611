//! Hashes and compares passwords. This runs outside the client I/O threads, a few at a time, since each takes a core
//! for tens of milliseconds.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bcrypt::{HashParts, Version};
use tokio::sync::Semaphore;
use tonic::Code;

use crate::errors::ServeError;
use crate::limits::{PASSWORDS_AT_ONCE_MAX, PASSWORDS_WAITING_MAX};

/// bcrypt ignores all bytes after these.
const PASSWORD_BYTES_MAX: usize = 72;

/// Limits how many passwords are hashed at once.
#[derive(Debug)]
pub(crate) struct Passwords {
    cost: u32,
    at_once: Arc<Semaphore>,
    waiting: AtomicUsize,
}

impl Passwords {
    pub(crate) fn new(cost: u32) -> Self {
        Self { cost, at_once: Arc::new(Semaphore::new(PASSWORDS_AT_ONCE_MAX)), waiting: AtomicUsize::new(0) }
    }

    /// The hash of a new password, in etcd's format.
    ///
    /// # Errors
    /// The password has more than 72 bytes, of which bcrypt would ignore the rest. [`ServeError::TooManyRequests`] when
    /// too many requests wait.
    pub(crate) async fn hash(&self, password: String) -> Result<String, ServeError> {
        if password.len() > PASSWORD_BYTES_MAX {
            let text = "etcdserver: bcrypt: password length exceeds 72 bytes";
            return Err(ServeError::other(Code::InvalidArgument, text));
        }
        let cost = self.cost;
        let failed = |_| ServeError::other(Code::Internal, "etcdserver: the password could not be hashed");
        let parts = self.work(move || bcrypt::hash_with_result(password, cost)).await?.map_err(failed)?;
        Ok(parts.format_for_version(Version::TwoA))
    }

    /// Whether `hash` is the hash of this password.
    ///
    /// # Errors
    /// [`ServeError::TooManyRequests`] when too many requests wait.
    pub(crate) async fn matches(&self, password: String, hash: String) -> Result<bool, ServeError> {
        Ok(self.work(move || bcrypt::verify(password, &hash)).await?.unwrap_or(false))
    }

    async fn work<R: Send + 'static>(&self, work: impl FnOnce() -> R + Send + 'static) -> Result<R, ServeError> {
        let _place = QueueSlot::take(&self.waiting).ok_or(ServeError::TooManyRequests)?;
        let turn = self.at_once.clone().acquire_owned().await.map_err(|_| ServeError::Stopped)?;
        let working = tokio::task::spawn_blocking(move || {
            let _turn = turn;
            work()
        });
        working.await.map_err(|_| ServeError::Stopped)
    }
}

/// The bcrypt hash in a request's field `hashedPassword`.
///
/// # Errors
/// The field is not a bcrypt hash in base64. etcd stores any bytes, and the user can then never log in.
pub(crate) fn decode_hash(hashed_password: &str) -> Result<String, ServeError> {
    // Command-line tools wrap base64, and end their output with a line break. Go ignores both.
    let decoded = STANDARD.decode(hashed_password.replace(['\r', '\n'], "")).ok();
    let text = decoded.and_then(|bytes| String::from_utf8(bytes).ok()).unwrap_or_default();
    let hash = text.trim_end();

    if hash.parse::<HashParts>().is_err() {
        let text = "etcdserver: hashedPassword is not a bcrypt hash in base64; the user was not changed";
        return Err(ServeError::other(Code::InvalidArgument, text));
    }
    Ok(hash.to_owned())
}

/// A slot in the queue, released when dropped.
struct QueueSlot<'a>(&'a AtomicUsize);

impl<'a> QueueSlot<'a> {
    fn take(waiting: &'a AtomicUsize) -> Option<Self> {
        let place = Self(waiting);
        (waiting.fetch_add(1, Ordering::Relaxed) < PASSWORDS_WAITING_MAX).then_some(place)
    }
}

impl Drop for QueueSlot<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_hash_has_gos_format_and_matches_its_password_only() {
        let passwords = Passwords::new(4);
        let hash = passwords.hash("secret".into()).await.expect("a hash");
        assert!(hash.starts_with("$2a$04$") && hash.len() == 60, "{hash}");
        assert!(passwords.matches("secret".into(), hash.clone()).await.expect("an answer"));
        assert!(!passwords.matches("Secret".into(), hash).await.expect("an answer"));
        assert!(!passwords.matches(String::new(), String::new()).await.expect("an answer"));
        let long = passwords.hash("x".repeat(73)).await.expect_err("too long");
        assert!(long.to_string().contains("72 bytes"), "{long}");
        assert!(passwords.hash("x".repeat(72)).await.is_ok());
    }

    #[tokio::test]
    async fn the_queue_is_limited() {
        let passwords = Arc::new(Passwords::new(4));
        let all_busy =
            passwords.at_once.clone().acquire_many_owned(PASSWORDS_AT_ONCE_MAX as u32).await.expect("permits");
        let waiting: Vec<_> = (0..PASSWORDS_WAITING_MAX)
            .map(|_| {
                let passwords = passwords.clone();
                tokio::spawn(async move { passwords.hash("p".into()).await })
            })
            .collect();
        while passwords.waiting.load(Ordering::Relaxed) < PASSWORDS_WAITING_MAX {
            tokio::task::yield_now().await;
        }
        for _ in 0..2 {
            let refused = passwords.hash("p".into()).await;
            assert!(matches!(refused, Err(ServeError::TooManyRequests)), "{refused:?}");
        }
        drop(all_busy);
        for one in waiting {
            one.await.expect("it ends").expect("who waited is served");
        }
        passwords.hash("p".into()).await.expect("places are given back");
    }
}
