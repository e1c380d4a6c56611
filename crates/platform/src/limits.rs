//! Sizes and time limits, with their reasons.

/// Time limit of one request to the API server. Without one, `kubectl` waits for ever for a server that hangs.
pub const REQUEST_TIMEOUT_FLAG: &str = "--request-timeout=60s";
/// Lines at the end of a tool's error output that a message repeats. The cause is in the last ones.
pub const ERROR_LINES_MAX: usize = 8;
/// Maximum length of a name in Kubernetes that is also used as a label or in DNS.
pub const NAME_BYTES_MAX: usize = 63;
