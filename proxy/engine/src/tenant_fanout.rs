//! Runs a fragment for all tenants of a query. Every read goes through [`fetch`], so callers need not know
//! how many tenants there are.

use std::collections::BTreeMap;

use futures::future::try_join_all;
use tricord_fragment::{Fragment, FragmentBody, Partial, QueryLimits};
use tricord_model::{NodeId, Tenant};

use crate::context::QueryContext;
use crate::engine::Engine;
use crate::error::Error;
use crate::merge::tenants::{join_traces, label};
use crate::plan::target::Target;
use crate::plan::tenants::{TenantFragment, ask};
use crate::resources::LIGHT_PARTIAL_BYTES;
use crate::scatter::{CallReport, Job, ReplicaSelection, ScatterResult, Shards};

/// Runs a fragment for the tenants of `context`. With several tenants, the partials get a tenant label and
/// then merge like those of one tenant.
///
/// # Errors
/// Same as [`ScatterExecutor::run`](crate::scatter::ScatterExecutor::run), and [`Error::Execution`] if all
/// tenants together exceed a limit.
pub(crate) async fn fetch(
    engine: &Engine,
    context: &QueryContext,
    shards: Shards,
    selection: ReplicaSelection,
    body: FragmentBody,
) -> Result<ScatterResult, Error> {
    let fanout = Fanout { engine, context, shards, selection };
    match context.tenants.all() {
        [tenant] => engine.scatter().run(&fanout.job(tenant, body)).await,
        _ => Box::pin(fanout.fetch_all(body)).await,
    }
}

/// The parameters that the jobs of all tenants share.
struct Fanout<'a> {
    engine: &'a Engine,
    context: &'a QueryContext,
    shards: Shards,
    selection: ReplicaSelection,
}

impl Fanout<'_> {
    async fn fetch_all(&self, body: FragmentBody) -> Result<ScatterResult, Error> {
        let is_backward = matches!(&body, FragmentBody::LogLines(query) if !query.forward);
        let is_bounded = matches!(body, FragmentBody::Promql(_) | FragmentBody::Raw(_));
        let shown_spans = match &body {
            FragmentBody::TraceSearch(query) => query.spans_per_trace,
            FragmentBody::Traceql(query) => query.spans_per_set,
            _ => 0,
        };
        let mut runs = Vec::new();
        for (place, tenant) in self.context.tenants.all().iter().enumerate() {
            if let Some(fragment) = ask(tenant, place, body.clone())? {
                runs.push(self.fetch_one(tenant, place, fragment));
            }
        }
        let mut results = try_join_all(runs).await?;
        if is_backward {
            // The order of the tenants breaks ties between lines.
            results.reverse();
        }
        let mut all = ScatterResult::default();
        results.into_iter().for_each(|result| all.add(result));
        join_traces(&mut all.partials, shown_spans as usize);
        if is_bounded {
            check(&all.calls, self.context.limits)?;
        }
        Ok(all)
    }

    /// Runs the fragment of one of several tenants and adds the tenant label to its partials.
    async fn fetch_one(
        &self,
        tenant: &Tenant,
        place: usize,
        TenantFragment { body, label: how }: TenantFragment,
    ) -> Result<ScatterResult, Error> {
        let mut result = self.engine.scatter().run(&self.job(tenant, body)).await?;
        let is_heavy = result.calls.iter().map(|call| call.bytes).sum::<u64>() > LIGHT_PARTIAL_BYTES;
        let (mut partials, tenant) = (std::mem::take(&mut result.partials), tenant.clone());
        let labelling = move || -> Vec<Partial> {
            partials.iter_mut().for_each(|partial| label(partial, &tenant, place, how));
            partials
        };
        result.partials = tricord_runtime::blocking_when(is_heavy, labelling).await;
        Ok(result)
    }

    fn job(&self, tenant: &Tenant, body: FragmentBody) -> Job {
        let (settings, context) = (self.engine.settings(), self.context);
        let reads_logs = matches!(
            body,
            FragmentBody::LogLines(_) | FragmentBody::LogSeries(_) | FragmentBody::LogStreams(_)
        );
        let past_logs =
            if reads_logs { settings.retention.past_logs(tenant, context.now_ms) } else { Vec::new() };
        let fragment = Fragment {
            now_ms: context.now_ms,
            horizon_ms: settings.horizon_ms(tenant, context.now_ms),
            past_logs,
            limits: context.limits,
            body,
        };
        let shards = match (&self.shards, Target::of_body(&fragment.body)) {
            (Shards::All, Some(target)) => Shards::OfTarget(target),
            (shards, _) => shards.clone(),
        };
        Job { tenant: tenant.clone(), shards, fragment, spread: self.selection, deadline: context.deadline }
    }
}

/// Applies the per-node series and byte limits to the sum over all tenants. The errors match those of a
/// single-tenant query.
fn check(calls: &[CallReport], limits: QueryLimits) -> Result<(), Error> {
    let mut sums: BTreeMap<NodeId, (u64, u64)> = BTreeMap::new();
    for call in calls {
        let (series, bytes) = sums.entry(call.node).or_default();
        *series += call.stats.series;
        *bytes += call.bytes;
    }
    let QueryLimits { max_series, max_bytes, .. } = limits;
    if sums.values().any(|(series, _)| *series > max_series) {
        return Err(Error::Execution(format!(
            "the query's selectors match more than {max_series} series on one data node: narrow them, or raise the \
             proxy's max_series"
        )));
    }
    if sums.values().any(|(_, bytes)| *bytes > max_bytes) {
        return Err(Error::Execution(format!(
            "a data node answers with more than {max_bytes} bytes: aggregate more, ask for fewer tenants or a shorter \
             range, or raise the proxy's max_partial_bytes (a tenant's own limit: max-query-bytes)"
        )));
    }
    Ok(())
}
