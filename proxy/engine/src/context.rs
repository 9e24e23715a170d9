//! The parameters that queries in all languages share.

use std::time::{Duration, Instant};

use tricord_fragment::QueryLimits;
use tricord_model::Tenant;

use crate::error::Error;
use crate::limits::TenantQueryLimits;
use crate::scatter::{MissingShard, describe_missing};
use crate::tenants::TenantSet;

/// The tenants, limits and deadline of one query. [`Engine::context`](crate::Engine::context) resolves the
/// limits once, so a change to a tenant's overrides does not affect running queries.
#[derive(Clone, Debug)]
pub struct QueryContext {
    pub(crate) tenants: TenantSet,
    pub(crate) now_ms: i64,
    pub(crate) deadline: Instant,
    pub(crate) limits: QueryLimits,
    pub(crate) max_concurrent: usize,
    pub(crate) awaits_missing_shards: bool,
    /// Whether an enclosing SQL query holds the permit.
    pub(crate) is_admitted: bool,
    allows_partial: bool,
}

impl QueryContext {
    pub(crate) fn new(tenants: TenantSet, now_ms: i64, limits: TenantQueryLimits) -> Self {
        let TenantQueryLimits { limits, timeout, max_concurrent } = limits;
        let deadline = Instant::now() + timeout;
        Self {
            tenants,
            now_ms,
            deadline,
            limits,
            max_concurrent,
            awaits_missing_shards: true,
            is_admitted: false,
            allows_partial: false,
        }
    }

    /// Shortens the timeout to `timeout` from now. A longer timeout has no effect.
    #[must_use]
    pub fn with_timeout(mut self, timeout: Duration) -> Self {
        if let Some(deadline) = Instant::now().checked_add(timeout) {
            self.deadline = self.deadline.min(deadline);
        }
        self
    }

    /// Sets whether a result may be partial. By default, a missing shard fails the query. If partial results
    /// are allowed, the caller must report the missing shards that come with the result.
    #[must_use]
    pub fn with_partial_results(mut self, allowed: bool) -> Self {
        self.allows_partial = allowed;
        self
    }

    /// Reports missing shards without waiting for them. A client that runs many queries for one request uses
    /// this after the first of them has waited in vain.
    #[must_use]
    pub fn without_shard_wait(mut self) -> Self {
        self.awaits_missing_shards = false;
        self
    }

    /// Returns a context that reads `tenant`, usually an archive, with the same limits and deadline.
    #[must_use]
    pub fn for_tenant(&self, tenant: Tenant) -> Self {
        Self { tenants: tenant.into(), ..self.clone() }
    }

    /// Returns the query's current time in Unix milliseconds.
    #[must_use]
    pub fn now_ms(&self) -> i64 {
        self.now_ms
    }

    /// Returns the query's only tenant.
    ///
    /// # Errors
    /// [`Error::BadData`] if the query reads several tenants.
    pub fn single_tenant(&self) -> Result<&Tenant, Error> {
        self.tenants.single()
    }

    /// Returns whether a result may be partial.
    #[must_use]
    pub fn allows_partial(&self) -> bool {
        self.allows_partial
    }

    /// Returns `missing` unchanged, or an error if shards are missing and partial results are not allowed.
    pub(crate) fn check_missing(&self, missing: Vec<MissingShard>) -> Result<Vec<MissingShard>, Error> {
        match missing.is_empty() || self.allows_partial {
            true => Ok(missing),
            false => Err(Error::Unavailable(describe_missing(&missing))),
        }
    }
}
