//! What Eyrie itself keeps below Milvus's root path. Milvus never looks there, and none of it is archived.

/// The folder that keeps overwritten files.
pub const REPLACED: &str = "eyrie-replaced";

/// How the name of a restore's receipt begins.
pub const RECEIPT: &str = "eyrie-restore-shard-";

/// The folder in which restores record the objects that they have written.
pub(super) const RESTORED: &str = "eyrie-restored";

/// How each of these names begins.
pub const OWN_NAMES: [&str; 3] = [REPLACED, RECEIPT, RESTORED];
