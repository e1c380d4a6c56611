//! Limits of the state machine. All members must use the same values.

use std::time::Duration;

/// Longest TTL of a lease, in seconds.
pub const LEASE_TTL_SECS_MAX: i64 = 9_000_000_000;

/// Maximum number of learners in a cluster, regardless of each member's configuration: the leader replicates to all of
/// them.
pub const LEARNERS_MAX: usize = 16;

/// Maximum nesting depth of transactions. etcd limits it only by the number of operations; here it also bounds the
/// stack of recursive functions. The protobuf decoder already fails at half this depth.
pub const TXN_DEPTH_MAX: usize = 128;

/// Maximum number of simple tokens in memory: more than can be issued within the TTL of a token.
pub const SIMPLE_TOKENS_MAX: usize = 100_000;

/// Maximum clock difference between members for which tokens are valid on all of them.
pub const TOKEN_CLOCK_TOLERANCE: Duration = Duration::from_secs(300);

/// How often logins remove expired tokens. It takes a pass over all tokens, so not every login does it.
pub const TOKEN_CLEANUP_INTERVAL: Duration = Duration::from_secs(1);
