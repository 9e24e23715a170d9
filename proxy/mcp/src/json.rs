//! Rewrites the JSON of API responses to be shorter and easier to read.

use serde_json::Value;
use tricord_api::client::seconds_to_ms;
use tricord_api::client::tempo::{KeyValue, split_any_value};
use tricord_model::format_timestamp;

/// The fields whose numbers are Unix seconds.
const TIME_FIELDS: [&str; 9] =
    ["time", "start", "end", "onset", "opened", "recovered", "resolved", "expected_until", "predicted_time"];

/// Returns the elements of a JSON array, which may be absent.
pub(crate) fn items(array: &Value) -> &[Value] {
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

/// Converts nanoseconds that are written as a string to whole milliseconds.
pub(crate) fn nanos_to_ms(nanos: &str) -> i64 {
    nanos.parse::<i64>().unwrap_or(0) / 1_000_000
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
    if let Some(seconds) = value.as_f64()
        && TIME_FIELDS.contains(&name.as_str())
    {
        return (name, Value::from(format_timestamp(seconds_to_ms(seconds))));
    }
    if let Some((stem, nanos)) = name.strip_suffix("_ns").zip(value.as_f64()) {
        return (format!("{stem}_ms"), round(nanos / 1e6));
    }
    (name, humanize(value))
}

/// Converts a list of OTLP attributes to an object.
pub(crate) fn attribute_object(attributes: &[KeyValue]) -> Value {
    attributes.iter().map(|attribute| (attribute.key.clone(), plain_value(&attribute.value))).collect()
}

/// Unwraps an OTLP `AnyValue`. An array or a map becomes a string of JSON, which can be clipped like any text.
fn plain_value(value: &Value) -> Value {
    let Some((kind, inner)) = split_any_value(value) else {
        return Value::Null;
    };
    match kind {
        "intValue" => text(inner).parse::<i64>().map_or_else(|_| inner.clone(), Value::from),
        "arrayValue" => {
            let elements = Value::Array(items(&inner["values"]).iter().map(plain_value).collect());
            Value::String(elements.to_string())
        }
        "kvlistValue" => {
            let to_field = |pair: &Value| (text(&pair["key"]).to_owned(), plain_value(&pair["value"]));
            Value::String(items(&inner["values"]).iter().map(to_field).collect::<Value>().to_string())
        }
        _ => inner.clone(),
    }
}

/// Decodes a test fixture as a response.
#[cfg(test)]
pub(crate) fn decode_fixture<T: serde::de::DeserializeOwned>(fixture: &Value) -> T {
    tricord_api::client::decode(fixture.to_string().as_bytes()).unwrap()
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
            attribute_object(&decode_fixture::<Vec<KeyValue>>(&attributes)),
            json!({"code": 500, "tags": "[\"a\",true]", "unset": null})
        );
    }
}
