//! Completes the summaries of a federated search.
//!
//! A member summarizes only its own part of a trace, and only if a span matches there. Each found trace is therefore
//! looked up in all members, including those that the query's conditions exclude.

use std::cmp::Reverse;
use std::mem::take;
use std::time::Duration;

use futures::future::try_join_all;
use tricord_fragment::FragmentBody;
use tricord_fragment::trace::{TraceById, TraceSummary};
use tricord_model::{MemberKind, TraceId};

use crate::context::QueryContext;
use crate::engine::Engine;
use crate::error::Error;
use crate::federation::Member;
use crate::merge::trace::{merge_spans, summarize_spans};
use crate::resources::MAX_INLINE_MERGE_BYTES;
use crate::scatter::{MemberGap, MissingShard, ReplicaSelection, ShardSelection, describe_missing};
use crate::session::QuerySession;
use crate::tenant_fanout::fetch;

const MAX_LOOKUPS: usize = 200;
const MAX_CONCURRENT_LOOKUPS: usize = 10;
/// Maximum size of one member's part of a trace.
const MAX_LOOKUP_BYTES: u64 = 16 << 20;
/// The time for all lookups of a search, which limits the delay that a member without matches can cause.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

/// Makes `traces` describe their spans in all members, and sorts them newest first. If that is not possible, the query
/// gets a warning. `missing` lists the sources that the search could not read.
#[tricord_runtime::boxed_future]
pub(super) async fn complete(
    session: &QuerySession<'_>,
    traces: &mut [TraceSummary],
    missing: &[MissingShard],
) {
    if traces.is_empty() || !reads_several_clusters(&session.context) {
        return;
    }

    // Every lookup needs all members, so one that is known to be unavailable would only delay the response.
    let missing =
        if missing.is_empty() { list_unhealthy_members(&session.context) } else { missing.to_vec() };
    if !missing.is_empty() {
        warn(&session.context, &describe_missing(&missing));
        return;
    }

    let context = session.context.for_subquery().without_shard_wait();
    let mut context = context.with_partial_results(false).with_timeout(LOOKUP_TIMEOUT);
    context.limits.max_bytes = context.limits.max_bytes.min(MAX_LOOKUP_BYTES);

    if traces.len() > MAX_LOOKUPS {
        warn(&context, &format!("the search found more than {MAX_LOOKUPS} traces"));
    }
    let count = traces.len().min(MAX_LOOKUPS);
    for batch in traces[..count].chunks_mut(MAX_CONCURRENT_LOOKUPS) {
        let lookups: Vec<_> =
            batch.iter_mut().map(|trace| look_up(session.engine, &context, trace)).collect();
        if let Err(error) = try_join_all(lookups).await {
            warn(&context, &error.to_string());
            break;
        }
    }
    traces.sort_by_key(|trace| (Reverse(trace.start_ns), trace.trace_id));
}

/// The local cluster counts even if it is not a member, unless the query selects clusters.
fn reads_several_clusters(context: &QueryContext) -> bool {
    context.federation.as_ref().is_some_and(|query| query.selection().len() != 1)
        && context.members().any(has_remote_traces)
}

fn has_remote_traces(member: &Member) -> bool {
    member.client.is_some() && matches!(member.kind, MemberKind::Tricord | MemberKind::Tempo)
}

fn list_unhealthy_members(context: &QueryContext) -> Vec<MissingShard> {
    let is_unhealthy = |member: &Member| member.client.as_ref().is_some_and(|client| !client.is_healthy());
    let unhealthy = context.members().filter(|member| has_remote_traces(member) && is_unhealthy(member));
    unhealthy.map(|member| MissingShard::from_member(member.name, MemberGap::Unavailable)).collect()
}

async fn look_up(engine: &Engine, context: &QueryContext, trace: &mut TraceSummary) -> Result<(), Error> {
    let shards = ShardSelection::Trace(TraceId(trace.trace_id));
    let body = FragmentBody::TraceById(TraceById { trace_id: trace.trace_id, start_ns: 0, end_ns: 0 });
    let scattered = fetch(engine, context, shards, ReplicaSelection::Few, body).await?;
    context.check_missing(scattered.missing)?;

    let partials = scattered.partials;
    if partials.iter().any(|partial| partial.truncated) {
        warn(context, "a trace is too large");
        return Ok(());
    }

    let is_heavy = scattered.calls.iter().map(|call| call.bytes).sum::<u64>() > MAX_INLINE_MERGE_BYTES;
    let summarize = move || merge_spans(partials).map(|spans| summarize_spans(&spans));
    if let Some(whole) = tricord_runtime::blocking_when(is_heavy, summarize).await? {
        *trace = TraceSummary {
            matched: take(&mut trace.matched),
            matched_total: trace.matched_total,
            sets: take(&mut trace.sets),
            ..whole
        };
    }
    Ok(())
}

fn warn(context: &QueryContext, reason: &str) {
    context.warn(format!(
        "the root, duration and span counts of a trace can omit the clusters in which no span matches: {reason}"
    ));
}
