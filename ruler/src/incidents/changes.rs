//! Selects and describes the changes on the call path of a service.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use tricord_model::is_compatible;

use super::service_id::ServiceId;
use super::topology::ServiceTopology;

/// Maximum number of changes that an alert lists.
const MAX_LISTED_CHANGES: usize = 10;

/// A deployment or another change of a service.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ServiceChange {
    /// The service that changed.
    pub service: ServiceId,
    /// The time of the change, in Unix milliseconds.
    pub time_ms: i64,
    /// The new version, or empty if the change is not a deployment of a known version.
    pub version: String,
    /// A description of the change.
    pub description: String,
}

impl ServiceTopology {
    /// Returns one line for each change of `service`, of its callees and callers, and of the likely `cause`.
    /// The changes of the nearest services come first, and the newest among those.
    pub(crate) fn describe_changes(
        &self,
        service: &ServiceId,
        cause: Option<&ServiceId>,
        changes: &[&ServiceChange],
    ) -> Vec<String> {
        if changes.is_empty() {
            return Vec::new();
        }

        let mut path = self.graph.call_path(service);
        if let Some(cause) = cause {
            path.entry(cause.clone()).or_insert(usize::MAX);
        }

        let mut found = Vec::new();
        for change in changes {
            let changed = path.iter().filter(|(service, _)| self.is_change_of(&change.service, service));
            if let Some((service, distance)) = changed.min_by_key(|(_, distance)| **distance) {
                let name = self.describe(service.clone()).selector;
                let line = match change.version.as_str() {
                    "" => format!("{name} changed within the last hour: {}", change.description),
                    version => format!("{name} changed to version {version} within the last hour"),
                };
                found.push((*distance, Reverse(change.time_ms), line));
            }
        }

        found.sort();
        let mut seen = BTreeSet::new();
        let lines = found.into_iter().map(|(_, _, line)| line).filter(|line| seen.insert(line.clone()));
        lines.take(MAX_LISTED_CHANGES).collect()
    }

    /// Returns whether a change of `changed` is a change of `service`. A change that was detected in scraped
    /// metrics can have the Kubernetes namespace instead of the service's namespace.
    fn is_change_of(&self, changed: &ServiceId, service: &ServiceId) -> bool {
        let has_only_inferred_namespace = || {
            let cataloged = self.cataloged(&changed.name).iter();
            let mut same = cataloged.filter(|other| other.service.namespace == changed.namespace).peekable();
            same.peek().is_some() && same.all(|other| !other.is_declared)
        };
        changed.name == service.name
            && is_compatible(&changed.environment, &service.environment)
            && (is_compatible(&changed.namespace, &service.namespace)
                || has_only_inferred_namespace()
                    && self.describe(service.clone()).selector.namespace.is_empty())
    }
}
