//! Why collections are not flushed, and what an operator can do.

use eyrie_archive::wording::{duration, plural};
use eyrie_catalog::record::Collection;
use eyrie_milvus_formats::census::{IDLE_CHECKPOINT_AGE_MAX_MS, WriteState};
use eyrie_milvus_formats::logical::names::DEFAULT_DATABASE;

/// Collections that a sentence names; the others are counted.
const COLLECTIONS_NAMED: usize = 3;

/// Kinds of failures, the worst first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum FailureKind {
    /// The password or a certificate can't be read.
    Settings,
    /// Milvus does not respond.
    Unreachable,
    /// Milvus rejects the login or its permissions.
    Denied,
    /// Milvus does not have the collection, or has another one of that name.
    OtherMilvus,
    /// Milvus rejects the request.
    Refused,
    /// A request to flush was neither accepted nor finally rejected.
    TimedOut,
    /// The checkpoint does not advance.
    Stalled,
    /// Flushes may work, but deletes are noticed late.
    Uncounted,
}

/// A failure for one collection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failure {
    pub(crate) kind: FailureKind,
    /// What went wrong.
    pub cause: String,
}

/// The collections that have the worst kind of failure.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Trouble {
    /// The affected collections.
    pub collections: Vec<Collection>,
    /// The failure of the first affected collection.
    pub failure: Failure,
}

impl Failure {
    /// A failure with its cause.
    pub fn new(kind: FailureKind, cause: impl Into<String>) -> Self {
        Self { kind, cause: cause.into() }
    }
}

impl Trouble {
    /// `None` without failures.
    pub(super) fn worst(failures: &[(&WriteState, Failure)]) -> Option<Self> {
        let (_, failure) = failures.iter().min_by_key(|(_, failure)| failure.kind)?;
        let alike = failures.iter().filter(|(_, other)| other.kind == failure.kind);
        let collections = alike.map(|(state, _)| {
            let name =
                if state.name.database == DEFAULT_DATABASE { state.name.name.clone() } else { state.name.to_string() };
            Collection { id: state.id.0, name: Some(name) }
        });
        Some(Self { collections: collections.collect(), failure: failure.clone() })
    }

    /// This trouble with IDs only, as the other alarms about an encrypted archive have them.
    pub fn without_names(mut self) -> Self {
        for collection in &mut self.collections {
            collection.name = None;
        }
        self
    }

    /// A clause on what does not work.
    pub fn effect(&self) -> String {
        let named: Vec<String> = self.collections.iter().take(COLLECTIONS_NAMED).map(ToString::to_string).collect();
        let names = match self.collections.len() - named.len() {
            0 => named.join(", "),
            others => format!("{} and {}", named.join(", "), plural(others as u64, "other collection")),
        };
        match self.failure.kind {
            FailureKind::Stalled => format!("Milvus has not finished flushing {names}"),
            FailureKind::Uncounted => {
                format!("the backup detects deletes in {names} up to {} late", duration(IDLE_CHECKPOINT_AGE_MAX_MS))
            }
            _ => format!("{names} cannot be flushed"),
        }
    }

    /// The cause, without a final full stop.
    pub fn cause(&self) -> &str {
        self.failure.cause.trim_end_matches('.')
    }

    /// An imperative sentence without a final full stop.
    pub fn next_step(&self) -> &'static str {
        match self.failure.kind {
            FailureKind::Settings => "correct the file or the setting in the section `milvus`",
            FailureKind::Unreachable => {
                "check that Milvus is running, and that `milvus.address` and the TLS settings in the section `milvus` \
                 are correct"
            }
            FailureKind::Denied => {
                "set `milvus.user` and `milvus.password: !file PATH` (or `!env NAME`) for a Milvus user with the role \
                 admin, or with the privileges DescribeCollection and Flush"
            }
            FailureKind::OtherMilvus => {
                "set `milvus.address` to the Milvus that uses this etcd; if several Milvus instances use this etcd, \
                 select one with `milvus.root`"
            }
            FailureKind::Refused => "fix the cause; Milvus's log has details",
            FailureKind::TimedOut => {
                "check that Milvus is healthy, and check Milvus's setting `quotaAndLimits.flushRate`"
            }
            FailureKind::Stalled => {
                "read the log of Milvus's data nodes, and check that `milvus.address` does not point to a restored \
                 copy of Milvus"
            }
            FailureKind::Uncounted => {
                "check Milvus's query nodes. Check that `milvus.user` has the role admin or the privileges Query, \
                 GetStatistics and GetLoadState (in Milvus 2.3: Load). If `milvus.max-unflushed` is 80s or more, the \
                 backup does not count rows"
            }
        }
    }
}
