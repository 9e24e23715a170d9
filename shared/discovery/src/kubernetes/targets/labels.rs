//! Builds the `__meta_kubernetes_` labels of a target.

use tricord_relabel::LabelSet;

use super::super::objects::ObjectMeta;
use super::{BackendObjects, RelatedObjects};

/// Builder for the labels of a target. Names are given without the `__meta_kubernetes_` prefix.
#[derive(Clone, Default)]
pub(super) struct MetaLabels(LabelSet);

impl MetaLabels {
    /// Returns the labels that all targets of a namespaced object share.
    pub(super) fn for_object(kind: &str, metadata: &ObjectMeta, related: &RelatedObjects) -> Self {
        let mut labels = Self::default();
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

    /// Sets a label, or removes it if `value` is empty. Invalid characters in `name` become underscores.
    pub(super) fn set(&mut self, name: &str, value: &str) {
        let mut full_name = String::from("__meta_kubernetes_");
        full_name.extend(name.chars().map(|c| if c.is_ascii_alphanumeric() { c } else { '_' }));
        if value.is_empty() {
            self.0.remove(&full_name);
        } else {
            self.0.insert(full_name, value.to_owned());
        }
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

    /// Adds `__address__` and returns the labels.
    pub(super) fn into_target(mut self, host: &str, port: Option<i32>) -> LabelSet {
        let address = match port {
            Some(port) if host.contains(':') => format!("[{host}]:{port}"),
            Some(port) => format!("{host}:{port}"),
            None => host.to_owned(),
        };
        if !address.is_empty() {
            self.0.insert("__address__".to_owned(), address);
        }
        self.0
    }
}
