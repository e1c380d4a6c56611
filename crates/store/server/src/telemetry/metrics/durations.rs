//! Histograms for the most frequent operations: a value costs two relaxed additions.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use prometheus::core::{Collector, Desc};
use prometheus::proto::{Bucket, Histogram, LabelPair, Metric, MetricFamily, MetricType};

use crate::telemetry::metrics::register::CONSTANT;

/// A histogram of durations. Each upper bound is twice the one before.
#[derive(Debug)]
pub(super) struct Durations {
    first_nanos: u64,
    /// Values per bucket; the last one is above all bounds.
    counts: Box<[AtomicU64]>,
    sum_nanos: AtomicU64,
}

impl Durations {
    /// A histogram with this first upper bound, and this number of bounds.
    pub(super) fn new(first: Duration, bounds: usize) -> Self {
        let first_nanos = u64::try_from(first.as_nanos()).unwrap_or(u64::MAX).max(1);
        Self { first_nanos, counts: (0..=bounds).map(|_| AtomicU64::new(0)).collect(), sum_nanos: AtomicU64::new(0) }
    }

    /// Records a value.
    pub(super) fn observe(&self, took: Duration) {
        let nanos = u64::try_from(took.as_nanos()).unwrap_or(u64::MAX);
        let above = nanos.saturating_sub(1) / self.first_nanos;
        let bucket = above.checked_ilog2().map_or(0, |power| power as usize + 1);
        self.counts[bucket.min(self.counts.len() - 1)].fetch_add(1, Relaxed);
        self.sum_nanos.fetch_add(nanos, Relaxed);
    }

    fn histogram(&self) -> Histogram {
        let mut histogram = Histogram::default();
        let mut buckets = Vec::new();
        let mut count = 0;
        let (last, bounded) = self.counts.split_last().expect(CONSTANT);
        for (power, values) in (0_i32..).zip(bounded) {
            count += values.load(Relaxed);
            let mut bucket = Bucket::default();
            bucket.set_upper_bound(self.first_nanos as f64 * 2_f64.powi(power) / 1e9);
            bucket.set_cumulative_count(count);
            buckets.push(bucket);
        }
        histogram.set_bucket(buckets);
        histogram.set_sample_count(count + last.load(Relaxed));
        histogram.set_sample_sum(self.sum_nanos.load(Relaxed) as f64 / 1e9);
        histogram
    }
}

/// Exports histograms with the same name. Those with labels appear once they have a value, as in etcd.
pub(super) struct DurationFamily {
    desc: Desc,
    name: &'static str,
    help: &'static str,
    rows: Vec<(Vec<(&'static str, String)>, Arc<Durations>)>,
}

impl DurationFamily {
    /// The family of these histograms with their labels, which are sorted by name.
    pub(super) fn new(
        name: &'static str,
        help: &'static str,
        rows: Vec<(Vec<(&'static str, String)>, Arc<Durations>)>,
    ) -> Self {
        let labels = rows.first().map(|(labels, _)| labels.iter().map(|(name, _)| (*name).to_owned()).collect());
        let desc = Desc::new(name.into(), help.into(), labels.unwrap_or_default(), HashMap::new()).expect(CONSTANT);
        Self { desc, name, help, rows }
    }
}

impl Collector for DurationFamily {
    fn desc(&self) -> Vec<&Desc> {
        vec![&self.desc]
    }

    fn collect(&self) -> Vec<MetricFamily> {
        let mut metrics = Vec::new();
        for (labels, durations) in &self.rows {
            let histogram = durations.histogram();
            if !labels.is_empty() && histogram.get_sample_count() == 0 {
                continue;
            }
            let pair = |(name, value): &(&str, String)| {
                let mut pair = LabelPair::default();
                pair.set_name((*name).to_owned());
                pair.set_value(value.clone());
                pair
            };
            let mut metric = Metric::from_label(labels.iter().map(pair).collect());
            metric.set_histogram(histogram);
            metrics.push(metric);
        }
        let mut family = MetricFamily::default();
        family.set_name(self.name.into());
        family.set_help(self.help.into());
        family.set_field_type(MetricType::HISTOGRAM);
        family.set_metric(metrics);
        vec![family]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_belongs_to_the_first_bound_that_is_not_lower() {
        let durations = Durations::new(Duration::from_millis(1), 4);
        for micros in [0, 1, 1000, 1001, 2000, 2001, 4000, 8000, 8001, 1 << 40] {
            durations.observe(Duration::from_micros(micros));
        }
        let histogram = durations.histogram();
        let buckets = histogram.get_bucket().iter();
        let found: Vec<(f64, u64)> = buckets.map(|one| (one.upper_bound(), one.cumulative_count())).collect();
        assert_eq!(found, [(0.001, 3), (0.002, 5), (0.004, 7), (0.008, 8)]);
        assert_eq!(histogram.get_sample_count(), 10);
    }
}
