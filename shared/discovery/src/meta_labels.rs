//! Builds the `__meta_` labels of a target.

use std::collections::BTreeMap;

use tricord_relabel::LabelSet;

use crate::target_group::ADDRESS_LABEL;

/// Builder for the labels of a target. Names are given without the mechanism's prefix.
#[derive(Clone)]
pub(crate) struct MetaLabels {
    prefix: &'static str,
    labels: LabelSet,
}

impl MetaLabels {
    pub(crate) fn new(prefix: &'static str) -> Self {
        Self { prefix, labels: LabelSet::new() }
    }

    /// Sets a label, or removes it if `value` is empty. Invalid characters in `name` become underscores.
    pub(crate) fn set(&mut self, name: &str, value: &str) {
        let mut full_name = String::from(self.prefix);
        full_name.extend(name.chars().map(|c| if c.is_ascii_alphanumeric() { c } else { '_' }));
        if value.is_empty() {
            self.labels.remove(&full_name);
        } else {
            self.labels.insert(full_name, value.to_owned());
        }
    }

    /// Sets the label `GROUP_KEY` for each entry.
    pub(crate) fn set_all(&mut self, group: &str, entries: &BTreeMap<String, String>) {
        for (key, value) in entries {
            self.set(&format!("{group}_{key}"), value);
        }
    }

    /// Adds `__address__` and returns the labels.
    pub(crate) fn into_target(mut self, host: &str, port: Option<i32>) -> LabelSet {
        let address = match port {
            Some(port) if host.contains(':') => format!("[{host}]:{port}"),
            Some(port) => format!("{host}:{port}"),
            None => host.to_owned(),
        };
        if !address.is_empty() {
            self.labels.insert(ADDRESS_LABEL.to_owned(), address);
        }
        self.labels
    }
}
