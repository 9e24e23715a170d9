//! The `endpoints` and `endpointslice` roles: one target per address and port, and one for each other
//! container port of the pods at those addresses.

use std::collections::{BTreeMap, BTreeSet};

use tricord_relabel::LabelSet;

use super::super::objects::{
    EndpointAddress, EndpointSlice, EndpointSubset, Endpoints, ObjectReference, Pod, Service, SliceEndpoint,
    SlicePort,
};
use super::pod::{add_container, add_pod_status, containers};
use super::{BackendObjects, ClusterSnapshot, RelatedObjects, TargetObject, WorkloadNames};
use crate::meta_labels::MetaLabels;

const SERVICE_NAME_LABEL: &str = "kubernetes.io/service-name";

impl TargetObject for Endpoints {
    fn related(&self, cluster: &ClusterSnapshot) -> RelatedObjects {
        let mut backends = Vec::new();
        for (address, _) in self.subsets.iter().flat_map(addresses) {
            let reference = address.target_ref.as_ref();
            let node_name = address.node_name.as_deref().or(referenced_node(reference));
            backends.push(find_backend(cluster, reference, node_name));
        }
        RelatedObjects {
            namespace: cluster.namespace(&self.metadata),
            service: cluster.service(&self.metadata.namespace, &self.metadata.name),
            backends,
        }
    }

    fn targets(&self, related: &RelatedObjects) -> Vec<LabelSet> {
        let shared = MetaLabels::for_object("endpoints", &self.metadata, related);
        let mut targets = EndpointTargets::default();
        let mut backends = related.backends.iter();
        for subset in &self.subsets {
            for ((address, is_ready), backend) in addresses(subset).zip(&mut backends) {
                for port in &subset.ports {
                    let mut labels = shared.clone();
                    labels.set("endpoint_ready", &is_ready.to_string());
                    labels.set("endpoint_hostname", &address.hostname);
                    labels.set("endpoint_node_name", address.node_name.as_deref().unwrap_or_default());
                    labels.set("endpoint_port_name", &port.name);
                    labels.set("endpoint_port_protocol", &port.protocol);
                    if let Some(reference) = &address.target_ref {
                        labels.set("endpoint_address_target_kind", &reference.kind);
                        labels.set("endpoint_address_target_name", &reference.name);
                    }
                    targets.push(labels, &address.ip, Some(port.port), backend);
                }
            }
        }
        targets.finish(&shared)
    }
}

impl TargetObject for EndpointSlice {
    fn related(&self, cluster: &ClusterSnapshot) -> RelatedObjects {
        let mut backends = Vec::new();
        for endpoint in self.endpoints.iter().flatten() {
            let reference = endpoint.target_ref.as_ref();
            let node_name = referenced_node(reference).or(endpoint.node_name.as_deref());
            backends.push(find_backend(cluster, reference, node_name));
        }
        let service_name = self.metadata.labels.get(SERVICE_NAME_LABEL);
        RelatedObjects {
            namespace: cluster.namespace(&self.metadata),
            service: service_name.and_then(|name| cluster.service(&self.metadata.namespace, name)),
            backends,
        }
    }

    fn targets(&self, related: &RelatedObjects) -> Vec<LabelSet> {
        // A dual-stack service has a slice per IP family. Using both would scrape every pod twice.
        if related.service.as_ref().is_some_and(|service| is_secondary_family(service, &self.address_type)) {
            return Vec::new();
        }
        let mut shared = MetaLabels::for_object("endpointslice", &self.metadata, related);
        shared.set("endpointslice_address_type", &self.address_type);
        let mut targets = EndpointTargets::default();
        for (endpoint, backend) in self.endpoints.iter().flatten().zip(&related.backends) {
            for port in self.ports.iter().flatten() {
                for address in &endpoint.addresses {
                    let mut labels = shared.clone();
                    add_slice_endpoint(&mut labels, endpoint, port);
                    targets.push(labels, address, port.port, backend);
                }
            }
        }
        targets.finish(&shared)
    }
}

/// Returns each address and whether it is ready.
fn addresses(subset: &EndpointSubset) -> impl Iterator<Item = (&EndpointAddress, bool)> {
    let ready = subset.addresses.iter().map(|address| (address, true));
    ready.chain(subset.not_ready_addresses.iter().map(|address| (address, false)))
}

fn referenced_node(reference: Option<&ObjectReference>) -> Option<&str> {
    reference.filter(|reference| reference.kind == "Node").map(|node| node.name.as_str())
}

fn find_backend(
    cluster: &ClusterSnapshot,
    reference: Option<&ObjectReference>,
    node_name: Option<&str>,
) -> BackendObjects {
    let pod = reference.filter(|reference| reference.kind == "Pod");
    let pod = pod.and_then(|pod| cluster.pod(&pod.namespace, &pod.name));
    BackendObjects {
        workload: pod.as_deref().map(|pod| cluster.workload(pod)).unwrap_or_default(),
        pod,
        node: node_name.and_then(|name| cluster.node(name)),
    }
}

fn is_secondary_family(service: &Service, address_type: &str) -> bool {
    matches!(service.spec.ip_family_policy.as_str(), "PreferDualStack" | "RequireDualStack")
        && service.spec.ip_families.first().is_some_and(|primary| primary != address_type)
}

fn add_slice_endpoint(labels: &mut MetaLabels, endpoint: &SliceEndpoint, port: &SlicePort) {
    labels.set("endpointslice_port", &port.port.map(|number| number.to_string()).unwrap_or_default());
    labels.set("endpointslice_port_name", &port.name);
    labels.set("endpointslice_port_protocol", &port.protocol);
    labels.set("endpointslice_port_app_protocol", &port.app_protocol);
    labels.set("endpointslice_endpoint_hostname", &endpoint.hostname);
    labels.set("endpointslice_endpoint_zone", &endpoint.zone);
    labels.set("endpointslice_endpoint_node_name", endpoint.node_name.as_deref().unwrap_or_default());
    let conditions = &endpoint.conditions;
    for (name, condition) in [
        ("ready", conditions.ready),
        ("serving", conditions.serving),
        ("terminating", conditions.terminating),
    ] {
        if let Some(condition) = condition {
            labels.set(&format!("endpointslice_endpoint_conditions_{name}"), &condition.to_string());
        }
    }
    if let Some(reference) = &endpoint.target_ref {
        labels.set("endpointslice_address_target_kind", &reference.kind);
        labels.set("endpointslice_address_target_name", &reference.name);
    }
    for (name, value) in &endpoint.deprecated_topology {
        labels.set(&format!("endpointslice_endpoint_topology_{name}"), value);
        labels.set(&format!("endpointslice_endpoint_topology_present_{name}"), "true");
    }
}

fn add_pod(labels: &mut MetaLabels, pod: &Pod, workload: &WorkloadNames) {
    labels.add_object("pod", &pod.metadata);
    add_pod_status(labels, pod, workload);
}

/// Collects the targets of an `Endpoints` or `EndpointSlice` object.
#[derive(Default)]
struct EndpointTargets<'a> {
    targets: Vec<LabelSet>,
    /// Each referenced pod by namespace and name.
    pods: BTreeMap<(&'a str, &'a str), ReferencedPod<'a>>,
}

struct ReferencedPod<'a> {
    pod: &'a Pod,
    workload: &'a WorkloadNames,
    /// The ports that already have a target.
    covered: BTreeSet<i32>,
}

impl<'a> EndpointTargets<'a> {
    fn push(&mut self, mut labels: MetaLabels, host: &str, port: Option<i32>, backend: &'a BackendObjects) {
        labels.add_node(backend);
        if let Some(pod) = backend.pod.as_deref() {
            let workload = &backend.workload;
            add_pod(&mut labels, pod, workload);
            for (container, is_init) in containers(pod) {
                let declared = container.ports.iter().find(|declared| Some(declared.container_port) == port);
                if declared.is_some() {
                    add_container(&mut labels, container, is_init, declared);
                }
            }
            let key = (pod.metadata.namespace.as_str(), pod.metadata.name.as_str());
            let unseen = ReferencedPod { pod, workload, covered: BTreeSet::new() };
            self.pods.entry(key).or_insert(unseen).covered.extend(port);
        }
        self.targets.push(labels.into_target(host, port));
    }

    /// Adds a target for each container port that no endpoint covers, and returns all targets.
    fn finish(self, shared: &MetaLabels) -> Vec<LabelSet> {
        let Self { mut targets, pods } = self;
        let with_address = pods.into_values().filter(|referenced| !referenced.pod.status.pod_ip.is_empty());
        for ReferencedPod { pod, workload, covered } in with_address {
            for (container, is_init) in containers(pod) {
                for port in container.ports.iter().filter(|port| !covered.contains(&port.container_port)) {
                    let mut labels = shared.clone();
                    add_pod(&mut labels, pod, workload);
                    add_container(&mut labels, container, is_init, Some(port));
                    targets.push(labels.into_target(&pod.status.pod_ip, Some(port.container_port)));
                }
            }
        }
        targets
    }
}
