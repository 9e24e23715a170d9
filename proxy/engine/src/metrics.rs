//! The engine's own metrics.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::Histogram;
use tricord_runtime::latency_histogram;

/// The engine's metrics. Clones share their values.
#[derive(Clone, Debug)]
pub struct Metrics {
    /// Running queries.
    pub running: Gauge,
    /// Queries in the admission queue.
    pub queued: Gauge,
    /// Queries rejected because the admission queue was full.
    pub refused: Counter,
    /// Latency of one fragment on one data node, measured in the proxy.
    pub fragment_seconds: Histogram,
    /// Bytes of partials received.
    pub partial_bytes: Counter,
    /// Fragments retried on another replica.
    pub retries: Counter,
    /// Fragments sent to a second replica because the first was slow.
    pub hedges: Counter,
    /// Shards that were missing from results.
    pub missing_shards: Counter,
    /// Shards that were possibly stale in results.
    pub behind_shards: Counter,
    /// Raw samples that queries have read.
    pub samples: Counter,
}

impl Metrics {
    /// Creates the metrics and registers them with the prefix `tricord_proxy_`.
    #[must_use]
    pub fn new(registry: &tricord_runtime::Metrics) -> Self {
        let r = registry;
        let latency = |name: &str, help: &str| r.register(name, help, latency_histogram);
        Self {
            running: r.gauge("tricord_proxy_queries_running", "Queries that run now"),
            queued: r.gauge("tricord_proxy_queries_queued", "Queries that wait for their turn"),
            refused: r.counter("tricord_proxy_queries_refused_total", "Queries refused as too many wait"),
            fragment_seconds: latency("tricord_proxy_fragment_seconds", "Time of one fragment on one node"),
            partial_bytes: r.counter("tricord_proxy_partial_bytes_total", "Bytes of partials received"),
            retries: r
                .counter("tricord_proxy_fragment_retries_total", "Fragments sent again to another replica"),
            hedges: r
                .counter("tricord_proxy_fragment_hedges_total", "Fragments sent to a second replica too"),
            missing_shards: r
                .counter("tricord_proxy_missing_shards_total", "Shards that were missing in answers"),
            behind_shards: r.counter(
                "tricord_proxy_behind_shards_total",
                "Shards of which answers may have lacked the newest writes",
            ),
            samples: r.counter("tricord_proxy_samples_read_total", "Raw samples that queries have read"),
        }
    }
}
