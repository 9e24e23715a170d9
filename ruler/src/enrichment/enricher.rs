//! Cached lookups for alert enrichment. Concurrent callers share one lookup, and each waits only until its
//! deadline.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};
use tricord_model::Tenant;

use super::hints::{self, Hints, Question};
use super::lookup_cache::LookupCache;
use super::pods::Pods;
use super::service_graph;
use crate::config::{Config, ServiceNotes};
use crate::incidents::{Graph, Place};
use crate::outside::Queries;

/// Timeout of a lookup. It keeps running after the caller's deadline, so that later notifications can use the
/// result.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(10);
const GRAPH_TTL: Duration = Duration::from_secs(5);
const PODS_TTL: Duration = Duration::from_secs(60);
const HINTS_TTL: Duration = Duration::from_secs(10 * 60);
/// Alerts of one service that start firing in the same time bucket share their hints.
const SAME_HINTS_MS: i64 = 5 * 60_000;
const MAX_GRAPHS: usize = 100;
const MAX_HINTS: usize = 1000;
/// Limits concurrent hint lookups, because alert storms tend to happen when the cluster is already busy.
const MAX_CONCURRENT_LOOKUPS: usize = 4;

/// The enrichment settings and lookup caches, shared by all groups.
pub(crate) struct AlertEnricher {
    queries: Arc<dyn Queries>,
    pub(super) labels: bool,
    pub(super) hints: bool,
    pub(super) log_lines: u32,
    notes: Vec<ServiceNotes>,
    graphs: LookupCache<Vec<Tenant>, Graph>,
    pods: LookupCache<Vec<Tenant>, Pods>,
    found: LookupCache<(Vec<Tenant>, Place, i64), Hints>,
    turns: Arc<Semaphore>,
}

impl AlertEnricher {
    pub(crate) fn new(config: &Config, queries: Arc<dyn Queries>) -> Self {
        Self {
            queries,
            labels: config.incidents,
            hints: config.hints,
            log_lines: config.log_lines,
            notes: config.services.clone(),
            graphs: LookupCache::new(GRAPH_TTL, MAX_GRAPHS),
            pods: LookupCache::new(PODS_TTL, MAX_GRAPHS),
            found: LookupCache::new(HINTS_TTL, MAX_HINTS),
            turns: Arc::new(Semaphore::new(MAX_CONCURRENT_LOOKUPS)),
        }
    }

    /// Returns the graph of calls between services.
    pub(super) async fn graph(&self, tenants: &[Tenant], now_ms: i64, until: Instant) -> Option<Arc<Graph>> {
        let (queries, tenants) = (Arc::clone(&self.queries), tenants.to_vec());
        let key = tenants.clone();
        let look = || async move {
            timeout(LOOKUP_TIMEOUT, service_graph::read(queries, tenants, now_ms)).await.ok()?
        };
        self.graphs.get(&key, until, look).await
    }

    /// Returns the mapping from pod names to services.
    pub(super) async fn pods(&self, tenants: &[Tenant], now_ms: i64, until: Instant) -> Option<Arc<Pods>> {
        let (queries, tenants) = (Arc::clone(&self.queries), tenants.to_vec());
        let key = tenants.clone();
        let look =
            || async move { timeout(LOOKUP_TIMEOUT, Pods::read(queries, tenants, now_ms)).await.ok()? };
        self.pods.get(&key, until, look).await
    }

    /// Returns the troubleshooting hints for a service.
    pub(super) async fn look(&self, question: Question, until: Instant) -> Option<Arc<Hints>> {
        let minutes = question.at_ms / SAME_HINTS_MS;
        let key = (question.tenants.clone(), question.place.clone(), minutes);
        let (queries, turns) = (Arc::clone(&self.queries), Arc::clone(&self.turns));
        let look = || async move {
            let _turn = turns.acquire().await.ok()?;
            timeout(LOOKUP_TIMEOUT, hints::look(queries, question)).await.ok()
        };
        self.found.get(&key, until, look).await
    }

    /// Returns the annotations that `rules.services` configures for a service, as name-value pairs.
    pub(super) fn notes(&self, service: &str) -> impl Iterator<Item = (&'static str, &str)> {
        let notes = self.notes.iter().filter(move |notes| notes.service == service);
        let pairs = notes.flat_map(|notes| {
            [("owner", &notes.owner), ("runbook_url", &notes.runbook_url), ("urgency", &notes.urgency)]
        });
        pairs.filter(|(_, text)| !text.is_empty()).map(|(name, text)| (name, text.as_str()))
    }
}
