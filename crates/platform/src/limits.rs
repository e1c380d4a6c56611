//! Sizes and time limits, with their reasons.

/// Time limit of one request to the API server. Without one, `kubectl` waits for ever for a server that hangs.
pub const REQUEST_TIMEOUT_FLAG: &str = "--request-timeout=60s";
/// Lines at the end of a tool's error output that a message repeats. The cause is in the last ones.
pub const ERROR_LINES_MAX: usize = 8;
/// Maximum length of a name in Kubernetes that is also used as a label or in DNS.
pub const NAME_BYTES_MAX: usize = 63;
/// Time in which the pod for the checks of `init` must start. It may have to pull its image.
pub const CHECK_POD_START_LIMIT: std::time::Duration = std::time::Duration::from_secs(240);
/// Seconds after which that pod ends by itself, if `init` was killed before it could delete it.
pub const CHECK_POD_LIFE_SECS: u32 = 900;
/// Pause between two queries of that pod's state; each starts a `kubectl`.
pub const CHECK_POD_POLL: std::time::Duration = std::time::Duration::from_secs(2);
/// Lines at the end of the agent's log that are shown when it does not work.
pub const AGENT_LOG_LINES: usize = 6;
