//! Finds the data that is related to an alert, series, exemplar, trace, span, log line or ID.
//!
//! A request has three steps, and the queries within a step run concurrently:
//!
//! 1. `start` resolves the starting point to a time, and to the labels or the span that identify its resource.
//! 2. The catalog and the service graph of that time are loaded. `scope` chooses one environment, and `groups`
//!    widens the resource to its instance, pod, service, node, callers and callees.
//! 3. `metrics`, `logs`, `spans` and `profiles` turn each group into a query, count its data and fetch examples.
//!
//! The changes and the firing alerts are loaded during steps 2 and 3. The catalog builds all selectors, so they
//! use the labels that the data really has.

mod call_sample;
mod calls;
mod events;
mod example;
mod frames;
mod groups;
mod id_search;
mod logs;
mod metrics;
mod neighbor;
mod origin;
mod profiles;
mod scope;
mod spans;
mod start;
#[cfg(test)]
mod tests;
mod trace_reference;

use std::sync::Arc;

use futures::FutureExt;
use futures::future::{BoxFuture, try_join, try_join_all, try_join3};
use tricord_api::types::correlate::CorrelateReport;
use tricord_engine::Error;
use tricord_engine::catalog::{CatalogEntry, ResourceIdentity};
use tricord_model::{Labels, Signal};

pub use frames::{FrameLocation, link_frames};
pub use trace_reference::{TraceReference, parse_hex_id};

use crate::changes::list_changes;
use crate::definitions::EntityDefinitions;
use crate::period::Period;
use crate::resource::ServiceId;
use crate::services::{add_observed_calls, query_request_counters, resolve_edges};
use crate::session::CorrelationSession;
use calls::CallGraph;
use groups::ResourceGroup;
use id_search::IdSearch;
use neighbor::{Neighbor, NeighborSearch};
use scope::EnvironmentScope;
use start::ResolvedStart;
use tricord_trace_analysis::source_links::SourceLinkOverride;

/// Changes are listed from this long before the period.
const CHANGE_LOOKBACK_MS: i64 = 3_600_000;
/// Resources and calls are listed from this long before the period, so that a pod or a callee that has just
/// stopped is included.
const RESOURCE_LOOKBACK_MS: i64 = 300_000;
const MAX_RESOURCES: usize = 100;
/// Alerts are resolved on the async threads up to this number of alerts times catalog entries.
const MAX_INLINE_ALERT_COMPARISONS: usize = 10_000;

/// The data that a search starts from.
#[derive(Clone, Debug)]
pub enum StartingPoint {
    /// An alert, series, exemplar or log record. If it has a trace ID, that trace is related too.
    Labels {
        /// The labels, including those of an exemplar and the metadata of a log record.
        labels: Labels,
        /// The text of a log record, or empty.
        line: String,
    },
    /// A trace or span.
    Trace(TraceReference),
    /// A value in span attributes or log fields, such as an order ID.
    Id {
        /// The name of the attribute or field.
        name: String,
        /// The value.
        value: String,
    },
}

/// The parameters of [`correlate`].
#[derive(Clone, Debug)]
pub struct CorrelateRequest {
    /// The starting point.
    pub start: StartingPoint,
    /// The time of the starting point. The default is the time of its span, or else `now_ms`.
    pub time_ms: Option<i64>,
    /// The current time.
    pub now_ms: i64,
    /// Neighbors cover this long before and after the starting point.
    pub window_ms: i64,
    /// An ID is searched from this long before the time.
    pub lookback_ms: i64,
    /// Selects among environments. May be empty.
    pub environment: String,
    /// The signals to return neighbors of.
    pub signals: Vec<Signal>,
    /// The maximum number of examples per neighbor.
    pub max_examples: usize,
    /// The tenant's source link settings.
    pub source_links: Vec<SourceLinkOverride>,
    /// The knowledge of attribute names and exporters.
    pub definitions: Arc<EntityDefinitions>,
}

/// The neighbors of a starting point, and the intermediate results that also select its alerts and changes.
struct RelatedData {
    entries: Vec<CatalogEntry>,
    environment: String,
    resources: Vec<ResourceIdentity>,
    services: Vec<ServiceId>,
    calls: CallGraph,
    groups: Vec<ResourceGroup>,
    neighbors: Vec<Neighbor>,
}

/// Finds the resources of a starting point and their data in every signal.
///
/// # Errors
/// [`Error::NotFound`] if a trace, span or ID does not exist, [`Error::BadData`] if the starting point matches
/// several environments, and the errors of the engine's queries.
#[tricord_runtime::boxed_future]
pub async fn correlate(
    session: &CorrelationSession<'_>,
    request: &CorrelateRequest,
) -> Result<CorrelateReport, Error> {
    let start = start::resolve(session, request).boxed().await?;
    let period = start.period;
    let (related, changes, alerts) = try_join3(
        find_related(session, request, start).boxed(),
        list_changes(session, period.widen(CHANGE_LOOKBACK_MS, 0)).boxed(),
        events::list_firing_alerts(session, period).boxed(),
    )
    .await?;
    let RelatedData { entries, environment, mut resources, services, calls, groups, mut neighbors } = related;
    origin::link_examples(session, &mut neighbors, &entries, &changes, &request.source_links, period).await?;

    let is_expensive = alerts.len() * entries.len() > MAX_INLINE_ALERT_COMPARISONS;
    let select = move || {
        let scope = EnvironmentScope::new(&entries, environment);
        let alerts = events::select_alerts(&scope, &groups, alerts);
        (alerts, events::select_changes(&scope, &services, &calls, changes))
    };
    let (alerts, changes) = tricord_runtime::blocking_when(is_expensive, select).await;
    if neighbors.is_empty() {
        session.warn("found no related data; check the labels, time and environment".to_owned());
    }
    if resources.len() > MAX_RESOURCES {
        session.warn(format!("listed only {MAX_RESOURCES} of {} resources", resources.len()));
        resources.truncate(MAX_RESOURCES);
    }

    let neighbors = neighbors.into_iter().map(Neighbor::into_related_query).collect();
    Ok(CorrelateReport { window: period, resources, neighbors, alerts, changes })
}

/// Loads the catalog and the service graph, and finds the resources and neighbors of the starting point.
async fn find_related(
    session: &CorrelationSession<'_>,
    request: &CorrelateRequest,
    mut start: ResolvedStart,
) -> Result<RelatedData, Error> {
    let period = start.period;
    let (entries, counters) = try_join(
        session.list_resources(start.catalog_period().widen(RESOURCE_LOOKBACK_MS, 0)).boxed(),
        query_request_counters(session, period.widen(RESOURCE_LOOKBACK_MS, 0)).boxed(),
    )
    .await?;
    let mut resources = start.find_resources(&entries);
    let environment = scope::choose_environment(&entries, &mut resources, &request.environment)?;
    if environment.is_empty() && entries.iter().any(|entry| !entry.resource.environment.is_empty()) {
        session.warn(
            "the starting point has no environment; set environment to include the data of one".to_owned(),
        );
    }
    let scope = EnvironmentScope::new(&entries, environment.clone());
    let (services, warning) = groups::find_services(&scope, &resources);
    let mut edges = resolve_edges(&entries, &counters);
    if session.has_remote_members() {
        add_observed_calls(
            session,
            &mut edges,
            &entries,
            period.widen(RESOURCE_LOOKBACK_MS, 0),
            &request.definitions,
        )
        .await?;
    }
    let calls = CallGraph::load(session, &scope, &services, &edges, period).boxed().await?;
    let (groups, warnings) = groups::build_groups(&resources, &services, &calls);
    warnings.into_iter().chain(warning).for_each(|warning| session.warn(warning));

    let search = NeighborSearch { session, scope: &scope, max_examples: request.max_examples };
    let neighbors = find_neighbors(search, &request.signals, &mut start, &groups, period).await?;
    drop(scope);
    Ok(RelatedData { entries, environment, resources, services, calls, groups, neighbors })
}

/// Returns the neighbors that have data, nearest first.
async fn find_neighbors(
    search: NeighborSearch<'_>,
    signals: &[Signal],
    start: &mut ResolvedStart,
    groups: &[ResourceGroup],
    period: Period,
) -> Result<Vec<Neighbor>, Error> {
    let trace_search = start.trace_search();
    let mut neighbors = Vec::new();
    let mut searches: Vec<BoxFuture<'_, Result<Vec<Neighbor>, Error>>> = Vec::new();
    if signals.contains(&Signal::Profiles) {
        searches.push(profiles::find_group_profiles(search, groups, period, start.focus_span()).boxed());
    }
    if signals.contains(&Signal::Traces) {
        neighbors.extend(start.trace.take().map(|trace| trace.neighbor));
        searches.push(spans::find_group_spans(search, groups, period).boxed());
        if let Some(id) = &start.id {
            searches.push(spans::find_id_spans(search, id).boxed());
        }
    }
    if signals.contains(&Signal::Logs) {
        searches.push(logs::find_group_lines(search, groups, period).boxed());
        let ids: Vec<&IdSearch> = trace_search.iter().chain(&start.id).collect();
        for id in ids {
            searches.push(logs::find_id_lines(search, id).boxed());
        }
    }
    if signals.contains(&Signal::Metrics) {
        searches.push(metrics::find_group_series(search, groups, period).boxed());
    }
    let found = try_join_all(searches).await?;
    neighbors.extend(found.into_iter().flatten());
    neighbors.retain(|neighbor| neighbor.related.count > 0);
    neighbors.sort_by(|a, b| a.sort_key().cmp(&b.sort_key()));
    Ok(neighbors)
}
