//! Executes queries over in-memory streams and formats the results like the recorded responses.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};
use tricord_logql::ast::{Expr, LogExpr, MetricExpr};
use tricord_logql::metric::{self, EvalError, PartialSeries, PushedAggregation, RangeAggregator};
use tricord_logql::parse;
use tricord_logql::pipeline::{LabelCategory, LineLabels, Pipeline, RequiredLabels};
use tricord_model::codec::{Reader, Writer};
use tricord_series::StepGrid;

use super::data::{BASE_NS, TestStream};
use super::params::QueryParams;

/// An HTTP status and an error message.
type ErrorResponse = (u64, String);

fn bad_request(error: impl ToString) -> ErrorResponse {
    (400, error.to_string())
}

impl From<EvalError> for QueryFailure {
    fn from(error: EvalError) -> Self {
        let status = if matches!(error, EvalError::Matching(_)) { 500 } else { 400 };
        Self((status, error.to_string()))
    }
}

pub(crate) struct QueryFailure(pub(crate) ErrorResponse);

/// Executes the request of a recorded case and returns the response.
pub(crate) fn execute_case(streams: &[TestStream], case: &Value) -> Value {
    let result =
        if case["kind"] == "instant" { execute_instant(streams, case) } else { execute_range(streams, case) };
    result.unwrap_or_else(|(status, error)| json!({"status": status, "error": error}))
}

fn execute_instant(streams: &[TestStream], case: &Value) -> Result<Value, ErrorResponse> {
    let params = QueryParams::from_instant_request(&case["params"]).map_err(bad_request)?;
    let Expr::Metric(expr) = parse(&params.query).map_err(bad_request)? else {
        return Err(bad_request("log queries are not supported as instant queries"));
    };
    let steps = StepGrid::instant(params.start_ns);
    let value = evaluate(streams, &expr, steps, 1).map_err(|QueryFailure(response)| response)?;
    Ok(match value {
        metric::MetricValue::Scalar(number) => {
            json!({"status": 200, "resultType": "scalar", "result": number_to_json(number)})
        }
        metric::MetricValue::Series(series) => {
            let to_json = |series: metric::MetricSeries| json!({"metric": labels_to_json(&series.labels), "value": point_to_json(series.points[0])});
            json!({"status": 200, "resultType": "vector", "result": series.into_iter().map(to_json).collect::<Vec<_>>()})
        }
    })
}

fn execute_range(streams: &[TestStream], case: &Value) -> Result<Value, ErrorResponse> {
    let params = QueryParams::from_range_request(&case["params"]).map_err(bad_request)?;
    match parse(&params.query).map_err(bad_request)? {
        Expr::Log(log) => {
            let flags = case["headers"]["X-Loki-Response-Encoding-Flags"].as_str();
            let entries = execute_log_query(streams, &log, &params, flags == Some("categorize-labels"))?;
            let mut response = json!({"status": 200, "resultType": "streams", "result": entries});
            if let Some(flags) = flags {
                response["encodingFlags"] = json!([flags]);
            }
            Ok(response)
        }
        Expr::Metric(expr) => {
            let steps = params.steps();
            let value = evaluate(streams, &expr, steps, 1).map_err(|QueryFailure(response)| response)?;
            let series = match value {
                metric::MetricValue::Series(series) => series,
                metric::MetricValue::Scalar(number) => {
                    let points = steps.times().map(|time| (time, number)).collect();
                    vec![metric::MetricSeries { labels: Vec::new(), points }]
                }
            };
            let to_json = |series: metric::MetricSeries| {
                let points: Vec<Value> = series.points.into_iter().map(point_to_json).collect();
                json!({"metric": labels_to_json(&series.labels), "values": points})
            };
            let series: Vec<Value> = series.into_iter().map(to_json).collect();
            Ok(json!({"status": 200, "resultType": "matrix", "result": series}))
        }
    }
}

fn labels_to_json(labels: &[(String, String)]) -> Value {
    labels.iter().map(|(name, value)| (name.clone(), json!(value))).collect::<Map<_, _>>().into()
}

/// Converts a number to JSON for comparison. NaN and infinities become strings.
pub(crate) fn number_to_json(number: f64) -> Value {
    if number.is_finite() { json!(number) } else { json!(number.to_string()) }
}

fn point_to_json((time_ns, value): (i64, f64)) -> Value {
    json!([(time_ns - BASE_NS) as f64 / 1e9, number_to_json(value)])
}

/// Evaluates a metric query as a cluster does: each shard aggregates its streams, and the encoded partials
/// are merged.
pub(crate) fn evaluate(
    streams: &[TestStream],
    expr: &MetricExpr,
    steps: StepGrid,
    shards: usize,
) -> Result<metric::MetricValue, QueryFailure> {
    let mut partials = Vec::new();
    for aggregation in metric::pushed_aggregations(expr) {
        // Queries are sent to shards as LogQL text, so the printed form must round-trip.
        let text = Expr::Metric(MetricExpr::Range(aggregation.range.clone())).to_string();
        assert_eq!(parse(&text), Ok(Expr::Metric(MetricExpr::Range(aggregation.range.clone()))), "{text}");
        let mut merged = PartialSeries::default();
        // Merge in reverse order to check that the result does not depend on the order.
        for shard in (0..shards).rev() {
            let shard_streams = streams.iter().skip(shard).step_by(shards);
            let partial = aggregate_streams(shard_streams, &aggregation, steps)?;
            let mut bytes = Vec::new();
            partial.encode(&mut Writer::new(&mut bytes));
            merged.merge(PartialSeries::decode(&mut Reader::new(&bytes)).unwrap());
        }
        partials.push(merged);
    }
    Ok(metric::evaluate(expr, steps, partials)?)
}

fn aggregate_streams<'s>(
    streams: impl Iterator<Item = &'s TestStream>,
    aggregation: &PushedAggregation,
    steps: StepGrid,
) -> Result<PartialSeries, QueryFailure> {
    let mut aggregator = RangeAggregator::new(aggregation, steps);
    let (after, until) = aggregator.time_range();
    let mut pipeline =
        Pipeline::for_range_aggregation(&aggregation.range, &aggregator.required_labels(), steps.end_ns)
            .map_err(|error| QueryFailure(bad_request(error)))?;
    for stream in streams.filter(|stream| stream.matches(&aggregation.range.log.matchers)) {
        pipeline.set_stream(&stream.labels);
        for (order, entry) in (0..).zip(&stream.entries) {
            if entry.time_ns <= after || entry.time_ns > until {
                continue;
            }
            let metadata = entry.metadata_refs();
            if let Some(output) = pipeline.run(&entry.to_pipeline_input(&metadata)) {
                aggregator.push(output.labels, entry.time_ns, order, output.line.len(), output.value)?;
            }
        }
    }
    Ok(aggregator.finish())
}

/// Returns the stream labels for the response and, with `by_category`, the per-entry metadata and parsed
/// labels.
fn split_labels(labels: &LineLabels, by_category: bool) -> (Value, Option<Value>) {
    let labels_in = |categories: &[LabelCategory]| -> Map<String, Value> {
        let selected = labels.iter().filter(|(.., category)| categories.contains(category));
        selected.map(|(name, value, _)| (name.to_owned(), json!(value))).collect()
    };
    if !by_category {
        return (
            labels_in(&[LabelCategory::Stream, LabelCategory::Metadata, LabelCategory::Parsed]).into(),
            None,
        );
    }
    let mut entry_labels = Map::new();
    for (name, labels) in [
        ("structuredMetadata", labels_in(&[LabelCategory::Metadata])),
        ("parsed", labels_in(&[LabelCategory::Parsed])),
    ] {
        if !labels.is_empty() {
            entry_labels.insert(name.to_owned(), labels.into());
        }
    }
    (labels_in(&[LabelCategory::Stream]).into(), Some(entry_labels.into()))
}

fn execute_log_query(
    streams: &[TestStream],
    log: &LogExpr,
    params: &QueryParams,
    by_category: bool,
) -> Result<Value, ErrorResponse> {
    let mut pipeline = Pipeline::new(log, None, &RequiredLabels::All, params.end_ns).map_err(bad_request)?;
    let mut entries: Vec<(i64, Value, Value)> = Vec::new();
    for stream in streams.iter().filter(|stream| stream.matches(&log.matchers)) {
        pipeline.set_stream(&stream.labels);
        for entry in &stream.entries {
            if entry.time_ns < params.start_ns || entry.time_ns >= params.end_ns {
                continue;
            }
            let metadata = entry.metadata_refs();
            let Some(output) = pipeline.run(&entry.to_pipeline_input(&metadata)) else { continue };
            let (labels, entry_labels) = split_labels(output.labels, by_category);
            let mut value = vec![json!(entry.time_ns - BASE_NS), json!(output.line)];
            value.extend(entry_labels);
            entries.push((entry.time_ns, labels, value.into()));
        }
    }
    entries.sort_by_key(|(time, ..)| *time);
    if !params.forward {
        entries.reverse();
    }
    let mut last: Option<i64> = None;
    entries.retain(|(time, ..)| {
        let is_kept = last.is_none_or(|last| (time - last).abs() >= params.interval_ns);
        last = if is_kept { Some(*time) } else { last };
        is_kept
    });
    entries.truncate(params.limit);
    let mut grouped: BTreeMap<String, (Value, Vec<Value>)> = BTreeMap::new();
    for (_, labels, value) in entries {
        grouped.entry(labels.to_string()).or_insert_with(|| (labels, Vec::new())).1.push(value);
    }
    Ok(grouped.into_values().map(|(stream, values)| json!({"stream": stream, "values": values})).collect())
}
