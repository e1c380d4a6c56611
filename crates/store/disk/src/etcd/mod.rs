//! etcd's data directory: import, adoption in place, conversion, and as the target of a restore.
//!
//! ```text
//! member/snap/db  ->  tables (bulk load)      \
//! member/wal/*    ->  commands (translated)  ->  applied on top  ->  an Eyrie data directory
//! ```
//! An import opens the source read-only, locks it against a running etcd and leaves it unchanged. Unsupported content
//! is rejected before anything is written.

mod adopt;
mod convert;
mod import;
mod kept;
pub(crate) mod members;
pub(crate) mod messages;
mod raft_files;
pub(crate) mod requests;
mod restore;
mod source;
pub(crate) mod translate;
pub(crate) mod wal;

pub use adopt::{Adopted, StagedAdoption, finish_adoption};
pub use convert::{Converted, convert};
pub use import::Imported;
pub use kept::refuse_later_use_by_etcd;
pub use restore::{refuse_wal_dir, restore};
pub use source::EtcdDir;
