//! Converts service names to and from Jaeger's, which has a placeholder for spans without one.

use std::collections::BTreeSet;

use tricord_fragment::trace::TraceSummary;

use crate::api::traces::NO_SERVICE;

pub(super) fn shown_service(name: &str) -> &str {
    if name.is_empty() { NO_SERVICE } else { name }
}

/// The service that a trace begins at; empty where its root is missing.
pub(super) fn root_service(trace: &TraceSummary) -> &str {
    if trace.root_name.is_empty() { &trace.root_service } else { shown_service(&trace.root_service) }
}

pub(super) fn asked_service(name: &str) -> &str {
    if name == NO_SERVICE { "" } else { name }
}

/// Services as they are shown.
pub(super) fn service_names(names: &[String]) -> BTreeSet<&str> {
    names.iter().map(|name| shown_service(name)).collect()
}
