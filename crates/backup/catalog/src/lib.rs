//! Backup catalog: the contents of an archive, what can be restored from it, and what retention deletes.
//!
//! ```text
//! records ─▶ catalog ─▶ spans, verdict, resolve ─▶ restore plan
//!               │            assessment, verify plan
//!               └─▶ retention ─▶ expiry: write the record, then delete the files
//! ```
//! A snapshot chain, or chain, is a full snapshot with the change-log segments that continue it.
//!
//! Pure functions: no network, clock or cryptography, and no knowledge of the contents of snapshot files. The formats
//! are specified in docs/dev/format/archive.md.

pub mod assessment;
pub mod audit;
pub mod catalog;
pub mod codec;
pub mod default_restore;
pub mod encryption;
mod error;
mod hash;
pub mod holds;
pub mod ids;
pub mod index;
pub mod installations;
pub mod keys;
pub mod limits;
pub mod load;
pub mod loss;
pub mod merge;
pub mod names;
pub mod packs;
pub mod reach;
pub mod receipts;
pub mod record;
pub mod replica;
pub mod resolve;
pub mod restore;
pub mod retention;
pub mod rows;
mod shard;
pub mod spans;
pub mod verdict;
pub mod verify;
pub mod view;

pub use eyrie_basics::{FileHash, HashKind};

pub use self::{
    catalog::{Catalog, Damage, Draft, Fault, Reading, Start, Timeline},
    encryption::KeysNeeded,
    error::{Error, ErrorKind},
    hash::choose_hash_kind,
    ids::{ArchiveId, LivedMillis, Revision, Seq, Sha256, SourcePath, StoredPath, TimelineId, UnixMillis, WriterId},
    index::{Entry, Index, Line, ReferencedRange},
    installations::{Archived, Installation, Installations},
    load::{Load, Step},
    loss::{EarlierDrops, LossCause, LostData, SourceLoss},
    record::{Link, Record, RecordBody},
    resolve::{EndBound, PointInTime, PointNote, RecoveryPoint, RestoreRequest, Scope},
    retention::{ExpirePlan, Period, Policy, References},
    shard::Shard,
    spans::{Cause, MissingData, RecoverableRanges, RevisionPoint, RevisionRange, Span, UnrecoverableRange},
    verdict::{Completeness, Protection, Verdict},
};
