//! `explain`: the plan of a query as a tree, with what it reads, estimated and, where it is run, measured.

use std::time::Instant;

use axum::extract::State;
use axum::http::{HeaderValue, header};
use axum::response::{IntoResponse, Response};
use serde_json::{Value, json};

use super::query::{instant_request, range_request};
use crate::Proxy;
use crate::api::{Reply, RequestContext};
use crate::error::Error;
use crate::outgoing::whole;
use crate::plan::explain::{describe, merge};
use crate::query::{QueryRequest, QueryResult};
use crate::render::{Explained, explain_text};
use crate::scatter::CallReport;

/// The type of a tree alone.
pub(in crate::api) const TEXT: &str = "text/plain; charset=utf-8";

/// `GET|POST /explain`: a range query where `start` is given, else an instant one. It is run where a time is given,
/// unless `analyze` says otherwise; `format=text` answers the tree alone, as text.
pub(super) async fn explain(State(proxy): State<Proxy>, context: RequestContext) -> Result<Response, Error> {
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
    let tree = proxy.engine().explain(request).await?;
    let started = Instant::now();
    let mut answer = if run { Some(proxy.engine().answer(request).await?) } else { None };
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

/// Whether the tree is wanted alone, as text.
pub(in crate::api) fn wants_text(context: &RequestContext) -> Result<bool, Error> {
    match context.params.get("format") {
        "" | "json" => Ok(false),
        "text" => Ok(true),
        other => Err(Error::BadData(format!("format is {other:?}: use json or text"))),
    }
}

/// Whether the query is to be run; unless that is said, it is where one of some times is given.
pub(in crate::api) fn analyzes(context: &RequestContext, times: &[&str]) -> Result<bool, Error> {
    match context.params.get("analyze") {
        "" => Ok(times.iter().any(|name| !context.params.get(name).is_empty())),
        "true" | "1" => Ok(true),
        "false" | "0" => Ok(false),
        other => Err(Error::BadData(format!("analyze is {other:?}: use true or false"))),
    }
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
