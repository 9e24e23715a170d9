//! The types that all correlation APIs share.

use std::cmp::Ordering;
use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tricord_model::{ResourceIdentity, Signal, is_compatible};

use crate::parameters::parameters;

parameters! {
    /// The parameters that identify a service.
    pub struct ServiceParams {
        /// The name of the service.
        pub name as "service": String,
        /// The namespace of the service.
        pub namespace: String,
        /// The deployment environment of the service.
        pub environment: String,
    }
}

impl From<ServiceParams> for ServiceId {
    fn from(ServiceParams { name, namespace, environment }: ServiceParams) -> Self {
        Self { environment, namespace, name }
    }
}

/// The language of a query.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum QueryLanguage {
    /// PromQL
    Promql,
    /// LogQL
    Logql,
    /// TraceQL
    Traceql,
    /// A profile type ID followed by a label selector. Either part may be missing.
    Pyroscope,
}

impl From<Signal> for QueryLanguage {
    fn from(signal: Signal) -> Self {
        match signal {
            Signal::Metrics => Self::Promql,
            Signal::Logs => Self::Logql,
            Signal::Traces => Self::Traceql,
            Signal::Profiles => Self::Pyroscope,
        }
    }
}

/// Identifies a service. Services with equal names in different namespaces or environments are unrelated.
/// An empty field means that the telemetry or the request does not specify it.
#[derive(Clone, Debug, Default, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[allow(clippy::derived_hash_with_manual_eq, reason = "equality compares all fields")]
pub struct ServiceId {
    /// `deployment.environment.name`
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub environment: String,
    /// `service.namespace`
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub namespace: String,
    /// `service.name`
    #[serde(rename = "service")]
    pub name: String,
}

/// Compares like `Ord`, for fields that are often empty. An empty `String` has a dangling pointer, for which the vectorized
/// `memcmp` of some processors is many times slower.
pub(super) fn compare_optional(a: &str, b: &str) -> Ordering {
    if a.is_empty() || b.is_empty() { a.len().cmp(&b.len()) } else { a.cmp(b) }
}

impl Ord for ServiceId {
    fn cmp(&self, other: &Self) -> Ordering {
        compare_optional(&self.environment, &other.environment)
            .then_with(|| compare_optional(&self.namespace, &other.namespace))
            .then_with(|| self.name.cmp(&other.name))
    }
}

impl PartialOrd for ServiceId {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for ServiceId {
    fn eq(&self, other: &Self) -> bool {
        self.name == other.name && self.cmp(other).is_eq()
    }
}

impl From<&ResourceIdentity> for ServiceId {
    fn from(resource: &ResourceIdentity) -> Self {
        Self {
            environment: resource.environment.clone(),
            namespace: resource.namespace.clone(),
            name: resource.service.clone(),
        }
    }
}

impl fmt::Display for ServiceId {
    /// Formats the service as `name` or `namespace/name`, like the `job` label of its metrics.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.namespace.is_empty() {
            write!(f, "{}/", self.namespace)?;
        }
        f.write_str(&self.name)
    }
}

impl ServiceId {
    /// Returns `environment/namespace/name`, without the empty parts.
    #[must_use]
    pub fn qualified_name(&self) -> String {
        if self.environment.is_empty() { self.to_string() } else { format!("{}/{self}", self.environment) }
    }

    /// Returns whether both IDs can refer to the same service.
    #[must_use]
    pub fn is_compatible_with(&self, other: &Self) -> bool {
        self.name == other.name
            && is_compatible(&self.namespace, &other.namespace)
            && is_compatible(&self.environment, &other.environment)
    }

    /// Returns this service, in `environment` if it has none of its own.
    #[must_use]
    pub fn or_environment(&self, environment: &str) -> Self {
        let environment = if self.environment.is_empty() { environment } else { &self.environment };
        Self { environment: environment.to_owned(), ..self.clone() }
    }

    /// Returns whether `other` has this name, and this namespace and environment if they are specified.
    #[inline]
    pub fn matches(&self, other: &Self) -> bool {
        let is_match = |expected: &str, actual: &str| expected.is_empty() || expected == actual;
        self.name == other.name
            && is_match(&self.namespace, &other.namespace)
            && is_match(&self.environment, &other.environment)
    }
}
