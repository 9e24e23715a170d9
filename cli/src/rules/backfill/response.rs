//! Parses HTTP query responses into the results of rule evaluations.

use serde_json::Value;
use tricord_api::client::prometheus::{QueryResult, ResultPoint, ResultSeries};
use tricord_api::client::tempo::{KeyValue, TraceqlResult, TraceqlSeries, split_any_value};
use tricord_api::client::{LabelMap, decode};
use tricord_model::{Labels, Sample, SeriesPoints};
use tricord_promql::value::{EvalGrid, QueryValue};
use tricord_rules::VectorElement;

/// The result of one evaluation of a rule's expression, or an error message.
pub(super) type EvaluationResult = Result<Vec<VectorElement>, String>;

/// JSON responses describe native histograms in a lossy form, so they cannot be written back.
const NATIVE_HISTOGRAM_ERROR: &str = "the result contains native histograms, which cannot be backfilled";

/// Parses a range query response into one result per step of `grid`.
pub(super) fn parse_range_response(body: &[u8], grid: EvalGrid) -> Result<Vec<EvaluationResult>, String> {
    let QueryResult::Matrix(matrix) = parse_data(body)? else {
        return Err("the range query response is not a matrix".to_owned());
    };
    let mut results: Vec<EvaluationResult> = vec![Ok(Vec::new()); grid.steps()];
    for series in matrix {
        let labels = to_labels(&series.metric);
        for point in &series.values {
            let value = parse_value(&point.value)?;
            if let Ok(elements) = result_at(&mut results, grid, point)? {
                elements.push(VectorElement::float(labels.clone(), value));
            }
        }
        for point in &series.histograms {
            *result_at(&mut results, grid, point)? = Err(NATIVE_HISTOGRAM_ERROR.to_owned());
        }
    }
    Ok(results)
}

/// Parses an instant query response.
pub(super) fn parse_instant_response(body: &[u8]) -> EvaluationResult {
    match parse_data(body)? {
        QueryResult::Scalar(point) => {
            Ok(vec![VectorElement::float(Labels::empty(), parse_value(&point.value)?)])
        }
        QueryResult::Vector(vector) => {
            let to_element = |sample: ResultSeries| match sample.value {
                Some(point) => {
                    Ok(VectorElement::float(to_labels(&sample.metric), parse_value(&point.value)?))
                }
                None => Err(NATIVE_HISTOGRAM_ERROR.to_owned()),
            };
            vector.into_iter().map(to_element).collect()
        }
        _ => Err("the instant query response is not a vector or scalar".to_owned()),
    }
}

/// Parses a TraceQL instant query response, formatting label values as the ruler does.
pub(super) fn parse_traceql_response(body: &[u8]) -> EvaluationResult {
    let text = |label: &KeyValue| match split_any_value(&label.value) {
        Some((_, Value::String(text))) => text.clone(),
        // JSON drops the decimal point of integral doubles, so restore it.
        Some(("doubleValue", value)) => format!("{:?}", value.as_f64().unwrap_or(f64::NAN)),
        Some((_, value)) => value.to_string(),
        None => "nil".to_owned(),
    };
    let to_element = |series: TraceqlSeries| {
        let labels = series.labels.iter().map(|label| (label.key.clone(), text(label))).collect();
        Some(VectorElement::float(to_labels(&labels), series.value.as_f64()?))
    };

    let response: TraceqlResult = decode(body).map_err(|error| error.to_string())?;
    Ok(response.series.into_iter().flatten().filter_map(to_element).collect())
}

/// Parses the response to an instant query of a range selector. Native histogram series keep only their
/// labels.
pub(super) fn parse_samples_response(body: &[u8]) -> Result<QueryValue, String> {
    let QueryResult::Matrix(matrix) = parse_data(body)? else {
        return Err("the response to a range selector is not a matrix".to_owned());
    };
    let series = matrix.into_iter().map(|series| {
        let sample = |point: &ResultPoint| Ok(Sample::float(point.time_ms(), parse_value(&point.value)?));
        let points = series.values.iter().map(sample).collect::<Result<SeriesPoints, String>>()?;
        Ok((to_labels(&series.metric), points))
    });
    Ok(QueryValue::Matrix(series.collect::<Result<_, String>>()?))
}

fn parse_data(body: &[u8]) -> Result<QueryResult, String> {
    QueryResult::from_body(body).map_err(|error| error.to_string())
}

fn to_labels(metric: &LabelMap) -> Labels {
    Labels::from_pairs(metric.iter().map(|(name, value)| (name.as_str(), value.as_str())))
}

fn parse_value(text: &str) -> Result<f64, String> {
    text.parse().map_err(|_| format!("the response contains the invalid sample value {text:?}"))
}

fn result_at<'a, T>(
    results: &'a mut [EvaluationResult],
    grid: EvalGrid,
    point: &ResultPoint<T>,
) -> Result<&'a mut EvaluationResult, String> {
    let seconds = &point.seconds;
    let offset_ms = point.time_ms().saturating_sub(grid.start_ms);
    let step = usize::try_from(offset_ms / grid.step_ms.max(1)).ok();
    let slot = step.filter(|_| offset_ms % grid.step_ms.max(1) == 0).and_then(|step| results.get_mut(step));
    slot.ok_or_else(|| format!("the response contains a sample at {seconds}, which is not a requested step"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const GRID: EvalGrid =
        EvalGrid { start_ms: 1_700_000_000_123, end_ms: 1_700_000_060_123, step_ms: 30_000 };

    #[test]
    fn splits_matrix_by_evaluation_time() {
        let body = r#"{"status":"success","data":{"resultType":"matrix","result":[
            {"metric":{"a":"1"},"values":[[1700000000.123,"1"],[1700000060.123,"+Inf"]]},
            {"metric":{"a":"2"},"values":[[1700000060.123,"-0.1"]]}],"stats":{}},"infos":["x"]}"#;
        let actual = parse_range_response(body.as_bytes(), GRID).unwrap();
        let element = |a: &str, value| VectorElement::float(Labels::from_pairs([("a", a)]), value);
        let last = vec![element("1", f64::INFINITY), element("2", -0.1)];
        assert_eq!(actual, [Ok(vec![element("1", 1.0)]), Ok(vec![]), Ok(last)]);
    }

    #[test]
    fn native_histogram_fails_only_its_evaluation() {
        let body = r#"{"data":{"resultType":"matrix","result":[
            {"metric":{},"values":[[1700000000.123,"1"]],"histograms":[[1700000030.123,{"count":"1"}]]}]}}"#;
        let actual = parse_range_response(body.as_bytes(), GRID).unwrap();
        assert!(actual[0].is_ok() && actual[1].as_ref().unwrap_err().contains("native") && actual[2].is_ok());
    }

    #[test]
    fn rejects_off_grid_timestamps_and_invalid_values() {
        for value in ["[1700000001,\"1\"]", "[1700000090.123,\"1\"]", "[1,\"1\"]", "[1700000000.123,\"x\"]"] {
            let body = format!(
                r#"{{"data":{{"resultType":"matrix","result":[{{"metric":{{}},"values":[{value}]}}]}}}}"#
            );
            assert!(parse_range_response(body.as_bytes(), GRID).is_err(), "{value}");
        }
        assert!(parse_range_response(b"{\"status\":\"success\"}", GRID).is_err());
    }

    #[test]
    fn converts_traceql_labels_to_strings() {
        let body = r#"{"series":[{"labels":[{"key":"resource.service.name","value":{"stringValue":"shop"}},
            {"key":"p","value":{"doubleValue":1}},{"key":"n","value":{"intValue":"5"}}],"value":0.5},
            {"labels":[],"value":null}],"metrics":{}}"#;
        let labels = Labels::from_pairs([("resource.service.name", "shop"), ("p", "1.0"), ("n", "5")]);
        assert_eq!(parse_traceql_response(body.as_bytes()), Ok(vec![VectorElement::float(labels, 0.5)]));
    }

    #[test]
    fn parses_logql_vectors_and_scalars() {
        let vector = r#"{"data":{"resultType":"vector","result":[{"metric":{"app":"a"},"value":[17.5,"3"]}],"stats":{}}}"#;
        let expected = VectorElement::float(Labels::from_pairs([("app", "a")]), 3.0);
        assert_eq!(parse_instant_response(vector.as_bytes()), Ok(vec![expected]));
        let scalar = r#"{"data":{"resultType":"scalar","result":[17.5,"3"]}}"#;
        assert_eq!(
            parse_instant_response(scalar.as_bytes()),
            Ok(vec![VectorElement::float(Labels::empty(), 3.0)])
        );
    }
}
