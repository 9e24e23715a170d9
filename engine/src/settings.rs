//! Settings of the engine.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use tricord_fragment::QueryLimits;
use tricord_model::{RetentionClass, RetentionPolicy, Tenant};
use tricord_promql::parser::ParserOptions;

use crate::tenants::TenantSet;

/// Validated settings of the engine. A tenant's limit overrides in the shard map take precedence.
#[derive(Clone, Debug)]
pub struct EngineSettings {
    /// Maximum number of running queries.
    pub max_concurrent_queries: usize,
    /// Maximum number of queries that wait for a permit.
    pub max_queued_queries: usize,
    /// Maximum duration of a query, including the wait for its permit.
    pub query_timeout: Duration,
    /// Limits on samples, series and bytes, sent with each fragment.
    pub limits: QueryLimits,
    /// Maximum size of the result cache. 0 disables it.
    pub result_cache_bytes: u64,
    /// Maximum number of requests to data nodes in flight, over all queries.
    pub max_fragments_in_flight: usize,
    /// How long to retry before a shard counts as missing.
    pub missing_shard_wait: Duration,
    /// Maximum delay before a slow fragment is also sent to another replica. `None` disables hedging.
    pub hedge_after: Option<Duration>,
    /// Whether successive queries prefer different replicas of a shard. Without rotation, the cold data that a
    /// query reads is cached on one replica and found there again.
    pub rotates_replicas: bool,
    /// The zone whose replicas are preferred, or empty for no preference.
    pub zone: String,
    /// Default lookback of PromQL instant selectors.
    pub lookback_ms: i64,
    /// Step of PromQL subqueries that specify none.
    pub default_subquery_step_ms: i64,
    /// Retention of each tenant. Must match that of the data nodes.
    pub retention: RetentionPolicy,
    /// The minimum period of the default class. See [`EngineSettings::set_stored_retention`].
    pub stored_retention_ms: Arc<AtomicI64>,
    /// The time before which retention by size has expired the data of all tenants, or `i64::MIN`.
    pub size_cutoff_ms: Arc<AtomicI64>,
    /// Whether experimental PromQL functions are allowed.
    pub experimental_functions: bool,
    /// Whether metric names are dropped only at the end of a PromQL query.
    pub delayed_name_removal: bool,
    /// Whether start timestamps are used to detect counter resets.
    pub start_timestamps: bool,
}

impl EngineSettings {
    /// Extends the period of the default class to the cluster's stored period. `i64::MAX` is unlimited.
    pub fn set_stored_retention(&self, period_ms: i64) {
        self.stored_retention_ms.store(period_ms, Ordering::Relaxed);
    }

    /// Hides the data before the cluster's size cutoff, except in archives.
    pub fn set_size_cutoff(&self, before_ms: i64) {
        self.size_cutoff_ms.store(before_ms, Ordering::Relaxed);
    }

    /// Returns the retention period of a tenant, or `None` if it is unlimited.
    #[must_use]
    pub fn retention_ms(&self, tenant: &Tenant) -> Option<i64> {
        let class = self.retention.class_for(tenant);
        if class.name != RetentionClass::DEFAULT {
            return class.period_ms;
        }

        let period_ms = class.period_ms?.max(self.stored_retention_ms.load(Ordering::Relaxed));
        (period_ms != i64::MAX).then_some(period_ms)
    }

    /// Returns the retention horizon: the time before which a tenant's data has expired.
    #[must_use]
    pub fn horizon_ms(&self, tenant: &Tenant, now_ms: i64) -> i64 {
        let by_age_ms =
            self.retention_ms(tenant).map_or(i64::MIN, |period_ms| now_ms.saturating_sub(period_ms));
        if tenant.is_archive() {
            by_age_ms
        } else {
            by_age_ms.max(self.size_cutoff_ms.load(Ordering::Relaxed))
        }
    }

    /// Returns the longest retention of `tenants`, or `None` if it is unlimited.
    #[must_use]
    pub fn max_retention_ms(&self, tenants: &TenantSet) -> Option<i64> {
        let mut longest = Some(0);
        for tenant in tenants.all() {
            longest = longest.zip(self.retention_ms(tenant)).map(|(a, b)| a.max(b));
        }
        longest
    }

    /// Returns the options with which clients must parse PromQL.
    #[must_use]
    pub fn parser_options(&self) -> ParserOptions {
        ParserOptions { experimental_functions: self.experimental_functions, ..ParserOptions::default() }
    }
}
