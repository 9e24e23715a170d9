//! Compares responses, ignoring everything that LogQL does not guarantee.

use serde_json::{Map, Value, json};

use super::execute::number_to_json;

/// Returns whether a response matches the recording. Errors are compared by status, and numbers with a
/// relative tolerance of 1e-9.
pub(crate) fn matches_recording(case: &Value, got: &Value) -> bool {
    let want = &case["answer"];
    if want["status"] != got["status"] || want["status"] != 200 {
        return want["status"] == got["status"];
    }
    let (want, got) = (normalize(want, case), normalize(got, case));
    if case["tie"] == true {
        let forward =
            case["params"]["direction"].as_str().is_some_and(|text| text.eq_ignore_ascii_case("forward"));
        return split_at_boundary(&want, forward) == split_at_boundary(&got, forward);
    }
    approx_equal(&want, &got)
}

/// Normalizes a response: sorts unordered results, parses numeric strings and masks error details.
pub(crate) fn normalize(response: &Value, case: &Value) -> Value {
    let mut response = response.clone();
    if let Some(result) = response["result"].as_array_mut() {
        result.iter_mut().for_each(normalize_result);
        if case["ordered"] != true {
            result.sort_by_cached_key(|item| {
                (item["stream"].to_string(), item["metric"].to_string(), item.to_string())
            });
        }
    } else {
        normalize_number(&mut response["result"]);
    }
    response
}

fn normalize_result(item: &mut Value) {
    if item.get("stream").is_none() {
        if let Some(points) = item.get_mut("values").and_then(Value::as_array_mut) {
            points.iter_mut().for_each(|point| normalize_number(&mut point[1]));
        }
        if let Some(point) = item.get_mut("value") {
            normalize_number(&mut point[1]);
        }
        return;
    }
    mask_error_details(&mut item["stream"]);
    for value in item["values"].as_array_mut().into_iter().flatten() {
        value.as_array_mut().into_iter().flatten().skip(2).for_each(|entry_labels| {
            entry_labels.as_object_mut().into_iter().flat_map(Map::values_mut).for_each(mask_error_details);
        });
    }
}

/// The text of `__error_details__` depends on the implementation.
fn mask_error_details(labels: &mut Value) {
    if let Some(details) = labels.get_mut("__error_details__") {
        *details = json!("…");
    }
}

fn normalize_number(value: &mut Value) {
    if let Some(number) = value.as_str().and_then(|text| text.parse::<f64>().ok()) {
        *value = number_to_json(number);
    }
}

fn approx_equal(a: &Value, b: &Value) -> bool {
    match (a, b) {
        (Value::Object(a), Value::Object(b)) => {
            a.len() == b.len()
                && a.iter().all(|(name, value)| b.get(name).is_some_and(|other| approx_equal(value, other)))
        }
        (Value::Array(a), Value::Array(b)) => {
            a.len() == b.len() && a.iter().zip(b).all(|(a, b)| approx_equal(a, b))
        }
        (Value::Number(a), Value::Number(b)) => {
            let (a, b) = (a.as_f64().unwrap(), b.as_f64().unwrap());
            (a - b).abs() <= 1e-9 * a.abs().max(b.abs())
        }
        _ => a == b,
    }
}

/// Splits the entries at the timestamp where the limit cut off the result. Returns the entries that precede
/// that timestamp in query direction, and the number of entries at that timestamp. The latter are only
/// counted, because it is unspecified which of them a response includes.
fn split_at_boundary(response: &Value, forward: bool) -> (Vec<String>, usize) {
    let streams = response["result"].as_array().unwrap().iter();
    let entries: Vec<(i64, String)> = streams
        .flat_map(|item| item["values"].as_array().unwrap().iter().map(|value| (value, &item["stream"])))
        .map(|(value, stream)| (value[0].as_i64().unwrap(), json!([stream, value]).to_string()))
        .collect();
    let times = entries.iter().map(|(time, _)| *time);
    let boundary = if forward { times.max() } else { times.min() };
    let (at_boundary, mut before): (Vec<_>, Vec<_>) =
        entries.into_iter().partition(|(time, _)| Some(*time) == boundary);
    before.sort_unstable();
    (before.into_iter().map(|(_, text)| text).collect(), at_boundary.len())
}
