//! Metrics of the metadata client.

use std::sync::atomic::AtomicU64;

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

/// Metrics shared by the shard map watch, the RPC callers and the heartbeat thread.
#[derive(Clone, Default)]
pub(crate) struct ClientMetrics {
    pub(crate) map_age_seconds: Gauge<f64, AtomicU64>,
    pub(crate) map_version: Gauge,
    pub(crate) retries: Counter,
    pub(crate) heartbeats: Counter,
    pub(crate) heartbeat_failures: Counter,
    pub(crate) is_isolated: Gauge,
    pub(crate) clock_offset_seconds: Gauge<f64, AtomicU64>,
    pub(crate) disk_probe_seconds: Gauge<f64, AtomicU64>,
}

impl ClientMetrics {
    pub(crate) fn register(&self, registry: &mut Registry) {
        let mut add = |name: &str, help: &str, metric: Gauge| registry.register(name, help, metric);
        add(
            "tricord_metadata_client_map_version",
            "Version of the shard map in use",
            self.map_version.clone(),
        );
        add(
            "tricord_probe_isolated",
            "1 if this process cannot reach most of the live data nodes, otherwise 0",
            self.is_isolated.clone(),
        );
        registry.register(
            "tricord_probe_clock_offset_seconds",
            "Time by which the system clock is ahead of the majority of the data nodes",
            self.clock_offset_seconds.clone(),
        );
        registry.register(
            "tricord_probe_fsync_seconds",
            "Longest sync of the probe file in the last second, on a data node of a cluster",
            self.disk_probe_seconds.clone(),
        );
        registry.register(
            "tricord_metadata_client_map_age_seconds",
            "Time since the metadata service last confirmed the shard map in use",
            self.map_age_seconds.clone(),
        );
        let mut add =
            |name: &str, help: &str, metric: &Counter| registry.register(name, help, metric.clone());
        add("tricord_metadata_client_retries", "Retried calls to the metadata service", &self.retries);
        add(
            "tricord_metadata_client_heartbeats",
            "Heartbeats that the metadata service accepted",
            &self.heartbeats,
        );
        add(
            "tricord_metadata_client_heartbeat_failures",
            "Heartbeats that no metadata member accepted",
            &self.heartbeat_failures,
        );
    }
}
