//! The identity of a service, and the name under which alerts refer to it.

use std::fmt;

use tricord_model::is_compatible;

/// Identifies a service. An empty environment or namespace is unknown or ambiguous.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ServiceId {
    /// The deployment environment.
    pub environment: String,
    /// The service namespace.
    pub namespace: String,
    /// The service name.
    pub name: String,
}

impl ServiceId {
    /// Returns `namespace/name`, or the name if there is no namespace.
    pub(crate) fn namespaced_name(&self) -> String {
        qualified_name(&self.namespace, &self.name)
    }

    /// Returns whether both IDs can refer to the same service.
    pub(super) fn is_compatible_with(&self, other: &Self) -> bool {
        self.name == other.name
            && is_compatible(&self.namespace, &other.namespace)
            && is_compatible(&self.environment, &other.environment)
    }

    /// Returns this service, in `environment` if it has none of its own.
    pub(super) fn or_environment(&self, environment: &str) -> Self {
        let environment = if self.environment.is_empty() { environment } else { self.environment.as_str() };
        Self {
            environment: environment.to_owned(),
            namespace: self.namespace.clone(),
            name: self.name.clone(),
        }
    }
}

/// Formats as `environment/namespace/name`, without the empty parts.
impl fmt::Display for ServiceId {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&qualified_name(&self.environment, &self.namespaced_name()))
    }
}

/// The service of an alert or a cause.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ResolvedService {
    /// Everything that is known about the service.
    pub id: ServiceId,
    /// The part of `id` that names the service in alerts and selects its data. It has a namespace only if
    /// several namespaces have the name, because signals often disagree about the namespace of one service.
    pub selector: ServiceId,
}

/// Prefixes `name` with `scope`, unless the scope is empty.
pub(super) fn qualified_name(scope: &str, name: &str) -> String {
    if scope.is_empty() { name.to_owned() } else { format!("{scope}/{name}") }
}
