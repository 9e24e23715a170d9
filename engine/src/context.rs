//! The parameters that queries in all languages share.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tricord_fragment::QueryLimits;
use tricord_model::Tenant;

use crate::error::Error;
use crate::federation::{FederatedQuery, Member, SkippedMemberPolicy};
use crate::limits::TenantQueryLimits;
use crate::plan::virtual_label::{CLUSTER_LABEL, TENANT_LABEL, VirtualLabel};
use crate::scatter::{MemberGap, MissingReason, MissingShard, describe_missing};
use crate::tenants::TenantSet;

/// Maximum number of warnings that one query keeps.
const MAX_WARNINGS: usize = 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum WarningOrigin {
    Local,
    Member,
}

/// The reasons why the results of a request may be wrong. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct QueryWarnings(Arc<Mutex<BTreeMap<String, WarningOrigin>>>);

impl QueryWarnings {
    /// Returns the warnings so far, sorted.
    #[must_use]
    pub fn to_vec(&self) -> Vec<String> {
        self.0.lock().keys().cloned().collect()
    }

    fn insert(&self, warning: String, origin: WarningOrigin) {
        let mut warnings = self.0.lock();
        if warnings.len() < MAX_WARNINGS {
            warnings.insert(warning, origin);
        }
    }
}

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
    /// Whether a restore may replace the data that is written with this context.
    pub(crate) is_internal: bool,
    /// `None` if the query reads only the local cluster, without the cluster label.
    pub(crate) federation: Option<Arc<FederatedQuery>>,
    pub(crate) allows_sparse_result: bool,
    allows_partial: bool,
    allows_result_cache: bool,
    /// Shared by all clones, so that subqueries add to the warnings of their request.
    warnings: QueryWarnings,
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
            is_internal: true,
            federation: None,
            allows_sparse_result: false,
            allows_partial: false,
            allows_result_cache: false,
            warnings: QueryWarnings::default(),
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

    /// Sets whether range queries may use the result cache. By default, they do not.
    #[must_use]
    pub fn with_result_cache(mut self, allowed: bool) -> Self {
        self.allows_result_cache = allowed;
        self
    }

    /// Allows a range query to return series with timestamps instead of columns, if most of their steps are empty.
    #[must_use]
    pub fn with_sparse_result(mut self) -> Self {
        self.allows_sparse_result = true;
        self
    }

    /// Returns the tenant whose cached results the query may use, if any.
    pub(crate) fn cached_tenant(&self) -> Option<&Tenant> {
        let [tenant] = self.tenants.all() else { return None };
        let is_allowed = self.allows_result_cache && self.virtual_labels().is_empty() && !tenant.is_archive();
        is_allowed.then_some(tenant)
    }

    /// Marks the context as that of a client's request. A restore never replaces the data that is written
    /// with it.
    #[must_use]
    pub fn with_client_origin(mut self) -> Self {
        self.is_internal = false;
        self
    }

    /// Sets [`QueryLimits::is_background`].
    #[must_use]
    pub fn in_background(mut self) -> Self {
        self.limits.is_background = true;
        self
    }

    /// Reports missing shards without waiting for them. A client that runs many queries for one request uses
    /// this after the first of them has waited in vain.
    #[must_use]
    pub fn without_shard_wait(mut self) -> Self {
        self.awaits_missing_shards = false;
        self
    }

    /// Runs the query under the permit of `outer`, if that is the context of an admitted SQL query.
    #[must_use]
    pub fn with_permit_of(mut self, outer: &Self) -> Self {
        self.is_admitted = outer.is_admitted;
        self
    }

    /// Makes the query read only the local cluster, without the cluster label.
    #[must_use]
    pub fn without_federation(mut self) -> Self {
        self.federation = None;
        self
    }

    /// Makes the query skip the members that run other products, without reporting them.
    #[must_use]
    pub fn without_foreign_members(self) -> Self {
        self.with_forked_federation(|query| query.skips_foreign_members = true)
    }

    /// Allows a result to lack the data of remote members, but not that of local shards.
    #[must_use]
    pub fn with_missing_members(mut self) -> Self {
        self.allows_partial = self.has_remote_members();
        self.with_forked_federation(|query| query.requires_local_shards = true)
    }

    /// Sets what the query does about the remote members if it uses tags. By default, they are missing.
    #[must_use]
    pub fn with_skipped_member_policy(self, policy: SkippedMemberPolicy) -> Self {
        self.with_forked_federation(|query| query.skipped_member_policy = policy)
    }

    /// Returns whether `name` is a remote member that the query has skipped because it uses tags.
    #[must_use]
    pub fn has_skipped_member(&self, name: &str) -> bool {
        self.federation.as_ref().is_some_and(|query| query.skips_remote_members())
            && self.members().any(|member| member.client.is_some() && member.name.as_str() == name)
    }

    /// Returns the context for one of several queries of a request. If that query uses tags, only it skips the remote
    /// members.
    #[must_use]
    pub fn for_subquery(&self) -> Self {
        self.clone().with_forked_federation(|_| {})
    }

    fn with_forked_federation(mut self, change: impl FnOnce(&mut FederatedQuery)) -> Self {
        if let Some(query) = &mut self.federation {
            let mut forked = query.fork();
            change(&mut forked);
            *query = Arc::new(forked);
        }
        self
    }

    /// Returns the members of the federation that the query reads.
    pub fn members(&self) -> impl Iterator<Item = &Member> {
        self.federation.iter().flat_map(move |query| {
            query.federation().members_for_any(&self.tenants).filter(move |member| query.reads(member))
        })
    }

    /// Returns whether the query reads other clusters, so that a trace can be stored in several places.
    #[must_use]
    pub fn has_remote_members(&self) -> bool {
        self.members().any(|member| member.client.is_some())
    }

    /// Checks the members to which the query is restricted.
    ///
    /// # Errors
    /// [`Error::BadData`] if a name is not that of a member of the query's tenants.
    pub fn check_clusters(&self) -> Result<(), Error> {
        self.federation.as_ref().map_or(Ok(()), |query| query.check_selection(&self.tenants))
    }

    /// Makes the query add its warnings to those of a request.
    #[must_use]
    pub fn with_warnings(mut self, warnings: QueryWarnings) -> Self {
        self.warnings = warnings;
        self
    }

    /// Records why the result may be wrong.
    pub(crate) fn warn(&self, warning: impl Into<String>) {
        self.warnings.insert(warning.into(), WarningOrigin::Local);
    }

    /// Records a warning in the response of a federation member.
    pub(crate) fn add_member_warning(&self, member: &str, warning: &str) {
        self.warnings.insert(format!("cluster {member}: {warning:.1000}"), WarningOrigin::Member);
    }

    /// Returns the warnings that members of a federation have sent so far.
    #[must_use]
    pub fn member_warnings(&self) -> Vec<String> {
        let warnings = self.warnings.0.lock();
        let sent = warnings.iter().filter(|(_, origin)| **origin == WarningOrigin::Member);
        sent.map(|(warning, _)| warning.clone()).collect()
    }

    /// Returns the warnings so far, including those about members of a federation. Missing shards and members are
    /// reported separately.
    #[must_use]
    pub fn warnings(&self) -> Vec<String> {
        self.warnings.to_vec()
    }

    /// Returns the labels that distinguish the query's tenants and clusters.
    pub(crate) fn virtual_labels(&self) -> Vec<VirtualLabel> {
        let tenant = self.tenants.is_multi_tenant().then_some(TENANT_LABEL);
        tenant.into_iter().chain(self.federation.is_some().then_some(CLUSTER_LABEL)).collect()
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

    /// Returns the query's tenants.
    #[must_use]
    pub fn tenants(&self) -> &[Tenant] {
        self.tenants.all()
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
        if missing.is_empty() || self.allows_partial {
            return Ok(missing);
        }

        let mut reasons = vec![describe_missing(&missing)];
        // Only a member's warnings explain why its result is incomplete.
        if missing.iter().any(|missing| missing.reason == MissingReason::Member(MemberGap::Incomplete)) {
            reasons.extend(self.warnings());
        }
        Err(Error::Unavailable(reasons.join("; ")))
    }
}
