//! Compares queries over running totals with a ledger of the raw observations, while scales and bounds change.

use std::collections::BTreeMap;

use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use tricord_model::time_units::MINUTE_MS;
use tricord_model::{CUSTOM_BUCKETS_SCHEMA, Labels, SeriesPoints};
use tricord_promql::eval::{EvalOptions, NoRemoteParts, evaluate};
use tricord_promql::parser::{ParserOptions, parse};
use tricord_promql::storage::{SelectRequest, Storage, StorageError, set_reset_hints};
use tricord_promql::value::{EvalGrid, QueryValue, SeriesColumn};
use tricord_series::histogram::build_spans;

use super::*;

const PERIODS: usize = 90;
/// The number of periods that a query covers.
const RANGE_PERIODS: usize = 5;
/// A period may affect the resolution of a total for this many periods with nonzero values.
const RECOVERY_PERIODS: usize = 8;

/// The observations of one minute, and the sender's bounds unless its histogram is exponential.
struct Period {
    values: Vec<f64>,
    bounds: Option<Vec<f64>>,
}

/// Generates phases that differ in their bounds, and in the number and distribution of their values.
fn generate_ledger(rng: &mut StdRng, has_bounds: bool) -> Vec<Period> {
    let mut ledger = Vec::new();
    while ledger.len() < PERIODS {
        let inner = [1.0, 10.0, 100.0, 125.0, 135.0, 150.0, 200.0, 1000.0];
        let mut bounds = vec![0.0];
        bounds.extend(inner.into_iter().filter(|_| rng.random_bool(0.6)));
        bounds.push(1e9);

        let count = [0, 1, 100, 100][rng.random_range(0..4usize)];
        let (center, octaves): (f64, f64) =
            [(0.0, 1.0), (135.0, 0.1), (135.0, 2.0), (20.0, 15.0)][rng.random_range(0..4usize)];
        for _ in 0..[1, 3, 30][rng.random_range(0..3usize)] {
            let values = (0..count).map(|_| center * rng.random_range(-octaves..octaves).exp2()).collect();
            ledger.push(Period { values, bounds: has_bounds.then(|| bounds.clone()) });
        }
    }
    ledger
}

fn bucket_index(value: f64, scale: i32) -> i32 {
    (value.log2() * f64::from(scale).exp2()).ceil() as i32
}

/// Returns the highest scale at which `values` span at most 160 buckets, or 0 if all are zero, as SDKs do.
fn sdk_scale(values: &[f64]) -> i32 {
    let nonzero = || values.iter().copied().filter(|value| *value > 0.0);
    let Some((min, max)) = nonzero().reduce(f64::min).zip(nonzero().reduce(f64::max)) else { return 0 };
    (0..=8).rev().find(|scale| bucket_index(max, *scale) - bucket_index(min, *scale) < 160).unwrap()
}

fn to_histogram(Period { values, bounds }: &Period) -> FloatHistogram {
    let mut histogram = FloatHistogram { count: values.len() as f64, ..FloatHistogram::default() };
    match bounds {
        Some(bounds) => (histogram.schema, histogram.custom_values) = (CUSTOM_BUCKETS_SCHEMA, bounds.clone()),
        None => (histogram.schema, histogram.zero_threshold) = (sdk_scale(values), 1e-128),
    }

    let mut buckets = BTreeMap::<i32, f64>::new();
    for value in values {
        let count = match bounds {
            Some(bounds) => buckets.entry(bounds.partition_point(|bound| bound < value) as i32).or_default(),
            None if *value == 0.0 => &mut histogram.zero_count,
            None => buckets.entry(bucket_index(*value, histogram.schema)).or_default(),
        };
        *count += 1.0;
    }
    (histogram.positive_spans, histogram.positive_buckets) = build_spans(&Vec::from_iter(buckets));
    histogram
}

fn sorted_values(periods: &[Period]) -> Vec<f64> {
    let mut values: Vec<f64> = periods.iter().flat_map(|period| period.values.iter().copied()).collect();
    values.sort_by(f64::total_cmp);
    values
}

/// Widens a range of values by the error of a histogram that has only the `recent` periods.
fn widen(low: f64, high: f64, recent: &[Period]) -> (f64, f64) {
    let Some(bounds) = &recent[0].bounds else {
        let growth = f64::from(-sdk_scale(&sorted_values(recent))).exp2().exp2();
        return (low / growth, high * growth);
    };

    let is_common =
        |bound: &f64| recent.iter().flat_map(|period| &period.bounds).all(|all| all.contains(bound));
    let common: Vec<f64> = bounds.iter().copied().filter(is_common).collect();
    let index = |value: f64| common.partition_point(|bound| *bound < value);
    (common[index(low).saturating_sub(1)], common[index(high)])
}

fn end_ms(period: usize) -> i64 {
    (period as i64 + 100) * MINUTE_MS
}

/// The stored samples of a delta series.
struct Totals(SeriesPoints);

impl Storage for Totals {
    fn select(&self, _: &SelectRequest<'_>) -> Result<Vec<(Labels, SeriesPoints)>, StorageError> {
        Ok(vec![(Labels::from_pairs([("__name__", "wait")]), self.0.clone())])
    }
}

fn to_increment(period: usize, histogram: FloatHistogram) -> Sample {
    let value = SampleValue::Histogram(Arc::new(histogram));
    Sample { t_ms: end_ms(period), start_ms: end_ms(period) - MINUTE_MS, value }
}

impl Totals {
    fn from_increments(increments: impl Iterator<Item = FloatHistogram>) -> Self {
        let mut state = None;
        let totals = increments.enumerate().map(|(period, histogram)| {
            match add_increment(&mut state, &to_increment(period, histogram)) {
                DeltaOutcome::Total(total) => total,
                outcome => panic!("period {period}: {outcome:?}"),
            }
        });

        let mut points: SeriesPoints = totals.collect();
        set_reset_hints(&mut points);
        Self(points)
    }

    fn from_ledger(ledger: &[Period]) -> Self {
        Self::from_increments(ledger.iter().map(to_histogram))
    }

    /// Returns the totals of a roll-up rule that has this series as its input.
    fn roll_up(&self) -> Self {
        let increases = self.evaluate("sum(increase(wait[1m] anchored))").histograms;
        assert_eq!(increases.len(), self.0.len());

        Self::from_increments(increases.into_iter().map(|(_, increase)| FloatHistogram {
            counter_reset_hint: CounterResetHint::Unknown,
            ..Arc::unwrap_or_clone(increase)
        }))
    }

    /// Evaluates a query at the end of each period.
    fn evaluate(&self, query: &str) -> SeriesColumn {
        let expr = parse(query, &ParserOptions::default()).unwrap();
        let grid = EvalGrid { start_ms: end_ms(0), end_ms: end_ms(self.0.len() - 1), step_ms: MINUTE_MS };

        let result = evaluate(&expr, grid, self, &NoRemoteParts, &EvalOptions::new(grid)).unwrap();
        let QueryValue::Vector(mut columns) = result.value else { panic!("{query} returned no vector") };
        columns.remove(0)
    }

    /// Evaluates a function of the increase. `call` omits the last argument.
    fn query(&self, call: &str) -> Vec<f64> {
        self.evaluate(&format!("{call}increase(wait[{RANGE_PERIODS}m1ms]))")).floats
    }

    /// Returns the schema and count of the last total.
    fn last(&self) -> (i32, f64) {
        let (_, total) = self.0.histograms.last().unwrap();
        (total.schema, total.count)
    }
}

/// Checks that counts are exact, and that quantiles are as precise as the periods of their range and the
/// `recovery_periods` before it allow.
fn check(name: &str, totals: &Totals, ledger: &[Period], recovery_periods: usize) {
    let counts = totals.query("histogram_count(");
    let quantiles = [50usize, 99]
        .map(|percent| (percent, totals.query(&format!("histogram_quantile({percent} / 100, "))));

    for (last, count) in counts.into_iter().enumerate().skip(RANGE_PERIODS) {
        let values = sorted_values(&ledger[last + 1 - RANGE_PERIODS..=last]);
        assert!((count - values.len() as f64).abs() < 0.01, "{name}, period {last}: count {count}");
        if values.is_empty() {
            continue;
        }

        let is_active = |index: &usize| ledger[*index].values.iter().any(|value| *value > 0.0);
        let first = (0..=last).rev().filter(is_active).nth(RANGE_PERIODS + recovery_periods).unwrap_or(0);
        for (percent, estimates) in &quantiles {
            let rank = values.len() * percent / 100;
            let (low, high) = widen(values[rank.saturating_sub(1)], values[rank], &ledger[first..=last]);
            let estimate = estimates[last];
            assert!(
                (low - 1e-6..=high + 1e-6).contains(&estimate),
                "{name}, period {last}: p{percent} is {estimate}, not from {low} to {high}"
            );
        }
    }
}

#[test]
fn counts_and_quantiles_match_the_observations() {
    for seed in 0..24 {
        let ledger = generate_ledger(&mut StdRng::seed_from_u64(seed), seed % 3 == 0);
        let totals = Totals::from_ledger(&ledger);

        check(&format!("seed {seed}"), &totals, &ledger, RECOVERY_PERIODS);
        check(&format!("roll-up of seed {seed}"), &totals.roll_up(), &ledger, 2 * RECOVERY_PERIODS);
    }
}

#[test]
fn periods_of_zeros_restart_only_a_coarse_total() {
    let last_total = |values: &[[f64; 2]]| {
        let periods = values.iter().map(|values| Period { values: values.to_vec(), bounds: None });
        Totals::from_ledger(&Vec::from_iter(periods)).last()
    };
    let zeros = [0.0, 0.0];

    assert_eq!(last_total(&[zeros, [1.0, 100.0]].repeat(5)), (4, 20.0));
    assert_eq!(last_total(&[[1.0, 1e9], zeros, zeros, zeros, zeros]), (8, 2.0));
}

/// Returns 30 periods, each of which fills 60 new buckets of schema 8.
fn scattered_periods() -> Vec<Period> {
    let period = |index: i32| Period {
        values: (0..60).map(|n| ((f64::from(index * 60 + n) + 0.5) / 256.0).exp2()).collect(),
        bounds: None,
    };
    (0..30).map(period).collect()
}

#[test]
fn full_total_restarts_and_keeps_its_resolution() {
    let totals = Totals::from_ledger(&scattered_periods());

    assert!(totals.0.histograms.iter().all(|(_, total)| total.schema == 8));
    assert!(totals.0.histograms.iter().all(|(_, total)| total.positive_buckets.len() <= 160));
    let counts = totals.query("histogram_count(");
    assert!(counts[RANGE_PERIODS..].iter().all(|count| (count - 300.0).abs() < 0.01), "{counts:?}");
}

#[test]
fn late_increments_lower_the_resolution_of_a_full_total() {
    let mut state = None;
    for (index, period) in scattered_periods().iter().enumerate().rev() {
        add_increment(&mut state, &to_increment(index, to_histogram(period)));
    }

    let SampleValue::Histogram(total) = state.unwrap().total else { panic!("the total is a float") };
    assert_eq!((total.schema, total.positive_buckets.len(), total.count), (4, 113, 1800.0));
}
