//! Cached lookups for alert enrichment. Concurrent callers share one lookup, and each waits only until its
//! deadline.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};
use tricord_model::Tenant;

use super::hints::{self, HintRequest, ServiceHints};
use super::lookup_cache::LookupCache;
use super::pods::PodServices;
use super::service_graph;
use crate::backend::QueryBackend;
use crate::config::{Config, ServiceAnnotations};
use crate::incidents::{ServiceGraph, ServiceId};

/// Timeout of a lookup. A lookup keeps running after the caller's deadline, so that later notifications can
/// use the result.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(10);
const GRAPH_TTL: Duration = Duration::from_secs(5);
const PODS_TTL: Duration = Duration::from_secs(60);
const HINTS_TTL: Duration = Duration::from_secs(10 * 60);
/// Alerts of one service that start firing in the same time bucket share their hints.
const HINTS_BUCKET_MS: i64 = 5 * 60_000;
const MAX_CACHED_TENANT_SETS: usize = 100;
const MAX_CACHED_HINTS: usize = 1000;
/// Limits concurrent hint lookups, because alert storms tend to happen when the cluster is already busy.
const MAX_CONCURRENT_LOOKUPS: usize = 4;

/// The enrichment settings and lookup caches, shared by all groups.
pub(crate) struct AlertEnricher {
    queries: Arc<dyn QueryBackend>,
    pub(super) incidents_enabled: bool,
    pub(super) hints_enabled: bool,
    pub(super) log_lines: u32,
    services: Vec<ServiceAnnotations>,
    graph_cache: LookupCache<Vec<Tenant>, ServiceGraph>,
    pod_cache: LookupCache<Vec<Tenant>, PodServices>,
    hints_cache: LookupCache<(Vec<Tenant>, ServiceId, i64), ServiceHints>,
    lookup_permits: Arc<Semaphore>,
}

impl AlertEnricher {
    pub(crate) fn new(config: &Config, queries: Arc<dyn QueryBackend>) -> Self {
        Self {
            queries,
            incidents_enabled: config.incidents,
            hints_enabled: config.hints,
            log_lines: config.log_lines,
            services: config.services.clone(),
            graph_cache: LookupCache::new(GRAPH_TTL, MAX_CACHED_TENANT_SETS),
            pod_cache: LookupCache::new(PODS_TTL, MAX_CACHED_TENANT_SETS),
            hints_cache: LookupCache::new(HINTS_TTL, MAX_CACHED_HINTS),
            lookup_permits: Arc::new(Semaphore::new(MAX_CONCURRENT_LOOKUPS)),
        }
    }

    /// Returns the graph of calls between services.
    pub(super) async fn service_graph(
        &self,
        tenants: &[Tenant],
        now_ms: i64,
        deadline: Instant,
    ) -> Option<Arc<ServiceGraph>> {
        let (queries, tenants) = (Arc::clone(&self.queries), tenants.to_vec());
        let key = tenants.clone();
        let lookup = || async move {
            timeout(LOOKUP_TIMEOUT, service_graph::load(queries, tenants, now_ms)).await.ok()?
        };
        self.graph_cache.get(&key, deadline, lookup).await
    }

    /// Returns the mapping from pod names to services.
    pub(super) async fn pod_services(
        &self,
        tenants: &[Tenant],
        now_ms: i64,
        deadline: Instant,
    ) -> Option<Arc<PodServices>> {
        let (queries, tenants) = (Arc::clone(&self.queries), tenants.to_vec());
        let key = tenants.clone();
        let lookup = || async move {
            timeout(LOOKUP_TIMEOUT, PodServices::load(queries, tenants, now_ms)).await.ok()?
        };
        self.pod_cache.get(&key, deadline, lookup).await
    }

    /// Returns the troubleshooting hints for a service.
    pub(super) async fn service_hints(
        &self,
        request: HintRequest,
        deadline: Instant,
    ) -> Option<Arc<ServiceHints>> {
        let bucket = request.time_ms / HINTS_BUCKET_MS;
        let key = (request.tenants.clone(), request.service_id.clone(), bucket);
        let (queries, lookup_permits) = (Arc::clone(&self.queries), Arc::clone(&self.lookup_permits));
        let lookup = || async move {
            let _permit = lookup_permits.acquire().await.ok()?;
            timeout(LOOKUP_TIMEOUT, hints::find_hints(queries, request)).await.ok()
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
