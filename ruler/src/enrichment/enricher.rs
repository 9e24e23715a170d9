//! Cached lookups for alert enrichment. Concurrent callers share one lookup, and each waits only until its
//! deadline.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, timeout, timeout_at};
use tricord_model::{Labels, Tenant};
use tricord_runtime::{Shutdown, TenantSemaphore};

use super::hints::{HintAnnotations, to_annotations};
use super::lookup_cache::LookupCache;
use super::ranking::CauseRankings;
use crate::backend::{BackendError, CorrelationBackend};
use crate::config::{Config, ServiceAnnotations};
use crate::incidents::{
    AlertIdentity, ResolvedService, ServiceCatalog, ServiceChange, ServiceGraph, ServiceTopology,
};

/// Timeout of a lookup. A lookup keeps running after the caller's deadline, so that later notifications can
/// use the result.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(10);
const GRAPH_TTL: Duration = Duration::from_secs(5);
const CATALOG_TTL: Duration = Duration::from_secs(30);
const CHANGES_TTL: Duration = Duration::from_secs(10);
const HINTS_TTL: Duration = Duration::from_secs(10 * 60);
/// The TTL of hints that contain log lines, which may be deleted.
const LOG_LINES_TTL: Duration = Duration::from_secs(10);
/// Alerts of one service that start firing in the same time bucket share their hints.
const HINTS_BUCKET_MS: i64 = 5 * 60_000;
const MAX_CACHED_TENANT_SETS: usize = 100;
const MAX_CACHED_HINTS: usize = 1000;
/// Limits concurrent hint lookups, because alert storms tend to happen when the cluster is already busy.
const MAX_CONCURRENT_LOOKUPS: usize = 4;

/// The enrichment settings and lookup caches, shared by all groups.
pub(crate) struct AlertEnricher {
    pub(super) backend: Arc<dyn CorrelationBackend>,
    pub(super) incidents_enabled: bool,
    pub(super) hints_enabled: bool,
    pub(super) rankings: CauseRankings,
    pub(crate) log_lines: u32,
    services: Vec<ServiceAnnotations>,
    graph_cache: LookupCache<Vec<Tenant>, ServiceGraph>,
    catalog_cache: LookupCache<Vec<Tenant>, ServiceCatalog>,
    changes_cache: LookupCache<Vec<Tenant>, Vec<ServiceChange>>,
    hints_cache: LookupCache<(Vec<Tenant>, ResolvedService, i64), HintAnnotations>,
    lookup_permits: Arc<TenantSemaphore>,
    shutdown: Shutdown,
}

/// Runs a lookup with [`LOOKUP_TIMEOUT`], and logs its failure.
async fn run_lookup<T>(name: &str, lookup: impl Future<Output = Result<T, BackendError>>) -> Option<T> {
    let result = timeout(LOOKUP_TIMEOUT, lookup).await.ok()?;
    result.inspect_err(|error| tracing::debug!(lookup = name, %error, "alert enrichment lookup failed")).ok()
}

impl AlertEnricher {
    pub(crate) fn new(config: &Config, backend: Arc<dyn CorrelationBackend>) -> Self {
        let shutdown = Shutdown::new();
        let hints_ttl = if config.log_lines > 0 { LOG_LINES_TTL } else { HINTS_TTL };
        Self {
            rankings: CauseRankings::new(Arc::clone(&backend), config.log_lines > 0, shutdown.clone()),
            backend,
            incidents_enabled: config.incidents,
            hints_enabled: config.hints,
            log_lines: config.log_lines,
            services: config.services.clone(),
            graph_cache: LookupCache::new(GRAPH_TTL, MAX_CACHED_TENANT_SETS, shutdown.clone()),
            catalog_cache: LookupCache::new(CATALOG_TTL, MAX_CACHED_TENANT_SETS, shutdown.clone()),
            changes_cache: LookupCache::new(CHANGES_TTL, MAX_CACHED_TENANT_SETS, shutdown.clone()),
            hints_cache: LookupCache::new(hints_ttl, MAX_CACHED_HINTS, shutdown.clone()),
            lookup_permits: Arc::new(TenantSemaphore::new(MAX_CONCURRENT_LOOKUPS)),
            shutdown,
        }
    }

    /// Cancels all running and future lookups and analyses.
    pub(crate) fn stop(&self) {
        self.shutdown.trigger();
    }

    /// Returns the service graph and the catalog.
    pub(super) async fn topology(
        &self,
        tenants: &[Tenant],
        now_ms: i64,
        deadline: Instant,
    ) -> ServiceTopology {
        let key = tenants.to_vec();
        let backend = Arc::clone(&self.backend);
        let tenants = key.clone();
        let load_graph = move || async move {
            let edges = run_lookup("service graph", backend.list_calls(&tenants, now_ms)).await?;
            Some(ServiceGraph::new(&edges))
        };

        let backend = Arc::clone(&self.backend);
        let tenants = key.clone();
        let load_catalog =
            move || async move { run_lookup("catalog", backend.load_catalog(&tenants, now_ms)).await };

        let (graph, catalog) = tokio::join!(
            self.graph_cache.get(&key, deadline, load_graph),
            self.catalog_cache.get(&key, deadline, load_catalog)
        );
        ServiceTopology { graph: graph.unwrap_or_default(), catalog }
    }

    /// Resolves the labels of alerts with the catalog, in order. Returns fewer results if time runs out.
    pub(super) async fn identify_with_catalog(
        topology: &ServiceTopology,
        alerts: Vec<Labels>,
        deadline: Instant,
    ) -> Vec<AlertIdentity> {
        /// The time reserved for returning a partial result.
        const MARGIN: Duration = Duration::from_millis(100);
        let Some(catalog) = topology.catalog.clone() else { return Vec::new() };
        let identify = move || -> Vec<AlertIdentity> {
            let in_time = alerts.iter().take_while(|_| Instant::now() + MARGIN < deadline);
            in_time.map(|alert| catalog.identify(alert)).collect()
        };
        timeout_at(deadline, tricord_runtime::blocking(identify)).await.unwrap_or_default()
    }

    /// Returns the changes of all services since `since_ms`. A cached result can include older changes.
    pub(super) async fn recent_changes(
        &self,
        tenants: &[Tenant],
        since_ms: i64,
        now_ms: i64,
        deadline: Instant,
    ) -> Option<Arc<Vec<ServiceChange>>> {
        let key = tenants.to_vec();
        let backend = Arc::clone(&self.backend);
        let tenants = key.clone();
        let lookup = move || async move {
            run_lookup("changes", backend.list_changes(&tenants, since_ms..now_ms)).await
        };
        self.changes_cache.get(&key, deadline, lookup).await
    }

    /// Returns the troubleshooting hints for a service at `time_ms`. Links start with `external_url`.
    pub(super) async fn service_hints(
        &self,
        tenants: &[Tenant],
        service: &ResolvedService,
        time_ms: i64,
        external_url: &str,
        deadline: Instant,
    ) -> Option<Arc<HintAnnotations>> {
        let key = (tenants.to_vec(), service.clone(), time_ms / HINTS_BUCKET_MS);
        let tenants = tenants.to_vec();
        let service = service.clone();
        let external_url = external_url.to_owned();
        let backend = Arc::clone(&self.backend);
        let lookup_permits = Arc::clone(&self.lookup_permits);
        let log_lines = self.log_lines;

        let lookup = move || async move {
            let _permit = lookup_permits.acquire(tenants.first()?).await?;
            // Fetch at least one line, to find out whether there are any errors.
            let hints = backend.find_hints(&tenants, &service, time_ms, log_lines.max(1));
            let hints = timeout(LOOKUP_TIMEOUT, hints).await.ok()?;
            Some(to_annotations(hints, &external_url, &tenants, log_lines > 0))
        };
        self.hints_cache.get(&key, deadline, lookup).await
    }

    /// Returns the annotations that `rules.services` configures for a service, as name-value pairs.
    pub(super) fn configured_annotations(&self, service: &str) -> impl Iterator<Item = (&'static str, &str)> {
        let entries = self.services.iter().filter(move |entry| entry.service == service);
        let pairs = entries.flat_map(|entry| {
            [("owner", &entry.owner), ("runbook_url", &entry.runbook_url), ("urgency", &entry.urgency)]
        });
        pairs.filter(|(_, text)| !text.is_empty()).map(|(name, text)| (name, text.as_str()))
    }
}
