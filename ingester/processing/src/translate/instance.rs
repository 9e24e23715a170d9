//! Derives the `instance` label of a resource that has no `service.instance.id`.
//!
//! Infrastructure receivers of the OpenTelemetry Collector (hostmetrics, kubeletstats, k8s_cluster) identify
//! a host, pod or volume only by resource attributes. Without a label for those, all such resources would
//! write to the same series.
//!
//! The label is a path such as `node-1/shop/web-0/volume/data`. It omits descriptive attributes (versions,
//! images, pod labels), so that a change in them does not start a new series. Changing these rules changes
//! the identity of series.

use opentelemetry_proto::tonic::common::v1::KeyValue;
use xxhash_rust::xxh3::xxh3_64;

use super::labels::attribute_to_string;

const POD_KEYS: &[&str] = &["k8s.pod.name", "k8s.pod.uid"];

/// Segments of the path, outermost first: an optional kind to put before the value, and the attributes that
/// can supply the value, in order of preference.
const SEGMENTS: [(Option<&str>, &[&str]); 9] = [
    (None, &["k8s.cluster.name"]),
    (None, &["k8s.node.name", "host.name", "host.id"]),
    (None, &["k8s.namespace.name"]),
    (None, POD_KEYS),
    (None, &["k8s.container.name", "container.name", "container.id"]),
    (Some("volume"), &["k8s.volume.name"]),
    (Some("process"), &["process.pid"]),
    (Some("server"), &["server.address"]),
    (Some("port"), &["server.port"]),
];

/// Attribute namespaces whose `*.name` attributes describe a resource and do not identify it.
const DESCRIPTIVE_PREFIXES: [&str; 5] = ["container.", "host.", "os.", "process.", "telemetry."];

/// Longest `instance` value that the label cache can hold. Longer labels would put every point on the slow
/// path.
const MAX_INSTANCE_BYTES: usize = 115;

/// Length of the `~` and the 16 hex digits that end a truncated value.
const HASH_SUFFIX_BYTES: usize = 17;

/// Returns the `instance` label for a resource, or an empty string if no attribute identifies it. The label of a
/// service has only the place where it runs.
pub(super) fn derive_instance(attributes: &[KeyValue], is_service: bool) -> String {
    let first_value = |keys: &[&str]| {
        keys.iter().find_map(|key| {
            let attribute = attributes.iter().find(|attribute| attribute.key == *key)?;
            Some(attribute_to_string(attribute.value.as_ref())).filter(|value| !value.is_empty())
        })
    };

    let mut path = String::new();
    for (kind, keys) in SEGMENTS {
        if let Some(value) = first_value(keys) {
            push_segment(&mut path, kind, &value);
        }
    }

    if is_service {
        return truncate_with_hash(path);
    }

    // Other named objects, such as `k8s.deployment.name` or `postgresql.table.name`.
    let is_pod = first_value(POD_KEYS).is_some();
    let mut objects: Vec<(&KeyValue, &str)> = attributes
        .iter()
        .filter_map(|attribute| Some((attribute, object_kind(&attribute.key, is_pod)?)))
        .collect();
    objects.sort_by(|(a, _), (b, _)| a.key.cmp(&b.key));
    for (attribute, kind) in objects {
        let value = attribute_to_string(attribute.value.as_ref());
        if !value.is_empty() {
            push_segment(&mut path, Some(kind), &value);
        }
    }

    truncate_with_hash(path)
}

/// Returns the kind of object that an attribute names (`table` for `postgresql.table.name`), if it adds to
/// the identity.
fn object_kind(key: &str, is_pod: bool) -> Option<&str> {
    let object = key.strip_suffix(".name")?;
    // For a pod, other Kubernetes names are ignored. The pod's name is already unique in its namespace, and
    // the names of its owners appear only after a Collector processor has seen the pod.
    let is_redundant = (is_pod && key.starts_with("k8s."))
        || is_location_key(key)
        || DESCRIPTIVE_PREFIXES.iter().any(|prefix| key.starts_with(*prefix));
    if is_redundant { None } else { object.rsplit('.').next() }
}

/// Returns whether an attribute names the host, pod, container or process of a resource.
fn is_location_key(key: &str) -> bool {
    SEGMENTS.iter().any(|(_, keys)| keys.contains(&key))
}

fn push_segment(path: &mut String, kind: Option<&str>, value: &str) {
    for part in kind.into_iter().chain([value]) {
        if !path.is_empty() {
            path.push('/');
        }
        path.push_str(part);
    }
}

/// Shortens a path to `MAX_INSTANCE_BYTES`. A hash of the full path keeps truncated paths distinct.
fn truncate_with_hash(path: String) -> String {
    if path.len() <= MAX_INSTANCE_BYTES {
        return path;
    }
    let prefix = &path[..path.floor_char_boundary(MAX_INSTANCE_BYTES - HASH_SUFFIX_BYTES)];
    format!("{prefix}~{:016x}", xxh3_64(path.as_bytes()))
}

#[cfg(test)]
mod tests {
    use opentelemetry_proto::tonic::common::v1::AnyValue;
    use opentelemetry_proto::tonic::common::v1::any_value::Value;

    use super::*;
    use crate::decode::wire_labels::push_label;

    /// Derives the instance from space-separated `key=value` pairs.
    fn instance(pairs: &str) -> String {
        let attribute = |pair: &str| {
            let (key, value) = pair.split_once('=').unwrap();
            let value = Some(AnyValue { value: Some(Value::StringValue(value.to_owned())) });
            KeyValue { key: key.to_owned(), value, ..KeyValue::default() }
        };
        derive_instance(&pairs.split(' ').map(attribute).collect::<Vec<_>>(), false)
    }

    #[test]
    fn identifying_attributes_form_a_path() {
        let pod = "k8s.pod.uid=7 k8s.pod.name=web-0 k8s.namespace.name=shop";
        for (pairs, expected) in [
            ("cloud.region=north os.name=Debian", ""),
            ("host.name=db-1 host.id=9 os.name=Debian host.cpu.model.name=Fast", "db-1"),
            ("host.name= host.id=9", "9"),
            ("host.name=db-1 process.pid=42 process.executable.name=sh", "db-1/process/42"),
            ("host.name=collector-x k8s.node.name=node-1 k8s.cluster.name=prod", "prod/node-1"),
            (pod, "shop/web-0"),
            (format!("{pod} k8s.node.name=node-1 k8s.statefulset.name=web").as_str(), "node-1/shop/web-0"),
            (format!("{pod} k8s.container.name=app container.image.name=web").as_str(), "shop/web-0/app"),
            (format!("{pod} k8s.volume.name=app").as_str(), "shop/web-0/volume/app"),
            ("k8s.deployment.name=web k8s.namespace.name=shop", "shop/deployment/web"),
            ("k8s.hpa.name=web k8s.namespace.name=shop", "shop/hpa/web"),
            ("server.port=6379 server.address=cache", "server/cache/port/6379"),
            ("postgresql.table.name=orders postgresql.database.name=shop", "database/shop/table/orders"),
        ] {
            assert_eq!(instance(pairs), expected, "{pairs}");
        }
    }

    #[test]
    fn long_paths_stay_distinct_and_cacheable() {
        for host in ["x".repeat(200), format!("x{}", "é".repeat(100))] {
            let [first, second] = [1, 2].map(|pid| instance(&format!("host.name={host} process.pid={pid}")));
            assert_ne!(first, second);
            assert!(push_label("instance", &first, &mut Vec::new()), "{first}");
        }
    }
}
