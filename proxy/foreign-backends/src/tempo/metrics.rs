//! Computes the states of TraceQL rates, counts, histograms and quantiles from Tempo's span counts.

use std::ops::Range;

use opentelemetry_proto::tonic::common::v1::any_value::Value as OtlpValue;
use serde::Deserialize;
use tricord_fragment::trace::TraceqlSeries;
use tricord_fragment::{Partial, PartialBody, QueryLimits};
use tricord_model::time_units::NANOS_PER_MS;
use tricord_series::{StepGrid, step_count};
use tricord_traceql::ast::{Attribute, Body, Intrinsic, Metric, MetricFunction, Series};
use tricord_traceql::metric::{Bucket, PartialSeries};
use tricord_traceql::value::{Kind, Status, Value, parse_duration_literal};

use super::EndCutoff;
use super::json::{JobMetrics, JsonAttribute, mark_partial, parse_number};
use crate::backend_limits::RangeSplitter;
use crate::error::Error;
use crate::request::ApiRequest;
use crate::session::{BackendSession, check_bytes, check_series};

/// Larger counts are malformed, because a float does not represent them exactly.
const MAX_COUNT: f64 = 9e15;
/// The label with the upper bound of a histogram bucket.
const BUCKET_LABEL: &str = "__bucket";

#[derive(Deserialize)]
struct MetricsResponse {
    series: Option<Vec<JsonSeries>>,
    metrics: Option<JobMetrics>,
    status: Option<String>,
    message: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct JsonSeries {
    labels: Vec<JsonAttribute>,
    /// The result of a range query.
    samples: Vec<JsonSample>,
    /// The result of an instant query.
    #[serde(deserialize_with = "parse_number")]
    value: f64,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct JsonSample {
    #[serde(deserialize_with = "parse_number")]
    timestamp_ms: i64,
    #[serde(deserialize_with = "parse_number")]
    value: f64,
}

/// The part of a query's grid that one request covers.
#[derive(Clone, Copy)]
struct GridSlice {
    /// The points of the request. A single point may cover only a part of its step.
    steps: StepGrid,
    /// The index of the first point in the query's grid.
    first: usize,
}

impl GridSlice {
    /// `slice` has times in nanoseconds if `grid` has one point, and otherwise the indexes of points.
    fn new(grid: StepGrid, slice: Range<i64>) -> Self {
        let length = slice.end - slice.start;
        if grid.points == 1 {
            return Self { steps: StepGrid::with_points(slice.end, length, 1), first: 0 };
        }

        let first = slice.start as usize;
        Self { steps: StepGrid::with_points(grid.time(first), grid.step_ns, length as usize), first }
    }
}

pub(super) async fn execute(
    session: &mut BackendSession<'_>,
    query: &TraceqlSeries,
    cutoff: EndCutoff,
) -> Result<Partial, Error> {
    let (text, metric) = build_count_query(&query.query)?;
    let grid = StepGrid::with_points(query.first_ns, query.step_ns.max(1), query.points as usize);
    if grid.points > 1 && (grid.step_ns % NANOS_PER_MS != 0 || grid.start_ns % grid.step_ns != 0) {
        let reason = "Tempo members evaluate metrics only at multiples of a step in whole milliseconds";
        return Err(Error::Unsupported(reason.to_owned()));
    }

    let end_ns = cutoff.clamp_end_ns(session, grid.end_ns);
    let mut splitter = RangeSplitter::newest_first(match grid.points {
        1 => grid.after_ns().max(0)..end_ns,
        _ => 0..step_count(grid.start_ns, end_ns, grid.step_ns).min(grid.points) as i64,
    });
    let request = |slice: Range<i64>| build_request(&text, GridSlice::new(grid, slice).steps);

    let mut states = PartialSeries::default();
    while let Some((slice, response)) = splitter.send_next(session, request).await? {
        let response: MetricsResponse = session.parse_json(response).await?;
        let series = accept_series(session, response)?;
        check_size(&session.limits, series.len(), grid)?;

        let (slice, metric) = (GridSlice::new(grid, slice), metric.clone());
        states = session.compute(move || add_series(states, &series, &metric, slice, grid.points)).await?;
        check_size(&session.limits, states.keys().count(), grid)?;
    }
    Ok(Partial::new(PartialBody::SpanSeries(states)))
}

fn check_size(limits: &QueryLimits, series_count: usize, grid: StepGrid) -> Result<(), Error> {
    check_series(limits, series_count)?;
    check_bytes(limits, (series_count * grid.points * size_of::<u64>()) as u64)
}

/// Returns the series of a response, and records whether it is incomplete.
fn accept_series(
    session: &mut BackendSession<'_>,
    response: MetricsResponse,
) -> Result<Vec<JsonSeries>, Error> {
    if response.series.is_none() && response.metrics.is_none() {
        return Err(Error::malformed("expected a metrics result"));
    }
    if response.status.as_deref() == Some("PARTIAL") {
        mark_partial(session, &response.message.unwrap_or_default());
    } else if response.metrics.unwrap_or_default().has_unfinished_jobs() {
        session.mark_incomplete("the query ended before all blocks were read");
    }
    Ok(response.series.unwrap_or_default())
}

/// Returns the text and the function of the query for the span counts that are the state of `text`.
fn build_count_query(text: &str) -> Result<(String, Metric), Error> {
    let mut query = tricord_traceql::parse(text).map_err(Error::invalid_fragment)?;
    let Body::Series(Series::Of(metric)) = &mut query.body else {
        return Err(Error::invalid_fragment("expected one metrics function"));
    };

    metric.function = match &metric.function {
        MetricFunction::Rate | MetricFunction::CountOverTime => MetricFunction::CountOverTime,
        MetricFunction::HistogramOverTime(attribute) | MetricFunction::QuantileOverTime(attribute, _) => {
            MetricFunction::HistogramOverTime(attribute.clone())
        }
        other => {
            return Err(Error::Unsupported(format!(
                "{} is not supported for Tempo members, because its results cannot be merged",
                other.name()
            )));
        }
    };
    let metric = Metric::clone(metric);

    // Tempo's buckets are powers of two, and it selects spans by their start.
    query.hints.retain(|(name, _)| name != "precise" && name != "by_end");
    query.hints.push(("exemplars".to_owned(), Value::Bool(false)));
    Ok((query.to_string(), metric))
}

fn build_request(query: &str, steps: StepGrid) -> ApiRequest {
    // Tempo reads up to ten digits as seconds.
    let format_time = |time_ns: i64| format!("{:011}", time_ns.max(0));
    let request = if steps.points == 1 {
        // An instant query includes its start, which belongs to the preceding step or slice.
        ApiRequest::get("/api/metrics/query").param("start", format_time(steps.after_ns() + 1))
    } else {
        ApiRequest::get("/api/metrics/query_range")
            .param("start", format_time(steps.start_ns))
            .param("step", format!("{}ms", steps.step_ns / NANOS_PER_MS))
    };
    request.param("end", format_time(steps.end_ns)).param("q", query)
}

/// Adds the response for a slice to the states of a query with `points` points.
fn add_series(
    mut states: PartialSeries,
    response: &[JsonSeries],
    metric: &Metric,
    GridSlice { steps, first }: GridSlice,
    points: usize,
) -> Result<PartialSeries, Error> {
    for series in response {
        let mut counts = vec![0; points];
        let slice_counts = &mut counts[first..first + steps.points];
        if let [count] = slice_counts {
            *count = to_count(series.value)?;
        }
        for sample in &series.samples {
            let offset_ns = sample.timestamp_ms.saturating_mul(NANOS_PER_MS).saturating_sub(steps.start_ns);
            if offset_ns % steps.step_ns != 0 {
                return Err(Error::malformed("a sample is not at a step of the query"));
            }
            // Tempo may add a step at either end.
            let step = usize::try_from(offset_ns / steps.step_ns).ok();
            if let Some(count) = step.and_then(|step| slice_counts.get_mut(step)) {
                *count = to_count(sample.value)?;
            }
        }

        if counts.iter().any(|count| *count > 0) {
            states.add_counts(series_key(metric, series)?, &counts);
        }
    }
    Ok(states)
}

/// Returns the group values of a series and, for a histogram, its bucket.
fn series_key(metric: &Metric, series: &JsonSeries) -> Result<Vec<Value<'static>>, Error> {
    let mut key: Vec<_> = metric.by.iter().map(|attribute| group_value(attribute, series)).collect();
    if let MetricFunction::HistogramOverTime(attribute) = &metric.function {
        let bucket =
            find_bucket(attribute, series).ok_or_else(|| Error::malformed("invalid histogram bucket"))?;
        key.push(bucket.to_key());
    }
    Ok(key)
}

fn find_bucket(attribute: &Attribute, series: &JsonSeries) -> Option<Bucket> {
    let label = series.labels.iter().find(|label| label.key == BUCKET_LABEL)?;
    let OtlpValue::DoubleValue(bound) = label.value()? else { return None };

    // The bounds of durations are in seconds.
    let bound = if is_duration(attribute) { bound * 1e9 } else { bound };
    Bucket::from_value(&Value::Int(bound.round() as i64), false)
}

fn to_count(value: f64) -> Result<u64, Error> {
    if value.is_nan() || (0.0..MAX_COUNT).contains(&value) {
        return Ok(value.round() as u64);
    }
    Err(Error::malformed("a count is out of range"))
}

/// Returns the value of a `by` attribute with the type that a data node gives it, so that equal groups merge.
fn group_value(attribute: &Attribute, series: &JsonSeries) -> Value<'static> {
    let name = attribute.label();
    match series.labels.iter().find(|label| label.key == name).and_then(JsonAttribute::value) {
        Some(OtlpValue::BoolValue(value)) => Value::Bool(value),
        Some(OtlpValue::IntValue(number)) => Value::Int(number),
        Some(OtlpValue::DoubleValue(number)) => Value::Float(number),
        Some(OtlpValue::StringValue(text)) => {
            let duration = parse_duration_literal(&text).filter(|_| is_duration(attribute));
            let is_trace_id = *attribute == Attribute::Intrinsic(Intrinsic::TraceId);
            let text = if is_trace_id { text.trim_start_matches('0').to_owned() } else { text };
            let typed = to_keyword(attribute, &text).or(duration.map(Value::Duration));
            typed.unwrap_or(Value::Text(text.into()))
        }
        _ => Value::text("nil"),
    }
}

/// Returns whether the values of `attribute` are durations.
fn is_duration(attribute: &Attribute) -> bool {
    use Intrinsic::{Duration, EventTimeSinceStart, TraceDuration};
    matches!(attribute, Attribute::Intrinsic(Duration | TraceDuration | EventTimeSinceStart))
}

/// Converts the name of a status or a span kind to its value. Returns `None` for other attributes and for
/// unknown names.
fn to_keyword(attribute: &Attribute, name: &str) -> Option<Value<'static>> {
    match attribute {
        Attribute::Intrinsic(Intrinsic::Status) => {
            Status::from_name(&name.to_ascii_lowercase()).map(Value::Status)
        }
        Attribute::Intrinsic(Intrinsic::Kind) => Kind::from_name(&name.to_ascii_lowercase()).map(Value::Kind),
        _ => None,
    }
}
