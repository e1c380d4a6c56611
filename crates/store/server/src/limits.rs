//! The limits of the server, each with its reason.

use std::time::Duration;

/// Requests that may wait for the log; more are rejected with `too many requests` (etcd's figure).
pub(crate) const PROPOSALS_WAITING_MAX: usize = 5_000;
/// Proposals passed to Raft in one round: limits the duration of one write and sync.
pub(crate) const PROPOSALS_PER_BATCH_MAX: usize = 2_048;
/// Bytes passed to Raft in one round, for the same reason.
pub(crate) const PROPOSAL_BYTES_PER_BATCH_MAX: usize = 8 << 20;
/// Items in one round up to which the member counts as idle: then the I/O thread that received them runs the raft loop.
pub(crate) const QUIET_BATCH_MAX: usize = 4;
/// Quiet rounds in a row after a larger one, before a client thread syncs the log again. A busy member has single ones, too.
pub(crate) const QUIET_ROUNDS_MIN: usize = 8;
/// An iteration of the raft loop on an I/O thread that takes longer shows a slow disk: many times the usual sync.
pub(crate) const IO_ITERATION_MAX: Duration = Duration::from_millis(50);
/// How long I/O threads leave the log to the raft thread after that.
pub(crate) const SLOW_DISK_PAUSE: Duration = Duration::from_secs(10);
/// An I/O thread that has been in an iteration for longer counts as stalled: it gets no new connections, and leases do not
/// expire.
pub(crate) const IO_ITERATION_STALLED: Duration = Duration::from_millis(500);
/// Bytes of entries that may wait for their commit or for the apply thread; beyond it the log does not grow. A small entry
/// counts as a quarter of a KiB, so that applying all takes about a second.
pub(crate) const BACKLOG_BYTES_MAX: u64 = 32 << 20;
/// Steps of consensus that may wait for a write to the log: some MiB, and about an hour of heartbeats.
pub(crate) const LOG_STEPS_IN_FLIGHT_MAX: usize = 50_000;
/// Bytes that may wait for the log's disk; beyond it entries from the leader are dropped, and it sends them again.
pub(crate) const LOG_BYTES_IN_FLIGHT_MAX: u64 = 64 << 20;
/// How often a write to a full disk is retried.
pub(crate) const FULL_DISK_RETRY: Duration = Duration::from_millis(200);
/// Commands applied under one lock of the state, so that readers wait for microseconds only.
pub(crate) const COMMANDS_PER_LOCK_MAX: usize = 64;
/// How much larger than `max_request_bytes` a request may be on the wire (etcd's figure).
pub(crate) const GRPC_OVERHEAD_BYTES: usize = 512 * 1024;
/// Messages of the largest size that one connection may be sending at once. Clients send those of all their calls in
/// turns, so this is far more than they need.
pub(crate) const UNFINISHED_MESSAGES_MAX: usize = 256;
/// Conditions and operations of a transaction at all depths, unless `--max-txn-ops` allows more on one level. Decoded, each
/// takes a hundred times its least size on the wire.
pub(crate) const TXN_PARTS_MAX: usize = 65_536;
/// Size of a response (etcd's figure).
pub(crate) const RESPONSE_BYTES_MAX: usize = i32::MAX as usize;
/// Bytes of large responses that may wait for the client of one connection; further large reads wait.
pub(crate) const UNSENT_BYTES_MAX: usize = 64 << 20;
/// Keys that a read may visit on a client thread: about a tenth of a millisecond.
pub(crate) const SHORT_READ_KEYS_MAX: usize = 256;
/// Bytes that a client thread reads or encodes for one request, for the same reason.
pub(crate) const SHORT_READ_BYTES_MAX: usize = 256 * 1024;
/// Bytes that a client thread converts to or from JSON at once, which is much slower.
pub(crate) const SHORT_JSON_BYTES_MAX: usize = 16 * 1024;
/// After this time a long transaction lets waiting reads run before its next range.
pub(crate) const LONG_READ_TURN: Duration = Duration::from_millis(10);
/// Snapshots that clients download at once: each has a thread and two mebibytes of messages.
pub(crate) const SNAPSHOT_STREAMS_MAX: usize = 32;
/// Defragmentations and hashes that run or wait for each other; further ones wait without a thread.
pub(crate) const BACKGROUND_JOBS_MAX: usize = 16;
/// Keys of a range stream visited under one lock of the state, so that writes wait for microseconds only.
pub(crate) const RANGE_PART_KEYS: usize = 512;
/// Bytes of records after which a message of a range stream ends: some tenths of a millisecond of work on the thread that
/// also serves other clients. With the largest value, a message is still below the usual limit of clients (4 MiB).
pub(crate) const RANGE_PART_BYTES: usize = 256 * 1024;
/// How long compaction keeps the revision of a range stream: enough for the largest stores, while a client that does not
/// read cannot keep old revisions on the disk.
pub(crate) const REVISION_PINNED_MAX: Duration = Duration::from_secs(120);
/// How often a delayed compaction checks whether it can begin.
pub(crate) const COMPACTION_DELAY_CHECK: Duration = Duration::from_millis(20);
/// Compactions whose hash is remembered, as in etcd.
pub(crate) const COMPACTION_HASHES_MAX: usize = 10;
/// The hashes that are computed at once, each by a thread.
pub(crate) const COMPACTION_HASHES_RUNNING_MAX: usize = 3;
/// Size of one message in a snapshot stream: four times etcd's, which saves its client a quarter of the work.
pub(crate) const SNAPSHOT_CHUNK_BYTES: usize = 128 * 1024;
/// Like `SNAPSHOT_CHUNK_BYTES`, but while entries are applied: etcd's size. The thread that sends the waiting messages also
/// serves puts.
pub(crate) const SNAPSHOT_CHUNK_BYTES_BUSY: usize = 32 * 1024;
/// The default quota: 2 GiB (etcd's figure).
pub(crate) const QUOTA_BYTES_DEFAULT: i64 = 2 * 1024 * 1024 * 1024;
/// Maximum TTL of a lease in seconds (etcd's figure).
pub(crate) const LEASE_TTL_SECS_MAX: i64 = 9_000_000_000;
/// Interval of the check for expired leases (etcd's figure).
pub(crate) const LEASE_TICK: Duration = Duration::from_millis(500);
/// Leases revoked in one tick (etcd's figure: 1000 per second).
pub(crate) const LEASES_REVOKED_PER_TICK_MAX: usize = 500;
/// How often the remaining TTL of long leases is persisted, and which TTL counts as long (etcd's figures).
pub(crate) const LEASE_CHECKPOINT_INTERVAL: Duration = Duration::from_secs(300);
/// Leases in one checkpoint command (etcd's figure).
pub(crate) const LEASES_PER_CHECKPOINT_MAX: usize = 1_000;
/// Interval of automatic compaction by revision (etcd's figure).
pub(crate) const REVISION_COMPACTION_INTERVAL: Duration = Duration::from_secs(300);
/// Backlog of the listeners: connections that wait to be accepted.
pub(crate) const ACCEPT_BACKLOG: i32 = 1024;
/// Accepted connections that may wait for a client I/O thread; beyond it the acceptor waits.
pub(crate) const CONNECTIONS_ASSIGNED_MAX: usize = 256;
/// Upper limit for the configurable number of streams per connection, since each stream costs memory.
pub(crate) const STREAMS_PER_CONNECTION_MAX: u32 = 16_384;
/// Maximum number of client connections. An idle one costs about 30 KiB, so this is about half a gibibyte.
pub(crate) const CONNECTIONS_MAX: usize = 16_384;
/// File descriptors reserved for other uses than client connections: log, tables, snapshots, listeners, peers.
pub(crate) const FILES_RESERVED: usize = 128;
/// Pending connections per client I/O thread: those that have not sent anything yet.
pub(crate) const PENDING_CONNECTIONS_MAX: usize = 1_024;
/// After this time a pending connection can be evicted in favour of a new one: much longer than a normal handshake.
pub(crate) const PENDING_IDLE_MIN: Duration = Duration::from_secs(1);
/// Time limit for a TLS handshake.
pub(crate) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Time limit for the first byte of a connection.
pub(crate) const FIRST_BYTE_TIMEOUT: Duration = Duration::from_secs(30);
/// Time limit for the headers of an HTTP/1 request.
pub(crate) const HEAD_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum size of a request's headers: many times the usual size, including tokens.
pub(crate) const HEAD_BYTES_MAX: usize = 64 << 10;
/// Rejected handshakes logged per interval, so that clients cannot fill the disk with log lines.
pub(crate) const REJECTIONS_LOGGED_MAX: u32 = 10;
/// The interval for [`REJECTIONS_LOGGED_MAX`].
pub(crate) const REJECTIONS_LOGGED_INTERVAL: Duration = Duration::from_secs(10);
/// A certificate that expires sooner is logged at start.
pub(crate) const CERTIFICATE_WARNING: Duration = Duration::from_secs(30 * 24 * 60 * 60);
/// How often a thread returns unused memory to the system.
pub(crate) const RELEASE_MEMORY_INTERVAL: Duration = Duration::from_secs(2);
/// How long running calls may take to complete at shutdown: much longer than a healthy cluster needs, and shorter than
/// the usual time limit before a process is killed.
pub(crate) const GRACE: Duration = Duration::from_secs(5);
/// How long clients may take after that to receive the error that the member has stopped.
pub(crate) const LAST_RESPONSES: Duration = Duration::from_secs(1);
/// Log entries kept on disk behind the tables, for followers that are behind.
pub(crate) const LOG_ENTRIES_KEPT_MAX: u64 = 4_000;
/// Cache of table pages; all others are only in the system's page cache.
pub(crate) const TABLE_CACHE_BYTES: usize = 16 << 20;
/// Passwords hashed or compared concurrently: each takes a core for tens of milliseconds.
pub(crate) const PASSWORDS_AT_ONCE_MAX: usize = 2;
/// Passwords that may wait for that, about two seconds of work; more are rejected with `too many requests`.
pub(crate) const PASSWORDS_WAITING_MAX: usize = 64;
/// The least time that a request waits for a token whose log entry is not applied here yet.
pub(crate) const TOKEN_WAIT: Duration = Duration::from_secs(1);
/// Bytes that may wait to be sent to one peer; further messages are dropped, and Raft sends them again later.
pub(crate) const PEER_QUEUE_BYTES_MAX: usize = 32 << 20;
/// Maximum size of a message to a peer that combines several Raft messages to reduce the overhead.
pub(crate) const PEER_BATCH_BYTES: usize = 2 << 20;
/// Messages from peers that may wait for the raft thread; beyond it their streams are not read.
pub(crate) const PEER_ITEMS_WAITING_MAX: usize = 4_096;
/// Size of a request on the peer port, and of the message with which a stream identifies its sender.
pub(crate) const PEER_REQUEST_BYTES_MAX: usize = 256 * 1024;
/// Unfinished requests that one connection of a peer may be sending at once.
pub(crate) const PEER_UNFINISHED_REQUESTS_MAX: usize = 16;
/// Size of a message from an identified member: the highest `--max-request-bytes` and a batch. It does not follow this
/// member's setting, since the sender may have another one, and logs and snapshots keep what was once accepted.
pub(crate) const PEER_MESSAGE_BYTES_MAX: usize = (512 + 16) << 20;
/// Connections to the peer port: a few for each of seven members, and tools.
pub(crate) const PEER_CONNECTIONS_MAX: usize = 128;
/// The least time limit for connecting to a peer, and for its silence (etcd's figure for both).
pub(crate) const PEER_TIMEOUT_MIN: Duration = Duration::from_secs(5);
/// The least time limit for a peer's list of members.
pub(crate) const PEER_ASK_TIMEOUT_MIN: Duration = Duration::from_secs(2);
/// Maximum pause between two rounds in which a new member introduces itself: it delays the start of a cluster.
pub(crate) const INTRODUCTION_PAUSE_MAX: Duration = Duration::from_millis(200);
/// Minimum pause between two attempts to connect to a peer.
pub(crate) const PEER_DIAL_PAUSE_MIN: Duration = Duration::from_millis(20);
/// Maximum pause between two attempts to connect to a peer.
pub(crate) const PEER_DIAL_PAUSE_MAX: Duration = Duration::from_millis(500);
/// How often the round-trip time to a peer is measured.
pub(crate) const PEER_PING_INTERVAL: Duration = Duration::from_secs(1);
/// Chunks of a snapshot that may wait between reading and sending, or between receiving and writing.
pub(crate) const SNAPSHOT_PIECES_WAITING_MAX: usize = 8;
/// How long a sender tries to resume an interrupted snapshot transfer. A restarted receiver has lost its part, and gets
/// a newer snapshot.
pub(crate) const SNAPSHOT_RESUME_MAX: Duration = Duration::from_secs(30);
/// How often the sender requests the received length meanwhile.
pub(crate) const SNAPSHOT_RESUME_PAUSE: Duration = Duration::from_millis(200);
/// How long an incomplete snapshot is kept without a connection: longer than a sender tries to resume.
pub(crate) const SNAPSHOT_PART_KEPT: Duration = Duration::from_secs(60);
/// Time limit for closing an interrupted connection, after which the received length is known.
pub(crate) const SNAPSHOT_DISCONNECT_MAX: Duration = Duration::from_secs(2);
/// Pause of the acceptor after an error such as too many open files.
pub(crate) const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// Reads that may wait for a read index; each is an open request, which costs far more memory than its entry here.
pub(crate) const READERS_WAITING_MAX: usize = 100_000;
/// How long a voter must be connected to count as healthy for membership changes (etcd's figure).
pub(crate) const HEALTHY_AFTER: Duration = Duration::from_secs(5);
/// How long an unlisted member must be down before it is removed: longer than a broken connection takes to return.
pub(crate) const SURPLUS_DOWN_FOR: Duration = Duration::from_secs(5);
/// How often a member checks whether it can be promoted, or an unlisted one removed.
pub(crate) const MEMBERSHIP_CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// How often a member without data reads the archive again: each time costs requests to a bucket.
pub(crate) const ARCHIVE_CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// How often a member without data repeats why it waits, so that the end of its log shows it.
pub(crate) const WAIT_LOGGED_INTERVAL: Duration = Duration::from_secs(60);
/// The least time that a removed member continues, so that others learn of the removal from it (etcd's figure).
pub(crate) const REMOVED_GRACE: Duration = Duration::from_secs(1);
