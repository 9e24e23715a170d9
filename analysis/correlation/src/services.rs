//! Views of the resource catalog: the list of resources, the list of services and the service map.

mod edges;
mod failed_scrapes;
mod health;
mod instances;
mod map;
mod observed_calls;
mod traffic;

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;

pub use tricord_api::types::catalog::ResourceSummary;
use tricord_api::types::catalog::{
    ResourceList, ServiceDetails, ServiceList, ServiceSummary, ServiceTraffic, SignalActivity,
};
use tricord_engine::Error;
use tricord_engine::catalog::{CatalogEntry, ResourceIdentity};
use tricord_model::Signal;

use crate::definitions::EntityDefinitions;
use crate::period::{HOUR_MS, Period};
use crate::resource::{ServiceFilter, ServiceId};
use crate::session::CorrelationSession;
pub(crate) use edges::{EdgeCalls, query_request_counters, resolve_edges};
use failed_scrapes::FailedScrapes;
pub use map::{build_service_map, count_service_calls};
pub(crate) use observed_calls::add_observed_calls;
pub(crate) use traffic::{ActivePeriods, RequestTotals};

/// Selects a part of the catalog.
#[derive(Clone, Debug)]
pub struct CatalogRequest {
    /// The services to list. Every empty field, including the name, matches any value.
    pub filter: ServiceId,
    /// The period in which the resources produced data.
    pub window: Period,
    /// The maximum number of resources, services or edges in the result.
    pub limit: usize,
}

/// Selects the services of a list or a map.
#[derive(Clone, Debug)]
pub struct ServicesRequest {
    /// The services, the window and the limit.
    pub catalog: CatalogRequest,
    /// If the health of the services is wanted, those that an incident involved during the window.
    pub incident_services: Option<Vec<ServiceId>>,
    /// The knowledge of attribute names and exporters.
    pub definitions: Arc<EntityDefinitions>,
}

impl CatalogRequest {
    pub(crate) fn accepts(&self, environment: &str, namespace: &str, name: &str) -> bool {
        let is_match = |expected: &str, actual: &str| expected.is_empty() || expected == actual;
        is_match(&self.filter.environment, environment)
            && is_match(&self.filter.namespace, namespace)
            && is_match(&self.filter.name, name)
    }

    pub(crate) fn accepts_service(&self, service: &ServiceId) -> bool {
        self.accepts(&service.environment, &service.namespace, &service.name)
    }

    /// Applies the limit, with a warning if it removes any of the `what`.
    pub(crate) fn truncate<T>(&self, session: &CorrelationSession<'_>, what: &str, items: &mut Vec<T>) {
        if items.len() > self.limit {
            let (limit, count) = (self.limit, items.len());
            session.warn(format!("only {limit} of {count} {what} are listed; add a filter or raise limit"));
            items.truncate(limit);
        }
    }
}

/// The catalog entries of a window, whose times exclude the failed scrapes, and the failing targets.
struct WindowCatalog {
    window: Period,
    entries: Vec<CatalogEntry>,
    failed_scrapes: FailedScrapes,
}

async fn load_catalog(session: &CorrelationSession<'_>, window: Period) -> Result<WindowCatalog, Error> {
    let mut entries = session.list_resources(window).await?;
    let failed_scrapes = FailedScrapes::remove_from(session, window, &mut entries).await?;
    Ok(WindowCatalog { window, entries, failed_scrapes })
}

fn summarize_activity(entries: &[&CatalogEntry], failed_scrapes: &FailedScrapes) -> SignalActivity {
    SignalActivity {
        signals: entries.iter().map(|entry| entry.signal).collect(),
        first_seen_ms: entries.iter().map(|entry| entry.first_seen_ms).min().unwrap_or(0),
        last_seen_ms: entries.iter().map(|entry| entry.last_seen_ms).max().unwrap_or(0),
        is_down: failed_scrapes.is_down(entries),
    }
}

fn summarize_service(
    entries: &[&CatalogEntry],
    window: Period,
    failed_scrapes: &FailedScrapes,
    traffic: Option<ServiceTraffic>,
) -> ServiceDetails {
    let mut versions: Vec<(i64, &String)> =
        entries.iter().map(|entry| (entry.first_seen_ms, &entry.resource.version)).collect();
    versions.sort_unstable();
    let mut seen = HashSet::new();
    versions.retain(|(_, version)| !version.is_empty() && seen.insert(*version));
    let versions: Vec<String> = versions.into_iter().map(|(_, version)| version.clone()).collect();

    let running = instances::find_running(entries, window.end_ms, failed_scrapes);
    let mut current_versions = versions.clone();
    current_versions.retain(|version| running.versions.contains(version.as_str()));

    ServiceDetails {
        activity: summarize_activity(entries, failed_scrapes),
        instances: running.count,
        versions,
        current_versions,
        has_captures: entries.iter().any(|entry| entry.is_capture()),
        traffic,
        symptoms: Vec::new(),
        previous_hour: None,
    }
}

/// Lists the processes, pods and nodes that produced data.
///
/// # Errors
/// Fails if the lookup exceeds a limit or times out, or if a shard is missing and partial results are not
/// allowed.
#[tricord_runtime::boxed_future]
pub async fn list_resources(
    session: &CorrelationSession<'_>,
    request: &CatalogRequest,
) -> Result<ResourceList, Error> {
    let WindowCatalog { entries, failed_scrapes, .. } = load_catalog(session, request.window).await?;
    let mut groups: BTreeMap<&ResourceIdentity, Vec<&CatalogEntry>> = BTreeMap::new();
    for entry in original_entries(&entries) {
        let resource = &entry.resource;
        let is_accepted = request.accepts(&resource.environment, &resource.namespace, &resource.service);
        if is_accepted
            && [&resource.service, &resource.instance, &resource.node].iter().any(|id| !id.is_empty())
        {
            groups.entry(resource).or_default().push(entry);
        }
    }
    let mut groups = Vec::from_iter(groups);
    request.truncate(session, "resources", &mut groups);
    let resources = groups.into_iter().map(|(resource, entries)| ResourceSummary {
        resource: resource.clone(),
        activity: summarize_activity(&entries, &failed_scrapes),
    });
    Ok(ResourceList { window: request.window, resources: resources.collect() })
}

/// Lists the services that produced data, with their request rates, error ratios and latencies.
///
/// # Errors
/// Same as [`list_resources`].
#[tricord_runtime::boxed_future]
pub async fn list_services(
    session: &CorrelationSession<'_>,
    request: &ServicesRequest,
) -> Result<ServiceList, Error> {
    let window = request.catalog.window;
    let catalog = load_catalog(session, window).await?;
    let is_listed = |service: &ServiceId| request.catalog.accepts_service(service);
    let described = describe_with_health(session, request, &catalog, &is_listed).await?;

    let mut services =
        described.into_iter().map(|(service, details)| ServiceSummary { service, details }).collect();
    request.catalog.truncate(session, "services", &mut services);
    Ok(ServiceList { window, services })
}

/// Returns the details of the listed services of a window's catalog.
async fn describe_services(
    session: &CorrelationSession<'_>,
    request: &ServicesRequest,
    catalog: &WindowCatalog,
    is_listed: &ServiceFilter<'_>,
) -> Result<BTreeMap<ServiceId, ServiceDetails>, Error> {
    let WindowCatalog { window, entries, failed_scrapes } = catalog;
    let mut groups = group_by_service(entries);
    groups.retain(|service, _| is_listed(service));
    let listed: BTreeSet<ServiceId> = groups.keys().cloned().collect();

    let mut traffic = traffic::measure(session, *window, entries, &listed).await?;
    if request.incident_services.is_some() && traffic.len() < listed.len() {
        traffic.extend(traffic::measure_untraced(session, *window, entries, &request.definitions).await?);
    }

    let services = groups.into_iter().map(|(service, entries)| {
        let details = summarize_service(&entries, *window, failed_scrapes, traffic.remove(&service));
        (service, details)
    });
    Ok(services.collect())
}

/// Like [`describe_services`], with symptoms if the request wants them.
async fn describe_with_health(
    session: &CorrelationSession<'_>,
    request: &ServicesRequest,
    catalog: &WindowCatalog,
    is_listed: &ServiceFilter<'_>,
) -> Result<BTreeMap<ServiceId, ServiceDetails>, Error> {
    let mut services = describe_services(session, request, catalog, is_listed).await?;
    let Some(incident_services) = &request.incident_services else { return Ok(services) };

    // Requests that could not be read must not look like missing ones.
    let observed_ms = if session.is_complete() { catalog.window.duration_ms() } else { 0 };

    let mut earlier = BTreeMap::new();
    if let Ok(hour) = Period::new("previous hour", catalog.window.start_ms - HOUR_MS, catalog.window.start_ms)
    {
        earlier = describe_services(session, request, &load_catalog(session, hour).await?, is_listed).await?;
    }
    health::add_symptoms(&mut services, earlier, incident_services, observed_ms);
    Ok(services)
}

/// Returns the entries without the span metrics of services that have spans. Span metrics duplicate the
/// spans, but with arrival times, and they continue for minutes after a service has stopped.
fn original_entries(entries: &[CatalogEntry]) -> impl Iterator<Item = &CatalogEntry> {
    let spans = entries.iter().filter(|entry| entry.signal == Signal::Traces);
    let with_spans: HashSet<&String> = spans.map(|entry| &entry.resource.service).collect();
    entries
        .iter()
        .filter(move |entry| !(entry.is_span_metrics() && with_spans.contains(&entry.resource.service)))
}

fn group_by_service(entries: &[CatalogEntry]) -> BTreeMap<ServiceId, Vec<&CatalogEntry>> {
    let mut groups: BTreeMap<ServiceId, Vec<&CatalogEntry>> = BTreeMap::new();
    for entry in original_entries(entries).filter(|entry| !entry.resource.service.is_empty()) {
        groups.entry(ServiceId::from(&entry.resource)).or_default().push(entry);
    }
    groups
}
