//! Notification metrics, named as in Prometheus so that its dashboards and alerts work.

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::Histogram;
use tricord_runtime::{Metrics, latency_histogram};

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct Labels {
    alertmanager: String,
}

/// The metrics of the sender.
#[derive(Clone, Debug)]
pub(crate) struct NotifierMetrics {
    sent: Family<Labels, Counter>,
    errors: Family<Labels, Counter>,
    dropped: Family<Labels, Counter>,
    waiting: Family<Labels, Gauge>,
    latency: Family<Labels, Histogram, fn() -> Histogram>,
    pub(crate) capacity: Gauge,
    pub(crate) active: Gauge,
}

/// The metrics of one Alertmanager.
#[derive(Clone, Debug)]
pub(crate) struct TargetMetrics {
    pub(crate) sent: Counter,
    pub(crate) errors: Counter,
    pub(crate) dropped: Counter,
    pub(crate) waiting: Gauge,
    pub(crate) latency: Histogram,
}

impl NotifierMetrics {
    pub(crate) fn new(metrics: &Metrics) -> Self {
        Self {
            sent: metrics
                .family("prometheus_notifications_sent_total", "Alerts that an Alertmanager has taken"),
            errors: metrics.family(
                "prometheus_notifications_errors_total",
                "Alerts in requests to an Alertmanager that failed",
            ),
            dropped: metrics.family(
                "prometheus_notifications_dropped_total",
                "Alerts that an Alertmanager did not get: the request failed, or the queue was full",
            ),
            waiting: metrics.family(
                "prometheus_notifications_queue_length",
                "Alerts that wait to be sent to an Alertmanager",
            ),
            latency: metrics.family_with(
                "prometheus_notifications_latency_seconds",
                "How long requests to an Alertmanager took that succeeded",
                latency_histogram,
            ),
            capacity: metrics.gauge(
                "prometheus_notifications_queue_capacity",
                "The most alerts that wait for one Alertmanager",
            ),
            active: metrics.gauge(
                "prometheus_notifications_alertmanagers_discovered",
                "Alertmanagers to which alerts are sent",
            ),
        }
    }

    /// Returns the metrics of the Alertmanager at `url`, creating them if needed.
    pub(crate) fn for_target(&self, url: &str) -> TargetMetrics {
        let labels = Labels { alertmanager: url.to_owned() };
        TargetMetrics {
            sent: self.sent.get_or_create_owned(&labels),
            errors: self.errors.get_or_create_owned(&labels),
            dropped: self.dropped.get_or_create_owned(&labels),
            waiting: self.waiting.get_or_create_owned(&labels),
            latency: self.latency.get_or_create_owned(&labels),
        }
    }

    /// Removes the metrics of an Alertmanager that no longer receives alerts.
    pub(crate) fn forget(&self, url: &str) {
        let labels = Labels { alertmanager: url.to_owned() };
        self.sent.remove(&labels);
        self.errors.remove(&labels);
        self.dropped.remove(&labels);
        self.waiting.remove(&labels);
        self.latency.remove(&labels);
    }
}
