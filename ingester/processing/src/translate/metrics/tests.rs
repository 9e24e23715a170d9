//! Translation tests. Inputs are OTLP JSON, and the expected series are formatted as text.

use tricord_model::{Labels, SampleValue, SeriesBatch};

use super::super::TranslationStrategy;
use super::*;
use crate::decode::DecodedRequest;
use crate::decode::otlp::{OtlpSignal, build, to_protobuf};
use crate::translate::tests::translate_and_compare;

const MINUTE_NS: u64 = 60_000_000_000;

/// Encodes a request with one resource and one scope.
fn request(attributes: &str, metrics: &str) -> Vec<u8> {
    let json = format!(
        r#"{{"resourceMetrics":[{{"resource":{{"attributes":[{attributes}]}},"scopeMetrics":[{{
            "scope":{{"name":"lib","version":"2","attributes":[{}]}},"schemaUrl":"url","metrics":[{metrics}]}}]}}]}}"#,
        attribute("k", "v")
    );
    to_protobuf(OtlpSignal::Metrics, json.as_bytes()).unwrap()
}

fn attribute(key: &str, value: &str) -> String {
    format!(r#"{{"key":"{key}","value":{{"stringValue":"{value}"}}}}"#)
}

fn translate_with(translation: &TranslationConfig, attributes: &str, metrics: &str) -> DecodedRequest {
    translate_and_compare(&request(attributes, metrics), translation, &mut DecodeBudget::new(1 << 20))
        .unwrap()
}

/// Formats a series as its labels, `time[@start]=value` for each sample, and `delta` if applicable.
fn format_series(series: &SeriesBatch) -> String {
    let samples = series.samples.iter().map(|sample| {
        let start = if sample.start_ms == 0 { String::new() } else { format!("@{}", sample.start_ms) };
        match &sample.value {
            SampleValue::Float(value) if tricord_model::is_stale(*value) => {
                format!("{}{start}=stale", sample.t_ms)
            }
            SampleValue::Float(value) => format!("{}{start}={value}", sample.t_ms),
            SampleValue::Histogram(h) => format!("{}{start}=native {} {}", sample.t_ms, h.count, h.sum),
        }
    });
    let samples = samples.collect::<Vec<_>>().join(" ");
    let labels = series.labels.iter().filter(|(name, _)| *name != "__name__");
    let labels = labels.map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join(",");
    format!("{}{{{labels}}} {samples}{}", series.labels.name(), if series.delta { " delta" } else { "" })
}

#[track_caller]
fn check(attributes: &str, metrics: &str, expected: &[&str]) {
    let decoded = translate_with(&TranslationConfig::default(), attributes, metrics);
    assert!(decoded.rejected.is_empty(), "{:?}", decoded.rejected);
    assert_eq!(decoded.batch.series.iter().map(format_series).collect::<Vec<_>>(), expected);
}

/// The JSON fields of a data point with a timestamp of 60 s and a start time of 30 s.
const POINT: &str = r#""startTimeUnixNano":"30000000000","timeUnixNano":"60000000000""#;

#[test]
fn translates_gauges_and_sums() {
    let point =
        |value: &str| format!(r#"{{{POINT},{value},"attributes":[{}]}}"#, attribute("http.method", "GET"));
    let gauge = |value: &str| {
        format!(r#"{{"name":"temp","unit":"Cel","gauge":{{"dataPoints":[{}]}}}}"#, point(value))
    };
    check("", &gauge(r#""asDouble":1.5"#), &["temp_celsius{http_method=GET} 60000=1.5"]);
    check("", &gauge(r#""asInt":"-7""#), &["temp_celsius{http_method=GET} 60000=-7"]);
    check("", &gauge(r#""flags":1"#), &["temp_celsius{http_method=GET} 60000=stale"]);
    let sum = |kind: &str| {
        format!(r#"{{"name":"hits","sum":{{{kind},"dataPoints":[{}]}}}}"#, point(r#""asInt":3"#))
    };
    let check_sum = |kind: &str, expected: &str| check("", &sum(kind), &[expected]);
    check_sum(
        r#""isMonotonic":true,"aggregationTemporality":2"#,
        "hits_total{http_method=GET} 60000@30000=3",
    );
    check_sum(
        r#""isMonotonic":true,"aggregationTemporality":1"#,
        "hits_total{http_method=GET} 60000@30000=3 delta",
    );
    check_sum(r#""aggregationTemporality":2"#, "hits{http_method=GET} 60000=3");
    check_sum(r#""aggregationTemporality":1"#, "hits{http_method=GET} 60000@30000=3 delta");
}

#[test]
fn translates_histograms_and_summaries() {
    let classic = format!(
        r#"{{"name":"lat","unit":"s","histogram":{{"aggregationTemporality":2,"dataPoints":[{{{POINT},
            "count":"6","sum":2.5,"explicitBounds":[0.1,1],"bucketCounts":["1","2","3"]}}]}}}}"#
    );
    check(
        "",
        &classic,
        &[
            "lat_seconds_sum{} 60000@30000=2.5",
            "lat_seconds_count{} 60000@30000=6",
            "lat_seconds_bucket{le=0.1} 60000@30000=1",
            "lat_seconds_bucket{le=1} 60000@30000=3",
            "lat_seconds_bucket{le=+Inf} 60000@30000=6",
        ],
    );
    let native = format!(
        r#"{{"name":"lat","exponentialHistogram":{{"aggregationTemporality":1,"dataPoints":[{{{POINT},
            "count":3,"sum":9,"scale":1,"positive":{{"offset":1,"bucketCounts":[1,2]}}}}]}}}}"#
    );
    check("", &native, &["lat{} 60000@30000=native 3 9 delta"]);
    let summary = format!(
        r#"{{"name":"lat","summary":{{"dataPoints":[{{{POINT},"count":4,"sum":8,
            "quantileValues":[{{"quantile":0.5,"value":1}},{{"quantile":1,"value":5}}]}}]}}}}"#
    );
    check(
        "",
        &summary,
        &[
            "lat_sum{} 60000@30000=8",
            "lat_count{} 60000@30000=4",
            "lat{quantile=0.5} 60000@30000=1",
            "lat{quantile=1} 60000@30000=5",
        ],
    );
    // The sum is optional, because observations can be negative. Without a sum and buckets, only the count
    // remains.
    let bare = format!(
        r#"{{"name":"lat","histogram":{{"aggregationTemporality":2,"dataPoints":[{{{POINT},"count":6}}]}}}}"#
    );
    check("", &bare, &["lat_count{} 60000@30000=6", "lat_bucket{le=+Inf} 60000@30000=6"]);
    let marker = bare.replace(r#""count":6"#, r#""flags":1,"explicitBounds":[1]"#);
    let ended = [
        "lat_sum{} 60000=stale",
        "lat_count{} 60000=stale",
        "lat_bucket{le=1} 60000=stale",
        "lat_bucket{le=+Inf} 60000=stale",
    ];
    check("", &marker, &ended);
}

#[test]
fn adds_resource_and_scope_labels() {
    let metric = format!(r#"{{"name":"up","gauge":{{"dataPoints":[{{{POINT},"asInt":1}}]}}}}"#);
    let name = attribute("service.name", "shop");
    let id = attribute("service.instance.id", "i-1");
    let zone = attribute("cloud.zone", "b");
    check(&name, &metric, &["up{job=shop} 60000=1"]);
    let identity_attributes = [attribute("service.namespace", "eu"), name.clone(), id.clone()].join(",");
    check(&identity_attributes, &metric, &["up{instance=i-1,job=eu/shop} 60000=1"]);
    check(&zone, &metric, &["up{} 60000=1"]);
    let resource = [name.clone(), id.clone(), zone.clone()].join(",");
    let info = "target_info{cloud_zone=b,instance=i-1,job=shop} 60000=1";
    check(&resource, &metric, &["up{instance=i-1,job=shop} 60000=1", info]);
    let config = TranslationConfig {
        promote_resource_attributes: vec!["cloud.zone".into()],
        keep_identifying_resource_attributes: true,
        promote_scope_metadata: true,
        ..TranslationConfig::default()
    };
    let lines: Vec<_> =
        translate_with(&config, &resource, &metric).batch.series.iter().map(format_series).collect();
    let scope = "otel_scope_k=v,otel_scope_name=lib,otel_scope_schema_url=url,otel_scope_version=2";
    let identifying_labels = "service_instance_id=i-1,service_name=shop";
    assert_eq!(
        lines,
        [
            format!("up{{cloud_zone=b,instance=i-1,job=shop,{scope}}} 60000=1"),
            format!("target_info{{cloud_zone=b,instance=i-1,job=shop,{identifying_labels}}} 60000=1"),
        ]
    );
    let all = TranslationConfig {
        promote_all_resource_attributes: true,
        strategy: TranslationStrategy::NoTranslation,
        ..config
    };
    let labels = translate_with(&all, &resource, &metric).batch.series[0].labels.clone();
    assert_eq!((labels.get("cloud.zone"), labels.get("service.name")), (Some("b"), Some("shop")));
}

#[test]
fn databases_of_one_server_have_their_own_series() {
    let metric = format!(r#"{{"name":"up","gauge":{{"dataPoints":[{{{POINT},"asInt":1}}]}}}}"#);
    let resource = [attribute("service.instance.id", "db"), attribute("postgresql.database.name", "pay")];
    let series = "{instance=db,postgresql_database_name=pay} 60000=1";
    check(&resource.join(","), &metric, &[&format!("up{series}"), &format!("target_info{series}")]);
}

#[test]
fn target_info_covers_time_range_of_points() {
    let resource = [attribute("service.name", "shop"), attribute("a", "b")].join(",");
    let points: Vec<String> = [0, 6]
        .iter()
        .map(|m: &u64| format!(r#"{{"timeUnixNano":"{}","asInt":1}}"#, (m + 10) * MINUTE_NS))
        .collect();
    let metric = format!(r#"{{"name":"up","gauge":{{"dataPoints":[{}]}}}}"#, points.join(","));
    let decoded = translate_with(&TranslationConfig::default(), &resource, &metric);
    let info = decoded.batch.series.iter().find(|series| series.labels.name() == "target_info").unwrap();
    let minutes: Vec<f64> = info.samples.iter().map(|sample| sample.t_ms as f64 / 60_000.0).collect();
    assert_eq!(minutes, [10.0, 12.5, 15.0, 16.0]);
    let expected =
        MetricMetadata { kind: MetricKind::Gauge, help: "Target metadata".into(), ..Default::default() };
    assert!(decoded.batch.metadata.contains(&("target_info".to_owned(), expected)));
}

#[test]
fn invalid_attribute_key_rejects_only_its_point() {
    let point = |key: &str| format!(r#"{{{POINT},"asInt":1,"attributes":[{}]}}"#, attribute(key, "x"));
    let metric =
        format!(r#"{{"name":"up","gauge":{{"dataPoints":[{},{}]}}}}"#, point("ようこそ"), point("zone"));
    let decoded = translate_with(&TranslationConfig::default(), "", &metric);
    assert_eq!(decoded.batch.series.iter().map(format_series).collect::<Vec<_>>(), ["up{zone=x} 60000=1"]);
    assert!(decoded.rejected.samples == 1 && decoded.rejected.reasons[0].contains("ようこそ"));
    // An invalid resource attribute is only omitted from `target_info`.
    let resource =
        [attribute("service.name", "shop"), attribute("ようこそ", "x"), attribute("a", "b")].join(",");
    let metric = format!(r#"{{"name":"up","gauge":{{"dataPoints":[{}]}}}}"#, point("zone"));
    let decoded = translate_with(&TranslationConfig::default(), &resource, &metric);
    let lines: Vec<_> = decoded.batch.series.iter().map(format_series).collect();
    assert_eq!(lines, ["up{job=shop,zone=x} 60000=1", "target_info{a=b,job=shop} 60000=1"]);
    assert!(!decoded.rejected.is_failure() && decoded.rejected.reasons[0].contains("ようこそ"));
}

#[test]
fn scope_labels_override_point_attributes() {
    let attributes = ["otel.scope.name", "otel.scope.k", "otel.scope.version", "job", "zone"];
    let attributes = attributes.map(|key| attribute(key, "own")).join(",");
    let metric = format!(
        r#"{{"name":"up","gauge":{{"dataPoints":[{{{POINT},"asInt":1,"attributes":[{attributes}]}}]}}}}"#
    );
    let config = TranslationConfig { promote_scope_metadata: true, ..TranslationConfig::default() };
    let name = attribute("service.name", "shop");
    let bytes = request(&name, &metric);
    let read = |bytes: &[u8]| translate_and_compare(bytes, &config, &mut DecodeBudget::new(1 << 20)).unwrap();
    let scope = "otel_scope_k=v,otel_scope_name=lib,otel_scope_schema_url=url,otel_scope_version=2";
    assert_eq!(
        format_series(&read(&bytes).batch.series[0]),
        format!("up{{job=shop,{scope},zone=own}} 60000=1")
    );
    // A scope without a name adds no labels.
    let mut request = build::request(&bytes, &mut DecodeBudget::new(1 << 20)).unwrap();
    if let Some(scope) = &mut request.resource_metrics[0].scope_metrics[0].scope {
        scope.name.clear();
    }
    let point_labels = "otel_scope_k=own,otel_scope_name=own,otel_scope_version=own";
    let nameless = read(&prost::Message::encode_to_vec(&request));
    assert_eq!(
        format_series(&nameless.batch.series[0]),
        format!("up{{job=shop,{point_labels},zone=own}} 60000=1")
    );
}

#[test]
fn derives_job_from_resource_attributes() {
    let metric = format!(r#"{{"name":"up","gauge":{{"dataPoints":[{{{POINT},"asInt":1}}]}}}}"#);
    let empty_namespace = [attribute("service.namespace", ""), attribute("service.name", "shop")].join(",");
    check(&empty_namespace, &metric, &["up{job=/shop} 60000=1"]);
    // `target_info` can get its `job` label from a `job` attribute.
    let resource = [attribute("job", "own"), attribute("a", "b")].join(",");
    check(&resource, &metric, &["up{} 60000=1", "target_info{a=b,job=own} 60000=1"]);
    let config = TranslationConfig {
        promote_all_resource_attributes: true,
        ignore_resource_attributes: vec!["a".into()],
        ..TranslationConfig::default()
    };
    assert_eq!(
        format_series(&translate_with(&config, &resource, &metric).batch.series[0]),
        "up{job=own} 60000=1"
    );
}

#[test]
fn converts_explicit_buckets_to_nhcb() {
    let metric = format!(
        r#"{{"name":"lat","unit":"s","histogram":{{"aggregationTemporality":2,"dataPoints":[{{{POINT},
            "count":"6","sum":2.5,"explicitBounds":[0.1,1,5],"bucketCounts":["0","2","0","4"]}}]}}}}"#
    );
    let config = TranslationConfig { convert_histograms_to_nhcb: true, ..TranslationConfig::default() };
    let decoded = translate_with(&config, "", &metric);
    assert_eq!(
        decoded.batch.series.iter().map(format_series).collect::<Vec<_>>(),
        ["lat_seconds{} 60000@30000=native 6 2.5"]
    );
    let SampleValue::Histogram(native) = &decoded.batch.series[0].samples[0].value else {
        panic!("expected a native histogram")
    };
    assert_eq!(
        (&*native.custom_values, &*native.positive_buckets),
        (&[0.1, 1.0, 5.0][..], &[2.0, 0.0, 4.0][..])
    );
}

#[test]
fn attaches_exemplars_to_their_buckets() {
    let exemplar = |value: f64| {
        format!(
            r#"{{"timeUnixNano":"59000000000","asDouble":{value},"traceId":"0102030405060708090a0b0c0d0e0f10",
                "spanId":"0102030405060708","filteredAttributes":[{}]}}"#,
            attribute("user.id", "u")
        )
    };
    let metric = format!(
        r#"{{"name":"lat","histogram":{{"aggregationTemporality":2,"dataPoints":[{{{POINT},"count":"6","sum":2.5,
            "explicitBounds":[0.1,1],"bucketCounts":["1","2","3"],"exemplars":[{},{},{}]}}]}}}}"#,
        exemplar(7.0),
        exemplar(0.1),
        exemplar(0.5)
    );
    let decoded = translate_with(&TranslationConfig::default(), "", &metric);
    let found: Vec<(&str, f64)> = decoded
        .batch
        .series
        .iter()
        .flat_map(|series| series.exemplars.iter().map(|e| (series.labels.get("le").unwrap_or(""), e.value)))
        .collect();
    assert_eq!(found, [("0.1", 0.1), ("1", 0.5), ("+Inf", 7.0)]);
    let labels =
        [("span_id", "0102030405060708"), ("trace_id", "0102030405060708090a0b0c0d0e0f10"), ("user.id", "u")];
    let first = &decoded.batch.series[2].exemplars[0];
    assert_eq!((&first.labels, first.t_ms), (&Labels::from_pairs(labels), 59_000));
}

#[test]
fn malformed_exemplars_do_not_reject_their_point() {
    let point = |exemplar: &str| {
        format!(
            r#"{{"name":"n","sum":{{"aggregationTemporality":2,"dataPoints":[{{{POINT},"asInt":1,
                "exemplars":[{exemplar}]}}]}}}}"#
        )
    };
    let read = |exemplar: &str| translate_with(&TranslationConfig::default(), "", &point(exemplar));
    // An exemplar without a timestamp uses that of its data point. Attributes that are too long are dropped.
    let long = format!(
        r#"{{"asInt":3,"spanId":"0102030405060708","filteredAttributes":[{}]}}"#,
        attribute("a", &"ü".repeat(130))
    );
    let decoded = read(&long);
    let exemplar = &decoded.batch.series[0].exemplars[0];
    assert_eq!((exemplar.t_ms, exemplar.value), (60_000, 3.0));
    assert_eq!(exemplar.labels, Labels::from_pairs([("span_id", "0102030405060708")]));
    let decoded = read(r#"{"timeUnixNano":"59000000000"}"#);
    assert_eq!((decoded.batch.sample_count(), decoded.rejected.exemplars), (1, 1));
    assert!(!decoded.rejected.is_failure());
}

#[test]
fn rejects_invalid_metrics_and_keeps_valid_ones() {
    let good = format!(r#"{{"name":"good","gauge":{{"dataPoints":[{{{POINT},"asInt":1}}]}}}}"#);
    let reject = |metric: &str, points: u64, reason: &str| {
        let decoded = translate_with(&TranslationConfig::default(), "", &format!("{metric},{good}"));
        assert_eq!((decoded.batch.series.len(), decoded.rejected.samples), (1, points), "{reason}");
        assert!(decoded.rejected.reasons[0].contains(reason), "{:?}", decoded.rejected.reasons);
    };
    let two_points = format!(r#""dataPoints":[{{{POINT}}},{{{POINT}}}]"#);
    reject(
        &format!(r#"{{"name":"","gauge":{{{two_points}}}}}"#),
        2,
        "cannot be converted to a valid metric name",
    );
    reject(&format!(r#"{{"name":"s","sum":{{{two_points}}}}}"#), 2, "neither delta nor cumulative");
    let point = |fields: &str| format!(r#""aggregationTemporality":2,"dataPoints":[{{{POINT},{fields}}}]"#);
    let exponential =
        |fields: &str| format!(r#"{{"name":"e","exponentialHistogram":{{{}}}}}"#, point(fields));
    reject(&exponential(r#""scale":-5"#), 1, "scale -5");
    let classic = |fields: &str| format!(r#"{{"name":"h","histogram":{{{}}}}}"#, point(fields));
    reject(&classic(r#""bucketCounts":[1,2],"explicitBounds":[1,2]"#), 1, "2 buckets for 2 bounds");
    let nameless = format!(
        r#"{{"name":"g","gauge":{{{}}}}}"#,
        point(&format!(r#""attributes":[{}]"#, attribute("", "x")))
    );
    reject(&nameless.replace(r#""aggregationTemporality":2,"#, ""), 1, "empty key");
}

#[test]
fn writes_metadata_once_per_family() {
    let metric = format!(
        r#"{{"name":"hits","description":"Counts hits","unit":"By","sum":{{"isMonotonic":true,
            "aggregationTemporality":2,"dataPoints":[{{{POINT},"asInt":1}}]}}}}"#
    );
    let decoded = translate_with(&TranslationConfig::default(), "", &[metric.clone(), metric].join(","));
    let expected =
        MetricMetadata { kind: MetricKind::Counter, unit: "bytes".into(), help: "Counts hits".into() };
    assert_eq!(decoded.batch.metadata, [("hits_bytes_total".to_owned(), expected)]);
}

#[test]
fn long_labels_on_many_buckets_exceed_decode_budget() {
    let bounds = (0..5000).map(|i| i.to_string()).collect::<Vec<_>>().join(",");
    let counts = vec!["1"; 5001].join(",");
    let metric = format!(
        r#"{{"name":"h","histogram":{{"aggregationTemporality":2,"dataPoints":[{{{POINT},"count":5001,
            "explicitBounds":[{bounds}],"bucketCounts":[{counts}],"attributes":[{}]}}]}}}}"#,
        attribute("long", &"x".repeat(100_000))
    );
    let mut budget = DecodeBudget::new(32 << 20);
    let result = translate_and_compare(&request("", &metric), &TranslationConfig::default(), &mut budget);
    assert!(matches!(result, Err(Error::TooLarge(_))));
}

#[test]
fn resources_without_a_service_get_a_derived_instance() {
    let gauge = |attributes: &str| {
        format!(
            r#"{{"name":"up","gauge":{{"dataPoints":[{{{POINT},"asInt":1,"attributes":[{attributes}]}}]}}}}"#
        )
    };
    let node = attribute("k8s.node.name", "n1");
    let info = "target_info{instance=n1,k8s_node_name=n1} 60000=1";
    check(&node, &gauge(""), &["up{instance=n1} 60000=1", info]);
    // A series that has its own `job` or `instance` label does not get the derived instance.
    check(&node, &gauge(&attribute("job", "own")), &["up{job=own} 60000=1", info]);
    check(&node, &gauge(&attribute("instance", "own")), &["up{instance=own} 60000=1", info]);
    let service = [node.clone(), attribute("service.name", "shop")].join(",");
    check(&service, &gauge(""), &["up{job=shop} 60000=1", "target_info{job=shop,k8s_node_name=n1} 60000=1"]);
    let promote_job =
        TranslationConfig { promote_resource_attributes: vec!["job".into()], ..TranslationConfig::default() };
    let decoded = translate_with(&promote_job, &[node, attribute("job", "own")].join(","), &gauge(""));
    assert_eq!(format_series(&decoded.batch.series[0]), "up{job=own} 60000=1");
}
