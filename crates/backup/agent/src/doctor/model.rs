//! Observations of a cluster and its host. No I/O.

use std::collections::BTreeMap;
use std::time::Duration;

use eyrie_milvus_formats::UnsupportedLayout;
use serde::Serialize;

/// All observations.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Observations {
    /// Time of the observation in Unix seconds.
    pub now_secs: i64,
    /// The queried members.
    pub members: Vec<ObservedMember>,
    /// The cluster's member list; empty if no member returned it.
    pub listed: Vec<Listed>,
    /// The peer URLs that have shown a certificate, each with its expiry in Unix seconds.
    pub peer_certificates: Vec<(String, i64)>,
    /// Active alarms: member id and type.
    pub alarms: Vec<(u64, String)>,
    /// No member has returned the list of alarms.
    pub are_alarms_unknown: bool,
    /// The size of the Milvus in this cluster, if there is one.
    pub milvus: Option<Milvus>,
    /// Milvus's metadata, if it was read.
    pub metadata: Option<Metadata>,
    /// Servers that run on this machine.
    pub here: Vec<Local>,
    /// Number of cores and bytes of memory of this machine.
    pub machine: (usize, u64),
    /// What a command needs to reach the cluster.
    pub client: ClientFlags,
}

/// What proposed commands need besides endpoints. It has no password: `eyrie ctl` asks for that.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ClientFlags {
    /// Flags with their values, quoted for a shell.
    pub flags: Vec<String>,
    /// Whether `ETCDCTL_ENDPOINTS` is set in the user's shell.
    pub has_endpoints_variable: bool,
}

/// A queried member.
#[derive(Debug, Clone, PartialEq)]
pub struct ObservedMember {
    /// The endpoint as the user gave it.
    pub endpoint: String,
    /// Whether the connection is local to this machine.
    pub local: bool,
    /// Whether the connection uses TLS.
    pub encrypted: bool,
    /// The member's status, or why there is none.
    pub status: Result<MemberStatus, StatusError>,
    /// The member's metrics, or why there are none.
    pub metrics: Result<Metrics, String>,
    /// Why `/health` is false, if writes fail there without an alarm.
    pub write_trouble: Option<String>,
    /// How far its clock is ahead of the local one, accurate to about a second.
    pub clock_ahead_secs: Option<f64>,
    /// Expiry of its certificate in Unix seconds.
    pub certificate_ends: Option<i64>,
}

/// Why a member has given no status, with the message of the call.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub enum StatusError {
    #[error("{0}")]
    LoginRejected(String),
    #[error("{0}")]
    LoginRequired(String),
    #[error("{0}")]
    NoResponse(String),
}

/// Recognizes etcd's messages.
impl From<&str> for StatusError {
    fn from(message: &str) -> Self {
        match message.to_owned() {
            message if message.contains("authentication failed") => Self::LoginRejected(message),
            message if message.contains("user name is empty") => Self::LoginRequired(message),
            message => Self::NoResponse(message),
        }
    }
}

impl ObservedMember {
    /// Whether the member's metrics could be read, and have this one.
    pub fn has_metric(&self, name: &str) -> bool {
        self.metrics.as_ref().is_ok_and(|metrics| metrics.get(name).is_some())
    }

    /// Whether the member has responded, but not accepted the login.
    pub fn refuses_login(&self) -> bool {
        matches!(self.status, Err(StatusError::LoginRejected(_) | StatusError::LoginRequired(_)))
    }
}

#[derive(Debug, Clone, Default, PartialEq)]
pub struct MemberStatus {
    /// Latency of the response.
    pub took: Duration,
    pub member: u64,
    pub leader: u64,
    pub version: String,
    pub db_bytes: i64,
    pub db_used_bytes: i64,
    pub revision: i64,
    pub raft_index: u64,
    pub applied_index: u64,
    /// The member does not serve, because another store runs at an address of its cluster.
    pub has_rival: bool,
    pub learner: bool,
}

impl MemberStatus {
    /// The member's role, in the words of reports.
    pub fn role(&self) -> &'static str {
        match self {
            Self { learner: true, .. } => "learner",
            Self { leader: 0, .. } => "without a leader",
            Self { leader, member, .. } if leader == member => "leader",
            _ => "follower",
        }
    }
}

/// An entry of the cluster's member list.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Listed {
    pub member: u64,
    pub name: String,
    /// The host of its first peer URL.
    pub host: String,
    pub peer_urls: Vec<String>,
    pub client_urls: Vec<String>,
    /// Whether the member has published its client URLs.
    pub has_started: bool,
    pub learner: bool,
}

/// The size of a Milvus installation.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Milvus {
    /// Collections that are not dropped.
    pub collections: u64,
    /// The collections' segments that are not dropped.
    pub segments: u64,
    /// There were too many segments to read their states, so `segments` is an upper bound.
    pub counts_dropped_segments: bool,
    /// The flushed rows of those segments, if they were read.
    pub rows: Option<u64>,
}

/// Information from Milvus's metadata.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Metadata {
    /// Milvus's `etcd.rootPath`.
    pub root: String,
    pub version: String,
    /// Storage versions and special features, one line each.
    pub notes: Vec<String>,
    /// For each collection that may have unflushed writes, their greatest age in milliseconds; the oldest first.
    #[serde(skip)]
    pub unflushed_ms: Vec<u64>,
    /// Why a backup does not support all of it.
    #[serde(skip)]
    pub refusal: Option<UnsupportedLayout>,
}

/// A server that runs on this machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Local {
    pub data_dir: String,
    /// The block device of its data directory.
    pub device: u64,
}

/// The values of a `/metrics` page, summed over all labels.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Metrics {
    /// The peer URLs of other stores that share an address with the member's cluster.
    pub other_stores: Vec<String>,
    values: BTreeMap<String, f64>,
    /// Histogram buckets by name, then by upper bound in billionths (so that it can be a map key), with cumulative
    /// counts.
    buckets: BTreeMap<String, BTreeMap<u128, f64>>,
}

impl Metrics {
    /// Parses the Prometheus text format. Ignores invalid lines.
    pub fn read(page: &str) -> Metrics {
        let mut metrics = Metrics::default();
        for line in page.lines().filter(|line| !line.starts_with('#')) {
            let Some((series, value)) = line.rsplit_once(' ') else { continue };
            let Ok(value) = value.parse::<f64>() else { continue };
            let (name, labels) = series.split_once('{').unwrap_or((series, ""));
            *metrics.values.entry(name.to_owned()).or_default() += value;
            if name == "eyrie_other_store" {
                metrics.other_stores.extend(labels.split('"').nth(1).map(str::to_owned));
            }
            let bound = labels.split_once("le=\"").and_then(|(_, rest)| rest.split_once('"')).map(|(bound, _)| bound);
            if let (Some(histogram), Some(bound)) = (name.strip_suffix("_bucket"), bound) {
                let bound = bound.parse::<f64>().unwrap_or(f64::INFINITY);
                let key = if bound.is_finite() { (bound * 1e9) as u128 } else { u128::MAX };
                *metrics.buckets.entry(histogram.to_owned()).or_default().entry(key).or_default() += value;
            }
        }
        metrics
    }

    /// The value with this name.
    pub fn get(&self, name: &str) -> Option<f64> {
        self.values.get(name).copied()
    }

    /// The bounds of a histogram in seconds, with the number of events up to each.
    pub fn histogram(&self, name: &str) -> Option<Vec<(f64, f64)>> {
        let secs = |bound: u128| if bound == u128::MAX { f64::INFINITY } else { bound as f64 / 1e9 };
        Some(self.buckets.get(name)?.iter().map(|(bound, count)| (secs(*bound), *count)).collect())
    }

    /// The quantile `share` of a histogram, and its number of events. `None` if there are no events, or if the quantile
    /// is above the last bound.
    pub fn below(&self, histogram: &str, share: f64) -> Option<(Duration, f64)> {
        let buckets = self.buckets.get(histogram)?;
        let all = *buckets.get(&u128::MAX)?;
        let (bound, _) = buckets.iter().find(|(_, below)| all > 0.0 && **below >= all * share)?;
        // Events above the last bound took at least that long.
        let bound = if *bound == u128::MAX { *buckets.keys().rev().nth(1)? } else { *bound };
        Some((Duration::from_nanos(u64::try_from(bound).ok()?), all))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metrics_are_read_and_a_share_is_found() {
        let page = "# HELP a b\nplain 7\nmany{x=\"1\"} 1\nmany{x=\"2\"} 2\nnonsense\n\
                    h_bucket{le=\"0.001\"} 90\nh_bucket{le=\"0.008\"} 98\nh_bucket{le=\"0.016\"} 100\nh_bucket{le=\"+Inf\"} 100\n";
        let metrics = Metrics::read(page);
        assert_eq!((metrics.get("plain"), metrics.get("many"), metrics.get("none")), (Some(7.0), Some(3.0), None));
        assert_eq!(metrics.below("h", 0.9), Some((Duration::from_millis(1), 100.0)));
        assert_eq!(metrics.below("h", 0.99), Some((Duration::from_millis(16), 100.0)));
        let slow = Metrics::read("h_bucket{le=\"0.5\"} 0\nh_bucket{le=\"+Inf\"} 3\n");
        assert_eq!(slow.below("h", 0.99), Some((Duration::from_millis(500), 3.0)));
        assert_eq!(Metrics::read("h_bucket{le=\"+Inf\"} 0\n").below("h", 0.99), None);
    }
}
