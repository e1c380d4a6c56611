//! What a rescue has found and recovered. The field names are those of the command's JSON output.

use serde::Serialize;

/// How much of the store was recovered, from best to worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Outcome {
    /// Every acknowledged write, verified by checksums or by a second copy.
    Complete,
    /// Nothing is known to be missing, but some keys come from etcd's database alone, which has no checksums.
    Unverified,
    /// The store as it was at the exact revision. Later writes may be missing.
    Earlier,
    /// A state that the store may never have had: writes are missing before others that were recovered.
    Partial,
}

/// The program that wrote a data directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum StoreFormat {
    /// etcd: bbolt and its write-ahead log.
    Etcd,
    Eyrie,
}

/// What was found in one directory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct DirectoryReport {
    /// As it was given.
    pub path: String,
    pub format: StoreFormat,
    /// The cluster's ID in hex, if a file still has it.
    pub cluster_id: Option<String>,
    /// The member's ID in hex, if a file still has it.
    pub member_id: Option<String>,
    /// The newest revision in its database, if that can be read.
    pub database_revision: Option<i64>,
    /// The first and the last entry that can be read in its log.
    pub log_entries: Option<(u64, u64)>,
    /// The damage, one sentence each.
    pub damage: Vec<String>,
}

/// The result of a rescue.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct RescueReport {
    /// How much was recovered.
    pub outcome: Outcome,
    /// Every write up to this revision is in the result. `None` if that is known of no revision.
    pub exact_revision: Option<i64>,
    /// The revision of the recovered data.
    pub recovered_revision: i64,
    /// The revision of the new store. If writes may be missing, it is raised, and history is compacted up to it.
    pub revision: i64,
    /// Number of keys.
    pub keys: usize,
    /// Number of keys from etcd's database that nothing else confirms.
    pub unverified_keys: usize,
    /// Number of leases.
    pub leases: usize,
    /// Number of users.
    pub users: usize,
    /// Number of roles.
    pub roles: usize,
    /// Whether the new store requires authentication.
    pub auth_enabled: bool,
    /// Whether the users are lost, and the old store may have required authentication.
    pub may_have_lost_login: bool,
    /// Number of voters of the old cluster; 0 if that is unknown.
    pub voters: usize,
    /// Number of applied entries that no directory records as committed.
    pub uncommitted_applied: usize,
    /// Number of such entries that were left out.
    pub uncommitted_left_out: usize,
    /// What is or may be missing, one sentence each. Empty if the outcome is complete.
    pub missing: Vec<String>,
    /// The first keys of which a write was skipped or is in doubt. Other keys can be affected, too.
    pub doubtful_keys: Vec<String>,
    /// Where the data came from, and what was changed in it.
    pub notes: Vec<String>,
    /// The directories that were read.
    pub directories: Vec<DirectoryReport>,
}
