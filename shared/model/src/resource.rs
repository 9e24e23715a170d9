//! The signals, and the identity labels: the labels and resource attributes that identify which service, pod
//! or node produced the data.
//!
//! The resource catalog stores these labels with the data. A name that is added here is therefore missing
//! from the records of existing data.

use serde::{Deserialize, Serialize};

/// A kind of telemetry data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Signal {
    /// Metric samples.
    Metrics,
    /// Log records.
    Logs,
    /// Spans.
    Traces,
}

impl Signal {
    /// All signals, in ascending order.
    pub const ALL: [Self; 3] = [Self::Metrics, Self::Logs, Self::Traces];

    /// Returns the lowercase name.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Metrics => "metrics",
            Self::Logs => "logs",
            Self::Traces => "traces",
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
        "deployment.environment",
        "deployment.environment.name",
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

/// Returns the label names (metrics, logs) or OTLP resource attribute names (traces) that the catalog keeps,
/// in ascending order.
///
/// For metrics, the catalog keeps `version` only on `target_info`. It also keeps `__name__` on `target_info`,
/// `kube_pod_info` and `kube_pod_container_info`, and as the constant `traces_spanmetrics` on span metrics.
#[must_use]
pub fn identity_names(signal: Signal) -> &'static [&'static str] {
    match signal {
        Signal::Metrics | Signal::Logs => IDENTITY_LABELS,
        Signal::Traces => IDENTITY_ATTRIBUTES,
    }
}

/// Returns whether `name` is one of the [`identity_names`] of `signal`.
#[must_use]
#[inline]
pub fn is_identity_name(signal: Signal, name: &str) -> bool {
    match signal {
        Signal::Metrics | Signal::Logs => is_identity_label(name),
        Signal::Traces => is_identity_attribute(name),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_sorted_and_every_attribute_has_a_label() {
        assert!(Signal::ALL.into_iter().all(|signal| identity_names(signal).is_sorted()));
        for attribute in identity_names(Signal::Traces) {
            assert!(is_identity_name(Signal::Logs, &attribute.replace('.', "_")), "{attribute}");
            assert!(!is_identity_name(Signal::Logs, attribute), "{attribute}");
        }
    }
}
