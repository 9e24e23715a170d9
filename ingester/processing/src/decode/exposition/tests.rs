//! Tests of all exposition formats through [`scan`].

use proptest::prelude::*;
use tricord_model::protobuf::put;
use tricord_model::{CounterResetHint, Labels, MetricKind};

use super::ExpositionFormat::{OpenMetrics, Protobuf, Text};
use super::*;

/// Records each sample as `SERIES VALUE @TIMESTAMP #EXEMPLAR`, where a histogram is its schema and buckets.
#[derive(Debug, Default)]
struct Recorder {
    lines: Vec<String>,
    labels: Vec<Labels>,
    values: Vec<SampleValue>,
    metadata: Vec<(String, MetricMetadata)>,
}

impl ExpositionVisitor for Recorder {
    fn sample(&mut self, sample: ExposedSample<'_>) -> Result<(), String> {
        let pairs = parse_series(sample.series)?;
        self.labels.push(Labels::from_pairs(pairs.iter().map(|(name, value)| (&**name, &**value))));
        let value = match &sample.value {
            SampleValue::Float(value) => value.to_string(),
            SampleValue::Histogram(histogram) => {
                format!("{}:{:?}", histogram.schema, histogram.positive_buckets)
            }
        };
        let mut line = format!("{} {value}", String::from_utf8_lossy(sample.series));
        line.extend(sample.timestamp_ms.map(|t_ms| format!(" @{t_ms}")));
        for Exemplar { labels, t_ms, value } in sample.exemplars {
            line.push_str(&format!(" #{}={value}@{t_ms}", labels.get("id").unwrap()));
        }
        self.lines.push(line);
        self.values.push(sample.value);
        Ok(())
    }

    fn wants_metadata(&self) -> bool {
        true
    }

    fn metadata(&mut self, family: &str, metadata: MetricMetadata) {
        self.metadata.push((family.to_owned(), metadata));
    }
}

fn record(body: &[u8], format: ExpositionFormat, options: ExpositionOptions) -> Result<Recorder, String> {
    let mut recorder = Recorder::default();
    scan(body, format, &options, 7, &mut recorder).map(|()| recorder)
}

#[track_caller]
fn check(body: &[u8], format: ExpositionFormat, expected: &[&str]) -> Recorder {
    let recorder = record(body, format, ExpositionOptions::default()).unwrap();
    assert_eq!(recorder.lines, expected);
    recorder
}

#[test]
fn scans_the_text_format() {
    let body = "# HELP a one\\ntwo\n# TYPE a gauge\na 12\n\n  b{x=\"} 1 #\",}\t-1.5e3  55 \n\
                # note\n{\"c.d\", \"é\"=\"\"}NaN\ne 12345678901234567890";
    let expected =
        ["a 12", "b{x=\"} 1 #\",} -1500 @55", "{\"c.d\", \"é\"=\"\"} NaN", "e 12345678901234567000"];
    let metadata = MetricMetadata { kind: MetricKind::Gauge, unit: String::new(), help: "one\ntwo".into() };
    assert_eq!(check(body.as_bytes(), Text, &expected).metadata, [("a".to_owned(), metadata)]);
}

#[test]
fn accepts_the_irregular_text_that_prometheus_accepts() {
    for (body, y) in [
        ("a{x=\"1\",y=\"2\",} 1\nb 2\n", "2"),
        ("a{x=\"1\"y=\"2\"} 1\nb 2\n", "2"),
        ("a { x = \"1\" \"y\"=\"2\" , } 1\nb 2", "2"),
        ("a{x=\"1\",y=\"2\"} 1\nb 2\n\0rest\n", "2"),
        (" a{x=\"1\",y=\"first\n\n# third\"} 1\nb 2\n", "first\n\n# third"),
    ] {
        let recorder = record(body.as_bytes(), Text, ExpositionOptions::default()).unwrap();
        let first = Labels::from_pairs([("__name__", "a"), ("x", "1"), ("y", y)]);
        assert_eq!(recorder.labels, [first, Labels::from_pairs([("__name__", "b")])], "{body:?}");
    }
}

#[test]
fn scans_openmetrics() {
    let body = "# TYPE a counter\na_total{x=\"\\\"} # {\"} 3 1.5 # {id=\"} #\"} 0.5 2.25\na_created 9\n\
                # TYPE b histogram\nb_count 1 # {id=\"z\"} 4\n# EOF\n";
    let expected = ["a_total{x=\"\\\"} # {\"} 3 @1500 #} #=0.5@2250", "a_created 9", "b_count 1 #z=4@7"];
    let recorder = check(body.as_bytes(), OpenMetrics, &expected);
    assert_eq!(recorder.metadata.iter().map(|(name, _)| name.as_str()).collect::<Vec<_>>(), ["a_total", "b"]);
}

#[test]
fn accepts_crlf() {
    for (format, body) in [
        (Text, "# HELP a one\n# TYPE a gauge\na 1\n\nb{x=\"y\"} 2.5 55\n"),
        (OpenMetrics, "# TYPE a counter\na_total 1 # {id=\"z\"} 4\n# EOF\n"),
    ] {
        let [lf, crlf] = [body.to_owned(), body.replace('\n', "\r\n")]
            .map(|body| record(body.as_bytes(), format, ExpositionOptions::default()).unwrap());
        assert_eq!((lf.lines, lf.metadata), (crlf.lines, crlf.metadata));
    }
}

#[test]
fn reports_the_first_error() {
    for (format, body, expected) in [
        (Text, "a 1\nb\nc", "line 2: a value is missing"),
        (Text, "a{x=\"1\n2\"} 1\nb", "line 3: a value is missing"),
        (Text, "a{x=\"1\";y=\"2\"} 1", "expected a comma"),
        (Text, "a 1 2 3", "unexpected \"3\""),
        (Text, "a 1 2.5", "not an integer"),
        (Text, "a 1 # {id=\"z\"} 4", "invalid series"),
        (Text, "a{x=\"\",x=\"1\"} 1", "duplicate label \"x\""),
        (Text, "a{\"\"=\"1\"} 1", "label name is empty"),
        (Text, "{x=\"1\"} 1", "metric name is missing"),
        (OpenMetrics, "a 1\n", "does not end with # EOF"),
        (OpenMetrics, "# EOF\na 1\n# EOF", "data after # EOF"),
        (OpenMetrics, "a 1 # {id=\"z\"}\n# EOF", "exemplar: a value is missing"),
        (Protobuf, "\x05ab", "truncated"),
    ] {
        let reason = record(body.as_bytes(), format, ExpositionOptions::default()).unwrap_err();
        assert!(reason.contains(expected), "{body:?}: {reason}");
    }
}

#[test]
fn recognizes_content_types() {
    assert_eq!(ExpositionFormat::from_content_type("Text/Plain ; version=0.0.4"), Some(Text));
    assert_eq!(ExpositionFormat::from_content_type("text/html"), None);
}

#[test]
fn normalizes_bucket_bounds() {
    for (value, expected) in [
        ("1", Some("1.0")),
        ("-0", Some("0.0")),
        ("100000", Some("100000.0")),
        ("1048576", Some("1.048576e+06")),
        ("0.00001", Some("1e-05")),
        ("inf", Some("+Inf")),
        ("0.0001", None),
        ("1e+100", None),
        ("fast", None),
    ] {
        assert_eq!(normalize_bucket_bound(value).as_deref(), expected, "{value}");
    }
}

fn varint(number: u32, value: u64) -> Vec<u8> {
    let mut out = Vec::new();
    put::varint(number, value, &mut out);
    out
}

fn double(number: u32, value: f64) -> Vec<u8> {
    let mut out = Vec::new();
    put::fixed64(number, value.to_bits(), &mut out);
    out
}

fn nested(number: u32, parts: &[Vec<u8>]) -> Vec<u8> {
    let mut out = Vec::new();
    put::bytes(number, &parts.concat(), &mut out);
    out
}

fn label(name: &str, value: &str) -> Vec<u8> {
    nested(1, &[nested(1, &[name.into()]), nested(2, &[value.into()])])
}

/// Encodes a delimited family with one metric.
fn family(name: &str, kind: u64, metric: &[Vec<u8>]) -> Vec<u8> {
    let message = [nested(1, &[name.into()]), varint(3, kind), nested(4, metric)].concat();
    let mut out = Vec::new();
    put::raw_varint(message.len() as u64, &mut out);
    [out, message].concat()
}

#[test]
fn expands_protobuf_families() {
    let exemplar = |number| nested(number, &[label("id", "z"), double(2, 4.0)]);
    let quantile = nested(3, &[double(1, 1.0), double(2, 8.0)]);
    let bucket = nested(3, &[varint(1, 1), double(2, 1e6), exemplar(3)]);
    let body = [
        family("c", 0, &[label("a", "b"), nested(3, &[double(1, 2.0), exemplar(2)]), varint(6, 55)]),
        family("g", 1, &[nested(2, &[double(1, -1.0)])]),
        family("u", 3, &[nested(5, &[double(1, 5.0)])]),
        family("s.t", 2, &[nested(4, &[varint(1, 2), double(2, 9.0), quantile])]),
        family("h", 4, &[nested(7, &[varint(1, 3), double(2, 0.5), bucket])]),
    ];
    let expected = [
        r#"c{a="b"} 2 @55 #z=4@7"#,
        "g -1",
        "u 5",
        r#"{"s.t_count"} 2"#,
        r#"{"s.t_sum"} 9"#,
        r#"{"s.t",quantile="1.0"} 8"#,
        "h_count 3",
        "h_sum 0.5",
        r#"h_bucket{le="1e+06"} 1 #z=4@7"#,
        r#"h_bucket{le="+Inf"} 3"#,
    ];
    assert_eq!(check(&body.concat(), Protobuf, &expected).metadata[3].1.kind, MetricKind::Summary);
}

#[test]
fn reads_and_limits_native_histograms() {
    // Schema 1, with the counts 1, 0, 2 and 3 at the indexes 0 to 3, and one classic bucket.
    let body = |count| {
        let fields = [
            varint(1, count),
            varint(5, 2),
            nested(12, &[varint(2, 4)]),
            nested(13, &[vec![2, 1, 4, 2]]),
            nested(3, &[varint(1, 6), double(2, f64::INFINITY)]),
            nested(16, &[label("id", "z"), nested(3, &[varint(1, 2), varint(2, 5_000_000)])]),
            nested(16, &[label("id", "no timestamp")]),
        ];
        family("h", 4, &[nested(7, &fields)])
    };
    let lines = |options| record(&body(6), Protobuf, options).map(|recorder| recorder.lines.join("; "));
    let native = ExpositionOptions { native_histograms: true, ..ExpositionOptions::default() };
    let (full, classic) = ("h 1:[1.0, 2.0, 3.0] #z=0@2005", r#"h_count 6; h_sum 0; h_bucket{le="+Inf"} 6"#);
    assert_eq!(lines(ExpositionOptions::default()).unwrap(), classic);
    assert_eq!(lines(native).unwrap(), full);
    let both = ExpositionOptions { always_scrape_classic_histograms: true, ..native };
    assert_eq!(lines(both).unwrap(), format!("{full}; {classic}"));
    let coarse = ExpositionOptions { native_histogram_max_schema: Some(-2), ..native };
    assert_eq!(lines(coarse).unwrap(), "h -2:[1.0, 5.0] #z=0@2005");
    let limited = |limit| lines(ExpositionOptions { native_histogram_bucket_limit: limit, ..native });
    assert_eq!(limited(2).unwrap(), "h -1:[1.0, 5.0] #z=0@2005");
    assert!(limited(1).unwrap_err().contains("native_histogram_bucket_limit is 1"));
    assert!(record(&body(5), Protobuf, native).unwrap_err().contains("its count is 5"));

    let fields = [double(4, 1.5), nested(12, &[varint(2, 1)]), double(14, 1.5)];
    let gauge = record(&family("f", 5, &[nested(7, &fields)]), Protobuf, native).unwrap();
    assert_eq!(gauge.lines, ["f 0:[1.5]"]);
    let SampleValue::Histogram(histogram) = &gauge.values[0] else { panic!("expected a histogram") };
    assert_eq!((histogram.count, histogram.counter_reset_hint), (1.5, CounterResetHint::Gauge));
}

proptest! {
    #[test]
    fn all_formats_preserve_labels_and_values(
        metric in "[a1:.\"é]{1,4}",
        name in "[a1:=\"\n]{1,4}",
        text in "[an{}#,=é \"\\\\\n]{1,8}",
        value in prop_oneof![(0..i64::MAX).prop_map(|integer| integer as f64), prop::num::f64::NORMAL],
    ) {
        let labels = Labels::from_pairs([("__name__", metric.as_str()), (name.as_str(), text.as_str())]);
        let protobuf = family(&metric, 1, &[label(&name, &text), nested(2, &[double(1, value)])]);
        let line = record(&protobuf, Protobuf, ExpositionOptions::default()).unwrap().lines.remove(0);
        let openmetrics = format!("{line} # {{id=\"z\"}} 1\n# EOF").into_bytes();
        for (format, body) in [(Protobuf, protobuf), (Text, line.into_bytes()), (OpenMetrics, openmetrics)] {
            let recorder = record(&body, format, ExpositionOptions::default()).unwrap();
            prop_assert_eq!(recorder.labels, vec![labels.clone()]);
            prop_assert_eq!(recorder.values, vec![SampleValue::Float(value)]);
        }
    }
}
