//! Parameters and JSON fields that the `explain` routes of all languages share.

use axum::http::header;
use axum::response::{IntoResponse, Response};
use serde::Serialize;
use serde_json::{Value, json};
use tricord_engine::Error;
use tricord_engine::execution_stats::ExecutionStats;
use tricord_engine::plan::tree::PlanStep;
use tricord_engine::scatter::{CallReport, MissingShard};
use tricord_fragment::{ColdReadStats, FragmentStats};

use super::context::RequestContext;
use super::reply::set_missing_shard_headers;

/// Content type of a plan that is rendered as text.
pub(super) const TEXT_CONTENT_TYPE: &str = "text/plain; charset=utf-8";

/// Returns whether `format` requests only the plan, as text.
pub(super) fn is_text_format(context: &RequestContext) -> Result<bool, Error> {
    match context.params.get("format") {
        "" | "json" => Ok(false),
        "text" => Ok(true),
        other => Err(Error::BadData(format!("invalid format {other:?}: use json or text"))),
    }
}

/// Returns whether to execute the query. Without `analyze`, it is executed if any parameter in `time_params`
/// is set.
pub(super) fn should_analyze(context: &RequestContext, time_params: &[&str]) -> Result<bool, Error> {
    match context.params.get("analyze") {
        "" => Ok(time_params.iter().any(|name| !context.params.get(name).is_empty())),
        "true" | "1" => Ok(true),
        "false" | "0" => Ok(false),
        other => Err(Error::BadData(format!("invalid analyze value {other:?}: use true or false"))),
    }
}

/// Adds the field `cold` to the statistics in `value` if the query has read cold data.
pub(super) fn with_cold_reads(mut value: Value, stats: &FragmentStats) -> Value {
    let ColdReadStats { requests, bytes, cached_bytes, .. } = stats.cold;
    if requests > 0 || cached_bytes > 0 {
        value["cold"] = json!({ "requests": requests, "bytes": bytes, "cached_bytes": cached_bytes });
    }
    value
}

/// Adds `parts` and `totals` to `data`. `render_stats` renders the statistics that are relevant to the query
/// language.
pub(super) fn write_stats<R: Serialize>(
    stats: &ExecutionStats,
    tree: &PlanStep<R>,
    data: &mut Value,
    render_stats: fn(&FragmentStats) -> Value,
) {
    let call = |call: &CallReport| {
        let mut value = with_cold_reads(render_stats(&call.stats), &call.stats);
        if let Some(cluster) = call.cluster {
            value["cluster"] = cluster.as_str().into();
        }
        value["node"] = call.node.0.into();
        value["shards"] = call.shards.iter().map(|shard| shard.0).collect::<Vec<_>>().into();
        value["node_micros"] = call.stats.micros.into();
        value["micros"] = call.latency_micros.into();
        value["bytes"] = call.bytes.into();
        value
    };
    let subplan_to_json = |(id, calls): (usize, &Vec<CallReport>)| {
        let call_reports: Vec<Value> = calls.iter().map(call).collect();
        json!({ "part": id, "pushed": tree.pushed_down_description(id), "ran": call_reports })
    };
    data["parts"] = stats.subplans.iter().enumerate().map(subplan_to_json).collect::<Vec<_>>().into();
    let mut totals = with_cold_reads(render_stats(&stats.stats), &stats.stats);
    totals["micros"] = stats.total_micros.into();
    totals["scatter_micros"] = stats.scatter_micros.into();
    totals["evaluate_micros"] = stats.total_micros.saturating_sub(stats.scatter_micros).into();
    data["totals"] = totals;
}

/// Returns the text form of a plan, with the headers that report missing data.
pub(super) fn text_response(text: String, missing: &[MissingShard]) -> Response {
    let mut response = ([(header::CONTENT_TYPE, TEXT_CONTENT_TYPE)], text).into_response();
    set_missing_shard_headers(response.headers_mut(), missing);
    response
}
