//! Impact analysis: counts the requests that depend on a service, by endpoint, caller and attribute.
//!
//! A request is a root span, and it is affected if its trace has a span of the service. Counting roots counts
//! a request once, however often it calls the service or repeats an attribute. It also covers a service that
//! is itself the root, and traces in which a span between the root and the service was lost.
//!
//! All counts come from TraceQL metric queries, so no trace leaves the data nodes.

mod attributes;
mod queries;

use std::cmp::Reverse;
use std::collections::BTreeMap;

use tricord_api::types::impact::{AffectedShare, CallerImpact, EndpointImpact, ImpactReport};
use tricord_engine::Error;
use tricord_model::captures::NOT_CAPTURE_CONDITION;
use tricord_model::text::quote;

use crate::period::Period;
use crate::resource::{ServiceId, ServiceSelectors};
use crate::session::CorrelationSession;
use queries::{
    ENTRY_SPAN, ROOT_SPAN, SpanCounter, any_condition, name_condition, roots_with, scope_condition,
    service_condition,
};

/// The maximum number of endpoints, and of callers, in a report.
const MAX_ROWS: usize = 200;

/// The service and the requests to analyze.
#[derive(Clone, Debug)]
pub struct ImpactRequest {
    /// The service that fails or is about to be changed.
    pub service: ServiceId,
    /// The period in which the requests started.
    pub window: Period,
    /// Whether a request is affected only if a span of the service has the status `error`.
    pub failed_only: bool,
    /// The attributes to group requests by, with or without a TraceQL scope.
    pub attributes: Vec<String>,
}

/// Counts the requests that depend on a service.
///
/// # Errors
/// Fails if an attribute is invalid, if the request matches services in several namespaces or environments,
/// if a query exceeds a limit or times out, or if a shard is missing and partial results are not allowed.
#[tricord_runtime::boxed_future]
pub async fn find_impact(
    session: &CorrelationSession<'_>,
    request: &ImpactRequest,
) -> Result<ImpactReport, Error> {
    let group_by = attributes::parse(&request.attributes)?;
    if session.has_remote_members() {
        session.warn("requests that reach the service from another cluster are not counted".to_owned());
    }

    let has_captures = session.has_captures(request.window).await?;
    let exclusion = if has_captures { format!(" && {NOT_CAPTURE_CONDITION}") } else { String::new() };
    let counter = SpanCounter { session, window: request.window, exclusion: &exclusion };
    let service = resolve_service(&counter, &request.service).await?;
    let status = if request.failed_only { " && status = error" } else { "" };
    let target = format!("{{ {}{exclusion}{status} }}", service_condition(&service));

    let query = roots_with(ROOT_SPAN, &target);
    let affected = counter.count_by_operation(&query).await?;
    let scopes = any_condition(affected.keys().map(|(service, _)| scope_condition(service)));
    let roots = format!("{ROOT_SPAN} && {scopes}{exclusion}");
    let total = counter.count(&format!("{{ {roots} }}")).await?;
    let requests = AffectedShare::new(affected.values().sum(), total, query);

    let endpoints = count_endpoints(&counter, &target, affected).await?;
    let callers = count_callers(&counter, &target, &service).await?;
    let mut attributes = Vec::new();
    for attribute in group_by {
        attributes.push(attributes::count_values(&counter, &target, &roots, attribute).await?);
    }
    Ok(ImpactReport { service, window: request.window, requests, endpoints, callers, attributes })
}

/// Returns the one service that the request refers to, with its namespace and environment.
async fn resolve_service(counter: &SpanCounter<'_>, requested: &ServiceId) -> Result<ServiceId, Error> {
    let counts = counter.count_by_service(&format!("{{ {} }}", requested.span_condition())).await?;
    let services: Vec<ServiceId> = counts.into_keys().collect();
    match services.as_slice() {
        [] => counter.session.warn(format!("the window has no spans of service {requested}")),
        [service] => return Ok(service.clone()),
        // An empty namespace or environment in the request matches any value. Prefer the exact match, because
        // a service that lacks these fields could not be selected otherwise.
        _ if services.contains(requested) => counter.session.warn(format!(
            "ignored other services with this name; set namespace and environment to select one of {}",
            format_scopes(&services)
        )),
        _ => {
            return Err(Error::BadData(format!(
                "service {:?} is ambiguous; set namespace and environment to select one of {}",
                requested.name,
                format_scopes(&services)
            )));
        }
    }
    Ok(requested.clone())
}

fn format_scopes(services: &[ServiceId]) -> String {
    const MAX_LISTED: usize = 10;
    let scopes = services
        .iter()
        .take(MAX_LISTED)
        .map(|service| format!("(namespace {:?}, environment {:?})", service.namespace, service.environment));
    scopes.collect::<Vec<_>>().join(", ")
}

/// Returns the `limit` largest counts in descending order, and warns if there are more. Ties are in key
/// order.
fn largest_counts<K>(
    session: &CorrelationSession<'_>,
    what: &str,
    counts: BTreeMap<K, u64>,
    limit: usize,
) -> Vec<(K, u64)> {
    if counts.len() > limit {
        session.warn(format!("only the {limit} most affected of {} {what} are listed", counts.len()));
    }
    let mut rows: Vec<(K, u64)> = counts.into_iter().collect();
    rows.sort_by_key(|(_, count)| Reverse(*count));
    rows.truncate(limit);
    rows
}

async fn count_endpoints(
    counter: &SpanCounter<'_>,
    target: &str,
    affected: BTreeMap<(ServiceId, String), u64>,
) -> Result<Vec<EndpointImpact>, Error> {
    let affected = largest_counts(counter.session, "endpoints", affected, MAX_ROWS);
    let names = any_condition(affected.iter().map(|((service, _), _)| name_condition(service)));
    let totals =
        counter.count_by_operation(&format!("{{ {ROOT_SPAN} && {names}{} }}", counter.exclusion)).await?;
    let rows = affected.into_iter().map(|(endpoint, affected)| {
        let total = totals.get(&endpoint).copied().unwrap_or(0);
        let (service, name) = endpoint;
        let roots = format!("{ROOT_SPAN} && {} && name = {}", service_condition(&service), quote(&name));
        let requests = AffectedShare::new(affected, total, roots_with(&roots, target));
        EndpointImpact { service, name, requests }
    });
    Ok(rows.collect())
}

async fn count_callers(
    counter: &SpanCounter<'_>,
    target: &str,
    callee: &ServiceId,
) -> Result<Vec<CallerImpact>, Error> {
    let mut affected = counter.count_by_service(&format!("{target} << {{ {ENTRY_SPAN} }}")).await?;
    affected.remove(callee);
    if affected.is_empty() {
        return Ok(Vec::new());
    }
    let affected = largest_counts(counter.session, "callers", affected, MAX_ROWS);
    // Find the direct callers from all spans of the callee, including successful spans. The span that fails
    // may be a descendant of the span that receives the call.
    let parents =
        counter.count_by_service(&format!("{{ {} }} < {{ true }}", service_condition(callee))).await?;
    let names = any_condition(affected.iter().map(|(service, _)| name_condition(service)));
    let totals =
        counter.count_by_service(&format!("{{ {names} && {ENTRY_SPAN}{} }}", counter.exclusion)).await?;
    let rows = affected.into_iter().map(|(service, affected)| {
        let query = format!("{target} << {{ {} && {ENTRY_SPAN} }}", service_condition(&service));
        let requests = AffectedShare::new(affected, totals.get(&service).copied().unwrap_or(0), query);
        CallerImpact { direct: parents.contains_key(&service), service, requests }
    });
    Ok(rows.collect())
}
