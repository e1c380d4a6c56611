//! Log, metrics and version.

pub mod log;
pub mod metrics;
pub(crate) mod rate_limit;
pub mod version;
