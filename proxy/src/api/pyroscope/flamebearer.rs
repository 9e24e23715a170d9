//! `/pyroscope/render` and `/pyroscope/render-diff`, which return flame graphs in the flamebearer JSON format.

use axum::extract::State;
use serde::Serialize;
use serde_json::{Value, json};
use tricord_api::time::parse_rfc3339;
use tricord_engine::profiles::{parse_query, query_totals};
use tricord_engine::{Error, QueryContext};
use tricord_model::parse_duration_ms;
use tricord_profile::{FrameDetail, ProfileSelector};

use super::connect::ConnectError;
use super::levels::{build_levels, node_limit};
use super::rendering::QUERY_KIND;
use super::selection::{StackSelection, default_step_ms, time_range};
use super::sides::{GraphQuery, MergedSides};
use crate::api::context::RequestContext;
use crate::api::reply::to_json;
use crate::api::response::ApiResponse;
use crate::api::session::context_with_timeout;
use crate::state::Proxy;

/// The names of the parameters with a side's query, start and end.
type SideParameters = [&'static str; 3];

/// The totals of a flame graph's profiles in equal steps. Times are in seconds.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Timeline {
    start_time: i64,
    duration_delta: i64,
    samples: Vec<u64>,
}

/// `GET /pyroscope/render`
pub(super) async fn render(
    State(proxy): State<Proxy>,
    context: RequestContext,
) -> Result<ApiResponse, ConnectError> {
    Ok(proxy.observe(QUERY_KIND, query_graph(&proxy, &context, ["query", "from", "until"], None)).await?)
}

/// `GET /pyroscope/render-diff`
pub(super) async fn render_diff(
    State(proxy): State<Proxy>,
    context: RequestContext,
) -> Result<ApiResponse, ConnectError> {
    let (left, right) = (["leftQuery", "leftFrom", "leftUntil"], ["rightQuery", "rightFrom", "rightUntil"]);
    Ok(proxy.observe(QUERY_KIND, query_graph(&proxy, &context, right, Some(left))).await?)
}

async fn query_graph(
    proxy: &Proxy,
    context: &RequestContext,
    main: SideParameters,
    baseline: Option<SideParameters>,
) -> Result<ApiResponse, Error> {
    if !matches!(context.params.get("format"), "" | "json") {
        return Err(Error::invalid_parameter("format", "only json is supported"));
    }
    let name = if context.params.get("max-nodes").is_empty() { "maxNodes" } else { "max-nodes" };
    let max_nodes = node_limit(context.params.count(name)? as i64);
    let query = GraphQuery {
        main: parse_selector(context, main)?.into(),
        baseline: baseline.map(|names| parse_selector(context, names)).transpose()?.map(StackSelection::from),
        detail: FrameDetail::Name,
    };
    // The body has no warnings, so a missing shard fails the request.
    let query_context = context_with_timeout(proxy, context)?.with_partial_results(false);
    let timeline = match baseline {
        Some(_) => None,
        None => Some(query_timeline(proxy, &query_context, &query.main.selector).await?),
    };

    let body = query.render(proxy, &query_context, move |sides, _| {
        to_json(&build_flamebearer(sides, max_nodes, timeline))
    });
    Ok(body.await?.into_api_response("application/json"))
}

async fn query_timeline(
    proxy: &Proxy,
    context: &QueryContext,
    selector: &ProfileSelector,
) -> Result<Timeline, Error> {
    let (start_ms, step_ms) = (selector.start_ms, default_step_ms(selector) / 1000 * 1000);
    let totals = query_totals(proxy.engine(), context, selector.clone(), Vec::new(), step_ms).await?;

    let step_of = |time_ms: i64| (time_ms.saturating_sub(start_ms).max(0) / step_ms) as usize;
    let mut samples = vec![0u64; step_of(selector.end_ms) + 1];
    for point in totals.value.iter().flat_map(|series| &series.points) {
        if let Some(sample) = samples.get_mut(step_of(point.time_ms)) {
            *sample = sample.saturating_add(point.value);
        }
    }
    Ok(Timeline { start_time: start_ms / 1000, duration_delta: step_ms / 1000, samples })
}

pub(super) fn parse_selector(
    context: &RequestContext,
    [query, from, until]: SideParameters,
) -> Result<ProfileSelector, Error> {
    let time = |name: &str| match context.params.get(name) {
        "" => Ok(None),
        text => parse_time(text, context.now_ms).map(Some).ok_or_else(|| {
            Error::invalid_parameter(name, format!("cannot parse {text:?}; use a Unix time, now or now-1h"))
        }),
    };
    let (start_ms, end_ms) = time_range(time(from)?, time(until)?, context.now_ms)?;
    match context.params.get(query) {
        "" => Err(Error::invalid_parameter(query, "a query is required")),
        text => parse_query(text, start_ms, end_ms),
    }
}

/// Parses `now`, `now-1h`, RFC 3339, or a Unix time whose magnitude determines its unit. Returns milliseconds.
pub(super) fn parse_time(text: &str, now_ms: i64) -> Option<i64> {
    if text == "now" {
        return Some(now_ms);
    }
    if let Some(age) = text.strip_prefix("now-") {
        return now_ms.checked_sub(i64::try_from(parse_duration_ms(age)?).ok()?);
    }
    match text.parse::<i64>() {
        Ok(..0) => None,
        Ok(seconds @ 0..100_000_000_000) => Some(seconds * 1000),
        Ok(millis @ 100_000_000_000..100_000_000_000_000) => Some(millis),
        Ok(micros @ 100_000_000_000_000..100_000_000_000_000_000) => Some(micros / 1000),
        Ok(nanos) => Some(nanos / 1_000_000),
        Err(_) => parse_rfc3339(text).map(jiff::Timestamp::as_millisecond),
    }
}

fn build_flamebearer(sides: &MergedSides, max_nodes: usize, timeline: Option<Timeline>) -> Value {
    let graph = build_levels(sides.trees(), sides.is_diff, max_nodes);
    let levels: Vec<Vec<i64>> = graph.levels.into_iter().map(|level| level.values).collect();
    // Clients show `samples` as a duration, by dividing them by the sample rate.
    let (units, sample_rate) = match sides.profile_type.unit() {
        "nanoseconds" => ("samples", 1_000_000_000),
        "count" => ("objects", 100),
        unit => (unit, 100),
    };
    let format = if sides.is_diff { "double" } else { "single" };
    let mut body = json!({
        "version": 1,
        "timeline": timeline,
        "flamebearer": { "names": graph.names, "levels": levels, "numTicks": graph.total, "maxSelf": graph.max_self },
        "metadata": {
            "format": format,
            "name": sides.profile_type.sample_type(),
            "units": units,
            "sampleRate": sample_rate,
            "spyName": "",
        },
    });
    if sides.is_diff {
        body["leftTicks"] = Value::from(graph.left_ticks);
        body["rightTicks"] = Value::from(graph.right_ticks);
    }
    body
}
