//! Translates a ServiceMonitor or PodMonitor to scrape jobs, with the names and target labels that the
//! Prometheus Operator gives them.

mod http_client;
mod relabeling;
mod section;
mod spec;
#[cfg(test)]
mod tests;

use serde_json::{Value, json};
use tricord_discovery::KubernetesObject;

use self::section::{Section, section};
use self::spec::{DiscoveryRole, Endpoint, MonitorSpec};
use crate::error::{Result, TranslationError, check_limit, reject};
use crate::kind::ObjectKind;
use crate::references::ReferenceResolver;

/// The generated relabeling rules of this many endpoints fit in the regex budget of an object.
const MAX_ENDPOINTS: usize = 40;
/// Each namespace in `matchNames` needs its own watches.
const MAX_TARGET_NAMESPACES: usize = 100;

/// Returns one entry of `scrape_configs` for each endpoint, as JSON.
pub(crate) fn translate(
    kind: ObjectKind,
    object: &KubernetesObject,
    resolver: &mut ReferenceResolver<'_>,
) -> Result<Vec<String>> {
    let spec: MonitorSpec =
        tricord_yaml::from_str(&object.spec).or_else(|error| reject(error.to_string()))?;
    check_supported_fields(kind, &spec)?;
    let (role, endpoints) = match (kind, spec.service_discovery_role) {
        (ObjectKind::PodMonitor, _) => ("pod", &spec.pod_metrics_endpoints),
        (_, Some(DiscoveryRole::EndpointSlice)) => ("endpointslice", &spec.endpoints),
        _ => ("endpoints", &spec.endpoints),
    };
    check_limit(endpoints.len(), MAX_ENDPOINTS, "endpoints")?;

    let in_endpoints = endpoints.iter().flat_map(|endpoint| endpoint.unknown_fields.keys());
    resolver.ignored_fields.extend(spec.unknown_fields.keys().chain(in_endpoints).cloned());

    let discovery = section(json!({
        "role": role,
        "kubeconfig_file": resolver.config.kubeconfig.to_string_lossy(),
        "namespaces": {"names": target_namespaces(&spec, &object.metadata.namespace)?},
        "attach_metadata": {"node": spec.attach_metadata.node},
    }));
    let mut shared = shared_settings(&spec)?;
    shared.insert("kubernetes_sd_configs".to_owned(), json!([discovery]));

    let id = kind.object_id(&object.metadata);
    let monitor = format!("{}/{}", object.metadata.namespace, object.metadata.name);
    let mut jobs = Vec::new();
    for (index, endpoint) in endpoints.iter().enumerate() {
        let locate = |error: TranslationError| error.in_field(&format!("endpoint {index}"));
        let rules = relabeling::target_rules(&spec, endpoint, role, &monitor).map_err(locate)?;

        let mut job = endpoint_settings(endpoint, resolver).map_err(locate)?;
        job.extend(shared.clone());
        job.extend(section(json!({"job_name": format!("{id}/{index}"), "relabel_configs": rules})));
        jobs.push(Value::Object(job).to_string());
    }
    Ok(jobs)
}

/// Rejects the fields that Tricord cannot honor, and those of the other kind of monitor.
fn check_supported_fields(kind: ObjectKind, spec: &MonitorSpec) -> Result<()> {
    if !spec.scrape_class.is_empty() {
        return reject("scrapeClass is not supported; put the settings of the class in the monitor");
    }

    let foreign_fields = match kind {
        ObjectKind::PodMonitor => vec![
            ("endpoints", !spec.endpoints.is_empty()),
            ("targetLabels", !spec.target_labels.is_empty()),
            ("serviceDiscoveryRole", spec.service_discovery_role.is_some()),
        ],
        _ => vec![
            ("podMetricsEndpoints", !spec.pod_metrics_endpoints.is_empty()),
            ("portNumber", spec.endpoints.iter().any(|endpoint| endpoint.port_number.is_some())),
        ],
    };
    match foreign_fields.into_iter().find(|(_, is_set)| *is_set) {
        Some((field, _)) => reject(format!("a {} has no field {field}", kind.as_str())),
        None => Ok(()),
    }
}

/// Returns the namespaces in which targets are discovered. An empty list means all namespaces.
fn target_namespaces(spec: &MonitorSpec, own_namespace: &str) -> Result<Vec<String>> {
    let selector = &spec.namespace_selector;
    if selector.any {
        return Ok(Vec::new());
    }
    if selector.match_names.is_empty() {
        return Ok(vec![own_namespace.to_owned()]);
    }

    check_limit(selector.match_names.len(), MAX_TARGET_NAMESPACES, "names in namespaceSelector")?;
    Ok(selector.match_names.clone())
}

/// Returns the settings that apply to all endpoints.
fn shared_settings(spec: &MonitorSpec) -> Result<Section> {
    Ok(section(json!({
        "scrape_protocols": spec.scrape_protocols.as_ref().filter(|protocols| !protocols.is_empty()),
        "fallback_scrape_protocol": spec.fallback_scrape_protocol,
        "scrape_native_histograms": spec.scrape_native_histograms,
        "always_scrape_classic_histograms": spec.scrape_classic_histograms,
        "convert_classic_histograms_to_nhcb": spec.convert_classic_histograms_to_nhcb,
        "native_histogram_bucket_limit": spec.native_histogram_bucket_limit,
        "native_histogram_min_bucket_factor": parse_bucket_factor(&spec.native_histogram_min_bucket_factor)?,
        "body_size_limit": spec.body_size_limit,
        "sample_limit": spec.sample_limit,
        "target_limit": spec.target_limit,
        "label_limit": spec.label_limit,
        "label_name_length_limit": spec.label_name_length_limit,
        "label_value_length_limit": spec.label_value_length_limit,
        "keep_dropped_targets": spec.keep_dropped_targets,
    })))
}

/// Parses a Kubernetes quantity, which Go clients write as `1100m` instead of `1.1`.
fn parse_bucket_factor(quantity: &str) -> Result<Option<f64>> {
    if quantity.is_empty() {
        return Ok(None);
    }

    let (number, divisor) = quantity.strip_suffix('m').map_or((quantity, 1.0), |number| (number, 1000.0));
    match number.parse::<f64>() {
        Ok(number) if number.is_finite() => Ok(Some(number / divisor)),
        _ => reject(format!("nativeHistogramMinBucketFactor: {quantity:?} is not a number such as 1.1")),
    }
}

fn endpoint_settings(endpoint: &Endpoint, resolver: &mut ReferenceResolver<'_>) -> Result<Section> {
    let mut job = section(json!({
        "scheme": endpoint.scheme,
        "metrics_path": endpoint.path,
        "params": endpoint.params,
        "scrape_interval": endpoint.interval,
        "scrape_timeout": endpoint.scrape_timeout,
        "honor_labels": endpoint.honor_labels,
        "honor_timestamps": endpoint.honor_timestamps,
        "track_timestamps_staleness": endpoint.track_timestamps_staleness,
        "metric_relabel_configs": relabeling::translate_rules("metricRelabelings", &endpoint.metric_relabelings)?,
    }));
    job.extend(http_client::translate(endpoint, resolver)?);
    Ok(job)
}
