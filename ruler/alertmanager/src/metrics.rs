//! Notification metrics, named as in Prometheus so that its dashboards and alerts work.

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::Histogram;
use tricord_runtime::{Metrics, latency_histogram};

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct TargetLabels {
    alertmanager: String,
}

/// The metrics of the sender.
#[derive(Clone, Debug)]
pub(crate) struct SenderMetrics {
    sent: Family<TargetLabels, Counter>,
    errors: Family<TargetLabels, Counter>,
    dropped: Family<TargetLabels, Counter>,
    queue_length: Family<TargetLabels, Gauge>,
    latency: Family<TargetLabels, Histogram, fn() -> Histogram>,
    pub(crate) queue_capacity: Gauge,
    pub(crate) active_alertmanagers: Gauge,
}

/// The metrics of one Alertmanager.
#[derive(Clone, Debug)]
pub(crate) struct TargetMetrics {
    pub(crate) sent: Counter,
    pub(crate) errors: Counter,
    pub(crate) dropped: Counter,
    pub(crate) queue_length: Gauge,
    pub(crate) latency: Histogram,
}

impl SenderMetrics {
    pub(crate) fn new(metrics: &Metrics) -> Self {
        Self {
            sent: metrics
                .family("prometheus_notifications_sent_total", "Alerts that an Alertmanager accepted"),
            errors: metrics.family(
                "prometheus_notifications_errors_total",
                "Alerts in failed requests to an Alertmanager",
            ),
            dropped: metrics.family(
                "prometheus_notifications_dropped_total",
                "Alerts that were not delivered to an Alertmanager because the request failed or the \
                 queue was full",
            ),
            queue_length: metrics
                .family("prometheus_notifications_queue_length", "Alerts queued for an Alertmanager"),
            latency: metrics.family_with(
                "prometheus_notifications_latency_seconds",
                "Latency of successful requests to an Alertmanager",
                latency_histogram,
            ),
            queue_capacity: metrics.gauge(
                "prometheus_notifications_queue_capacity",
                "Maximum number of queued alerts per Alertmanager",
            ),
            active_alertmanagers: metrics.gauge(
                "prometheus_notifications_alertmanagers_discovered",
                "Alertmanagers that currently receive alerts",
            ),
        }
    }

    /// Returns the metrics of the Alertmanager at `url`, creating them if needed.
    pub(crate) fn for_target(&self, url: &str) -> TargetMetrics {
        let labels = TargetLabels { alertmanager: url.to_owned() };
        TargetMetrics {
            sent: self.sent.get_or_create_owned(&labels),
            errors: self.errors.get_or_create_owned(&labels),
            dropped: self.dropped.get_or_create_owned(&labels),
            queue_length: self.queue_length.get_or_create_owned(&labels),
            latency: self.latency.get_or_create_owned(&labels),
        }
    }

    /// Removes the metrics of an Alertmanager that no longer receives alerts.
    pub(crate) fn remove_target(&self, url: &str) {
        let labels = TargetLabels { alertmanager: url.to_owned() };
        self.sent.remove(&labels);
        self.errors.remove(&labels);
        self.dropped.remove(&labels);
        self.queue_length.remove(&labels);
        self.latency.remove(&labels);
    }
}
