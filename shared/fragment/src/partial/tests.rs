//! Tests of the encoding of partial results.

use std::sync::Arc;

use tricord_model::{FloatHistogram, Sample};
use tricord_promql::value::ABSENT;

use super::*;
use crate::operation_stats::{OperationCell, OperationCells, OperationKey, OperationOutcome, OperationRole};

#[track_caller]
fn check_round_trip(body: PartialBody) {
    let partial = Partial { truncated: true, ..Partial::new(body) };
    assert_same(&Partial::decode(&partial.encode().unwrap()).unwrap(), &partial);
    assert_same(&Partial::decode(&partial.encode_uncompressed().unwrap()).unwrap(), &partial);
}

/// Compares the debug output. Aggregation states do not implement `PartialEq`, because different states can
/// represent the same sum.
#[track_caller]
fn assert_same(left: &Partial, right: &Partial) {
    assert_eq!(format!("{left:?}"), format!("{right:?}"));
}

fn labels() -> Labels {
    Labels::from_pairs([("__name__", "up"), ("job", "a")])
}

#[test]
fn small_bodies_round_trip() {
    check_round_trip(PartialBody::Names(vec!["a".into(), "b".into()]));
    check_round_trip(PartialBody::Series(vec![labels()]));
    check_round_trip(PartialBody::Raw(vec![(
        labels(),
        [Sample::float(5, 1.0), Sample::float(9, 2.0)].into_iter().collect(),
    )]));
    check_round_trip(PartialBody::Exemplars(vec![(
        labels(),
        vec![Exemplar { labels: labels(), t_ms: 1, value: 2.0 }],
    )]));
    check_round_trip(PartialBody::Metadata(vec![("up".into(), MetricMetadata::default())]));
    check_round_trip(PartialBody::Traces(vec![TraceSummary {
        trace_id: [3; 16],
        ..TraceSummary::default()
    }]));
}

#[test]
fn operations_keep_their_resources() {
    let operation = |resource: Labels, name: &str| {
        let key = OperationKey {
            resource,
            role: OperationRole::Serve,
            endpoint: name.into(),
            name: name.into(),
            scope: "http".into(),
            fields: Arc::default(),
            callee: None,
            outcome: OperationOutcome::OwnFailure,
            exception: "Timeout".into(),
        };
        let cell = OperationCell { step: 1, bucket: 2, count: 3, duration_ns: 4, self_ns: 5 };
        (key, OperationCells { cells: vec![cell], ..OperationCells::default() })
    };

    let operations =
        vec![operation(Labels::empty(), "a"), operation(labels(), "a"), operation(labels(), "b")];
    let stats = OperationStats { operations, spans: 6, weighted_spans: 7, has_sampled_storage: true };
    check_round_trip(PartialBody::OperationStats(stats));
}

#[test]
fn columns_with_histograms_compress_and_round_trip() {
    let histogram = Arc::new(FloatHistogram { count: 4.0, ..FloatHistogram::default() });
    let column = SeriesColumn {
        labels: labels(),
        drop_name: true,
        floats: vec![1.5; 2000],
        histograms: vec![(7, histogram)],
    };
    let partial = Partial::new(PartialBody::Columns(vec![column.clone()]));
    let bytes = partial.encode().unwrap();
    assert!(bytes.len() < 4000, "{} bytes", bytes.len());
    assert_same(&Partial::decode(&bytes).unwrap(), &partial);
}

#[test]
fn preserves_absent_marker() {
    let column =
        SeriesColumn { labels: labels(), drop_name: false, floats: vec![ABSENT], histograms: vec![] };
    let bytes = Partial::new(PartialBody::Columns(vec![column])).encode().unwrap();
    let PartialBody::Columns(columns) = Partial::decode(&bytes).unwrap().body else {
        panic!("expected columns")
    };
    assert_eq!(columns[0].floats[0].to_bits(), ABSENT.to_bits());
}

#[test]
fn rejects_truncated_partial() {
    let bytes = Partial::new(PartialBody::Series(vec![labels(); 3])).encode().unwrap();
    for len in 0..bytes.len() {
        assert!(Partial::decode(&bytes[..len]).is_err(), "truncated to {len} bytes");
    }
}

#[test]
fn omits_zero_statistics() {
    let stats = FragmentStats { series: 1, samples: 240, micros: 90, ..FragmentStats::default() };
    let partial = Partial { stats, ..Partial::new(PartialBody::Names(vec![])) };
    let bytes = partial.encode().unwrap();
    assert!(bytes.len() < 64, "{} bytes", bytes.len());
    assert_same(&Partial::decode(&bytes).unwrap(), &partial);
}

#[test]
fn downsampled_series_round_trips() {
    use tricord_model::downsampling::{DownsampledRange, DownsamplingInfo, DroppedSamples};

    let raw = SeriesPoints { t_ms: vec![5, 50_000], floats: vec![1.0, 2.0], ..SeriesPoints::default() };
    let info = DownsamplingInfo {
        ranges: vec![DownsampledRange { from_ms: 0, until_ms: 59_999, interval_ms: 60_000 }],
        dropped: vec![DroppedSamples {
            first_ms: 5,
            last_ms: 50_000,
            count: 3,
            sum: 4.5,
            reset_correction: Some(7.0),
        }],
    };
    let downsampled = SeriesPoints { downsampling: Some(Box::new(info)), ..raw.clone() };
    let series =
        vec![(Labels::from_pairs([("a", "1")]), raw), (Labels::from_pairs([("a", "2")]), downsampled)];
    let bytes = Partial::new(PartialBody::Raw(series.clone())).encode().unwrap();
    assert!(matches!(Partial::decode(&bytes).unwrap().body, PartialBody::Raw(decoded) if decoded == series));
}
