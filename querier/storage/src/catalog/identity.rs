//! Extracts the identity labels of series, log streams and span resources.

use smallvec::SmallVec;
use tricord_model::{Labels, METRIC_NAME, Signal, is_identity_name, protobuf};

/// Identity labels, sorted by name.
pub(super) type IdentityPairs<'a> = SmallVec<[(&'a str, &'a str); 16]>;

const TARGET_INFO: &str = "target_info";
/// The metrics whose names are kept, because they link other identities to each other.
const INFO_METRICS: [&str; 3] = [TARGET_INFO, "kube_pod_info", "kube_pod_container_info"];
/// The name prefix of all span metrics, which is recorded instead of their names.
const SPAN_METRICS_PREFIX: &str = "traces_spanmetrics";
const SERVICE_GRAPH_PREFIX: &str = "traces_service_graph_";
/// On metrics other than `target_info`, this label is usually the version of a library or protocol.
const VERSION_LABEL: &str = "version";

/// Returns the identity of a series whose labels are sorted by name. A service graph series describes two
/// services, so its identity is empty.
pub(super) fn series_identity<'a>(labels: impl Iterator<Item = (&'a str, &'a str)>) -> IdentityPairs<'a> {
    let (mut identity, mut is_target_info) = (IdentityPairs::new(), false);
    // The metric name sorts before all identity labels.
    for (name, value) in labels {
        if name != METRIC_NAME {
            if is_identity_name(Signal::Metrics, name) && (is_target_info || name != VERSION_LABEL) {
                identity.push((name, value));
            }
        } else if INFO_METRICS.contains(&value) {
            is_target_info = value == TARGET_INFO;
            identity.push((name, value));
        } else if value.starts_with(SPAN_METRICS_PREFIX) {
            identity.push((name, SPAN_METRICS_PREFIX));
        } else if value.starts_with(SERVICE_GRAPH_PREFIX) {
            break;
        }
    }
    identity
}

/// Returns the identity of a log stream.
pub(super) fn stream_identity(labels: &Labels) -> IdentityPairs<'_> {
    labels.iter().filter(|(name, _)| is_identity_name(Signal::Logs, name)).collect()
}

/// Returns the identity of an encoded OTLP resource. Only string attributes count, and the first one wins if
/// a name repeats.
pub(super) fn resource_identity(resource: &[u8]) -> IdentityPairs<'_> {
    let mut identity = IdentityPairs::new();
    for attribute in protobuf::messages(resource, 1) {
        let name = protobuf::text(attribute, 1);
        if is_identity_name(Signal::Traces, name) {
            identity.push((name, protobuf::text(protobuf::bytes(attribute, 2), 1)));
        }
    }
    identity.sort_by_key(|(name, _)| *name);
    identity.dedup_by_key(|(name, _)| *name);
    identity.retain(|(_, value)| !value.is_empty());
    identity
}

/// Returns whether a record has the same value for the label `name` as all of its series or streams.
pub(super) fn is_always_kept(signal: Signal, name: &str) -> bool {
    is_identity_name(signal, name) && (signal != Signal::Metrics || name != VERSION_LABEL)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(metric: &str, expected: &[(&str, &str)]) {
        let labels = [("__name__", metric), ("code", "200"), ("job", "a"), ("version", "1")];
        assert_eq!(series_identity(labels.into_iter()).as_slice(), expected);
    }

    #[test]
    fn series_identity_depends_on_the_metric_name() {
        check("up", &[("job", "a")]);
        check("target_info", &[("__name__", "target_info"), ("job", "a"), ("version", "1")]);
        check("kube_pod_info", &[("__name__", "kube_pod_info"), ("job", "a")]);
        check("traces_spanmetrics_calls_total", &[("__name__", "traces_spanmetrics"), ("job", "a")]);
        check("traces_service_graph_request_total", &[]);
    }
}
