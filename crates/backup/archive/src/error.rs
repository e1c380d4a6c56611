//! The error type of this crate.

use std::fmt;
use std::path::Path;
use std::sync::Arc;

use eyrie_object_storage as storage;
use eyrie_text::{Advice, Remedial, advice, command, command_name};

use crate::findings::Remedy;

/// Result of this crate's operations.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// Kinds of errors, by what resolves them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum ErrorKind {
    /// The configuration is invalid, or a secret can't be read.
    Config,
    /// The command can't be executed with these options.
    Request,
    /// Milvus has no metadata in the source: it keeps it elsewhere, or has not written it yet.
    UnsupportedLayout,
    /// The source can't be used as configured: invalid certificates, or endpoints of several clusters.
    SourceConfig,
    /// The source does not respond, or sent damaged data. A retry may succeed.
    SourceUnavailable,
    /// The source rejected the credentials or permissions.
    SourceDenied,
    /// The source rejected a request, or has data that can't be backed up.
    SourceUnusable,
    /// The source compacted its history before it was read.
    HistoryCompacted,
    /// The source left out a revision.
    HistoryIncomplete,
    /// The source has another history than the archive: it was restored or replaced.
    HistoryReplaced,
    /// There is no archive, and no sign of an earlier one.
    NoArchive,
    /// There is no archive, but there was one.
    ArchiveVanished,
    /// A newer version wrote the archive.
    ArchiveNewer,
    /// The archive's catalog is damaged.
    CatalogDamaged,
    /// Another writer appears to be active.
    WriterActive,
    /// Another writer took over the archive.
    TakenOver,
    /// A record contradicts the catalog, for example because retention deleted the files that it names.
    RecordRejected,
    /// A file of the archive is missing or damaged.
    Damaged,
    /// The archive's object index can't be used.
    IndexDamaged,
    /// The archive lacks objects.
    ObjectsMissing,
    /// The archive can't restore this point in time.
    NotRestorable,
    /// Restored data differs from the archive's.
    Unverified,
    /// A local file or directory can't be used.
    LocalFile,
    /// A task of this program failed.
    Internal,
    /// Object storage or encryption failed.
    Storage(storage::ErrorKind),
}

impl ErrorKind {
    /// Whether the bucket may serve the same request a moment later: it did not respond, or a token has expired.
    pub fn is_passing_storage_failure(self) -> bool {
        matches!(self, Self::Storage(storage::ErrorKind::Unavailable | storage::ErrorKind::Expired))
    }

    /// What is safe despite the error. Empty if that depends on the operation, whose description then has it.
    pub fn safe(self) -> &'static str {
        match self {
            Self::Config
            | Self::Request
            | Self::NoArchive
            | Self::ArchiveVanished
            | Self::ArchiveNewer
            | Self::CatalogDamaged
            | Self::WriterActive
            | Self::IndexDamaged
            | Self::NotRestorable => "Nothing was changed",
            Self::UnsupportedLayout => "No full snapshot was written, because objects could be missing from it",
            Self::SourceConfig
            | Self::SourceUnavailable
            | Self::SourceDenied
            | Self::SourceUnusable
            | Self::HistoryCompacted
            | Self::HistoryIncomplete
            | Self::HistoryReplaced => "Archived data is safe",
            Self::TakenOver => "Earlier records of this writer are safe",
            Self::Internal => "Recorded data is safe",
            Self::RecordRejected | Self::Damaged | Self::ObjectsMissing | Self::Unverified | Self::LocalFile => "",
            Self::Storage(kind) => kind.safe(),
        }
    }

    fn advice(self) -> Option<Advice> {
        self.remedy().to_advice()
    }

    /// The advice of an error that has none of its own.
    fn remedy(self) -> Remedy {
        let step = match self {
            Self::Config => "correct the configuration; docs/backup.md has an example",
            Self::Request => "correct the command line",
            Self::UnsupportedLayout => {
                "wait until Milvus has started; or set `milvus.root` to the Milvus to back up; or remove the section \
                 `milvus` to back up only the metadata"
            }
            Self::SourceConfig => "correct the section `source`",
            Self::SourceUnavailable => "check that etcd is running, then run the same command again",
            Self::SourceDenied => {
                "in the section `source`, set `user` and `password: !file PATH` (or `!env NAME`) for an etcd user with \
                 the role root (required for a snapshot and for watching all keys)"
            }
            Self::SourceUnusable => "fix the cause (etcd's log has details), then run the same command again",
            Self::HistoryCompacted | Self::HistoryIncomplete | Self::HistoryReplaced => return Remedy::TakeSnapshot,
            Self::NoArchive => {
                let advice = advice!(
                    "check the archive's address. To create a new archive, run `{}`. If the archive still has full/, \
                     and only catalog/ is lost, run `{}`",
                    command!("take"),
                    command!("rebuild")
                );
                return advice.into();
            }
            Self::ArchiveVanished => "check the archive's address",
            Self::ArchiveNewer => "use the newer version of eyrie",
            Self::CatalogDamaged => {
                let advice = advice!(
                    "run `{}` to see the damage. To continue despite the damage, run `{}`; for a replica, run `{}` with \
                     --accept-damage. Intact data stays usable",
                    command!("verify"),
                    command!("take --accept-damage"),
                    command_name!("copy").to_owned()
                );
                return advice.into();
            }
            Self::WriterActive => "wait until the other writer has ended, or stop that writer",
            Self::TakenOver => "run only one of the two writers",
            Self::RecordRejected | Self::Damaged => return Remedy::Verify,
            Self::IndexDamaged => return Remedy::RepairIndex,
            Self::ObjectsMissing => return advice!("choose another point in time ({})", command!("list")).into(),
            Self::NotRestorable => return Remedy::ChooseListedPoint,
            Self::Unverified => {
                "do not use this data; check the disk and memory of this machine, then restore elsewhere"
            }
            Self::LocalFile => "fix the cause, then run the same command again",
            Self::Internal => "run the same command again",
            Self::Storage(kind) => return kind.next_step().into(),
        };
        step.into()
    }
}

eyrie_text::error_type!(ErrorKind, Remedy, ());

impl Error {
    /// The refusal of a request, with the words and the advice of the error that has prevented it.
    pub fn refusal(error: impl Into<Self>) -> Self {
        let error = error.into();
        Self::new(ErrorKind::Request, error.what()).advise(error.remedy()).caused_by(error)
    }

    /// Whether a file is in an archive tier, and must be thawed first.
    pub fn is_frozen(&self) -> bool {
        let source = self.source.as_deref().and_then(|source| source.downcast_ref::<storage::Error>());
        source.is_some_and(storage::Error::is_frozen)
    }

    /// The ways out.
    pub fn remedy(&self) -> Remedy {
        self.remedy.as_deref().cloned().unwrap_or_else(|| self.kind.remedy())
    }

    /// A file of the archive that differs from its catalog record.
    pub fn damaged(name: impl fmt::Display, what: impl Into<String>) -> Self {
        Self::new(ErrorKind::Damaged, what).context(format!("{name} does not match its catalog record"))
    }

    /// A failed operation on a local file; `doing` is a verb.
    pub fn local(doing: &str, path: &Path, cause: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> Self {
        let cause = cause.into();
        let error = Self::new(ErrorKind::LocalFile, cause.to_string()).caused_by(cause);
        error.context(format!("cannot {doing} {}", path.display()))
    }

    /// Keeps the advice of the error, and what is safe unless `kind` says that.
    pub fn of_disk(kind: ErrorKind, error: &eyrie_disk::Error) -> Self {
        let safe = if kind.safe().is_empty() { error.kind.safe() } else { "" };
        let remedy = error.next_step().map(|next| Arc::new(next.into()));
        Self { remedy, ..Self::new(kind, eyrie_text::error_line(&error.what, safe, None)) }
    }
}

impl From<storage::Error> for Error {
    fn from(error: storage::Error) -> Self {
        let context = error.operation.as_ref().map(|operation| format!("cannot {operation}")).unwrap_or_default();
        let remedy: Remedy = match error.kind {
            storage::ErrorKind::NoMatchingKey | storage::ErrorKind::Identity => concat!(
                "pass --identity FILE with the private key of a recipient. `",
                command_name!("keygen"),
                "` or `init` has written that file. For the agent, set `agent.drill-identity` and `console.identity`"
            )
            .into(),
            _ => error.next_step().into(),
        };
        Self { context, ..Self::new(ErrorKind::Storage(error.kind), &error.cause) }.advise(remedy).caused_by(error)
    }
}

impl From<eyrie_catalog::Error> for Error {
    fn from(error: eyrie_catalog::Error) -> Self {
        use eyrie_catalog::ErrorKind as Archive;
        let kind = match error.kind {
            Archive::NoArchive => ErrorKind::NoArchive,
            Archive::Vanished => ErrorKind::ArchiveVanished,
            Archive::Newer => ErrorKind::ArchiveNewer,
            Archive::NoBeginning | Archive::CatalogDamaged => ErrorKind::CatalogDamaged,
            Archive::Damaged => ErrorKind::Damaged,
            Archive::TakenOver => ErrorKind::TakenOver,
            Archive::RecordRejected => ErrorKind::RecordRejected,
            Archive::NotRestorable => ErrorKind::NotRestorable,
            Archive::ObjectsMissing => ErrorKind::ObjectsMissing,
            Archive::Occupied => ErrorKind::Request,
            Archive::InvalidPolicy => ErrorKind::Config,
            // Users' texts are parsed before; this is a name that this crate has made.
            Archive::InvalidText => {
                return Self::new(ErrorKind::Internal, error.what()).advise("use a newer version of eyrie");
            }
        };
        Self::wrap(kind, error)
    }
}

impl From<eyrie_basics::InvalidText> for Error {
    fn from(error: eyrie_basics::InvalidText) -> Self {
        eyrie_catalog::Error::from(error).into()
    }
}

impl From<eyrie_milvus_queues::Error> for Error {
    fn from(error: eyrie_milvus_queues::Error) -> Self {
        use eyrie_milvus_queues::ErrorKind as Queue;
        let kind = match error.kind {
            Queue::Config => ErrorKind::SourceConfig,
            Queue::Unavailable | Queue::Withheld => ErrorKind::SourceUnavailable,
            Queue::Denied => ErrorKind::SourceDenied,
            Queue::Damaged | Queue::NotEmpty => ErrorKind::SourceUnusable,
        };
        Self::new(kind, &error.cause).context("Milvus's message queue").advise(error.kind.next_step()).caused_by(error)
    }
}

impl From<eyrie_disk::Error> for Error {
    fn from(error: eyrie_disk::Error) -> Self {
        Self::of_disk(ErrorKind::LocalFile, &error).caused_by(error)
    }
}

impl From<tokio::task::JoinError> for Error {
    fn from(error: tokio::task::JoinError) -> Self {
        Self::new(ErrorKind::Internal, error.to_string()).context("internal task failed").caused_by(error)
    }
}

#[cfg(test)]
mod tests {
    use eyrie_disk::datadir::{Kind, refusal};
    use eyrie_text::{ArchiveFlags, Explain};

    use super::*;

    #[test]
    fn messages_say_what_failed_what_is_safe_and_what_to_do() {
        let error = Error::new(ErrorKind::Config, "`tail` is invalid").context("eyrie.yaml").advise("correct `tail`");
        let text = "eyrie.yaml: `tail` is invalid. Nothing was changed.\n  Next: correct `tail`.";
        assert_eq!(error.to_string(), text);
        let error = Error::damaged("full/1", "size mismatch").context("object a");
        assert_eq!(error.what(), "object a: full/1 does not match its catalog record: size mismatch");
        let stored = storage::Error::new(storage::ErrorKind::Full, "no space left").context("disk");
        assert_eq!(Error::from(stored.clone()).to_string(), stored.to_string());
    }

    #[test]
    fn the_chain_of_sources_is_kept_and_shown_on_request() {
        let denied = std::io::Error::from(std::io::ErrorKind::PermissionDenied);
        let local = Error::local("write", Path::new("/data"), denied);
        let error = Error::new(ErrorKind::Request, "the target is unusable").caused_by(local).context("restore");

        let chain = std::iter::successors(std::error::Error::source(&error), |error| error.source());
        assert!(chain.last().unwrap().is::<std::io::Error>());
        assert_eq!(error.list_causes(), ["cannot write /data: permission denied", "permission denied"]);
    }

    #[test]
    fn advice_of_other_crates_is_the_next_step() {
        let taken = Error::from(refusal(Path::new("/data"), &Kind::Empty));
        assert_eq!(taken.to_string(), "/data is empty. Nothing was changed.\n  Next: check --data-dir.");
        let newer = Error::from(eyrie_catalog::index::decode_piece(b"{\"index\":99}\n").unwrap_err());
        assert_eq!(
            (newer.kind, newer.next_step(ArchiveFlags::NONE).as_str()),
            (ErrorKind::ArchiveNewer, "use the newer version of eyrie")
        );
    }
}
