//! Converts the entries of Consul's health API to targets.

use std::collections::BTreeMap;

use serde::Deserialize;
use tricord_relabel::LabelSet;

use crate::meta_labels::MetaLabels;
use crate::null;

/// The results of health checks, from the best to the worst.
const STATUSES: [&str; 4] = ["passing", "warning", "critical", "maintenance"];

/// An instance of a service, with its node and their health checks.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct ServiceInstance {
    node: Node,
    service: Service,
    #[serde(default, deserialize_with = "tricord_yaml::null_as_default")]
    checks: Vec<HealthCheck>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Node {
    #[serde(rename = "Node")]
    name: String,
    address: String,
    #[serde(deserialize_with = "null::string_map")]
    meta: BTreeMap<String, String>,
    #[serde(deserialize_with = "null::string_map")]
    tagged_addresses: BTreeMap<String, String>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Service {
    #[serde(rename = "ID")]
    id: String,
    address: String,
    port: i32,
    namespace: String,
    partition: String,
    #[serde(deserialize_with = "null::string_list")]
    tags: Vec<String>,
    #[serde(deserialize_with = "null::string_map")]
    meta: BTreeMap<String, String>,
}

#[derive(Deserialize)]
struct HealthCheck {
    #[serde(rename = "CheckID")]
    id: String,
    #[serde(rename = "Status")]
    status: String,
}

impl ServiceInstance {
    pub(super) fn target(&self, service_name: &str, datacenter: &str, separator: &str) -> LabelSet {
        let Self { node, service, .. } = self;
        let mut labels = MetaLabels::new("__meta_consul_");
        labels.set("dc", datacenter);
        labels.set("health", self.health().unwrap_or_default());
        labels.set("node", &node.name);
        labels.set("address", &node.address);
        labels.set_all("metadata", &node.meta);
        labels.set_all("tagged_address", &node.tagged_addresses);

        labels.set("service", service_name);
        labels.set("service_id", &service.id);
        labels.set("service_address", &service.address);
        labels.set("service_port", &service.port.to_string());
        labels.set_all("service_metadata", &service.meta);
        labels.set("namespace", &service.namespace);
        labels.set("partition", &service.partition);
        labels.set("tags", &format!("{separator}{}{separator}", service.tags.join(separator)));

        let host = if service.address.is_empty() { &node.address } else { &service.address };
        labels.into_target(host, Some(service.port))
    }

    /// Returns the worst result of all checks, or `None` if a result is unknown.
    fn health(&self) -> Option<&'static str> {
        let mut worst = 0;
        for check in &self.checks {
            let is_maintenance =
                check.id == "_node_maintenance" || check.id.starts_with("_service_maintenance:");
            let status = if is_maintenance { "maintenance" } else { check.status.as_str() };
            worst = STATUSES.iter().position(|known| *known == status)?.max(worst);
        }
        Some(STATUSES[worst])
    }
}
