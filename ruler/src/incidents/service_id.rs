//! Identifies the service that an alert is about, from the label names that metrics, logs and spans use for
//! it.

use std::fmt;

use tricord_model::Labels;

/// The labels that can contain a service name, most reliable first.
const SERVICE_LABELS: [&str; 3] = ["service_name", "resource.service.name", "service"];
/// The labels that can contain a deployment environment, in order of precedence.
const ENVIRONMENT_LABELS: [&str; 6] = [
    "deployment_environment_name",
    "deployment_environment",
    "resource.deployment.environment.name",
    "resource.deployment.environment",
    "environment",
    "env",
];

/// A service name and its deployment environment.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct ServiceId {
    pub(crate) service: String,
    /// `None` if the labels specify no environment.
    pub(crate) environment: Option<String>,
}

impl ServiceId {
    /// Extracts the service from the labels of an alert or series.
    pub(crate) fn from_labels(labels: &Labels) -> Option<Self> {
        let service = first_non_empty(labels, &SERVICE_LABELS)
            // Unrelated metrics also have a `server` label, so require `client` too, as in the service graph.
            .or_else(|| labels.get("server").filter(|_| labels.get("client").is_some()))
            // If the service has a namespace, `job` has the form `namespace/name`.
            .or_else(|| labels.get("job").map(|job| job.rsplit('/').next().unwrap_or(job)))
            .filter(|service| !service.is_empty())?;
        Some(Self { service: service.to_owned(), environment: environment_from_labels(labels) })
    }
}

/// Formats as `environment/service`, or `service` if there is no environment.
impl fmt::Display for ServiceId {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&qualified_name(self.environment.as_deref(), &self.service))
    }
}

/// Prefixes `name` with the environment, if there is one.
pub(super) fn qualified_name(environment: Option<&str>, name: &str) -> String {
    environment.map_or_else(|| name.to_owned(), |environment| format!("{environment}/{name}"))
}

pub(crate) fn environment_from_labels(labels: &Labels) -> Option<String> {
    first_non_empty(labels, &ENVIRONMENT_LABELS).map(str::to_owned)
}

fn first_non_empty<'a>(labels: &'a Labels, names: &[&str]) -> Option<&'a str> {
    names.iter().filter_map(|name| labels.get(name)).find(|value| !value.is_empty())
}
