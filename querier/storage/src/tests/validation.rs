//! Batches and samples that the primary rejects.

use tricord_model::{BatchWriter, SeriesData};

use super::*;

#[test]
fn rejects_out_of_range_timestamps_with_reasons() {
    let node =
        TestNode::with_config(|config| config.retention = RetentionPolicy::with_period_ms(Some(86_400_000)));
    let counts = node.write(
        0,
        Batch {
            series: vec![series(
                "a",
                1,
                &[(NOW_MS - 86_400_001, 1.0), (NOW_MS, 2.0), (NOW_MS + 600_001, 3.0), (i64::MAX, 4.0)],
            )],
            spans: vec![span(1, 1, NOW_MS), span(1, 2, NOW_MS - 86_400_001)],
            ..Batch::default()
        },
    );
    assert_eq!((counts.samples, counts.rejected_samples), (1, 3));
    assert_eq!(counts.rejected_series_indexes, [0, 0, 0]);
    assert_eq!((counts.spans, counts.rejected_spans), (1, 1));
    assert!(counts.reasons[0].contains("outside the retention period"), "{:?}", counts.reasons);
    assert!(counts.reasons[1].contains("in the future"), "{:?}", counts.reasons);
    let empty = SeriesBatch { labels: Labels::empty(), ..series("a", 1, &[(NOW_MS, 1.0)]) };
    assert_eq!(node.write(0, batch(vec![empty])).rejected_samples, 1);
}

#[test]
fn accepts_any_past_timestamp_without_retention() {
    let mut node = TestNode::with_config(|config| config.retention = RetentionPolicy::with_period_ms(None));
    let times = [-1_000_000_000_000, -1, 0, 1, NOW_MS];
    for t_ms in times {
        node.write(0, batch(vec![series("a", 1, &[(t_ms, t_ms as f64)])]));
    }
    node.store().flush().unwrap();
    node.store().maintain(NOW_MS).unwrap();
    node.reopen();
    assert_eq!(node.select(&[])[0].1.t_ms, times);
}

#[test]
fn inconsistent_batch_changes_nothing() {
    let node = TestNode::new();
    let store = node.store();
    let mut bytes = batch(vec![series("good", 1, &[(T0, 1.0)])]).encode();
    let bad = batch(vec![series("bad", 1, &[(T0, 1.0)])]).encode();
    // Put both series in one batch and give the second a wrong fingerprint, which follows the version, item
    // kind and flags.
    bytes.pop();
    let fingerprint_offset = bytes.len() + 2;
    bytes.extend_from_slice(&bad[1..]);
    bytes[fingerprint_offset] ^= 1;
    let view = BatchView::read(&bytes).unwrap();
    assert_eq!(view.series.len(), 2);
    let error = store.validate(ShardId(0), &Tenant::default(), view, NOW_MS).unwrap_err();
    assert!(matches!(&error, Error::Invalid(reason) if reason.contains("fingerprint")), "{error}");
    assert_eq!((store.stats().series, node.all_samples().len()), (0, 0));
    // The labels of a known series are ignored, because its fingerprint identifies it.
    node.write(0, batch(vec![series("good", 1, &[(T0, 1.0)])]));
    assert_eq!(floats(&node.all_samples()[&labels("good", 1)]), [(T0, 1.0)]);
}

#[test]
fn rejects_unknown_fingerprint_without_labels() {
    let node = TestNode::new();
    let mut out = BatchWriter::default();
    let samples = [Sample::float(T0, 7.0)];
    let data = SeriesData { samples: &samples, ..SeriesData::default() };
    out.push_known_series(labels("good", 1).fingerprint(), &data);
    let bytes = out.finish();
    let validate = || {
        let batch = BatchView::read(&bytes).unwrap();
        node.store().validate(ShardId(0), &Tenant::default(), batch, NOW_MS)
    };
    let error = validate().unwrap_err();
    assert!(matches!(error, Error::UnknownSeries(ShardId(0))), "{error}");
    assert_eq!((node.store().stats().series, node.all_samples().len()), (0, 0));
    node.write(0, batch(vec![series("good", 1, &[(T0 - 1, 1.0)])]));
    assert_eq!(validate().unwrap().counts.samples, 1);
}

#[test]
fn rejected_samples_need_no_labels() {
    let node =
        TestNode::with_config(|config| config.retention = RetentionPolicy::with_period_ms(Some(3_600_000)));
    let validated = |t_ms: &[i64]| {
        let samples: Vec<Sample> = t_ms.iter().map(|t_ms| Sample::float(*t_ms, 7.0)).collect();
        let mut out = BatchWriter::default();
        out.push_known_series(5, &SeriesData { samples: &samples, ..SeriesData::default() });
        let bytes = out.finish();
        node.store().validate(ShardId(0), &Tenant::default(), BatchView::read(&bytes).unwrap(), NOW_MS)
    };
    let old = NOW_MS - 4_000_000;
    let counts = validated(&[old, old + 1]).unwrap().counts;
    assert_eq!((counts.samples, counts.rejected_samples), (0, 2));
    assert!(counts.reasons[0].contains("retention"), "{:?}", counts.reasons);
    assert!(matches!(validated(&[old, NOW_MS]), Err(Error::UnknownSeries(_))));
}
