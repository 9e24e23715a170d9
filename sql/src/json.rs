//! Renders labels, OTLP attributes and histograms as the text of JSON columns.
//!
//! The text is compact and canonical, so that equal values compare and group as equal: object keys are sorted
//! bytewise, and the first of duplicate keys wins. Non-finite doubles become the strings `NaN`, `+Inf` and
//! `-Inf`, bytes become base64 strings, and an empty OTLP value becomes `null`.

use std::borrow::Cow;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::Serialize;
use tricord_model::protobuf::{self, ProtoFields};
use tricord_model::{FloatHistogram, Labels, METRIC_NAME};
use tricord_series::histogram::all_buckets;

/// Arrays and maps that are nested deeper than this become `null`.
const MAX_DEPTH: usize = 64;

/// Field numbers of `opentelemetry.proto.common.v1.AnyValue`.
const STRING_VALUE: u32 = 1;
const BOOL_VALUE: u32 = 2;
const INT_VALUE: u32 = 3;
const DOUBLE_VALUE: u32 = 4;
const ARRAY_VALUE: u32 = 5;
const MAP_VALUE: u32 = 6;
const BYTES_VALUE: u32 = 7;

/// Returns an object of strings.
pub fn pairs_json<'a>(pairs: impl IntoIterator<Item = (&'a str, &'a str)>) -> String {
    render(|out| write_object(out, pairs.into_iter().collect(), |out, value: &str| write_scalar(out, value)))
}

/// Returns the labels of a series as an object, without the metric name.
#[must_use]
pub fn series_labels_json(labels: &Labels) -> String {
    pairs_json(labels.iter().filter(|(name, _)| *name != METRIC_NAME))
}

/// Returns a native histogram as an object with its non-empty `buckets`, its `count` and its `sum`. As in the
/// Prometheus API, a bucket is an array of the boundary rule, the lower and upper bound, and the count.
#[must_use]
pub fn histogram_json(histogram: &FloatHistogram) -> String {
    render(|out| {
        out.extend_from_slice(b"{\"buckets\":");
        let buckets = all_buckets(histogram).into_iter().filter(|bucket| bucket.count != 0.0);
        write_array(out, buckets, |out, bucket| {
            out.extend_from_slice(match (bucket.lower_inclusive, bucket.upper_inclusive) {
                (false, true) => b"[0",
                (true, false) => b"[1",
                (false, false) => b"[2",
                (true, true) => b"[3",
            });
            for number in [bucket.lower, bucket.upper, bucket.count] {
                out.push(b',');
                write_double(out, number);
            }
            out.push(b']');
        });
        out.extend_from_slice(b",\"count\":");
        write_double(out, histogram.count);
        out.extend_from_slice(b",\"sum\":");
        write_double(out, histogram.sum);
        out.push(b'}');
    })
}

/// Returns encoded OTLP `KeyValue`s as an object.
pub fn attributes_json<'a>(key_values: impl Iterator<Item = &'a [u8]>) -> String {
    render(|out| write_attributes(out, key_values, 0))
}

/// Returns an encoded OTLP `InstrumentationScope` as an object with `attributes`, `name` and `version`.
#[must_use]
pub fn scope_json(scope: &[u8]) -> String {
    render(|out| {
        out.extend_from_slice(b"{\"attributes\":");
        write_attributes(out, protobuf::messages(scope, 3), 0);
        write_member(out, "name", protobuf::text(scope, 1));
        write_member(out, "version", protobuf::text(scope, 2));
        out.push(b'}');
    })
}

/// Returns the events of an encoded OTLP `Span` as an array of objects with `attributes`, `name` and
/// `time_ns`.
#[must_use]
pub fn events_json(span: &[u8]) -> String {
    render(|out| {
        write_array(out, protobuf::messages(span, 11), |out, event| {
            out.extend_from_slice(b"{\"attributes\":");
            write_attributes(out, protobuf::messages(event, 3), 0);
            write_member(out, "name", protobuf::text(event, 2));
            write_member(out, "time_ns", protobuf::number(event, 1));
            out.push(b'}');
        });
    })
}

/// Returns the links of an encoded OTLP `Span` as an array of objects with `attributes`, `span_id` and
/// `trace_id`.
#[must_use]
pub fn links_json(span: &[u8]) -> String {
    render(|out| {
        write_array(out, protobuf::messages(span, 13), |out, link| {
            out.extend_from_slice(b"{\"attributes\":");
            write_attributes(out, protobuf::messages(link, 4), 0);
            write_member(out, "span_id", hex::encode(protobuf::bytes(link, 2)));
            write_member(out, "trace_id", hex::encode(protobuf::bytes(link, 1)));
            out.push(b'}');
        });
    })
}

/// Returns the result of `->> key` on [`attributes_json`], without building the object.
pub fn attribute_text<'a>(key_values: impl Iterator<Item = &'a [u8]>, key: &str) -> Option<Cow<'a, str>> {
    let (_, value) = key_values.map(protobuf::key_and_value).find(|(other, _)| *other == key.as_bytes())?;
    any_value_text(value)
}

/// Returns the result of `->>` for an encoded OTLP `AnyValue`.
#[must_use]
pub fn any_value_text(any_value: &[u8]) -> Option<Cow<'_, str>> {
    let (field, value) = ProtoFields(any_value).last()?;
    Some(match field {
        STRING_VALUE => Cow::Borrowed(std::str::from_utf8(value.bytes()).unwrap_or_default()),
        DOUBLE_VALUE => Cow::Owned(double_text(f64::from_bits(value.number()))),
        BYTES_VALUE => Cow::Owned(STANDARD.encode(value.bytes())),
        BOOL_VALUE | INT_VALUE | ARRAY_VALUE | MAP_VALUE => {
            Cow::Owned(render(|out| write_value(out, any_value, 0)))
        }
        _ => return None,
    })
}

/// Returns the result of `->>` for a double.
#[must_use]
pub fn double_text(number: f64) -> String {
    non_finite_name(number).map_or_else(|| render(|out| write_scalar(out, number)), str::to_owned)
}

fn render(write: impl FnOnce(&mut Vec<u8>)) -> String {
    let mut out = Vec::new();
    write(&mut out);
    // JSON is always UTF-8.
    String::from_utf8(out).unwrap_or_default()
}

fn write_scalar(out: &mut Vec<u8>, value: impl Serialize) {
    // Writing a string, number or boolean to memory cannot fail.
    let _ = serde_json::to_writer(out, &value);
}

/// Writes an object member that is not the first.
fn write_member(out: &mut Vec<u8>, key: &str, value: impl Serialize) {
    out.push(b',');
    write_scalar(out, key);
    out.push(b':');
    write_scalar(out, value);
}

fn non_finite_name(number: f64) -> Option<&'static str> {
    match number {
        _ if number.is_finite() => None,
        _ if number.is_nan() => Some("NaN"),
        _ if number > 0.0 => Some("+Inf"),
        _ => Some("-Inf"),
    }
}

fn write_double(out: &mut Vec<u8>, number: f64) {
    match non_finite_name(number) {
        Some(name) => write_scalar(out, name),
        None => write_scalar(out, number),
    }
}

fn write_array<T>(out: &mut Vec<u8>, items: impl Iterator<Item = T>, write_item: impl Fn(&mut Vec<u8>, T)) {
    out.push(b'[');
    for (index, item) in items.enumerate() {
        if index > 0 {
            out.push(b',');
        }
        write_item(out, item);
    }
    out.push(b']');
}

fn write_object<T>(out: &mut Vec<u8>, mut members: Vec<(&str, T)>, write_item: impl Fn(&mut Vec<u8>, T)) {
    // The sort is stable, so the first of duplicate keys remains.
    members.sort_by_key(|(key, _)| *key);
    members.dedup_by_key(|(key, _)| *key);
    out.push(b'{');
    for (index, (key, value)) in members.into_iter().enumerate() {
        if index > 0 {
            out.push(b',');
        }
        write_scalar(out, key);
        out.push(b':');
        write_item(out, value);
    }
    out.push(b'}');
}

fn write_attributes<'a>(out: &mut Vec<u8>, key_values: impl Iterator<Item = &'a [u8]>, depth: usize) {
    let members: Vec<(&str, &[u8])> =
        key_values.map(|key_value| (protobuf::text(key_value, 1), protobuf::bytes(key_value, 2))).collect();
    write_object(out, members, |out, any_value| write_value(out, any_value, depth));
}

/// Writes an encoded `AnyValue`.
fn write_value(out: &mut Vec<u8>, any_value: &[u8], depth: usize) {
    match ProtoFields(any_value).last() {
        Some((STRING_VALUE, value)) => {
            write_scalar(out, std::str::from_utf8(value.bytes()).unwrap_or_default())
        }
        Some((BOOL_VALUE, value)) => write_scalar(out, value.number() != 0),
        Some((INT_VALUE, value)) => write_scalar(out, value.number() as i64),
        Some((DOUBLE_VALUE, value)) => write_double(out, f64::from_bits(value.number())),
        Some((ARRAY_VALUE, value)) if depth < MAX_DEPTH => {
            let items = protobuf::messages(value.bytes(), 1);
            write_array(out, items, |out, item| write_value(out, item, depth + 1));
        }
        Some((MAP_VALUE, value)) if depth < MAX_DEPTH => {
            write_attributes(out, protobuf::messages(value.bytes(), 1), depth + 1);
        }
        Some((BYTES_VALUE, value)) => write_scalar(out, STANDARD.encode(value.bytes())),
        _ => out.extend_from_slice(b"null"),
    }
}

#[cfg(test)]
mod tests {
    use tricord_model::codec::Writer;
    use tricord_model::{BucketSpan, CUSTOM_BUCKETS_SCHEMA};

    use super::*;

    fn field(number: u8, content: &[u8]) -> Vec<u8> {
        let mut out = vec![number << 3 | 2];
        Writer::new(&mut out).bytes(content);
        out
    }

    fn key_value(key: &str, any_value: &[u8]) -> Vec<u8> {
        [field(1, key.as_bytes()), field(2, any_value)].concat()
    }

    fn double(number: f64) -> Vec<u8> {
        [&[4u8 << 3 | 1][..], &number.to_le_bytes()[..]].concat()
    }

    #[test]
    fn attribute_text_matches_the_json_value() {
        let check = |any_value: Vec<u8>, json: &str, text: Option<&str>| {
            let attribute = key_value("k", &any_value);
            assert_eq!(attributes_json([&attribute[..]].into_iter()), format!("{{\"k\":{json}}}"));
            assert_eq!(attribute_text([&attribute[..]].into_iter(), "k").as_deref(), text);
        };
        check(field(1, b"a\"\n"), r#""a\"\n""#, Some("a\"\n"));
        check(vec![2 << 3, 1], "true", Some("true"));
        check(vec![3 << 3, 7], "7", Some("7"));
        check(double(1.0), "1.0", Some("1.0"));
        check(double(f64::NAN), r#""NaN""#, Some("NaN"));
        check(double(f64::NEG_INFINITY), r#""-Inf""#, Some("-Inf"));
        check(field(7, b"ab"), r#""YWI=""#, Some("YWI="));
        check(Vec::new(), "null", None);
        let array = [field(1, &field(1, b"x")), field(1, &[])].concat();
        check(field(5, &array), r#"["x",null]"#, Some(r#"["x",null]"#));
        check(field(6, &field(1, &key_value("n", &[3 << 3, 1]))), r#"{"n":1}"#, Some(r#"{"n":1}"#));
    }

    #[test]
    fn keys_are_sorted_and_the_first_duplicate_wins() {
        assert_eq!(pairs_json([("b", "1"), ("a", "2"), ("b", "3")]), r#"{"a":"2","b":"1"}"#);
        let labels = Labels::from_pairs([(METRIC_NAME, "up"), ("job", "api")]);
        assert_eq!(series_labels_json(&labels), r#"{"job":"api"}"#);
        let attributes = [key_value("k", &[]), key_value("k", &field(1, b"second"))];
        assert_eq!(attributes_json(attributes.iter().map(Vec::as_slice)), r#"{"k":null}"#);
        assert_eq!(attribute_text(attributes.iter().map(Vec::as_slice), "k"), None);
    }

    #[test]
    fn nesting_is_limited() {
        let nested = (0..1000).fold(Vec::new(), |inner, _| field(5, &field(1, &inner)));
        let expected = format!("{}null{}", "[".repeat(MAX_DEPTH), "]".repeat(MAX_DEPTH));
        assert_eq!(any_value_text(&nested).as_deref(), Some(expected.as_str()));
    }

    #[test]
    fn renders_scopes_events_and_links() {
        assert_eq!(scope_json(&field(1, b"lib")), r#"{"attributes":{},"name":"lib","version":""}"#);
        let event = [vec![1 << 3 | 1, 5, 0, 0, 0, 0, 0, 0, 0], field(2, b"retry")].concat();
        let span = [field(11, &event), field(13, &[field(1, &[0xab]), field(2, &[0xcd])].concat())].concat();
        assert_eq!(events_json(&span), r#"[{"attributes":{},"name":"retry","time_ns":5}]"#);
        assert_eq!(links_json(&span), r#"[{"attributes":{},"span_id":"cd","trace_id":"ab"}]"#);
        assert_eq!(events_json(&[]), "[]");
    }

    #[test]
    fn histogram_omits_empty_buckets() {
        let histogram = FloatHistogram {
            schema: CUSTOM_BUCKETS_SCHEMA,
            count: 2.0,
            sum: 7.5,
            positive_spans: vec![BucketSpan { offset: 0, length: 2 }],
            positive_buckets: vec![0.0, 2.0],
            custom_values: vec![1.0],
            ..FloatHistogram::default()
        };
        assert_eq!(histogram_json(&histogram), r#"{"buckets":[[0,1.0,"+Inf",2.0]],"count":2.0,"sum":7.5}"#);
    }
}
