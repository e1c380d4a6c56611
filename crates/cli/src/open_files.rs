//! The limit on open files of this process.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// The usual default, for systems that report no limit.
const COMMON_DEFAULT: u64 = 1024;

/// Raises the soft limit to the hard limit, as Go programs do, and returns it.
pub(crate) fn allowed() -> usize {
    let limit = getrlimit(Resource::Nofile);
    let raised = Rlimit { current: limit.maximum, maximum: limit.maximum };
    let limit = setrlimit(Resource::Nofile, raised).map_or(limit, |()| raised);
    usize::try_from(limit.current.unwrap_or(COMMON_DEFAULT)).unwrap_or(usize::MAX)
}
