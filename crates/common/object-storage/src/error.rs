//! The error type of this crate.

use std::fmt;

use eyrie_text::{ArchiveFlags, Explain, command_name};

use crate::bucket::{Action, Bucket};

/// Result of this crate's operations.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// Kinds of errors, by the action that the user must take.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum ErrorKind {
    /// The object, folder or bucket does not exist.
    NotFound,
    /// A name that must be written once has other content, from another writer.
    Conflict,
    /// The credentials don't permit this operation.
    Denied,
    /// The credentials or their session token have expired.
    Expired,
    /// A lock or legal hold prevents deleting or replacing the object.
    Locked,
    /// No space or quota is left.
    Full,
    /// The store did not respond, or returned transient errors, until the retry budget was exhausted.
    Unavailable,
    /// The data is not what was requested: too long, too short or changed in the meantime.
    Damaged,
    /// The store does not support conditional writes: it rejects `If-None-Match`, or ignores it and overwrites.
    Unconditional,
    /// The request is invalid: a bad name or address, an unknown bucket or a store without a required feature.
    Config,
    /// A mirror run would delete all objects of the target, because the source is empty.
    EmptySource,
    /// A text is not a public key.
    Recipient,
    /// A text or file has no private key.
    Identity,
    /// A new key file can't be written.
    KeyFile,
    /// The data is encrypted, and none of the given keys decrypts it.
    NoMatchingKey,
    /// Encrypted or compressed data is damaged, was modified, or is longer than recorded.
    Undecodable,
    /// Encryption or decryption failed for a reason other than its input.
    Encryption,
}

impl ErrorKind {
    /// Stable identifier for machine-readable output.
    pub fn word(self) -> &'static str {
        match self {
            Self::NotFound => "not-found",
            Self::Conflict => "conflict",
            Self::Denied => "denied",
            Self::Expired => "expired",
            Self::Locked => "locked",
            Self::Full => "full",
            Self::Unavailable => "unavailable",
            Self::Damaged => "damaged",
            Self::Unconditional => "unconditional",
            Self::Config => "config",
            Self::EmptySource => "empty-source",
            Self::Recipient => "recipient",
            Self::Identity => "identity",
            Self::KeyFile => "key-file",
            Self::NoMatchingKey => "no-matching-key",
            Self::Undecodable => "undecodable",
            Self::Encryption => "encryption",
        }
    }

    /// What is safe despite the error. Empty if that depends on the operation.
    pub fn safe(self) -> &'static str {
        match self {
            Self::Conflict => "Nothing was overwritten",
            Self::Expired | Self::Full | Self::Unavailable => "Completed work is kept",
            Self::Locked | Self::Unconditional | Self::Config | Self::NoMatchingKey => "Nothing was changed",
            Self::Encryption => "Nothing was recorded",
            Self::NotFound
            | Self::Denied
            | Self::Damaged
            | Self::EmptySource
            | Self::Recipient
            | Self::Identity
            | Self::KeyFile
            | Self::Undecodable => "",
        }
    }

    /// Advice for the user.
    pub fn next_step(self) -> &'static str {
        match self {
            Self::NotFound => "check the name, and that no other program deletes objects here",
            Self::Conflict => "find the other process that writes to this location",
            Self::Denied => "grant this permission to the credentials, or use other credentials",
            Self::Expired => "renew the credentials, then run the command again",
            Self::Locked => "wait until the object lock expires, or remove the lock",
            Self::Full => "free up space or raise the quota, then run the command again",
            Self::Unavailable => "check that the object store or the disk is reachable, then run the command again",
            Self::Damaged => "do not use this copy; get the object from another copy, or verify the archive",
            Self::Unconditional => {
                "use an object store that supports conditional writes: a folder, AWS S3, MinIO since \
                 RELEASE.2024-05-07, Ceph, GCS or Azure"
            }
            Self::Config => "correct the address, the name or the settings",
            Self::EmptySource => {
                "check the source's address; if the source is meant to be empty, pass --remove-all-if-source-is-empty"
            }
            Self::Recipient => {
                concat!("use a public key (age1…) printed by `", command_name!("keygen"), "` or `age-keygen`")
            }
            Self::Identity => {
                concat!(
                    "use the file with the private key from `",
                    command_name!("init"),
                    "` or `",
                    command_name!("keygen"),
                    "` (AGE-SECRET-KEY-1…)"
                )
            }
            Self::KeyFile => "choose another file in a writable folder",
            Self::NoMatchingKey => "use the private key (identity file) of one of the data's recipients",
            Self::Undecodable => "do not use the decrypted data; use another copy",
            Self::Encryption => "run the command again",
        }
    }

    /// Whether the error concerns keys, encryption or compression, not a bucket.
    pub fn is_encryption(self) -> bool {
        matches!(
            self,
            Self::Recipient
                | Self::Identity
                | Self::KeyFile
                | Self::NoMatchingKey
                | Self::Undecodable
                | Self::Encryption
        )
    }
}

/// A failed operation: its kind, what failed and why, and advice.
///
/// Formats as what failed, what is safe, and on a second line the next step for the user.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub struct Error {
    pub kind: ErrorKind,
    /// The failed bucket operation, if there was one.
    pub operation: Option<Operation>,
    /// Message of the store or the operating system, or another reason.
    pub cause: String,
    /// Overrides the advice of `kind`.
    next: Option<&'static str>,
    pub(crate) obstacle: Option<Obstacle>,
    #[source]
    pub(crate) original: Option<Box<OriginalCause>>,
}

/// The errors of the kind [`ErrorKind::Config`] that callers tell apart.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Obstacle {
    Frozen,
    MissingBucket,
}

/// The text of a server or a library that a plain cause has replaced.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub(crate) struct OriginalCause(pub(crate) String);

/// An operation on a bucket or one of its objects.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Operation {
    /// What was done.
    pub action: Action,
    /// Address of the bucket, without secrets.
    pub bucket: String,
    /// Name of the object. Empty if the operation concerns the bucket.
    pub key: String,
}

impl Error {
    /// Creates an error that concerns no bucket.
    pub fn new(kind: ErrorKind, cause: impl Into<String>) -> Self {
        Self { kind, operation: None, cause: cause.into(), next: None, obstacle: None, original: None }
    }

    /// Sets the failed operation.
    pub(crate) fn of(self, action: Action, bucket: &str, key: &str) -> Self {
        let operation = Operation { action, bucket: bucket.to_owned(), key: key.to_owned() };
        Self { operation: Some(operation), ..self }
    }

    /// Replaces the advice of the kind.
    pub(crate) fn advise(self, next: Option<&'static str>) -> Self {
        Self { next, ..self }
    }

    /// Prepends context to the cause.
    #[must_use]
    pub fn context(mut self, context: impl fmt::Display) -> Self {
        self.cause = format!("{context}: {}", self.cause);
        self
    }

    /// What failed and why, without advice.
    pub fn what(&self) -> String {
        match &self.operation {
            Some(operation) => format!("cannot {operation}: {}", self.cause),
            None => self.cause.clone(),
        }
    }

    /// Advice for the user.
    pub fn next_step(&self) -> &'static str {
        self.next.unwrap_or_else(|| self.kind.next_step())
    }

    /// Whether the object, folder or bucket does not exist.
    pub fn is_not_found(&self) -> bool {
        self.kind == ErrorKind::NotFound
    }

    /// Whether the object is in an archive tier, and must be thawed first.
    pub fn is_frozen(&self) -> bool {
        self.obstacle == Some(Obstacle::Frozen)
    }

    /// Whether the store is reachable, but has no bucket of this name.
    pub fn is_missing_bucket(&self) -> bool {
        self.obstacle == Some(Obstacle::MissingBucket)
    }

    /// Name of the object that the failed operation concerns. Empty if it concerns no object.
    pub fn key(&self) -> &str {
        self.operation.as_ref().map_or("", |operation| &operation.key)
    }

    /// Whether an operation on this bucket failed.
    pub fn is_of(&self, bucket: &Bucket) -> bool {
        self.operation.as_ref().is_some_and(|operation| operation.bucket == bucket.to_string())
    }
}

impl Explain for Error {
    fn explain(&self, _: &ArchiveFlags) -> String {
        self.to_string()
    }

    fn list_causes(&self) -> Vec<String> {
        self.original.iter().map(ToString::to_string).collect()
    }
}

/// With `{:#}`, it is only what has failed.
impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match f.alternate() {
            true => f.write_str(&self.what()),
            false => f.write_str(&eyrie_text::error_message(&self.what(), self.kind.safe(), self.next_step())),
        }
    }
}

/// Formats as `read s3://bucket/name`.
impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { action, bucket, key } = self;
        match key.is_empty() || bucket.ends_with(['/', ':']) {
            true => write!(f, "{action} {bucket}{key}"),
            false => write!(f, "{action} {bucket}/{key}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_name_the_object_the_cause_what_is_safe_and_the_next_step() {
        let error = Error::new(ErrorKind::Full, "no space left").of(Action::Write, "s3://b", "a/b");
        let text = "cannot write s3://b/a/b: no space left. Completed work is kept.\n  \
                    Next: free up space or raise the quota, then run the command again.";
        assert_eq!(error.to_string(), text);
        let error = Error::new(ErrorKind::Recipient, "`x` is not a public key").context("keys, line 3");
        assert!(error.to_string().starts_with("keys, line 3: `x` is not a public key.\n  Next: use a public key"));
        let of = |bucket: &str, key: &str| Error::new(ErrorKind::NotFound, "").of(Action::Stat, bucket, key).what();
        assert_eq!(
            [of("/", "a"), of("memory:", "a"), of("/b", "")],
            ["cannot stat /a: ", "cannot stat memory:a: ", "cannot stat /b: "]
        );
    }
}
