//! The ingester's Prometheus metrics.

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::Histogram;
use tricord_runtime::{Metrics as Registry, latency_histogram, size_histogram};
use tricord_wire::ErrorKind;

use crate::outcome::{Rejections, WrittenCounts};

/// The `protocol` label.
#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
pub(crate) struct ProtocolLabel {
    pub(crate) protocol: &'static str,
}

/// Labels for a request's protocol and response code.
#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
pub(crate) struct RequestLabels {
    pub(crate) protocol: &'static str,
    /// HTTP status or gRPC code.
    pub(crate) code: String,
}

/// Labels for the signal and reason of a rejection.
#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
pub(crate) struct RejectionLabels {
    pub(crate) signal: &'static str,
    pub(crate) reason: &'static str,
}

/// Labels for the protocol of a dropped message and the reason.
#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
pub(crate) struct DroppedMessageLabels {
    pub(crate) protocol: &'static str,
    pub(crate) reason: &'static str,
}

/// Labels for a log rule's name and its result, which is `dropped` or `changed`.
#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
pub(crate) struct LogRuleLabels {
    pub(crate) rule: String,
    pub(crate) result: &'static str,
}

/// The `kind` label of an error.
#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
pub(crate) struct ErrorKindLabel {
    pub(crate) kind: &'static str,
}

type ProtocolHistograms = Family<ProtocolLabel, Histogram, fn() -> Histogram>;

/// The ingester's metrics. Clones update the same values.
#[derive(Clone, Debug)]
pub(crate) struct IngesterMetrics {
    samples: Family<ProtocolLabel, Counter>,
    exemplars: Family<ProtocolLabel, Counter>,
    spans: Family<ProtocolLabel, Counter>,
    records: Family<ProtocolLabel, Counter>,
    profiles: Family<ProtocolLabel, Counter>,
    pub(crate) spread_records: Counter,
    rejected: Family<RejectionLabels, Counter>,
    pub(crate) dropped_messages: Family<DroppedMessageLabels, Counter>,
    pub(crate) unresolved_names: Counter,
    log_rules: Family<LogRuleLabels, Counter>,
    pub(crate) relabel_dropped: Counter,
    pub(crate) relabel_collisions: Counter,
    pub(crate) requests: Family<RequestLabels, Counter>,
    pub(crate) durations: ProtocolHistograms,
    pub(crate) body_bytes: ProtocolHistograms,
    pub(crate) in_flight_bytes: Gauge,
    pub(crate) in_flight_requests: Gauge,
    pub(crate) node_in_flight_bytes: Gauge,
    pub(crate) cached_label_sets: Gauge,
    pub(crate) retries: Family<ErrorKindLabel, Counter>,
    pub(crate) failures: Family<ErrorKindLabel, Counter>,
}

impl IngesterMetrics {
    pub(crate) fn new(registry: &Registry) -> Self {
        let retries: Family<ErrorKindLabel, Counter> = registry
            .family("tricord_ingester_retries_total", "Shard writes that were retried, by error kind");
        // A family without series is not exposed, so create one before the first retry.
        retries.get_or_create(&ErrorKindLabel { kind: ErrorKind::Unavailable.as_str() }).inc_by(0);

        Self {
            samples: registry
                .family("tricord_ingester_samples_total", "Samples acknowledged by every in-sync replica"),
            exemplars: registry.family("tricord_ingester_exemplars_total", "Exemplars acknowledged"),
            spans: registry.family("tricord_ingester_spans_total", "Spans acknowledged"),
            records: registry.family("tricord_ingester_log_records_total", "Log records acknowledged"),
            profiles: registry.family("tricord_ingester_profiles_total", "Profiles acknowledged"),
            spread_records: registry.counter(
                "tricord_ingester_spread_log_records_total",
                "Log records of high-volume streams that were routed to a shard other than the stream's \
                 home shard",
            ),
            rejected: registry.family(
                "tricord_ingester_rejected_total",
                "Samples, exemplars, spans, log records and profiles rejected permanently",
            ),
            dropped_messages: registry.family(
                "tricord_ingester_dropped_messages_total",
                "Messages of tracing agents that were dropped and that the agents do not resend",
            ),
            unresolved_names: registry.counter(
                "tricord_ingester_pinpoint_unresolved_names_total",
                "Pinpoint metadata lookups that found no name",
            ),
            log_rules: registry.family(
                "tricord_ingester_log_rule_records_total",
                "Log records that a rule has dropped or changed",
            ),
            relabel_dropped: registry.counter(
                "tricord_ingester_relabel_dropped_samples_total",
                "Samples that write relabeling rules have dropped",
            ),
            relabel_collisions: registry.counter(
                "tricord_ingester_relabel_collisions_total",
                "Samples that were not stored because write relabeling gave them the series and timestamp of \
                 an earlier sample",
            ),
            requests: registry
                .family("tricord_ingester_requests_total", "Write requests by HTTP status or gRPC code"),
            durations: registry.family_with(
                "tricord_ingester_request_duration_seconds",
                "Time from the arrival of a write request to its response",
                latency_histogram,
            ),
            body_bytes: registry.family_with(
                "tricord_ingester_body_bytes",
                "Size of decompressed request bodies",
                size_histogram,
            ),
            in_flight_bytes: registry
                .gauge("tricord_ingester_in_flight_bytes", "Memory reserved for writes in flight"),
            in_flight_requests: registry.gauge("tricord_ingester_in_flight_requests", "Writes in flight"),
            node_in_flight_bytes: registry
                .gauge("tricord_ingester_forward_in_flight_bytes", "Bytes in flight to data nodes"),
            cached_label_sets: registry
                .gauge("tricord_ingester_cached_label_sets", "Label sets in the label cache"),
            retries,
            failures: registry.family(
                "tricord_ingester_shard_failures_total",
                "Shard writes that failed and were not retried again, by error kind",
            ),
        }
    }

    pub(crate) fn record_written(&self, protocol: &'static str, written: &WrittenCounts) {
        let label = ProtocolLabel { protocol };
        let samples = written.samples + written.histograms;
        let counts = [
            (&self.samples, samples),
            (&self.exemplars, written.exemplars),
            (&self.spans, written.spans),
            (&self.records, written.records),
            (&self.profiles, written.profiles),
        ];
        for (family, count) in counts {
            // Avoid creating zero-valued series for signals that a protocol does not carry.
            if count > 0 {
                family.get_or_create(&label).inc_by(count);
            }
        }
    }

    /// Returns the counter for a log rule.
    pub(crate) fn log_rule_counter(&self, rule: &str, result: &'static str) -> Counter {
        self.log_rules.get_or_create(&LogRuleLabels { rule: rule.to_owned(), result }).clone()
    }

    pub(crate) fn record_rejected(&self, reason: &'static str, rejected: &Rejections) {
        let counts = [
            ("samples", rejected.samples),
            ("exemplars", rejected.exemplars),
            ("spans", rejected.spans),
            ("log_records", rejected.records),
            ("profiles", rejected.profiles),
        ];
        for (signal, count) in counts.into_iter().filter(|(_, count)| *count > 0) {
            self.rejected.get_or_create(&RejectionLabels { signal, reason }).inc_by(count);
        }
    }
}
