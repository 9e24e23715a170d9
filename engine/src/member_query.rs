//! Runs a fragment for the entry point of a federation.
//!
//! The fragment comes from a client, so only its operation is used. The tenant, the time, the retention and
//! the shards are this cluster's own, and the client can only lower the limits. The caller must have checked the plan of
//! a SQL fragment, which this crate cannot decode.

use std::num::NonZeroUsize;

use tricord_fragment::{Fragment, FragmentBody, QueryLimits};
use tricord_model::TraceId;
use tricord_promql::parser::parse;
use tricord_series::step_count;

use crate::cluster_name::ClusterName;
use crate::context::QueryContext;
use crate::engine::Engine;
use crate::error::Error;
use crate::federation::{MemberResponse, is_federated};
use crate::plan::target::ScrapeTarget;
use crate::scatter::{ReplicaSelection, ShardSelection};
use crate::tenant_fanout::fetch;
use crate::{profiles, sql};

// These limits are above those of the query APIs, which fragments bypass.
const MAX_STEPS: u64 = 20_000;
const MAX_LINES: u64 = 1_000_000;
const MAX_TRACES: u64 = 100_000;
const MAX_EXEMPLARS: u64 = 10_000;
const MAX_COLUMNS: u64 = 1_000;
const MAX_CONDITIONS: u64 = 10_000;

/// Runs `fragment` on the local data of the context's tenant, and returns its partials without merging them.
/// With `shard_stride`, only every n-th shard is read.
///
/// # Errors
/// [`Error::BadData`] if the fragment is invalid or of a kind that is not federated, and the errors of a query.
/// Missing shards are part of the response.
#[tricord_runtime::boxed_future]
pub async fn execute(
    engine: &Engine,
    context: QueryContext,
    fragment: Fragment,
    shard_stride: Option<NonZeroUsize>,
) -> Result<MemberResponse, Error> {
    let mut context = context.without_federation();
    let omitted_members: Vec<String> = engine
        .federation()
        .members_for(context.single_tenant()?)
        .filter(|member| member.client.is_some())
        .map(|member| member.name.to_string())
        .collect();

    let own = context.limits;
    let requested = fragment.limits;
    context.limits = QueryLimits {
        max_samples: own.max_samples.min(requested.max_samples.max(1)),
        max_series: own.max_series.min(requested.max_series.max(1)),
        max_bytes: own.max_bytes.min(requested.max_bytes.max(1)),
        exempts_pushdown: own.exempts_pushdown && requested.exempts_pushdown,
        ..requested
    };

    let body = fragment.body;
    validate(&body, context.limits)?;
    let shards = match &body {
        FragmentBody::TraceById(query) => ShardSelection::Trace(TraceId(query.trace_id)),
        FragmentBody::Sql(fragment) => {
            sql::single_trace(&fragment.scan).map_or(ShardSelection::All, ShardSelection::Trace)
        }
        FragmentBody::Promql(fragment) => {
            let expr = parse(&fragment.expr, &engine.settings().parser_options());
            let expr = expr.map_err(|error| Error::BadData(error.to_string()))?;
            ScrapeTarget::from_expr(&expr).map_or(ShardSelection::All, ShardSelection::Target)
        }
        _ => shard_stride.map_or(ShardSelection::All, ShardSelection::EveryNth),
    };

    let mut resources = engine.admit(&context).await?;
    let mut result = fetch(engine, &context, shards, select_replicas(&body), body).await?;
    resources.join(result.resources);
    engine.metrics().samples.inc_by(result.calls.iter().map(|call| call.stats.samples).sum());

    let cluster_shards = engine.scatter().cluster().map().shards.len();
    result.calls.iter_mut().for_each(|call| call.cluster_shards = cluster_shards);

    Ok(MemberResponse {
        partials: result.partials,
        calls: result.calls,
        missing: result.missing,
        omitted_members,
        resources,
        ..MemberResponse::default()
    })
}

/// Rejects the fragments whose size the data nodes trust the proxy to limit.
fn validate(body: &FragmentBody, limits: QueryLimits) -> Result<(), Error> {
    use FragmentBody as B;
    let check = |name: &str, count: u64, max: u64| {
        if count <= max {
            Ok(())
        } else {
            Err(Error::BadData(format!("the fragment has {count} {name}, which exceeds the limit of {max}")))
        }
    };
    let check_steps = |start: i64, end: i64, step: i64, max: u64| match end.checked_sub(start) {
        Some(_) if step > 0 || end <= start => check("steps", step_count(start, end, step) as u64, max),
        _ => Err(Error::BadData("the fragment has an invalid time range or step".to_owned())),
    };

    match body {
        _ if !is_federated(body) => Err(Error::BadData("this kind of fragment is not federated".to_owned())),
        B::Promql(fragment) => {
            check("bytes in the operand of a join", fragment.operand.len() as u64, 0)?;

            let query = fragment.query_grid;
            let grid = fragment.grid;
            check_steps(query.start_ms, query.end_ms, query.step_ms, MAX_STEPS)?;
            // Inside a subquery, only the sample limit bounds the number of steps.
            check_steps(grid.start_ms, grid.end_ms, grid.step_ms, limits.max_samples)
        }
        B::LogSeries(query) => check_steps(query.start_ns, query.end_ns, query.step_ns, MAX_STEPS),
        B::LogLines(query) => check("lines", query.max_lines() as u64, MAX_LINES),
        B::TraceSearch(query) => check("traces", query.limit.into(), MAX_TRACES),
        B::Traceql(query) => check("traces", query.limit.into(), MAX_TRACES),
        B::TraceqlSeries(query) => {
            check_steps(0, 1, query.step_ns, MAX_STEPS)?;
            check("steps", query.points.into(), MAX_STEPS)?;
            check("exemplars", query.exemplars.into(), MAX_EXEMPLARS)
        }
        B::Sql(fragment) => {
            if !fragment.cluster.is_empty() {
                ClusterName::new(&fragment.cluster)?;
            }
            check("columns", fragment.scan.columns.len() as u64, MAX_COLUMNS)?;
            check("conditions", fragment.scan.conditions.len() as u64, MAX_CONDITIONS)
        }
        B::Profiles(query) => profiles::validate(query),
        B::OperationStats(query) => check("attributes", query.attributes.len() as u64, MAX_COLUMNS),
        _ => Ok(()),
    }
}

/// Spreads scans over all replicas, and sends index lookups to few nodes.
fn select_replicas(body: &FragmentBody) -> ReplicaSelection {
    use FragmentBody as B;
    match body {
        B::LabelNames(_)
        | B::LabelValues { .. }
        | B::Series(_)
        | B::Exemplars(_)
        | B::Metadata { .. }
        | B::Cardinality { .. }
        | B::LogStreams(_)
        | B::Catalog(_)
        | B::TraceById(_) => ReplicaSelection::Few,
        _ => ReplicaSelection::Even,
    }
}
