//! Compares queries over downsampled series with the same queries over their raw samples.

use std::sync::Arc;

use proptest::prelude::*;
use tricord_model::time_units::{HOUR_MS, MINUTE_MS};
use tricord_model::{BucketSpan, CounterResetHint, FloatHistogram, STALE_NAN, Sample, SampleValue, is_stale};

use super::*;
use crate::eval::{EvalOptions, NoRemoteParts, evaluate};
use crate::parser::{ParserOptions, parse};
use crate::storage::{SelectRequest, Storage, StorageError, set_reset_hints};
use crate::value::{Annotations, EvalGrid, QueryValue, is_absent};

/// Series that every selector reads in full.
#[derive(Clone)]
struct TestSeries(Vec<(Labels, SeriesPoints)>);

impl Storage for TestSeries {
    fn select(&self, _: &SelectRequest<'_>) -> Result<Vec<(Labels, SeriesPoints)>, StorageError> {
        let mut series = self.0.clone();
        series.iter_mut().for_each(|(_, points)| set_reset_hints(points));
        Ok(series)
    }
}

impl TestSeries {
    fn new(name: &str, samples: impl IntoIterator<Item = Sample>) -> Self {
        Self(vec![(Labels::from_pairs([("__name__", name)]), samples.into_iter().collect())])
    }

    fn downsampled(&self, minutes: i64, before_ms: i64) -> Self {
        let cutoffs =
            [DownsamplingCutoff { matchers: Arc::default(), interval_ms: minutes * MINUTE_MS, before_ms }];
        let (mut series, mut resets) = (self.0.clone(), BucketResets::default());
        series.iter().for_each(|(labels, points)| resets.add(labels, points));
        series.iter_mut().for_each(|(labels, points)| downsample(labels, points, &cutoffs, &resets));
        Self(series)
    }

    fn evaluate(&self, query: &str, grid: EvalGrid) -> (Vec<Option<f64>>, Annotations) {
        let expr = parse(query, &ParserOptions::default()).unwrap();
        let result = evaluate(&expr, grid, self, &NoRemoteParts, &EvalOptions::new(grid)).unwrap();
        let QueryValue::Vector(columns) = result.value else { panic!("{query} returned no vector") };
        let value =
            |step: usize| columns.first().map(|column| column.floats[step]).filter(|v| !is_absent(*v));
        ((0..grid.steps()).map(value).collect(), result.annotations)
    }

    fn values(&self, query: &str, grid: EvalGrid) -> Vec<Option<f64>> {
        self.evaluate(query, grid).0
    }

    /// Returns the first series in a form that compares stale markers as equal.
    fn debug_text(&self) -> String {
        format!("{:?}", self.0[0].1)
    }
}

fn grid(start_ms: i64, end_ms: i64, step_ms: i64) -> EvalGrid {
    EvalGrid { start_ms, end_ms, step_ms }
}

/// Returns a sample every 15 seconds for `hours`.
fn scraped(hours: i64, value: impl Fn(i64) -> f64) -> impl Iterator<Item = Sample> {
    (0..hours * 240).map(move |n| Sample::float(n * 15_000 + 1_234, value(n)))
}

fn assert_close(found: &[Option<f64>], expected: &[Option<f64>], tolerance: f64) {
    assert_eq!(found.len(), expected.len());
    for (found, expected) in found.iter().zip(expected) {
        let (found, expected) = (found.unwrap(), expected.unwrap());
        assert!((found - expected).abs() <= expected.abs() * tolerance, "{found} differs from {expected}");
    }
}

/// Generates up to two hours of samples with gaps, stale markers and timestamps on interval edges. A counter
/// grows by the generated values, and is reset occasionally.
fn any_samples(is_counter: bool) -> impl Strategy<Value = Vec<Sample>> {
    let step_ms = prop_oneof![40 => Just(15_000i64), 1 => Just(7_500i64), 1 => Just(420_000i64)];
    prop::collection::vec((step_ms, 0u32..1000, 0u32..40), 1..300).prop_map(move |steps| {
        let (mut t_ms, mut total) = (0, 0.0);
        let sample = |(step_ms, value, event): (i64, u32, u32)| {
            t_ms += step_ms;
            total = f64::from(value) + if is_counter && event != 0 { total } else { 0.0 };
            Sample::float(t_ms, if event == 1 { STALE_NAN } else { total })
        };
        steps.into_iter().map(sample).collect()
    })
}

/// Returns the total increase at each sample of a counter.
fn running_increase(points: &SeriesPoints) -> Vec<(i64, f64)> {
    let (mut previous, mut total) = (0.0, 0.0);
    let live = points.t_ms.iter().zip(&points.floats).filter(|(_, value)| !is_stale(**value));
    live.map(|(t_ms, value)| {
        total += if *value < previous { *value } else { value - previous };
        previous = *value;
        (*t_ms, total)
    })
    .collect()
}

proptest! {
    #[test]
    fn aligned_gauge_queries_equal_raw_results(samples in any_samples(false), cutoff in 1i64..30) {
        let raw = TestSeries::new("temperature", samples);
        let downsampled = raw.downsampled(5, cutoff * 5 * MINUTE_MS);
        let steps = grid(0, 3 * HOUR_MS, 5 * MINUTE_MS);
        for function in ["min", "max", "sum", "count", "avg", "last"] {
            for range in ["5m", "1h"] {
                let query = format!("{function}_over_time(temperature[{range}])");
                prop_assert_eq!(downsampled.values(&query, steps), raw.values(&query, steps), "{}", query);
            }
        }
        prop_assert_eq!(downsampled.values("temperature", steps), raw.values("temperature", steps));
    }

    #[test]
    fn totals_do_not_depend_on_the_name(
        samples in any::<bool>().prop_flat_map(any_samples),
        name in prop::sample::select(vec!["requests_sum", "jobs_done"]),
    ) {
        let raw = TestSeries::new(name, samples);
        let (downsampled, end) = (raw.downsampled(10, 100 * HOUR_MS), EvalGrid::instant(100 * HOUR_MS));
        for function in ["sum", "count", "avg", "max"] {
            let query = format!("{function}_over_time({name}[100h])");
            prop_assert_eq!(downsampled.values(&query, end), raw.values(&query, end), "{}", query);
        }
        let query = format!("increase({name}[100h] anchored)");
        let (increase, annotations) = downsampled.evaluate(&query, end);
        if annotations.warnings.is_empty() {
            prop_assert_eq!(increase, raw.values(&query, end));
        } else {
            let pairs = raw.0[0].1.floats.windows(2);
            let small_decreases = pairs.filter(|pair| pair[1] < pair[0] && pair[1] * 2.0 > pair[0]).count();
            prop_assert!(name == "jobs_done" && small_decreases >= 4, "only noise may lose its increase");
        }
    }

    #[test]
    fn increase_between_kept_samples_is_exact(samples in any_samples(true)) {
        let raw = TestSeries::new("requests_total", samples);
        let downsampled = raw.downsampled(5, 100 * HOUR_MS);
        let (all, kept) = (running_increase(&raw.0[0].1), running_increase(&downsampled.0[0].1));
        prop_assert!(kept.iter().all(|sample| all.contains(sample)));
        for pair in kept.windows(3).step_by(5) {
            let ((start_ms, start), (end_ms, end)) = (pair[0], pair[2]);
            let query = format!("increase(requests_total[{}ms])", end_ms - start_ms);
            prop_assert_eq!(downsampled.values(&query, EvalGrid::instant(end_ms)), [Some(end - start)]);
        }
        let (query, end) = ("resets(requests_total[100h])", EvalGrid::instant(100 * HOUR_MS));
        prop_assert_eq!(downsampled.values(query, end), raw.values(query, end));
    }

    #[test]
    fn result_does_not_depend_on_the_stored_resolution(
        (is_counter, samples) in any::<bool>().prop_flat_map(|is_counter| (Just(is_counter), any_samples(is_counter))),
        stored_minutes in prop::sample::select(vec![1i64, 5, 10]),
        stored_cutoff in 0i64..12,
    ) {
        let raw = TestSeries::new(if is_counter { "requests_total" } else { "temperature" }, samples);
        let stored = raw.downsampled(stored_minutes, stored_cutoff * 10 * MINUTE_MS);
        let (from_stored, from_raw) = (stored.downsampled(10, 2 * HOUR_MS), raw.downsampled(10, 2 * HOUR_MS));
        let dropped = |series: &TestSeries| series.0[0].1.downsampling.clone().map(|info| info.dropped);
        prop_assert_eq!(&from_stored.0[0].1.t_ms, &from_raw.0[0].1.t_ms);
        prop_assert_eq!(dropped(&from_stored), dropped(&from_raw));
        prop_assert_eq!(from_raw.downsampled(10, 2 * HOUR_MS).debug_text(), from_raw.debug_text());
        prop_assert_eq!(from_raw.downsampled(1, 2 * HOUR_MS).debug_text(), from_raw.debug_text());
    }
}

#[test]
fn counter_rate_is_accurate_on_both_sides_of_the_cutoff() {
    let raw = TestSeries::new("requests_total", scraped(6, |n| (n % 500 * 30 + n % 7) as f64));
    let downsampled = raw.downsampled(5, 3 * HOUR_MS);
    assert!(downsampled.0[0].1.t_ms.partition_point(|t_ms| *t_ms < 3 * HOUR_MS) <= 3 * 24 + 2);
    let (hourly, steps) = ("rate(requests_total[1h])", grid(HOUR_MS + 7_000, 5 * HOUR_MS, 420_000));
    assert_close(&downsampled.values(hourly, steps), &raw.values(hourly, steps), 0.01);

    let (short, annotations) =
        downsampled.evaluate("rate(requests_total[10s])", grid(60_000, HOUR_MS, 50_000));
    assert!(short.iter().all(|rate| rate.is_some_and(|rate| (1.5..2.5).contains(&rate))), "{short:?}");
    assert_eq!(Vec::from_iter(annotations.infos), ["PromQL info: data is downsampled to a resolution of 5m"]);
    assert!(annotations.warnings.is_empty());

    let recent = grid(4 * HOUR_MS, 5 * HOUR_MS, MINUTE_MS);
    assert_eq!(downsampled.evaluate(hourly, recent), raw.evaluate(hourly, recent));
}

#[test]
fn lookback_covers_dropped_samples_but_not_the_end_of_a_series() {
    let downsampled = TestSeries::new("up", scraped(1, |_| 1.0)).downsampled(10, 2 * HOUR_MS);
    for query in ["up", "max_over_time(up[1m])", "avg_over_time(up[1m])"] {
        let values = downsampled.values(query, grid(MINUTE_MS, HOUR_MS, MINUTE_MS));
        assert_close(&values, &[Some(1.0); 60], 1e-12);
    }
    assert_eq!(downsampled.values("absent_over_time(up[1m])", EvalGrid::instant(5 * MINUTE_MS)), [None]);
    assert_eq!(downsampled.values("up", EvalGrid::instant(HOUR_MS + 5 * MINUTE_MS)), [None]);
}

#[test]
fn outages_keep_their_length() {
    let flapping = TestSeries::new("up", scraped(2, |n| f64::from(n % 7 != 2 && n % 120 >= 9)));
    let noisy =
        TestSeries::new("up", scraped(2, |n| if n % 120 / 3 == 8 { 0.0 } else { (1 + n * n % 101) as f64 }));
    let (query, end) = ("count_over_time((up == 0)[2h:15s])", EvalGrid::instant(2 * HOUR_MS));
    for raw in [flapping, noisy] {
        assert_close(&raw.downsampled(10, 2 * HOUR_MS).values(query, end), &raw.values(query, end), 0.0);
    }
}

#[test]
fn data_without_sums_or_reset_corrections_warns_at_any_resolution() {
    for (name, function) in [("requests_sum", "sum_over_time"), ("jobs_done", "increase")] {
        let mut stored = TestSeries::new(name, scraped(1, |n| (n % 6) as f64)).downsampled(5, HOUR_MS);
        let info = stored.0[0].1.downsampling.as_mut().unwrap();
        info.dropped.retain(|_| !is_counter_name(name));
        info.dropped.iter_mut().for_each(|dropped| dropped.reset_correction = None);

        for series in [stored.downsampled(10, HOUR_MS), stored] {
            let (_, annotations) =
                series.evaluate(&format!("{function}({name}[1h])"), EvalGrid::instant(HOUR_MS));
            assert_eq!(annotations.warnings.len(), 1, "{function}({name})");
        }
    }
}

#[test]
fn noise_keeps_only_its_extremes_but_a_crash_loop_keeps_its_increase() {
    let (query, end) = ("increase(m[1h] anchored)", EvalGrid::instant(HOUR_MS));
    let noise = TestSeries::new("m", scraped(1, |n| (1_000 - n) as f64)).downsampled(5, HOUR_MS);
    let points = &noise.0[0].1;
    assert_eq!(points.len(), 2 * 12);
    assert_eq!(DroppedSamples::to_records(&points.downsampling.as_ref().unwrap().dropped).len(), 12);
    assert_eq!(noise.evaluate(query, end).1.warnings.len(), 1);

    let crash_loop = TestSeries::new("m", scraped(1, |n| (n % 3 * 100 + n % 11) as f64));
    let (increase, annotations) = crash_loop.downsampled(5, HOUR_MS).evaluate(query, end);
    assert_eq!(increase, crash_loop.values(query, end));
    assert!(annotations.warnings.is_empty());
}

#[test]
fn unknown_resets_stay_visible_at_a_longer_interval() {
    // The first sample is the minimum, the last is the maximum, and all decreases are between them.
    let raw = TestSeries::new("jobs_done", scraped(1, |n| (n % 40 * 10 + n % 2 * 15) as f64));
    let mut stored = raw.downsampled(1, HOUR_MS);
    let info = stored.0[0].1.downsampling.as_mut().unwrap();
    info.dropped =
        vec![DroppedSamples { first_ms: 1_234, last_ms: 46_234, count: 1, ..DroppedSamples::default() }];

    let end = EvalGrid::instant(10 * MINUTE_MS);
    let (_, annotations) = stored.downsampled(10, HOUR_MS).evaluate("increase(jobs_done[10m])", end);
    assert_eq!(annotations.warnings.len(), 1);
}

#[test]
fn reset_corrections_change_no_sum_or_count_of_the_records() {
    let downsampled = TestSeries::new("jobs_done", scraped(1, |n| (n % 6) as f64)).downsampled(5, HOUR_MS);
    let intervals = &downsampled.0[0].1.downsampling.as_ref().unwrap().dropped;
    let records = DroppedSamples::to_records(intervals);
    let totals =
        |all: &[DroppedSamples]| all.iter().fold((0, 0.0), |(n, sum), one| (n + one.count, sum + one.sum));

    assert!(records.len() > intervals.len());
    assert_eq!(totals(&records), totals(intervals));
    assert_eq!(DroppedSamples::from_records(&records), *intervals);
}

#[test]
fn approximate_functions_warn() {
    for (name, function, is_approximate) in [
        ("temperature", "stddev_over_time", true),
        ("temperature", "absent_over_time", true),
        ("temperature", "avg_over_time", false),
        ("requests_total", "avg_over_time", false),
        ("requests_total", "min_over_time", true),
        ("requests_total", "irate", true),
        ("requests_total", "increase", false),
    ] {
        let downsampled = TestSeries::new(name, scraped(1, |n| n as f64)).downsampled(5, HOUR_MS);
        let (_, annotations) =
            downsampled.evaluate(&format!("{function}({name}[1h])"), EvalGrid::instant(HOUR_MS));
        let warning = format!("PromQL warning: {function} is approximate over downsampled data");
        assert_eq!(annotations.warnings.contains(&warning), is_approximate, "{function}({name})");
    }
}

#[test]
fn classic_buckets_keep_the_same_timestamps() {
    // The process restarts at sample 310. The lowest bucket is empty until then, so it shows no reset.
    let since_start = |n: i64| (n % 310) as f64;
    let bucket = |le: &str, value: &dyn Fn(i64) -> f64| {
        let labels = Labels::from_pairs([("__name__", "latency_bucket"), ("le", le)]);
        (labels, scraped(2, value).collect::<SeriesPoints>())
    };
    let raw = TestSeries(vec![
        bucket("+Inf", &|n| since_start(n) * 100.0),
        bucket("0.1", &|n| if n < 310 { 0.0 } else { since_start(n) }),
        bucket("1", &|n| since_start(n) * 95.0),
    ]);
    let downsampled = raw.downsampled(5, 2 * HOUR_MS);
    assert!(downsampled.0.iter().all(|(_, points)| points.t_ms == downsampled.0[0].1.t_ms));
    assert_eq!(downsampled.0[0].1.len(), 2 * 24 + 2);
    let (query, steps) =
        ("histogram_quantile(0.9, rate(latency_bucket[1h]))", grid(HOUR_MS, 2 * HOUR_MS, 420_000));
    assert_close(&downsampled.values(query, steps), &raw.values(query, steps), 0.01);
}

#[test]
fn native_histograms_keep_resets_and_quantiles() {
    let sample = |sample: Sample| {
        let n = (sample.t_ms / 15_000 % 310) as f64;
        let histogram = FloatHistogram {
            count: n * 10.0,
            sum: n * 25.0,
            positive_spans: vec![BucketSpan { offset: 0, length: 3 }],
            positive_buckets: vec![n * 5.0, n * 3.0, n * 2.0],
            ..FloatHistogram::default()
        };
        Sample { value: SampleValue::Histogram(Arc::new(histogram)), ..sample }
    };
    let raw = TestSeries::new("latency", scraped(2, |_| 0.0).map(sample));
    let downsampled = raw.downsampled(5, 2 * HOUR_MS);
    assert_eq!(downsampled.0[0].1.histograms.len(), 2 * 24 + 2);
    let steps = grid(HOUR_MS, 2 * HOUR_MS - MINUTE_MS, 420_000);
    for query in [
        "histogram_quantile(0.9, rate(latency[1h]))",
        "histogram_quantile(0.9, rate(latency[1m]))",
        "histogram_count(increase(latency[1h]))",
    ] {
        assert_close(&downsampled.values(query, steps), &raw.values(query, steps), 0.01);
    }
}

#[test]
fn gauge_histograms_keep_their_totals_and_spikes() {
    let sample = |sample: Sample| {
        let histogram = FloatHistogram {
            counter_reset_hint: CounterResetHint::Gauge,
            count: 10.0,
            positive_spans: vec![BucketSpan {
                offset: if sample.t_ms / 15_000 == 90 { 4 } else { 0 },
                length: 1,
            }],
            positive_buckets: vec![10.0],
            ..FloatHistogram::default()
        };
        Sample { value: SampleValue::Histogram(Arc::new(histogram)), ..sample }
    };
    let downsampled = TestSeries::new("latency", scraped(1, |_| 0.0).map(sample)).downsampled(5, HOUR_MS);

    let value = |query: &str| downsampled.values(query, EvalGrid::instant(HOUR_MS));
    assert_eq!(value("histogram_count(sum_over_time(latency[1h]))"), [Some(2400.0)]);
    assert_close(&value("histogram_quantile(1, sum_over_time(latency[1h]))"), &[Some(16.0)], 1e-9);
}

#[test]
fn rewritten_intervals_are_exact_or_warn() {
    let value = |n: i64| (n * n % 101 + n * 200) as f64;
    let steps = grid(HOUR_MS, HOUR_MS, HOUR_MS);
    let rewrite = |stored: &TestSeries, samples: Vec<Sample>| {
        let (labels, kept) = &stored.0[0];
        let mut all: Vec<Sample> = kept.iter().chain(samples).collect();
        all.sort_by_key(|sample| sample.t_ms);
        all.dedup_by_key(|sample| sample.t_ms);

        let mut merged: SeriesPoints = all.into_iter().collect();
        add_downsampling(&mut merged, &kept.t_ms, *kept.downsampling.clone().unwrap());
        TestSeries(vec![(labels.clone(), merged)])
    };

    for name in ["temperature", "requests_total"] {
        let query = format!("sum_over_time({name}[1h])");
        let raw = TestSeries::new(name, scraped(1, value));
        let check = |series: &TestSeries, is_exact: bool| {
            let (values, annotations) = series.evaluate(&query, steps);
            assert_eq!(annotations.warnings.is_empty(), is_exact, "{name}: {annotations:?}");
            assert!(!is_exact || values == raw.values(&query, steps), "{name}: {values:?}");
        };

        let stored = raw.downsampled(5, HOUR_MS);
        check(&rewrite(&stored, scraped(1, value).collect()), true);
        check(&rewrite(&stored, scraped(1, |n| value(n) + 1.0).collect()), false);

        let partial = rewrite(&stored, scraped(1, value).take(10).collect());
        check(&partial, false);
        assert_eq!(partial.values(&query, steps), raw.values(&query, steps), "{name}");
        check(&partial.downsampled(10, HOUR_MS), false);
        check(&rewrite(&partial, scraped(1, value).collect()), true);

        // Two retention classes can each have a downsampled copy.
        let mut twice = stored.clone();
        let kept = &stored.0[0].1;
        add_downsampling(&mut twice.0[0].1, &kept.t_ms, *kept.downsampling.clone().unwrap());
        check(&twice, false);
    }
}

#[test]
fn partly_deleted_intervals_warn() {
    for name in ["temperature", "requests_total"] {
        // The delete leaves only the last sample of the first interval.
        let mut series = TestSeries::new(name, scraped(1, |n| n as f64)).downsampled(5, HOUR_MS);
        let points = &mut series.0[0].1;
        let mut info = points.downsampling.take().unwrap();
        points.retain_range(MINUTE_MS, HOUR_MS);
        restrict_and_mark(&mut info, &points.t_ms);
        points.downsampling = Some(info);

        for series in [series.downsampled(10, HOUR_MS), series] {
            for function in ["sum", "count", "max"] {
                let query = format!("{function}_over_time({name}[10m])");
                let warns = |end_ms: i64| {
                    !series.evaluate(&query, grid(end_ms, end_ms, HOUR_MS)).1.warnings.is_empty()
                };
                assert_eq!([10 * MINUTE_MS, 20 * MINUTE_MS].map(warns), [true, false], "{query}");
            }
        }
    }
}
