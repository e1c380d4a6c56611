//! The rules of `eyrie init`: which archive and keys the agent gets, whether its connections work, and whether it may start.
//!
//! [`prepare()`] applies these rules in order. `eyrie_deployment::init` finds Milvus, and installs the agent.

mod access;
pub mod archive;
mod checks;
mod findings;
pub mod keys;
pub mod plan;
mod prepare;
mod untested;

use eyrie_deployment::{Error, ErrorKind};

pub use self::access::LOGIN_ADVICE;
pub use self::checks::run_checks;
pub use self::findings::{Checks, Findings};
pub use self::prepare::{Frontend, InitRequest, Note, Prepared, draft_files, prepare};

/// The error for a request that `init` refuses.
pub fn invalid(cause: impl Into<String>, next: impl Into<String>) -> Error {
    Error::new(ErrorKind::Unsupported, cause).advise(next.into())
}
