//! The process-wide metrics registry. Registering a name twice returns the same metric, because several roles
//! in one process may use the same library.

use std::any::Any;
use std::collections::HashMap;
use std::fmt::Debug;
use std::hash::Hash;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::TypedMetric;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::{Family, MetricConstructor};
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::{Metric, Registry};

/// Bucket bounds for latencies, in seconds: 100 µs to 60 s.
pub const LATENCY_BUCKETS: [f64; 18] = [
    0.000_1, 0.000_25, 0.000_5, 0.001, 0.002_5, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0,
    10.0, 30.0, 60.0,
];

/// Bucket bounds for sizes, in bytes: 256 B to 64 MiB.
pub const SIZE_BUCKETS: [f64; 10] = [
    256.0,
    1024.0,
    4096.0,
    16_384.0,
    65_536.0,
    262_144.0,
    1_048_576.0,
    4_194_304.0,
    16_777_216.0,
    67_108_864.0,
];

/// Creates a histogram of seconds with [`LATENCY_BUCKETS`]. Can be passed to [`Metrics::family_with`].
#[must_use]
pub fn latency_histogram() -> Histogram {
    Histogram::new(LATENCY_BUCKETS)
}

/// Creates a histogram of bytes with [`SIZE_BUCKETS`]. Can be passed to [`Metrics::family_with`].
#[must_use]
pub fn size_histogram() -> Histogram {
    Histogram::new(SIZE_BUCKETS)
}

#[derive(Debug, Default)]
struct RegistryState {
    registry: Mutex<Registry>,
    by_name: Mutex<HashMap<String, Box<dyn Any + Send>>>,
}

/// A handle to the metrics registry. Clones share the same registry.
#[derive(Clone, Debug, Default)]
pub struct Metrics(Arc<RegistryState>);

impl Metrics {
    /// Creates an empty registry.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Locks the underlying registry, to register collectors or metrics that were created elsewhere. Hold the
    /// guard briefly, because it blocks scrapes.
    pub fn registry(&self) -> MutexGuard<'_, Registry> {
        self.0.registry.lock()
    }

    /// Returns the metric called `name`, creating and registering it on the first call. Use the name from the
    /// exposition format; a counter's `_total` suffix is optional.
    pub fn register<M: Metric + Clone>(&self, name: &str, help: &str, create: impl FnOnce() -> M) -> M {
        let name = name.strip_suffix("_total").unwrap_or(name);
        let mut by_name = self.0.by_name.lock();
        if let Some(metric) = by_name.get(name).and_then(|metric| metric.downcast_ref::<M>()) {
            return metric.clone();
        }
        let metric = create();
        // The encoder appends its own period to the help string.
        self.registry().register(name, help.trim_end_matches('.'), metric.clone());
        by_name.insert(name.to_owned(), Box::new(metric.clone()));
        metric
    }

    /// Registers a counter. The exposition appends `_total` to its name.
    pub fn counter(&self, name: &str, help: &str) -> Counter {
        self.register(name, help, Counter::default)
    }

    /// Registers an integer gauge.
    pub fn gauge(&self, name: &str, help: &str) -> Gauge {
        self.register(name, help, Gauge::default)
    }

    /// Registers a histogram with the given upper bucket bounds. The exposition appends `_bucket`, `_sum` and
    /// `_count` to its name.
    pub fn histogram(&self, name: &str, help: &str, bounds: &[f64]) -> Histogram {
        self.register(name, help, || Histogram::new(bounds.iter().copied()))
    }

    /// Registers a family of counters or gauges with the label set `L`.
    pub fn family<L, M>(&self, name: &str, help: &str) -> Family<L, M>
    where
        L: Clone + Hash + Eq + EncodeLabelSet + Debug + Send + Sync + 'static,
        M: Metric + TypedMetric + Default + Clone,
        Family<L, M>: Metric,
    {
        self.register(name, help, Family::default)
    }

    /// Registers a metric family whose members need a constructor, such as [`latency_histogram`].
    pub fn family_with<L, M>(&self, name: &str, help: &str, constructor: fn() -> M) -> Family<L, M, fn() -> M>
    where
        L: Clone + Hash + Eq + EncodeLabelSet + Debug + Send + Sync + 'static,
        M: Metric + TypedMetric + Clone,
        fn() -> M: MetricConstructor<M>,
        Family<L, M, fn() -> M>: Metric,
    {
        self.register(name, help, || Family::new_with_constructor(constructor))
    }

    /// Encodes all metrics in the OpenMetrics text format, which ends with `# EOF`.
    #[must_use]
    pub fn encode(&self) -> String {
        let mut text = String::with_capacity(16 << 10);
        // Writing to a string cannot fail, so an error comes from a collector. It truncates the output.
        if prometheus_client::encoding::text::encode(&mut text, &self.registry()).is_err() {
            tracing::warn!("a metrics collector failed");
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn same_name_returns_same_metric() {
        let metrics = Metrics::new();
        metrics.counter("tricord_things_total", "Things").inc();
        metrics.counter("tricord_things", "Things").inc();
        metrics.histogram("tricord_wait_seconds", "Waits", &LATENCY_BUCKETS).observe(0.2);
        let family = metrics.family::<Vec<(String, String)>, Counter>("tricord_by", "By");
        family.get_or_create(&vec![("kind".to_owned(), "a".to_owned())]).inc();
        let text = metrics.encode();
        assert!(text.contains("tricord_things_total 2\n"), "{text}");
        assert_eq!(text.matches("# TYPE tricord_things counter").count(), 1, "{text}");
        assert!(text.contains("tricord_by_total{kind=\"a\"} 1\n"), "{text}");
        assert!(text.ends_with("# EOF\n"));
    }
}
