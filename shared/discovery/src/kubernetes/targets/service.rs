//! The `service` role: one target per service port, at the service's DNS name.

use tricord_relabel::LabelSet;

use super::super::objects::Service;
use super::{RelatedObjects, TargetObject};
use crate::meta_labels::MetaLabels;

impl TargetObject for Service {
    fn targets(&self, related: &RelatedObjects) -> Vec<LabelSet> {
        let mut shared = MetaLabels::for_object("service", &self.metadata, related);
        shared.set("service_type", &self.spec.r#type);
        if self.spec.r#type == "ExternalName" {
            shared.set("service_external_name", &self.spec.external_name);
        } else {
            shared.set("service_cluster_ip", &self.spec.cluster_ip);
        }
        if self.spec.r#type == "LoadBalancer" {
            let assigned = self.status.load_balancer.ingress.iter().map(|ingress| ingress.ip.as_str());
            let assigned = assigned.filter(|ip| !ip.is_empty()).collect::<Vec<_>>().join(",");
            let ips = if assigned.is_empty() { &self.spec.load_balancer_ip } else { &assigned };
            shared.set("service_loadbalancer_ip", ips);
        }
        let host = format!("{}.{}.svc", self.metadata.name, self.metadata.namespace);
        let mut targets = Vec::new();
        for port in &self.spec.ports {
            let mut labels = shared.clone();
            labels.set("service_port_name", &port.name);
            labels.set("service_port_number", &port.port.to_string());
            labels.set("service_port_protocol", &port.protocol);
            targets.push(labels.into_target(&host, Some(port.port)));
        }
        targets
    }
}
