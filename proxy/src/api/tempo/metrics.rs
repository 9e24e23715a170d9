//! TraceQL metrics queries, both range and instant.

use axum::extract::State;
use serde_json::Value as Json;
use tricord_agent_control::CountSource;
use tricord_api::time::{parse_duration, parse_rfc3339};
use tricord_correlation::Period;
use tricord_engine::Error;
use tricord_engine::scatter::describe_missing;
use tricord_engine::traceql::{MetricHints, PartialList, TraceQueryExecutor};
use tricord_model::duration::format_go_duration;
use tricord_model::time_units::{NANOS_PER_MS, NANOS_PER_SECOND};
use tricord_series::StepGrid;
use tricord_traceql::ast::{Body, Series};
use tricord_traceql::metric::TimeSeries;
use tricord_traceql::value::{Value, parse_duration_literal};

use super::error::{TempoError, invalid_query};
use super::render;
use crate::api::context::RequestContext;
use crate::api::response::{ApiResponse, join_warnings};
use crate::response_body::{BodyWriter, bytes_writer, chain};
use crate::state::Proxy;

/// Time range of a query that sets neither `start` nor `since`.
const DEFAULT_RANGE_NS: i64 = 3600 * NANOS_PER_SECOND;
/// Maximum number of points per series.
const MAX_POINTS: i64 = 10_000;
/// Maximum number of exemplars per response.
const MAX_EXEMPLARS: i64 = 1000;

/// Returns a writer for the JSON array of a result's series.
type RenderFn = fn(StepGrid, Vec<TimeSeries>) -> BodyWriter;

/// A parsed TraceQL metrics query.
pub(super) struct MetricsQuery {
    series: Series,
    /// The evaluation timestamps.
    pub(super) grid: StepGrid,
    /// Maximum number of exemplars. `None` selects the default.
    exemplars: Option<u32>,
    hints: MetricHints,
    max_series: usize,
}

impl MetricsQuery {
    /// Parses a range query.
    pub(super) fn parse_range(context: &RequestContext) -> Result<Self, Error> {
        Self::parse_with_grid(context, range_grid(context)?)
    }

    /// Parses an instant query, whose single point covers the entire time range.
    pub(super) fn parse_instant(context: &RequestContext) -> Result<Self, Error> {
        // Instant responses have no field for exemplars.
        Ok(Self { exemplars: Some(0), ..Self::parse_with_grid(context, instant_grid(context)?)? })
    }

    fn parse_with_grid(context: &RequestContext, grid: StepGrid) -> Result<Self, Error> {
        let params = &context.params;
        let query = tricord_traceql::parse(query_text(context)).map_err(invalid_query)?;
        let hints = MetricHints::from_query(&query);
        let series: Series = match query.body {
            Body::Series(series) => series,
            Body::Spans(_) => {
                let message = "not a metrics query; append a metrics function such as `| rate()`";
                return Err(Error::BadData(message.to_owned()));
            }
        };
        let hint = query.hints.iter().find(|(name, _)| name == "exemplars").map(|(_, value)| value);
        let exemplars = match (hint, params.get("exemplars").parse::<u32>()) {
            (Some(Value::Bool(false)), _) => Some(0),
            (Some(Value::Int(count)), _) => Some((*count).clamp(0, MAX_EXEMPLARS) as u32),
            (_, Ok(count @ 1..)) => Some(count.min(MAX_EXEMPLARS as u32)),
            // As in Tempo, 0 means unset, because a gRPC request cannot distinguish 0 from an unset field.
            _ => None,
        };
        let max_series = match params.count("maxSeries")? {
            0 => usize::MAX,
            count => usize::try_from(count).unwrap_or(usize::MAX),
        };
        Ok(Self { series, grid, exemplars, hints, max_series })
    }

    /// Returns [`Proxy::sampling_warning`] for the query's time range.
    pub(super) async fn sampling_warning(&self, proxy: &Proxy, context: &RequestContext) -> Option<String> {
        let range = Period {
            start_ms: self.grid.after_ns() / NANOS_PER_MS,
            end_ms: self.grid.until_ns() / NANOS_PER_MS,
        };
        proxy.sampling_warning(context, CountSource::Spans, range).await
    }

    /// Runs the query and returns at most `maxSeries` series.
    pub(super) async fn run(
        &self,
        executor: &TraceQueryExecutor<'_>,
    ) -> Result<PartialList<TimeSeries>, Error> {
        let mut result =
            executor.evaluate_with_hints(&self.series, self.grid, self.exemplars, self.hints).await?;
        result.items.truncate(self.max_series);
        Ok(result)
    }
}

/// Returns the grid of an instant query: one step that covers the entire time range.
pub(super) fn instant_grid(context: &RequestContext) -> Result<StepGrid, Error> {
    let (start_ns, end_ns) = parse_time_range(context)?;
    Ok(StepGrid::with_points(end_ns, end_ns - start_ns, 1))
}

/// Returns the grid of a range query.
pub(super) fn range_grid(context: &RequestContext) -> Result<StepGrid, Error> {
    let (start_ns, end_ns) = parse_time_range(context)?;
    Ok(StepGrid::covering(start_ns, end_ns, parse_step_ns(context, end_ns - start_ns)?))
}

/// Returns the parameter `q`, or `query` if `q` is empty.
pub(super) fn query_text(context: &RequestContext) -> &str {
    let params = &context.params;
    if params.get("q").is_empty() { params.get("query") } else { params.get("q") }
}

/// `GET|POST /api/metrics/query_range`
pub(super) async fn query_range(
    State(proxy): State<Proxy>,
    context: RequestContext,
) -> Result<ApiResponse, TempoError> {
    let handler =
        async { execute(&proxy, &context, MetricsQuery::parse_range(&context)?, render::range_series).await };
    Ok(proxy.observe("trace", handler).await?)
}

/// `GET|POST /api/metrics/query`
pub(super) async fn query(
    State(proxy): State<Proxy>,
    context: RequestContext,
) -> Result<ApiResponse, TempoError> {
    let render: RenderFn = |_, series| render::instant_series(series);
    let handler = async { execute(&proxy, &context, MetricsQuery::parse_instant(&context)?, render).await };
    Ok(proxy.observe("trace", handler).await?)
}

async fn execute(
    proxy: &Proxy,
    context: &RequestContext,
    query: MetricsQuery,
    render: RenderFn,
) -> Result<ApiResponse, Error> {
    let warning = query.sampling_warning(proxy, context).await;
    let query_context = proxy.caching_context(context).with_warnings(context.warnings.clone());
    let executor = TraceQueryExecutor::start(proxy.engine(), query_context).await?;
    let result = query.run(&executor).await?;
    let rendered_series = render(query.grid, result.items);

    let missing = (!result.missing.is_empty()).then(|| describe_missing(&result.missing));
    let status = if missing.is_some() { ",\"status\":\"PARTIAL\"" } else { "" };
    let notice = sampling_notice(&executor, warning);
    let message = join_warnings(missing.into_iter().chain(notice.clone()))
        .map(|text| format!(",\"message\":{}", Json::from(text)))
        .unwrap_or_default();

    let end = bytes_writer(format!(",\"metrics\":{{}}{status}{message}}}").into_bytes());
    let body = chain(bytes_writer(b"{\"series\":".to_vec()), chain(rendered_series, end));
    Ok(ApiResponse::streamed("application/json", body)
        .with_warning_header(join_warnings(notice.into_iter().chain(context.warning())))
        .with_missing_shards(result.missing)
        .with_resources(executor))
}

/// Joins the warnings about sampling by the trace rules and by agent policies.
pub(super) fn sampling_notice(
    executor: &TraceQueryExecutor<'_>,
    policy_warning: Option<String>,
) -> Option<String> {
    join_warnings(executor.extrapolation_notice().map(str::to_owned).into_iter().chain(policy_warning))
}

/// Parses the parameter `name` as Unix seconds, Unix nanoseconds or RFC 3339.
fn parse_timestamp_ns(name: &str, text: &str) -> Result<i64, Error> {
    let invalid = || Error::invalid_parameter(name, format!("cannot parse {text:?} to a valid timestamp"));
    let integer = text.parse::<i64>().ok();
    // Seconds have ten digits until the year 2286.
    if let Some(nanos) = integer.filter(|number| *number > 1_000_000_000_000_000) {
        return Ok(nanos);
    }
    let seconds = text.parse::<f64>().ok().filter(|seconds| seconds.abs() < 9e9);
    let nanos = integer.and_then(|seconds| seconds.checked_mul(NANOS_PER_SECOND));
    let nanos = nanos.or_else(|| seconds.map(|seconds| (seconds * 1e9) as i64));
    let nanos = nanos.or_else(|| i64::try_from(parse_rfc3339(text)?.as_nanosecond()).ok());
    nanos.ok_or_else(invalid)
}

/// Parses the parameter `name` as seconds, as a Go duration (`0.5s`) or as a Prometheus duration (`1y`).
fn parse_duration_ns(name: &str, text: &str) -> Result<i64, Error> {
    let seconds = text.parse::<f64>().ok().filter(|seconds| seconds.abs() < 9e9);
    if let Some(nanos) =
        seconds.map(|seconds| (seconds * 1e9).round() as i64).or_else(|| parse_duration_literal(text))
    {
        return Ok(nanos);
    }
    parse_duration(text)
        .map(|ms| ms.saturating_mul(1_000_000))
        .map_err(|reason| Error::invalid_parameter(name, reason))
}

fn parse_time_range(context: &RequestContext) -> Result<(i64, i64), Error> {
    let params = &context.params;
    let end_ns = match params.get("end") {
        "" => context.now_ms.saturating_mul(1_000_000),
        text => parse_timestamp_ns("end", text)?,
    };
    let start_ns = match (params.get("start"), params.get("since")) {
        ("", "") => end_ns.saturating_sub(DEFAULT_RANGE_NS),
        ("", since) => end_ns.saturating_sub(parse_duration_ns("since", since)?),
        (text, _) => parse_timestamp_ns("start", text)?,
    };

    if end_ns <= start_ns {
        return Err(Error::invalid_parameter("end", "end must be after start"));
    }
    if end_ns.checked_sub(start_ns).is_none() {
        return Err(Error::invalid_parameter("start", "the time range must not exceed 292 years"));
    }
    Ok((start_ns, end_ns))
}

/// Parses `step`. The default is a round duration that yields about 240 points.
fn parse_step_ns(context: &RequestContext, range_ns: i64) -> Result<i64, Error> {
    let text = context.params.get("step");
    if text.is_empty() {
        let units = [3600, 300, 60, 15, 5, 1].map(|seconds| seconds * NANOS_PER_SECOND);
        let target_step_ns = range_ns / 240;
        let unit = match units.into_iter().find(|unit| *unit <= target_step_ns) {
            Some(unit) => unit,
            None if range_ns >= 60 * NANOS_PER_SECOND => return Ok(NANOS_PER_SECOND),
            None => NANOS_PER_SECOND / 20,
        };
        return Ok((target_step_ns / unit * unit).max(unit));
    }
    // Timestamps in responses have millisecond resolution.
    let (step_ns, min_step_ns) = (parse_duration_ns("step", text)?, (range_ns / MAX_POINTS).max(1_000_000));
    if step_ns >= min_step_ns {
        Ok(step_ns)
    } else {
        let min_step = format_go_duration(min_step_ns);
        Err(Error::invalid_parameter(
            "step",
            format!("must be at least {min_step}, because a series is limited to {MAX_POINTS} points"),
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::tempo::messages::step_timestamp_ms;

    fn context(text: &str) -> RequestContext {
        RequestContext { now_ms: 3_600_000, ..RequestContext::from_query_string(text) }
    }

    #[test]
    fn exemplars_are_on_by_default_and_the_hint_overrides_the_parameter() {
        for (suffix, expected) in [
            ("", None),
            ("&exemplars=0", None),
            ("&exemplars=5", Some(5)),
            ("&exemplars=99999", Some(1000)),
            (" with(exemplars=true)&exemplars=5", Some(5)),
            (" with(exemplars=7)&exemplars=5", Some(7)),
            (" with(exemplars=false)", Some(0)),
            (" with(exemplars=false)&exemplars=5", Some(0)),
        ] {
            let context = context(&format!("q={{}} | rate(){suffix}"));
            assert_eq!(MetricsQuery::parse_range(&context).unwrap().exemplars, expected, "{suffix}");
            assert_eq!(MetricsQuery::parse_instant(&context).unwrap().exemplars, Some(0), "{suffix}");
        }
    }

    #[test]
    fn rejects_a_range_whose_length_overflows() {
        let context = context("start=-9000000000&end=1800000000");

        for result in [instant_grid(&context), range_grid(&context)] {
            assert!(result.unwrap_err().to_string().contains("292 years"));
        }
    }

    #[test]
    fn timestamps_ascend_up_to_the_greatest_end() {
        let grid = range_grid(&context(&format!("start=1&end={}", i64::MAX))).unwrap();

        assert!((0..grid.points).map(|step| step_timestamp_ms(&grid, step)).is_sorted());
    }

    #[test]
    fn steps_may_be_fractional() {
        for (step, expected_ms) in [
            ("0.5s", Some(500)),
            ("1.5m", Some(90_000)),
            ("1.001", Some(1001)),
            ("1m30s", Some(90_000)),
            ("100us", None),
            ("0", None),
            ("-5s", None),
        ] {
            let grid = range_grid(&context(&format!("since=0.5s&step={step}")));
            assert_eq!(grid.ok().map(|grid| grid.step_ns / 1_000_000), expected_ms, "{step}");
        }
    }
}
