//! Reads the JSON of API responses, and rewrites it to be shorter and easier to read.

use serde_json::{Map, Value};
use tricord_model::format_timestamp;

use crate::time::seconds_to_ms;

/// Returns the elements of a JSON array, which may be absent.
#[must_use]
pub fn items(array: &Value) -> &[Value] {
    array.as_array().map_or(&[][..], Vec::as_slice)
}

/// Returns a string, which may be absent.
pub(crate) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// Reads a number that may be written as a string. Returns NaN for any other value.
pub(crate) fn read_float(value: &Value) -> f64 {
    value.as_f64().or_else(|| text(value).parse().ok()).unwrap_or(f64::NAN)
}

/// Converts nanoseconds, which may be written as a string, to whole milliseconds.
pub(crate) fn nanos_to_ms(nanos: &Value) -> i64 {
    nanos.as_i64().or_else(|| text(nanos).parse().ok()).unwrap_or(0) / 1_000_000
}

/// Rounds a number to five significant digits, but keeps all digits before the decimal point. NaN and
/// infinities become strings, because JSON cannot represent them.
pub(crate) fn round(number: f64) -> Value {
    if !number.is_finite() {
        return Value::from(number.to_string());
    }
    let rounded: f64 =
        if number.abs() >= 1e4 { number.round() } else { format!("{number:.4e}").parse().unwrap_or(number) };
    if rounded.fract() == 0.0 && rounded.abs() < 1e18 {
        Value::from(rounded as i64)
    } else {
        Value::from(rounded)
    }
}

/// Returns an object with the listed fields of `object` that are present.
pub(crate) fn pick(object: &Value, names: &[&str]) -> Value {
    let fields = names.iter().filter_map(|&name| Some((name.to_owned(), object.get(name)?.clone())));
    Value::Object(fields.collect())
}

/// Returns a copy of `object` without the listed fields.
pub(crate) fn without(object: &Value, names: &[&str]) -> Value {
    let mut fields = object.as_object().cloned().unwrap_or_default();
    fields.retain(|name, _| !names.contains(&name.as_str()));
    Value::Object(fields)
}

/// Rewrites a response of the correlation APIs: times become RFC 3339, nanoseconds become milliseconds, and
/// fractions are rounded. Labels are strings, so they never change.
pub(crate) fn humanize(value: Value) -> Value {
    match value {
        Value::Array(list) => Value::Array(list.into_iter().map(humanize).collect()),
        Value::Object(fields) => Value::Object(fields.into_iter().map(humanize_field).collect()),
        Value::Number(number) if number.is_f64() => round(number.as_f64().unwrap_or(0.0)),
        other => other,
    }
}

fn humanize_field((name, value): (String, Value)) -> (String, Value) {
    if value.is_number() && matches!(name.as_str(), "time" | "start" | "end") {
        return (name, Value::from(format_timestamp(seconds_to_ms(&value))));
    }
    if let Some((stem, nanos)) = name.strip_suffix("_ns").zip(value.as_f64()) {
        return (format!("{stem}_ms"), round(nanos / 1e6));
    }
    (name, humanize(value))
}

/// Returns the names and plain values of a list of OTLP attributes.
pub(crate) fn attribute_pairs(attributes: &Value) -> Vec<(String, Value)> {
    let pair = |attribute: &Value| (text(&attribute["key"]).to_owned(), plain_value(&attribute["value"]));
    items(attributes).iter().map(pair).collect()
}

/// Converts a list of OTLP attributes to an object.
pub(crate) fn attribute_object(attributes: &Value) -> Value {
    Value::Object(attribute_pairs(attributes).into_iter().collect::<Map<_, _>>())
}

/// Unwraps an OTLP `AnyValue`. An array or a map becomes a string of JSON, which can be clipped like any text.
fn plain_value(value: &Value) -> Value {
    let Some((kind, inner)) = value.as_object().and_then(|fields| fields.iter().next()) else {
        return Value::Null;
    };
    match kind.as_str() {
        "intValue" => text(inner).parse::<i64>().map_or_else(|_| inner.clone(), Value::from),
        "arrayValue" => {
            let elements = Value::Array(items(&inner["values"]).iter().map(plain_value).collect());
            Value::String(elements.to_string())
        }
        "kvlistValue" => Value::String(attribute_object(&inner["values"]).to_string()),
        _ => inner.clone(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn humanizes_numbers_but_not_labels() {
        let response = json!([{
            "time": 1_700_000_000.25, "self_ns": 1_500_000, "ratio": 0.123_456_789, "bytes": 123_456_789.4,
            "labels": {"time": "5", "k8s_ns": "7"},
        }]);
        let expected = json!([{
            "time": "2023-11-14T22:13:20.25Z", "self_ms": 1.5, "ratio": 0.12346, "bytes": 123_456_789,
            "labels": {"time": "5", "k8s_ns": "7"},
        }]);
        assert_eq!(humanize(response), expected);
    }

    #[test]
    fn unwraps_otlp_attributes() {
        let attributes = json!([
            {"key": "code", "value": {"intValue": "500"}},
            {"key": "tags", "value": {"arrayValue": {"values": [{"stringValue": "a"}, {"boolValue": true}]}}},
            {"key": "unset", "value": null},
        ]);
        assert_eq!(
            attribute_object(&attributes),
            json!({"code": 500, "tags": "[\"a\",true]", "unset": null})
        );
    }
}
