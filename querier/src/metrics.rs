//! Prometheus metrics of the data node.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::{ConstCounter, Counter};
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::{ConstGauge, Gauge};
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::Unit;
use tokio::time::error::Elapsed;
use tricord_runtime::{LATENCY_BUCKETS, SIZE_BUCKETS};
use tricord_wire::Error;

use tricord_storage::{ClassStats, Store};

type MetricLabels = Vec<(String, String)>;

/// The data node's metrics. Clones share the same values.
#[derive(Clone, Debug)]
pub(crate) struct QuerierMetrics {
    pub(crate) writes: Family<[(&'static str, &'static str); 1], Counter>,
    pub(crate) write_seconds: Histogram,
    pub(crate) write_bytes: Histogram,
    pub(crate) delayed_writes: Counter,
    pub(crate) samples: Counter,
    pub(crate) spans: Counter,
    pub(crate) logs: Counter,
    pub(crate) profiles: Counter,
    pub(crate) rejected: Family<MetricLabels, Counter>,
    pub(crate) fragments: Family<MetricLabels, Counter>,
    pub(crate) cancelled_fragments: Counter,
    pub(crate) fragment_seconds: Histogram,
    pub(crate) partial_bytes: Histogram,
    pub(crate) maintenance_failures: Counter,
    pub(crate) spans_over_limit: Counter,
    pub(crate) dropped_span_metrics: Counter,
    sampled_traces: Family<MetricLabels, Counter>,
    sampled_bytes: Family<MetricLabels, Counter>,
    replication_messages: Family<MetricLabels, Counter>,
    replication_message_seconds: Histogram,
    proposals: Family<MetricLabels, Counter>,
    pub(crate) lost_heartbeats: Counter,
    pub(crate) stale_epochs: Counter,
    pub(crate) truncations: Counter,
    pub(crate) resyncs: Counter,
    pub(crate) checksum_ranges: Family<MetricLabels, Counter>,
    pub(crate) diverged_shards: Gauge,
    pub(crate) snapshots_sent: Counter,
    pub(crate) snapshots_installed: Counter,
    pub(crate) snapshot_bytes: Counter,
    pub(crate) snapshot_wait_ms: Counter,
    pub(crate) backups: Counter,
    pub(crate) backup_bytes: Counter,
    pub(crate) restored_shards: Counter,
    pub(crate) disk_free: Gauge,
    pub(crate) disk_total: Gauge,
    /// Reported only for the tenants with the most series.
    pub(crate) tenant_series: Family<MetricLabels, Gauge>,
}

impl QuerierMetrics {
    /// Creates and registers the metrics.
    pub(crate) fn new(metrics: &tricord_runtime::Metrics) -> Self {
        Self {
            disk_free: metrics
                .gauge("tricord_querier_disk_free_bytes", "Free space on the data directory's file system"),
            disk_total: metrics
                .gauge("tricord_querier_disk_total_bytes", "Size of the data directory's file system"),
            tenant_series: metrics.family(
                "tricord_querier_tenant_series",
                "Active series by tenant in the shards for which this node is primary, for the 1,000 \
                 tenants with the most series",
            ),
            writes: metrics.family("tricord_querier_writes", "Writes to shards, by outcome"),
            write_seconds: metrics.histogram(
                "tricord_querier_write_seconds",
                "Latency of write requests",
                &LATENCY_BUCKETS,
            ),
            write_bytes: metrics.histogram(
                "tricord_querier_write_bytes",
                "Size of write requests",
                &SIZE_BUCKETS,
            ),
            delayed_writes: metrics
                .counter("tricord_querier_delayed_writes", "Internal writes that waited for a group commit"),
            samples: metrics.counter("tricord_querier_samples", "Samples and histograms accepted"),
            spans: metrics.counter("tricord_querier_spans", "Spans accepted"),
            logs: metrics.counter("tricord_querier_log_records", "Log records accepted"),
            profiles: metrics.counter("tricord_querier_profiles", "Profiles accepted"),
            rejected: metrics.family("tricord_querier_rejected", "Items permanently rejected, by kind"),
            fragments: metrics.family("tricord_querier_fragments", "Query fragments, by outcome"),
            cancelled_fragments: metrics.counter(
                "tricord_querier_fragments_cancelled",
                "Query fragments stopped because the caller canceled them",
            ),
            fragment_seconds: metrics.histogram(
                "tricord_querier_fragment_seconds",
                "Time to run a query fragment, including queueing",
                &LATENCY_BUCKETS,
            ),
            partial_bytes: metrics.histogram(
                "tricord_querier_partial_bytes",
                "Size of the partial results of query fragments",
                &SIZE_BUCKETS,
            ),
            maintenance_failures: metrics
                .counter("tricord_querier_maintenance_failures", "Failed store maintenance runs"),
            sampled_traces: metrics.family(
                "tricord_querier_sampled_traces",
                "Traces evaluated by sampling rules, by rule and whether they were kept",
            ),
            sampled_bytes: metrics.family(
                "tricord_querier_sampled_trace_bytes",
                "Received span bytes of the traces evaluated by sampling rules, by rule and whether \
                 they were kept",
            ),
            dropped_span_metrics: metrics.counter(
                "tricord_querier_span_metrics_dropped_batches",
                "Batches of span metrics that were dropped, because their shard was unavailable and the backlog was full",
            ),
            spans_over_limit: metrics.counter(
                "tricord_querier_span_metrics_over_limit",
                "Spans and calls that span metrics aggregated by service, kind and status only, because the tenant \
                 exceeded its limit on label sets",
            ),
            replication_messages: metrics
                .family("tricord_replication_messages", "Messages to other replicas, by outcome"),
            replication_message_seconds: metrics.histogram(
                "tricord_replication_message_seconds",
                "Latency of replication messages to other nodes",
                &LATENCY_BUCKETS,
            ),
            proposals: metrics.family(
                "tricord_replication_proposals",
                "Shard configurations proposed to the metadata service, by outcome",
            ),
            lost_heartbeats: metrics
                .counter("tricord_replication_lost_beacons", "Lease heartbeats that failed or timed out"),
            stale_epochs: metrics.counter(
                "tricord_replication_stale_epochs",
                "Responses that reported a newer epoch than this node has",
            ),
            truncations: metrics
                .counter("tricord_replication_cuts", "WAL truncations after a change of primary"),
            resyncs: metrics.counter(
                "tricord_replication_renewed",
                "Corrupt or obsolete replicas that started a resync from another replica",
            ),
            checksum_ranges: metrics.family(
                "tricord_replication_checksum_ranges",
                "Time ranges of shards whose checksums this primary compared between replicas, by outcome",
            ),
            diverged_shards: metrics.gauge(
                "tricord_replication_diverged_shards",
                "Shards of this primary whose replicas have different checksums and are not being repaired",
            ),
            snapshots_sent: metrics.counter("tricord_replication_snapshots_sent", "Snapshots sent"),
            snapshots_installed: metrics
                .counter("tricord_replication_snapshots_installed", "Snapshots installed"),
            snapshot_bytes: metrics
                .counter("tricord_replication_snapshot_bytes", "Snapshot bytes sent to joining replicas"),
            snapshot_wait_ms: metrics.counter(
                "tricord_replication_snapshot_wait_milliseconds",
                "Time that snapshots and backups were throttled by snapshot_bytes_per_s",
            ),
            backups: metrics.counter("tricord_backup_shards", "Shard snapshots sent for backups"),
            backup_bytes: metrics.counter("tricord_backup_bytes", "Shard bytes sent for backups"),
            restored_shards: metrics
                .counter("tricord_restored_shards", "Shards that were restored from a backup"),
        }
    }

    /// Records the traces and bytes that a sampling rule matched, each as `(total, kept)`.
    pub(crate) fn record_sampling(&self, rule: &str, traces: (u64, u64), bytes: (u64, u64)) {
        let labels = |outcome: &str| {
            vec![("rule".to_owned(), rule.to_owned()), ("outcome".to_owned(), outcome.to_owned())]
        };
        for (family, (total, kept)) in [(&self.sampled_traces, traces), (&self.sampled_bytes, bytes)] {
            family.get_or_create(&labels("kept")).inc_by(kept);
            family.get_or_create(&labels("left_out")).inc_by(total - kept);
        }
    }

    /// Counts one write to one shard.
    pub(crate) fn record_write(&self, outcome: &'static str) {
        self.writes.get_or_create(&[("outcome", outcome)]).inc();
    }

    /// Counts one query fragment.
    pub(crate) fn record_fragment(&self, outcome: &str) {
        self.fragments.get_or_create(&vec![("outcome".to_owned(), outcome.to_owned())]).inc();
    }

    /// Counts permanently rejected items.
    pub(crate) fn record_rejected(&self, kind: &str, count: u64) {
        if count > 0 {
            self.rejected.get_or_create(&vec![("kind".to_owned(), kind.to_owned())]).inc_by(count);
        }
    }

    /// Counts one comparison of a time range between replicas.
    pub(crate) fn record_checksum_range(&self, outcome: &str) {
        self.checksum_ranges.get_or_create(&vec![("outcome".to_owned(), outcome.to_owned())]).inc();
    }

    /// Counts one configuration proposal.
    pub(crate) fn record_proposal(&self, outcome: &str) {
        self.proposals.get_or_create(&vec![("outcome".to_owned(), outcome.to_owned())]).inc();
    }

    /// Counts one replication message and records its latency.
    pub(crate) fn record_replication<T>(
        &self,
        elapsed_ms: u64,
        response: &Result<Result<T, Error>, Elapsed>,
    ) {
        let outcome = match response {
            Ok(Ok(_)) => "answered",
            Ok(Err(_)) => "failed",
            Err(_) => "timeout",
        };
        self.replication_messages.get_or_create(&vec![("outcome".to_owned(), outcome.to_owned())]).inc();
        self.replication_message_seconds.observe(elapsed_ms as f64 / 1e3);
    }
}

/// The metrics of the cold tier, which exist only if cold storage is configured. Clones share the same values.
#[derive(Clone, Debug)]
pub(crate) struct ColdTierMetrics {
    requests: Family<MetricLabels, Counter>,
    request_seconds: Histogram,
    pub(crate) downloaded_bytes: Counter,
    pub(crate) uploaded_bytes: Counter,
    pub(crate) moved_days: Counter,
    pub(crate) failures: Counter,
    pub(crate) missing_objects: Gauge,
}

impl ColdTierMetrics {
    /// Creates and registers the metrics.
    pub(crate) fn new(metrics: &tricord_runtime::Metrics) -> Self {
        Self {
            requests: metrics
                .family("tricord_cold_requests", "Requests to cold storage, by operation and outcome"),
            request_seconds: metrics.histogram(
                "tricord_cold_request_seconds",
                "Latency of requests to cold storage",
                &LATENCY_BUCKETS,
            ),
            downloaded_bytes: metrics
                .counter("tricord_cold_downloaded_bytes", "Bytes read from cold storage"),
            uploaded_bytes: metrics.counter("tricord_cold_uploaded_bytes", "Bytes written to cold storage"),
            moved_days: metrics
                .counter("tricord_cold_moved_days", "Days that this node has uploaded, counted per shard"),
            failures: metrics.counter("tricord_cold_failures", "Failed maintenance runs of the cold tier"),
            missing_objects: metrics.gauge(
                "tricord_cold_missing_objects",
                "Objects that the last listing did not find, in the shards for which this node is primary",
            ),
        }
    }

    /// Counts one request and records its latency.
    pub(crate) fn record_request(&self, operation: &str, is_success: bool, elapsed: Duration) {
        let outcome = if is_success { "success" } else { "failure" };
        let labels = [("operation", operation), ("outcome", outcome)];
        self.requests
            .get_or_create(&labels.map(|(name, value)| (name.to_owned(), value.to_owned())).into())
            .inc();
        self.request_seconds.observe(elapsed.as_secs_f64());
    }
}

/// Collects the store's statistics on each scrape.
#[derive(Clone)]
pub(crate) struct StoreCollector(pub(crate) Arc<Store>);

impl fmt::Debug for StoreCollector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("StoreCollector")
    }
}

impl Collector for StoreCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        let stats = self.0.stats();
        let cold = self.0.cold_stats();

        let gauges = [
            (
                "tricord_querier_memory_bytes",
                "Memory used by data that is not flushed yet",
                stats.memory_bytes,
            ),
            (
                "tricord_querier_scratch_bytes",
                "Bytes of unflushed samples that were spilled to scratch files",
                stats.scratch_bytes,
            ),
            (
                "tricord_querier_block_cache_bytes",
                "Memory used by the RocksDB block cache",
                stats.block_cache_bytes,
            ),
            ("tricord_querier_read_cache_bytes", "Memory used by the read cache", stats.read_cache_bytes),
            ("tricord_querier_series_in_memory", "Series in memory", stats.series),
            ("tricord_querier_log_bytes", "Size of the WAL on disk", stats.wal_bytes),
            (
                "tricord_querier_log_kept_bytes",
                "WAL bytes retained only for lagging replicas",
                stats.wal_retained_bytes,
            ),
            ("tricord_querier_disk_bytes", "Size of SST files on disk", stats.disk_bytes),
            ("tricord_querier_merges_waiting", "Pending window compactions", stats.pending_compactions),
            (
                "tricord_querier_damaged_windows",
                "Shard windows with corrupt or missing data",
                stats.corrupt_windows,
            ),
            (
                "tricord_querier_damaged_shards",
                "Shards that are entirely corrupt or have corrupt windows",
                stats.corrupt_shards,
            ),
            (
                "tricord_querier_tombstones",
                "Tombstones that may hide samples on disk, across all shards",
                stats.tombstones,
            ),
            (
                "tricord_querier_retry_detection_seconds",
                "Time for which all shards detect the retries of all tenants, up to 600",
                stats.retry_covered_ms / 1000,
            ),
            (
                "tricord_cold_objects",
                "Objects in cold storage that this node's shards refer to",
                cold.objects,
            ),
            ("tricord_cold_bytes", "Size of the objects that this node's shards refer to", cold.bytes),
            ("tricord_cold_cache_bytes", "Size of the disk cache of cold storage", cold.cache_bytes),
            (
                "tricord_cold_moving_days",
                "Days whose move to cold storage has started but not finished, counted per shard",
                cold.moving_days,
            ),
        ];
        for (name, help, value) in gauges {
            let gauge = ConstGauge::new(i64::try_from(value).unwrap_or(i64::MAX));
            let unit: Option<&Unit> = None;
            gauge.encode(encoder.encode_descriptor(name, help, unit, gauge.metric_type())?)?;
        }

        let counters = [
            ("tricord_querier_stored_samples", "Samples applied, as primary or follower", stats.samples),
            (
                "tricord_querier_duplicate_samples",
                "Samples dropped because the series already has a sample with the same timestamp",
                stats.duplicate_samples,
            ),
            ("tricord_querier_stored_spans", "Spans applied, as primary or follower", stats.spans),
            ("tricord_querier_stored_log_records", "Log records applied, as primary or follower", stats.logs),
            ("tricord_querier_stored_profiles", "Profiles applied, as primary or follower", stats.profiles),
            ("tricord_querier_log_entries", "Entries appended to the WAL", stats.wal_entries),
            ("tricord_querier_log_syncs", "WAL fsyncs", stats.wal_syncs),
            ("tricord_querier_flushed_windows", "Windows flushed to disk", stats.flushed_windows),
            ("tricord_querier_merged_windows", "Windows written by compaction", stats.compacted_windows),
            ("tricord_querier_merged_bytes", "Bytes written by window compaction", stats.compacted_bytes),
            (
                "tricord_querier_damage_found",
                "Times that corruption was detected in stored data",
                stats.corruptions_detected,
            ),
            (
                "tricord_querier_deleted_samples",
                "Samples that deletes have removed from memory or disk",
                stats.deleted_samples,
            ),
        ];
        for (name, help, value) in counters {
            let counter = ConstCounter::new(value);
            counter.encode(encoder.encode_descriptor(name, help, None, counter.metric_type())?)?;
        }

        encode_classes(&self.0.class_stats(), &mut encoder)
    }
}

/// Selects one statistic of a retention class.
type ClassStatFn = fn(&ClassStats) -> u64;

/// Encodes the metrics of each retention class.
fn encode_classes(classes: &[ClassStats], encoder: &mut DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
    let gauges: [(&str, &str, ClassStatFn); 5] = [
        (
            "tricord_querier_class_windows",
            "Windows on disk, counted per shard, by retention class",
            |class| class.generations,
        ),
        ("tricord_querier_class_samples", "Samples on disk, by retention class", |class| class.samples),
        ("tricord_querier_class_spans", "Spans on disk, by retention class", |class| class.spans),
        ("tricord_querier_class_log_records", "Log records on disk, by retention class", |class| class.logs),
        ("tricord_querier_class_profiles", "Profiles on disk, by retention class", |class| class.profiles),
    ];
    for (name, help, value) in gauges {
        let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
        for class in classes {
            let gauge = ConstGauge::new(i64::try_from(value(class)).unwrap_or(i64::MAX));
            gauge.encode(family.encode_family(&[("class", class.name.as_str())])?)?;
        }
    }

    let name = "tricord_querier_class_dropped_windows";
    let help = "Expired windows dropped, by retention class";
    let mut family = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
    for class in classes {
        ConstCounter::new(class.dropped).encode(family.encode_family(&[("class", class.name.as_str())])?)?;
    }
    Ok(())
}
