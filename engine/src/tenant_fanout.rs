//! Runs a fragment for all tenants of a query, and on all members of a federation. Every read goes through
//! [`fetch`], so callers need not know how many tenants and clusters there are.

mod members;

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::future::{BoxFuture, try_join_all};
use tricord_fragment::sql::StoredTable;
use tricord_fragment::{Fragment, FragmentBody, Partial, QueryLimits};
use tricord_model::{NodeId, TagMapping, Tenant};

use crate::cluster_name::ClusterName;
use crate::context::QueryContext;
use crate::engine::Engine;
use crate::error::Error;
use crate::federation::is_federated;
use crate::merge::virtual_label::{add_label, join_traces};
use crate::plan::target::ScrapeTarget;
use crate::plan::virtual_label::{
    LabeledSource, Labeling, SourceFragment, TENANT_LABEL, needs_whole_traces, rewrite_fragment,
};
use crate::resources::MAX_INLINE_MERGE_BYTES;
use crate::scatter::{CallReport, ReplicaSelection, ScatterJob, ScatterResult, ShardSelection};

/// Runs a fragment for the tenants and clusters of `context`. If there are several, the partials get a label
/// that names their source, and then merge like those of one source.
///
/// # Errors
/// Same as [`ScatterExecutor::run`](crate::scatter::ScatterExecutor::run), [`Error::Execution`] if all tenants
/// together exceed a limit, and the error of a member that rejects the query.
pub(crate) async fn fetch(
    engine: &Engine,
    context: &QueryContext,
    shards: ShardSelection,
    selection: ReplicaSelection,
    body: FragmentBody,
) -> Result<ScatterResult, Error> {
    let fanout = TenantFanout { engine, context, shards, selection, tags: None };
    match context.tenants.all() {
        [tenant] => fanout.fetch_tenant(tenant, body).await,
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
    if tags.is_none() {
        return fetch(engine, context, shards, selection, body).await;
    }
    let fanout = TenantFanout { engine, context, shards, selection, tags };
    fanout.fetch_tenant(context.tenants.single()?, body).await
}

/// The parameters that the jobs of all tenants share.
struct TenantFanout<'a> {
    engine: &'a Engine,
    context: &'a QueryContext,
    shards: ShardSelection,
    selection: ReplicaSelection,
    tags: Option<Arc<TagMapping>>,
}

impl TenantFanout<'_> {
    async fn fetch_all(&self, body: FragmentBody) -> Result<ScatterResult, Error> {
        let mut runs = Vec::new();
        for (index, tenant) in self.context.tenants.all().iter().enumerate() {
            let source =
                LabeledSource { label: TENANT_LABEL, value: tenant.to_string(), index, is_foreign: false };
            if let Some(SourceFragment { body, labeling }) = rewrite_fragment(&source, body.clone())? {
                runs.push(async move {
                    let result = self.fetch_tenant(tenant, body).await?;
                    Ok::<_, Error>(label_result(result, source, labeling).await)
                });
            }
        }
        if runs.len() > 1 {
            self.warn_about_split_traces(&body, "tenant");
        }

        let combined = combine_results(try_join_all(runs).await?, &body);
        if matches!(body, FragmentBody::Promql(_) | FragmentBody::Raw(_)) {
            check_node_limits(&combined.calls, self.context.limits)?;
        }
        Ok(combined)
    }

    /// Warns if `body` needs whole traces. `source` is the noun for the sources that each have a part of them.
    fn warn_about_split_traces(&self, body: &FragmentBody, source: &str) {
        if needs_whole_traces(body) {
            self.context.warn(format!(
                "each {source} evaluates structural operators, spanset aggregates and trace-level conditions on its \
                 own part of a trace, so the result can be wrong for traces that cross {source}s"
            ));
        }
    }

    /// The future is boxed so that the futures of all callers stay small, and within the compiler's recursion
    /// limit.
    fn fetch_tenant<'a>(
        &'a self,
        tenant: &'a Tenant,
        body: FragmentBody,
    ) -> BoxFuture<'a, Result<ScatterResult, Error>> {
        match &self.context.federation {
            Some(query) if !tenant.is_archive() && is_federated(&body) => {
                Box::pin(members::fetch_members(self, query, tenant, body))
            }
            _ => Box::pin(self.fetch_local(tenant, body)),
        }
    }

    async fn fetch_local(&self, tenant: &Tenant, body: FragmentBody) -> Result<ScatterResult, Error> {
        let mut job = self.build_job(tenant, body);
        if let Some(tags) = self.tags.clone() {
            job.fragment.body = FragmentBody::Tagged { tags, body: Box::new(job.fragment.body) };
        }
        self.engine.scatter().run(&job).await
    }

    fn build_job(&self, tenant: &Tenant, body: FragmentBody) -> ScatterJob {
        let settings = self.engine.settings();
        let context = self.context;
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

/// Adds the label of `source` to the partials of `result`.
async fn label_result(mut result: ScatterResult, source: LabeledSource, labeling: Labeling) -> ScatterResult {
    let is_heavy = result.calls.iter().map(|call| call.bytes).sum::<u64>() > MAX_INLINE_MERGE_BYTES
        && labeling != Labeling::Unchanged;
    let mut partials = std::mem::take(&mut result.partials);
    let add_labels = move || -> Vec<Partial> {
        partials.iter_mut().for_each(|partial| add_label(partial, &source, &labeling));
        partials
    };
    result.partials = tricord_runtime::blocking_when(is_heavy, add_labels).await;
    result
}

/// Combines the labeled results of `body`, which must be in the order of their sources.
fn combine_results(mut results: Vec<ScatterResult>, body: &FragmentBody) -> ScatterResult {
    if matches!(body, FragmentBody::LogLines(query) if !query.forward) {
        // Lines with equal timestamps are ordered by source, so a backward query needs the sources in reverse.
        results.reverse();
    }
    let max_spans = match body {
        FragmentBody::TraceSearch(query) => query.spans_per_trace,
        FragmentBody::Traceql(query) => query.spans_per_set,
        _ => 0,
    };
    let mut combined = ScatterResult::default();
    results.into_iter().for_each(|result| combined.add(result));
    join_traces(&mut combined.partials, max_spans as usize);
    combined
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
    let mut sums: BTreeMap<(Option<ClusterName>, NodeId), (u64, u64)> = BTreeMap::new();
    for call in calls {
        let (series, bytes) = sums.entry((call.cluster, call.node)).or_default();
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
