//! Converts service names to and from Jaeger's, which has a placeholder for spans without one.

use std::collections::BTreeSet;

use tricord_fragment::trace::TraceSummary;

use crate::api::traces::NO_SERVICE;

pub(super) fn shown_service(name: &str) -> &str {
    if name.is_empty() { NO_SERVICE } else { name }
}

/// Returns the service of a trace's root span, or an empty string if the root span is missing.
pub(super) fn root_service(trace: &TraceSummary) -> &str {
    if trace.root_name.is_empty() { &trace.root_service } else { shown_service(&trace.root_service) }
}

pub(super) fn asked_service(name: &str) -> &str {
    if name == NO_SERVICE { "" } else { name }
}

/// Returns the sorted service names, with the placeholder instead of the empty name.
pub(super) fn service_names(names: &[String]) -> BTreeSet<&str> {
    names.iter().map(|name| shown_service(name)).collect()
}
