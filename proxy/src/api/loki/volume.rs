//! The size of log streams: `index/stats`, `index/volume` and `index/volume_range`.

use std::collections::BTreeSet;

use axum::extract::State;
use serde_json::json;
use tricord_engine::Error;
use tricord_engine::logql::VolumeRequest;
use tricord_engine::plan::logql as plan;
use tricord_fragment::log::LogTotals;
use tricord_model::with_regex_budget;

use super::response::{LokiError, data_response, object_response};
use super::{labels, params, render};
use crate::api::context::RequestContext;
use crate::api::response::ApiResponse;
use crate::state::Proxy;

/// Default maximum number of volumes per response.
const DEFAULT_LIMIT: u64 = 100;

/// `GET|POST /index/stats`
pub(super) async fn index_stats(
    State(proxy): State<Proxy>,
    context: RequestContext,
) -> Result<ApiResponse, LokiError> {
    let execute = async {
        let (matchers, range) = (labels::parse_optional_selector(&context)?, params::parse_range(&context)?);
        let executor = proxy.start_log_query(&context).await?;
        let LogTotals { streams, lines, bytes } = executor.query_totals(matchers, range).await?;
        let streams = streams.len();
        // Tricord has no per-stream chunks. Report the stream count instead, because clients only check for
        // zero.
        let stats = json!({ "streams": streams, "chunks": streams, "entries": lines, "bytes": bytes });
        Ok(object_response(executor, stats))
    };
    Ok(proxy.observe("logs", execute).await?)
}

fn parse_request_with_regex_budget(context: &RequestContext) -> Result<VolumeRequest, Error> {
    with_regex_budget(|| parse_request(context)).map_err(|error| Error::BadData(error.to_string()))?
}

fn parse_request(context: &RequestContext) -> Result<VolumeRequest, Error> {
    let mut matchers = labels::parse_selector_or_all(context.params.get("query"))?;
    let by_name = match context.params.get("aggregateBy") {
        "" | "series" => false,
        "labels" => true,
        other => {
            let reason = format!("unknown value {other:?}: use series or labels");
            return Err(Error::invalid_parameter("aggregateBy", reason));
        }
    };
    let target_labels = context.params.get("targetLabels").split(',').map(str::trim);
    let target_labels: BTreeSet<String> =
        target_labels.filter(|name| !name.is_empty()).map(str::to_owned).collect();
    let has_explicit_labels = !target_labels.is_empty();
    let labels: BTreeSet<String> = if has_explicit_labels {
        target_labels
    } else {
        matchers.iter().map(|matcher| matcher.name.clone()).collect()
    };
    if has_explicit_labels && !by_name {
        for name in &labels {
            matchers.push(
                plan::label_exists_matcher(name)
                    .map_err(|reason| Error::invalid_parameter("targetLabels", reason))?,
            );
        }
    }
    let (labels, range) = (labels.into_iter().collect(), params::parse_range(context)?);
    let limit = params::parse_positive_count(&context.params, "limit", DEFAULT_LIMIT)? as usize;
    Ok(VolumeRequest { matchers, labels, has_explicit_labels, by_name, range, limit })
}

/// `GET|POST /index/volume`
pub(super) async fn volume(
    State(proxy): State<Proxy>,
    context: RequestContext,
) -> Result<ApiResponse, LokiError> {
    let execute = async {
        let request = parse_request_with_regex_budget(&context)?;
        let executor = proxy.start_log_query(&context).await?;
        let time_ns = request.range.end_ns;
        let value = request.query_total(&executor).await?;
        Ok(data_response(executor, render::instant_result(value, time_ns)))
    };
    Ok(proxy.observe("logs", execute).await?)
}

/// `GET|POST /index/volume_range`
pub(super) async fn volume_range(
    State(proxy): State<Proxy>,
    context: RequestContext,
) -> Result<ApiResponse, LokiError> {
    let execute = async {
        let request = parse_request_with_regex_budget(&context)?;
        let step_ns = params::parse_step(&context, request.range)?;
        let executor = proxy.start_log_query(&context).await?;
        let (value, steps) = request.query_by_step(&executor, step_ns).await?;
        Ok(data_response(executor, render::range_result(value, steps)))
    };
    Ok(proxy.observe("logs", execute).await?)
}
