//! The state that all queries share.

use std::sync::Arc;

use parking_lot::RwLock;
use tricord_metadata_client::ClusterHandle;
use tricord_model::Tenant;
use tricord_runtime::MemoryBudget;

use crate::admission::AdmissionLimit;
use crate::context::QueryContext;
use crate::document_cache::DocumentCache;
use crate::error::Error;
use crate::federation::{FederatedQuery, Federation};
use crate::limits::TenantQueryLimits;
use crate::metrics::EngineMetrics;
use crate::resources::QueryResources;
use crate::result_cache::ResultCache;
use crate::scatter::{ScatterConfig, ScatterExecutor};
use crate::settings::EngineSettings;
use crate::summary_cache::SummaryCache;
use crate::tenants::TenantSet;

/// The admission queue, memory budget and data node connections that all queries of a process share.
pub struct Engine {
    scatter: ScatterExecutor,
    settings: EngineSettings,
    admission: AdmissionLimit,
    memory: MemoryBudget,
    metrics: EngineMetrics,
    documents: DocumentCache,
    results: Option<ResultCache>,
    summaries: SummaryCache,
    federation: RwLock<Arc<Federation>>,
}

impl Engine {
    /// Creates an engine that charges its queries to `memory` and registers its metrics in `registry`.
    #[must_use]
    pub fn new(
        settings: EngineSettings,
        cluster: ClusterHandle,
        registry: &tricord_runtime::Metrics,
        memory: MemoryBudget,
    ) -> Self {
        let metrics = EngineMetrics::new(registry);
        let scatter_config = ScatterConfig {
            max_in_flight: settings.max_fragments_in_flight.max(1),
            retry_timeout: settings.missing_shard_wait,
            hedge_after: settings.hedge_after,
            rotates_replicas: settings.rotates_replicas,
            zone: settings.zone.clone(),
        };
        let scatter = ScatterExecutor::new(cluster, scatter_config, metrics.clone(), memory.clone());

        let admission = AdmissionLimit::new(
            settings.max_concurrent_queries,
            settings.max_queued_queries,
            metrics.clone(),
        );

        let documents = DocumentCache::new(memory.clone());
        let summaries = SummaryCache::new(&memory);
        let results =
            ResultCache::new(settings.result_cache_bytes, memory.clone(), metrics.cache_bytes.clone());
        Self {
            scatter,
            settings,
            admission,
            memory,
            metrics,
            documents,
            results,
            summaries,
            federation: RwLock::default(),
        }
    }

    /// Returns the context for one query over `tenants`, and starts its timeout. `now_ms` determines which
    /// data has expired.
    #[must_use]
    pub fn context(&self, tenants: TenantSet, now_ms: i64) -> QueryContext {
        let limits = self.limits(&tenants);
        QueryContext::new(tenants, now_ms, limits)
    }

    /// Like [`Engine::context`], but the query also reads the federation members that `tenants` are mapped to.
    /// `clusters` restricts it to the members with these comma-separated names, unless it is empty.
    #[must_use]
    pub fn federated_context(&self, tenants: TenantSet, now_ms: i64, clusters: &str) -> QueryContext {
        let mut context = self.context(tenants, now_ms);
        context.federation = FederatedQuery::new(self.federation(), &context.tenants, clusters).map(Arc::new);
        context
    }

    /// Returns the current members of the federation.
    #[must_use]
    pub fn federation(&self) -> Arc<Federation> {
        self.federation.read().clone()
    }

    /// Replaces the members of the federation. Running queries keep the previous members.
    pub fn set_federation(&self, federation: Federation) {
        *self.federation.write() = Arc::new(federation);
    }

    pub(crate) fn limits(&self, tenants: &TenantSet) -> TenantQueryLimits {
        TenantQueryLimits::new(&self.settings, &self.scatter.cluster().map(), tenants)
    }

    /// Returns the effective values of the query limits that can be overridden for `tenants`. The ingestion
    /// limits are not set.
    #[must_use]
    pub fn effective_query_limits(&self, tenants: &TenantSet) -> tricord_model::LimitOverrides {
        let TenantQueryLimits { limits, timeout, max_concurrent } = self.limits(tenants);
        tricord_model::LimitOverrides {
            max_concurrent_queries: Some(max_concurrent as u64),
            max_query_samples: Some(limits.max_samples),
            max_query_bytes: Some(limits.max_bytes),
            max_query_ms: Some(timeout.as_millis() as u64),
            ..Default::default()
        }
    }

    /// Waits for a query's permit. Fails if the queue is full or the deadline passes.
    pub(crate) async fn admit(&self, context: &QueryContext) -> Result<QueryResources, Error> {
        if context.is_admitted {
            return Ok(QueryResources::default());
        }
        // A query of an archive counts toward its owner's concurrency limit.
        let tenants = context.tenants.to_string();
        let permit = self
            .admission
            .acquire(Tenant::owner_in(&tenants), context.max_concurrent, context.deadline)
            .await?;
        Ok(QueryResources::new(permit))
    }

    pub(crate) fn document_cache(&self) -> &DocumentCache {
        &self.documents
    }

    pub(crate) fn summary_cache(&self) -> &SummaryCache {
        &self.summaries
    }

    /// Returns the result cache, unless it is disabled.
    pub(crate) fn result_cache(&self) -> Option<&ResultCache> {
        self.results.as_ref()
    }

    /// Returns the component that sends fragments to data nodes.
    #[must_use]
    pub fn scatter(&self) -> &ScatterExecutor {
        &self.scatter
    }

    /// Returns the settings.
    #[must_use]
    pub fn settings(&self) -> &EngineSettings {
        &self.settings
    }

    /// Returns the memory budget of queries and their results.
    #[must_use]
    pub fn memory(&self) -> &MemoryBudget {
        &self.memory
    }

    /// Returns the engine's own metrics.
    #[must_use]
    pub fn metrics(&self) -> &EngineMetrics {
        &self.metrics
    }
}
