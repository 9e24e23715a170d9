//! Compares the zero-copy walker with prost on random requests, both valid and corrupt.

use opentelemetry_proto::tonic::collector::metrics::v1::ExportMetricsServiceRequest;
use opentelemetry_proto::tonic::common::v1::any_value::Value as Any;
use opentelemetry_proto::tonic::common::v1::{AnyValue, ArrayValue, InstrumentationScope, KeyValue};
use opentelemetry_proto::tonic::metrics::v1::{
    Exemplar, Gauge, Histogram, HistogramDataPoint, Metric, NumberDataPoint, ResourceMetrics, ScopeMetrics,
    Sum, metric::Data, number_data_point,
};
use opentelemetry_proto::tonic::resource::v1::Resource;
use proptest::prelude::*;
use prost::Message;
use tricord_model::{Batch, ByteSize, Labels, Tenant, protobuf};
use tricord_testkit::{METRICS_REQUEST, encode_like_collector};

use super::label_key::NumberPoint;
use super::metrics::MetricTranslator;
use super::{TranslationConfig, TranslationStrategy, translate};
use crate::TenantLimits;
use crate::decode::otlp::{OtlpSignal, build, to_protobuf};
use crate::decode::otlp_builder::attribute;
use crate::decode::{DecodeBudget, DecodedRequest};
use crate::error::Error;
use crate::label_cache::{LabelCache, SeriesKeyMode};
use crate::route::{RoutedRequest, ShardRouter};

/// Translates a request into memory with the production decoder and the default settings.
pub(crate) fn translate_default(bytes: &[u8], budget: &mut DecodeBudget) -> Result<DecodedRequest, Error> {
    translate_with_walker(bytes, &TranslationConfig::default(), budget)
}

fn translate_with_walker(
    bytes: &[u8],
    translation: &TranslationConfig,
    budget: &mut DecodeBudget,
) -> Result<DecodedRequest, Error> {
    let mut decoded = DecodedRequest::default();
    translate(bytes, translation, budget, &mut |_| Ok(()), &mut decoded)?;
    Ok(decoded)
}

/// The reference implementation, which decodes the whole request with prost.
fn translate_with_prost(
    bytes: &[u8],
    translation: &TranslationConfig,
    budget: &mut DecodeBudget,
) -> Result<DecodedRequest, Error> {
    let request = build::request(bytes, budget)?;
    let mut decoded = DecodedRequest::default();
    let mut translator = MetricTranslator::new(translation, budget, &mut decoded);
    request.resource_metrics.iter().try_for_each(|resource| translator.translate_resource(resource))?;
    Ok(decoded)
}

/// Formats decoded data for comparison. Floats are formatted as bits, so that NaN values are compared too.
fn format_decoded(decoded: &DecodedRequest) -> String {
    let bits = |sample: &tricord_model::Sample| match &sample.value {
        tricord_model::SampleValue::Float(value) => {
            (sample.t_ms, sample.start_ms, value.to_bits(), String::new())
        }
        other => (sample.t_ms, sample.start_ms, 0, format!("{other:?}")),
    };
    let series = decoded.batch.series.iter().map(|series| {
        let samples: Vec<_> = series.samples.iter().map(bits).collect();
        (&series.labels, samples, format!("{:?}", series.exemplars), series.delta)
    });
    format!("{:?} {:?} {:?}", series.collect::<Vec<_>>(), decoded.batch.metadata, decoded.rejected)
}

/// Asserts that the walker and prost produce the same result, and returns the walker's result.
#[track_caller]
pub(crate) fn translate_and_compare(
    bytes: &[u8],
    translation: &TranslationConfig,
    budget: &mut DecodeBudget,
) -> Result<DecodedRequest, Error> {
    let by_prost = translate_with_prost(bytes, translation, &mut budget.clone());
    let by_walker = translate_with_walker(bytes, translation, budget);
    match (&by_walker, &by_prost) {
        (Ok(actual), Ok(expected)) => assert_eq!(format_decoded(actual), format_decoded(expected)),
        (Err(_), Err(_)) => {}
        _ => panic!("the walker returned {by_walker:?}, but prost returned {by_prost:?}"),
    }
    by_walker
}

fn any_text() -> impl Strategy<Value = String> {
    prop_oneof![8 => "[a-c._]{0,3}", 2 => "job|instance|__name__|le", 1 => ".{0,9}", 1 => "[ab]{100,130}"]
}

fn any_pair() -> impl Strategy<Value = KeyValue> {
    let value = prop_oneof![
        6 => any_text().prop_map(Any::StringValue),
        1 => any::<bool>().prop_map(Any::BoolValue),
        2 => any::<i64>().prop_map(Any::IntValue),
        1 => any::<f64>().prop_map(Any::DoubleValue),
        1 => Just(Any::BytesValue(vec![1, 2])),
        1 => Just(Any::ArrayValue(ArrayValue { values: vec![AnyValue { value: Some(Any::IntValue(1)) }] })),
    ];
    let value = prop::option::weighted(0.95, prop::option::weighted(0.95, value));
    (any_text(), value).prop_map(|(key, value)| KeyValue {
        key,
        value: value.map(|value| AnyValue { value }),
        ..KeyValue::default()
    })
}

fn pairs(max_len: usize) -> impl Strategy<Value = Vec<KeyValue>> {
    prop::collection::vec(any_pair(), 0..max_len)
}

fn any_exemplar() -> impl Strategy<Value = Exemplar> {
    (pairs(2), any::<u64>()).prop_map(|(filtered_attributes, time_unix_nano)| Exemplar {
        filtered_attributes,
        time_unix_nano,
        trace_id: vec![7; 16],
        ..Exemplar::default()
    })
}

fn any_number() -> impl Strategy<Value = NumberDataPoint> {
    let value = prop_oneof![
        any::<u64>().prop_map(|bits| number_data_point::Value::AsDouble(f64::from_bits(bits))),
        any::<i64>().prop_map(number_data_point::Value::AsInt),
    ];
    let exemplars = prop_oneof![5 => Just(Vec::new()), 1 => prop::collection::vec(any_exemplar(), 1..3)];
    let times = (0u64..1 << 62, 0u64..1 << 62);
    let flags = prop_oneof![5 => Just(0u32), 1 => any::<u32>()];
    (pairs(5), times, flags, prop::option::weighted(0.9, value), exemplars).prop_map(
        |(attributes, (start_time_unix_nano, time_unix_nano), flags, value, exemplars)| NumberDataPoint {
            attributes,
            start_time_unix_nano,
            time_unix_nano,
            flags,
            value,
            exemplars,
        },
    )
}

fn any_metric() -> impl Strategy<Value = Metric> {
    let points = || prop::collection::vec(any_number(), 0..4);
    let gauge = points().prop_map(|data_points| Data::Gauge(Gauge { data_points }));
    let sum =
        (points(), 0..4, any::<bool>()).prop_map(|(data_points, aggregation_temporality, is_monotonic)| {
            Data::Sum(Sum { data_points, aggregation_temporality, is_monotonic })
        });
    let histogram = (pairs(3), any::<bool>()).prop_map(|(attributes, has_valid_bounds)| {
        let explicit_bounds = vec![0.5; if has_valid_bounds { 1 } else { 3 }];
        let point = HistogramDataPoint {
            attributes,
            explicit_bounds,
            bucket_counts: vec![1, 2],
            ..Default::default()
        };
        Data::Histogram(Histogram { data_points: vec![point], aggregation_temporality: 2 })
    });
    let data = prop::option::weighted(0.95, prop_oneof![3 => gauge, 3 => sum, 1 => histogram]);
    (any_text(), any_text(), prop_oneof![Just(""), Just("s"), Just("1")], pairs(2), data).prop_map(
        |(name, description, unit, metadata, data)| Metric {
            name,
            description,
            unit: unit.into(),
            metadata,
            data,
        },
    )
}

fn any_request() -> impl Strategy<Value = ExportMetricsServiceRequest> {
    let scope = prop::option::of((any_text(), pairs(3)).prop_map(|(name, attributes)| {
        InstrumentationScope { name, attributes, ..InstrumentationScope::default() }
    }));
    let scoped = (scope, prop::collection::vec(any_metric(), 0..3), any_text())
        .prop_map(|(scope, metrics, schema_url)| ScopeMetrics { scope, metrics, schema_url });
    let identity = prop::option::of((prop_oneof![Just("service.name"), Just("host.name")], "[a-z]{1,4}"));
    let resource = prop::option::of((pairs(3), identity).prop_map(|(mut attributes, identity)| {
        attributes.extend(identity.map(|(key, name)| attribute(key, Any::StringValue(name))));
        Resource { attributes, ..Resource::default() }
    }));
    let resource_metrics = (resource, prop::collection::vec(scoped, 0..3), any_text()).prop_map(
        |(resource, scope_metrics, schema_url)| ResourceMetrics { resource, scope_metrics, schema_url },
    );
    prop::collection::vec(resource_metrics, 0..3)
        .prop_map(|resource_metrics| ExportMetricsServiceRequest { resource_metrics })
}

fn any_translation() -> impl Strategy<Value = TranslationConfig> {
    let strategy = prop_oneof![
        Just(TranslationStrategy::UnderscoreEscapingWithSuffixes),
        Just(TranslationStrategy::UnderscoreEscapingWithoutSuffixes),
        Just(TranslationStrategy::NoUTF8EscapingWithSuffixes),
        Just(TranslationStrategy::NoTranslation),
    ];
    (strategy, any::<[bool; 3]>()).prop_map(|(strategy, [all, promote_scope_metadata, nhcb])| {
        TranslationConfig {
            strategy,
            promote_all_resource_attributes: all,
            promote_scope_metadata,
            convert_histograms_to_nhcb: nhcb,
            ..TranslationConfig::default()
        }
    })
}

fn route_with_cache(
    cache: &LabelCache,
    bytes: &[u8],
    translation: &TranslationConfig,
) -> Result<RoutedRequest, Error> {
    let limits = TenantLimits { max_label_value_bytes: ByteSize::new(120), ..TenantLimits::default() };
    let mut router = ShardRouter::new(Tenant::default(), 8, limits, 1 << 10);
    let budget = &mut DecodeBudget::new(64 << 20);
    cache.with_sink(&Tenant::default(), SeriesKeyMode::ByLabels, &mut router, |sink| {
        translate(bytes, translation, budget, &mut |_| Ok(()), sink)
    })?;
    Ok(router.finish())
}

/// Returns the shard and formatted contents of each batch.
fn format_batches(routed: &RoutedRequest) -> Vec<(u32, String)> {
    let batches = routed.rounds.iter().flatten();
    let read = |shard_batch: &crate::route::ShardBatch| {
        let batch = Batch::decode(&shard_batch.batch).unwrap();
        (shard_batch.shard.0, format_decoded(&DecodedRequest { batch, ..DecodedRequest::default() }))
    };
    batches.map(read).collect()
}

proptest! {
    #[test]
    fn walker_matches_prost(request in any_request(), translation in any_translation()) {
        prop_assert!(translate_and_compare(&request.encode_to_vec(), &translation, &mut DecodeBudget::new(64 << 20)).is_ok());
    }

    #[test]
    fn collector_encoding_gives_the_same_cache_key(mut point in any_number()) {
        // NaN is not equal to itself.
        point.value = None;
        let data = Some(Data::Gauge(Gauge { data_points: vec![point] }));
        let metrics = vec![Metric { data, ..Metric::default() }];
        let scope_metrics = vec![ScopeMetrics { metrics, ..ScopeMetrics::default() }];
        let resource_metrics = vec![ResourceMetrics { scope_metrics, ..ResourceMetrics::default() }];
        let request = ExportMetricsServiceRequest { resource_metrics }.encode_to_vec();

        let parse = |request: &[u8]| {
            let point = [1, 2, 2, 5, 1].into_iter().fold(request, protobuf::bytes);
            let mut key = Vec::new();
            NumberPoint::parse(point, TranslationStrategy::default(), &mut key).map(|point| (point, key))
        };
        prop_assert_eq!(parse(&encode_like_collector(&METRICS_REQUEST, &request)), parse(&request));
    }

    #[test]
    fn label_cache_does_not_change_results(request in any_request(), translation in any_translation()) {
        let bytes = request.encode_to_vec();
        let fresh = route_with_cache(&LabelCache::default(), &bytes, &translation).unwrap();
        let cache = LabelCache::default();
        for _ in 0..3 {
            let cached = route_with_cache(&cache, &bytes, &translation).unwrap();
            prop_assert_eq!(format_batches(&cached), format_batches(&fresh));
            let origins = |routed: &RoutedRequest| -> Vec<_> { routed.rounds.iter().flatten().map(|batch| batch.origins.clone()).collect() };
            prop_assert_eq!(origins(&cached), origins(&fresh));
            prop_assert_eq!((cached.items, &cached.invalid, &cached.over_limit), (fresh.items, &fresh.invalid, &fresh.over_limit));
        }
    }

    /// Changes one byte or truncates the request. The result must not depend on whether the original request
    /// is in the label cache.
    #[test]
    fn walker_matches_prost_on_corrupt_requests(
        request in any_request(),
        position in any::<prop::sample::Index>(),
        byte in any::<u8>(),
        should_truncate in any::<bool>(),
    ) {
        let mut bytes = request.encode_to_vec();
        prop_assume!(!bytes.is_empty());
        let (translation, cache) = (TranslationConfig::default(), LabelCache::default());
        route_with_cache(&cache, &bytes, &translation).unwrap();
        let offset = position.index(bytes.len());
        if should_truncate { bytes.truncate(offset) } else { bytes[offset] = byte }
        let _ = translate_and_compare(&bytes, &translation, &mut DecodeBudget::new(64 << 20));
        let (fresh, cached) =
            (route_with_cache(&LabelCache::default(), &bytes, &translation), route_with_cache(&cache, &bytes, &translation));
        prop_assert_eq!(cached.ok().map(|routed| format_batches(&routed)), fresh.ok().map(|routed| format_batches(&routed)));
    }
}

#[test]
fn repeated_series_hits_label_cache() {
    check_label_cache_hit("code");
}

#[test]
fn series_with_colliding_names_hits_label_cache() {
    check_label_cache_hit("job");
}

#[track_caller]
fn check_label_cache_hit(second_key: &str) {
    let point = |value: f64| NumberDataPoint {
        attributes: vec![
            attribute("http.method", Any::StringValue("GET".into())),
            attribute(second_key, Any::IntValue(200)),
        ],
        time_unix_nano: 60_000_000_000,
        value: Some(number_data_point::Value::AsDouble(value)),
        ..NumberDataPoint::default()
    };
    let request = |value| {
        let data = Data::Gauge(Gauge { data_points: vec![point(value)] });
        let metric = Metric { name: "up".into(), data: Some(data), ..Metric::default() };
        let resource = Resource {
            attributes: vec![attribute("service.name", Any::StringValue("shop".into()))],
            ..Resource::default()
        };
        let scope_metrics = vec![ScopeMetrics { metrics: vec![metric], ..ScopeMetrics::default() }];
        let resource_metrics =
            ResourceMetrics { resource: Some(resource), scope_metrics, ..ResourceMetrics::default() };
        ExportMetricsServiceRequest { resource_metrics: vec![resource_metrics] }.encode_to_vec()
    };
    let cache = LabelCache::default();
    let batch = |value| {
        let routed = route_with_cache(&cache, &request(value), &TranslationConfig::default()).unwrap();
        let bytes = routed.rounds[0][0].batch.clone();
        let views = tricord_model::BatchView::read(&bytes).unwrap();
        let has_wire_labels = matches!(views.series[0].labels, tricord_model::LabelsView::Wire(_));
        (has_wire_labels, Batch::decode(&bytes).unwrap().series)
    };
    let (first, second) = (batch(1.0), batch(2.0));
    assert_eq!((first.0, second.0), (false, true));
    assert_eq!(first.1[0].labels, second.1[0].labels);
    assert_eq!(second.1[0].labels.get("http_method"), Some("GET"));
    assert_eq!(second.1[0].samples[0].value, tricord_model::SampleValue::Float(2.0));
}

#[test]
fn the_label_cache_respects_derived_instances() {
    let cache = LabelCache::default();
    let ingest = |resource_key: &str, job: &str| {
        let pair =
            |key: &str, value: &str| format!(r#"{{"key":"{key}","value":{{"stringValue":"{value}"}}}}"#);
        let resource = pair(resource_key, "n1");
        let attributes = if job.is_empty() { String::new() } else { pair("job", job) };
        let json = format!(
            r#"{{"resourceMetrics":[{{"resource":{{"attributes":[{resource}]}},"scopeMetrics":[{{"metrics":[{{"name":"up",
                "gauge":{{"dataPoints":[{{"timeUnixNano":"60000000000","asInt":1,"attributes":[{attributes}]}}]}}}}]}}]}}]}}"#
        );
        let bytes = to_protobuf(OtlpSignal::Metrics, json.as_bytes()).unwrap();
        let routed = route_with_cache(&cache, &bytes, &TranslationConfig::default()).unwrap();
        let batches =
            routed.rounds.iter().flatten().map(|shard_batch| Batch::decode(&shard_batch.batch).unwrap());
        let mut series = batches.flat_map(|batch| batch.series);
        series.find(|series| series.labels.name() == "up").unwrap().labels.without_name()
    };
    // The second round finds the label sets in the cache.
    for _ in 0..2 {
        assert_eq!(ingest("host.name", ""), Labels::from_pairs([("instance", "n1")]));
        assert_eq!(
            ingest("service.instance.id", "a"),
            Labels::from_pairs([("instance", "n1"), ("job", "a")])
        );
        assert_eq!(ingest("host.name", "a"), Labels::from_pairs([("job", "a")]));
    }
}
