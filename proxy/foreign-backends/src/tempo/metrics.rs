//! Computes the states of TraceQL `rate()` and `count_over_time()` from Tempo's span counts.

use opentelemetry_proto::tonic::common::v1::any_value::Value as OtlpValue;
use serde::Deserialize;
use tricord_fragment::trace::TraceqlSeries;
use tricord_fragment::{Partial, PartialBody};
use tricord_model::time_units::NANOS_PER_MS;
use tricord_series::StepGrid;
use tricord_traceql::ast::{Attribute, Body, Intrinsic, MetricFunction, Series};
use tricord_traceql::metric::PartialSeries;
use tricord_traceql::value::{Value, parse_duration_literal};

use super::conditions::{is_duration, to_keyword};
use super::json::{JobMetrics, JsonAttribute, mark_partial, parse_number};
use crate::error::Error;
use crate::request::ApiRequest;
use crate::session::{BackendSession, check_bytes, check_series};

/// Larger counts are malformed, because a float does not represent them exactly.
const MAX_COUNT: f64 = 9e15;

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

pub(super) async fn execute(
    session: &mut BackendSession<'_>,
    query: &TraceqlSeries,
) -> Result<Partial, Error> {
    let (text, group_by) = build_count_query(&query.query)?;
    let grid = StepGrid::with_points(query.first_ns, query.step_ns.max(1), query.points as usize);
    let response: MetricsResponse = session.fetch_json(build_request(&text, grid)?).await?;
    if response.series.is_none() && response.metrics.is_none() {
        return Err(Error::malformed("expected a metrics result"));
    }
    if response.status.as_deref() == Some("PARTIAL") {
        mark_partial(session, &response.message.unwrap_or_default());
    } else if response.metrics.unwrap_or_default().has_unfinished_jobs() {
        session.mark_incomplete("the query ended before all blocks were read");
    }
    let series = response.series.unwrap_or_default();
    check_series(&session.limits, series.len())?;
    check_bytes(&session.limits, (series.len() * grid.points * size_of::<u64>()) as u64)?;
    let states = session.compute(move || to_states(&series, &group_by, grid)).await?;
    Ok(Partial::new(PartialBody::SpanSeries(states)))
}

/// Returns the query for the span counts, which are also the state of `rate()`, and its `by` attributes.
fn build_count_query(text: &str) -> Result<(String, Vec<Attribute>), Error> {
    let mut query = tricord_traceql::parse(text).map_err(Error::invalid_fragment)?;
    let Body::Series(Series::Of(metric)) = &mut query.body else {
        return Err(Error::invalid_fragment("expected one metrics function"));
    };
    if !matches!(metric.function, MetricFunction::Rate | MetricFunction::CountOverTime) {
        return Err(Error::Unsupported(format!(
            "{} is not supported for Tempo members, because only the results of rate and count_over_time \
             can be merged",
            metric.function.name()
        )));
    }
    metric.function = MetricFunction::CountOverTime;
    let group_by = metric.by.clone();
    query.hints.push(("exemplars".to_owned(), Value::Bool(false)));
    Ok((query.to_string(), group_by))
}

fn build_request(query: &str, grid: StepGrid) -> Result<ApiRequest, Error> {
    // Tempo reads up to ten digits as seconds.
    let format_time = |time_ns: i64| format!("{:011}", time_ns.max(0));
    let request = if grid.points == 1 {
        ApiRequest::get("/api/metrics/query").param("start", format_time(grid.after_ns()))
    } else if grid.step_ns % NANOS_PER_MS == 0 && grid.start_ns % grid.step_ns == 0 {
        ApiRequest::get("/api/metrics/query_range")
            .param("start", format_time(grid.start_ns))
            .param("step", format!("{}ms", grid.step_ns / NANOS_PER_MS))
    } else {
        let reason = "Tempo members evaluate metrics only at multiples of a step in whole milliseconds";
        return Err(Error::Unsupported(reason.to_owned()));
    };
    Ok(request.param("end", format_time(grid.end_ns)).param("q", query))
}

fn to_states(
    response: &[JsonSeries],
    group_by: &[Attribute],
    grid: StepGrid,
) -> Result<PartialSeries, Error> {
    let mut states = PartialSeries::default();
    for series in response {
        let mut counts = vec![0; grid.points];
        if let [count] = counts.as_mut_slice() {
            *count = to_count(series.value)?;
        }
        for sample in &series.samples {
            let offset_ns = sample.timestamp_ms.saturating_mul(NANOS_PER_MS).saturating_sub(grid.start_ns);
            if offset_ns % grid.step_ns != 0 {
                return Err(Error::malformed("a sample is not at a step of the query"));
            }
            // Tempo may add a step at either end.
            let step = usize::try_from(offset_ns / grid.step_ns).ok();
            if let Some(count) = step.and_then(|step| counts.get_mut(step)) {
                *count = to_count(sample.value)?;
            }
        }
        if counts.iter().any(|count| *count > 0) {
            states.add_counts(
                group_by.iter().map(|attribute| group_value(attribute, series)).collect(),
                &counts,
            );
        }
    }
    Ok(states)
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
