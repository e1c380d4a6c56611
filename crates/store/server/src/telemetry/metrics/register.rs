//! Creates and registers metrics.

use prometheus::core::Collector;
use prometheus::{
    Histogram, HistogramOpts, HistogramVec, IntCounter, IntCounterVec, IntGauge, IntGaugeVec, Opts, Registry,
    exponential_buckets,
};

pub(super) const CONSTANT: &str = "names and bounds are constants that the tests build";

/// Declares a struct of metrics, and its function `register`. Each field names the function of this module that creates
/// it, with the arguments after the registry. No field is public, so the compiler reports a metric that nothing measures.
macro_rules! metric_group {
    (
        $(#[$doc:meta])*
        pub struct $name:ident {
            $($(#[$field_doc:meta])* $vis:vis $field:ident: $kind:ty = $create:ident($($argument:expr),* $(,)?);)*
        }
    ) => {
        $(#[$doc])*
        pub struct $name {
            $($(#[$field_doc])* $vis $field: $kind,)*
        }

        impl $name {
            pub(super) fn register(registry: &prometheus::Registry) -> Self {
                Self { $($field: $create(registry, $($argument),*),)* }
            }
        }
    };
}
pub(super) use metric_group;

pub(super) fn bounds(start: f64, count: usize) -> Vec<f64> {
    exponential_buckets(start, 2.0, count).expect(CONSTANT)
}

pub(super) fn register<C: Collector + Clone + 'static>(registry: &Registry, family: C) -> C {
    registry.register(Box::new(family.clone())).expect(CONSTANT);
    family
}

pub(super) fn gauge(registry: &Registry, name: &str, help: &str) -> IntGauge {
    register(registry, IntGauge::new(name, help).expect(CONSTANT))
}

pub(super) fn counter(registry: &Registry, name: &str, help: &str) -> IntCounter {
    register(registry, IntCounter::new(name, help).expect(CONSTANT))
}

pub(super) fn gauges(registry: &Registry, name: &str, help: &str, labels: &[&str]) -> IntGaugeVec {
    register(registry, IntGaugeVec::new(Opts::new(name, help), labels).expect(CONSTANT))
}

pub(super) fn counters(registry: &Registry, name: &str, help: &str, labels: &[&str]) -> IntCounterVec {
    register(registry, IntCounterVec::new(Opts::new(name, help), labels).expect(CONSTANT))
}

pub(super) fn histogram(registry: &Registry, name: &str, help: &str, bounds: Vec<f64>) -> Histogram {
    register(registry, Histogram::with_opts(HistogramOpts::new(name, help).buckets(bounds)).expect(CONSTANT))
}

pub(super) fn histograms(
    registry: &Registry,
    name: &str,
    help: &str,
    bounds: Vec<f64>,
    labels: &[&str],
) -> HistogramVec {
    register(registry, HistogramVec::new(HistogramOpts::new(name, help).buckets(bounds), labels).expect(CONSTANT))
}

pub(super) fn call_times(registry: &Registry) -> HistogramVec {
    let help = "Histogram of response latency (seconds) of gRPC that had been application-level handled by the server.";
    let bounds = vec![0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0];
    histograms(registry, "grpc_server_handling_seconds", help, bounds, &["grpc_type", "grpc_service", "grpc_method"])
}
