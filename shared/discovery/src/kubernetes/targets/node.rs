//! The `node` role: one target per node, at the kubelet's port.

use tricord_relabel::LabelSet;

use super::super::objects::Node;
use super::labels::LABEL_PREFIX;
use super::{RelatedObjects, TargetObject};
use crate::meta_labels::MetaLabels;

/// Address types in order of preference.
const ADDRESS_TYPES: [&str; 6] =
    ["InternalIP", "InternalDNS", "ExternalIP", "ExternalDNS", "LegacyHostIP", "Hostname"];

impl TargetObject for Node {
    fn targets(&self, _related: &RelatedObjects) -> Vec<LabelSet> {
        let addresses = &self.status.addresses;
        let preferred = ADDRESS_TYPES
            .into_iter()
            .find_map(|kind| addresses.iter().find(|address| address.r#type == kind));
        let Some(preferred) = preferred else { return Vec::new() };
        let mut labels = MetaLabels::new(LABEL_PREFIX);
        labels.add_object("node", &self.metadata);
        labels.set("node_provider_id", &self.spec.provider_id);
        for condition in &self.status.conditions {
            let name = format!("node_condition_{}", condition.r#type.to_lowercase());
            labels.set(&name, &condition.status.to_lowercase());
        }
        // The first address of each type wins.
        for address in addresses.iter().rev() {
            labels.set(&format!("node_address_{}", address.r#type), &address.address);
        }
        let port = self.status.daemon_endpoints.kubelet_endpoint.port;
        let mut target = labels.into_target(&preferred.address, Some(port));
        target.insert("instance".to_owned(), self.metadata.name.clone());
        vec![target]
    }
}
