//! Errors of single attempts, before they become errors of this crate.

use std::fmt;
use std::time::Duration;

use crate::error::{Error, ErrorKind, Obstacle, OriginalCause};

/// Advice for an object that is frozen.
const THAW: &str = "restore the object from its archive tier (Glacier) with the provider's tools, then run again";

/// The operation that failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// Opening the bucket.
    Open,
    /// Reading an object.
    Read,
    /// Reading an object's metadata.
    Stat,
    /// Writing an object.
    Write,
    /// Creating an object that must not exist yet.
    Create,
    /// Listing names.
    List,
    /// Deleting an object.
    Delete,
    /// Copying an object within the store.
    Copy,
    /// Extending the lock of an object.
    Lock,
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Open => "open",
            Self::Read => "read",
            Self::Stat => "stat",
            Self::Write => "write",
            Self::Create => "create",
            Self::List => "list",
            Self::Delete => "delete",
            Self::Copy => "copy",
            Self::Lock => "lock",
        })
    }
}

/// A failed attempt as reported by a store. [`Error`] adds the bucket, operation and object.
#[derive(Debug, Clone)]
pub(crate) struct StoreError {
    pub(crate) kind: ErrorKind,
    pub(crate) cause: String,
    /// Whether another attempt may succeed.
    pub(crate) passing: bool,
    /// Minimum delay before the next attempt, as requested by the store.
    pub(crate) retry_after: Option<Duration>,
    /// Whether the store has said that it works, and only limits the rate of requests.
    pub(crate) is_throttled: bool,
    pub(crate) obstacle: Option<Obstacle>,
    /// Overrides the advice of `kind`.
    pub(crate) advice: Option<&'static str>,
    pub(crate) original: Option<Box<OriginalCause>>,
}

impl StoreError {
    /// Creates an error that a retry would not resolve.
    pub(crate) fn permanent(kind: ErrorKind, cause: impl Into<String>) -> Self {
        Self {
            kind,
            cause: cause.into(),
            passing: false,
            retry_after: None,
            is_throttled: false,
            obstacle: None,
            advice: None,
            original: None,
        }
    }

    /// Creates the error for an invalid setting, secret or name.
    pub(crate) fn config(cause: impl Into<String>) -> Self {
        Self::permanent(ErrorKind::Config, cause)
    }

    /// Creates the error for an object that does not exist.
    pub(crate) fn missing() -> Self {
        Self::permanent(ErrorKind::NotFound, "the object does not exist")
    }

    /// Creates an error that a retry may resolve.
    pub(crate) fn transient(cause: impl Into<String>) -> Self {
        Self { passing: true, ..Self::permanent(ErrorKind::Unavailable, cause) }
    }

    /// Creates the error of a store that limits the rate of requests.
    pub(crate) fn throttled(cause: impl Into<String>) -> Self {
        Self { retry_after: Some(Duration::ZERO), is_throttled: true, ..Self::transient(cause) }
    }

    /// Creates the error for an object that must be thawed first.
    pub(crate) fn frozen(cause: impl Into<String>) -> Self {
        Self { obstacle: Some(Obstacle::Frozen), ..Self::permanent(ErrorKind::Config, cause).advising(THAW) }
    }

    /// Creates the error for a bucket that does not exist.
    pub(crate) fn missing_bucket(cause: impl Into<String>) -> Self {
        Self { obstacle: Some(Obstacle::MissingBucket), ..Self::config(cause) }
    }

    /// Creates the error for a task that has panicked or was cancelled.
    pub(crate) fn of_task(task: &str, error: &tokio::task::JoinError) -> Self {
        Self::permanent(ErrorKind::Unavailable, format!("internal error: {task} failed: {error}"))
    }

    /// Prepends context to the cause.
    pub(crate) fn context(self, context: &str) -> Self {
        Self { cause: format!("{context}: {}", self.cause), ..self }
    }

    /// Replaces the cause by a plain one. The original becomes the source of the error.
    pub(crate) fn explained_as(self, plain: String) -> Self {
        Self { original: Some(Box::new(OriginalCause(self.cause))), cause: plain, ..self }
    }

    /// Sets specific advice.
    pub(crate) fn advising(self, advice: &'static str) -> Self {
        Self { advice: Some(advice), ..self }
    }

    /// Adds the bucket, operation and object.
    pub(crate) fn at(self, bucket: &str, action: Action, key: &str) -> Error {
        let mut error = Error::new(self.kind, self.cause).of(action, bucket, key).advise(self.advice);
        error.obstacle = self.obstacle;
        error.original = self.original;
        error
    }
}

/// Whether a conditional write failed because the store does not support the condition. `status` is 0 if unknown.
///
/// MinIO before 2024 reports the object as missing, Alibaba OSS and Backblaze B2 report the header as not implemented,
/// and others report an invalid argument.
pub(crate) fn lacks_conditions(status: u16, code: &str, message: &str) -> bool {
    let names_it = || message.to_ascii_lowercase().contains("if-none-match");
    match code {
        "NoSuchKey" | "NotImplemented" => true,
        "InvalidArgument" | "InvalidRequest" | "UnsupportedHeader" => names_it(),
        "" => status == 501,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_store_without_conditions_is_distinguished_from_a_wrong_request() {
        for (status, code, message) in [
            (404, "NoSuchKey", "The specified key does not exist."),
            (501, "NotImplemented", "A header you provided implies functionality that is not implemented"),
            (501, "", ""),
            (400, "InvalidArgument", "Unsupported header 'If-None-Match' for this API call"),
        ] {
            assert!(lacks_conditions(status, code, message), "{status} {code}");
        }
        for (status, code, message) in [
            (404, "NoSuchBucket", "The specified bucket does not exist"),
            (404, "", ""),
            (400, "InvalidArgument", "Invalid storage class"),
            (503, "SlowDown", "Please reduce your request rate."),
            (403, "AccessDenied", "Access Denied"),
        ] {
            assert!(!lacks_conditions(status, code, message), "{status} {code}");
        }
    }
}
