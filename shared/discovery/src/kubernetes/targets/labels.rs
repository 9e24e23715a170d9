//! Builds the `__meta_kubernetes_` labels of a target.

use super::super::objects::ObjectMeta;
use super::{BackendObjects, RelatedObjects};
use crate::meta_labels::MetaLabels;

pub(super) const LABEL_PREFIX: &str = "__meta_kubernetes_";

impl MetaLabels {
    /// Returns the labels that all targets of a namespaced object share.
    pub(super) fn for_object(kind: &str, metadata: &ObjectMeta, related: &RelatedObjects) -> Self {
        let mut labels = Self::new(LABEL_PREFIX);
        labels.set("namespace", &metadata.namespace);
        labels.add_object(kind, metadata);
        if let Some(service) = &related.service {
            labels.add_object("service", &service.metadata);
        }
        if let Some(namespace) = &related.namespace {
            labels.add_labels_and_annotations("namespace", &namespace.metadata);
        }
        labels
    }

    /// Adds the name, labels and annotations of an object.
    pub(super) fn add_object(&mut self, kind: &str, metadata: &ObjectMeta) {
        self.set(&format!("{kind}_name"), &metadata.name);
        self.add_labels_and_annotations(kind, metadata);
    }

    pub(super) fn add_node(&mut self, backend: &BackendObjects) {
        if let Some(node) = &backend.node {
            self.add_object("node", &node.metadata);
        }
    }

    fn add_labels_and_annotations(&mut self, kind: &str, metadata: &ObjectMeta) {
        for (group, entries) in [("label", &metadata.labels), ("annotation", &metadata.annotations)] {
            for (name, value) in entries {
                self.set(&format!("{kind}_{group}_{name}"), value);
                self.set(&format!("{kind}_{group}present_{name}"), "true");
            }
        }
    }
}
