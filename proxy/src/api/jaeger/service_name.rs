//! Converts between stored service names and Jaeger's service names. Jaeger uses a placeholder if a span has
//! no service name.

use std::collections::BTreeSet;

use tricord_fragment::trace::TraceSummary;

use crate::api::traces::MISSING_SERVICE_NAME;

pub(super) fn to_jaeger_service(name: &str) -> &str {
    if name.is_empty() { MISSING_SERVICE_NAME } else { name }
}

/// Returns the service of a trace's root span, or an empty string if the root span is missing.
pub(super) fn root_service(trace: &TraceSummary) -> &str {
    if trace.root_name.is_empty() { &trace.root_service } else { to_jaeger_service(&trace.root_service) }
}

pub(super) fn from_jaeger_service(name: &str) -> &str {
    if name == MISSING_SERVICE_NAME { "" } else { name }
}

/// Returns the sorted service names, with the placeholder instead of the empty name.
pub(super) fn service_names(names: &[String]) -> BTreeSet<&str> {
    names.iter().map(|name| to_jaeger_service(name)).collect()
}
