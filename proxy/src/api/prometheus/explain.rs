//! PromQL `explain`: returns a query's plan as a tree, with estimates of the data that it reads. If the query
//! is executed, measured statistics are included.

use std::time::Instant;

use axum::extract::State;
use axum::response::{IntoResponse, Response};
use serde_json::{Value, json};
use tricord_engine::Error;
use tricord_engine::plan::explain::{describe_merge, describe_subplan};
use tricord_engine::promql::{self, QueryRequest, QueryResult};
use tricord_engine::scatter::CallReport;

use super::query::{parse_instant_request, parse_range_request};
use crate::api::context::RequestContext;
use crate::api::explain::{is_text_format, should_analyze, text_response, with_cold_reads};
use crate::api::reply::{ErrorReply, JsonReply};
use crate::render::{PromqlExplainOutput, render_promql_plan};
use crate::response_body::bytes_writer;
use crate::state::Proxy;

/// `GET|POST /explain`: explains a range query if `start` is set, and an instant query otherwise. By default,
/// the query is executed if `time` or `start` is set; `analyze` overrides this. `format=text` returns only
/// the tree, as text.
pub(super) async fn explain(
    State(proxy): State<Proxy>,
    context: RequestContext,
) -> Result<Response, ErrorReply> {
    let as_text = is_text_format(&context)?;
    let mut text = String::new();
    let execute = async {
        let request = match context.params.get("start") {
            "" => parse_instant_request(&proxy, &context)?,
            _ => parse_range_request(&proxy, &context)?,
        };
        build_explain_reply(&proxy, &context, &request, &mut text).await
    };
    let reply = proxy.observe("explain", execute).await?;
    if as_text {
        return Ok(text_response(text, &reply.missing));
    }
    Ok(reply.into_response())
}

/// Returns the JSON reply, and stores the text form of the plan in `text`.
async fn build_explain_reply(
    proxy: &Proxy,
    context: &RequestContext,
    request: &QueryRequest,
    text: &mut String,
) -> Result<JsonReply, Error> {
    let analyze = should_analyze(context, &["time", "start"])?;
    let started = Instant::now();
    let mut result = if analyze { Some(promql::execute(proxy.engine(), request).await?) } else { None };
    let micros = if analyze { started.elapsed().as_micros() as u64 } else { 0 };
    // The estimate runs last, because it fills the caches and would hide the query's requests to cold storage.
    // It needs its own permit.
    if let Some(result) = &mut result {
        result.resources.release_permit();
    }
    let tree = promql::explain(proxy.engine(), request, result.as_ref()).await?;
    let (query, steps) = (request.expr.to_string(), request.grid.steps());
    *text = render_promql_plan(&PromqlExplainOutput {
        query: &query,
        steps,
        tree: &tree,
        result: result.as_ref(),
        micros,
    });
    let mut data = json!({
        "query": query,
        "grid": {
            "start_ms": request.grid.start_ms,
            "end_ms": request.grid.end_ms,
            "step_ms": request.grid.step_ms,
            "steps": steps,
        },
        "analyzed": analyze,
        "tree": tree,
        "text": text,
    });
    let mut reply = JsonReply::default();
    if let Some(result) = &mut result {
        add_measurements(&mut data, result, micros);
        reply.annotations = std::mem::take(&mut result.annotations);
        reply = reply.with_missing_shards(std::mem::take(&mut result.missing), context.allows_partial)?;
    }
    reply.data = bytes_writer(data.to_string().into_bytes());
    Ok(reply)
}

fn add_measurements(data: &mut Value, result: &QueryResult, micros: u64) {
    data["proxy"] = json!(result.plan.rest.to_string());
    data["slices"] = result.slice_count.into();
    data["parts"] = subplans_to_json(result).into();
    data["raw"] = result.raw_calls.iter().map(call_to_json).collect::<Vec<_>>().into();
    let totals = json!({
        "micros": micros,
        "scatter_micros": result.timings.scatter.as_micros() as u64,
        "merge_micros": result.timings.merge.as_micros() as u64,
        "evaluate_micros": result.timings.evaluation.as_micros() as u64,
        "series": result.stats.series,
        "samples": result.stats.samples,
        "peak_samples": result.evaluation.peak_samples,
        "bytes": result.stats.bytes,
    });
    data["totals"] = with_cold_reads(totals, &result.stats);
}

fn subplans_to_json(result: &QueryResult) -> Vec<Value> {
    let subplans = result.plan.subplans.iter().zip(&result.subplans).enumerate();
    let subplans = subplans.map(|(id, (subplan, report))| {
        let mut part = json!({
            "part": id,
            "pushed": describe_subplan(subplan),
            "merge": describe_merge(subplan),
            "columns": report.series_count,
            "ran": report.calls.iter().map(call_to_json).collect::<Vec<_>>(),
        });
        if let Some(strategy) = report.join {
            part["join"] = json!(strategy);
        }
        part
    });
    subplans.collect()
}

fn call_to_json(call: &CallReport) -> Value {
    let mut value = json!({
        "node": call.node.0,
        "shards": call.shards.iter().map(|shard| shard.0).collect::<Vec<_>>(),
        "series": call.stats.series,
        "samples": call.stats.samples,
        "stored_bytes": call.stats.bytes,
        "node_micros": call.stats.micros,
        "micros": call.latency_micros,
        "bytes": call.bytes,
    });
    if let Some(cluster) = call.cluster {
        value["cluster"] = cluster.as_str().into();
    }
    with_cold_reads(value, &call.stats)
}
