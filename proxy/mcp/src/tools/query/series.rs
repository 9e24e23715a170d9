//! Summarizes time series as statistics and a few points.

use serde_json::{Value, json};
use tricord_api::client::prometheus::{QueryResult, ResultPoint, ResultSeries};
use tricord_api::client::tempo::{TraceqlResult, TraceqlSample, TraceqlSeries};
use tricord_model::format_timestamp;

use crate::json::{attribute_object, read_float, round};

/// The number of points per series, including the first and the last.
const MAX_POINTS: usize = 6;

/// A time in Unix milliseconds, and the value at that time.
type SeriesPoint = (i64, f64);

/// The summary of a series, and its maximum.
type RankedSeries = (f64, Value);

/// Summarizes the result of a PromQL query or a LogQL metric query.
pub(super) fn summarize_prometheus(result: &QueryResult) -> Vec<Value> {
    match result {
        QueryResult::Scalar(point) => vec![json!({"value": round(parse_value(point))})],
        QueryResult::String(point) => vec![json!({"value": point.value})],
        QueryResult::Vector(series) | QueryResult::Matrix(series) => {
            sort_by_maximum(series.iter().map(summarize_prometheus_series).collect())
        }
        QueryResult::Streams(_) => Vec::new(),
    }
}

fn parse_value(point: &ResultPoint) -> f64 {
    point.value.parse().unwrap_or(f64::NAN)
}

fn summarize_prometheus_series(series: &ResultSeries) -> RankedSeries {
    let read_point = |point: &ResultPoint| (point.time_ms(), parse_value(point));
    let (rank, mut summary) = match &series.value {
        Some(point) => summarize_value(parse_value(point)),
        None => summarize_points(&series.values.iter().map(read_point).collect::<Vec<_>>()),
    };

    if let Some(point) = series.histogram.as_ref().or(series.histograms.last()) {
        summary["last_histogram"] = json!(point.value);
    }
    summary["labels"] = json!(series.metric);
    (rank, summary)
}

/// Summarizes the response of a TraceQL metrics query.
pub(super) fn summarize_tempo(response: &TraceqlResult) -> Vec<Value> {
    let read_point =
        |sample: &TraceqlSample| (sample.timestamp_ms.parse::<i64>().unwrap_or(0), read_float(&sample.value));
    let summarize = |series: &TraceqlSeries| {
        let (rank, mut summary) = match &series.samples {
            Some(samples) => summarize_points(&samples.iter().map(read_point).collect::<Vec<_>>()),
            None => summarize_value(read_float(&series.value)),
        };
        summary["labels"] = attribute_object(&series.labels);
        (rank, summary)
    };
    sort_by_maximum(response.series.iter().flatten().map(summarize).collect())
}

fn summarize_value(value: f64) -> RankedSeries {
    (if value.is_nan() { f64::NEG_INFINITY } else { value }, json!({"value": round(value)}))
}

/// Summarizes points that are sorted by time. The minimum, maximum and average ignore NaN.
fn summarize_points(points: &[SeriesPoint]) -> RankedSeries {
    let Some(&(_, last)) = points.last() else { return (f64::NEG_INFINITY, json!({})) };
    let count = points.len().min(MAX_POINTS);
    let sample = |index: usize| {
        let (time_ms, value) = points[index * (points.len() - 1) / (count - 1).max(1)];
        json!({"time": format_timestamp(time_ms), "value": round(value)})
    };
    let samples: Vec<Value> = (0..count).map(sample).collect();
    let mut summary = json!({"last": round(last), "points": samples});
    let numbers: Vec<SeriesPoint> = points.iter().copied().filter(|(_, value)| !value.is_nan()).collect();
    let Some(&(max_at_ms, max)) = numbers.iter().max_by(|left, right| left.1.total_cmp(&right.1)) else {
        return (f64::NEG_INFINITY, summary);
    };
    summary["max"] = round(max);
    summary["max_at"] = Value::from(format_timestamp(max_at_ms));
    summary["min"] = round(numbers.iter().map(|(_, value)| *value).fold(max, f64::min));
    summary["avg"] = round(numbers.iter().map(|(_, value)| *value).sum::<f64>() / numbers.len() as f64);
    (max, summary)
}

fn sort_by_maximum(mut series: Vec<RankedSeries>) -> Vec<Value> {
    series.sort_by(|left, right| right.0.total_cmp(&left.0));
    series.into_iter().map(|(_, summary)| summary).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::json::{decode_fixture, items, pick};

    fn summarize(data: &Value) -> Vec<Value> {
        summarize_prometheus(&QueryResult::from_body(json!({"data": data}).to_string().as_bytes()).unwrap())
    }

    #[test]
    fn keeps_a_spike_between_the_points() {
        let values = ["1", "50", "NaN", "1", "1", "1", "1", "1", "1", "0.5", "2"];
        let values: Vec<Value> =
            values.iter().enumerate().map(|(time, value)| json!([time, value])).collect();
        let response = json!({"resultType": "matrix", "result": [
            {"metric": {"job": "nan"}, "values": [[0, "NaN"]]},
            {"metric": {"job": "spike"}, "values": values},
        ]});
        let series = summarize(&response);
        assert_eq!(
            pick(&series[0], &["labels", "min", "max", "max_at", "avg", "last"]),
            json!({
                "labels": {"job": "spike"}, "min": 0.5, "max": 50, "max_at": "1970-01-01T00:00:01Z", "avg": 5.95,
                "last": 2,
            })
        );
        let points =
            Value::Array(items(&series[0]["points"]).iter().map(|point| point["value"].clone()).collect());
        assert_eq!(points, json!([1, "NaN", 1, 1, 1, 2]));
        assert_eq!(pick(&series[1], &["last", "max"]), json!({"last": "NaN"}));
    }

    #[test]
    fn summarizes_instant_results() {
        let response = json!({"resultType": "vector", "result": [
            {"metric": {"a": "1"}, "histogram": [5, {"count": "4", "sum": "2.5", "buckets": []}]},
            {"metric": {"a": "2"}, "value": [5, "+Inf"]},
        ]});
        assert_eq!(
            Value::Array(summarize(&response)),
            json!([
                {"labels": {"a": "2"}, "value": "inf"},
                {"labels": {"a": "1"}, "last_histogram": {"count": "4", "sum": "2.5"}},
            ])
        );
        let scalar = json!({"resultType": "scalar", "result": [5, "0.25"]});
        assert_eq!(summarize(&scalar), [json!({"value": 0.25})]);
        let tempo =
            json!({"series": [{"labels": [{"key": "name", "value": {"stringValue": "GET"}}], "value": 3.0}]});
        assert_eq!(
            summarize_tempo(&decode_fixture(&tempo)),
            [json!({"labels": {"name": "GET"}, "value": 3})]
        );
    }
}
