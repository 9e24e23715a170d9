//! The engine's own metrics.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::Histogram;
use tricord_runtime::latency_histogram;

/// The engine's metrics. Clones share their values.
#[derive(Clone, Debug)]
pub struct EngineMetrics {
    /// Running queries.
    pub running: Gauge,
    /// Queries in the admission queue.
    pub queued: Gauge,
    /// Queries rejected because the admission queue was full.
    pub rejected: Counter,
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
    pub stale_shards: Counter,
    /// Raw samples that queries have read.
    pub samples: Counter,
    /// Result cache lookups that found reusable steps.
    pub cache_hits: Counter,
    /// Result cache lookups that found no reusable step.
    pub cache_misses: Counter,
    /// Size of the result cache.
    pub cache_bytes: Gauge,
}

impl EngineMetrics {
    /// Creates the metrics and registers them with the prefix `tricord_proxy_`.
    #[must_use]
    pub fn new(registry: &tricord_runtime::Metrics) -> Self {
        let r = registry;
        let latency = |name: &str, help: &str| r.register(name, help, latency_histogram);
        Self {
            running: r.gauge("tricord_proxy_queries_running", "Queries that are currently running"),
            queued: r.gauge("tricord_proxy_queries_queued", "Queries waiting in the admission queue"),
            rejected: r.counter(
                "tricord_proxy_queries_refused_total",
                "Queries rejected because the admission queue was full",
            ),
            fragment_seconds: latency(
                "tricord_proxy_fragment_seconds",
                "Latency of one fragment on one data node",
            ),
            partial_bytes: r.counter(
                "tricord_proxy_partial_bytes_total",
                "Bytes of partial results received from data nodes",
            ),
            retries: r
                .counter("tricord_proxy_fragment_retries_total", "Fragments retried on another replica"),
            hedges: r.counter(
                "tricord_proxy_fragment_hedges_total",
                "Slow fragments that were also sent to a second replica",
            ),
            missing_shards: r
                .counter("tricord_proxy_missing_shards_total", "Shards that were missing from query results"),
            stale_shards: r.counter(
                "tricord_proxy_behind_shards_total",
                "Shards that were possibly stale in query results",
            ),
            samples: r.counter("tricord_proxy_samples_read_total", "Raw samples read by queries"),
            cache_hits: r.counter(
                "tricord_proxy_result_cache_hits_total",
                "Result cache lookups that found reusable steps",
            ),
            cache_misses: r.counter(
                "tricord_proxy_result_cache_misses_total",
                "Result cache lookups that found no reusable step",
            ),
            cache_bytes: r.gauge("tricord_proxy_result_cache_bytes", "Size of the result cache in bytes"),
        }
    }
}
