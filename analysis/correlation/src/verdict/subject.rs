//! Finds the service and the deployment that a verdict request refers to.

use std::collections::BTreeSet;

use futures::future::try_join;
use tricord_api::types::changes::Change;
use tricord_engine::Error;
use tricord_engine::catalog::CatalogEntry;
use tricord_model::Signal;

use super::{DAY_MS, VerdictRequest};
use crate::changes::{MAX_REPORT_DISTANCE_MS, is_same_version, list_changes};
use crate::period::{MINUTE_MS, Period};
use crate::resource::ServiceId;
use crate::session::CorrelationSession;

/// A change matches the time of a request if it is at most this far away.
const TIME_TOLERANCE_MS: i64 = 5 * MINUTE_MS;

/// The deployment to rate.
pub(super) struct VerdictSubject {
    pub(super) service: ServiceId,
    pub(super) change: Option<Change>,
    /// The start of the window. It is `None` if no deployment matches the request.
    pub(super) start_ms: Option<i64>,
    /// The time of the service's next deployment.
    pub(super) next_ms: Option<i64>,
}

/// Returns the time at which a change took effect.
fn effective_ms(change: &Change) -> i64 {
    change.detected_ms.unwrap_or(change.time_ms)
}

/// Adds the namespace and the environment that a request omits.
fn resolve_service(requested: &ServiceId, catalog: &[CatalogEntry]) -> Result<ServiceId, Error> {
    let services = |traces_only: bool| -> BTreeSet<ServiceId> {
        let entries = catalog.iter().filter(|entry| !traces_only || entry.signal == Signal::Traces);
        entries.map(|entry| ServiceId::from(&entry.resource)).filter(|id| requested.matches(id)).collect()
    };
    let mut found = services(true);
    if found.is_empty() {
        // Log shippers and scrapers often omit the namespace and the environment.
        let all = services(false);
        found = all.clone();
        found.retain(|id| !all.iter().any(|other| other != id && id.matches(other)));
    }
    if found.contains(requested) || found.is_empty() {
        return Ok(requested.clone());
    }
    match (found.pop_first(), found.is_empty()) {
        (Some(service), true) => Ok(service),
        _ => Err(Error::BadData(format!(
            "service {requested} runs in several namespaces or environments; set namespace and environment"
        ))),
    }
}

pub(super) async fn find(
    session: &CorrelationSession<'_>,
    request: &VerdictRequest,
) -> Result<VerdictSubject, Error> {
    let period = match request.time_ms {
        Some(time_ms) => Period::new("time", time_ms, time_ms.saturating_add(1))?
            .widen(TIME_TOLERANCE_MS + MAX_REPORT_DISTANCE_MS, TIME_TOLERANCE_MS + request.window_ms),
        None => Period::new("time", request.now_ms - DAY_MS, request.now_ms)?,
    };
    let (catalog, mut changes) =
        try_join(session.list_resources(period), list_changes(session, period)).await?;
    let service = resolve_service(&request.service, &catalog)?;
    changes.retain(|change| change.service.matches(&service));

    let mut matching = changes
        .iter()
        .filter(|change| request.version.is_empty() || is_same_version(&request.version, &change.version));
    let change = match request.time_ms {
        Some(time_ms) => {
            let distance_ms = |change: &Change| {
                (change.time_ms - time_ms).abs().min((effective_ms(change) - time_ms).abs())
            };
            let nearby = matching.filter(|change| distance_ms(change) <= TIME_TOLERANCE_MS);
            nearby.min_by_key(|change| distance_ms(change))
        }
        None => matching.find(|change| change.is_deployment()),
    };
    // Without a matching change, a time alone still selects a before-and-after comparison.
    let start_ms = change.map(effective_ms).or(request.time_ms.filter(|_| request.version.is_empty()));
    let deployments = changes.iter().filter(|change| change.is_deployment()).map(effective_ms);
    // The telemetry may show a recorded deployment slightly later, and with another name for its version.
    let tolerance_ms =
        if change.is_some_and(|change| change.detected_ms.is_some()) { 0 } else { TIME_TOLERANCE_MS };
    let next_ms = deployments.filter(|time_ms| Some(time_ms - tolerance_ms) > start_ms).min();
    // Roll-ups need whole seconds.
    let start_ms = start_ms.map(|time_ms| time_ms - time_ms % 1_000);
    Ok(VerdictSubject { service, change: change.cloned(), start_ms, next_ms })
}
