//! Runs a fragment for all tenants of a query. Every read goes through [`fetch`], so callers need not know
//! how many tenants there are.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::future::try_join_all;
use tricord_fragment::sql::StoredTable;
use tricord_fragment::{Fragment, FragmentBody, Partial, QueryLimits};
use tricord_model::{NodeId, TagMapping, Tenant};

use crate::context::QueryContext;
use crate::engine::Engine;
use crate::error::Error;
use crate::merge::tenants::{add_tenant_label, join_traces};
use crate::plan::target::ScrapeTarget;
use crate::plan::tenants::{TenantFragment, rewrite_fragment};
use crate::resources::MAX_INLINE_MERGE_BYTES;
use crate::scatter::{CallReport, ReplicaSelection, ScatterJob, ScatterResult, ShardSelection};

/// Runs a fragment for the tenants of `context`. With several tenants, the partials get a tenant label and
/// then merge like those of one tenant.
///
/// # Errors
/// Same as [`ScatterExecutor::run`](crate::scatter::ScatterExecutor::run), and [`Error::Execution`] if all
/// tenants together exceed a limit.
pub(crate) async fn fetch(
    engine: &Engine,
    context: &QueryContext,
    shards: ShardSelection,
    selection: ReplicaSelection,
    body: FragmentBody,
) -> Result<ScatterResult, Error> {
    let fanout = TenantFanout { engine, context, shards, selection };
    match context.tenants.all() {
        // Data nodes of earlier releases would reject the name of the archive.
        [tenant] if tenant.is_archive() && !engine.supports_archives() => Ok(ScatterResult::default()),
        [tenant] => engine.scatter().run(&fanout.build_job(tenant, body)).await,
        _ => Box::pin(fanout.fetch_all(body)).await,
    }
}

/// Like [`fetch`], but the data nodes treat `tags` as labels. Tags require a single tenant.
pub(crate) async fn fetch_with_tags(
    engine: &Engine,
    context: &QueryContext,
    shards: ShardSelection,
    selection: ReplicaSelection,
    body: FragmentBody,
    tags: Option<Arc<TagMapping>>,
) -> Result<ScatterResult, Error> {
    let Some(tags) = tags else { return fetch(engine, context, shards, selection, body).await };
    let fanout = TenantFanout { engine, context, shards, selection };
    let mut job = fanout.build_job(context.tenants.single()?, body);
    job.fragment.body = FragmentBody::Tagged { tags, body: Box::new(job.fragment.body) };
    engine.scatter().run(&job).await
}

/// The parameters that the jobs of all tenants share.
struct TenantFanout<'a> {
    engine: &'a Engine,
    context: &'a QueryContext,
    shards: ShardSelection,
    selection: ReplicaSelection,
}

impl TenantFanout<'_> {
    async fn fetch_all(&self, body: FragmentBody) -> Result<ScatterResult, Error> {
        let is_backward = matches!(&body, FragmentBody::LogLines(query) if !query.forward);
        let has_node_limits = matches!(body, FragmentBody::Promql(_) | FragmentBody::Raw(_));
        let max_spans = match &body {
            FragmentBody::TraceSearch(query) => query.spans_per_trace,
            FragmentBody::Traceql(query) => query.spans_per_set,
            _ => 0,
        };
        let mut runs = Vec::new();
        for (tenant_index, tenant) in self.context.tenants.all().iter().enumerate() {
            if let Some(fragment) = rewrite_fragment(tenant, tenant_index, body.clone())? {
                runs.push(self.fetch_one(tenant, tenant_index, fragment));
            }
        }
        let mut results = try_join_all(runs).await?;
        if is_backward {
            // Lines with equal timestamps are ordered by tenant, so a backward query needs the tenants in
            // reverse.
            results.reverse();
        }
        let mut combined = ScatterResult::default();
        results.into_iter().for_each(|result| combined.add(result));
        join_traces(&mut combined.partials, max_spans as usize);
        if has_node_limits {
            check_node_limits(&combined.calls, self.context.limits)?;
        }
        Ok(combined)
    }

    /// Runs the fragment of one of several tenants and adds the tenant label to its partials.
    async fn fetch_one(
        &self,
        tenant: &Tenant,
        tenant_index: usize,
        TenantFragment { body, labeling }: TenantFragment,
    ) -> Result<ScatterResult, Error> {
        let mut result = self.engine.scatter().run(&self.build_job(tenant, body)).await?;
        let is_heavy = result.calls.iter().map(|call| call.bytes).sum::<u64>() > MAX_INLINE_MERGE_BYTES;
        let (mut partials, tenant) = (std::mem::take(&mut result.partials), tenant.clone());
        let add_labels = move || -> Vec<Partial> {
            partials
                .iter_mut()
                .for_each(|partial| add_tenant_label(partial, &tenant, tenant_index, labeling));
            partials
        };
        result.partials = tricord_runtime::blocking_when(is_heavy, add_labels).await;
        Ok(result)
    }

    fn build_job(&self, tenant: &Tenant, body: FragmentBody) -> ScatterJob {
        let (settings, context) = (self.engine.settings(), self.context);
        let reads_logs = matches!(
            body,
            FragmentBody::LogLines(_)
                | FragmentBody::LogSeries(_)
                | FragmentBody::LogStreams(_)
                | FragmentBody::Catalog(_)
                | FragmentBody::Sql(_)
        );
        let expired_logs =
            if reads_logs { settings.retention.expired_logs(tenant, context.now_ms) } else { Vec::new() };
        let mut fragment = Fragment {
            now_ms: context.now_ms,
            horizon_ms: settings.horizon_ms(tenant, context.now_ms),
            expired_logs,
            limits: context.limits,
            body,
        };
        let shards = match (&self.shards, ScrapeTarget::from_fragment(&fragment.body)) {
            (ShardSelection::All, Some(target)) => ShardSelection::Target(target),
            (shards, _) => shards.clone(),
        };
        let cutoffs = settings.retention.downsampling().cutoffs(tenant, context.now_ms);
        if !cutoffs.is_empty() && reads_samples(&fragment.body) {
            fragment.body =
                FragmentBody::Downsampled { cutoffs: Arc::new(cutoffs), body: Box::new(fragment.body) };
        }
        ScatterJob {
            tenant: tenant.clone(),
            shards,
            fragment,
            awaits_missing_shards: context.awaits_missing_shards,
            replica_selection: self.selection,
            deadline: context.deadline,
        }
    }
}

/// Returns whether the result of an operation depends on the downsampling rules.
fn reads_samples(body: &FragmentBody) -> bool {
    match body {
        FragmentBody::Promql(_) | FragmentBody::Raw(_) => true,
        FragmentBody::Sql(sql) => sql.scan.table == StoredTable::Samples,
        _ => false,
    }
}

/// Applies the per-node series and byte limits to the sum over all tenants. The errors match those of a
/// single-tenant query.
fn check_node_limits(calls: &[CallReport], limits: QueryLimits) -> Result<(), Error> {
    let mut sums: BTreeMap<NodeId, (u64, u64)> = BTreeMap::new();
    for call in calls {
        let (series, bytes) = sums.entry(call.node).or_default();
        *series += call.stats.series;
        *bytes += call.bytes;
    }
    let QueryLimits { max_series, max_bytes, .. } = limits;
    if sums.values().any(|(series, _)| *series > max_series) {
        return Err(Error::Execution(format!(
            "the query's selectors match more than {max_series} series on one data node; narrow the \
             selectors or raise the proxy's max_series"
        )));
    }
    if sums.values().any(|(_, bytes)| *bytes > max_bytes) {
        return Err(Error::Execution(format!(
            "one data node returned more than {max_bytes} bytes; aggregate more, query fewer tenants or \
             a shorter range, or raise the proxy's max_partial_bytes (per-tenant limit: max-query-bytes)"
        )));
    }
    Ok(())
}
