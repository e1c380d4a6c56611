//! The source's cluster: its last known state, and its latencies during the last hour.

use std::collections::{BTreeMap, VecDeque};
use std::time::Instant;

use eyrie_basics::UnixMillis;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use serde::Serialize;

use crate::limits::{DIAGNOSIS_AGE_MAX, SAMPLE_EVERY, SAMPLES_MAX, SECOND_SAMPLE_AFTER};

/// Reads the state of the cluster. With `true`, it also checks for problems, which takes longer.
pub type Inspector = Box<dyn Fn(bool) -> BoxFuture<'static, ClusterView> + Send + Sync>;

/// A histogram of Prometheus: upper bounds in seconds, ascending, with the number of events up to each.
pub type Histogram = Vec<(f64, f64)>;

/// A cluster at one time.
#[derive(Clone, Debug, Default, Serialize)]
pub struct ClusterView {
    pub members: Vec<MemberView>,
    /// The cluster's active alarms.
    pub alarms: Vec<String>,
    /// The cluster's problems, the worst first.
    pub findings: Vec<Finding>,
}

/// A member. Figures are `None` if it does not respond.
#[derive(Clone, Debug, Default, Serialize)]
pub struct MemberView {
    /// The member's name, or its endpoint if that is not known.
    pub name: String,
    /// The member's client endpoint.
    pub endpoint: String,
    /// `leader`, `follower`, `learner`, `without a leader`, or `no response`.
    pub role: &'static str,
    /// The version of etcd that it reports.
    pub version: Option<String>,
    pub revision: Option<i64>,
    /// The size of its database.
    pub database_bytes: Option<i64>,
    /// The limit of that size.
    pub quota_bytes: Option<u64>,
    /// Durations since its start: `request`, `sync` and `commit`.
    #[serde(skip)]
    pub histograms: BTreeMap<&'static str, Histogram>,
}

/// A finding of `eyrie doctor`.
#[derive(Clone, Debug, Serialize)]
pub struct Finding {
    /// `note`, `warning` or `critical`.
    pub severity: String,
    /// An endpoint, `cluster` or `host`.
    pub about: String,
    /// The problem.
    pub what: String,
    /// The action or command that resolves it.
    pub next: String,
}

/// Percentiles of one duration of one member, since the sample before.
#[derive(Clone, Serialize)]
pub(crate) struct Sample {
    at_ms: u64,
    member: String,
    of: &'static str,
    p50_ms: f64,
    p99_ms: f64,
}

pub(crate) struct Cluster {
    inspector: Inspector,
    pub(crate) last: Mutex<Option<ClusterView>>,
    pub(crate) samples: Mutex<VecDeque<Vec<Sample>>>,
    diagnosis: tokio::sync::Mutex<Option<(Instant, ClusterView)>>,
}

impl Cluster {
    pub(crate) fn new(inspector: Inspector) -> Self {
        Self { inspector, last: Default::default(), samples: Default::default(), diagnosis: Default::default() }
    }

    pub(crate) async fn follow(&self) {
        let mut before = ClusterView::default();
        for pause in std::iter::once(SECOND_SAMPLE_AFTER).chain(std::iter::repeat(SAMPLE_EVERY)) {
            let now = (self.inspector)(false).await;
            self.record(&before, &now);
            before = now;
            tokio::time::sleep(pause).await;
        }
    }

    /// The cluster with its problems. Clients share a recent result.
    pub(crate) async fn diagnose(&self) -> ClusterView {
        let mut diagnosis = self.diagnosis.lock().await;
        if let Some((_, view)) = diagnosis.as_ref().filter(|(at, _)| at.elapsed() < DIAGNOSIS_AGE_MAX) {
            return view.clone();
        }
        let view = (self.inspector)(true).await;
        *diagnosis = Some((Instant::now(), view.clone()));
        self.last.lock().insert(view).clone()
    }

    fn record(&self, before: &ClusterView, now: &ClusterView) {
        let mut found = Vec::new();
        let at_ms = UnixMillis::now().unsigned();
        for member in &now.members {
            let earlier = before.members.iter().find(|earlier| earlier.endpoint == member.endpoint);
            found.extend(member.histograms.iter().filter_map(|(of, histogram)| {
                let millis =
                    |share| Some((quantile(earlier?.histograms.get(of)?, histogram, share)? * 1e6).round() / 1e3);
                Some(Sample { at_ms, member: member.name.clone(), of, p50_ms: millis(0.5)?, p99_ms: millis(0.99)? })
            }));
        }
        *self.last.lock() = Some(now.clone());
        let mut samples = self.samples.lock();
        samples.push_back(found);
        if samples.len() > SAMPLES_MAX {
            samples.pop_front();
        }
    }
}

/// A quantile of the events between two readings, interpolated within its bucket; `None` without events, or if the
/// member was restarted.
fn quantile(before: &Histogram, now: &Histogram, share: f64) -> Option<f64> {
    let earlier = |at: usize| before.get(at).map_or(0.0, |(_, count)| *count);
    let new: Histogram = now.iter().enumerate().map(|(at, (bound, count))| (*bound, count - earlier(at))).collect();
    let rank = new.last()?.1 * share;
    if rank <= 0.0 || new.iter().any(|(_, count)| *count < 0.0) {
        return None;
    }
    let at = new.iter().position(|(_, count)| *count >= rank)?;
    let (low, below) = at.checked_sub(1).map_or((0.0, 0.0), |at| new[at]);
    let (high, up_to) = new[at];
    Some(if high.is_finite() { low + (high - low) * (rank - below) / (up_to - below) } else { low })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantiles_are_of_new_events_only() {
        let histogram = |counts: [f64; 3]| [1.0, 3.0, f64::INFINITY].into_iter().zip(counts).collect::<Histogram>();
        let before = histogram([900.0; 3]);
        let now = histogram([900.0, 980.0, 1000.0]);
        assert_eq!([0.4, 0.99].map(|share| quantile(&before, &now, share)), [Some(2.0), Some(3.0)]);
        assert_eq!((quantile(&now, &now, 0.5), quantile(&now, &before, 0.5)), (None, None));
    }
}
