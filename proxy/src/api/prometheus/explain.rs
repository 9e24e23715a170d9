//! PromQL `explain`: returns a query's plan as a tree, with estimates of the data that it reads. If the query
//! is executed, measured statistics are included.

use std::time::Instant;

use axum::extract::State;
use axum::http::{HeaderValue, header};
use axum::response::{IntoResponse, Response};
use serde_json::{Value, json};
use tricord_proxy_engine::Error;
use tricord_proxy_engine::plan::explain::{describe, merge};
use tricord_proxy_engine::promql::{self, QueryRequest, QueryResult};
use tricord_proxy_engine::scatter::CallReport;

use super::query::{instant_request, range_request};
use crate::api::context::RequestContext;
use crate::api::explain::{TEXT, analyzes, wants_text};
use crate::api::reply::{ErrorReply, Reply};
use crate::outgoing::whole;
use crate::render::{Explained, explain_text};
use crate::state::Proxy;

/// `GET|POST /explain`: explains a range query if `start` is set, and an instant query otherwise. By default,
/// the query is executed if `time` or `start` is set; `analyze` overrides this. `format=text` returns only
/// the tree, as text.
pub(super) async fn explain(
    State(proxy): State<Proxy>,
    context: RequestContext,
) -> Result<Response, ErrorReply> {
    let as_text = wants_text(&context)?;
    let mut text = String::new();
    let answer = async {
        let request = match context.params.get("start") {
            "" => instant_request(&proxy, &context)?,
            _ => range_request(&proxy, &context)?,
        };
        explained(&proxy, &context, &request, &mut text).await
    };
    let reply = proxy.observe("explain", answer).await?;
    if as_text {
        let kind = HeaderValue::from_static(TEXT);
        return Ok(([(header::CONTENT_TYPE, kind)], text).into_response());
    }
    Ok(reply.into_response())
}

async fn explained(
    proxy: &Proxy,
    context: &RequestContext,
    request: &QueryRequest,
    text: &mut String,
) -> Result<Reply, Error> {
    let run = analyzes(context, &["time", "start"])?;
    let tree = promql::explain(proxy.engine(), request).await?;
    let started = Instant::now();
    let mut answer = if run { Some(promql::execute(proxy.engine(), request).await?) } else { None };
    let micros = if run { started.elapsed().as_micros() as u64 } else { 0 };
    let (query, steps) = (request.expr.to_string(), request.grid.steps());
    *text = explain_text(&Explained { query: &query, steps, tree: &tree, answer: answer.as_ref(), micros });
    let mut data = json!({
        "query": query,
        "grid": {
            "start_ms": request.grid.start_ms,
            "end_ms": request.grid.end_ms,
            "step_ms": request.grid.step_ms,
            "steps": steps,
        },
        "analyzed": run,
        "tree": tree,
        "text": text,
    });
    let mut reply = Reply::default();
    if let Some(answer) = &mut answer {
        measured(&mut data, answer, micros);
        reply.annotations = std::mem::take(&mut answer.annotations);
        reply = reply.missing(std::mem::take(&mut answer.missing), context.denies_partial())?;
    }
    reply.data = whole(data.to_string().into_bytes());
    Ok(reply)
}

fn measured(data: &mut Value, answer: &QueryResult, micros: u64) {
    data["proxy"] = json!(answer.plan.rest.to_string());
    data["parts"] = parts(answer).into();
    data["raw"] = answer.raw.iter().map(call).collect::<Vec<_>>().into();
    data["totals"] = json!({
        "micros": micros,
        "scatter_micros": answer.timings.scattered.as_micros() as u64,
        "merge_micros": answer.timings.merged.as_micros() as u64,
        "evaluate_micros": answer.timings.evaluated.as_micros() as u64,
        "series": answer.stats.series,
        "samples": answer.stats.samples,
        "peak_samples": answer.evaluation.peak_samples,
        "bytes": answer.stats.bytes,
    });
}

fn parts(answer: &QueryResult) -> Vec<Value> {
    let parts = answer.plan.parts.iter().zip(&answer.parts).enumerate();
    let parts = parts.map(|(id, (part, report))| {
        json!({
            "part": id,
            "pushed": describe(part),
            "merge": merge(part),
            "columns": report.columns,
            "ran": report.calls.iter().map(call).collect::<Vec<_>>(),
        })
    });
    parts.collect()
}

fn call(call: &CallReport) -> Value {
    json!({
        "node": call.node.0,
        "shards": call.shards.iter().map(|shard| shard.0).collect::<Vec<_>>(),
        "series": call.stats.series,
        "samples": call.stats.samples,
        "stored_bytes": call.stats.bytes,
        "node_micros": call.stats.micros,
        "micros": call.micros,
        "bytes": call.bytes,
    })
}
