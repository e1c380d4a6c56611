//! Limits of a rescue, with their reasons.

/// By how much the revision is raised if writes may be lost: more than any store has written since, so that no
/// revision is used twice.
pub(super) const RAISE_REVISION: u64 = 1_000_000_000;

/// The unit in which disks lose data.
pub(super) const SECTOR_LEN: usize = 512;

/// The unit in which the kernel reports read errors, and the usual page size of both databases.
pub(super) const PAGE_LEN: usize = 4096;

/// Bytes per read of a file. After an error, they are read again page by page.
pub(super) const READ_LEN: usize = 1 << 20;

/// Levels of a tree that are followed. Real trees have fewer than ten; a damaged one must not overflow the stack.
pub(super) const TREE_DEPTH_MAX: usize = 32;

/// Versions of a database that are tried. Each is read completely, and older ones have lost most pages to reuse.
pub(super) const VERSIONS_MAX: usize = 4;

/// How many of the newest records that two histories share decide whether they are the same. Damage changes a few
/// records; another history differs in all of its newest ones.
pub(super) const COMPARED_RECORDS: usize = 32;

/// Fewer differences than this between a database and a log count as damage, not as two stores.
pub(super) const FOREIGN_DIFFERENCES_MIN: usize = 8;

/// TTL of a lease that was lost while keys are attached to it: that of Milvus's sessions.
pub(super) const LOST_LEASE_TTL_SECS: i64 = 60;

/// Damaged places that are named for each file. The others are counted.
pub(super) const NAMED_DAMAGE_MAX: usize = 3;

/// Keys that a report names. The others are counted.
pub(super) const NAMED_KEYS_MAX: usize = 100;
