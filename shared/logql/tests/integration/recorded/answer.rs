//! Executes queries over in-memory streams and formats the results like the recorded responses.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};
use tricord_logql::ast::{Expr, LogExpr, MetricExpr};
use tricord_logql::metric::{self, EvalError, Folded, Folder, Part};
use tricord_logql::parse;
use tricord_logql::pipeline::{Category, LineLabels, Needs, Pipeline};
use tricord_model::codec::{Reader, Writer};
use tricord_series::StepGrid;

use super::data::{BASE_NS, Stream};
use super::params::Params;

/// An HTTP status and an error message.
type Refused = (u64, String);

fn refused(error: impl ToString) -> Refused {
    (400, error.to_string())
}

impl From<EvalError> for Failure {
    fn from(error: EvalError) -> Self {
        let status = if matches!(error, EvalError::Matching(_)) { 500 } else { 400 };
        Self((status, error.to_string()))
    }
}

pub(crate) struct Failure(pub(crate) Refused);

/// Executes the request of a recorded case and returns the response.
pub(crate) fn answer(streams: &[Stream], case: &Value) -> Value {
    let result = if case["kind"] == "instant" { instant(streams, case) } else { range(streams, case) };
    result.unwrap_or_else(|(status, error)| json!({"status": status, "error": error}))
}

fn instant(streams: &[Stream], case: &Value) -> Result<Value, Refused> {
    let params = Params::of_instant(&case["params"]).map_err(refused)?;
    let Expr::Metric(expr) = parse(&params.query).map_err(refused)? else {
        return Err(refused("lines are no answer to an instant"));
    };
    let steps = StepGrid::instant(params.start_ns);
    let value = evaluate(streams, &expr, steps, 1).map_err(|Failure(refused)| refused)?;
    Ok(match value {
        metric::Value::Scalar(number) => {
            json!({"status": 200, "resultType": "scalar", "result": plain(number)})
        }
        metric::Value::Series(series) => {
            let one =
                |one: metric::Series| json!({"metric": object(&one.labels), "value": point(one.points[0])});
            json!({"status": 200, "resultType": "vector", "result": series.into_iter().map(one).collect::<Vec<_>>()})
        }
    })
}

fn range(streams: &[Stream], case: &Value) -> Result<Value, Refused> {
    let params = Params::of_range(&case["params"]).map_err(refused)?;
    match parse(&params.query).map_err(refused)? {
        Expr::Log(log) => {
            let flags = case["headers"]["X-Loki-Response-Encoding-Flags"].as_str();
            let found = lines(streams, &log, &params, flags == Some("categorize-labels"))?;
            let mut answer = json!({"status": 200, "resultType": "streams", "result": found});
            if let Some(flags) = flags {
                answer["encodingFlags"] = json!([flags]);
            }
            Ok(answer)
        }
        Expr::Metric(expr) => {
            let steps = params.steps();
            let value = evaluate(streams, &expr, steps, 1).map_err(|Failure(refused)| refused)?;
            let series = match value {
                metric::Value::Series(series) => series,
                metric::Value::Scalar(number) => {
                    let points = steps.times().map(|time| (time, number)).collect();
                    vec![metric::Series { labels: Vec::new(), points }]
                }
            };
            let one = |one: metric::Series| {
                let points: Vec<Value> = one.points.into_iter().map(point).collect();
                json!({"metric": object(&one.labels), "values": points})
            };
            let series: Vec<Value> = series.into_iter().map(one).collect();
            Ok(json!({"status": 200, "resultType": "matrix", "result": series}))
        }
    }
}

fn object(labels: &[(String, String)]) -> Value {
    labels.iter().map(|(name, value)| (name.clone(), json!(value))).collect::<Map<_, _>>().into()
}

/// Converts a number to JSON for comparison. NaN and infinities become strings.
pub(crate) fn plain(number: f64) -> Value {
    if number.is_finite() { json!(number) } else { json!(number.to_string()) }
}

fn point((time_ns, value): (i64, f64)) -> Value {
    json!([(time_ns - BASE_NS) as f64 / 1e9, plain(value)])
}

/// Evaluates a metric query as a cluster does: each shard aggregates its streams, and the encoded partials
/// are merged.
pub(crate) fn evaluate(
    streams: &[Stream],
    expr: &MetricExpr,
    steps: StepGrid,
    shards: usize,
) -> Result<metric::Value, Failure> {
    let mut parts = Vec::new();
    for part in metric::parts(expr) {
        // Queries are sent to shards as LogQL text, so the printed form must round-trip.
        let text = Expr::Metric(MetricExpr::Range(part.range.clone())).to_string();
        assert_eq!(parse(&text), Ok(Expr::Metric(MetricExpr::Range(part.range.clone()))), "{text}");
        let mut merged = Folded::default();
        // Merge in reverse order to check that the result does not depend on the order.
        for shard in (0..shards).rev() {
            let own = streams.iter().skip(shard).step_by(shards);
            let folded = fold(own, &part, steps)?;
            let mut bytes = Vec::new();
            folded.encode(&mut Writer::new(&mut bytes));
            merged.merge(Folded::decode(&mut Reader::new(&bytes)).unwrap());
        }
        parts.push(merged);
    }
    Ok(metric::evaluate(expr, steps, parts)?)
}

fn fold<'s>(
    streams: impl Iterator<Item = &'s Stream>,
    part: &Part,
    steps: StepGrid,
) -> Result<Folded, Failure> {
    let mut folder = Folder::new(part, steps);
    let (after, until) = folder.times();
    let mut pipeline = Pipeline::of_range(&part.range, &folder.needs(), steps.end_ns)
        .map_err(|error| Failure(refused(error)))?;
    for stream in streams.filter(|stream| stream.matches(&part.range.log.matchers)) {
        pipeline.set_stream(&stream.labels);
        for (order, entry) in (0..).zip(&stream.entries) {
            if entry.time_ns <= after || entry.time_ns > until {
                continue;
            }
            let metadata = entry.borrowed();
            if let Some(output) = pipeline.run(&entry.record(&metadata)) {
                folder.push(output.labels, entry.time_ns, order, output.line.len(), output.value)?;
            }
        }
    }
    Ok(folder.finish())
}

/// Returns the stream labels for the response and, with `by_category`, the per-entry metadata and parsed
/// labels.
fn labels_of(labels: &LineLabels, by_category: bool) -> (Value, Option<Value>) {
    let of = |wanted: &[Category]| -> Map<String, Value> {
        let kept = labels.iter().filter(|(.., category)| wanted.contains(category));
        kept.map(|(name, value, _)| (name.to_owned(), json!(value))).collect()
    };
    if !by_category {
        return (of(&[Category::Stream, Category::Metadata, Category::Parsed]).into(), None);
    }
    let mut own = Map::new();
    for (name, labels) in
        [("structuredMetadata", of(&[Category::Metadata])), ("parsed", of(&[Category::Parsed]))]
    {
        if !labels.is_empty() {
            own.insert(name.to_owned(), labels.into());
        }
    }
    (of(&[Category::Stream]).into(), Some(own.into()))
}

fn lines(streams: &[Stream], log: &LogExpr, params: &Params, by_category: bool) -> Result<Value, Refused> {
    let mut pipeline = Pipeline::new(log, None, &Needs::All, params.end_ns).map_err(refused)?;
    let mut found: Vec<(i64, Value, Value)> = Vec::new();
    for stream in streams.iter().filter(|stream| stream.matches(&log.matchers)) {
        pipeline.set_stream(&stream.labels);
        for entry in &stream.entries {
            if entry.time_ns < params.start_ns || entry.time_ns >= params.end_ns {
                continue;
            }
            let metadata = entry.borrowed();
            let Some(output) = pipeline.run(&entry.record(&metadata)) else { continue };
            let (labels, own) = labels_of(output.labels, by_category);
            let mut value = vec![json!(entry.time_ns - BASE_NS), json!(output.line)];
            value.extend(own);
            found.push((entry.time_ns, labels, value.into()));
        }
    }
    found.sort_by_key(|(time, ..)| *time);
    if !params.forward {
        found.reverse();
    }
    let mut last: Option<i64> = None;
    found.retain(|(time, ..)| {
        let kept = last.is_none_or(|last| (time - last).abs() >= params.interval_ns);
        last = if kept { Some(*time) } else { last };
        kept
    });
    found.truncate(params.limit);
    let mut grouped: BTreeMap<String, (Value, Vec<Value>)> = BTreeMap::new();
    for (_, labels, value) in found {
        grouped.entry(labels.to_string()).or_insert_with(|| (labels, Vec::new())).1.push(value);
    }
    Ok(grouped.into_values().map(|(stream, values)| json!({"stream": stream, "values": values})).collect())
}
