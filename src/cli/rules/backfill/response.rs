//! Parses HTTP query responses into the results of rule evaluations.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde::de::IgnoredAny;
use tricord_model::{Labels, Points, Sample};
use tricord_promql::value::{Grid, QueryValue};
use tricord_rules::Element;

/// The result of one evaluation of a rule's expression, or an error message.
pub(super) type EvaluationResult = Result<Vec<Element>, String>;

/// JSON responses describe native histograms in a lossy form, so they cannot be written back.
const NATIVE: &str = "it yields native histograms, which cannot be written by this command";

#[derive(Deserialize)]
struct Answer {
    data: Data,
}

#[derive(Deserialize)]
#[serde(tag = "resultType", content = "result", rename_all = "lowercase")]
enum Data {
    Matrix(Vec<Series>),
    Vector(Vec<Single>),
    Scalar((f64, String)),
}

#[derive(Deserialize)]
struct Series {
    metric: BTreeMap<String, String>,
    #[serde(default)]
    values: Vec<(f64, String)>,
    #[serde(default)]
    histograms: Vec<(f64, IgnoredAny)>,
}

#[derive(Deserialize)]
struct Single {
    metric: BTreeMap<String, String>,
    value: Option<(f64, String)>,
}

/// Parses a range query response into one result per step of `grid`.
pub(super) fn of_range(body: &[u8], grid: Grid) -> Result<Vec<EvaluationResult>, String> {
    let Data::Matrix(matrix) = read(body)? else {
        return Err("the answer of a range query is no matrix".to_owned());
    };
    let mut results: Vec<EvaluationResult> = vec![Ok(Vec::new()); grid.steps()];
    for series in matrix {
        let labels = labels(&series.metric);
        for (seconds, text) in &series.values {
            let value = number(text)?;
            if let Ok(found) = result_at(&mut results, grid, *seconds)? {
                found.push(Element::float(labels.clone(), value));
            }
        }
        for (seconds, _) in &series.histograms {
            *result_at(&mut results, grid, *seconds)? = Err(NATIVE.to_owned());
        }
    }
    Ok(results)
}

/// Parses an instant query response.
pub(super) fn of_instant(body: &[u8]) -> EvaluationResult {
    match read(body)? {
        Data::Scalar((_, text)) => Ok(vec![Element::float(Labels::empty(), number(&text)?)]),
        Data::Vector(vector) => {
            let one = |single: Single| match single.value {
                Some((_, text)) => Ok(Element::float(labels(&single.metric), number(&text)?)),
                None => Err(NATIVE.to_owned()),
            };
            vector.into_iter().map(one).collect()
        }
        Data::Matrix(_) => Err("the answer of an instant query is a matrix".to_owned()),
    }
}

/// Parses a TraceQL instant query response, formatting label values as the ruler does.
pub(super) fn of_spans(body: &[u8]) -> EvaluationResult {
    #[derive(Deserialize)]
    struct Answer {
        #[serde(default)]
        series: Vec<Line>,
    }
    #[derive(Deserialize)]
    struct Line {
        #[serde(default)]
        labels: Vec<Label>,
        value: Option<f64>,
    }
    #[derive(Deserialize)]
    struct Label {
        key: String,
        value: BTreeMap<String, serde_json::Value>,
    }
    let text = |label: &Label| match label.value.first_key_value() {
        Some((_, serde_json::Value::String(text))) => text.clone(),
        // JSON drops the decimal point of integral doubles, so restore it.
        Some((kind, value)) if kind == "doubleValue" => format!("{:?}", value.as_f64().unwrap_or(f64::NAN)),
        Some((_, value)) => value.to_string(),
        None => "nil".to_owned(),
    };
    let answer: Answer =
        serde_json::from_slice(body).map_err(|error| format!("the answer cannot be read: {error}"))?;
    let one = |line: Line| {
        let labels = line.labels.iter().map(|label| (label.key.clone(), text(label))).collect();
        Some(Element::float(self::labels(&labels), line.value?))
    };
    Ok(answer.series.into_iter().filter_map(one).collect())
}

/// Parses the response to an instant query of a range selector. Native histogram series keep only their
/// labels.
pub(super) fn of_samples(body: &[u8]) -> Result<QueryValue, String> {
    let Data::Matrix(matrix) = read(body)? else {
        return Err("the answer for a range is no matrix".to_owned());
    };
    let series = matrix.into_iter().map(|series| {
        let sample = |(seconds, text): &(f64, String)| Ok(Sample::float(millis(*seconds), number(text)?));
        let points = series.values.iter().map(sample).collect::<Result<Points, String>>()?;
        Ok((labels(&series.metric), points))
    });
    Ok(QueryValue::Matrix(series.collect::<Result<_, String>>()?))
}

fn read(body: &[u8]) -> Result<Data, String> {
    let read: Result<Answer, _> = serde_json::from_slice(body);
    read.map(|answer| answer.data).map_err(|error| format!("the answer cannot be read: {error}"))
}

fn labels(metric: &BTreeMap<String, String>) -> Labels {
    Labels::from_pairs(metric.iter().map(|(name, value)| (name.as_str(), value.as_str())))
}

fn number(text: &str) -> Result<f64, String> {
    text.parse().map_err(|_| format!("the answer has {text:?} for a number"))
}

fn millis(seconds: f64) -> i64 {
    (seconds * 1000.0).round() as i64
}

fn result_at(
    results: &mut [EvaluationResult],
    grid: Grid,
    seconds: f64,
) -> Result<&mut EvaluationResult, String> {
    let behind_ms = millis(seconds).saturating_sub(grid.start_ms);
    let step = usize::try_from(behind_ms / grid.step_ms.max(1)).ok();
    let found = step.filter(|_| behind_ms % grid.step_ms.max(1) == 0).and_then(|step| results.get_mut(step));
    found.ok_or_else(|| format!("the answer has a value at {seconds}, which was not asked for"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const GRID: Grid = Grid { start_ms: 1_700_000_000_123, end_ms: 1_700_000_060_123, step_ms: 30_000 };

    #[test]
    fn each_round_has_its_result() {
        let body = r#"{"status":"success","data":{"resultType":"matrix","result":[
            {"metric":{"a":"1"},"values":[[1700000000.123,"1"],[1700000060.123,"+Inf"]]},
            {"metric":{"a":"2"},"values":[[1700000060.123,"-0.1"]]}],"stats":{}},"infos":["x"]}"#;
        let found = of_range(body.as_bytes(), GRID).unwrap();
        let element = |a: &str, value| Element::float(Labels::from_pairs([("a", a)]), value);
        let last = vec![element("1", f64::INFINITY), element("2", -0.1)];
        assert_eq!(found, [Ok(vec![element("1", 1.0)]), Ok(vec![]), Ok(last)]);
    }

    #[test]
    fn a_round_with_a_native_histogram_has_none() {
        let body = r#"{"data":{"resultType":"matrix","result":[
            {"metric":{},"values":[[1700000000.123,"1"]],"histograms":[[1700000030.123,{"count":"1"}]]}]}}"#;
        let found = of_range(body.as_bytes(), GRID).unwrap();
        assert!(found[0].is_ok() && found[1].as_ref().unwrap_err().contains("native") && found[2].is_ok());
    }

    #[test]
    fn what_was_not_asked_for_is_no_answer() {
        for value in ["[1700000001,\"1\"]", "[1700000090.123,\"1\"]", "[1,\"1\"]", "[1700000000.123,\"x\"]"] {
            let body = format!(
                r#"{{"data":{{"resultType":"matrix","result":[{{"metric":{{}},"values":[{value}]}}]}}}}"#
            );
            assert!(of_range(body.as_bytes(), GRID).is_err(), "{value}");
        }
        assert!(of_range(b"{\"status\":\"success\"}", GRID).is_err());
    }

    #[test]
    fn labels_of_spans_are_texts() {
        let body = r#"{"series":[{"labels":[{"key":"resource.service.name","value":{"stringValue":"shop"}},
            {"key":"p","value":{"doubleValue":1}},{"key":"n","value":{"intValue":"5"}}],"value":0.5},
            {"labels":[],"value":null}],"metrics":{}}"#;
        let labels = Labels::from_pairs([("resource.service.name", "shop"), ("p", "1.0"), ("n", "5")]);
        assert_eq!(of_spans(body.as_bytes()), Ok(vec![Element::float(labels, 0.5)]));
    }

    #[test]
    fn numbers_over_logs_are_vectors_or_scalars() {
        let vector = r#"{"data":{"resultType":"vector","result":[{"metric":{"app":"a"},"value":[17.5,"3"]}],"stats":{}}}"#;
        let found = Element::float(Labels::from_pairs([("app", "a")]), 3.0);
        assert_eq!(of_instant(vector.as_bytes()), Ok(vec![found]));
        let scalar = r#"{"data":{"resultType":"scalar","result":[17.5,"3"]}}"#;
        assert_eq!(of_instant(scalar.as_bytes()), Ok(vec![Element::float(Labels::empty(), 3.0)]));
    }
}
