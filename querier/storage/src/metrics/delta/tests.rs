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

/// Adds increments of one, given as start and end in seconds, and checks the time and value of each baseline.
#[track_caller]
fn check_baselines(intervals: &[(i64, i64)], expected: &[(i64, f64)]) {
    let mut state = None;
    let mut baselines = Vec::new();
    for (start_s, end_s) in intervals {
        let increment = point(start_s * 1000, end_s * 1000, 1.0);
        baselines.extend(baseline(state.as_ref(), &increment));
        add_increment(&mut state, &increment);
    }

    let start_ms = intervals[0].0 * 1000;
    let expected: Vec<_> = expected.iter().map(|(t_s, value)| point(start_ms, t_s * 1000, *value)).collect();
    assert_eq!(baselines, expected);
}

#[test]
fn increment_after_a_silence_gets_a_baseline() {
    check_baselines(&[(40, 100), (1240, 1300), (2440, 2500)], &[(40, 0.0), (1240, 1.0), (2440, 2.0)]);
    check_baselines(&[(90, 100), (110, 120)], &[(90, 0.0), (110, 1.0)]);
    check_baselines(&[(0, 100), (0, 1300)], &[(85, 0.0), (1285, 1.0)]);
    check_baselines(&[(40, 100), (100, 1300)], &[(40, 0.0), (1285, 1.0)]);
}

#[test]
fn regular_late_and_repeated_increments_get_no_baseline() {
    check_baselines(&[(40, 100), (101, 160), (160, 220), (160, 220), (10, 20)], &[(40, 0.0)]);
    check_baselines(&[(0, 100), (0, 160), (0, 220)], &[(85, 0.0)]);
    check_baselines(&[(100, 700), (700, 1301), (1301, 1900)], &[(685, 0.0)]);
    assert_eq!(baseline(None, &point(10, 20, tricord_model::STALE_NAN)), None);
}

#[test]
fn baseline_of_a_histogram_is_empty_and_then_the_total() {
    let histogram = |count: f64| {
        SampleValue::Histogram(Arc::new(FloatHistogram {
            count,
            positive_spans: vec![BucketSpan { offset: 1, length: 1 }],
            positive_buckets: vec![count],
            ..FloatHistogram::default()
        }))
    };
    let increment = |t_ms: i64| Sample { t_ms, start_ms: t_ms - 60_000, value: histogram(2.0) };

    let empty = SampleValue::Histogram(Arc::default());
    assert_eq!(baseline(None, &increment(100_000)).unwrap().value, empty);

    let mut state = None;
    add_increment(&mut state, &increment(100_000));
    assert_eq!(baseline(state.as_ref(), &increment(900_000)).unwrap().value, histogram(2.0));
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
