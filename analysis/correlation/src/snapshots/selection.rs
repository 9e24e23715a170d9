//! Resolves the services of a snapshot to the selectors of their data in each signal.

use tricord_engine::catalog::{
    CatalogEntry, CatalogQuery, ResourceIdentity, build_selectors, format_span_condition, list_resources,
};
use tricord_engine::{Engine, Error};
use tricord_model::{
    MatchOp, Matcher, SERVICE_GRAPH_PREFIX, Signal, Tenant, escape_regexp, format_timestamp, is_compatible,
};
use tricord_runtime::now_ms;

use super::Snapshot;

/// Samples are copied from at least this long before the time range, so that `rate()` works at its start.
const MIN_LOOKBACK_MS: i64 = 15 * 60_000;

/// The data that a snapshot copies. All times are inclusive.
pub(super) struct DataSelection {
    pub(super) samples_start_ms: i64,
    pub(super) start_ms: i64,
    pub(super) end_ms: i64,
    /// Series selectors, which may overlap.
    pub(super) series: Vec<Vec<Matcher>>,
    /// Disjoint stream selectors.
    pub(super) streams: Vec<Vec<Matcher>>,
    /// A TraceQL search, if the services have spans.
    pub(super) trace_query: Option<String>,
    /// Profile selectors. Empty if the services have no profiles.
    pub(super) profiles: Vec<Vec<Matcher>>,
    pub(super) warnings: Vec<String>,
}

impl DataSelection {
    /// Looks up the services in the catalog. Fails if none of them has data.
    pub(super) async fn resolve(
        engine: &Engine,
        tenant: &Tenant,
        snapshot: &Snapshot,
    ) -> Result<Self, Error> {
        let (start_ms, end_ms) = (snapshot.start_s * 1000, snapshot.end_s * 1000 + 999);
        let samples_start_ms = start_ms - MIN_LOOKBACK_MS.max(engine.settings().lookback_ms);
        let context = engine.context(tenant.clone().into(), now_ms());
        let catalog =
            list_resources(engine, &context, CatalogQuery { start_ms: samples_start_ms, end_ms }).await?;
        let entries = &catalog.value;
        let is_selected = |entry: &CatalogEntry| is_in_scope(snapshot, &entry.resource);

        let mut warnings = Vec::from_iter(retention_warning(engine, tenant, start_ms));
        warnings.extend(engine.federation().local_only_warning(tenant));
        let has_data =
            |name: &str| entries.iter().any(|entry| entry.resource.service == name && is_selected(entry));
        let unknown: Vec<&String> = snapshot.services.iter().filter(|name| !has_data(name)).collect();
        warnings.extend(unknown.iter().map(|name| format!("service {name:?} has no data in the time range")));
        if unknown.len() == snapshot.services.len() {
            return Err(Error::BadData(format!("nothing to copy: {}", warnings.join("; "))));
        }

        let mut series = build_selectors(entries, Signal::Metrics, is_selected);
        series.extend([
            service_graph_selector(snapshot, "client")?,
            service_graph_selector(snapshot, "server")?,
        ]);
        let streams = build_selectors(entries, Signal::Logs, is_selected);
        let spans = build_selectors(entries, Signal::Traces, is_selected);
        let trace_query = (!spans.is_empty()).then(|| format!("{{ {} }}", format_span_condition(&spans)));
        let profiles = build_selectors(entries, Signal::Profiles, is_selected);
        Ok(Self { samples_start_ms, start_ms, end_ms, series, streams, trace_query, profiles, warnings })
    }
}

/// Returns whether a resource belongs to the snapshot. Data that names no namespace or environment is
/// included, because log shippers and change events often omit them.
fn is_in_scope(snapshot: &Snapshot, resource: &ResourceIdentity) -> bool {
    snapshot.services.contains(&resource.service)
        && is_compatible(&snapshot.namespace, &resource.namespace)
        && is_compatible(&snapshot.environment, &resource.environment)
}

/// Selects the service graph series that have one of the services on `side`. They are not in the catalog.
fn service_graph_selector(snapshot: &Snapshot, side: &str) -> Result<Vec<Matcher>, Error> {
    let names: Vec<String> = snapshot.services.iter().map(|name| escape_regexp(name)).collect();
    let mut patterns = vec![
        ("__name__".to_owned(), format!("{SERVICE_GRAPH_PREFIX}.+")),
        (side.to_owned(), names.join("|")),
    ];
    for (label, value) in
        [("service_namespace", &snapshot.namespace), ("deployment_environment_name", &snapshot.environment)]
    {
        if !value.is_empty() {
            patterns.push((format!("{side}_{label}"), format!("{}|", escape_regexp(value))));
        }
    }
    let matchers = patterns.iter().map(|(name, pattern)| Matcher::new(name, MatchOp::Regex, pattern));
    matchers.collect::<Result<_, _>>().map_err(|error| Error::invalid_parameter("service", error))
}

/// Returns a warning if data at `start_ms` has expired.
fn retention_warning(engine: &Engine, tenant: &Tenant, start_ms: i64) -> Option<String> {
    let (settings, now_ms) = (engine.settings(), now_ms());
    let horizon_ms = settings.horizon_ms(tenant, now_ms);
    if horizon_ms > start_ms {
        return Some(format!(
            "retention has already removed the data before {}",
            format_timestamp(horizon_ms)
        ));
    }
    let before_ms =
        settings.retention.expired_logs(tenant, now_ms).iter().map(|rule| rule.before_ms).max()?;
    (before_ms > start_ms)
        .then(|| format!("log retention rules may have removed lines before {}", format_timestamp(before_ms)))
}
