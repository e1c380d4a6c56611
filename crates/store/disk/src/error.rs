//! The error type of this crate. Only the implementations of `eyrie_state`'s tables return that crate's `TableFault`.

use std::{borrow::Cow, fmt, io, path::Path};

use eyrie_state::TableFault;

/// The last resorts for a damaged data directory.
pub(crate) const RESTORE: &str = "recover what is left into a new directory (eyrie utl rescue DATA-DIR --to NEW), or \
                                  restore a snapshot: eyrie utl snapshot restore SNAPSHOT --data-dir NEW";

/// Kinds of errors, by what the caller or the user must do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ErrorKind {
    /// A system call failed.
    Io,
    /// The disk has no space for the log. The write can be repeated.
    NoSpace,
    /// Another process has locked the directory.
    InUse,
    /// The directory does not contain what the operation needs, or contains data that it would overwrite.
    WrongDirectory,
    /// A newer release of Eyrie wrote the data.
    NewerFormat,
    /// The identity file of a data directory is damaged.
    IdentityDamaged,
    /// The file with the marks of the members is damaged.
    PeersDamaged,
    /// A segment of the log is damaged.
    LogDamaged,
    /// The log has no segment.
    LogMissing,
    /// Entries are missing between the tables and the log.
    LogMismatch,
    /// A segment belongs to another member.
    ForeignLog,
    /// An earlier write to the log failed.
    Poisoned,
    /// The tables can't be read or written.
    Tables,
    /// A restore or an import failed after it had begun the new data directory.
    Incomplete,
    /// A file is not a valid database of etcd.
    InvalidDatabase,
    /// The hash at the end of a snapshot is missing or wrong.
    SnapshotHash,
    /// The storage version of a database is unknown or not supported.
    StorageVersion,
    /// The database can't be converted to the requested storage version.
    Conversion,
    /// An etcd data directory is damaged or contains something that can't be imported.
    NotImportable,
    /// A rescue has found no data, or directories that must not be combined.
    NotRescuable,
    /// An argument is out of range or out of order.
    InvalidInput,
    /// The receiver of a snapshot transfer has gone.
    Disconnected,
    /// A snapshot transfer is damaged or incomplete.
    TransferDamaged,
}

impl ErrorKind {
    /// What is safe despite the error. Empty if that depends on the operation.
    pub fn safe(self) -> &'static str {
        match self {
            Self::InUse
            | Self::WrongDirectory
            | Self::NewerFormat
            | Self::IdentityDamaged
            | Self::PeersDamaged
            | Self::LogDamaged
            | Self::LogMissing
            | Self::LogMismatch
            | Self::ForeignLog
            | Self::StorageVersion
            | Self::NotImportable => "Nothing was changed",
            Self::NoSpace | Self::NotRescuable => "Nothing was written",
            Self::Incomplete => "The source was not changed. The new data directory is incomplete",
            Self::Io | Self::Poisoned | Self::Tables | Self::Disconnected | Self::TransferDamaged => "",
            // These messages are etcd's, word for word.
            Self::InvalidDatabase | Self::SnapshotHash | Self::Conversion | Self::InvalidInput => "",
        }
    }

    fn next_step(self) -> Option<Cow<'static, str>> {
        Some(match self {
            Self::NoSpace => "free some space; writes then resume automatically".into(),
            Self::InUse => "stop that process first, or choose another --data-dir".into(),
            Self::WrongDirectory => "check --data-dir".into(),
            Self::NewerFormat => "start this member with the newer release".into(),
            Self::IdentityDamaged => format!("restore this file from a copy of the directory, or {RESTORE}").into(),
            Self::LogDamaged => format!("keep a copy of the data directory, then {RESTORE}").into(),
            Self::LogMissing | Self::LogMismatch => format!("restore the missing *.wal files, or {RESTORE}").into(),
            Self::ForeignLog => "restore this member's own *.wal files".into(),
            Self::Poisoned => "stop this member, check the disk, then start it again".into(),
            Self::Incomplete => "delete the new directory, and try again on a working disk with enough space".into(),
            Self::NotImportable => "if that etcd still starts, start it, save a snapshot (etcdctl snapshot save FILE) \
                                    and restore that snapshot (eyrie utl snapshot restore FILE --data-dir NEW). \
                                    Otherwise restore a backup or a snapshot of another member, or recover what is \
                                    left: eyrie utl rescue DATA-DIR --to NEW"
                .into(),
            _ => return None,
        })
    }
}

/// A failed operation. Formats as one line, for logs: what failed, what is safe, and the next step.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Error {
    pub kind: ErrorKind,
    /// What failed and why, without advice.
    pub what: String,
    next: Option<Cow<'static, str>>,
}

impl Error {
    /// Creates an error with the advice of its kind.
    #[cold]
    pub(crate) fn new(kind: ErrorKind, what: impl Into<String>) -> Self {
        Self { kind, what: what.into(), next: kind.next_step() }
    }

    /// Converts the error of a system call; `doing` is a verb.
    pub fn io<'a>(doing: &'static str, path: &'a Path) -> impl FnOnce(io::Error) -> Self + 'a {
        move |cause| Self::from(cause).context(format_args!("cannot {doing} {}", path.display()))
    }

    /// Prepends context.
    pub(crate) fn context(self, context: impl fmt::Display) -> Self {
        Self { what: format!("{context}: {}", self.what), ..self }
    }

    /// Replaces the advice of the kind.
    pub(crate) fn advise(self, next: impl Into<Cow<'static, str>>) -> Self {
        Self { next: Some(next.into()), ..self }
    }

    /// Advice for the user.
    pub fn next_step(&self) -> Option<&str> {
        self.next.as_deref()
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&eyrie_text::error_line(&self.what, self.kind.safe(), self.next_step()))
    }
}

impl std::error::Error for Error {}

impl From<io::Error> for Error {
    fn from(cause: io::Error) -> Self {
        Self::new(ErrorKind::Io, cause.to_string())
    }
}

impl From<TableFault> for Error {
    fn from(fault: TableFault) -> Self {
        Self::new(ErrorKind::Tables, fault.to_string())
    }
}

/// Why the bytes of a page, a value or a record cannot be decoded. The caller adds their place.
#[derive(Debug, Clone, Copy, thiserror::Error)]
pub(crate) enum DecodeError {
    /// The bytes are damaged or incomplete.
    #[error("{0}")]
    Corrupt(&'static str),
    /// The checksum is correct, but no release writes this content.
    #[error("{0}")]
    Invalid(&'static str),
    #[error("it was written by a newer release of Eyrie (tables version {0}): use that release")]
    NewerTables(u32),
}
