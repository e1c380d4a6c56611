//! The configuration of one member. All values are parsed and validated by the caller.

use std::path::PathBuf;
use std::time::Duration;

pub mod auth;
mod release;
mod timeouts;

use eyrie_disk::datadir::{DataDir, Kind};

pub use self::auth::{AuthSettings, JwtSettings, TokenKind};
pub use self::release::EtcdRelease;
pub(crate) use self::timeouts::PeerTimeouts;

/// A URL that the member listens on or advertises.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Url {
    /// `https` or `unixs`.
    pub tls: bool,
    /// `host:port`, or the path of a unix socket.
    pub address: Address,
}

/// The address in a URL.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Address {
    /// Host (IP or name) and port.
    Tcp(String, u16),
    /// A unix socket.
    Unix(PathBuf),
}

impl std::fmt::Display for Url {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match &self.address {
            Address::Tcp(host, port) => {
                let scheme = if self.tls { "https" } else { "http" };
                if host.contains(':') {
                    write!(f, "{scheme}://[{host}]:{port}")
                } else {
                    write!(f, "{scheme}://{host}:{port}")
                }
            }
            Address::Unix(path) => write!(f, "{}://{}", if self.tls { "unixs" } else { "unix" }, path.display()),
        }
    }
}

/// Automatic compaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AutoCompaction {
    /// None.
    Off,
    /// Keep the history of this period.
    Periodic(Duration),
    /// Keep this many revisions.
    Revision(i64),
}

/// Certificates for clients or for peers, and which of theirs are accepted.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TlsConfig {
    /// This side's certificate with its chain.
    pub cert_file: Option<PathBuf>,
    /// The private key of `cert_file`.
    pub key_file: Option<PathBuf>,
    /// The certificate for outgoing connections; `None`: `cert_file`.
    pub client_cert_file: Option<PathBuf>,
    /// The private key of `client_cert_file`.
    pub client_key_file: Option<PathBuf>,
    /// Require a client certificate.
    pub client_cert_auth: bool,
    /// CA certificates for verifying the other side. Setting it requires client certificates, too.
    pub trusted_ca_file: Option<PathBuf>,
    /// Certificate revocation list.
    pub crl_file: Option<PathBuf>,
    /// Common names that are accepted; all, if this and `allowed_hostnames` are empty.
    pub allowed_cns: Vec<String>,
    /// Host names of which an accepted certificate must match one.
    pub allowed_hostnames: Vec<String>,
    /// Do not check that a peer's certificate matches its source address.
    pub skip_client_san_verification: bool,
    /// Generate a certificate if none is given.
    pub auto: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum TlsVersion {
    /// 1.2
    Tls12,
    /// 1.3
    Tls13,
}

/// TLS settings for clients and peers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TlsBounds {
    /// The minimum version; `None`: 1.2.
    pub min: Option<TlsVersion>,
    /// The maximum version; `None`: 1.3.
    pub max: Option<TlsVersion>,
    /// Allowed TLS 1.2 cipher suites by Go's names; empty: all secure ones.
    pub cipher_suites: Vec<String>,
    /// Validity of generated certificates.
    pub self_signed_cert_validity_years: u32,
}

impl Default for TlsBounds {
    fn default() -> Self {
        Self { min: None, max: None, cipher_suites: Vec::new(), self_signed_cert_validity_years: 1 }
    }
}

/// The settings of one member.
#[derive(Debug, Clone)]
pub struct Config {
    /// Human-readable name of this member.
    pub name: String,
    /// The data directory.
    pub data_dir: PathBuf,
    /// A separate directory for the WAL.
    pub wal_dir: Option<PathBuf>,
    /// Listeners for clients.
    pub listen_client_urls: Vec<Url>,
    /// Separate listeners for HTTP/JSON; if empty, the client URLs serve it, too.
    pub listen_client_http_urls: Vec<Url>,
    /// Listeners for peers.
    pub listen_peer_urls: Vec<Url>,
    /// Additional listeners for /metrics and /health.
    pub listen_metrics_urls: Vec<Url>,
    /// The client URLs published to clients, as typed.
    pub advertise_client_urls: Vec<String>,
    /// The peer URLs published to the other members, as typed.
    pub initial_advertise_peer_urls: Vec<String>,
    /// The initial members: name and peer URL, as typed, in order.
    pub initial_cluster: Vec<(String, String)>,
    /// Part of the input for the cluster and member ids.
    pub initial_cluster_token: String,
    /// `existing`: join a running cluster instead of bootstrapping one.
    pub initial_cluster_existing: bool,
    /// Reject membership changes that would lose the quorum.
    pub strict_reconfig_check: bool,
    /// Maximum number of learners.
    pub max_learners: usize,
    /// Start as a single-member cluster without the other members.
    pub force_new_cluster: bool,
    /// Raft tick.
    pub heartbeat_interval: Duration,
    /// Raft election timeout.
    pub election_timeout: Duration,
    /// Log entries kept behind the applied index before the log is truncated.
    pub snapshot_count: u64,
    /// 0: the default of 2 GiB; negative: no quota.
    pub quota_backend_bytes: i64,
    /// Maximum number of operations in one transaction.
    pub max_txn_ops: usize,
    /// Maximum size of one request in bytes.
    pub max_request_bytes: usize,
    /// Maximum number of concurrent streams on one connection.
    pub max_concurrent_streams: u32,
    /// Automatic compaction.
    pub auto_compaction: AutoCompaction,
    /// Interval of progress notifications for idle watchers that requested them.
    pub watch_progress_notify_interval: Duration,
    /// Revisions removed in one compaction step.
    pub compaction_batch_limit: usize,
    /// Pause between compaction steps.
    pub compaction_sleep_interval: Duration,
    /// Maximum delay before staged changes are committed to the tables; `None` adapts it to the load.
    pub backend_batch_interval: Option<Duration>,
    /// Serve the JSON gateway.
    pub enable_grpc_gateway: bool,
    /// Add histograms of request durations.
    pub extensive_metrics: bool,
    /// Allowed CORS origins; `*` for all.
    pub cors: Vec<String>,
    /// Allowed Host headers; `*` for all.
    pub host_whitelist: Vec<String>,
    /// The web sites whose pages may send requests.
    pub sites: eyrie_api::sites::Sites,
    /// If set, clients must be processes of this user or of root, on this machine.
    pub only_user: Option<u32>,
    /// Authentication.
    pub auth: AuthSettings,
    /// Requests that take longer are logged.
    pub warning_apply_duration: Duration,
    /// Interval of server pings.
    pub grpc_keepalive_interval: Duration,
    /// How long the server waits for the response to a ping.
    pub grpc_keepalive_timeout: Duration,
    /// Disable fsync (tests only; loses data on power failure).
    pub unsafe_no_fsync: bool,
    /// Verify all tables at start.
    pub initial_corrupt_check: bool,
    /// Interval for verifying all tables; zero: never.
    pub corrupt_check_time: Duration,
    /// Interval for comparing the members' digests; zero: never.
    pub digest_time: Duration,
    /// Rebuild a member with corrupt data automatically from the others.
    pub self_repair: bool,
    /// Found, join and remove members automatically, as `initial_cluster` says. Needs [`crate::Server::prepare`].
    pub auto_membership: bool,
    /// The environment asks for Bitnami's snapshots, which nothing takes. A metric tells `doctor`.
    pub ignores_disaster_recovery: bool,
    /// Adopt the data of an etcd in the data directory. Needs [`crate::Server::prepare`].
    pub adopt_data: bool,
    /// The etcd release that is reported to clients and peers.
    pub etcd_release: EtcdRelease,
    /// Certificates for clients.
    pub client_tls: TlsConfig,
    /// Certificates for peers.
    pub peer_tls: TlsConfig,
    /// TLS versions and cipher suites for both.
    pub tls: TlsBounds,
    /// Maximum number of open files; limits the connections.
    pub open_files: usize,
    /// Threads that serve clients; 0: one per core.
    pub request_threads: usize,
    /// Returns unused memory of the calling thread to the system; called periodically by each thread. Supplied by the
    /// binary, which selects the allocator.
    pub release_memory: fn(),
}

impl Config {
    /// The quota in bytes, with the default for 0; negative when there is none.
    pub(crate) fn quota_setting(&self) -> i64 {
        if self.quota_backend_bytes == 0 { crate::limits::QUOTA_BYTES_DEFAULT } else { self.quota_backend_bytes }
    }

    /// Time limit of a request: 5 s plus two election timeouts, as in etcd.
    pub(crate) fn request_timeout(&self) -> Duration {
        Duration::from_secs(5) + 2 * self.election_timeout
    }

    /// What the data directory contains, with the log that `--wal-dir` names.
    pub(crate) fn inspect_data_dir(&self) -> Result<Kind, eyrie_disk::Error> {
        DataDir::inspect_with_log(&self.data_dir, self.wal_dir.as_deref())
    }

    /// Time limits between members.
    pub(crate) fn peer_timeouts(&self) -> PeerTimeouts {
        PeerTimeouts::of(self.election_timeout)
    }

    /// Whether this member may be rebuilt from others, if there are any.
    pub(crate) fn may_self_repair(&self) -> bool {
        self.self_repair && !self.force_new_cluster
    }

    /// The number of threads that serve clients.
    pub(crate) fn client_workers(&self) -> usize {
        let cores = || std::thread::available_parallelism().map_or(1, usize::from);
        if self.request_threads == 0 { cores() } else { self.request_threads }
    }
}

impl Default for Config {
    fn default() -> Self {
        let client = || Url { tls: false, address: Address::Tcp("localhost".into(), 2379) };
        let peer = || Url { tls: false, address: Address::Tcp("localhost".into(), 2380) };
        Self {
            name: "default".into(),
            data_dir: "default.etcd".into(),
            wal_dir: None,
            listen_client_urls: vec![client()],
            listen_client_http_urls: vec![],
            listen_peer_urls: vec![peer()],
            listen_metrics_urls: vec![],
            advertise_client_urls: vec!["http://localhost:2379".into()],
            initial_advertise_peer_urls: vec!["http://localhost:2380".into()],
            initial_cluster: vec![("default".into(), "http://localhost:2380".into())],
            initial_cluster_token: "etcd-cluster".into(),
            initial_cluster_existing: false,
            strict_reconfig_check: true,
            max_learners: 1,
            force_new_cluster: false,
            heartbeat_interval: Duration::from_millis(100),
            election_timeout: Duration::from_millis(1000),
            snapshot_count: 100_000,
            quota_backend_bytes: 0,
            max_txn_ops: 128,
            max_request_bytes: 1_572_864,
            max_concurrent_streams: u32::MAX,
            auto_compaction: AutoCompaction::Off,
            watch_progress_notify_interval: Duration::from_secs(600),
            compaction_batch_limit: 1000,
            compaction_sleep_interval: Duration::from_millis(10),
            backend_batch_interval: None,
            enable_grpc_gateway: true,
            extensive_metrics: false,
            cors: vec!["*".into()],
            host_whitelist: vec!["*".into()],
            sites: eyrie_api::sites::Sites::Any,
            only_user: None,
            auth: AuthSettings::default(),
            warning_apply_duration: Duration::from_millis(100),
            grpc_keepalive_interval: Duration::from_secs(2 * 60 * 60),
            grpc_keepalive_timeout: Duration::from_secs(20),
            unsafe_no_fsync: false,
            initial_corrupt_check: false,
            corrupt_check_time: Duration::ZERO,
            digest_time: Duration::from_secs(600),
            self_repair: true,
            auto_membership: false,
            ignores_disaster_recovery: false,
            adopt_data: false,
            etcd_release: EtcdRelease::DEFAULT,
            client_tls: TlsConfig::default(),
            peer_tls: TlsConfig::default(),
            tls: TlsBounds::default(),
            open_files: 1024,
            request_threads: 0,
            release_memory: || {},
        }
    }
}
