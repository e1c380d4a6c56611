//! The rules of `eyrie init`: which archive and keys the agent gets, whether its connections work, and whether it may start.
//!
//! `eyrie_deployment::init` finds Milvus, and installs the agent.

pub mod archive;
mod checks;
mod findings;
pub mod keys;
pub mod plan;
mod untested;

use eyrie_deployment::{Error, ErrorKind};

pub use self::checks::run_checks;
pub use self::findings::{Checks, Findings};

/// The error for a request that `init` refuses.
pub fn invalid(cause: impl Into<String>, next: impl Into<String>) -> Error {
    Error::new(ErrorKind::Unsupported, cause).advise(next)
}
