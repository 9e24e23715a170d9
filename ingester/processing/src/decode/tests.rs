//! Tests of the remote write decoders, with requests that prost encodes.

use proptest::prelude::*;
use prost::Message;
use tricord_model::protobuf::put;
use tricord_model::{
    BucketSpan, CounterResetHint, Labels, MetricKind, STALE_NAN, Sample, SampleValue, SlowPath,
};
use tricord_testkit::decoder_fixtures::remote_write::{
    self as pb, float_sample, integer_histogram, labels, symbols,
};

use super::*;
use crate::error::Error;

pub(super) fn decode_v1_bytes(bytes: &[u8], budget: usize) -> Result<DecodedRequest, Error> {
    let mut decoded = DecodedRequest::default();
    remote_write::decode(bytes, &mut DecodeBudget::new(budget), &mut decoded).map(|()| decoded)
}

fn decode_v2_bytes(bytes: &[u8], budget: usize) -> Result<DecodedRequest, Error> {
    let mut decoded = DecodedRequest::default();
    remote_write_v2::decode(bytes, &mut DecodeBudget::new(budget), &mut decoded).map(|()| decoded)
}

pub(super) fn decode_v1(request: &pb::WriteRequest) -> DecodedRequest {
    decode_v1_bytes(&request.encode_to_vec(), 1 << 20).unwrap()
}

pub(super) fn decode_v2(request: &pb::WriteRequestV2) -> DecodedRequest {
    decode_v2_bytes(&request.encode_to_vec(), 1 << 20).unwrap()
}

fn series(labels: Vec<pb::Label>, samples: Vec<pb::Sample>) -> pb::TimeSeries {
    pb::TimeSeries { labels, samples, ..pb::TimeSeries::default() }
}

#[test]
fn v1_decodes_all_fields() {
    let exemplar = pb::Exemplar { labels: labels(&[("trace_id", "ab")]), value: 0.25, timestamp: 8 };
    let histograms = vec![integer_histogram()];
    let full = pb::TimeSeries {
        exemplars: vec![exemplar],
        histograms,
        ..series(
            labels(&[("z", "1"), ("__name__", "m"), ("a", "2")]),
            vec![float_sample(7, 0.1), float_sample(-8, STALE_NAN)],
        )
    };
    let metadata =
        pb::MetricMetadata { metric_type: 1, family: "m".into(), help: "helps".into(), unit: "s".into() };
    let decoded = decode_v1(&pb::WriteRequest { timeseries: vec![full], metadata: vec![metadata] });
    assert!(decoded.rejected.is_empty(), "{:?}", decoded.rejected);
    let series = &decoded.batch.series[0];
    assert_eq!(series.labels, Labels::from_pairs([("__name__", "m"), ("a", "2"), ("z", "1")]));
    let bits = |index: usize| match series.samples[index].value {
        SampleValue::Float(value) => value.to_bits(),
        SampleValue::Histogram(_) => panic!("expected a float"),
    };
    assert_eq!((bits(0), bits(1)), (0.1f64.to_bits(), STALE_NAN.to_bits()));
    assert_eq!((series.samples[0].t_ms, series.samples[1].t_ms), (7, -8));
    let SampleValue::Histogram(histogram) = &series.samples[2].value else { panic!("expected a histogram") };
    assert_eq!((series.samples[2].t_ms, series.samples[2].start_ms), (99, 11));
    assert_eq!(histogram.positive_buckets, [1.0, 3.0, 1.0]);
    assert_eq!(histogram.negative_buckets, [2.0]);
    assert_eq!(histogram.positive_spans[1], BucketSpan { offset: 3, length: 1 });
    assert_eq!((histogram.count, histogram.zero_count, histogram.sum), (8.0, 1.0, 4.5));
    assert_eq!(histogram.counter_reset_hint, CounterResetHint::NotReset);
    assert_eq!(series.exemplars[0].labels.get("trace_id"), Some("ab"));
    assert_eq!((series.exemplars[0].t_ms, series.exemplars[0].value), (8, 0.25));
    assert_eq!(decoded.batch.metadata[0].1.kind, MetricKind::Counter);
    assert_eq!((&*decoded.batch.metadata[0].1.help, &*decoded.batch.metadata[0].1.unit), ("helps", "s"));
}

#[test]
fn reports_invalid_series_and_keeps_valid_ones() {
    let latin = pb::Label { name: b"l".to_vec(), value: vec![0xe9] };
    let cases: Vec<(pb::TimeSeries, &str)> = vec![
        (series(labels(&[("a", "b")]), vec![float_sample(1, 1.0)]), "no metric name"),
        (
            series(labels(&[("__name__", "m"), ("a", "1"), ("a", "1")]), vec![float_sample(1, 1.0)]),
            "duplicate label \"a\"",
        ),
        (series(labels(&[("__name__", "m"), ("", "1")]), vec![float_sample(1, 1.0)]), "empty name"),
        (
            series([labels(&[("__name__", "m")]), vec![latin]].concat(), vec![float_sample(1, 1.0)]),
            "not valid UTF-8",
        ),
    ];
    for (invalid, reason) in cases {
        let samples = invalid.samples.len() as u64;
        let valid = series(labels(&[("__name__", "good")]), vec![float_sample(1, 1.0)]);
        let decoded = decode_v1(&pb::WriteRequest { timeseries: vec![invalid, valid], metadata: vec![] });
        assert_eq!((decoded.batch.series.len(), decoded.rejected.samples), (1, samples), "{reason}");
        assert_eq!(decoded.batch.series[0].labels.name(), "good");
        assert!(decoded.rejected.reasons[0].contains(reason), "{:?}", decoded.rejected.reasons);
    }
}

#[test]
fn counts_series_that_cannot_be_cached() {
    let long = "x".repeat(20_000);
    let timeseries = vec![series(labels(&[("__name__", "m"), ("id", &long)]), vec![float_sample(1, 1.0)])];

    let before = SlowPath::UncachedLabels.total();
    decode_v1(&pb::WriteRequest { timeseries, metadata: vec![] });
    assert!(SlowPath::UncachedLabels.total() > before);
}

#[test]
fn only_v2_rejects_series_without_samples() {
    let empty = series(labels(&[("__name__", "empty")]), vec![]);
    let decoded = decode_v1(&pb::WriteRequest { timeseries: vec![empty], metadata: vec![] });
    assert_eq!(decoded, DecodedRequest::default());
    let empty = pb::TimeSeriesV2 { labels_refs: vec![1, 2], ..pb::TimeSeriesV2::default() };
    let decoded = decode_v2(&pb::WriteRequestV2 {
        symbols: symbols(&["", "__name__", "empty"]),
        timeseries: vec![empty],
    });
    assert!(decoded.rejected.is_failure() && decoded.rejected.reasons[0].contains("has no samples"));
}

#[test]
fn invalid_exemplar_does_not_fail_request() {
    let duplicate_labels =
        pb::Exemplar { labels: labels(&[("a", "1"), ("a", "2")]), value: 0.25, timestamp: 8 };
    let input = pb::TimeSeries {
        exemplars: vec![duplicate_labels],
        ..series(labels(&[("__name__", "m")]), vec![float_sample(1, 1.0)])
    };
    let decoded = decode_v1(&pb::WriteRequest { timeseries: vec![input], metadata: vec![] });
    assert_eq!((decoded.batch.sample_count(), decoded.rejected.exemplars), (1, 1));
    assert!(!decoded.rejected.is_empty() && !decoded.rejected.is_failure());
}

#[test]
fn reduces_histogram_resolution_to_stored_maximum() {
    // Four buckets of schema 10 merge into one of schema 8: buckets 1 to 4 into the first, 5 to 8 into the
    // second.
    let high_resolution = pb::Histogram {
        schema: 10,
        positive_spans: vec![
            pb::Span { offset: 2, length: 2 },
            pb::Span { offset: 0, length: 2 },
            pb::Span { offset: 30, length: 1 },
        ],
        positive_deltas: vec![1, 0, 0, 0, 0],
        negative_spans: vec![pb::Span { offset: -3, length: 1 }],
        negative_deltas: vec![2],
        ..integer_histogram()
    };
    let input =
        pb::TimeSeries { histograms: vec![high_resolution], ..series(labels(&[("__name__", "m")]), vec![]) };
    let decoded = decode_v1(&pb::WriteRequest { timeseries: vec![input], metadata: vec![] });
    assert!(decoded.rejected.is_empty(), "{:?}", decoded.rejected);
    let SampleValue::Histogram(histogram) = &decoded.batch.series[0].samples[0].value else {
        panic!("expected a histogram")
    };
    let span = |offset, length| BucketSpan { offset, length };
    assert_eq!((histogram.schema, &*histogram.positive_spans), (8, &[span(1, 2), span(6, 1)][..]));
    assert_eq!(histogram.positive_buckets, [3.0, 1.0, 1.0]);
    assert_eq!((&*histogram.negative_spans, &*histogram.negative_buckets), (&[span(0, 1)][..], &[2.0][..]));
}

#[test]
fn reports_invalid_histograms() {
    let valid = integer_histogram();
    let cases = [
        (pb::Histogram { schema: 60, ..valid.clone() }, "schema 60"),
        (pb::Histogram { positive_deltas: vec![1], ..valid.clone() }, "spans need 3 buckets"),
        (pb::Histogram { positive_deltas: vec![1, -2, 1], ..valid.clone() }, "negative"),
        (pb::Histogram { count_int: Some(9), ..valid.clone() }, "its count is 9"),
        (pb::Histogram { sum: Some(f64::NAN), count_int: Some(6), ..valid.clone() }, "its count is 6"),
    ];
    for (invalid, reason) in cases {
        let histograms = vec![invalid, valid.clone()];
        let input = pb::TimeSeries { histograms, ..series(labels(&[("__name__", "m")]), vec![]) };
        let decoded = decode_v1(&pb::WriteRequest { timeseries: vec![input], metadata: vec![] });
        assert_eq!((decoded.batch.sample_count(), decoded.rejected.samples), (1, 1), "{reason}");
        assert!(decoded.rejected.reasons[0].contains(reason), "{:?}", decoded.rejected.reasons);
    }
    for accepted in [
        pb::Histogram { sum: Some(f64::NAN), count_int: Some(12), ..valid.clone() },
        pb::Histogram { sum: Some(STALE_NAN), ..Default::default() },
    ] {
        let input =
            pb::TimeSeries { histograms: vec![accepted], ..series(labels(&[("__name__", "m")]), vec![]) };
        assert_eq!(
            decode_v1(&pb::WriteRequest { timeseries: vec![input], metadata: vec![] }).batch.sample_count(),
            1
        );
    }
}

#[test]
fn v2_decodes_all_fields() {
    let sample = pb::Sample { start_timestamp: 5, ..float_sample(7, 1.5) };
    let exemplar = pb::ExemplarV2 { labels_refs: vec![5, 6], value: 0.5, timestamp: 6 };
    let metadata = Some(pb::MetadataV2 { kind: 3, help_ref: 7, unit_ref: 8 });
    let floats = pb::TimeSeriesV2 {
        labels_refs: vec![3, 4, 1, 2],
        samples: vec![sample, float_sample(9, 2.5)],
        exemplars: vec![exemplar],
        metadata,
        created_timestamp: 4,
        ..pb::TimeSeriesV2::default()
    };
    let histograms = pb::TimeSeriesV2 {
        labels_refs: vec![1, 9],
        histograms: vec![integer_histogram(), pb::Histogram { start_timestamp: 0, ..integer_histogram() }],
        metadata,
        created_timestamp: 3,
        ..pb::TimeSeriesV2::default()
    };
    let strings = ["", "__name__", "m_bucket", "le", "+Inf", "trace_id", "cd", "helps", "seconds", "m"];
    let decoded =
        decode_v2(&pb::WriteRequestV2 { symbols: symbols(&strings), timeseries: vec![floats, histograms] });
    assert!(decoded.rejected.is_empty(), "{:?}", decoded.rejected);
    let [first, second] = &*decoded.batch.series else { panic!("expected two series") };
    assert_eq!(first.labels, Labels::from_pairs([("__name__", "m_bucket"), ("le", "+Inf")]));
    assert_eq!(first.samples[0], Sample { t_ms: 7, start_ms: 5, value: SampleValue::Float(1.5) });
    assert_eq!(first.samples[1].start_ms, 4);
    assert_eq!(first.exemplars[0].labels.get("trace_id"), Some("cd"));
    assert_eq!(second.samples.iter().map(|s| s.start_ms).collect::<Vec<_>>(), [11, 3]);
    // Both series belong to one metric family, whose metadata is stored once.
    let [(family, decoded_metadata)] = &*decoded.batch.metadata else { panic!("expected one metric family") };
    assert_eq!(
        (&**family, decoded_metadata.kind, &*decoded_metadata.help, &*decoded_metadata.unit),
        ("m", MetricKind::Histogram, "helps", "seconds")
    );
}

#[test]
fn reports_invalid_symbol_references() {
    let check = |references: Vec<u32>, with_histogram: bool, reason: &str| {
        let invalid = pb::TimeSeriesV2 {
            labels_refs: references,
            samples: vec![float_sample(1, 1.0)],
            histograms: if with_histogram { vec![integer_histogram()] } else { vec![] },
            ..pb::TimeSeriesV2::default()
        };
        let valid = pb::TimeSeriesV2 {
            labels_refs: vec![1, 2],
            samples: vec![float_sample(1, 1.0)],
            ..Default::default()
        };
        let decoded = decode_v2(&pb::WriteRequestV2 {
            symbols: symbols(&["", "__name__", "m"]),
            timeseries: vec![invalid, valid],
        });
        assert_eq!(
            (decoded.batch.series.len(), decoded.rejected.samples),
            (1, 1 + u64::from(with_histogram)),
            "{reason}"
        );
        assert!(decoded.rejected.reasons[0].contains(reason), "{:?}", decoded.rejected.reasons);
    };
    check(vec![1, 2, 1], false, "must come in pairs");
    check(vec![1, 9], false, "symbol 9 does not exist");
    check(vec![2, 1], false, "no metric name");
    check(vec![1, 2, 0, 1], false, "empty name");
    check(vec![1, 2, 1, 2], false, "duplicate label");
    check(vec![1, 2], true, "both float and histogram");
}

#[test]
fn many_tiny_messages_exhaust_budget() {
    let empty_series = [0x0a, 0x00].repeat(1 << 20);
    let empty_samples = {
        let samples = [0x12, 0x00].repeat(1 << 20);
        let mut out = Vec::new();
        put::bytes(1, &samples, &mut out);
        out
    };
    for bytes in [empty_series, empty_samples] {
        let result = decode_v1_bytes(&bytes, 8 << 20);
        assert!(matches!(result, Err(Error::TooLarge(_))), "{result:?}");
    }
    // Ten thousand families that share one long help text.
    let long = "h".repeat(100_000);
    let mut strings = vec![String::new(), "__name__".to_owned(), long];
    strings.extend((0..10_000).map(|index| format!("m{index}")));
    let timeseries = (0..10_000).map(|index| pb::TimeSeriesV2 {
        labels_refs: vec![1, index + 3],
        samples: vec![float_sample(1, 1.0)],
        metadata: Some(pb::MetadataV2 { kind: 1, help_ref: 2, unit_ref: 0 }),
        ..pb::TimeSeriesV2::default()
    });
    let request = pb::WriteRequestV2 { symbols: strings, timeseries: timeseries.collect() };
    let result = decode_v2_bytes(&request.encode_to_vec(), 64 << 20);
    assert!(matches!(result, Err(Error::TooLarge(_))));
}

proptest! {
    /// No decoder panics on random bytes.
    #[test]
    fn garbage_never_panics(bytes in prop::collection::vec(any::<u8>(), 0..2000)) {
        let budget = || DecodeBudget::new(1 << 20);
        let _ = decode_v1_bytes(&bytes, 1 << 20);
        let _ = decode_v2_bytes(&bytes, 1 << 20);
        let _ = text::decode(&bytes, &text::TextOptions::default(), &mut budget());
        let _ = otlp::decode_traces(&bytes.clone().into(), &mut budget());
        let _ = crate::translate::tests::translate_default(&bytes, &mut budget());
        let _ = otlp::to_protobuf(otlp::OtlpSignal::Metrics, &bytes);
    }

    /// Changes one byte of a valid request, or truncates it.
    #[test]
    fn corrupt_requests_never_panic(index in 0usize..400, byte in any::<u8>(), cut in any::<bool>()) {
        let full = pb::TimeSeries {
            histograms: vec![integer_histogram()],
            ..series(labels(&[("z", "1"), ("__name__", "m"), ("a", "2")]), vec![float_sample(7, 1.0)])
        };
        let mut bytes = pb::WriteRequest { timeseries: vec![full.clone(), full], metadata: vec![] }.encode_to_vec();
        let index = index % bytes.len();
        if cut { bytes.truncate(index) } else { bytes[index] = byte }
        let _ = decode_v1_bytes(&bytes, 1 << 20);
    }

    #[test]
    fn invalid_text_lines_never_fail_request(text in "([a-z_]{0,5}(\\{[a-z=\",\\\\]{0,12}\\})? ?[0-9.eN-]{0,6} ?[0-9#{}]{0,5}\n?){0,8}") {
        let decoded = text::decode(text.as_bytes(), &text::TextOptions::default(), &mut DecodeBudget::new(1 << 20));
        prop_assert!(decoded.is_ok());
    }
}
