//! Tests for the conversion of delta samples to cumulative totals.

mod accuracy;

use tricord_model::BucketSpan;

use super::*;

fn point(start_ms: i64, t_ms: i64, value: f64) -> Sample {
    Sample { t_ms, start_ms, value: SampleValue::Float(value) }
}

fn count_period(
    previous: Option<DeltaState>,
    increment: &SampleValue,
    now_ms: i64,
    period_ms: u64,
) -> (DeltaState, Vec<Sample>) {
    let mut samples = Vec::new();
    let state = add_period_count(previous, increment, now_ms, period_ms, &mut samples);
    (state, samples)
}

#[test]
fn increments_count_once_in_any_order() {
    let mut state = None;
    assert_eq!(add_increment(&mut state, &point(10, 20, 1.0)), DeltaOutcome::Total(point(10, 20, 1.0)));
    assert_eq!(add_increment(&mut state, &point(30, 40, 2.5)), DeltaOutcome::Total(point(10, 40, 3.5)));
    assert_eq!(add_increment(&mut state, &point(30, 40, 2.5)), DeltaOutcome::Duplicate);
    assert_eq!(add_increment(&mut state, &point(20, 30, 4.0)), DeltaOutcome::Late);
    assert_eq!(add_increment(&mut state, &point(20, 30, 4.0)), DeltaOutcome::Duplicate);
    assert_eq!(state.as_mut().map(DeltaState::reemit_total), Some(point(10, 41, 7.5)));
    assert_eq!(add_increment(&mut state, &point(40, 50, 1.0)), DeltaOutcome::Total(point(10, 50, 8.5)));
    assert!(matches!(add_increment(&mut state, &point(40, 50, 9.0)), DeltaOutcome::Rejected(_)));
}

#[test]
fn period_count_starts_at_zero_with_increasing_timestamps() {
    let one = SampleValue::Float(1.0);
    let (state, samples) = count_period(None, &one, 100, 15);
    assert_eq!(samples, [point(85, 85, 0.0), point(85, 100, 1.0)]);
    let (state, samples) = count_period(Some(state), &one, 90, 15);
    assert_eq!(samples, [point(85, 101, 2.0)], "the clock went back");
    assert_eq!(state_after_entry(None, &samples, &[]), Some(state));
}

#[test]
fn resumed_total_is_padded_with_previous_value() {
    let one = SampleValue::Float(1.0);
    let padding_offsets = |gap_ms: i64, period_ms| {
        let (state, _) = count_period(None, &one, 1000, 15);
        let (state, samples) = count_period(Some(state), &one, 1000 + gap_ms, period_ms);
        assert_eq!(samples.last(), Some(&point(985, 1000 + gap_ms, 2.0)));
        assert_eq!(state_after_entry(None, &samples, &[]), Some(state));
        let padding = samples.split_last().unwrap().1;
        assert!(padding.iter().all(|sample| *sample == point(985, sample.t_ms, 1.0)), "{samples:?}");
        padding.iter().map(|sample| sample.t_ms - 1000).collect::<Vec<_>>()
    };
    // A period that runs slightly long causes no padding.
    assert_eq!((padding_offsets(15, 15), padding_offsets(29, 15)), (vec![], vec![]));
    assert_eq!((padding_offsets(30, 15), padding_offsets(50, 15)), (vec![15], vec![20, 35]));
    assert_eq!(padding_offsets(100_000, 15), [99_955, 99_970, 99_985]);
    assert_eq!((padding_offsets(9, 0), padding_offsets(9, u64::MAX)), (vec![6, 7, 8], vec![]));
}

#[test]
fn histogram_sum_uses_coarser_schema() {
    let histogram = |schema: i32, offset: i32, buckets: &[f64]| {
        SampleValue::Histogram(Arc::new(FloatHistogram {
            schema,
            count: buckets.iter().sum(),
            positive_spans: vec![BucketSpan { offset, length: buckets.len() as u32 }],
            positive_buckets: buckets.to_vec(),
            ..FloatHistogram::default()
        }))
    };
    // Buckets 1 and 2 of schema 1 map to bucket 1 of schema 0. Buckets 3 and 4 map to bucket 2.
    let sum = sum_values(&histogram(1, 1, &[1.0, 2.0, 4.0]), &histogram(0, 2, &[8.0])).unwrap();
    assert_eq!(sum, histogram(0, 1, &[3.0, 12.0]));
}
