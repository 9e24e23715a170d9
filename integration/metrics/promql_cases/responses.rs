//! Parses HTTP query responses into PromQL values. Histograms contain only what the JSON format exposes.

use std::sync::Arc;

use anyhow::{Context, Result, bail, ensure};
use serde_json::Value;
use tricord_model::{FloatHistogram, Labels, Sample, SampleValue, SeriesPoints};
use tricord_promql::ast::ValueType;
use tricord_promql::parser::{ParserOptions, parse};
use tricord_promql::value::{ABSENT, Annotations, EvalGrid, QueryValue, SeriesColumn};
use tricord_promqltest::api_histogram_from_buckets;
use tricord_series::histogram::Bucket;

/// Returns the value and annotations of a response, or its error message.
pub(super) fn parse_response(
    query: &str,
    text: &str,
    grid: EvalGrid,
    is_instant: bool,
) -> Result<(QueryValue, Annotations), String> {
    let response: Value = serde_json::from_str(text).map_err(|error| format!("{error}: {text}"))?;
    if response["status"] != "success" {
        let text = response["error"].as_str().unwrap_or_default();
        return Err(text.strip_prefix("invalid parameter \"query\": ").unwrap_or(text).to_owned());
    }
    let value =
        parse_value(query, &response["data"], grid, is_instant).map_err(|error| format!("{error:#}"))?;
    let strings = |key: &str| {
        let list = response[key].as_array().into_iter().flatten();
        list.filter_map(|text| text.as_str().map(str::to_owned)).collect()
    };
    Ok((value, Annotations { warnings: strings("warnings"), infos: strings("infos") }))
}

fn parse_value(query: &str, data: &Value, grid: EvalGrid, is_instant: bool) -> Result<QueryValue> {
    let result = &data["result"];
    let kind = data["resultType"].as_str().unwrap_or_default();
    match kind {
        "scalar" => Ok(QueryValue::Scalar(vec![parse_number(&result[1])?])),
        "string" => Ok(QueryValue::String(result[1].as_str().unwrap_or_default().to_owned())),
        "vector" | "matrix" if is_instant && kind == "matrix" => parse_matrix(result),
        "vector" | "matrix" => {
            let list = result.as_array().with_context(|| format!("result is not an array: {data}"))?;
            let mut columns =
                list.iter().map(|series| parse_column(series, grid)).collect::<Result<Vec<_>>>()?;
            match columns.pop() {
                Some(only) if !is_instant && is_scalar(query) => Ok(QueryValue::Scalar(only.floats)),
                last => Ok(QueryValue::Vector(columns.into_iter().chain(last).collect())),
            }
        }
        other => bail!("unknown result type {other:?}"),
    }
}

/// Whether the query returns a scalar. A range query renders a scalar as one series without labels.
fn is_scalar(query: &str) -> bool {
    parse(query, &ParserOptions::default()).is_ok_and(|expr| expr.value_type() == ValueType::Scalar)
}

/// Returns the float samples of a series, followed by its histogram samples.
fn parse_samples(series: &Value) -> Result<Vec<Sample>> {
    let list = |instant_key: &str, range_key: &str| {
        let instant_pair = series.get(instant_key).into_iter().cloned();
        instant_pair
            .chain(series[range_key].as_array().into_iter().flatten().cloned())
            .collect::<Vec<Value>>()
    };
    let mut samples = Vec::new();
    for pair in list("value", "values") {
        samples.push(Sample::float(parse_timestamp_ms(&pair)?, parse_number(&pair[1])?));
    }
    for pair in list("histogram", "histograms") {
        let value = SampleValue::Histogram(Arc::new(parse_histogram(&pair[1])?));
        samples.push(Sample { t_ms: parse_timestamp_ms(&pair)?, start_ms: 0, value });
    }
    Ok(samples)
}

fn parse_column(series: &Value, grid: EvalGrid) -> Result<SeriesColumn> {
    let mut floats = vec![ABSENT; grid.steps()];
    let mut histograms = Vec::new();
    for sample in parse_samples(series)? {
        let off_grid = || format!("timestamp {} ms is not on the step grid", sample.t_ms);
        let step = usize::try_from((sample.t_ms - grid.start_ms) / grid.step_ms.max(1))?;
        ensure!(step < grid.steps() && grid.time(step) == sample.t_ms, off_grid());
        match sample.value {
            SampleValue::Float(value) => floats[step] = value,
            SampleValue::Histogram(histogram) => histograms.push((u32::try_from(step)?, histogram)),
        }
    }
    Ok(SeriesColumn { labels: parse_labels(&series["metric"]), drop_name: false, floats, histograms })
}

fn parse_matrix(result: &Value) -> Result<QueryValue> {
    let mut matrix = Vec::new();
    for series in result.as_array().into_iter().flatten() {
        let mut samples = parse_samples(series)?;
        samples.sort_by_key(|sample| sample.t_ms);
        matrix.push((parse_labels(&series["metric"]), samples.into_iter().collect::<SeriesPoints>()));
    }
    Ok(QueryValue::Matrix(matrix))
}

fn parse_labels(metric: &Value) -> Labels {
    let pairs = metric.as_object().into_iter().flatten();
    Labels::from_pairs(pairs.map(|(name, value)| (name.as_str(), value.as_str().unwrap_or_default())))
}

/// Parses the timestamp of a `[seconds, value]` pair.
fn parse_timestamp_ms(pair: &Value) -> Result<i64> {
    let seconds = pair[0].as_f64().with_context(|| format!("no timestamp in {pair}"))?;
    Ok((seconds * 1000.0).round() as i64)
}

/// Parses a number, which the API encodes as a string.
fn parse_number(value: &Value) -> Result<f64> {
    let text = value.as_str().with_context(|| format!("not a numeric string: {value}"))?;
    text.parse().with_context(|| text.to_owned())
}

fn parse_histogram(value: &Value) -> Result<FloatHistogram> {
    let bucket = |bucket: &Value| -> Result<Bucket> {
        let rule = bucket[0].as_u64().with_context(|| format!("no boundary rule in {bucket}"))?;
        ensure!(rule < 4, "unknown boundary rule {rule}");
        Ok(Bucket {
            lower: parse_number(&bucket[1])?,
            upper: parse_number(&bucket[2])?,
            lower_inclusive: rule == 1 || rule == 3,
            upper_inclusive: rule == 0 || rule == 3,
            count: parse_number(&bucket[3])?,
        })
    };
    let buckets =
        value["buckets"].as_array().into_iter().flatten().map(bucket).collect::<Result<Vec<_>>>()?;
    Ok(api_histogram_from_buckets(parse_number(&value["count"])?, parse_number(&value["sum"])?, &buckets))
}
