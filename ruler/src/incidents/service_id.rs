//! The identity of a service, and the name under which alerts refer to it.

pub use tricord_api::types::correlation::ServiceId;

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
