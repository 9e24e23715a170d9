//! The signals, and the identity labels: the labels and resource attributes that identify which service, pod
//! or node produced the data.
//!
//! The resource catalog stores these labels with the data. A name that is added here is therefore missing
//! from the records of existing data.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::METRIC_NAME;

/// The metric that carries the resource attributes of an OTLP sender.
pub const TARGET_INFO: &str = "target_info";
/// The name prefix of all span metrics, which the catalog records instead of their names.
pub const SPAN_METRICS_PREFIX: &str = "traces_spanmetrics";
/// The span metric that counts the traces whose sampling rate only the root span records.
pub const ROOT_SAMPLED_METRIC: &str = "traces_spanmetrics_root_sampled_total";
/// The name prefix of the service graph metrics, which describe two services and so have no identity.
pub const SERVICE_GRAPH_PREFIX: &str = "traces_service_graph_";
/// The metric with which the ruler marks its results. It has a sample at each time at which rules have written the metric in
/// its label [`RULE_MARKER_LABEL`].
pub const RULE_MARKER: &str = "tricord_rule_results";
/// The only label of [`RULE_MARKER`].
pub const RULE_MARKER_LABEL: &str = "metric";
/// The series of alerts, which need no marker.
pub const ALERT_METRICS: [&str; 2] = ["ALERTS", "ALERTS_FOR_STATE"];
/// The name that the catalog records instead of the names that [`RULE_RESULTS_PATTERN`] matches. Most of them are the results
/// of rules, but only [`RULE_MARKER`] proves that.
pub const RULE_RESULTS: &str = ":";
/// Matches the series of alerts, and names with a colon, which Prometheus reserves for recording rules.
pub const RULE_RESULTS_PATTERN: &str = ".*:.*|ALERTS|ALERTS_FOR_STATE";
/// The metric names that catalog records keep. A record without a name represents all other metrics.
pub const RECORDED_METRICS: [&str; 5] =
    [TARGET_INFO, "kube_pod_info", "kube_pod_container_info", SPAN_METRICS_PREFIX, RULE_RESULTS];
/// On metrics other than `target_info`, this label is usually the version of a library or protocol.
pub const VERSION_LABEL: &str = "version";

/// A kind of telemetry data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Signal {
    /// Metric samples.
    Metrics,
    /// Log records.
    Logs,
    /// Spans.
    Traces,
    /// Profiles.
    Profiles,
}

impl Signal {
    /// All signals, in ascending order.
    pub const ALL: [Self; 4] = [Self::Metrics, Self::Logs, Self::Traces, Self::Profiles];

    /// Returns the lowercase name.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Metrics => "metrics",
            Self::Logs => "logs",
            Self::Traces => "traces",
            Self::Profiles => "profiles",
        }
    }
}

/// Defines a list of names and a membership test. The write path runs the test on every label of a new
/// series, and a `match` avoids a linear search.
macro_rules! name_set {
    ($list:ident, $contains:ident, [$($name:literal),+ $(,)?]) => {
        const $list: &[&str] = &[$($name),+];

        #[inline]
        fn $contains(name: &str) -> bool {
            matches!(name, $($name)|+)
        }
    };
}

name_set!(
    IDENTITY_ATTRIBUTES,
    is_identity_attribute,
    [
        "container.image.name",
        "container.image.tag",
        "container.image.tags",
        "deployment.environment",
        "deployment.environment.name",
        // Separates DeepFlow's captures from the spans of the service that they observe.
        "df.capture_info.signal_source",
        "host.name",
        "k8s.container.name",
        "k8s.deployment.name",
        "k8s.namespace.name",
        "k8s.node.name",
        "k8s.pod.name",
        "k8s.pod.uid",
        "service.instance.id",
        "service.name",
        "service.namespace",
        "service.version",
        "vcs.ref.head.revision",
        "vcs.repository.url.full",
    ]
);

name_set!(
    IDENTITY_LABELS,
    is_identity_label,
    [
        "app",
        "app_kubernetes_io_name",
        "app_kubernetes_io_version",
        "container",
        "container_image_name",
        "container_image_tag",
        "container_image_tags",
        "deployment_environment",
        "deployment_environment_name",
        "env",
        "environment",
        "host",
        "host_name",
        "hostname",
        "image",
        "instance",
        "job",
        "k8s_container_name",
        "k8s_deployment_name",
        "k8s_namespace_name",
        "k8s_node_name",
        "k8s_pod_name",
        "k8s_pod_uid",
        "namespace",
        "node",
        "pod",
        "service",
        "service_instance_id",
        "service_name",
        "service_namespace",
        "service_version",
        "vcs_ref_head_revision",
        "vcs_repository_url_full",
        "version",
    ]
);

/// Returns the label names (metrics, logs, profiles) or OTLP resource attribute names (traces) that the
/// catalog keeps, in ascending order. For metrics, [`series_identity`] describes the exceptions.
#[must_use]
pub fn identity_names(signal: Signal) -> &'static [&'static str] {
    match signal {
        Signal::Metrics | Signal::Logs | Signal::Profiles => IDENTITY_LABELS,
        Signal::Traces => IDENTITY_ATTRIBUTES,
    }
}

/// Returns whether `name` is one of the [`identity_names`] of `signal`.
#[must_use]
#[inline]
pub fn is_identity_name(signal: Signal, name: &str) -> bool {
    match signal {
        Signal::Metrics | Signal::Logs | Signal::Profiles => is_identity_label(name),
        Signal::Traces => is_identity_attribute(name),
    }
}

/// Returns the labels that the catalog keeps of a series whose labels are sorted by name.
///
/// `version` is kept only on `target_info`, and `__name__` only as one of the [`RECORDED_METRICS`]. The
/// identity of a service graph series is empty.
pub fn series_identity<'a>(
    labels: impl Iterator<Item = (&'a str, &'a str)>,
) -> impl Iterator<Item = (&'a str, &'a str)> {
    let mut is_target_info = false;
    // The metric name sorts before all identity labels.
    labels
        .take_while(|(name, value)| *name != METRIC_NAME || !value.starts_with(SERVICE_GRAPH_PREFIX))
        .filter_map(move |(name, value)| {
            if name != METRIC_NAME {
                let is_kept = is_identity_label(name) && (is_target_info || name != VERSION_LABEL);
                return is_kept.then_some((name, value));
            }
            is_target_info = value == TARGET_INFO;
            let recorded = match value {
                "ALERTS" | "ALERTS_FOR_STATE" => RULE_RESULTS,
                _ if value.starts_with(SPAN_METRICS_PREFIX) => SPAN_METRICS_PREFIX,
                _ if value.contains(':') => RULE_RESULTS,
                _ => value,
            };
            RECORDED_METRICS.contains(&recorded).then_some((name, recorded))
        })
}

/// Returns the element of `container.image.tags` that serves as the version: the first tag other than `latest`,
/// or else `latest`.
pub fn select_image_tag<'a>(tags: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    tags.filter(|tag| !tag.is_empty()).min_by_key(|tag| *tag == "latest")
}

/// Returns whether two values of a resource's field are equal, or one of them is unknown (empty).
#[must_use]
pub fn is_compatible(left: &str, right: &str) -> bool {
    left.is_empty() || right.is_empty() || left == right
}

/// Returns the only distinct value that is not empty.
pub fn agreed_value<'a>(values: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    let mut values = values.filter(|value| !value.is_empty());
    let first = values.next()?;
    values.all(|value| value == first).then_some(first)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::captures::SIGNAL_SOURCE;

    #[track_caller]
    fn check(metric: &str, expected: &[(&str, &str)]) {
        let labels = [("__name__", metric), ("code", "200"), ("job", "a"), ("version", "1")];
        assert_eq!(series_identity(labels.into_iter()).collect::<Vec<_>>(), expected);
    }

    #[test]
    fn series_identity_depends_on_the_metric_name() {
        check("up", &[("job", "a")]);
        check("target_info", &[("__name__", "target_info"), ("job", "a"), ("version", "1")]);
        check("kube_pod_info", &[("__name__", "kube_pod_info"), ("job", "a")]);
        check("traces_spanmetrics_calls_total", &[("__name__", "traces_spanmetrics"), ("job", "a")]);
        check("job:requests:rate5m", &[("__name__", ":"), ("job", "a")]);
        check("ALERTS", &[("__name__", ":"), ("job", "a")]);
        check("traces_service_graph_request_total", &[]);
    }

    #[test]
    fn names_are_sorted_and_every_attribute_has_a_label() {
        assert!(Signal::ALL.into_iter().all(|signal| identity_names(signal).is_sorted()));
        for attribute in identity_names(Signal::Traces).iter().filter(|name| **name != SIGNAL_SOURCE) {
            assert!(is_identity_name(Signal::Logs, &attribute.replace('.', "_")), "{attribute}");
            assert!(!is_identity_name(Signal::Logs, attribute), "{attribute}");
        }
    }
}
