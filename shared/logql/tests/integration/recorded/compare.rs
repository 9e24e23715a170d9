//! Compares responses, ignoring everything that LogQL does not guarantee.

use serde_json::{Map, Value, json};

use super::answer::plain;

/// Returns whether a response matches the recording. Errors are compared by status, and numbers with a
/// relative tolerance of 1e-9.
pub(crate) fn equal(case: &Value, got: &Value) -> bool {
    let want = &case["answer"];
    if want["status"] != got["status"] || want["status"] != 200 {
        return want["status"] == got["status"];
    }
    let (want, got) = (comparable(want, case), comparable(got, case));
    if case["tie"] == true {
        let forward =
            case["params"]["direction"].as_str().is_some_and(|text| text.eq_ignore_ascii_case("forward"));
        return split_tie(&want, forward) == split_tie(&got, forward);
    }
    same(&want, &got)
}

/// Normalizes a response: sorts unordered results, parses numeric strings and masks error details.
pub(crate) fn comparable(answer: &Value, case: &Value) -> Value {
    let mut answer = answer.clone();
    if let Some(result) = answer["result"].as_array_mut() {
        result.iter_mut().for_each(entry);
        if case["ordered"] != true {
            result.sort_by_cached_key(|one| {
                (one["stream"].to_string(), one["metric"].to_string(), one.to_string())
            });
        }
    } else {
        number(&mut answer["result"]);
    }
    answer
}

fn entry(one: &mut Value) {
    if one.get("stream").is_none() {
        if let Some(points) = one.get_mut("values").and_then(Value::as_array_mut) {
            points.iter_mut().for_each(|point| number(&mut point[1]));
        }
        if let Some(point) = one.get_mut("value") {
            number(&mut point[1]);
        }
        return;
    }
    blank(&mut one["stream"]);
    for value in one["values"].as_array_mut().into_iter().flatten() {
        value.as_array_mut().into_iter().flatten().skip(2).for_each(|own| {
            own.as_object_mut().into_iter().flat_map(Map::values_mut).for_each(blank);
        });
    }
}

/// The text of `__error_details__` depends on the implementation.
fn blank(labels: &mut Value) {
    if let Some(details) = labels.get_mut("__error_details__") {
        *details = json!("…");
    }
}

fn number(value: &mut Value) {
    if let Some(number) = value.as_str().and_then(|text| text.parse::<f64>().ok()) {
        *value = plain(number);
    }
}

fn same(a: &Value, b: &Value) -> bool {
    match (a, b) {
        (Value::Object(a), Value::Object(b)) => {
            a.len() == b.len()
                && a.iter().all(|(name, value)| b.get(name).is_some_and(|other| same(value, other)))
        }
        (Value::Array(a), Value::Array(b)) => a.len() == b.len() && a.iter().zip(b).all(|(a, b)| same(a, b)),
        (Value::Number(a), Value::Number(b)) => {
            let (a, b) = (a.as_f64().unwrap(), b.as_f64().unwrap());
            (a - b).abs() <= 1e-9 * a.abs().max(b.abs())
        }
        _ => a == b,
    }
}

/// Returns the entries before the last timestamp within the limit, and the number of entries at that
/// timestamp. It is unspecified which of those tied entries are returned.
fn split_tie(answer: &Value, forward: bool) -> (Vec<String>, usize) {
    let streams = answer["result"].as_array().unwrap().iter();
    let entries: Vec<(i64, String)> = streams
        .flat_map(|one| one["values"].as_array().unwrap().iter().map(|value| (value, &one["stream"])))
        .map(|(value, stream)| (value[0].as_i64().unwrap(), json!([stream, value]).to_string()))
        .collect();
    let times = entries.iter().map(|(time, _)| *time);
    let edge = if forward { times.max() } else { times.min() };
    let (on, mut before): (Vec<_>, Vec<_>) = entries.into_iter().partition(|(time, _)| Some(*time) == edge);
    before.sort_unstable();
    (before.into_iter().map(|(_, text)| text).collect(), on.len())
}
