//! All flags of etcd 3.5 to 3.7 and their support. `--help` and docs/reference/store-flags.md are generated
//! from this table.
//!
//! Invariant: an unsupported flag that concerns security or replication is rejected, never ignored.
//! The file is long because it is a table.

#[derive(Debug)]
pub(crate) struct Flag {
    /// Name without the leading dashes.
    pub(crate) name: &'static str,
    /// Type of the value.
    pub(crate) kind: Kind,
    /// The default, as in etcd's help.
    pub(crate) default: &'static str,
    /// How it is supported.
    pub(crate) meaning: FlagSupport,
}

/// The type of a flag's value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// `true`, `false`, or the flag without a value.
    Bool,
    /// A signed integer.
    Int,
    /// An unsigned integer.
    Uint,
    /// `1h30m`, `100ms`.
    Duration,
    /// Any text.
    Text,
    /// Comma-separated URLs.
    Urls,
    /// Comma-separated words.
    List,
    /// One of these words.
    OneOf(&'static [&'static str]),
    /// Feature gates: `Name=true,Other=false`.
    Gates,
}

/// How a flag is supported.
#[derive(Debug)]
pub(crate) enum FlagSupport {
    /// Supported, with this description.
    Here(&'static str),
    /// Accepted without effect, for this reason, which is logged once.
    NoEffect(&'static str),
    /// The member does not start, unless the value is empty or one of `harmless`.
    Refused { harmless: &'static [&'static str], why: &'static str },
    /// The name of another flag in etcd 3.5.
    Older(&'static str),
    /// The flag of etcd 3.5 for this feature gate.
    Gate(&'static str),
}

/// A section of the table.
pub(crate) struct Section {
    /// The heading.
    pub(crate) title: &'static str,
    /// The flags in the order of etcd's help.
    pub(crate) flags: &'static [Flag],
}

/// Finds a flag by name.
pub(crate) fn find(name: &str) -> Option<&'static Flag> {
    all().find(|flag| flag.name == name)
}

/// All flags.
pub(crate) fn all() -> impl Iterator<Item = &'static Flag> {
    SECTIONS.iter().flat_map(|section| section.flags)
}

impl Flag {
    /// The name under which the value is stored.
    pub(crate) fn canonical(&self) -> &'static str {
        match self.meaning {
            FlagSupport::Older(new) => new,
            _ => self.name,
        }
    }

    /// Checks the file and directory paths in a value.
    ///
    /// # Errors
    /// The path has a `~` or a variable, which is not expanded: a directory of that name would be created.
    pub(crate) fn check_paths(&self, value: &str) -> Result<(), eyrie_text::Flaw> {
        match self.name {
            "log-outputs" => value.split(',').try_for_each(|path| eyrie_text::path(path.trim())),
            name if name.ends_with("-file") || name.ends_with("-dir") => eyrie_text::path(value),
            _ => Ok(()),
        }
    }

    /// The name of its environment variable.
    pub(crate) fn variable(&self) -> String {
        format!("ETCD_{}", self.name.to_uppercase().replace('-', "_"))
    }
}

const fn here(name: &'static str, kind: Kind, default: &'static str, what: &'static str) -> Flag {
    Flag { name, kind, default, meaning: FlagSupport::Here(what) }
}
const fn no_effect(name: &'static str, kind: Kind, default: &'static str, why: &'static str) -> Flag {
    Flag { name, kind, default, meaning: FlagSupport::NoEffect(why) }
}
const fn refused(
    name: &'static str,
    kind: Kind,
    default: &'static str,
    harmless: &'static [&'static str],
    why: &'static str,
) -> Flag {
    Flag { name, kind, default, meaning: FlagSupport::Refused { harmless, why } }
}
const fn older(name: &'static str, kind: Kind, default: &'static str, new: &'static str) -> Flag {
    Flag { name, kind, default, meaning: FlagSupport::Older(new) }
}
const fn gate(name: &'static str, default: &'static str, gate: &'static str) -> Flag {
    Flag { name, kind: Kind::Bool, default, meaning: FlagSupport::Gate(gate) }
}

const NO_DISCOVERY: &str =
    "the discovery service is not supported; list the members with --initial-cluster or --discovery-srv";
const NO_PROXY: &str = "there is no v2 proxy; run a member, or connect clients to one directly";
const NO_PROXY_TIMES: &str = "there is no v2 proxy";
const NO_TRACING: &str = "there is no OpenTelemetry exporter";
const FIXED: &str = "not adjustable";
const LEGACY: &str = "ignored by etcd 3.5 too";

use Kind::{Bool, Duration, Gates, Int, List, OneOf, Text, Uint, Urls};

/// All flags by section.
pub(crate) const SECTIONS: &[Section] = &[
    Section {
        title: "Member",
        flags: &[
            here("name", Text, "default", "human-readable name of this member"),
            here("data-dir", Text, "${name}.etcd", "data directory"),
            here("wal-dir", Text, "", "directory for the write-ahead log, preferably on a separate disk"),
            here(
                "snapshot-count",
                Uint,
                "100000",
                "applied log entries to keep for members that are behind; at most 4000 are kept",
            ),
            here("heartbeat-interval", Uint, "100", "heartbeat interval (raft tick) in milliseconds"),
            here(
                "election-timeout",
                Uint,
                "1000",
                "election timeout in milliseconds; also determines request timeouts and the minimum lease TTL",
            ),
            no_effect(
                "initial-election-tick-advance",
                Bool,
                "true",
                "the first election always waits for the full timeout",
            ),
            here("listen-peer-urls", Urls, "http://localhost:2380", "URLs to listen on for other members"),
            here(
                "listen-client-urls",
                Urls,
                "http://localhost:2379",
                "URLs to listen on for clients: gRPC, JSON and HTTP",
            ),
            here(
                "listen-client-http-urls",
                Urls,
                "",
                "URLs to listen on for JSON and HTTP, instead of the client URLs",
            ),
            no_effect("max-snapshots", Uint, "5", "only the newest snapshot is needed and kept"),
            no_effect("max-wals", Uint, "5", "log files are deleted as soon as they are not needed"),
            here(
                "quota-backend-bytes",
                Int,
                "0",
                "database size in bytes that raises the NOSPACE alarm; 0 means 2 GiB, a negative value no quota",
            ),
            no_effect(
                "backend-bbolt-freelist-type",
                OneOf(&["", "array", "map"]),
                "map",
                "the storage engine is not bbolt",
            ),
            here(
                "backend-batch-interval",
                Duration,
                "",
                "maximum time before logged changes are committed to the database; the default is 1s, and 100ms under load",
            ),
            no_effect("backend-batch-limit", Int, "0", "batches are limited by bytes"),
            here("max-txn-ops", Uint, "128", "maximum number of operations in a transaction"),
            here("max-request-bytes", Uint, "1572864", "maximum size of a request in bytes"),
            here(
                "max-concurrent-streams",
                Uint,
                "4294967295",
                "maximum number of concurrent gRPC streams per connection",
            ),
            no_effect("grpc-keepalive-min-time", Duration, "5s", "pings are accepted at any rate"),
            here(
                "grpc-keepalive-interval",
                Duration,
                "2h0m0s",
                "interval of server pings to idle clients; 0 disables them",
            ),
            here(
                "grpc-keepalive-timeout",
                Duration,
                "20s",
                "time to wait for the response to a ping before the connection is closed",
            ),
            no_effect(
                "socket-reuse-port",
                Bool,
                "false",
                "two processes on the same port would be two separate stores",
            ),
            no_effect("socket-reuse-address", Bool, "false", "always set"),
            here("enable-grpc-gateway", Bool, "true", "serve the JSON gateway under /v3"),
            no_effect("raft-read-timeout", Duration, "5s", "always 5s"),
            no_effect("raft-write-timeout", Duration, "5s", "always 5s"),
        ],
    },
    Section {
        title: "Clustering",
        flags: &[
            here(
                "initial-advertise-peer-urls",
                Urls,
                "http://localhost:2380",
                "peer URLs advertised to the other members; determines the member ID",
            ),
            here(
                "initial-cluster",
                Text,
                "${name}=${initial-advertise-peer-urls}",
                "all initial members, including this one; ignored once data exists",
            ),
            here(
                "initial-cluster-state",
                OneOf(&["new", "existing"]),
                "new",
                "`existing` joins a running cluster, after `etcdctl member add`; ignored once data exists",
            ),
            here("initial-cluster-token", Text, "etcd-cluster", "token that determines the cluster ID and member IDs"),
            here(
                "auto-membership",
                Bool,
                "false",
                "create the cluster, and add, replace and remove members automatically, according to \
                 `initial-cluster`; a member without data waits unless it can join or all members are empty (not in \
                 etcd)",
            ),
            here(
                "backup-config-file",
                Text,
                "",
                "with `auto-membership`: the backup's eyrie.yaml; no cluster is created while the archive has a backup \
                 or cannot be read (not in etcd)",
            ),
            here(
                "own-user-only",
                Bool,
                "false",
                "accept only clients of this user and of root on this machine, and no peers (not in etcd)",
            ),
            here(
                "adopt-data",
                Bool,
                "false",
                "convert the data of an etcd in the data directory, keep its files in `before-adoption`, and never \
                 create an empty cluster (not in etcd)",
            ),
            here(
                "advertise-client-urls",
                Urls,
                "http://localhost:2379",
                "client URLs advertised to clients; required if listen-client-urls is given",
            ),
            refused("discovery", Text, "", &[], NO_DISCOVERY),
            no_effect(
                "discovery-fallback",
                OneOf(&["exit", "proxy"]),
                "proxy",
                "the discovery service is not supported",
            ),
            refused("discovery-proxy", Text, "", &[], NO_DISCOVERY),
            here(
                "discovery-srv",
                Text,
                "",
                "domain whose SRV records list the initial members, instead of initial-cluster",
            ),
            here(
                "discovery-srv-name",
                Text,
                "",
                "suffix of the service name in the SRV records: _etcd-server-NAME._tcp",
            ),
            refused("discovery-token", Text, "", &[], NO_DISCOVERY),
            refused("discovery-endpoints", Text, "", &[], NO_DISCOVERY),
            no_effect("discovery-dial-timeout", Duration, "2s", "the discovery service is not supported"),
            no_effect("discovery-request-timeout", Duration, "5s", "the discovery service is not supported"),
            no_effect("discovery-keepalive-time", Duration, "2s", "the discovery service is not supported"),
            no_effect("discovery-keepalive-timeout", Duration, "6s", "the discovery service is not supported"),
            no_effect("discovery-insecure-transport", Bool, "true", "the discovery service is not supported"),
            no_effect("discovery-insecure-skip-tls-verify", Bool, "false", "the discovery service is not supported"),
            refused("discovery-cert", Text, "", &[], NO_DISCOVERY),
            refused("discovery-key", Text, "", &[], NO_DISCOVERY),
            refused("discovery-cacert", Text, "", &[], NO_DISCOVERY),
            refused("discovery-user", Text, "", &[], NO_DISCOVERY),
            refused("discovery-password", Text, "", &[], NO_DISCOVERY),
            here("strict-reconfig-check", Bool, "true", "reject membership changes that would lose the quorum"),
            no_effect("pre-vote", Bool, "true", "always enabled"),
            here(
                "auto-compaction-mode",
                OneOf(&["periodic", "revision"]),
                "periodic",
                "unit of auto-compaction-retention: time or revisions",
            ),
            here(
                "auto-compaction-retention",
                Text,
                "0",
                "history to keep: hours or `30m` (periodic), number of revisions (revision); 0 disables auto-compaction",
            ),
            no_effect(
                "v2-deprecation",
                OneOf(&["", "not-yet", "write-only", "write-only-skip-check", "write-only-drop-data", "gone"]),
                "not-yet",
                "there is no v2 store",
            ),
            no_effect("enable-v2", Bool, "false", "there is no v2 API; /v2 returns 404"),
            no_effect("experimental-enable-v2v3", Text, "", "there is no v2 API; /v2 returns 404"),
            refused("proxy", OneOf(&["off", "readonly", "on"]), "off", &["off"], NO_PROXY),
            no_effect("proxy-failure-wait", Uint, "5000", NO_PROXY_TIMES),
            no_effect("proxy-refresh-interval", Uint, "30000", NO_PROXY_TIMES),
            no_effect("proxy-dial-timeout", Uint, "1000", NO_PROXY_TIMES),
            no_effect("proxy-write-timeout", Uint, "5000", NO_PROXY_TIMES),
            no_effect("proxy-read-timeout", Uint, "0", NO_PROXY_TIMES),
        ],
    },
    Section {
        title: "Security",
        flags: &[
            here(
                "cert-file",
                Text,
                "",
                "server certificate for clients, with its chain; reloaded when the file changes",
            ),
            here("key-file", Text, "", "key of cert-file"),
            no_effect(
                "client-cert-file",
                Text,
                "",
                "the JSON gateway does not connect to the member, so it needs no certificate",
            ),
            no_effect(
                "client-key-file",
                Text,
                "",
                "the JSON gateway does not connect to the member, so it needs no certificate",
            ),
            here(
                "client-cert-auth",
                Bool,
                "false",
                "require client certificates; with auth enabled, the common name is the user name",
            ),
            here("client-crl-file", Text, "", "revocation list; clients with a revoked certificate are rejected"),
            here(
                "client-cert-allowed-hostname",
                List,
                "",
                "require client certificates that are valid for one of these host names",
            ),
            here(
                "client-cert-allowed-cn",
                List,
                "",
                "require client certificates with one of these common names (not in etcd)",
            ),
            here(
                "trusted-ca-file",
                Text,
                "",
                "CA certificates that verify clients; if given, clients must have a certificate, as in etcd",
            ),
            here(
                "auto-tls",
                Bool,
                "false",
                "create a self-signed server certificate in the data directory if none is given",
            ),
            here(
                "peer-cert-file",
                Text,
                "",
                "certificate for peer connections, with its chain; reloaded when the file changes",
            ),
            here("peer-key-file", Text, "", "key of peer-cert-file"),
            here(
                "peer-client-cert-file",
                Text,
                "",
                "certificate for outgoing peer connections; the default is peer-cert-file",
            ),
            here("peer-client-key-file", Text, "", "key of peer-client-cert-file"),
            here("peer-client-cert-auth", Bool, "false", "require certificates from connecting members"),
            here(
                "peer-trusted-ca-file",
                Text,
                "",
                "CA certificates that verify other members, for incoming and outgoing connections",
            ),
            here("peer-cert-allowed-cn", List, "", "require peer certificates with one of these common names"),
            here(
                "peer-cert-allowed-hostname",
                List,
                "",
                "require peer certificates that are valid for one of these host names",
            ),
            here(
                "peer-auto-tls",
                Bool,
                "false",
                "create a self-signed peer certificate in the data directory if none is given; encrypts without authentication",
            ),
            here("peer-crl-file", Text, "", "revocation list; members with a revoked certificate are rejected"),
            here("self-signed-cert-validity", Uint, "1", "validity of self-signed certificates in years"),
            here(
                "cipher-suites",
                List,
                "",
                "cipher suites for TLS 1.2, by their Go names; suites without forward secrecy or AEAD are not supported",
            ),
            here("tls-min-version", OneOf(&["", "TLS1.2", "TLS1.3"]), "TLS1.2", "minimum TLS version"),
            here("tls-max-version", OneOf(&["", "TLS1.2", "TLS1.3"]), "", "maximum TLS version; the default is 1.3"),
            here("cors", List, "*", "allowed origins for browser requests (CORS)"),
            here("host-whitelist", List, "*", "allowed Host headers of HTTP requests"),
        ],
    },
    Section {
        title: "Authentication",
        flags: &[
            here(
                "auth-token",
                Text,
                "simple",
                "token type: simple, or jwt,sign-method=METHOD,priv-key=FILE[,pub-key=FILE][,ttl=5m]",
            ),
            here("bcrypt-cost", Uint, "10", "bcrypt cost of password hashes, 4 to 31; each step doubles the time"),
            here("auth-token-ttl", Uint, "300", "seconds after its last use until a simple token expires"),
        ],
    },
    Section {
        title: "Metrics, logging, profiling",
        flags: &[
            no_effect("enable-pprof", Bool, "false", "there is no Go runtime to profile; use perf"),
            here(
                "metrics",
                OneOf(&["basic", "extensive"]),
                "basic",
                "`extensive` adds histograms of request latencies",
            ),
            here("listen-metrics-urls", Urls, "", "additional URLs to listen on for /metrics and /health"),
            here("logger", OneOf(&["zap"]), "zap", "log library format; `zap` is the only one"),
            here("log-outputs", List, "default", "log targets: default, stderr, stdout, or file names"),
            here(
                "log-level",
                OneOf(&["debug", "info", "warn", "error", "dpanic", "panic", "fatal"]),
                "info",
                "minimum level of logged messages",
            ),
            here("log-format", OneOf(&["json", "console"]), "json", "format of log lines (3.6)"),
            refused(
                "enable-log-rotation",
                Bool,
                "false",
                &["false"],
                "log rotation is not supported; log to stderr and let the service manager rotate, or use logrotate with copytruncate",
            ),
            no_effect("log-rotation-config-json", Text, "", "log rotation is not supported"),
            no_effect("enable-distributed-tracing", Bool, "false", NO_TRACING),
            no_effect("distributed-tracing-address", Text, "localhost:4317", NO_TRACING),
            no_effect("distributed-tracing-service-name", Text, "etcd", NO_TRACING),
            no_effect("distributed-tracing-instance-id", Text, "", NO_TRACING),
            no_effect("distributed-tracing-sampling-rate", Int, "0", NO_TRACING),
            older("experimental-enable-distributed-tracing", Bool, "false", "enable-distributed-tracing"),
            older("experimental-distributed-tracing-address", Text, "localhost:4317", "distributed-tracing-address"),
            older("experimental-distributed-tracing-service-name", Text, "etcd", "distributed-tracing-service-name"),
            older("experimental-distributed-tracing-instance-id", Text, "", "distributed-tracing-instance-id"),
            older("experimental-distributed-tracing-sampling-rate", Int, "0", "distributed-tracing-sampling-rate"),
        ],
    },
    Section {
        title: "Checks, limits, maintenance",
        flags: &[
            here("feature-gates", Gates, "", "features to enable or disable: `Name=true,Other=false`"),
            here(
                "corrupt-check-time",
                Duration,
                "0s",
                "interval for checking the complete database and comparing the members' hashes; corruption raises the CORRUPT \
                 alarm. Without the flag, hashes are compared every 10m; 0s disables that",
            ),
            here(
                "self-repair",
                Bool,
                "true",
                "in clusters of three or more members, quarantine a corrupt log or database and rebuild the member from the others (not in etcd)",
            ),
            here(
                "etcd-version",
                OneOf(&["3.5", "3.6", "3.7"]),
                "3.7",
                "the etcd release that this member reports to its clients (not in etcd)",
            ),
            no_effect("compact-hash-check-time", Duration, "1m0s", FIXED),
            here("compaction-batch-limit", Uint, "1000", "number of revisions deleted per compaction step"),
            here("compaction-sleep-interval", Duration, "10ms", "pause after each compaction step"),
            here(
                "watch-progress-notify-interval",
                Duration,
                "10m0s",
                "interval of progress notifications for idle watchers that requested them",
            ),
            here("warning-apply-duration", Duration, "100ms", "log commands that take longer to apply"),
            no_effect(
                "warning-unary-request-duration",
                Duration,
                "300ms",
                "slow requests are logged according to warning-apply-duration",
            ),
            here(
                "peer-skip-client-san-verification",
                Bool,
                "false",
                "do not check that a peer certificate is valid for the address of the peer",
            ),
            no_effect("memory-mlock", Bool, "false", "memory is not locked; most data is not kept in memory"),
            no_effect(
                "bootstrap-defrag-threshold-megabytes",
                Uint,
                "0",
                "defragmentation does not block; run `etcdctl defrag` at any time",
            ),
            no_effect("snapshot-catchup-entries", Uint, "5000", FIXED),
            no_effect("downgrade-check-time", Duration, "5s", FIXED),
            here("max-learners", Uint, "1", "maximum number of learners in the cluster, up to 16"),
            older("experimental-corrupt-check-time", Duration, "0s", "corrupt-check-time"),
            older("experimental-compact-hash-check-time", Duration, "1m0s", "compact-hash-check-time"),
            older("experimental-compaction-batch-limit", Uint, "1000", "compaction-batch-limit"),
            older("experimental-compaction-sleep-interval", Duration, "10ms", "compaction-sleep-interval"),
            older("experimental-watch-progress-notify-interval", Duration, "10m0s", "watch-progress-notify-interval"),
            older("experimental-warning-apply-duration", Duration, "100ms", "warning-apply-duration"),
            older("experimental-warning-unary-request-duration", Duration, "300ms", "warning-unary-request-duration"),
            older("experimental-peer-skip-client-san-verification", Bool, "false", "peer-skip-client-san-verification"),
            older("experimental-memory-mlock", Bool, "false", "memory-mlock"),
            older(
                "experimental-bootstrap-defrag-threshold-megabytes",
                Uint,
                "0",
                "bootstrap-defrag-threshold-megabytes",
            ),
            older("experimental-snapshot-catchup-entries", Uint, "5000", "snapshot-catchup-entries"),
            older("experimental-downgrade-check-time", Duration, "5s", "downgrade-check-time"),
            older("experimental-max-learners", Uint, "1", "max-learners"),
            gate("experimental-initial-corrupt-check", "false", "InitialCorruptCheck"),
            gate("experimental-compact-hash-check-enabled", "false", "CompactHashCheck"),
            gate("experimental-enable-lease-checkpoint", "false", "LeaseCheckpoint"),
            gate("experimental-enable-lease-checkpoint-persist", "false", "LeaseCheckpointPersist"),
            gate("experimental-txn-mode-write-with-shared-buffer", "true", "TxnModeWriteWithSharedBuffer"),
            gate("experimental-stop-grpc-service-on-defrag", "false", "StopGRPCServiceOnDefrag"),
        ],
    },
    Section {
        title: "Unsafe",
        flags: &[
            here(
                "force-new-cluster",
                Bool,
                "false",
                "continue as a single-member cluster after all other members are permanently lost; rejected while another member responds",
            ),
            here(
                "unsafe-no-fsync",
                Bool,
                "false",
                "do not sync writes to disk; a power failure loses acknowledged writes",
            ),
        ],
    },
    Section {
        title: "Other",
        flags: &[
            here("config-file", Text, "", "YAML or JSON configuration file; all other flags and variables are ignored"),
            here("version", Bool, "false", "print the version and exit"),
            no_effect("cluster-active-size", Text, "", LEGACY),
            no_effect("cluster-remove-delay", Text, "", LEGACY),
            no_effect("cluster-sync-interval", Text, "", LEGACY),
            no_effect("config", Text, "", LEGACY),
            no_effect("force", Bool, "false", LEGACY),
            no_effect("max-result-buffer", Text, "", LEGACY),
            no_effect("max-retry-attempts", Text, "", LEGACY),
            no_effect("peer-heartbeat-interval", Text, "", LEGACY),
            no_effect("peer-election-timeout", Text, "", LEGACY),
            no_effect("retry-interval", Text, "", LEGACY),
            no_effect("snapshot", Bool, "false", LEGACY),
            no_effect("v", Bool, "false", LEGACY),
            no_effect("vv", Bool, "false", LEGACY),
        ],
    },
];

/// The most similar of `names`, if at most a third of the letters differ. A missing `experimental-` counts as one.
pub(crate) fn nearest_of<'a>(typed: &str, names: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    let (name, distance) = names.map(|name| (name, distance(typed, name))).min_by_key(|(_, distance)| *distance)?;
    (distance * 3 <= typed.len().max(3)).then_some(name)
}

/// The name that `typed` misspells: at most two letters differ, apart from case and separators.
pub(crate) fn misspelt<'a>(typed: &str, names: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    let typed = typed.to_lowercase().replace('_', "-");
    nearest_of(&typed, names).filter(|name| distance(&typed, name) <= 2)
}

fn distance(typed: &str, name: &str) -> usize {
    let plain = strsim::damerau_levenshtein(typed, name);
    let unprefixed = name.strip_prefix("experimental-").map(|name| strsim::damerau_levenshtein(typed, name) + 1);
    unprefixed.map_or(plain, |unprefixed| unprefixed.min(plain))
}
