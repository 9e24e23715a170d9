//! Metrics of the query APIs.

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::histogram::Histogram;
use tricord_runtime::latency_histogram;

/// Labels of `tricord_proxy_queries_total`.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub(crate) struct QueryLabels {
    /// The group of routes, such as `instant`, `range`, `trace` or `logs`.
    pub(crate) kind: &'static str,
    /// `ok`, `partial`, or the kind of the error.
    pub(crate) outcome: &'static str,
}

pub(crate) struct ProxyMetrics {
    pub(crate) queries: Family<QueryLabels, Counter>,
    pub(crate) query_seconds: Histogram,
    pub(crate) panics: Counter,
}

impl ProxyMetrics {
    pub(crate) fn new(registry: &tricord_runtime::Metrics) -> Self {
        Self {
            queries: registry.family("tricord_proxy_queries_total", "Completed queries, by kind and outcome"),
            query_seconds: registry.register(
                "tricord_proxy_query_seconds",
                "Query latency, from the arrival of the request until the result is ready",
                latency_histogram,
            ),
            panics: registry.counter("tricord_proxy_panics_total", "Panics caught while handling requests"),
        }
    }
}
