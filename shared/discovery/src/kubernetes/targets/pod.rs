//! The `pod` role: one target per container port, or per container if it declares no port.

use tricord_relabel::LabelSet;

use super::super::objects::{Container, ContainerPort, Pod};
use super::{BackendObjects, ClusterSnapshot, RelatedObjects, TargetObject, WorkloadNames};
use crate::meta_labels::MetaLabels;

impl TargetObject for Pod {
    fn related(&self, cluster: &ClusterSnapshot) -> RelatedObjects {
        let node = cluster.node(&self.spec.node_name);
        // With `attach_metadata.node`, a node selector also filters the pods.
        let is_selected = node.is_some() || cluster.nodes.is_none();
        let backend = BackendObjects { pod: None, node, workload: cluster.workload(self) };
        RelatedObjects {
            namespace: cluster.namespace(&self.metadata),
            service: None,
            backends: if is_selected { vec![backend] } else { Vec::new() },
        }
    }

    fn targets(&self, related: &RelatedObjects) -> Vec<LabelSet> {
        let ip = &self.status.pod_ip;
        let Some(backend) = related.backends.first().filter(|_| !ip.is_empty()) else { return Vec::new() };
        let mut shared = MetaLabels::for_object("pod", &self.metadata, related);
        add_pod_status(&mut shared, self, &backend.workload);
        shared.add_node(backend);
        let mut targets = Vec::new();
        for (container, is_init) in containers(self) {
            let statuses =
                if is_init { &self.status.init_container_statuses } else { &self.status.container_statuses };
            let status = statuses.iter().find(|status| status.name == container.name);
            let no_port = container.ports.is_empty().then_some(None);
            for port in container.ports.iter().map(Some).chain(no_port) {
                let mut labels = shared.clone();
                labels.set("pod_container_id", status.map_or("", |status| status.container_id.as_str()));
                add_container(&mut labels, container, is_init, port);
                targets.push(labels.into_target(ip, port.map(|port| port.container_port)));
            }
        }
        targets
    }
}

/// Returns each container and whether it is an init container.
pub(super) fn containers(pod: &Pod) -> impl Iterator<Item = (&Container, bool)> {
    let regular = pod.spec.containers.iter().map(|container| (container, false));
    regular.chain(pod.spec.init_containers.iter().map(|container| (container, true)))
}

/// Adds the pod labels other than its name, labels and annotations.
pub(super) fn add_pod_status(labels: &mut MetaLabels, pod: &Pod, workload: &WorkloadNames) {
    let ready = pod.status.conditions.iter().find(|condition| condition.r#type == "Ready");
    labels.set("pod_ready", &ready.map_or("unknown", |condition| condition.status.as_str()).to_lowercase());
    labels.set("pod_ip", &pod.status.pod_ip);
    labels.set("pod_phase", &pod.status.phase);
    labels.set("pod_node_name", &pod.spec.node_name);
    labels.set("pod_host_ip", &pod.status.host_ip);
    labels.set("pod_uid", &pod.metadata.uid);
    if let Some(owner) = pod.metadata.controller() {
        labels.set("pod_controller_kind", &owner.kind);
        labels.set("pod_controller_name", &owner.name);
    }
    labels.set("pod_deployment_name", workload.deployment.as_deref().unwrap_or_default());
    labels.set("pod_job_name", workload.job.as_deref().unwrap_or_default());
    labels.set("pod_cronjob_name", workload.cronjob.as_deref().unwrap_or_default());
}

pub(super) fn add_container(
    labels: &mut MetaLabels,
    container: &Container,
    is_init: bool,
    port: Option<&ContainerPort>,
) {
    labels.set("pod_container_name", &container.name);
    labels.set("pod_container_image", &container.image);
    labels.set("pod_container_init", &is_init.to_string());
    if let Some(port) = port {
        labels.set("pod_container_port_name", &port.name);
        labels.set("pod_container_port_number", &port.container_port.to_string());
        labels.set("pod_container_port_protocol", &port.protocol);
    }
}
