//! The identity of a resource, and how each convention of labels and attributes spells it.

use std::borrow::Cow;

pub use tricord_model::ResourceIdentity;
use tricord_model::captures::{SIGNAL_SOURCE, is_capture_source};
use tricord_model::{
    Labels, RULE_RESULTS, SPAN_METRICS_PREFIX, Signal, TARGET_INFO, VERSION_LABEL, select_image_tag,
};

/// The labels with the environment of a series or a stream, in order of preference.
pub const ENVIRONMENT_LABELS: [&str; 4] =
    ["deployment_environment_name", "deployment_environment", "environment", "env"];

/// The `service_name` that the ingester gives to a log stream without a name.
const UNKNOWN_SERVICE: &str = "unknown_service";
/// Labels other than `job` that may name a service, in order of precedence.
const NAME_LABELS: [&str; 3] = ["service", "app", "app_kubernetes_io_name"];
/// Scrape targets whose `namespace` and `pod` labels describe other workloads.
const CLUSTER_EXPORTERS: [&str; 4] = ["cadvisor", "kubelet", "kube-state-metrics", "kubernetes-nodes"];

/// Keeps the items that satisfy `is_preferred`, if there are any, and returns whether there are.
pub(super) fn prefer<T>(items: &mut Vec<T>, is_preferred: impl Fn(&T) -> bool) -> bool {
    let has_preferred = items.iter().any(&is_preferred);
    if has_preferred {
        items.retain(is_preferred);
    }
    has_preferred
}

/// One set of identity labels in one signal, and the resource that it resolves to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CatalogEntry {
    /// The resource, after joins with other entries.
    pub resource: ResourceIdentity,
    /// The signal that has the labels.
    pub signal: Signal,
    /// The identity labels or resource attributes, as the data spells them.
    pub labels: Labels,
    /// The time of the earliest data.
    pub first_seen_ms: i64,
    /// The time of the latest data.
    pub last_seen_ms: i64,
}

impl CatalogEntry {
    /// Returns whether the entry is for span metrics, whose times are arrival times.
    #[must_use]
    pub fn is_span_metrics(&self) -> bool {
        self.signal == Signal::Metrics && self.labels.name() == SPAN_METRICS_PREFIX
    }

    /// Returns whether the entry is for alerts and for names with a colon, which are usually the results of rules.
    #[must_use]
    pub fn is_rule_results(&self) -> bool {
        self.signal == Signal::Metrics && self.labels.name() == RULE_RESULTS
    }

    /// Returns whether the entry is for data that its resource sent, and not for metrics derived from such data.
    #[must_use]
    pub fn is_original(&self) -> bool {
        !self.is_span_metrics() && !self.is_rule_results()
    }

    /// Returns whether the entry is for DeepFlow's network or system spans.
    #[must_use]
    pub fn is_capture(&self) -> bool {
        is_capture_source(self.labels.get(SIGNAL_SOURCE))
    }
}

/// Resolves one label set, or one set of resource attributes if the signal is traces, without joins.
#[must_use]
pub fn resolve_labels(signal: Signal, labels: &Labels) -> ResourceIdentity {
    ParsedLabels::new(signal, labels).into_resource()
}

/// Resolves an OTLP resource without joins. `get` returns the value of an attribute, if it is not empty.
#[must_use]
pub fn resolve_attributes<'a>(get: impl Fn(&str) -> Option<Cow<'a, str>>) -> ResourceIdentity {
    let first = |names: &[&str]| names.iter().find_map(|name| get(name)).unwrap_or_default().into_owned();
    // Storage records one element of the array `container.image.tags`.
    let image_tag = first(&["container.image.tag", "container.image.tags"]);
    ResourceIdentity {
        environment: first(&["deployment.environment.name", "deployment.environment"]),
        namespace: first(&["service.namespace"]),
        service: first(&["service.name"]),
        instance: first(&["service.instance.id", "k8s.pod.name", "host.name"]),
        pod: first(&["k8s.pod.name"]),
        pod_namespace: first(&["k8s.namespace.name"]),
        node: first(&["k8s.node.name", "host.name"]),
        version: first(&["service.version", "container.image.tag", "container.image.tags"]),
        image: format_image(&first(&["container.image.name"]), &image_tag),
        repository: first(&["vcs.repository.url.full"]),
        revision: first(&["vcs.ref.head.revision"]),
    }
}

fn format_image(name: &str, tag: &str) -> String {
    if name.is_empty() || tag.is_empty() { name.to_owned() } else { format!("{name}:{tag}") }
}

fn first_label<'a>(labels: &'a Labels, names: &[&str]) -> &'a str {
    names.iter().find_map(|name| labels.get(name)).unwrap_or_default()
}

/// A label value that may be the name of the service.
#[derive(Clone, Copy, Debug)]
pub(super) struct NameCandidate<'a> {
    /// The part of `job` before the slash, which is a service namespace or a Kubernetes namespace.
    pub(super) prefix: &'a str,
    pub(super) name: &'a str,
}

impl NameCandidate<'_> {
    /// Returns the namespace to use if the catalog knows no better one.
    pub(super) fn default_namespace(self, resource: &ResourceIdentity) -> String {
        if self.prefix.is_empty() { resource.pod_namespace.clone() } else { self.prefix.to_owned() }
    }
}

/// The result of reading one label set on its own.
#[derive(Debug)]
pub(super) struct ParsedLabels<'a> {
    pub(super) signal: Signal,
    /// The service is set only if it is *declared*: the labels follow the OpenTelemetry conventions, so they
    /// are not a guess of a scraper or log shipper.
    pub(super) resource: ResourceIdentity,
    /// The possible names of a service that is not declared, in order of precedence.
    pub(super) names: Vec<NameCandidate<'a>>,
    /// `job` and `instance`, if they identify the resource and not a cluster exporter.
    pub(super) target: Option<(&'a str, &'a str)>,
    pub(super) is_target_info: bool,
    pub(super) container: &'a str,
}

impl<'a> ParsedLabels<'a> {
    pub(super) fn new(signal: Signal, labels: &'a Labels) -> Self {
        let container = first_label(labels, &["k8s.container.name", "k8s_container_name", "container"]);
        let resource = match signal {
            Signal::Traces => resolve_attributes(|name| labels.get(name).map(Cow::Borrowed)),
            Signal::Metrics | Signal::Logs | Signal::Profiles => read_details(signal, labels),
        };
        let is_target_info = labels.name() == TARGET_INFO;
        let mut parsed =
            Self { signal, resource, names: Vec::new(), target: None, is_target_info, container };
        if signal == Signal::Metrics && is_cluster_exporter(labels, &parsed.resource) {
            parsed.resource.instance.clone_from(&parsed.resource.pod);
        } else if signal != Signal::Traces {
            parsed.read_service(labels);
        }
        if is_target_info && labels.get("job").is_some() && labels.get("service_instance_id").is_none() {
            shorten_derived_instance(&mut parsed.resource, labels);
        }
        parsed
    }

    fn read_service(&mut self, labels: &'a Labels) {
        let [job, instance] = ["job", "instance"].map(|name| labels.get(name).unwrap_or_default());
        self.target = (!job.is_empty() || !instance.is_empty()).then_some((job, instance));

        let service_name = labels.get("service_name").filter(|name| *name != UNKNOWN_SERVICE);
        if let Some(name) = service_name.filter(|name| self.is_target_info || self.is_declared(labels, name))
        {
            name.clone_into(&mut self.resource.service);
            let prefix = job.strip_suffix(name).and_then(|rest| rest.strip_suffix('/'));
            if self.resource.namespace.is_empty() && self.is_target_info {
                self.resource.namespace.push_str(prefix.unwrap_or_default());
            }
            return;
        }

        let whole = |name: &'a str| NameCandidate { prefix: "", name };
        let split_job = job.split_once('/').filter(|(prefix, name)| !prefix.is_empty() && !name.is_empty());
        let split_job = split_job.map(|(prefix, name)| NameCandidate { prefix, name });
        // Jobs such as `kubernetes-pods` scrape the pods of many services.
        let is_shared_job = job.starts_with("kubernetes-") && !self.resource.pod.is_empty();
        let whole_job = (!job.is_empty() && !is_shared_job).then(|| whole(job));

        if let Some(candidate) = split_job.or(whole_job).filter(|_| self.is_target_info) {
            candidate.name.clone_into(&mut self.resource.service);
            if self.resource.namespace.is_empty() {
                self.resource.namespace.push_str(candidate.prefix);
            }
            return;
        }

        let others = NAME_LABELS.iter().filter_map(|name| labels.get(name));
        self.names = service_name.filter(|name| *name != job).into_iter().chain(others).map(whole).collect();
        if !labels.name().starts_with(SPAN_METRICS_PREFIX) {
            self.names.extend(split_job.into_iter().chain(whole_job));
        }
    }

    /// Returns whether `service_name` comes from an OTLP resource, and not from a shipper's labels.
    fn is_declared(&self, labels: &Labels, name: &str) -> bool {
        let has_any = |names: &[&str]| !first_label(labels, names).is_empty();
        let is_copied = name == self.container
            || NAME_LABELS.iter().chain(&["job"]).any(|label| labels.get(label) == Some(name));
        has_any(&["service_namespace", "service_instance_id"])
            || !(is_copied || has_any(&["namespace", "pod"]))
    }

    pub(super) fn has_name(&self, name: &str) -> bool {
        self.resource.service == name || self.names.iter().any(|candidate| candidate.name == name)
    }

    /// Returns the resource, with the first name candidate if the service is not declared.
    pub(super) fn into_resource(self) -> ResourceIdentity {
        let mut resource = self.resource;
        if let Some(candidate) = self.names.first() {
            candidate.name.clone_into(&mut resource.service);
            if resource.namespace.is_empty() {
                resource.namespace = candidate.default_namespace(&resource);
            }
        }
        resource
    }
}

/// Replaces an `instance` that the ingester has derived, such as `host/pid`, with the name that spans and logs resolve to.
fn shorten_derived_instance(resource: &mut ResourceIdentity, labels: &Labels) {
    let name = first_label(labels, &["k8s_pod_name", "host_name"]);
    if !name.is_empty() && resource.instance.split('/').any(|segment| segment == name) {
        name.clone_into(&mut resource.instance);
    }
}

/// Reads every field except the service name from the labels of a series, log stream or profile.
fn read_details(signal: Signal, labels: &Labels) -> ResourceIdentity {
    let first = |names: &[&str]| first_label(labels, names).to_owned();
    // On other series, `version` is often the version of a protocol or library.
    let has_own_version = matches!(signal, Signal::Logs | Signal::Profiles) || labels.name() == TARGET_INFO;
    let image_tag = read_image_tag(labels);
    let version = ["service_version", "app_kubernetes_io_version"]
        .iter()
        .find_map(|name| labels.get(name))
        .or(image_tag)
        .or_else(|| labels.get(VERSION_LABEL).filter(|_| has_own_version));
    let image = match labels.get("container_image_name") {
        Some(name) => format_image(name, image_tag.unwrap_or_default()),
        None => first(&["image"]),
    };

    ResourceIdentity {
        environment: first(&ENVIRONMENT_LABELS),
        namespace: first(&["service_namespace"]),
        service: String::new(),
        instance: first(&[
            "service_instance_id",
            "instance",
            "k8s_pod_name",
            "pod",
            "host_name",
            "hostname",
            "host",
        ]),
        pod: first(&["k8s_pod_name", "pod"]),
        pod_namespace: first(&["k8s_namespace_name", "namespace"]),
        node: first(&["k8s_node_name", "node", "host_name", "hostname", "host"]),
        version: version.unwrap_or_default().to_owned(),
        image,
        repository: first(&["vcs_repository_url_full"]),
        revision: first(&["vcs_ref_head_revision"]),
    }
}

/// Returns the image tag of a series, log stream or profile. `container_image_tags` is a JSON array, whose strings
/// need no unescaping because a tag has only letters, digits, `_`, `.` and `-`.
fn read_image_tag(labels: &Labels) -> Option<&str> {
    labels.get("container_image_tag").or_else(|| {
        let tags = labels.get("container_image_tags")?;
        select_image_tag(tags.split(['[', ']', '"', ',', ' ']))
    })
}

/// Returns whether a series is about a Kubernetes object other than the target that exposes it.
fn is_cluster_exporter(labels: &Labels, resource: &ResourceIdentity) -> bool {
    let is_about_object = !resource.pod.is_empty() || !resource.pod_namespace.is_empty();
    let metric = labels.name();
    if !is_about_object || labels.get("service_name").is_some() || metric == TARGET_INFO {
        return false;
    }
    let mut targets = NAME_LABELS.iter().chain(&["job"]).filter_map(|name| labels.get(name));
    metric.starts_with("kube_pod_")
        || labels.get("image").is_some()
        || targets.any(|target| CLUSTER_EXPORTERS.iter().any(|exporter| target.contains(*exporter)))
}
