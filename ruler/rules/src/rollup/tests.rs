//! Tests that run the queries of roll-ups on in-memory series.

use proptest::prelude::*;
use tricord_model::{BucketSpan, STALE_NAN, TagInterval};
use tricord_promql::eval::{EvalOptions, NoRemoteParts, evaluate};
use tricord_promql::parser::{ParserOptions, parse};
use tricord_promql::value::EvalGrid;
use tricord_promqltest::MemoryStorage;
use tricord_series::histogram::expand_spans;

use super::*;
use crate::file::RuleGroup;
use crate::vector_element::samples_at_step;

const PERIOD_MS: i64 = 60_000;

/// Parses `NAME,LABEL=VALUE,…`.
fn labels(text: &str) -> Labels {
    Labels::from_pairs(text.split(',').map(|pair| pair.split_once('=').unwrap_or((METRIC_NAME, pair))))
}

/// Returns one sample every 20 seconds from time 0. `None` is a missed scrape.
fn floats(values: &[Option<f64>]) -> SeriesPoints {
    (0i64..).zip(values).filter_map(|(step, value)| Some(Sample::float(step * 20_000, (*value)?))).collect()
}

/// Like [`floats`], but parses the values. `_` is a missed scrape.
fn parse_floats(text: &str) -> SeriesPoints {
    let to_value = |word: &str| if word == "stale" { Some(STALE_NAN) } else { word.parse().ok() };
    floats(&text.split(' ').map(to_value).collect::<Vec<_>>())
}

fn storage(series: &[(&str, &str)]) -> MemoryStorage {
    let mut storage = MemoryStorage::default();
    series.iter().for_each(|(name, values)| storage.insert(&labels(name), &parse_floats(values)));
    storage
}

/// Starts period `number` of the rule `r` over the metric `m`.
fn start_period(fields: &str, number: i64) -> RollupAggregator {
    let group =
        RuleGroup::parse(&format!("{{name: g, rules: [{{rollup: r, selector: m, {fields}}}]}}")).unwrap();
    let rule = &group.scheduled_rules[0];
    RollupAggregator::new(rule, rule.rollup().unwrap(), number * PERIOD_MS..(number + 1) * PERIOD_MS)
}

fn run_period(storage: &MemoryStorage, fields: &str, number: i64) -> Result<RollupResult, String> {
    let mut aggregator = start_period(fields, number);
    let grid = EvalGrid::instant(aggregator.period.end);
    let mut options = EvalOptions::new(grid);
    options.lookback_ms = aggregator.rollup.lookback_ms;
    let run = |text: &str| {
        let expr = parse(text, &ParserOptions::default()).unwrap();
        samples_at_step(&evaluate(&expr, grid, storage, &NoRemoteParts, &options).unwrap().value, 0).unwrap()
    };

    for query in aggregator.queries() {
        aggregator.add_result(&query, run(&query.text), BTreeSet::new())?;
        let Some(mut search) = aggregator.start_gap_search(&query) else { continue };
        search.add_resumed(run(&search.resumed_query()));
        while let Some(round) = search.next_round() {
            round.iter().for_each(|text| search.add_previous(run(text)));
        }
        aggregator.add_gaps(&query, search, BTreeSet::new())?;
    }
    Ok(aggregator.finish())
}

#[track_caller]
fn check(storage: &MemoryStorage, fields: &str, number: i64, expected: &[(&str, f64)]) {
    let samples = run_period(storage, fields, number).unwrap().samples;
    let actual: BTreeMap<_, _> = samples.into_iter().map(|(labels, sample)| (labels, sample.value)).collect();
    let expected: BTreeMap<_, _> =
        expected.iter().map(|(name, value)| (labels(name), SampleValue::Float(*value))).collect();
    assert_eq!(actual, expected);
}

fn native_histograms(bucket_counts: &[[f64; 2]]) -> SeriesPoints {
    let to_sample = |(step, counts): (i64, &[f64; 2])| {
        let histogram = FloatHistogram {
            count: counts[0] + counts[1],
            sum: counts[0] + 2.0 * counts[1],
            positive_spans: vec![BucketSpan { offset: 0, length: 2 }],
            positive_buckets: counts.to_vec(),
            ..FloatHistogram::default()
        };
        Sample { t_ms: step * 20_000, start_ms: 0, value: SampleValue::Histogram(Arc::new(histogram)) }
    };
    (0i64..).zip(bucket_counts).map(to_sample).collect()
}

fn only_histogram(result: &RollupResult) -> &FloatHistogram {
    match result.samples.as_slice() {
        [(_, Sample { value: SampleValue::Histogram(histogram), .. })] => histogram,
        other => panic!("{other:?}"),
    }
}

#[test]
fn counter_increases_handle_resets_and_churn() {
    let storage = storage(&[
        ("m,job=a,pod=restarts", "10 20 30 40 2 4 6"),
        ("m,job=a,pod=leaves", "500 600 stale"),
        ("m,job=a,pod=joins", "_ _ _ _ 7000 8000 9000"),
        ("m,job=b,pod=idle", "5 5 5 5 5 5 5"),
    ]);
    check(&storage, "type: counter, by: [job]", 0, &[("r,job=a", 130.0), ("r,job=b", 0.0)]);
    check(&storage, "type: counter, without: [pod]", 1, &[("r,job=a", 2006.0), ("r,job=b", 0.0)]);
    check(&storage, "type: counter, by: [job]", 2, &[]);
    // The rule's labels replace those of the input before the series are summed.
    check(&storage, "type: counter, by: [job], labels: {job: all}", 0, &[("r,job=all", 130.0)]);
    check(&storage, "type: counter, labels: {job: all, pod: ''}", 0, &[("r,job=all", 130.0)]);
}

#[test]
fn gaps_are_bridged_with_any_lookback() {
    let storage = storage(&[
        ("m,pod=resumes", "10 stale _ _ _ _ _ 50 51 52"),
        ("m,pod=restarts", "300 _ _ _ _ _ _ _ _ 200"),
        ("m,pod=joins", "_ _ _ _ _ _ _ _ 7000 8000"),
    ]);
    for lookback in ["15m", "1m", "1s"] {
        check(&storage, &format!("type: counter, by: [], lookback: {lookback}"), 2, &[("r", 1242.0)]);
    }
}

#[test]
fn histogram_gap_of_a_week_is_bridged() {
    let number = 7 * 24 * 60;
    let mut points = native_histograms(&[[5.0, 5.0], [6.0, 7.0]]);
    points.t_ms[1] = number * PERIOD_MS + 1;
    let mut storage = MemoryStorage::default();
    storage.insert(&labels("m"), &points);

    let result = run_period(&storage, "type: histogram", number).unwrap();
    assert_eq!(only_histogram(&result).positive_buckets, [1.0, 2.0]);
}

#[test]
fn series_without_a_previous_sample_is_reported_unless_it_starts_at_zero() {
    let cases: [(i64, &str, &[&str]); 3] =
        [(7, "5 9", &[]), (9, "5 9", &[NEW_SERIES_NOTICE]), (9, "5 0", &[])];
    for (gap_days, values, expected) in cases {
        let number = gap_days * 24 * 60;
        let mut points = parse_floats(values);
        points.t_ms[1] = number * PERIOD_MS + 1;
        let mut storage = MemoryStorage::default();
        storage.insert(&labels("m"), &points);

        assert_eq!(run_period(&storage, "type: counter", number).unwrap().warnings, expected);
    }
}

#[test]
fn gauge_histogram_selects_and_groups_by_tags() {
    let timeline =
        |team: &str| vec![TagInterval { from_ms: i64::MIN, to_ms: i64::MAX, values: vec![team.into()] }];
    let tags = TagMapping {
        names: vec!["tag_team".into()],
        key_labels: vec!["job".into()],
        timelines: BTreeMap::from([
            (labels("job=cart"), timeline("shop")),
            (labels("job=db"), timeline("ops")),
        ]),
    };
    let mut aggregator = start_period("type: gauge, output: histogram, by: [tag_team]", 0);
    aggregator.rollup.matchers.push(Matcher::equal("tag_team", "shop"));
    aggregator.set_tags(Some(Arc::new(tags)));
    assert_eq!(aggregator.raw_selector(), Some(vec![Matcher::equal(METRIC_NAME, "m")]));

    for series in ["m,job=cart", "m,job=db", "m,job=other"] {
        aggregator.add_samples(&labels(series), &parse_floats("1 2")).unwrap();
    }
    let result = aggregator.finish();
    assert_eq!((&result.samples[0].0, only_histogram(&result).count), (&labels("r,tag_team=shop"), 2.0));
}

#[test]
fn every_period_is_audited_while_it_is_in_the_ledger() {
    for length_ms in [1_000, PERIOD_MS, 60 * PERIOD_MS] {
        let ages = 1..=InputLedger::max_age(length_ms) as i64;
        let audits = ages.filter(|n| InputLedger::is_audit_due(&(n * length_ms..(n + 1) * length_ms)));
        assert_eq!(audits.count(), 6);
    }
}

#[test]
fn classic_histogram_keeps_its_buckets() {
    let storage = storage(&[
        ("m_bucket,pod=a,le=1", "4 5 0 1"),
        ("m_bucket,pod=a,le=+Inf", "8 10 1 3"),
        ("m_bucket,pod=b,le=1", "0 0 0 10"),
        ("m_bucket,pod=b,le=+Inf", "0 0 0 10"),
        ("m_sum,pod=a", "20 25 2 5"),
        ("m_count,pod=a", "8 10 1 3"),
    ]);
    let expected = [("r_bucket,le=1", 12.0), ("r_bucket,le=+Inf", 15.0), ("r_sum", 10.0), ("r_count", 5.0)];
    check(&storage, "type: histogram, by: []", 0, &expected);
}

#[test]
fn native_histogram_increases_handle_resets() {
    let mut storage = MemoryStorage::default();
    storage.insert(&labels("m,pod=a"), &native_histograms(&[[5.0, 5.0], [6.0, 7.0], [1.0, 0.0], [2.0, 1.0]]));
    storage.insert(&labels("m,pod=b"), &native_histograms(&[[0.0, 10.0], [0.0, 30.0]]));
    let result = run_period(&storage, "type: histogram, by: []", 0).unwrap();
    let histogram = only_histogram(&result);
    assert_eq!((histogram.count, histogram.sum), (26.0, 49.0));
    assert_eq!(histogram.positive_buckets, [3.0, 23.0]);
    assert_eq!(histogram.counter_reset_hint, CounterResetHint::Unknown);
    assert_eq!(run_period(&storage, "type: gauge", 0).unwrap_err(), NOT_A_GAUGE_ERROR);
}

#[test]
fn gauge_statistics_exclude_the_start_of_the_period() {
    let storage = storage(&[("m,pod=a", "100 1 9 2 200"), ("m,pod=b", "_ -3 stale")]);
    let expected = [("r_min", -3.0), ("r_max", 9.0), ("r_sum", 9.0), ("r_count", 4.0)];
    check(&storage, "type: gauge, by: []", 0, &expected);
}

#[test]
fn gauge_becomes_a_histogram_of_its_values() {
    let mut aggregator = start_period("type: gauge, output: histogram, schema: 0, without: [pod]", 0);
    aggregator.add_samples(&labels("m,job=a,pod=a"), &parse_floats("0.1 0.2 1 2 stale")).unwrap();
    aggregator.add_samples(&labels("m,job=a,pod=b"), &parse_floats("1.5 100.1 0 -4 NaN")).unwrap();
    aggregator.add_samples(&labels("m,job=b"), &parse_floats("stale")).unwrap();
    let result = aggregator.finish();
    let histogram = only_histogram(&result);
    assert_eq!((&result.samples[0].0, result.samples[0].1.t_ms), (&labels("r,job=a"), PERIOD_MS));
    assert_eq!((histogram.count, histogram.zero_count, histogram.sum), (8.0, 1.0, 100.9));
    assert_eq!(
        expand_spans(&histogram.positive_spans, &histogram.positive_buckets),
        [(-3, 1.0), (-2, 1.0), (0, 1.0), (1, 2.0), (7, 1.0)]
    );
    assert_eq!(expand_spans(&histogram.negative_spans, &histogram.negative_buckets), [(2, 1.0)]);
    assert_eq!((histogram.validate(), histogram.positive_spans.len()), (Ok(()), 3));
    assert_eq!(result.warnings, [NOT_FINITE_WARNING]);
}

#[test]
fn rejects_input_of_another_type() {
    let summary = storage(&[("m,quantile=0.9", "1 2 3 4")]);
    for fields in ["type: counter, by: []", "type: histogram", "type: gauge, by: [job]"] {
        assert_eq!(run_period(&summary, fields, 0).unwrap_err(), QUANTILES_ERROR);
    }
    let mut aggregator = start_period("type: gauge, output: histogram, by: []", 0);
    let error = aggregator.add_samples(&labels("m,quantile=0.9"), &parse_floats("1")).unwrap_err().0;
    assert_eq!(error, QUANTILES_ERROR);
    assert_eq!(
        run_period(&storage(&[("m", "1 2")]), "type: histogram", 0).unwrap_err(),
        NOT_A_HISTOGRAM_ERROR
    );
}

#[test]
fn nan_does_not_reach_a_running_total() {
    let result = run_period(&storage(&[("m", "1 2 3 NaN")]), "type: counter", 0).unwrap();
    assert_eq!(result, RollupResult { samples: vec![], warnings: vec![NOT_FINITE_WARNING.to_owned()] });
}

#[test]
fn output_series_are_limited() {
    let (mut aggregator, points) = (start_period("type: gauge, output: histogram", 0), parse_floats("1"));
    let first_rejected = (0..=MAX_OUTPUT_SERIES)
        .find(|pod| aggregator.add_samples(&labels(&format!("m,pod={pod}")), &points).is_err());
    assert_eq!(first_rejected, Some(MAX_OUTPUT_SERIES));
}

#[test]
fn only_new_series_start_with_a_zero() {
    let increment = |name: &str, start_ms: i64, t_ms: i64, value: f64| {
        (labels(name), Sample { start_ms, ..Sample::float(t_ms, value) })
    };
    let (new, old) = (increment("new", 20, 30, 1.0), increment("old", 20, 30, 2.0));
    let samples = add_zero_increments(vec![new.clone(), old.clone()], &[labels("old")].into(), 10);
    assert_eq!(samples, [increment("new", 10, 20, 0.0), new, old]);
}

#[test]
fn late_samples_revise_their_period_and_all_later_periods() {
    let ledger = InputLedger {
        sample_counts: vec![4, 1, 4, 4],
        revisions: vec![0, 0, 1, 0],
        ..InputLedger::default()
    };
    assert_eq!(ledger.advance(&[4, 4, 1, 3], 3).revisions, [0, 0, 0, 1]);

    let next = ledger.advance(&[5, 4, 2], 3);
    assert_eq!(next.sample_counts, [5, 4, 2, 4]);
    assert_eq!(next.revisions, [1, 1, 1, 1]);
}

#[test]
fn balance_of_histograms_has_only_the_uncounted_observations() {
    let increments = |counts: [f64; 2]| {
        Increments::from([(labels("r"), native_histograms(&[counts]).get(0).unwrap().value)])
    };

    // The second period has counted part of the increase that late samples move to the first.
    let mut balance = IncrementBalance::default();
    balance.add_period(increments([5.0, 4.0]), &Increments::new());
    balance.add_period(increments([1.0, 1.0]), &increments([3.0, 4.0]));

    let mut output = Increments::new();
    balance.settle(&mut output);
    assert_eq!(output, increments([3.0, 1.0]));
}

#[test]
fn negative_correction_offsets_only_later_corrections() {
    let check = |to_value: fn(f64) -> SampleValue| {
        let increments = |count| Increments::from([(labels("r"), to_value(count))]);
        let mut balance = IncrementBalance::default();

        // The corrections are -5, 2, 4 and 1, and each period has its own increase of 10.
        for (revised, expected) in [(4.0, 10.0), (11.0, 10.0), (13.0, 11.0), (10.0, 11.0)] {
            let mut output = increments(10.0);
            balance.add_period(increments(revised), &increments(9.0));
            balance.settle(&mut output);
            assert_eq!(output, increments(expected));
        }
    };

    check(SampleValue::Float);
    check(|count| native_histograms(&[[count, count]]).get(0).unwrap().value);
}

#[test]
fn ledger_records_a_deletion_until_its_period_is_too_old() {
    let mut ledger = InputLedger::default().advance(&[4], 2);
    for expected in [Some(1), Some(2), None] {
        ledger = ledger.advance(&[3, 3], 2);
        assert_eq!(ledger.deletion_age, expected);
    }
}

#[test]
fn only_deletes_of_the_input_metric_and_time_range_matter() {
    let aggregator = start_period("type: histogram", 1);
    for (label, value, start_ms, expected) in [
        (METRIC_NAME, "m_bucket", 0, true),
        ("pod", "a", 0, true),
        (METRIC_NAME, "other", 0, false),
        (METRIC_NAME, "m", 11, false),
    ] {
        let selectors = vec![vec![Matcher::equal(label, value)]];
        let deletion = DeletionSpec { selectors, end_ms: 10, ..DeletionSpec::default() };
        assert_eq!(aggregator.may_lose_input(&deletion, start_ms), expected, "{value}");
    }
}

proptest! {
    /// Random values include resets at every position relative to the periods.
    #[test]
    fn increments_add_up_to_the_increase_of_the_input(
        values in proptest::collection::vec(proptest::option::of(0u8..20), 1..30),
        fields in prop::sample::select(vec!["type: counter", "type: counter, lookback: 1s"]),
    ) {
        let points = floats(&values.iter().map(|value| value.map(f64::from)).collect::<Vec<_>>());
        let step_increase = |pair: &[f64]| if pair[1] < pair[0] { pair[1] } else { pair[1] - pair[0] };
        let expected: f64 = points.floats.windows(2).map(step_increase).sum();
        let mut storage = MemoryStorage::default();
        storage.insert(&labels("m"), &points);
        let samples: SeriesPoints = (0..10)
            .flat_map(|number| run_period(&storage, fields, number).unwrap().samples)
            .map(|(_, sample)| sample)
            .collect();
        prop_assert_eq!(samples.floats.iter().sum::<f64>(), expected);
    }
}
